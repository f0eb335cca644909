//! The keys of secrets: their rotation, a PKCS#11 token, nodes without them, and backups.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, message, until},
    polls,
};
use caxton_testing::{Need, needs};

use super::{Site, configure, contains, secrets::sent_value, server::Server};
use crate::node::{binary, calls::until_key, shell::succeed};

pub(super) const FIRST: &str = "secrets: {key_file: HOME/first.key}";

pub(super) fn home() -> Result<Home> {
    let home = Home::new(binary())?;
    succeed(
        &home,
        "umask 077; printf '%064d' 1 >first.key; printf '%064d' 2 >second.key; echo passphrase-of-a-backup >pass",
    )?;
    Ok(home)
}

async fn with_key(home: Home, settings: &str) -> Result<Site> {
    let site = Site::in_home(home, settings).await?;
    site.deploy("one", "")?;
    site.sh("echo first-value | caxton secret set key --stdin --host URL; caxton secret grant key --to one")?;
    Ok(site)
}

/// Calls the server until a field of the secret has changed. No call may fail meanwhile.
async fn until_changed(site: &Site, field: &str, before: &str) -> Result<()> {
    until("a new data key", async || {
        assert_eq!(sent_value(site).await?, "first-value");
        Ok((site.sh(&format!("caxton secret show key --jq .{field}"))? != before).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn data_keys_and_the_key_encryption_key_are_rotated_while_calls_go_on() -> Result<()> {
    let site = with_key(
        home()?,
        "secrets: {key_file: HOME/first.key, rotate_after: 1s}",
    )
    .await?;
    until_changed(
        &site,
        "sealed_at",
        &site.sh("caxton secret show key --jq .sealed_at")?,
    )
    .await?;
    assert_eq!(
        site.sh("caxton secret list --jq '.items[] | [.state, .version] | join(\" \")'")?,
        "due 1"
    );
    contains(
        &site.sh("caxton doctor || true")?,
        "has passed for the value of 1 secret",
    )?;
    let first = site.sh("caxton secret show key --jq .key")?;
    let site =
        site.restart("secrets: {key_file: HOME/second.key, previous_key_file: HOME/first.key}")?;
    until_changed(&site, "key", &first).await?;
    let site = site.restart("secrets: {key_file: HOME/second.key}")?;
    assert_eq!(sent_value(&site).await?, "first-value");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_move_from_a_key_file_into_a_token() -> Result<()> {
    needs!(SoftHsm, Pkcs11Tool);
    let softhsm = Need::SoftHsm.path().unwrap().display().to_string();
    let mut home = home()?;
    home.set(
        "SOFTHSM2_CONF",
        home.path().join("softhsm.conf").display().to_string(),
    );
    let create = format!(
        "set -e; umask 077; export SOFTHSM2_CONF=$PWD/softhsm.conf; mkdir tokens; echo \"directories.tokendir = $PWD/tokens\" >softhsm.conf; echo 471108 >pin; \
         softhsm2-util --init-token --free --label caxton --pin 471108 --so-pin 12345678; \
         pkcs11-tool --module {softhsm} --login --pin 471108 --keygen --key-type AES:32 --label secrets --sensitive --private"
    );
    succeed(&home, &create)?;
    let site = with_key(home, FIRST).await?;
    let first = site.sh("caxton secret show key --jq .key")?;
    let token =
        format!("keys: {{pkcs11: {{module: {softhsm}, token: caxton, pin_file: HOME/pin}}}}");
    let site = site.restart(&format!(
        "secrets: {{previous_key_file: HOME/first.key, key: 'pkcs11:secrets'}}\n{token}"
    ))?;
    until_changed(&site, "key", &first).await?;
    let site = site.restart(&format!("secrets: {{key: 'pkcs11:secrets'}}\n{token}"))?;
    assert_eq!(sent_value(&site).await?, "first-value");
    let rotate = "echo second-value | caxton secret rotate key --stdin";
    site.refuses(
        &format!("mv tokens away; mkdir tokens; {rotate}"),
        "the key-encryption key cannot be used",
    )?;
    site.sh(&format!("rmdir tokens; mv away tokens; {rotate}"))?;
    assert_eq!(sent_value(&site).await?, "second-value");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_the_key_keeps_the_messages_of_an_agent_that_needs_it() -> Result<()> {
    let site = with_key(home()?, FIRST).await?;
    site.deploy("two", "")?;
    let site = site.restart("secrets: {key_file: HOME/second.key}")?;
    site.operator
        .send(&durable("one", "request", "add done"), None)
        .await?;
    contains(
        &format!("{:?}", site.ask("one", "say hello").await),
        "cannot use secret `default/key`",
    )?;
    site.expect("two", "say hello", "hello").await?;
    assert_eq!(site.sh("caxton secret show key --jq .state")?, "locked");
    site.refuses(
        "echo other-value | caxton secret set other --stdin",
        "set `secrets.key_file` to the key of the cluster's secrets",
    )?;
    contains(
        &site.sh("caxton doctor || true")?,
        "the node lacks the key of 1 secret",
    )?;
    site.refuses(
        "echo 'secrets: {key_file: none.key}' >next.yaml; caxton config validate next.yaml",
        "none.key",
    )?;
    let site = site.restart(FIRST)?;
    until_key(&site.operator, "one", "done", "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn reaction_that_fails_for_a_missing_key_does_not_repeat_its_earlier_calls() -> Result<()> {
    let (site, unbound) = (with_key(home()?, FIRST).await?, Server::start().await?);
    site.deploy("two", &format!("--right 'http {}'", unbound.url()))?;
    let Site {
        mut home,
        node,
        server,
        ..
    } = site;
    node.stop()?;
    configure(&mut home, &server, "secrets: {key_file: HOME/second.key}")?;
    home.set(
        "CAXTON_EGRESS_ALLOW_PRIVATE",
        format!("{},{}", server.address, unbound.address),
    );
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    // The agent has no grant, but a response of the second server cannot be masked without the key.
    let script = format!(
        "fetch POST {}/small\nfetch GET {}/small",
        unbound.url(),
        server.url()
    );
    for _ in 0..3 {
        contains(
            &format!(
                "{:?}",
                operator.ask(message("two", "request", &script)).await
            ),
            "cannot use secret `default/key`",
        )?;
    }
    assert_eq!(unbound.received().len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_and_budgets_are_those_of_the_whole_cluster() -> Result<()> {
    let (mut home, server) = (home()?, Server::start().await?);
    configure(&mut home, &server, FIRST)?;
    let first = home.start_node(&[])?;
    let join = ["--join", &first.mesh_address()?];
    let _second = home.start_node(&join)?;
    configure(&mut home, &server, "")?;
    let _third = home.start_node(&join)?;
    let sh = |line: &str| {
        succeed(
            &home,
            &format!("set -e; {}", line.replace("URL", &server.url())),
        )
    };
    sh("caxton --context node-3 token list --join; caxton --context node-2 token list --join")?;
    sh("echo first-value | caxton --context node-3 secret set key --stdin --host URL")?;
    sh(
        "caxton --context node-2 model add small --provider openai --url URL --secret key --tenant-calls 2",
    )?;
    let deploy = |node: u8| {
        sh(&format!(
            "caxton agent deploy demo:script --name on-{node} --node node-{node} --right 'model small'"
        ))
    };
    deploy(1)?;
    deploy(2)?;
    contains(
        &format!("{:?}", deploy(3)),
        "node `node-3` cannot use secret `default/key`",
    )?;
    let operator = Operator {
        client: home.client()?,
    };
    let ask = async |agent: &str| {
        operator
            .ask(message(agent, "request", "model small hello"))
            .await
    };
    for agent in ["on-1", "on-2"] {
        contains(&ask(agent).await?, "answer is hello")?;
        assert_eq!(server.last()?.header("authorization"), "Bearer first-value");
    }
    until("the sum", async || {
        Ok((sh("caxton --context dev model show small --jq .tokens_today")? == "30").then_some(()))
    })
    .await?;
    contains(
        &ask("on-1").await?,
        "the tenant's budget for model `small` has 0 of 2 calls left",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_the_key_hands_over_only_the_partitions_that_need_it() -> Result<()> {
    let (mut home, server) = (home()?, Server::start().await?);
    configure(&mut home, &server, FIRST)?;
    let first = home.start_node(&[])?;
    let join = ["--join", &first.mesh_address()?];
    let _second = home.start_node(&join)?;
    configure(&mut home, &server, "secrets: {key_file: HOME/second.key}")?;
    let _third = home.start_node(&join)?;
    let sh = |line: &str| {
        succeed(
            &home,
            &format!("set -e; {}", line.replace("URL", &server.url())),
        )
    };
    sh(
        "caxton cluster status --wait healthy; echo first-value | caxton secret set key --stdin --host URL",
    )?;
    let operator = Operator {
        client: home.client()?,
    };
    // Two agents of the third node, in different partitions. It leads none until it has run for five seconds.
    let mut agents = BTreeMap::new();
    let placements = ["", "--node node-1,node-2,node-3"].into_iter().cycle();
    for (name, placement) in (polls().enumerate())
        .map(|(number, ())| format!("user-{number}"))
        .zip(placements)
    {
        sh(&format!(
            "caxton agent deploy demo:script --name {name} {placement} --right 'http URL/*'"
        ))?;
        let agent = operator.agent(&name).await?;
        if agent.node == "node-3" {
            agents.insert(agent.partition, name);
        }
        if agents.len() == 2 {
            break;
        }
    }
    let ((_, user), (_, other)) = agents
        .pop_first()
        .zip(agents.pop_first())
        .context("the third node leads nothing")?;
    sh(&format!("caxton secret grant key --to {user}"))?;
    let script = format!(
        "header authorization {{{{key}}}}\nfetch GET {}/small",
        server.url()
    );
    assert_eq!(
        operator.ask(durable(&user, "request", &script)).await?,
        "200 small"
    );
    assert_eq!(server.last()?.header("authorization"), "first-value");
    assert_eq!(operator.agent(&other).await?.node, "node-3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn development_nodes_of_one_user_share_their_key() -> Result<()> {
    let site = Site::start().await?;
    let _second = site
        .home
        .start_node(&["--join", &site.node.mesh_address()?])?;
    site.sh("echo first-value | caxton secret set key --stdin --host URL; caxton secret grant key --to one")?;
    site.deploy("one", "--node node-2")?;
    assert_eq!(sent_value(&site).await?, "first-value");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_restores_secrets_in_a_cluster_with_their_key() -> Result<()> {
    let old = with_key(home()?, FIRST).await?;
    old.sh("caxton backup all.backup --passphrase-file pass")?;
    let Site {
        home: old_home,
        server,
        ..
    } = old;
    let mut home = home()?;
    configure(&mut home, &server, FIRST)?;
    let node = home.start_node(&[])?;
    let site = Site {
        operator: Operator {
            client: home.client()?,
        },
        home,
        node,
        server,
    };
    let restore = format!(
        "caxton restore {}/all.backup --passphrase-file pass",
        old_home.path().display()
    );
    site.sh(&format!("{restore} --agent one"))?;
    assert_eq!(site.sh("caxton secret list -o name")?, "");
    site.sh(&restore)?;
    ensure!(site.sh("caxton secret show key --jq '.agents[0]'")? == "one");
    site.deploy("two", "")?;
    site.sh("caxton secret grant key --to two")?;
    site.ask("two", "header authorization {{key}}\nfetch GET URL/small")
        .await?;
    assert_eq!(site.server.last()?.header("authorization"), "first-value");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_names_the_key_that_its_secrets_need() -> Result<()> {
    let old = with_key(home()?, FIRST).await?;
    old.sh("caxton backup all.backup --passphrase-file pass")?;
    let site = Site::in_home(home()?, "secrets: {key_file: HOME/second.key}").await?;
    let restored = site.sh(&format!(
        "caxton restore {}/all.backup --passphrase-file pass 2>&1",
        old.home.path().display()
    ))?;
    let key = old.sh("caxton secret show key --jq .key")?;
    contains(
        &restored,
        &format!("1 secret cannot be used: give all nodes the key {key}"),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn key_of_the_node_is_no_secret_of_the_directory_that_contains_it() -> Result<()> {
    let home = home()?;
    succeed(
        &home,
        "mkdir credentials; mv first.key credentials/default.key",
    )?;
    let site = Site::in_home(
        home,
        "secrets: {key_file: HOME/credentials/default.key, directory: HOME/credentials}",
    )
    .await?;
    site.refuses(
        "caxton secret set key --from-directory",
        "it is a key of the node",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_the_user_of_a_deleted_secret() -> Result<()> {
    let site = with_key(home()?, FIRST).await?;
    site.sh("caxton model add default --provider openai --url URL --secret key; caxton secret delete key --yes")?;
    contains(
        &site.sh("caxton doctor || true")?,
        "name a deleted secret: 1",
    )
}
