//! The classes of agents and messages.

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::operator::until;

use super::{Site, contains};

const LOWER: &str = "the message has a higher class than its receiver";

/// With `vault` and `safe`, which are restricted, and `desk`, which has no class.
async fn site() -> Result<Site> {
    let site = Site::with("audit: {messages: summary}").await?;
    site.sh("caxton agent classify vault restricted; caxton agent classify safe restricted")?;
    for name in ["vault", "safe", "desk"] {
        site.deploy(name, "--right 'send *' --topic news")?;
    }
    Ok(site)
}

#[tokio::test]
async fn content_reaches_no_lower_class_unless_its_agent_may_declassify() -> Result<()> {
    let site = site().await?;
    assert_eq!(site.ask("vault", "ask safe say up").await?, "up");
    contains(&site.ask("vault", "ask desk say down").await?, LOWER)?;
    let send = "caxton message send --content 'say yes' --wait --classification confidential --to";
    site.sh(&format!("{send} vault"))?;
    site.refuses(&format!("{send} desk"), LOWER)?;
    site.refuses(&format!("{send} desk --dry-run"), LOWER)?;
    let publish =
        "caxton message publish news --content quiet --classification restricted -o json || true";
    let published: serde_json::Value = serde_json::from_str(&site.sh(publish)?)?;
    assert_eq!(
        (&published["accepted"], &published["refused"][0]["agent"]),
        (&2.into(), &"default/desk".into())
    );

    // Neither a reply nor the reason of a fault comes down.
    for script in ["say salary", "fail salary"] {
        let answer = site.ask("desk", &format!("ask vault {script}")).await?;
        ensure!(!answer.contains("salary"), "{answer}");
        contains(&answer, "class")?;
    }
    site.refuses(
        "caxton agent classify vault internal --declassify-to internal",
        "is not below",
    )?;
    site.sh("caxton agent classify vault restricted --declassify-to internal")?;
    assert_eq!(site.ask("desk", "ask vault say sum").await?, "sum");

    let site = site.restart("")?;
    assert_eq!(
        site.sh(
            "caxton agent show vault --jq '[.classification, .declassifies_to] | join(\" \")'"
        )?,
        "restricted internal"
    );
    site.sh("caxton agent delete safe --yes")?;
    site.deploy("safe", "--right 'send *'")?;
    contains(&site.ask("safe", "ask desk say down").await?, LOWER)
}

#[tokio::test]
async fn answer_of_the_node_hides_an_error_from_a_lower_class() -> Result<()> {
    let site = site().await?;
    site.deploy("till", "")?;
    for (class, is_disclosed) in [("internal", true), ("confidential", false)] {
        let id = site.sh(&format!(
            "caxton agent classify till {class} >&2; caxton message send --to desk --content 'send till fail salary' --jq .message"
        ))?;
        let answer = until("the answer of the node", async || {
            let answer = site.sh(&format!(
                r#"caxton message trace {id} --content --jq '.messages[] | select(.sender == "node") | .content.text // ""' || true"#
            ))?;
            Ok(answer.contains("reason").then_some(answer))
        })
        .await?;
        assert_eq!(answer.contains("salary"), is_disclosed, "{answer}");
    }
    Ok(())
}

#[tokio::test]
async fn only_who_administers_the_tenant_classifies_or_deploys_what_declassifies() -> Result<()> {
    let site = Site::start().await?;
    site.sh("caxton operator set dana --role agent-designer; caxton apikey create dana --operator dana --out dana.key")?;
    let as_dana = |words: &str| format!("CAXTON_API_KEY=$(cat dana.key) caxton agent {words}");
    site.refuses(&as_dana("deploy demo:echo"), "unknown key")?;
    site.sh("caxton operator key dana --add .config/caxton/deployer.key.pub")?;
    site.sh(&as_dana("deploy demo:echo"))?;
    site.refuses(&as_dana("classify echo restricted"), "tenant-admin")?;
    site.sh("caxton agent classify echo restricted")?;
    site.sh(&as_dana("deploy demo:echo --env A=1"))?;
    site.sh("caxton agent classify echo restricted --declassify-to public")?;
    for words in ["deploy demo:echo --env A=2", "rollback echo"] {
        site.refuses(&as_dana(words), "may declassify")?;
    }
    site.sh("caxton agent deploy demo:echo --env A=2").map(drop)
}

