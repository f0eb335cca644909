//! A model of calls, timers and topics, with a crash at every step.
//!
//! A random script runs on a real tree, whose disk keeps its content before each commit: all that a crash can leave. A new tree
//! starts on each of these, and again on each content of that recovery. Every one must end as the model says: each step took effect
//! once, each caller has the reply that its receiver gave, and the runtime has left nothing behind.

#![expect(
    clippy::indexing_slicing,
    reason = "the model chooses indexes below the lengths"
)]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_testing::rounds::few_or_all;

use crate::{
    disk::Image,
    ledger::TestLedger,
    script::{Do, pass},
    stage::Stage,
};

/// An agent asks only those after it, so that none waits for another in a circle.
const AGENTS: [&str; 3] = ["ann", "bob", "cat"];
const SUBSCRIBERS: [usize; 2] = [1, 2];
const TOPIC: &str = "news";

/// Makes a random script, and the state that it must lead to.
#[derive(Default)]
struct Model {
    random: u64,
    names: u32,
    /// Keys that must be 1 at the end. No other counts may exist.
    counts: Vec<String>,
    /// Pairs of keys that must be equal: the reply as it was given, and as it was received.
    replies: Vec<(String, String)>,
    /// How often each kind of step was chosen.
    kinds: [u32; 6],
}

impl Model {
    fn below(&mut self, end: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % end
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("k{}", self.names)
    }

    /// A step that each of these agents must run once.
    fn count(&mut self, agents: &[usize]) -> Do {
        let key = self.name();
        self.counts.extend(
            agents
                .iter()
                .map(|agent| format!("{}/{key}", AGENTS[*agent])),
        );
        Do::Add(key)
    }

    /// The steps of one reaction of `agent`. A call comes first, so that its reply begins that of the reaction.
    fn script(&mut self, agent: usize, depth: u32) -> Vec<Do> {
        let mut steps = Vec::new();
        if depth > 0 && agent + 1 < AGENTS.len() && self.below(4) > 0 {
            let receiver = agent + 1 + self.below(AGENTS.len() - agent - 1);
            let (key, mut asked) = (self.name(), self.script(receiver, depth - 1));
            // `total` depends on the order of messages, so another run of the receiver would reply something else.
            asked.extend([Do::Add("total".to_owned()), Do::Keep(key.clone())]);
            self.replies.push((
                format!("{}/{key}", AGENTS[receiver]),
                format!("{}/{key}", AGENTS[agent]),
            ));
            steps.extend([Do::Ask(AGENTS[receiver].to_owned(), asked), Do::Keep(key)]);
        }
        steps.push(self.count(&[agent]));
        for _ in 0..depth.min(2) {
            let more = self.steps(agent, depth - 1);
            steps.extend(more);
        }
        if self.below(4) == 0 {
            steps.push(Do::TrapOnce(self.name()));
        }
        steps
    }

    fn steps(&mut self, agent: usize, depth: u32) -> Vec<Do> {
        let kind = self.below(self.kinds.len());
        self.kinds[kind] += 1;
        match kind {
            0 => {
                let receiver = self.below(AGENTS.len());
                vec![Do::Send(
                    AGENTS[receiver].to_owned(),
                    self.script(receiver, depth),
                )]
            }
            1 => vec![Do::After(500, self.name(), self.script(agent, depth))],
            2 => vec![Do::At(0, self.name(), self.script(agent, depth))],
            3 => vec![Do::Publish(
                TOPIC.to_owned(),
                vec![self.count(&SUBSCRIBERS)],
            )],
            4 => {
                let (name, never) = (self.name(), vec![Do::Add(self.name())]);
                let cancel = vec![Do::Cancel(name.clone()), self.count(&[agent])];
                vec![
                    Do::After(900, name, never),
                    Do::After(100, self.name(), cancel),
                ]
            }
            _ if agent + 1 < AGENTS.len() => {
                vec![Do::Ask("cat".to_owned(), vec![self.count(&[2])])]
            }
            _ => Vec::new(),
        }
    }

