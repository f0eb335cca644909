//! Emergency actions: as runbooks write them, past every limit, and with a record that holds no credential.

use std::fs;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, NodeProcess};
use caxton_testing::needs;

use crate::node::{
    jwt::configured,
    node,
    shell::{run, succeed},
};

/// Leaves a session of the console in the file `cookies`.
const SIGN_IN: &str = "link=$(caxton api POST /api/v1/console/links --jq .path)
    request -c cookies -H \"Origin: $URL\" -d \"token=${link#*#}\" $URL/console/sign-in/link";

/// Defines `$URL` and the shell function `request`, which prints the status of a response.
fn with_curl(home: &Home, node: &NodeProcess, line: &str) -> Result<String> {
    let ready = |field: &str| node.ready[field].as_str().context(field.to_owned());
    let (url, ca) = (ready("api_url")?, ready("ca_file")?);
    let request = format!("curl -s -m 60 -o answer -w '%{{http_code}}' --cacert {ca}");
    succeed(
        home,
        &format!("URL={url}; request() {{ {request} \"$@\"; }}; {line}"),
    )
}

fn post(home: &Home, node: &NodeProcess, rest: &str) -> Result<String> {
    let line = format!("request -X POST -H \"Authorization: Bearer $(cat key)\" {rest}");
    with_curl(home, node, &line)
}

#[test]
fn incident_requests_work_as_runbooks_write_them() -> Result<()> {
    needs!(Curl);
    let (home, node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton apikey create incident --out key; caxton agent deploy demo:ping
         caxton agent deploy demo:echo --name mallory; caxton operator set mallory --role administrator
         caxton apikey create mallory --operator mallory --out mallory.key",
    )?;
    let body = r#"-d '{"reason": "compromised", "immediate": true}'"#;
    for request in [
        &format!("$URL/api/v1/agents/ping/revoke {body}"),
        "$URL/api/v1/sessions/terminate-all",
        "$URL/admin/revoke-all-sessions",
        "$URL/admin/block-user/mallory",
    ] {
        assert_eq!(post(&home, &node, request)?, "200", "{request}");
    }
    let revoked = succeed(&home, "caxton revoke list --jq '.items[].id'")?;
    assert_eq!(revoked, "default/ping\nmallory");
    let blocked = run(&home, "caxton whoami --api-key-file mallory.key")?;
    assert!(blocked.stderr.contains("CX0401"), "{blocked:?}");
    let form = "$URL/api/v1/agents/ping/revoke -d reason=compromised";
    assert_eq!(post(&home, &node, form)?, "400");
    Ok(())
}

#[test]
fn revoking_all_sessions_signs_out_of_the_console() -> Result<()> {
    needs!(Curl);
    let (home, node, _operator) = node()?;
    succeed(&home, "caxton apikey create incident --out key")?;
    let page = || with_curl(&home, &node, "request -b cookies $URL/console/agents");
    for _ in 0..2 {
        with_curl(&home, &node, SIGN_IN)?;
        assert_eq!(page()?, "200");
        assert_eq!(post(&home, &node, "$URL/admin/revoke-all-sessions")?, "200");
        assert_eq!(page()?, "303");
    }
    Ok(())
}

#[test]
fn later_operator_has_no_credential_or_tenant_of_a_deleted_one() -> Result<()> {
    needs!(Curl);
    let (home, node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton operator set bob --role administrator; caxton apikey create bob --operator bob --out bob.key
         caxton operator certificate bob --classical --out bob; caxton tenant create acme --api-key-file bob.key",
    )?;
    let credentials = [
        r#"-H "Authorization: Bearer $(cat bob.key)""#,
        "--cert bob/operator.crt.pem --key bob/operator.key.pem",
    ];
    let codes = || -> Result<Vec<String>> {
        let whoami =
            |flags| with_curl(&home, &node, &format!("request {flags} $URL/api/v1/whoami"));
        credentials.into_iter().map(whoami).collect()
    };
    let shown = succeed(&home, "caxton operator delete bob --dry-run 2>&1")?;
    assert!(
        shown.contains("1 API key") && shown.contains("1 tenant"),
        "{shown}"
    );
    assert_eq!(codes()?, ["200", "200"]);
    succeed(&home, "caxton operator delete bob --yes")?;
    let again = run(&home, "caxton operator set bob --role viewer")?.expect(5)?;
    assert!(again.stderr.contains("is never used again"), "{again:?}");
    assert_eq!(codes()?, ["401", "401"]);
    assert_eq!(
        succeed(&home, "caxton tenant show acme --jq .created_by")?,
        "node"
    );
    let owner = run(&home, "caxton operator delete admin --yes")?;
    assert!(owner.stderr.contains("is the owner"), "{owner:?}");
    Ok(())
}

#[test]
fn tenant_at_its_quota_of_secrets_holds_back_no_other_tenant() -> Result<()> {
    let (home, _node, _operator) = node()?;
    fs::write(home.path().join("value"), "x".repeat(16_000))?;
    let set = |name: &str, tenant: &str| {
        let flags = "--file value --host api.example.com";
        run(
            &home,
            &format!("caxton secret set {name} --tenant {tenant} {flags}"),
        )
    };
    succeed(&home, "caxton tenant create acme --secret-bytes 32KiB")?;
    set("first", "acme")?.expect(0)?;
    let refused = set("second", "acme")?;
    assert!(
        refused.stderr.contains("tenant quota acme --secret-bytes"),
        "{refused:?}"
    );
    set("second", "other")?.expect(0)?;
    succeed(&home, "caxton secret delete first --tenant acme --yes")?;
    set("second", "acme")?.expect(0)?;
    Ok(())
}

