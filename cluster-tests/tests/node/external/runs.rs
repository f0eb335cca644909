//! Runs with a journal: what their attempts repeat after kills, failovers and replays.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use caxton_api::types::{Run, SendMessage};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, until},
};

use super::{Site, configure, contains, server::Server};
use crate::node::{
    binary, encryption,
    shell::{command, succeed, three_nodes},
};

pub(super) const RIGHTS: &str =
    "--right 'model default' --right 'tool math' --right 'send default/*' --right 'secret key'";

/// A node with a model, tools, and the agent `job`, which has a journal.
pub(super) async fn site(settings: &str) -> Result<Site> {
    with_job(Site::with(settings).await?)
}

pub(super) fn with_job(site: Site) -> Result<Site> {
    site.sh(
        "caxton model add default --provider openai --url URL; caxton tool add math --url URL/mcp",
    )?;
    site.deploy("job", &format!("--journal --entities {RIGHTS}"))?;
    Ok(site)
}

/// The reply to a run, which is started unless its key is known.
pub(super) async fn result(
    operator: &Operator,
    request: &SendMessage,
    key: &str,
) -> Result<String> {
    let request = SendMessage {
        wait_ms: Some(60_000),
        ..request.clone()
    };
    let reply = operator.send(&request, Some(key)).await?.answer;
    reply.and_then(|reply| reply.content).context("no reply")
}

pub(super) async fn until_calls(server: &Server, count: usize) -> Result<()> {
    until(&format!("{count} calls"), async || {
        Ok((server.calls().len() >= count).then_some(()))
    })
    .await
}

/// Checks that each call was made twice with the same body: once in vain.
pub(super) fn assert_repeated_once(server: &Server, calls: usize) {
    let mut by_key = BTreeMap::<String, Vec<String>>::new();
    for call in server.calls() {
        // MCP numbers the requests of a session.
        let body = if call.path() == "/mcp" {
            ""
        } else {
            &call.body
        };
        by_key
            .entry(call.key().to_owned())
            .or_default()
            .push(body.to_owned());
    }
    let is_repeated = |bodies: &Vec<String>| matches!(&bodies[..], [one, other] if one == other);
    assert!(
        by_key.len() == calls && by_key.values().all(is_repeated),
        "{by_key:#?}"
    );
}

impl Site {
    /// Starts a run of an agent or entity, and returns its id.
    pub(super) async fn begin(&self, to: &str, script: &str) -> Result<String> {
        let request = durable(&format!("default/{to}"), "request", &self.filled(script));
        Ok(self.operator.send(&request, None).await?.message)
    }

    /// The same, when it has left memory.
    pub(super) async fn begin_waiting(&self, to: &str, script: &str) -> Result<String> {
        let id = self.begin(to, script).await?;
        self.until_state(&id, "waiting").await.map(|run| run.id)
    }

    pub(super) fn shown(&self, id: &str) -> Result<Run> {
        Ok(serde_json::from_str(
            &self.sh(&format!("caxton api GET /api/v1/runs/{id}"))?,
        )?)
    }

    pub(super) async fn until_state(&self, id: &str, state: &str) -> Result<Run> {
        let reached = until(state, async || {
            Ok(Some(self.shown(id)?).filter(|run| run.state == state || run.has_ended()))
        });
        let run = reached
            .await
            .with_context(|| format!("{:?}", self.shown(id)))?;
        ensure!(run.state == state, "not {state}: {run:?}");
        Ok(run)
    }

    /// The result of a run that ends in this state.
    pub(super) async fn output(&self, id: &str, state: &str) -> Result<String> {
        self.until_state(id, state)
            .await?
            .result
            .and_then(|result| result.content)
            .context("no result")
    }

    pub(super) fn last_run(&self, of: &str) -> Result<String> {
        Ok(self
            .sh(&format!(
                "caxton run list --agent default/{of} --jq '.items[0].id'"
            ))?
            .trim()
            .to_owned())
    }

    pub(super) fn resolve(&self, id: &str, promise: &str) -> Result<()> {
        self.sh(&format!(
            "caxton run resolve {id} {promise} --content resolved"
        ))
        .map(drop)
    }

    pub(super) fn crash(mut self) -> Result<Self> {
        self.node.kill()?;
        self.node = self.home.start_node(&[])?;
        self.operator.client = self.home.client()?;
        Ok(self)
    }

