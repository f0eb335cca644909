//! The client of one run. It sends each request to a random node, and records the outcome.

use std::{
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Approval, Run, StoredValue},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    network::Seed,
    operator::{Operator, durable, until},
};
use caxton_history::{
    Outcome,
    runs::{HELD, SentSignal, Signal, State},
};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::recorder::Recorder;

/// A client gives up on a node after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// A run that takes longer is unfinished.
const END_WITHIN: Duration = Duration::from_secs(90);

/// What a client does about the held call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    Approve,
    Refuse,
    ApproveWhileRefusing,
    ApproveWhileCancelling,
    ApproveAfterCancelling,
    /// Approves it, and may cancel the run at any step.
    CancelAtRandom,
}

const PLANS: [Plan; 6] = [
    Plan::Approve,
    Plan::Refuse,
    Plan::ApproveWhileRefusing,
    Plan::ApproveWhileCancelling,
    Plan::ApproveAfterCancelling,
    Plan::CancelAtRandom,
];

/// Runs at the same time: each plan with a program that compensates, and with one that does not.
pub(super) const AT_ONCE: usize = 2 * PLANS.len();

/// What all clients share.
pub(super) struct Workload {
    pub(super) recorder: Arc<Recorder>,
    pub(super) server_url: String,
    /// The nodes that are running.
    pub(super) nodes: Mutex<Vec<Operator>>,
    pub(super) seed: Mutex<Seed>,
    pub(super) has_enough: AtomicBool,
}

impl Workload {
    pub(super) fn below(&self, bound: usize) -> usize {
        self.seed.lock().unwrap().below(bound)
    }

    fn any_node(&self) -> Operator {
        let nodes = self.nodes.lock().unwrap();
        nodes[self.below(nodes.len())].clone()
    }

    async fn pause(&self) {
        sleep(Duration::from_millis(50 + self.below(400) as u64)).await;
    }

    fn script(&self, number: usize) -> String {
        let url = format!("{}/{number}", self.server_url);
        // The longer sleep leaves memory.
        let nap_ms = [20, 1_800][self.below(2)];
        let ending = if number % AT_ONCE < PLANS.len() {
            "check".to_owned()
        } else {
            format!("if-error fetch POST {url}/4/undo $random")
        };
        format!(
            "add commits
             fetch POST {url}/0/first $random
             if-ok start fetch POST {url}/1/left $random
             if-ok start fetch POST {url}/1/right $random
             if-ok start nap {nap_ms}
             all
             if-ok into value promise go
             if-ok fetch POST {url}/2/{HELD} $value $random
             if-ok fetch POST {url}/3/last $random
             {ending}
             get value"
        )
    }
}

fn last_line(text: Option<&str>) -> String {
    text.and_then(|text| text.lines().next_back())
        .unwrap_or_default()
        .to_owned()
}

fn state_of(run: &Run) -> State {
    match run.state.as_str() {
        "succeeded" => State::Succeeded(last_line(
            run.result
                .as_ref()
                .and_then(|reply| reply.content.as_deref()),
        )),
        "failed" => State::Failed(run.reason.clone().unwrap_or_default()),
        "cancelled" if run.fault.is_none() => State::Compensated,
        "cancelled" => State::Cancelled,
        _ => State::Open,
    }
}

pub(super) struct RunClient {
    workload: Arc<Workload>,
    number: usize,
    id: String,
}

impl RunClient {
    /// Starts the run of a new entity: its message is repeated with one idempotency key until it is acknowledged.
    pub(super) async fn start(workload: Arc<Workload>) -> Result<Self> {
        let (number, begun) = (workload.recorder.add_run(), Instant::now());
        let message = durable(
            &format!("default/job/{number}"),
            "request",
            &workload.script(number),
        );
        let key = format!("run-{number}");
        loop {
            workload.pause().await;
            let node = workload.any_node();
            match timeout(ANSWER_WITHIN, node.send(&message, Some(&key))).await {
                Ok(Ok(sent)) => {
                    return Ok(Self {
                        workload,
                        number,
                        id: sent.message,
                    });
                }
                failed => ensure!(begun.elapsed() < END_WITHIN, "run {number}: {failed:?}"),
            }
        }
    }

    /// Sends the signals that the run waits for, until it ends or its time is over.
    pub(super) async fn drive(&self) -> Result<()> {
        let (plan, begun) = (PLANS[self.number % PLANS.len()], Instant::now());
        while begun.elapsed() < END_WITHIN {
            if plan == Plan::CancelAtRandom && self.workload.below(8) == 0 {
                self.cancel().await?;
            }
            self.workload.pause().await;
            let Some(run) = self.observe().await else {
                continue;
            };
            if run.has_ended() {
                break;
            }
            let pending = run.approvals.iter().find(|one| one.state == "pending");
            if let Some(approval) = pending {
                self.decide(plan, &approval.id).await?;
            } else if run.waits_for.iter().any(|wait| wait == "promise go")
                || self.workload.below(4) == 0
            {
                // Also too early, too late, and while the run leaves memory.
                tokio::try_join!(self.resolve(), self.resolve())?;
            }
        }
        Ok(())
    }

