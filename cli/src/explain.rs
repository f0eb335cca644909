//! Error codes of the command line, `CX1…`, and the lookup of any code for `caxton explain`. The codes of a node are in
//! `caxton-api`.

use caxton_api::codes::{self, Code};

macro_rules! own {
    ($($(#[$doc:meta])* $name:ident = ($code:literal, $title:literal, $remedy:literal, $more:literal);)*) => {
        $($(#[$doc])* pub const $name: Code = Code { code: $code, status: 0, title: $title, remedy: $remedy, more: $more };)*
        /// Every code of the command line, in order.
        pub const OWN: &[Code] = &[$($name),*];
    };
}

own! {
    /// The command line does not parse.
    USAGE = ("CX1001", "invalid command line", "run the command with --help",
        "The command, one of its flags or one of its values is unknown or incomplete. Nothing was done.");
    /// An input file or value is not valid.
    INPUT = ("CX1002", "invalid input", "correct the value or the file that the error names",
        "A file or value given to the command cannot be read or is not valid. Nothing was sent to a node.");
    /// A confirmation is needed.
    CONFIRM = ("CX1003", "confirmation needed", "repeat the command with --yes",
        "A command that cannot be undone, or that stops the work of others, asks you to type a name on the terminal. In a script, which has no terminal, it needs --yes.");
    /// No context is selected.
    NO_CONTEXT = ("CX1004", "no context selected", "start a node here with caxton node start, or add a context: caxton context add --help",
        "A context holds the address of a node, the certificate authority to trust, and the API key. A development node writes the context `dev` when it is ready. Contexts are files in ${XDG_CONFIG_HOME:-~/.config}/caxton/contexts.");
    /// A context file is damaged.
    BAD_CONTEXT = ("CX1005", "invalid context", "add the context again: caxton context add --help",
        "The file of the context cannot be read, or a field in it is missing or unknown.");
    /// No node answers.
    NO_NODE = ("CX1006", "node unreachable", "start a node: caxton node start; or select another context: caxton context list",
        "Nothing answered at the address in the context: the node is not running, its address changed, or a firewall drops the packets. For a diagnosis, run `caxton doctor`.");
    /// The node's certificate is not trusted.
    NOT_TRUSTED = ("CX1007", "the node's certificate is not trusted", "find out why before you continue: compare ca_pem in caxton context show -o json with the file pki/trust.pem of the node",
        "The certificate of the node was not issued by the certificate authority in the context. Another node listens at this address, the node was set up again (an ephemeral development node has a new certificate authority each time), the web root was replaced and the old one retired, or the connection is intercepted. The API key was not sent.");
    /// The command's timeout expired.
    NO_ANSWER = ("CX1008", "timeout", "check the node: caxton doctor; wait longer with --timeout where the command has it",
        "The node accepted the connection but did not answer in time. The request may still take effect.");
    /// The response is not one of a Caxton node.
    BAD_ANSWER = ("CX1009", "invalid response", "compare the versions: caxton version, caxton node list -o wide",
        "The server at this address is not a Caxton node, or it runs another version.");
    /// The output cannot be written.
    OUTPUT = ("CX1010", "output error", "free disk space, or write to another place",
        "Standard output or a file could not be written.");
    /// The node could not start.
    NODE_START = ("CX1011", "the node cannot start", "correct what the reason names; caxton config show --origin shows where a setting comes from",
        "The node undid what it had started, and exited. No data was lost.");
    /// The agent's reply is negative.
    AGENT_SAID_NO = ("CX1012", "negative reply", "read the reply above and the agent's log: caxton agent logs AGENT",
        "The message was delivered, and the agent replied with failure, refuse or not-understood.");
    /// A stream ended.
    STREAM_ENDED = ("CX1013", "the stream ended", "run the command again",
        "The node closed the stream: the node is stopping, or this command read too slowly and would have missed events.");
    /// Several names match.
    AMBIGUOUS = ("CX1014", "ambiguous name", "type more of the name",
        "Several names begin with the given text.");
    /// Checks failed.
    CHECKS_FAILED = ("CX1015", "checks failed", "follow the advice under each failed check",
        "`caxton doctor` found problems that need attention.");
    /// The configuration is not valid.
    CONFIG = ("CX1016", "invalid configuration", "caxton config example shows every setting; caxton config show --origin shows where each value comes from",
        "A value in the configuration file, an environment variable or a flag is not valid. All problems found are listed. Nothing was started or written.");
    /// The store cannot be checked.
    STORE = ("CX1017", "the store cannot be checked", "stop the node that uses it, or name another folder with --data",
        "The folder contains no store, a running node has the store open, it cannot be read, or `encryption.key_file` is not its key. Nothing was changed.");
    /// An operation of a certificate authority in a folder failed.
    AUTHORITY = ("CX1018", "certificate authority error", "the reason names the cause; caxton security show --dir DIR shows the certificate authority",
        "A step of `caxton security` or `caxton cluster init` failed: an argument is not valid, the certificate authority refuses the operation, or a file already exists. Steps that were reported before the error took effect; others did not.");
    /// A certificate chain is not trusted.
    UNTRUSTED_CHAIN = ("CX1019", "the certificate is not trusted", "renew or issue the certificate: caxton security renew-cert, caxton security gen-cert; renew expired revocation lists: caxton security crl",
        "The chain does not lead to a trusted root, has expired or was revoked, or there is no valid revocation list. Without a valid list, no certificate is trusted.");
    /// No TLS connection.
    NO_TLS = ("CX1020", "no TLS connection", "compare the address and port with those of the node's API; check the proxy, if there is one in between",
        "The server answered, but the TLS handshake failed before its certificate could be verified. A node speaks TLS 1.3 with HTTP/2 or HTTP/1.1, and a proxy in front of it must do the same. The API key was not sent.");
    /// The build command of a project failed.
    BUILD = ("CX1021", "the build failed", "correct what the compiler reports above; the command is `build` in caxton.toml",
        "`caxton agent deploy` and `caxton agent dev` run the build command of a project before they deploy its program. It failed, so nothing was deployed and the current version keeps running.");
    /// A backup cannot be written or read.
    BACKUP = ("CX1022", "the backup cannot be used", "the reason names the cause; caxton restore FILE --verify checks a backup without a cluster",
        "A backup could not be written, its passphrase is wrong, or the file is damaged. A backup that failed leaves no file. A restore that failed can be repeated, and skips the agents that exist. It adds the keys of devices last, after it has started the agents: if that step failed, delete the remote agents that it created and restore them again.");
    /// The folder, key or interface of a remote agent's device cannot be used.
    DEVICE = ("CX1023", "the device cannot be used", "check the device: caxton agent diagnostics",
        "The device of a remote agent is not enrolled or not connected, or its folder, its key, its socket or its network interface cannot be used. Its folder is --dir, $CAXTON_DEVICE_DIR or ~/.local/state/caxton/device.");
    /// No gateway answers a device.
    NO_GATEWAY = ("CX1024", "no gateway can be reached", "check the address, and that firewalls pass UDP to it; `caxton node list -o wide` shows the gateways",
        "A device reaches its cluster over UDP, at port 4600 of any node. No node answered there, it belongs to another cluster, or it cannot reach the others. An enrolment can be repeated with the same token.");
    /// The cluster refuses a device.
    DEVICE_REFUSED = ("CX1025", "the cluster has refused this device", "ask an operator for a new token: caxton enroll-token create --help",
        "The enrolment token is invalid, expired, used or revoked; or the agent was revoked, deleted or enrolled with another key. A token with --agent NAME replaces the key of an existing remote agent, after `caxton agent reinstate` if it was revoked.");
    /// A bug in the command line.
    INTERNAL = ("CX1099", "internal error of the command", "report it with the command that you ran and the lines above",
        "This is a bug in the command line. It is unknown whether the request took effect: check before you repeat it.");
}

/// Finds a code of a node or of the command line, in any case and with or without `CX`.
#[must_use]
pub fn find(code: &str) -> Option<&'static Code> {
    let code = code.trim();
    let full = if code.chars().all(|c| c.is_ascii_digit()) {
        format!("CX{code:0>4}")
    } else {
        code.to_owned()
    };
    codes::find(&full).or_else(|| {
        OWN.iter()
            .find(|known| known.code.eq_ignore_ascii_case(&full))
    })
}

/// Every code: those of a node, then those of the command line.
pub fn all() -> impl Iterator<Item = &'static Code> {
    codes::ALL.iter().chain(OWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_across_node_and_command_line() {
        let mut seen = std::collections::BTreeSet::new();
        for code in all() {
            assert!(seen.insert(code.code), "{} is defined twice", code.code);
            assert!(
                !code.remedy.is_empty() && !code.more.is_empty(),
                "{}",
                code.code
            );
        }
    }

    /// `docs/reference/errors.md`.
    fn page() -> String {
        let head = "# Error codes

Generated from the code. Every error of the command line and of the API names its code, and `caxton explain CODE` prints
the text below. Codes from CX1001 on belong to the command line; the others are responses of a node, with their HTTP
status.
";
        let describe = |code: &Code| {
            let status = match code.status {
                0 => String::new(),
                status => format!(" (HTTP {status})"),
            };
            let (title, remedy) = (code.title, code.remedy);
            let more = code.more.replace('<', "&lt;");
            let code = code.code;
            format!("\n## {code}: {title}{status}\n\n{more}\n\n**What to do:** {remedy}.\n")
        };
        all().fold(head.to_owned(), |page, code| page + &describe(code))
    }

    #[test]
    fn page_of_error_codes_matches_the_codes() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/errors.md");
        let made = page();
        if std::env::var_os("CAXTON_BLESS").is_some() {
            std::fs::write(file, &made).unwrap();
        }
        assert!(
            std::fs::read_to_string(file).unwrap_or_default() == made,
            "docs/reference/errors.md is out of date: CAXTON_BLESS=1 cargo test -p caxton-cli explain"
        );
    }

    #[test]
    fn codes_are_found_in_any_notation() {
        for text in ["CX0413", "cx0413", " 0413", "413"] {
            assert_eq!(find(text).map(|code| code.code), Some("CX0413"), "{text}");
        }
        assert_eq!(find("CX1006"), Some(&NO_NODE));
        assert_eq!(find("CX9999"), None);
    }

    #[test]
    fn failed_restore_has_a_remedy_for_the_keys_of_devices() {
        assert!(BACKUP.more.contains("delete the remote agents"));
    }
}
