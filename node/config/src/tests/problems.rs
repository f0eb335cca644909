//! The error reports, word for word.

use super::Machine;
use crate::{ExportTo, Flags};

fn check(file: &str, expected: &str) {
    let machine = Machine::new().write("node.yaml", file);
    let flags = Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    };
    assert_eq!(machine.refused(&flags), expected.trim_matches('\n'));
}

#[test]
fn unknown_key_is_reported_with_a_suggestion() {
    check(
        "# mine\napi:\n  lisen: 127.0.0.1:8443\n",
        "
error: unknown key `api.lisen`
 --> node.yaml:3:3
  |
3 |   lisen: 127.0.0.1:8443
  |   ^^^^^ did you mean `listen`?
",
    );
}

#[test]
fn misplaced_key_is_reported_with_the_right_section() {
    check(
        "listen: 127.0.0.1:8443\napi.listen: 127.0.0.1:8443\ntelemetry:\n  on: true\n",
        "
error: unknown key `listen`
 --> node.yaml:1:1
  |
1 | listen: 127.0.0.1:8443
  | ^^^^^^ did you mean `api.listen`?

error: unknown key `api.listen`
 --> node.yaml:2:1
  |
2 | api.listen: 127.0.0.1:8443
  | ^^^^^^^^^^ write `listen:` under `api:`

error: unknown key `telemetry`
 --> node.yaml:3:1
  |
3 | telemetry:
  | ^^^^^^^^^ no such setting
  = help: `caxton config example` prints every setting
",
    );
}

#[test]
fn unknown_units_and_values_above_the_maximum_are_reported() {
    check(
        "shutdown_grace: 10\napi:\n  header_timeout: 24 hurs\n  body_bytes_max: 1GiB\nmessages:\n  mailbox_max: many\n",
        "
error: `api.body_bytes_max` is out of range: `1GiB`, expected `1KiB` to `256MiB`
 --> node.yaml:4:19
  |
4 |   body_bytes_max: 1GiB
  |                   ^^^^ at most `256MiB`

error: `api.header_timeout` is not a duration: unknown unit `hurs`
 --> node.yaml:3:19
  |
3 |   header_timeout: 24 hurs
  |                   ^^^^^^^ at most `5m`

error: `shutdown_grace` is not a duration: `10` has no unit
 --> node.yaml:1:17
  |
1 | shutdown_grace: 10
  |                 ^^ write `10s`

error: `messages.mailbox_max` is not a whole number: `many`
 --> node.yaml:6:16
  |
6 |   mailbox_max: many
  |                ^^^^ write only digits, as in `1024`
",
    );
}

#[test]
fn even_number_of_voters_is_reported() {
    check(
        "cluster:\n  voters: 4\n",
        "
error: `cluster.voters` is not 1, 3 or 5: `4`
 --> node.yaml:2:11
  |
2 |   voters: 4
  |           ^ write `3`
",
    );
}

#[test]
fn values_below_the_minimum_are_reported() {
    check(
        "messages:\n  attempts_max: 0\n  bytes_max: 1023B\napi: {keep_alive: 999ms}\n",
        "
error: `api.keep_alive` is out of range: `999ms`, expected `1s` to `1h`
 --> node.yaml:4:19
  |
4 | api: {keep_alive: 999ms}
  |                   ^^^^^ at least `1s`

error: `messages.bytes_max` is out of range: `1023B`, expected `1KiB` to `64MiB`
 --> node.yaml:3:14
  |
3 |   bytes_max: 1023B
  |              ^^^^^ at least `1KiB`

error: `messages.attempts_max` is out of range: `0`, expected `1` to `100`
 --> node.yaml:2:17
  |
2 |   attempts_max: 0
  |                 ^ at least `1`
",
    );
}

#[test]
fn invalid_words_names_addresses_and_paths_are_reported() {
    check(
        "node: {ephemeral: yes, mode: prod, name: A, data: ~/data}\napi: {listen: ':80'}\nagents: {max: all}\n",
        "
error: `node.mode` is not `development` or `production`: `prod`
 --> node.yaml:1:30
  |
1 | node: {ephemeral: yes, mode: prod, name: A, data: ~/data}
  |                              ^^^^ write `development` or `production`

error: `node.name` is invalid: `A`
 --> node.yaml:1:42
  |
1 | node: {ephemeral: yes, mode: prod, name: A, data: ~/data}
  |                                          ^ a name has 3 to 64 characters, this one has 1

error: `node.data` is not a plain path: `~/data`
 --> node.yaml:1:51
  |
1 | node: {ephemeral: yes, mode: prod, name: A, data: ~/data}
  |                                                   ^^^^^^ `~` and `$` are not expanded: write the full path

error: `node.ephemeral` is not `true` or `false`: `yes`
 --> node.yaml:1:19
  |
1 | node: {ephemeral: yes, mode: prod, name: A, data: ~/data}
  |                   ^^^ write `true` or `false`

error: `api.listen` is not an IP address with a port: `:80`
 --> node.yaml:2:15
  |
2 | api: {listen: ':80'}
  |               ^^^^^ write `127.0.0.1:80`

error: `agents.max` is not `auto` or a number: `all`
 --> node.yaml:3:15
  |
3 | agents: {max: all}
  |               ^^^ write `auto` or a number, as in `1000`
",
    );
}

