//! A program that runs the steps in its message: calls, timers, publications and counts.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::{
    agent::DELETE_ENTITY_CONTENT_TYPE,
    envelope::{Delivery, Performative},
    gateway::Gateway,
    labels,
    new_message::NewMessage,
    ports::{Ids as _, ProgramFailure, Reaction},
    timers::{Due, NewTimer},
};
use caxton_capabilities::{Principal, Topic};
use serde::{Deserialize, Serialize};

use caxton_actors::ports::Ledger as _;

use crate::stage::{Move, Scene, Stage, World, draft};

/// One step. Agents are named without their tenant, `acme`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Do {
    /// Adds one to a key, and appends the new count to the reply.
    Add(String),
    /// Appends the agent's reply, or the kind and reason of the failure, to the reply.
    Ask(String, Vec<Self>),
    /// Stores the reply so far.
    Keep(String),
    Send(String, Vec<Self>),
    After(u64, String, Vec<Self>),
    At(u64, String, Vec<Self>),
    Cancel(String),
    Publish(String, Vec<Self>),
    Subscribe(String, bool),
    /// Traps the first time that any agent reaches this step.
    TrapOnce(String),
    /// Runs the first steps until that `TrapOnce` was reached, and then the second ones.
    Depending(String, Vec<Self>, Vec<Self>),
    /// Asks the agent to add one to the key that is named like the value of this one.
    AskAbout(String, String),
    DeleteEntity,
    /// Leaves a request without a reply.
    Quiet,
}

pub(crate) fn add(key: &str) -> Do {
    Do::Add(key.to_owned())
}

pub(crate) fn ask<const N: usize>(agent: &str, steps: [Do; N]) -> Do {
    Do::Ask(agent.to_owned(), steps.into())
}

fn content(steps: &[Do]) -> Arc<[u8]> {
    serde_json::to_vec(steps).unwrap().into()
}

/// What all instances share.
#[derive(Clone)]
struct Shared {
    world: Arc<World>,
    gateway: Arc<Mutex<Option<Gateway>>>,
    trapped: Arc<Mutex<HashSet<String>>>,
}

/// A reaction from its start up to its next call.
struct Run<'a> {
    shared: &'a Shared,
    scene: &'a Scene<'a>,
    calls: usize,
    reaction: Reaction,
    /// `None` after [`Do::Quiet`].
    reply: Option<Vec<String>>,
}

impl Run<'_> {
    fn message(&self, performative: Performative, receiver: &str, steps: &[Do]) -> NewMessage {
        NewMessage {
            content: content(steps),
            ..draft(self.shared.world.message(), performative, receiver)
        }
    }

    fn set(&mut self, key: &str, value: String) {
        (self.reaction.writes).insert(key.to_owned(), Some(value.into_bytes()));
    }

    fn say(&mut self, word: String) {
        if let Some(words) = &mut self.reply {
            words.push(word);
        }
    }

    fn timer(&mut self, name: &str, due: Due, steps: &[Do]) {
        let (content_type, content) = ("text/plain".into(), content(steps));
        let timer = NewTimer {
            due,
            content_type,
            content,
        };
        self.reaction.timers.insert(name.to_owned(), Some(timer));
    }

    fn publish(&mut self, topic: &Topic, steps: &[Do]) {
        let mut message = self.message(Performative::Inform, "node", steps);
        message.reply_with = Some(labels::of_topic(topic));
        let gateway = self.shared.gateway.lock().unwrap().clone().unwrap();
        let subscribers = gateway.subscribers(&self.scene.order.address.tenant, topic);
        let copies = subscribers
            .into_iter()
            .map(|agent| message.for_subscriber(topic, agent));
        self.reaction
            .sent
            .extend([message.clone()].into_iter().chain(copies));
    }

    /// `Some` if the reaction ends or waits here.
    fn step(&mut self, step: &Do) -> Option<Move> {
        match step {
            Do::Add(key) => {
                let written = self.reaction.writes.get(key).cloned().flatten();
                let before = written.map_or_else(
                    || self.scene.key(key),
                    |bytes| String::from_utf8(bytes).unwrap(),
                );
                let count = (before.parse().unwrap_or(0_u64) + 1).to_string();
                self.set(key, count.clone());
                self.say(count);
            }
            Do::Ask(agent, steps) => {
                let Some(result) = self.scene.replies.get(self.calls) else {
                    return Some(Move::Ask(self.message(
                        Performative::Request,
                        &format!("acme/{agent}"),
                        steps,
                    )));
                };
                self.calls += 1;
                self.say(match result {
                    Ok(reply) => String::from_utf8(reply.content.to_vec()).unwrap(),
                    Err(failure) => format!("{}: {}", failure.kind, failure.reason),
                });
            }
            Do::Keep(key) => self.set(key, self.reply.clone().unwrap_or_default().join(" ")),
            Do::Send(agent, steps) => {
                let message = self.message(Performative::Inform, &format!("acme/{agent}"), steps);
                self.reaction.sent.push(message);
            }
            Do::After(ms, name, steps) => self.timer(name, Due::After(*ms), steps),
            Do::At(ms, name, steps) => self.timer(name, Due::At(*ms), steps),
            Do::Cancel(name) => drop(self.reaction.timers.insert(name.clone(), None)),
            Do::Publish(topic, steps) => self.publish(&topic.parse().unwrap(), steps),
            Do::Subscribe(topic, is_on) => drop(
                self.reaction
                    .subscriptions
                    .insert(topic.parse().unwrap(), *is_on),
            ),
            Do::TrapOnce(name) => {
                let is_first = self.shared.trapped.lock().unwrap().insert(name.clone());
                return is_first.then(|| Move::End(Err(trap())));
            }
            Do::Depending(name, before, after) => {
                let has_trapped = self.shared.trapped.lock().unwrap().contains(name);
                let steps = if has_trapped { after } else { before };
                return steps.iter().find_map(|step| self.step(step));
            }
            Do::AskAbout(agent, key) => {
                let named = format!("{key}-{}", self.scene.key(key));
                return self.step(&ask(agent, [add(&named)]));
            }
            Do::DeleteEntity => {
                let request = self.message(Performative::Request, "node", &[]);
                self.reaction.sent.push(NewMessage {
                    content_type: DELETE_ENTITY_CONTENT_TYPE.into(),
                    ..request
                });
            }
            Do::Quiet => self.reply = None,
        }
        None
    }

    fn run(mut self) -> Move {
        let message = self.scene.message;
        let is_schedule = (message.reply_with.as_deref())
            .is_some_and(|label| label.starts_with("caxton:schedule:"));
        let steps = match serde_json::from_str::<Vec<Do>>(self.scene.text()) {
            Ok(steps) => steps,
            Err(_) if is_schedule => vec![add(self.scene.text())],
            Err(_) if message.performative == Performative::Query => {
                return Move::End(Ok(self.reaction));
            }
            Err(_) => vec![add("unexpected")],
        };
        if let Some(next) = steps.iter().find_map(|step| self.step(step)) {
            return next;
        }
        if let Some(words) = self
            .reply
            .take()
            .filter(|_| message.performative == Performative::Request)
        {
            let reply = NewMessage {
                content: words.join(" ").into_bytes().into(),
                in_reply_to: message
                    .reply_with
                    .clone()
                    .or_else(|| Some(message.id.to_string().into())),
                ..self.message(Performative::Inform, &message.sender.to_string(), &[])
            };
            self.reaction.sent.push(reply);
        }
        Move::End(Ok(self.reaction))
    }
}