    /// Reads the state again, and the key.
    pub(super) async fn read_end(&self) -> Result<()> {
        let state = until("the state of a run", async || Ok(self.observe().await));
        state
            .await
            .with_context(|| format!("run {}", self.number))?;
        let commits = until("the key of a run", async || {
            let request = Request::get(fill(paths::AGENT_KEY, &["default", "job"]))
                .query("entity", self.number)
                .query("key", "commits");
            let node = self.workload.any_node();
            Ok(match node.client.call::<StoredValue>(request).await {
                Ok(value) => Some(value.content.unwrap_or_default().parse::<u64>()?),
                Err(error) => (error.status == Some(404)).then_some(0),
            })
        })
        .await?;
        self.workload.recorder.runs()[self.number].commits = commits;
        Ok(())
    }

    async fn observe(&self) -> Option<Run> {
        let request = Request::get(fill(paths::RUN, &[&self.id])).timeout(ANSWER_WITHIN);
        let shown = self.workload.any_node().client.call::<Run>(request).await;
        let state = match &shown {
            Ok(run) => state_of(run),
            Err(error) if error.status == Some(404) => State::NotFound,
            Err(_) => return None,
        };
        self.workload.recorder.runs()[self.number]
            .states
            .push(state);
        shown.ok()
    }

    async fn decide(&self, plan: Plan, id: &str) -> Result<()> {
        let request = Request::get(fill(paths::APPROVAL, &[id])).timeout(ANSWER_WITHIN);
        let node = self.workload.any_node();
        let Ok(shown) = node.client.call::<Approval>(request).await else {
            return Ok(());
        };
        let decision =
            |signal, path| self.send(signal, fill(path, &[id]), json!({ "digest": shown.digest }));
        let approve = decision(
            Signal::Approve(last_line(shown.content.as_deref())),
            paths::APPROVAL_APPROVE,
        );
        let refuse = decision(Signal::Refuse, paths::APPROVAL_REFUSE);
        match plan {
            Plan::Approve | Plan::CancelAtRandom => approve.await,
            Plan::Refuse => refuse.await,
            Plan::ApproveWhileRefusing => tokio::try_join!(approve, refuse).map(drop),
            Plan::ApproveWhileCancelling => tokio::try_join!(approve, self.cancel()).map(drop),
            Plan::ApproveAfterCancelling => {
                // Repeated until it is acknowledged, because the approval stays pending.
                self.cancel().await?;
                if self.is_last_signal_acknowledged() {
                    approve.await
                } else {
                    Ok(())
                }
            }
        }
    }

    fn is_last_signal_acknowledged(&self) -> bool {
        let runs = self.workload.recorder.runs();
        runs[self.number]
            .signals
            .last()
            .is_some_and(|sent| sent.outcome == Outcome::Acknowledged)
    }

    async fn resolve(&self) -> Result<()> {
        let value = format!("value-{}", self.workload.recorder.tick());
        let (path, body) = (
            fill(paths::RUN_PROMISE, &[&self.id, "go"]),
            json!({ "content": value }),
        );
        self.send(Signal::Resolve(value), path, body).await
    }

    async fn cancel(&self) -> Result<()> {
        let is_forced = self.workload.below(2) == 0;
        let signal = if is_forced {
            Signal::ForceCancel
        } else {
            Signal::Cancel
        };
        let path = fill(paths::RUN_CANCEL, &[&self.id]);
        self.send(signal, path, json!({ "force": is_forced })).await
    }

    async fn send(&self, signal: Signal, path: String, body: serde_json::Value) -> Result<()> {
        let request = Request::new("POST".parse()?, path)
            .json(&body)?
            .timeout(ANSWER_WITHIN);
        let (node, recorder) = (self.workload.any_node(), &self.workload.recorder);
        let sent_at = recorder.tick();
        let outcome = match Box::pin(node.client.call_or_empty(request)).await {
            Ok(_) => Outcome::Acknowledged,
            Err(error) if matches!(error.status, Some(400..=499 | 503)) => Outcome::Refused,
            Err(_) => Outcome::Unknown,
        };
        let answered_at = recorder.tick();
        recorder.runs()[self.number].signals.push(SentSignal {
            signal,
            sent_at,
            answered_at,
            outcome,
        });
        Ok(())
    }
}
