//! Error codes: the title and remedy of each problem, and the text of `caxton explain CODE`. A code never changes its
//! meaning; a code that is no longer used stays reserved.

/// An error code and its explanation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Code {
    /// `CX` and four digits; the first two are those of the HTTP status class.
    pub code: &'static str,
    /// HTTP status.
    pub status: u16,
    /// What the code means, in a few words.
    pub title: &'static str,
    /// How to fix the error.
    pub remedy: &'static str,
    /// Details for `caxton explain`.
    pub more: &'static str,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = ($code:literal, $status:literal, $title:literal, $remedy:literal, $more:literal);)*) => {
        $($(#[$doc])* pub const $name: Code = Code { code: $code, status: $status, title: $title, remedy: $remedy, more: $more };)*
        /// Every code, in order.
        pub const ALL: &[Code] = &[$($name),*];
    };
}

/// The way out of a lost majority, which no running node can take.
pub const LOST_MAJORITY_REMEDY: &str = "start the control nodes that are down. If they are gone for good: stop a control node that remains, and run `caxton cluster recover --data DATA` on it (docs/operating/recovery.md)";

codes! {
    /// The request cannot be parsed.
    BAD_REQUEST = ("CX0400", 400, "bad request", "correct the request as the detail says; /api/v1/openapi.json describes the API",
        "A body, a parameter or a header cannot be parsed or has an unknown field. Nothing was done.");
    /// A name, id or value is invalid or out of bounds.
    INVALID_VALUE = ("CX0422", 422, "invalid value", "give a value within the bounds that the detail names",
        "The request can be parsed, but a value in it is invalid or out of bounds: a name is 3 to 64 characters of a-z, 0-9 and hyphen; limits are listed by `caxton node limits`.");
    /// The credential is missing or invalid.
    UNAUTHENTICATED = ("CX0401", 401, "not authenticated", "select a context that has a credential for this node (caxton context list); for all nodes of a cluster, create a key with caxton apikey create",
        "The request carries no API key, or one that this node does not know. A development node writes its key into the context `dev`; another HOME has no such context.");
    /// No policy permits the action.
    FORBIDDEN = ("CX0403", 403, "not permitted", "ask the owner of the node to change the policies, or the deployer of the agent to change what it accepts",
        "The caller is authenticated, but no policy rule permits the action, a rule forbids it, or the receiver does not accept the message (flags --accept… of `caxton agent deploy`). A denial is not an error of the node.");
    /// The signature of a deployment or message is missing, invalid or for other content.
    NOT_SIGNED = ("CX0419", 403, "signature mismatch", "sign it again: caxton agent deploy signs deployments, caxton message send --sign messages",
        "A deployment carries a manifest signed by its deployer (docs/internals/formats/manifest.md): agent, program, limits, protocols, services, rights and imports. A deployment is refused if its manifest is missing (unless security.require_signed_deployment is off), differs from the deployment, or is older than that of the current version. The signature of a message (docs/agents/messages.md) is valid for that message only, for five minutes and once.");
    /// The manifest is signed with a key of no operator.
    UNKNOWN_DEPLOYER = ("CX0420", 403, "unknown deployer key", "register the key: caxton operator key NAME --add FILE.pub",
        "The manifest of a deployment is signed with a key that belongs to no operator of this cluster, or to an operator who was revoked.");
    /// The resource does not exist.
    NOT_FOUND = ("CX0404", 404, "not found", "list what exists, then use one of those names",
        "No agent, message, trace, program or path of that name exists, or the caller may not see it.");
    /// The path does not support the method.
    METHOD_NOT_ALLOWED = ("CX0405", 405, "method not allowed", "use a method that /api/v1/openapi.json lists for this path",
        "The path exists, but does not support the method.");
    /// The current state does not permit the action.
    CONFLICT = ("CX0409", 409, "conflict", "check the current state, then try again",
        "The current state does not permit the action: for example, another deployment is in progress, or the agent is stopped.");
    /// `if_version` is not the current version.
    VERSION_MISMATCH = ("CX0412", 412, "version mismatch", "caxton agent show AGENT shows the current version; repeat the request with it",
        "The version changed since the caller read it, for example by another deployment. Nothing was changed.");
    /// The program was refused.
    PROGRAM_REFUSED = ("CX0413", 422, "the program cannot run here", "build it against the world caxton:agent: caxton agent new --lang rust|c|js|python NAME writes a working project",
        "A program is a WebAssembly component of the world `caxton:agent`, or a core module that embeds that component type. It may import only `caxton:agent/*` and the part of WASI 0.2 that docs/reference/limits.md lists, must export `caxton:agent/handler`, and must compile within the limits of the compile process.");
    /// The new version failed its trial.
    TRIAL_FAILED = ("CX0414", 422, "the new version failed its trial", "read the reason; if the agent exists, its log has more, and its previous version keeps running",
        "Before a new version replaces the current one, an instance is started and receives a health message (content type application/vnd.caxton.health+json). After a trap, a timeout or the answer `failure` the current version stays in use. The findings have the text of an exception.");
    /// The body is too large.
    TOO_LARGE = ("CX0416", 413, "too large", "send less; the limit is in the detail",
        "The size of bodies is limited, and checked before they are read into memory.");
    /// The protocol does not permit the speech act.
    ILLEGAL_ACT = ("CX0418", 409, "illegal speech act", "send an act that the protocol permits in that state",
        "The receiver declares an interaction protocol, and the state of the conversation does not permit the act. The detail names the state.");
    /// The path does not accept the content type.
    UNSUPPORTED_MEDIA = ("CX0415", 415, "unsupported media type", "send application/json, or application/wasm for a program",
        "The path does not accept the content type of the body.");
    /// A limit was reached.
    BUSY = ("CX0429", 429, "busy", "try again after the time in Retry-After; raise the limit if this persists",
        "A limit was reached: requests of the caller, the agent's mailbox, the tenant's messages in progress, the compile queue or the store. Nothing was accepted, nothing is lost.");
    /// An internal error.
    INTERNAL = ("CX0500", 500, "internal error", "find the trace id in the node's log and report the error",
        "The node hit an unexpected error. The details are in the node's log under the trace id.");
    /// No answer arrived in time.
    NO_ANSWER = ("CX0504", 504, "no answer in time", "check whether it took effect before you repeat it; for a message: caxton message trace ID, or wait longer with --timeout",
        "The message or request was accepted, but no answer arrived in time. It may still take effect.");
    /// The store is not writable.
    NOT_DURABLE = ("CX0507", 503, "the store is not writable", "free space on the data disk or repair it, then try again",
        "The node refuses what it cannot store durably. Reads still work.");
    /// The node is starting or draining.
    NOT_READY = ("CX0503", 503, "the node is not ready", "try again later, or use another node",
        "The node is starting or draining, another node that must answer cannot be reached, or no node leads the cluster, so nothing can be changed. The detail names the reason.");
    /// The node cannot run another agent.
    AT_CAPACITY = ("CX0508", 503, "no capacity for another agent", "stop an agent, or raise vm.max_map_count: sysctl vm.max_map_count=1048576",
        "A running agent takes about six memory mappings, and the kernel limits these by vm.max_map_count. The node sized its pool accordingly when it started.");
}

/// Finds a code, in any case.
#[must_use]
pub fn find(code: &str) -> Option<&'static Code> {
    ALL.iter()
        .find(|known| known.code.eq_ignore_ascii_case(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_complete() {
        let mut seen = std::collections::BTreeSet::new();
        for code in ALL {
            assert!(seen.insert(code.code), "{} is listed twice", code.code);
            assert!(
                code.code.len() == 6 && code.code.starts_with("CX"),
                "{}",
                code.code
            );
            assert!(
                (400..600).contains(&code.status)
                    && !code.remedy.is_empty()
                    && !code.more.is_empty()
            );
        }
        assert_eq!(find("cx0413"), Some(&PROGRAM_REFUSED));
    }
}