pub(crate) fn trap() -> ProgramFailure {
    ProgramFailure {
        lasting: false,
        ..ProgramFailure::lasting("trap", "unreachable".to_owned())
    }
}

impl Stage {
    /// A tree whose agents of these names run scripts.
    pub(crate) async fn scripted(agents: &[&str]) -> Self {
        let stage = Self::new().await;
        let shared = Shared {
            world: Arc::clone(&stage.world),
            gateway: Arc::clone(&stage.cast.gateway),
            trapped: Arc::default(),
        };
        for agent in agents {
            let (name, shared) = (format!("acme/{agent}"), shared.clone());
            stage.direct(&name, move |scene| {
                let (calls, reaction, reply) = (0, Reaction::default(), Some(Vec::new()));
                Run {
                    shared: &shared,
                    scene,
                    calls,
                    reaction,
                    reply,
                }
                .run()
            });
            stage.deploy(&name, &[]).await;
        }
        stage
    }

    pub(crate) fn script(&self, agent: &str, steps: &[Do], delivery: Delivery) -> NewMessage {
        NewMessage {
            content: content(steps),
            ..self.order(&format!("acme/{agent}"), "", delivery)
        }
    }

    /// Sends a durable script.
    pub(crate) async fn tell(&self, agent: &str, steps: &[Do]) {
        let message = self.script(agent, steps, Delivery::AtLeastOnce);
        self.tree.gateway.send(message).await.unwrap();
    }

    /// Sends a script, and returns its reply.
    pub(crate) async fn run(&self, agent: &str, steps: &[Do], delivery: Delivery) -> String {
        let request = NewMessage {
            performative: Performative::Request,
            ..self.script(agent, steps, delivery)
        };
        let (_, reply) = self
            .tree
            .gateway
            .request(request, Duration::from_secs(600))
            .await
            .unwrap();
        assert_ne!(
            reply.sender,
            Principal::Node,
            "{}",
            String::from_utf8_lossy(&reply.content)
        );
        String::from_utf8(reply.content.to_vec()).unwrap()
    }

    /// The keys of all agents as `AGENT/KEY`, also those of the runtime.
    pub(crate) fn all_keys(&self) -> BTreeMap<String, String> {
        let (agents, keys) = (self.ledger.agents().unwrap(), self.ledger.kv());
        let keys = keys.iter().map(|((agent, key), value)| {
            let agent = &agents
                .iter()
                .find(|one| one.id == *agent)
                .unwrap()
                .address
                .agent;
            (
                format!("{agent}/{key}"),
                String::from_utf8_lossy(value).into_owned(),
            )
        });
        keys.collect()
    }

    /// The keys that programs have written, as `AGENT/KEY=VALUE`.
    pub(crate) fn keys(&self) -> Vec<String> {
        let own = self
            .all_keys()
            .into_iter()
            .filter(|(key, _)| !key.contains('\u{1}'));
        own.map(|(key, value)| format!("{key}={value}")).collect()
    }

    /// The kinds of the dead letters.
    pub(crate) fn letters(&self) -> Vec<String> {
        let letters = self.ledger.letters().into_iter();
        letters.map(|letter| letter.kind).collect()
    }
}

/// Lets this many seconds of the paused clock pass.
pub(crate) async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}
