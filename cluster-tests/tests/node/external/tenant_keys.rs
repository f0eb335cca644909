//! Restricted content under the key of its tenant.

use anyhow::{Result, ensure};
use caxton_cluster_tests::operator::{Operator, durable, until};

use super::{
    Site, configure, contains,
    keys::{FIRST, home},
    server::Server,
};
use crate::node::{
    calls::until_key,
    shell::{succeed, three_nodes},
};

const SECOND: &str = "secrets: {key_file: HOME/second.key}";
const BACKUP: &str = "all.backup --passphrase-file pass";

/// With the restricted agent `vault`, whose key `pay` is `salary`.
async fn site() -> Result<Site> {
    let site = Site::in_home(home()?, FIRST).await?;
    site.sh("caxton agent classify vault restricted")?;
    site.deploy("vault", "")?;
    site.ask("vault", "set pay salary").await?;
    Ok(site)
}

impl Site {
    fn has_stored(&self, text: &str) -> Result<bool> {
        let files = self.sh(&format!("grep -rlF {text} .local/share/caxton || true"))?;
        Ok(!files.is_empty())
    }
}

/// Stores `NAME-secret` as a value, a reply, a journal, a timer, a dead letter and a waiting message.
async fn store_everywhere(site: &Site, name: &str) -> Result<()> {
    let (text, entity) = (format!("{name}-secret"), format!("{name}/7"));
    site.deploy(name, "--journal --entities")?;
    let script = format!("set a {text}\nafter 3600000 later say {text}\nsay {text}");
    let request = durable(&format!("default/{entity}"), "request", &script);
    contains(
        &super::runs::result(&site.operator, &request, name).await?,
        &text,
    )?;
    let waiting = format!("say {text}\npart {text}\npromise p");
    site.begin_waiting(&entity, &waiting).await?;
    let refused = site.begin(name, &format!("say {text}\ntrap")).await?;
    let letter = until("the dead letter", async || {
        Ok(site
            .sh(&format!(
                "caxton message dead-letters show {refused} -o json"
            ))
            .ok())
    });
    contains(&letter.await?, &text)?;
    site.sh(&format!("caxton agent kv set {name} b {text}"))?;
    site.begin(&entity, &format!("set c {text}"))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_has_the_content_of_a_restricted_agent() -> Result<()> {
    let (mut home, server) = (home()?, Server::start().await?);
    configure(
        &mut home,
        &server,
        &format!("{FIRST}\nmessages: {{attempts_max: 1}}"),
    )?;
    let [node, _second, _third] = three_nodes(&home)?;
    let operator = Operator {
        client: home.client()?,
    };
    let site = Site {
        home,
        node,
        operator,
        server,
    };
    site.sh("caxton cluster status --wait healthy --timeout 60s; caxton agent classify vault restricted")?;
    for name in ["desk", "vault"] {
        store_everywhere(&site, name).await?;
    }
    assert_eq!(
        (
            site.has_stored("desk-secret")?,
            site.has_stored("vault-secret")?
        ),
        (true, false)
    );

    // A promise and an operator compare the digest of a value.
    let run = site.sh("caxton run list --agent vault --state waiting -o name")?;
    site.sh(&format!(
        "caxton run resolve {} p --content yes",
        run.trim()
    ))?;
    contains(&site.output(run.trim(), "succeeded").await?, "vault-secret")?;
    let digest = site.sh("caxton agent kv get vault b --jq .digest")?;
    assert_eq!(
        site.sh("caxton agent kv list vault --jq '.items[0].bytes'")?,
        "12"
    );
    site.sh(&format!(
        "caxton agent kv set vault b next --if-digest {digest}"
    ))?;
    let next = site.sh("caxton agent kv get vault b --jq .digest")?;
    site.refuses(
        &format!("caxton agent kv set vault b last --if-digest {digest}"),
        &next,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_the_key_refuses_restricted_content_and_a_new_key_keeps_it() -> Result<()> {
    let site = site().await?;
    site.deploy("desk", "")?;
    site.sh("caxton agent classify tills restricted")?;
    site.deploy("tills", "--entities")?;
    site.sh("echo a-long-password | caxton secret set key --stdin")?;
    let site = site.restart(SECOND)?;
    let locked = "cannot use the key of tenant `default`";
    for text in [locked, "caxton doctor"] {
        site.refuses("caxton agent kv get vault pay", text)?;
    }
    site.refuses("caxton message send --to vault --content 'add n'", locked)?;
    let send = "caxton message send --to vault --delivery at-most-once --content 'say yes' --wait 2>&1 || true";
    contains(&site.sh(send)?, locked)?;
    contains(
        &site.sh("caxton agent list 2>&1")?,
        "suspended: tills, vault",
    )?;
    let id =
        site.sh("caxton message send --to default/tills/7 --delivery at-most-once --content 'say yes' --jq .message")?;
    until("the reason in the log and the trace", async || {
        let trace = site.sh(&format!("caxton message trace {id} -o json || true"))?;
        ensure!(!trace.contains("dead-lettered"), "{trace}");
        let log = site.sh("caxton agent logs tills --level warn")?;
        Ok((trace.contains(locked) && log.contains(locked)).then_some(()))
    })
    .await?;
    contains(&site.sh("caxton agent show vault --jq .suspended")?, locked)?;
    contains(
        &site.sh("caxton doctor || true")?,
        "need them; the node cannot open the key of 1 tenant",
    )?;
    site.expect("desk", "set a b\nsay hello", "hello").await?;

    let site =
        site.restart("secrets: {key_file: HOME/second.key, previous_key_file: HOME/first.key}")?;
    until("the new key", async || {
        Ok((!site.sh("caxton doctor || true")?.contains("previous key")).then_some(()))
    })
    .await?;
    let site = site.restart(SECOND)?;
    site.expect("vault", "get pay", "salary").await?;
    site.operator
        .send(&durable("vault", "request", "add n"), None)
        .await?;
    until_key(&site.operator, "vault", "n", "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_brings_the_class_and_the_key_of_a_deleted_tenant() -> Result<()> {
    let site = site().await?;
    site.sh("caxton tenant create shop; caxton agent classify shop/till restricted; caxton agent deploy demo:script --name till --tenant shop")?;
    site.ask("shop/till", "set pay takings").await?;
    site.sh(&format!(
        "caxton backup {BACKUP}; caxton tenant delete shop --yes"
    ))?;
    until("the deletion", async || {
        Ok((!site.sh("caxton tenant list -o name")?.contains("shop")).then_some(()))
    })
    .await?;
    let restored = site.sh(&format!("caxton restore {BACKUP} --agent shop/till 2>&1"))?;
    contains(
        &restored,
        "restricted agents run only on nodes with the key",
    )?;
    assert_eq!(
        site.sh("caxton agent show shop/till --jq .classification")?,
        "restricted"
    );
    site.expect("shop/till", "get pay", "takings").await?;
    ensure!(!site.has_stored("takings")?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn content_that_looks_like_a_ciphertext_is_not_opened() -> Result<()> {
    let site = site().await?;
    site.deploy("desk", "")?;
    for kind in ['\0', '\u{1}'] {
        let forged = format!("\0caxton-sealed\0{kind}{}", "x".repeat(50));
        site.ask("desk", &format!("set a {forged}")).await?;
        assert_eq!(site.ask("desk", "get a").await?, forged);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn error_of_a_restricted_program_is_only_in_its_log() -> Result<()> {
    let site = site().await?;
    site.deploy("vault", "--journal --grant")?;
    let request = durable("vault", "request", "fail bonus");
    contains(
        &super::runs::result(&site.operator, &request, "key").await?,
        "log has the reason",
    )?;
    contains(&site.sh("caxton agent logs vault")?, "bonus")?;
    let run = site.begin_waiting("vault", "promise p\nfail $pay").await?;
    site.sh(&format!("caxton run cancel {run}"))?;
    site.output(&run, "cancelled").await?;
    contains(&site.sh("caxton agent logs vault")?, "salary")?;
    let shown = site.sh(&format!(
        "caxton agent list -o json; caxton run show {run} -o json"
    ))?;
    ensure!(
        !shown.contains("bonus") && !shown.contains("salary"),
        "{shown}"
    );
    site.node.stop()?;
    let files = succeed(&site.home, "grep -rlF bonus .local/share/caxton || true")?;
    ensure!(
        files
            .lines()
            .all(|file| file.contains("/history/") && !file.contains("hops")),
        "{files}"
    );
    Ok(())
}
