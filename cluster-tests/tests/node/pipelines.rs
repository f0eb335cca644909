//! A pipeline deploys from fresh machines with a role in one tenant, and repeats its requests.

use anyhow::Result;
use caxton_cluster_tests::Home;

use crate::node::{
    binary,
    shell::{refused, succeed},
};

#[test]
fn pipeline_deploys_any_number_of_times_from_fresh_machines() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton tenant create acme; caxton operator set bot --role agent-designer@acme
        caxton apikey create bot --operator bot --lasting --out bot
        caxton operator set root-ci --role administrator; caxton apikey create root-ci --operator root-ci --out root-ci
        caxton token keygen issuer --out ci.key",
    )?;
    let runner = |key: &str, more: &str| {
        format!(
            "HOME=$(mktemp -d -p .) CAXTON_SERVER={} CAXTON_CA_FILE={} CAXTON_API_KEY=$(cat {key}) {more} \
            caxton agent deploy demo:echo --name acme/{key} --env BUILD=$build",
            node.ready["api_url"], node.ready["ca_file"]
        )
    };
    refused(&home, &runner("bot", ""), "CAXTON_DEPLOYER_KEY")?;
    succeed(&home, "caxton operator key bot --add ci.key.pub")?;
    for (key, more) in [
        ("bot", "CAXTON_DEPLOYER_KEY=$(cat ci.key)"),
        ("root-ci", ""),
    ] {
        succeed(
            &home,
            &format!(
                "for build in $(seq 10); do {} || exit; done",
                runner(key, more)
            ),
        )?;
        assert_eq!(
            succeed(
                &home,
                &format!("caxton operator show {key} --jq '.deployer_keys | length'")
            )?,
            "1"
        );
    }
    succeed(
        &home,
        "caxton operator key bot --delete $(caxton operator show bot --jq '.deployer_keys[0] | .id? // .')",
    )?;
    refused(&home, "caxton agent rollback acme/bot", "deleted")
}

#[test]
fn request_for_the_state_in_force_succeeds() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_EGRESS_ALLOW_PRIVATE", "127.0.0.1:9");
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        r#"umask 077; echo value-of-a-test >value; caxton token keygen issuer --out ci.key
        echo '@id("none") forbid (principal == Agent::"acme/none", action, resource);' >own.cedar"#,
    )?;
    for request in [
        "tenant create acme --agents 5",
        "tenant quota acme --agents 6",
        "operator set ada --role viewer@acme",
        "operator key ada --add ci.key.pub",
        "group set web@acme --operator ada",
        "tenant grant acme --group web@acme --role operator",
        "tenant revoke acme --group web@acme --role operator",
        "policy apply own.cedar",
        "agent deploy demo:echo --tenant acme",
        "secret set acme/key --file value",
        "secret grant acme/key --to echo",
        "secret revoke acme/key --from echo",
        "model add acme/local --provider ollama --url http://127.0.0.1:9",
        "hook add acme/orders --to acme/echo --secret key --signature github",
        "agent classify acme/echo confidential",
        "agent stop acme/echo",
        "agent start acme/echo",
        "revoke agent acme/echo --yes",
        "agent reinstate acme/echo",
        "revoke operator ada --yes",
        "operator reinstate ada",
        "tenant block acme --yes",
        "tenant block acme --undo",
        "agent freeze --all --yes --reason drill",
        "agent unfreeze",
        "cluster drain node-1 --undo",
    ] {
        succeed(&home, &format!("caxton {request} && caxton {request}"))?;
    }
    Ok(())
}