    fn check(&self, stage: &Stage, what: &str) {
        let mut keys = stage.all_keys();
        for (given, received) in &self.replies {
            let given = keys.remove(given);
            assert!(
                given.is_some(),
                "{what}: nothing replied to {received}: {keys:?} {:?}",
                stage.letters()
            );
            assert_eq!(keys.remove(received), given, "{what}: {received}");
        }
        let totals = AGENTS
            .iter()
            .filter_map(|agent| keys.remove(&format!("{agent}/total")));
        let total: usize = totals.map(|total| total.parse::<usize>().unwrap()).sum();
        assert_eq!(total, self.replies.len(), "{what}: calls");
        // The clock of the timers, and the subscriptions.
        keys.retain(|key, _| !key.ends_with("\u{1}timers") && !key.contains("\u{1}topic/"));
        let counts: BTreeMap<_, _> =
            (self.counts.iter().map(|key| (key.clone(), "1".to_owned()))).collect();
        assert_eq!(keys, counts, "{what}");
        assert_eq!(stage.letters(), [""; 0], "{what}");
        assert_eq!(stage.ledger.pending_count(), 0, "{what}");
    }
}

/// Lets a tree finish its work, checks it, and returns each content that its disk had meanwhile.
async fn finish(stage: Stage, model: &Model, what: &str) -> Vec<Image> {
    pass(10).await;
    model.check(&stage, what);
    let history = stage.ledger.take_history();
    stage.tree.stop(Duration::from_secs(1)).await;
    history
}

#[tokio::test(start_paused = true)]
async fn every_step_takes_effect_once_after_a_crash_at_any_write() {
    let (mut crashes, mut kinds, mut calls) = (0, [0; 6], 0);
    // The recoveries of the first scripts crash, too.
    let (scripts, scripts_with_two_crashes): (u64, u64) = few_or_all((10, 1), (40, 6));
    for seed in 0..scripts {
        let mut model = Model {
            random: seed,
            ..Model::default()
        };
        let script = model.script(0, 3);
        let stage = Stage::scripted(&AGENTS).await;
        for agent in SUBSCRIBERS {
            stage
                .tell(AGENTS[agent], &[Do::Subscribe(TOPIC.to_owned(), true)])
                .await;
        }
        pass(2).await;
        stage.ledger.begin_history();
        stage.tell("ann", &script).await;
        let (world, cast) = (Arc::clone(&stage.world), Arc::clone(&stage.cast));
        let recover = async |content, what: &str| {
            let ledger = TestLedger::on(content, world.clone());
            ledger.begin_history();
            finish(
                Stage::on(Arc::clone(&world), ledger, Arc::clone(&cast)).await,
                &model,
                what,
            )
            .await
        };
        // Before the first write the script was not acknowledged.
        let history = finish(stage, &model, &format!("seed {seed}")).await;
        for (first, content) in history.into_iter().enumerate().skip(1) {
            let what = format!("seed {seed}, crash before write {first}");
            let again = recover(content, &what).await;
            crashes += 1;
            for (second, content) in again
                .into_iter()
                .enumerate()
                .filter(|_| seed < scripts_with_two_crashes)
            {
                recover(content, &format!("{what}, and then before write {second}")).await;
                crashes += 1;
            }
        }
        kinds
            .iter_mut()
            .zip(model.kinds)
            .for_each(|(sum, count)| *sum += count);
        calls += model.replies.len();
    }
    eprintln!(
        "{scripts} scripts, {calls} compared replies, other steps {kinds:?}, {crashes} crashes"
    );
    assert!(calls > few_or_all(4, 20) && crashes > few_or_all(100, 1_000));
    assert!(kinds.iter().all(|count| *count > few_or_all(2, 20)));
}
