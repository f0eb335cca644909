//! The settings of secrets, of outgoing connections, and of the commands of tools.

use super::of_file;

fn command(fields: &str) -> String {
    format!("tools: {{commands: {{files: {{{fields}}}}}}}")
}

#[test]
fn arguments_and_variables_of_a_command_keep_their_commas() {
    let text = command("run: [/bin/tool, 'a, b'], tenants: [acme], environment: ['LIST=c, d']");
    let commands = of_file(&text).unwrap().config.tool_commands;
    let files = &commands[&"files".parse().unwrap()];
    assert_eq!(files.run, ["/bin/tool", "a, b"]);
    assert_eq!(files.environment["LIST"], "c, d");
    assert!(!files.network && files.write.is_empty());
}

#[test]
fn public_url_is_an_https_origin_and_the_default_for_signing_in() {
    let load = |url: &str| of_file(&format!("api: {{public_url: '{url}'}}"));
    let mut config = load("https://a.example:444/").unwrap().config;
    assert_eq!(
        config.redirect_url().unwrap(),
        "https://a.example:444/console/sign-in/callback"
    );
    config.oidc.redirect_url = Some("https://b.example/back".to_owned());
    assert_eq!(config.redirect_url(), config.oidc.redirect_url);
    for url in [
        "a.example",
        "http://a.example",
        "https://ada@a.example",
        "https://a.example:99999",
        "https://a.example/caxton",
        "https://a.example/?x",
        "https://a.example#x",
    ] {
        let error = load(url).unwrap_err().to_string();
        assert!(error.contains("https://HOST[:PORT]"), "{url}: {error}");
    }
}

#[test]
fn unsafe_or_incomplete_settings_are_refused_with_their_cause() {
    let with = |field: &str| command(&format!("run: [/bin/tool], tenants: [acme], {field}"));
    for (text, cause) in [
        (command("run: [tool], tenants: [acme]"), "absolute path"),
        (
            command("run: /bin/sh -c id, tenants: [acme]"),
            "no shell runs it",
        ),
        (command("run: [/bin/tool]"), "names no tenant"),
        (
            with("environment: [LD_PRELOAD=/a.so]"),
            "must not set `LD_PRELOAD`",
        ),
        (
            with("environment: [LD_LIBRARY_PATH=/a]"),
            "must not set `LD_LIBRARY_PATH`",
        ),
        (with("environment: [NAME]"), "NAME=VALUE"),
        (
            command("run: [/bin/tool], tenants: [acme, other], write: [/srv]"),
            "would share its `write` folders",
        ),
        (with("netwrok: true"), "network"),
        (
            "egress: {allow_private: localhost}".to_owned(),
            "write addresses, not names",
        ),
        ("secrets: {key: 'pkcs11:one'}".to_owned(), "incomplete"),
        (
            "secrets: {key_file: /a.key, key: 'pkcs11:one'}".to_owned(),
            "are both set",
        ),
    ] {
        let error = of_file(&text).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}