#[test]
fn wrong_structure_is_reported_at_its_line() {
    check(
        "api: 127.0.0.1:8443\nlog:\n  level: [info]\n  format:\n    json: true\nlog:\n  level: info\n",
        "
error: `api` is a section, not a single value
 --> node.yaml:1:1
  |
1 | api: 127.0.0.1:8443
  | ^^^ write its settings on the lines below

error: `log.level` is a single value, not a list
 --> node.yaml:3:10
  |
3 |   level: [info]
  |          ^^^^^^ write `info`

error: `log.format` is a single value, not a section
 --> node.yaml:4:3
  |
4 |   format:
  |   ^^^^^^ write its value on this line

error: duplicate key `log`
 --> node.yaml:6:1
  |
6 | log:
  | ^^^ first set on line 2
",
    );
}

#[test]
fn yaml_syntax_errors_are_reported_at_their_position() {
    check(
        "log:\n\tlevel: info\n",
        "
error: invalid YAML: tabs disallowed within this context (block indentation)
 --> node.yaml:2:2
  |
2 |  level: info
  |  ^ here
",
    );
    check(
        "log:\n  level: \"info\n",
        "
error: invalid YAML: unclosed quote
 --> node.yaml:2:10
  |
2 |   level: \"info
  |          ^ here
",
    );
}

#[test]
fn development_node_must_listen_on_loopback() {
    let flags = Flags {
        listen: Some("0.0.0.0:8443".to_owned()),
        ..Flags::default()
    };
    let expected = "\
error: a development node listens only on loopback addresses, and `0.0.0.0:8443` is not one
 --> flag --listen
  = help: set `node.mode: production` with `api.tls.certificate` and `api.tls.key` of your own CA, or keep \
127.0.0.1 and connect through a tunnel: `ssh -L 8443:127.0.0.1:8443 HOST`";
    assert_eq!(Machine::new().refused(&flags), expected);
    for text in ["[::]:8443", "10.0.0.1:8443", "[::ffff:127.0.0.1]:8443"] {
        let refused = Machine::new()
            .set("CAXTON_API_LISTEN", text)
            .refused(&Flags::default());
        assert!(refused.contains("loopback"), "{text}: {refused}");
    }
}

#[test]
fn certificate_needs_its_key() {
    check(
        "node:\n  mode: production\napi:\n  tls:\n    certificate: cert.pem\n",
        "
error: `api.tls.key` is missing
 --> node.yaml:5:18
  |
5 |     certificate: cert.pem
  |                  ^^^^^^^^
  = help: set both `api.tls.certificate` and `api.tls.key`, the PEM files of a certificate and its private key
",
    );
}

#[test]
fn audit_log_receiver_needs_its_ca() {
    check(
        "audit:\n  export:\n    address: collector.example:6514\n",
        "
error: an audit log receiver needs one `address` and the `ca` of its certificate
 --> node.yaml:3:14
  |
3 |     address: collector.example:6514
  |              ^^^^^^^^^^^^^^^^^^^^^^
  = help: set both `audit.export.address` and `audit.export.ca`, or neither
",
    );
    let export_to = |text: &str| {
        let loaded = super::of_file(&format!("audit: {{export: {{{text}}}}}\n"));
        loaded
            .ok()
            .map(|loaded| loaded.config.audit_export.into_iter().next().unwrap().to)
    };
    let receiver = "address: \"[::1]:6514\", ca: ca.pem";
    let is_receiver =
        |to| matches!(to, ExportTo::Syslog { address, .. } if address == "[::1]:6514");
    assert!(export_to(receiver).is_some_and(is_receiver));
    let is_file = |to| matches!(to, ExportTo::File(path) if path.ends_with("audit.ndjson"));
    assert!(export_to("file: audit.ndjson, format: ndjson").is_some_and(is_file));
    for wrong in [
        "ca: ca.pem, file: audit.ndjson",
        "address: \"a:1, b:2\", ca: ca.pem",
        "file: audit.ndjson, format: xml",
    ] {
        assert!(export_to(wrong).is_none(), "{wrong}");
    }
}

