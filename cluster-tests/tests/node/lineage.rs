//! A credential is no wider than the one that has created it, and ends with it.

use anyhow::Result;
use caxton_cluster_tests::Home;

use crate::node::{
    binary,
    shell::{refused, succeed, three_nodes, until},
};

/// The administrators `ada` and `bot`, and the key `ada` in a file of that name.
const ADA: &str = "set -e
    caxton operator set ada --role administrator; caxton operator set bot --role administrator
    caxton apikey create ada --operator ada --out ada";

fn key_field(name: &str, filter: &str) -> String {
    format!(r#"caxton apikey list --jq '.items[] | select(.name == "{name}") | {filter}'"#)
}

fn assert_ended(home: &Home, key: &str) -> Result<()> {
    until(
        home,
        &format!("caxton whoami --api-key-file {key}; test $? = 4"),
    )
    .map(drop)
}

#[test]
fn revocation_ends_all_descendants_on_every_node_and_names_what_stays() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        &format!(
            "{ADA}
            as_ada() {{ caxton \"$@\" --api-key-file ada; }}
            as_ada apikey create child --operator bot --out child
            caxton apikey create grandchild --out grandchild --api-key-file child
            as_ada apikey create pipeline --operator bot --lasting --out pipeline
            as_ada token create --join -q >join
            as_ada enroll-token create --name laptops -q
            as_ada agent deploy demo:echo"
        ),
    )?;
    for command in ["revoke operator ada --dry-run", "revoke operator ada --yes"] {
        succeed(&home, "caxton whoami --api-key-file grandchild")?;
        let shown = succeed(&home, &format!("caxton {command} 2>&1 | tr -s ' \\n' ' '"))?;
        for name in [
            "key child",
            "key grandchild",
            "join token",
            "enrolment token",
            "key pipeline",
            "default/echo",
        ] {
            assert!(shown.contains(name), "{name}: {shown}");
        }
    }
    for context in ["dev", "node-2", "node-3"] {
        succeed(&home, &format!("caxton context select {context}"))?;
        assert_ended(&home, "child")?;
        assert_ended(&home, "grandchild")?;
        succeed(
            &home,
            "caxton message send --to echo --content hi --wait --api-key-file pipeline",
        )?;
    }
    assert_eq!(
        succeed(&home, &key_field("grandchild", ".state"))?,
        "revoked"
    );
    assert_eq!(
        succeed(&home, "caxton enroll-token list --jq '.items[].state'")?,
        "revoked"
    );
    let makers = succeed(&home, "caxton token list --join --jq '.items[].created_by'")?;
    assert!(!makers.contains("ada"), "{makers}");
    Ok(())
}

#[test]
fn key_and_certificate_end_with_the_key_that_created_them_also_after_a_restart() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    succeed(
        &home,
        &format!(
            "{ADA}
            caxton apikey create child --out child --api-key-file ada
            caxton operator certificate ada --out client --api-key-file ada"
        ),
    )?;
    node.stop()?;
    let node = home.start_node(&[])?;
    let (server, ca) = (&node.ready["api_url"], &node.ready["ca_file"]);
    succeed(
        &home,
        &format!(
            "set -e; caxton context add cert --server {server} --ca-file {ca} --certificate client/operator.crt.pem --certificate-key-file client/operator.key.pem
            caxton whoami --context cert; caxton revoke key ada --yes"
        ),
    )?;
    assert_ended(&home, "child")?;
    refused(&home, "caxton whoami --context cert", "revoked")
}

#[test]
fn credential_creates_nothing_wider_in_rights_time_or_addresses() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton tenant create acme; caxton operator set eve --role project-manager@acme
        caxton operator set ada --role administrator
        caxton apikey create brief --operator ada --ttl 2h --from 127.0.0.0/8 --out brief
        caxton apikey create eve --operator eve --out eve",
    )?;
    for wider in [
        "apikey create long --ttl 3650d",
        "apikey create wide --from 0.0.0.0/0",
        "operator certificate ada --ttl 30d --out client",
        "token create --join --ttl 1d",
        "enroll-token create --name laptops --expires-in 2d",
    ] {
        refused(
            &home,
            &format!("caxton {wider} --api-key-file brief"),
            "CX0403",
        )?;
    }
    succeed(
        &home,
        "caxton apikey create plain --out plain --api-key-file brief",
    )?;
    let of = |key, field| succeed(&home, &key_field(key, field));
    assert!(of("plain", ".expires_at")? <= of("brief", ".expires_at")?);
    assert_eq!(of("plain", ".networks")?, of("brief", ".networks")?);
    refused(
        &home,
        "caxton apikey create own --lasting --api-key-file eve",
        "CX0403",
    )
}

#[test]
fn service_token_has_only_its_scopes_on_every_node() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(
        &home,
        "set -e; umask 077; caxton agent deploy demo:echo; caxton context select node-2
        caxton apikey token --scope 'observe default/*' -q >reader
        caxton agent show echo --api-key-file reader",
    )?;
    for change in [
        "operator set eve --role administrator",
        "agent stop echo",
        "apikey create more",
        "apikey token --scope 'send default/*'",
    ] {
        refused(
            &home,
            &format!("caxton {change} --api-key-file reader"),
            "CX0403",
        )?;
    }
    succeed(
        &home,
        "umask 077; caxton apikey token --api-key-file reader -q >renewed",
    )?;
    refused(
        &home,
        "caxton agent stop echo --api-key-file renewed",
        "CX0403",
    )?;
    for (path, field) in [
        ("service-tokens", "scope"),
        ("tenants/default/agents/echo/stop", "only"),
    ] {
        let line = format!(r#"echo '{{"{field}": []}}' | caxton api POST /api/v1/{path} --data -"#);
        refused(&home, &line, "CX04")?;
    }
    assert_eq!(
        succeed(&home, "caxton agent show echo --jq .state")?,
        "running"
    );
    Ok(())
}