    fn run_of(&self, script: &str) -> SendMessage {
        durable("job", "request", &self.filled(script))
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.server
            .calls()
            .iter()
            .map(|call| call.path().to_owned())
            .collect()
    }

    /// Starts a run that fails, and returns the kind of its dead letter.
    pub(super) async fn fault_of(&self, request: &SendMessage, key: &str) -> Result<String> {
        self.operator.send(request, Some(key)).await?;
        self.fault().await
    }

    async fn fault(&self) -> Result<String> {
        let letter = until("a dead letter", async || {
            Ok(self.operator.dead_letters().await?.pop())
        });
        Ok(letter.await?.fault)
    }

    pub(super) fn replay(&self) -> Result<()> {
        self.sh("caxton message dead-letters replay --all --yes")
            .map(drop)
    }

    /// Whether a backup has this text.
    pub(super) fn stores(&self, text: &str) -> Result<bool> {
        self.sh("caxton api GET /api/v1/cluster/backup >plain.backup")?;
        Ok(
            String::from_utf8_lossy(&fs::read(self.home.path().join("plain.backup"))?)
                .contains(text),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn run_that_is_killed_at_each_step_makes_no_finished_call_again() -> Result<()> {
    let mut site = site("").await?;
    site.deploy("counter", "--right 'send default/*'")?;
    site.server.hold_new_calls();
    let request = site.run_of(
        "model default plan $random\nask counter add n\\nsay $random\nwasi-all URL/small URL/small?b\n\
         model-stream default draft $random\ntool math/add {\"a\": 1, \"b\": 2}\nfetch POST URL/small $random",
    );
    site.operator.send(&request, Some("one")).await?;
    for calls in [1, 4, 7, 9, 11] {
        until_calls(&site.server, calls).await?;
        site = site.crash()?;
    }
    let output = result(&site.operator, &request, "one").await?;
    ensure!(
        !output.contains("error") && output.contains("answer is draft"),
        "{output}"
    );
    assert_repeated_once(&site.server, 6);
    contains(&site.sh("caxton agent logs job")?, "the run is repeated")?;
    assert_eq!(site.ask("counter", "get n").await?, "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_of_an_entity_continues_in_the_worker_of_another_node() -> Result<()> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "isolation: process")?;
    let (nodes, url) = (three_nodes(&home)?, server.url());
    succeed(
        &home,
        &format!(
            "caxton agent deploy demo:script --name job --journal --entities --right 'http {url}/*' && caxton cluster status --wait healthy"
        ),
    )?;
    let script = format!("fetch POST {url}/first $random\nfetch POST {url}/wait $random");
    let request = durable("default/job/7", "request", &script);
    Operator {
        client: home.client()?,
    }
    .send(&request, Some("one"))
    .await?;
    server.until_waiting(1).await?;
    let shown = succeed(&home, "caxton entity show default/job/7 --jq .node")?;
    let leader = ["node-2", "node-3"]
        .iter()
        .position(|name| shown.contains(name))
        .map_or(0, |at| at + 1);
    let mut nodes = Vec::from_iter(nodes);
    nodes.remove(leader).kill()?;
    until_calls(&server, 3).await?;
    server.release();
    let client = home.client_of(Some(if leader == 0 { "node-2" } else { "dev" }))?;
    let (output, calls) = (
        result(&Operator { client }, &request, "one").await?,
        server.calls(),
    );
    contains(&output, &calls[0].body)?;
    assert!(
        calls[1..]
            .iter()
            .all(|call| call.path() == "/wait" && call.body == calls[1].body),
        "{calls:?}"
    );
    Ok(())
}

#[test]
fn request_for_a_run_is_answered_by_the_successor_of_its_killed_node() -> Result<()> {
    let home = Home::new(binary())?;
    let mut nodes = Vec::from_iter(three_nodes(&home)?);
    let run = succeed(
        &home,
        "caxton agent deploy demo:script >&2 && caxton cluster status --wait healthy >&2 &&
        caxton message send --to script --content 'promise paid' --jq .message",
    )?;
    let run = run.trim();
    succeed(&home, &format!("caxton run wait {run} --until waiting"))?;
    let (killed, other) = match succeed(&home, "caxton agent show script --jq .node")?.trim() {
        "node-1" => (0, "node-2"),
        "node-2" => (1, "dev"),
        _ => (2, "dev"),
    };
    nodes.remove(killed).kill()?;
    // The connection to that node still looks open.
    let read = format!("caxton --context {other} api GET /api/v1/runs/{run} --jq .state");
    let state = succeed(&home, &read)?;
    assert!(["waiting", "running"].contains(&state.trim()), "{state}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_run_is_a_dead_letter_whose_replay_repeats_only_its_last_failure() -> Result<()> {
    let site = site("").await?;
    let request = site.run_of("fetch POST URL/paid $random\nmodel default refuse\nfail no answer");
    assert_eq!(site.fault_of(&request, "one").await?, "failed");
    site.replay()?;
    site.fault().await?;
    assert_eq!(
        site.paths(),
        ["/paid", "/v1/chat/completions", "/v1/chat/completions"]
    );
    let of_entity = SendMessage {
        to: "default/job/7".to_owned(),
        ..request.clone()
    };
    result(&site.operator, &of_entity, "entity").await?;
    assert!(site.stores("POST /paid")?);
    site.sh("caxton message dead-letters purge --all --yes")?;
    assert!(!site.stores("POST /paid")? && !site.stores("buried/")?);
    site.refuses(
        "caxton agent deploy demo:script --name job --no-journal --limit journal=1MiB",
        "the journal is turned off",
    )?;
    let changes = site.sh("caxton agent deploy demo:script --name job --no-journal")?;
    contains(&changes, "limits.journal_bytes")?;
    assert_eq!(changes.matches("limits.").count(), 1, "{changes}");
    contains(&result(&site.operator, &request, "two").await?, "no answer")?;
    assert_eq!(site.fault().await?, "failed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_request_diverges_and_its_replay_sends_only_that_one() -> Result<()> {
    let site = site("").await?;
    let request =
        site.run_of("fetch GET URL/a\nfetch POST URL/b $body\nfetch GET URL/c\ntrap-unless body");
    assert_eq!(site.fault_of(&request, "one").await?, "trap");
    site.ask("job", "set body changed").await?;
    site.replay()?;
    assert_eq!(site.fault().await?, "diverged");
    contains(
        &site.sh("caxton agent logs job")?,
        "its call 2 (to `POST 127.0.0.1",
    )?;
    assert_eq!(site.paths(), ["/a", "/b", "/c"]);
    site.replay()?;
    contains(&result(&site.operator, &request, "one").await?, "changed")?;
    assert_eq!(site.paths(), ["/a", "/b", "/c", "/b"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn run_beyond_its_limit_fails_and_continues_with_a_higher_one() -> Result<()> {
    let site = site("").await?;
    site.deploy("job", "--limit journal=250000")?;
    let request = site.run_of("fetch-times 4 GET URL/large");
    assert_eq!(site.fault_of(&request, "one").await?, "journal-full");
    assert_eq!(site.paths().len(), 3);
    site.deploy("job", "--limit journal=1MiB --grant")?;
    site.replay()?;
    contains(&result(&site.operator, &request, "one").await?, "200 xxx")?;
    assert_eq!(site.paths().len(), 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_repeats_a_failed_request_to_an_agent_with_its_random_numbers() -> Result<()> {
    let site = site("").await?;
    site.deploy("bank", "--right 'send default/*'")?;
    let request = site.run_of("ask bank fail $random\ntrap-unless go");
    site.fault_of(&request, "one").await?;
    site.ask("job", "set go 1").await?;
    site.replay()?;
    contains(
        &result(&site.operator, &request, "one").await?,
        "error agent-error",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn run_whose_journal_fills_the_storage_is_a_dead_letter() -> Result<()> {
    let site = site("store: {kv_bytes_max_per_agent: 64KiB}").await?;
    // With at least one of these values, the last step leaves no room for the rows that a dead letter adds.
    for bytes in [64_000, 64_070, 64_140, 64_210] {
        let entity = format!("default/job/{bytes}");
        site.ask(&entity, &format!("set large {}", "x".repeat(bytes)))
            .await?;
        let request = SendMessage {
            to: entity,
            ..site.run_of("fetch-times 20 GET URL/small")
        };
        contains(
            &result(&site.operator, &request, &bytes.to_string()).await?,
            "the journal cannot be stored",
        )?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_is_in_backups_has_no_secret_and_ends_with_its_run() -> Result<()> {
    let site = site("").await?;
    site.sh(
        "echo canary-7f3a9c1e5b | caxton secret set key --stdin; caxton secret grant key --to job",
    )?;
    // The server gets the value from a message that is not stored.
    site.ask(
        "job",
        "header authorization echoed-canary-7f3a9c1e5b\nfetch GET URL/small",
    )
    .await?;
    let request = site.run_of("log-secret key\nfetch GET URL/stored\ntrap-unless go\nquiet");
    site.fault_of(&request, "one").await?;
    assert!(site.stores("echoed-[masked]")? && !site.stores("canary-7f3a9c1e5b")?);
    site.ask("job", "set go 1").await?;
    site.replay()?;
    site.operator.ask(site.run_of("say next")).await?;
    assert!(!site.stores("echoed-")? && site.operator.dead_letters().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_is_encrypted_and_erased_with_its_agent() -> Result<()> {
    // The server echoes the request line, so only its responses have these texts.
    let markers = ["POST /failed HTTP", "POST /waiting HTTP"];
    for is_encrypted in [false, true] {
        let mut home = Home::new(binary())?;
        if is_encrypted {
            home.set("CAXTON_ENCRYPTION_KEY_FILE", encryption::key(&home, 'a')?);
        }
        let mut site = Site::in_home(home, "").await?;
        site.deploy("job", "--journal --entities --right 'send default/*'")?;
        let failed = site.begin("job", "fetch POST URL/failed\nfail no").await?;
        site.until_state(&failed, "failed").await?;
        let waiting = site
            .begin_waiting("job/7", "fetch POST URL/waiting\npromise go")
            .await?;
        let data = encryption::data_of(&site.node)?;
        site.node.kill()?;
        for marker in markers {
            let files = encryption::containing(Path::new(&data), marker)?;
            assert_eq!(files.is_empty(), is_encrypted, "{marker}: {files:?}");
        }
        site.node = site.home.start_node(&[])?;
        site.until_state(&waiting, "waiting").await?;
        for marker in markers {
            assert!(site.stores(marker)?, "{marker}");
        }
        site.sh("caxton agent delete job --yes")?;
        for marker in markers {
            until("the erasure of the journal", async || {
                Ok((!site.stores(marker)?).then_some(()))
            })
            .await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_has_a_new_instance_and_other_random_numbers() -> Result<()> {
    let site = site("").await?;
    let marker = "left-in-memory";
    let scan: String = marker
        .bytes()
        .map(|byte| format!("{:02x}", byte ^ 0x5a))
        .collect();
    let (scan, fill) = (
        format!("scan-memory {scan}"),
        format!("say {}", marker.repeat(1_000)),
    );
    site.ask("job", &fill).await?;
    assert_eq!(site.ask("job", &scan).await?, "found");
    let mut numbers = std::collections::BTreeSet::new();
    for _ in 0..2 {
        assert_eq!(site.operator.ask(site.run_of(&scan)).await?, "absent");
        let output = site
            .operator
            .ask(site.run_of(&format!("say $random $random\n{fill}")))
            .await?;
        numbers.extend(output.split_whitespace().take(2).map(str::to_owned));
    }
    assert_eq!(numbers.len(), 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn running_reaction_does_not_overwrite_the_change_of_an_operator() -> Result<()> {
    let site = site("").await?;
    let receivers = ["job", "job/ada"];
    site.output(&site.begin("job/ada", "say created").await?, "succeeded")
        .await?;
    let (mut runs, mut writers) = (Vec::new(), Vec::new());
    for to in receivers {
        runs.push(site.begin(to, "add pens\nfetch GET URL/wait").await?);
    }
    site.server.until_waiting(2).await?;
    for to in receivers {
        let line = format!("caxton agent kv set default/{to} pens 100 -q");
        writers.push(command(&site.home, &line)?.spawn()?);
    }
    // The permit of a write is audited right before it begins.
    let permitted = "caxton audit list -o ndjson | grep -c kv-write || true";
    until("both writes are permitted", async || {
        Ok((site.sh(permitted)?.parse::<u32>()? >= 2).then_some(()))
    })
    .await?;
    site.server.release();
    for ((to, run), mut writer) in receivers.into_iter().zip(runs).zip(writers) {
        assert!(writer.wait()?.success());
        site.output(&run, "succeeded").await?;
        assert_eq!(
            site.sh(&format!("caxton agent kv get default/{to} pens"))?,
            "100"
        );
    }
    Ok(())
}