#[test]
fn contradictions_are_reported_at_the_setting_that_was_given() {
    check(
        "messages:\n  bytes_max: 64MiB\n  tenant_in_flight_bytes_max: 32MiB\n  backoff_max: 50ms\ncompile: {wall_max: 2s}\nlimits:\n  wall: 100ms\n  cpu: 1s\n",
        "
error: `limits.cpu` must not be above `limits.wall`
 --> node.yaml:8:8
  |
8 |   cpu: 1s
  |        ^^
  = help: lower `limits.cpu` or raise `limits.wall`

error: `messages.backoff_first` must not be above `messages.backoff_max`
 --> node.yaml:4:16
  |
4 |   backoff_max: 50ms
  |                ^^^^
  = help: lower the first or raise the second

error: `messages.tenant_in_flight_bytes_max` must not be below `messages.bytes_max`
 --> node.yaml:3:31
  |
3 |   tenant_in_flight_bytes_max: 32MiB
  |                               ^^^^^
  = help: a tenant could not send the largest message: raise the first or lower the second

error: `compile.cpu_max` must not be above `compile.wall_max`
 --> node.yaml:5:21
  |
5 | compile: {wall_max: 2s}
  |                     ^^
  = help: lower the first or raise the second
",
    );
}

#[test]
fn ephemeral_node_has_no_data_folder() {
    let both = Flags {
        ephemeral: true,
        data: Some("/srv".into()),
        ..Flags::default()
    };
    assert_eq!(
        Machine::new().refused(&both),
        "error: `node.ephemeral` deletes the data at stop, but `node.data` names a folder to keep it in\n --> flag --ephemeral\n  \
         = help: remove one of the two"
    );
    let homeless = Machine::new().set("HOME", "").refused(&Flags::default());
    assert_eq!(
        homeless,
        "error: no folder for the node's data: neither HOME nor XDG_DATA_HOME is set\n  \
         = help: set `node.data`, or `node.ephemeral: true`"
    );
    let production = Machine::new()
        .set("CAXTON_NODE_MODE", "production")
        .set("CAXTON_API_TLS_CERTIFICATE", "/c")
        .set("CAXTON_API_TLS_KEY", "/k");
    let refused = production.refused(&Flags {
        ephemeral: true,
        ..Flags::default()
    });
    assert!(
        refused.starts_with("error: a production node keeps its data"),
        "{refused}"
    );
}

#[test]
fn program_limit_out_of_range_is_reported() {
    check(
        "limits:\n  memory_bytes: 1TiB\n  memory: 1MiB\n",
        "
error: unknown key `limits.memory`
 --> node.yaml:3:3
  |
3 |   memory: 1MiB
  |   ^^^^^^ did you mean `memory_bytes`?

error: `limits.memory_bytes` is out of range: `1TiB`, expected `64KiB` to `4GiB`
 --> node.yaml:2:17
  |
2 |   memory_bytes: 1TiB
  |                 ^^^^ at most `4GiB`
",
    );
}

#[test]
fn misspelt_key_causes_no_further_errors() {
    let text = "node:\n  mode: production\napi:\n  tsl:\n    certificate: c\n    key: k\n";
    let machine = Machine::new().write("node.yaml", text);
    let flags = Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    };
    let error = machine.load(&flags).unwrap_err();
    assert_eq!(error.problems().len(), 1, "{error}");
    assert_eq!(
        error.problems()[0].label.as_deref(),
        Some("did you mean `tls`?")
    );
}

#[test]
fn number_of_reported_problems_is_limited() {
    let many: String = (0..10_000)
        .map(|number| format!("wrong_{number}: 1\n"))
        .collect();
    let machine = Machine::new().write("node.yaml", many);
    let flags = Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    };
    let error = machine.load(&flags).unwrap_err();
    assert_eq!(error.problems().len(), 21);
    assert!(
        error.to_string().contains("error: further problems in `"),
        "{error}"
    );
}

#[test]
fn errors_contain_no_terminal_codes_from_the_input() {
    let file =
        "\"\\u001b[2J\\u202e\": 1\nlog: {level: \"\\u001b[31m\"}\n# \u{202e}\nfoo\u{202e}: 1\n";
    let machine = Machine::new()
        .write("node.yaml", file)
        .set("CAXTON_API_LISTEN", "\u{1b}]0;x\u{7}");
    let text = machine.refused(&Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    });
    assert!(text.lines().count() > 10, "{text}");
    assert!(!text.contains(['\u{1b}', '\u{7}', '\u{202e}']), "{text:?}");
}

#[test]
fn password_in_a_refused_line_is_not_shown() {
    for line in [
        "egress:\n  proxy: http://bob:Sup3rS3cretPw@127.0.0.1:3128",
        "egress:\n  proxy: bob:Sup3rS3cretPw@127.0.0.1:3128",
        "egress:\n  proxy_credentials_file: bob:Sup3rS3cretPw",
        "egress:\n  proxy_credentials_file: 'bob:my Sup3rS3cretPw'",
        "egress:\n  proxi: 'http://bob:Sup3rS3cretPw@127.0.0.1:3128'",
        "api:\n  listen: https://bob:Sup3rS3cretPw@127.0.0.1",
    ] {
        let report = super::of_file(line).unwrap_err().to_string();
        assert!(
            report.contains("[redacted]") && !report.contains("S3cret"),
            "{report}"
        );
    }
}