#[tokio::test]
async fn policies_see_the_class_of_messages_calls_and_reads() -> Result<()> {
    let site = site().await?;
    let shipped = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../config/policies/messages.policy.yaml"
    );
    site.sh(&format!(
        r#"echo '@id("stays") forbid (principal, action in [Action::"fetch", Action::"kv-read"], resource)
               when {{ context has classification && context.classification == "restricted" }};' >stays.cedar
           caxton --tenant orders agent deploy demo:script --right 'send billing/*'; caxton --tenant billing agent deploy demo:script --right 'send orders/*'
           caxton policy apply stays.cedar; caxton policy apply {shipped}
           caxton agent classify billing/script restricted --declassify-to public; caxton agent kv list desk"#
    ))?;
    site.refuses("caxton agent kv list vault", "stays/stays")?;
    contains(
        &site.ask("vault", "fetch GET URL/small").await?,
        "not permitted",
    )?;
    contains(&site.ask("desk", "fetch GET URL/small").await?, "200")?;

    let ask = "ask billing/script say paid";
    assert_eq!(site.ask("orders/script", ask).await?, "paid");
    site.sh("caxton agent classify orders/script restricted")?;
    contains(&site.ask("orders/script", ask).await?, "denied by policy")?;
    let check = "caxton policy check orders/script send billing/script || true";
    contains(&site.sh(check)?, "secrets-stay")
}

#[tokio::test(flavor = "multi_thread")]
async fn restricted_content_is_absent_from_traces_and_each_message_is_audited() -> Result<()> {
    let site = site().await?;
    for (agent, is_traced) in [("desk", true), ("vault", false)] {
        for script in ["say small", "fail small", "fetch GET URL/small"] {
            let trace = site.sh(&format!(
                "id=$(caxton message send --to {agent} --content '{script}' --jq .message); caxton message send --to {agent} --content 'say next' --wait -q >/dev/null
                 caxton message trace $id --content -o json"
            ))?;
            assert_eq!(trace.contains("small"), is_traced, "{trace}");
        }
    }
    let events = site.sh("caxton audit list --tail 1000 -o ndjson")?;
    assert_eq!(
        events
            .lines()
            .filter(|line| line.contains(r#""action":"send""#) && line.contains("default/vault"))
            .count(),
        6,
        "{events}"
    );
    // The request and its reply, which a run receives as a task.
    site.ask("vault", "ask safe say up").await?;
    site.deploy("vault", "--right 'send *' --journal --grant")?;
    site.sh("caxton message send --to vault --delivery at-least-once --content 'ask safe say up' --wait")?;
    until("all reads", async || {
        let events = site.sh("caxton audit list --tail 1000 -o ndjson")?;
        let readers = events.lines().filter(|line| line.contains("message.read"));
        let readers = readers.map(|line| line.contains(r#""actor":"default/safe""#));
        Ok((Vec::from_iter(readers) == [true, false, true, false]).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn approval_rules_see_the_class_and_listening_clients_get_nothing_above_internal()
-> Result<()> {
    let site = site().await?;
    site.deploy("job", "--journal")?;
    site.sh(
        r#"caxton agent classify job confidential
           echo '@id("held") @approval forbid (principal, action == Action::"fetch", resource)
                 when { context has classification && context.classification == "confidential" };' >held.cedar
           caxton policy apply held.cedar"#,
    )?;
    let run = site.begin_waiting("job", "fetch GET URL/small").await?;
    assert_eq!(site.shown(&run)?.approvals.len(), 1);

    let request = caxton_cli::client::Request::get("/api/v1/tenants/default/topics/open/stream");
    let mut stream = site.operator.client.succeed(request.endless()).await?;
    site.sh("caxton message publish open --content salary --classification confidential")?;
    site.ask("vault", "publish open salary").await?;
    site.ask("desk", "publish open weather").await?;
    let mut heard = String::new();
    while !heard.contains("weather") {
        heard += &String::from_utf8_lossy(&stream.chunk().await?.context("the stream has ended")?);
    }
    ensure!(!heard.contains("salary"), "{heard}");
    Ok(())
}
