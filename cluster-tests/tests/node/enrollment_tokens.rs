//! The operator's side of remote agents, as far as it needs no device: enrolment tokens, groups and runbooks.

use anyhow::Result;

use crate::node::{
    node,
    shell::{run, succeed},
};

#[test]
fn token_is_printed_once_listed_without_its_secret_and_revoked() -> Result<()> {
    let (home, _node, _operator) = node()?;
    let create = "caxton enroll-token create --name laptops --group staff --max-uses 3";
    succeed(&home, &format!("{create} --dry-run"))?;
    assert_eq!(succeed(&home, "caxton enroll-token list -o name")?, "");

    let token = succeed(&home, &format!("{create} 2>hints"))?;
    assert!(token.starts_with("cxe1.") && !token.contains(['\n', ' ']));
    assert!(succeed(&home, "cat hints")?.contains("caxton agent enroll --gateway"));
    let terms = r#"caxton enroll-token list --jq '.items[] | "\(.state) \(.max_uses) \(.groups[0]) \(.rights[0]) \(.token)"'"#;
    assert_eq!(succeed(&home, terms)?, "active 3 staff send default/* null");

    let id = succeed(&home, "caxton enroll-token list -o name")?;
    succeed(&home, &format!("caxton enroll-token revoke {}", &id[..6]))?;
    assert!(succeed(&home, terms)?.starts_with("revoked"));
    let events = succeed(&home, "caxton audit list -o ndjson")?;
    assert!(events.contains("enroll_token_created") && events.contains("enroll_token_revoked"));
    assert!(!events.contains(token.rsplit('.').next().unwrap()));
    Ok(())
}

#[test]
fn token_grants_no_more_than_its_creator_may() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton operator set dora --role agent-designer@acme
        caxton apikey create dora --operator dora --out dora.key
        caxton enroll-token create --name foreign",
    )?;
    let dora = |line: &str| format!("caxton enroll-token {line} --api-key-file dora.key");
    succeed(&home, &dora("create --name own --tenant acme"))?;
    for beyond in [
        "--tenant default",
        "--tenant acme --group staff",
        "--tenant acme --right 'send default/*'",
    ] {
        run(&home, &dora(&format!("create --name more {beyond}")))?.expect(4)?;
    }
    assert_eq!(succeed(&home, &dora("list --jq '.items[].name'"))?, "own");
    let foreign = succeed(&home, "caxton enroll-token list --tenant default -o name")?;
    run(&home, &dora(&format!("revoke {foreign}")))?.expect(3)?;

    let secret = "! caxton enroll-token create --name more --right 'secret default/github' 2>&1";
    assert!(succeed(&home, secret)?.contains("only have rights to `send`"));
    Ok(())
}

#[test]
fn groups_list_their_operators_and_accept_only_remote_agents() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton operator set bob --role viewer --group staff && caxton agent deploy demo:echo",
    )?;
    assert_eq!(succeed(&home, "caxton group list -o name")?, "staff");
    let operators = succeed(&home, "caxton group show staff --jq '.operators[]'")?;
    assert_eq!(operators, "bob");
    run(&home, "caxton group add staff echo")?.expect(3)?;
    run(&home, "caxton group show stuff")?.expect(3)?;
    Ok(())
}

#[test]
fn runbooks_revoke_by_name_id_or_address_and_audit_the_reason() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "set -e; caxton agent deploy demo:ping demo:echo; caxton agent deploy demo:echo --name acme/echo",
    )?;
    let post = |path: &str| {
        let body = r#"{"reason": "compromised", "immediate": true}"#;
        format!("caxton api POST /api/v1/{path} --data '{body}'")
    };
    let ambiguous = succeed(&home, &format!("! {} 2>&1", post("agents/echo/revoke")))?;
    assert!(ambiguous.contains("several tenants"), "{ambiguous}");
    assert_eq!(succeed(&home, "caxton revoke list -o name")?, "");

    let id = succeed(&home, "caxton agent show echo --jq .id")?;
    for (path, agent) in [
        ("admin/block-user/ping", "default/ping"),
        (&format!("agents/{id}/revoke"), "default/echo"),
        ("agents/acme%2Fecho/revoke", "acme/echo"),
    ] {
        assert_eq!(succeed(&home, &format!("{} --jq .id", post(path)))?, agent);
    }
    let all = post("admin/revoke-all-sessions");
    assert_eq!(succeed(&home, &format!("{all} --jq .sessions"))?, "0");
    let events = succeed(&home, "caxton audit list --tail 100 -o ndjson")?;
    assert_eq!(
        events
            .lines()
            .filter(|line| line.contains("reason: compromised"))
            .count(),
        5,
        "{events}"
    );
    Ok(())
}