#[test]
fn rate_limits_hold_back_only_callers_who_may_not_freeze_the_cluster() -> Result<()> {
    needs!(Curl);
    let limits = "api:\n  limits:\n    operator_per_minute: 10\n    emergency_per_minute: 1\n";
    let (home, node, _operator) = configured(limits)?;
    succeed(
        &home,
        "set -e; caxton operator set bob --role viewer; caxton apikey create incident --out admin.key
         caxton apikey create bob --operator bob --out bob.key",
    )?;
    for (who, is_limited) in [("admin", false), ("bob", true)] {
        succeed(&home, &format!("cp -f {who}.key key"))?;
        let statuses = post(&home, &node, "\"$URL/api/v1/agents/none-[1-40]/revoke\"")?;
        assert_eq!(statuses.contains("429"), is_limited, "{who}: {statuses}");
    }
    Ok(())
}

#[test]
fn credential_in_a_reason_is_masked_and_a_rotation_names_its_operator() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton apikey create other --out key; caxton apikey create stolen --out stolen.key
         caxton revoke key stolen --yes --reason \"found beside $(cat key)\"
         caxton security emergency-rotate --yes --reason \"leaked: $(cat key)\"",
    )?;
    let key = succeed(&home, "cat key")?;
    let kept = succeed(
        &home,
        "caxton revoke list -o json; caxton audit list --tail 200 -o ndjson",
    )?;
    assert!(
        !kept.contains(&key) && kept.contains("found beside [redacted]"),
        "{kept}"
    );
    let rotated = succeed(
        &home,
        "caxton audit list --type certificate.rotated -o ndjson",
    )?;
    let is_named =
        rotated.contains("operator:") && rotated.contains("emergency, reason: leaked: [redacted]");
    assert!(is_named, "{rotated}");
    Ok(())
}

#[test]
fn rollback_returns_rights_only_with_grant() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton agent deploy demo:echo; caxton agent deploy demo:echo --right 'send default/only'",
    )?;
    let refused = run(&home, "caxton agent rollback echo")?.expect(5)?;
    assert!(
        refused.stderr.contains("+ a new right: `send default/*`"),
        "{refused:?}"
    );
    succeed(&home, "caxton agent rollback echo --grant")?;
    succeed(&home, "caxton agent rollback echo --to 2")?;
    Ok(())
}

#[test]
fn dead_letter_has_its_content_only_with_content_read() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton agent deploy demo:echo; caxton agent stop echo
         caxton message send --to echo --content private --delivery at-least-once; caxton agent delete echo --yes
         caxton operator set bob --role operator; caxton apikey create bob --operator bob --out bob.key",
    )?;
    let show =
        "caxton message dead-letters show $(caxton message dead-letters list -o name) -o json";
    assert!(succeed(&home, show)?.contains("private"));
    let of_bob = succeed(&home, &format!("{show} --api-key-file bob.key"))?;
    assert!(
        of_bob.contains("default/echo") && !of_bob.contains("private"),
        "{of_bob}"
    );
    // A designer reads the contents of their own agent, but not those of an earlier one with its name.
    succeed(
        &home,
        r#"set -e; caxton operator set eve --role agent-designer; caxton apikey create eve --operator eve --out eve.key
         caxton api DELETE "/api/v1/operators/admin/deployer-keys/$(caxton operator show admin --jq '.deployer_keys[0]')"
         caxton operator key eve --add "$(find "$HOME" -name deployer.key.pub)"; caxton --api-key-file eve.key agent deploy demo:echo"#,
    )?;
    let of_eve = succeed(&home, &format!("{show} --api-key-file eve.key"))?;
    assert!(
        of_eve.contains("default/echo") && !of_eve.contains("private"),
        "{of_eve}"
    );
    Ok(())
}

#[test]
fn doctor_top_and_the_console_show_the_same_problems() -> Result<()> {
    needs!(Curl);
    let (home, node, _operator) = node()?;
    let texts = |line: &str| succeed(&home, line);
    assert_eq!(
        texts("caxton api GET /api/v1/problems --jq '.items | length'")?,
        "0"
    );
    texts("set -e; caxton agent deploy demo:echo; caxton agent freeze --all --yes")?;
    let listed = texts("caxton api GET /api/v1/problems --jq '.items[].text'")?;
    assert_eq!(
        texts("caxton api GET /api/v1/problems --jq '.items[].reason'")?,
        "frozen"
    );
    assert_eq!(texts("caxton top --jq '.problems[]'")?, listed);
    assert_eq!(texts("caxton doctor --jq '.problems[].text'")?, listed);
    let first = texts("caxton doctor | head -1")?;
    assert!(first.contains(&listed[..20]), "{first}");
    run(&home, "caxton api GET '/api/v1/problems?tenant=nowhere'")?.expect(3)?;
    texts(
        "set -e; caxton operator set bob --role operator@default; caxton apikey create bob --operator bob --out bob.key",
    )?;
    let of_tenant = "caxton doctor --api-key-file bob.key --tenant default --jq '.problems[].text'";
    assert_eq!(texts(of_tenant)?, listed);
    let page = format!("{SIGN_IN}; request -L -b cookies $URL/console/; cat answer");
    let page = with_curl(&home, &node, &page)?;
    assert!(page.contains(&listed), "{listed}: {page}");
    Ok(())
}
