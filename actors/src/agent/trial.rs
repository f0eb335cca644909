//! Tests a new version before it is used: starts an instance and sends it a health message. If the version has another format of
//! keys, it migrates a copy of them.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::Principal;
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    envelope::{Delivery, Envelope, Performative, TraceParent},
    key_copy::KeyCopy,
    own_keys::Writes,
    ports::{
        CallFailure, Delivered, Ids, Instance, ProgramFailure, Programs, Progress, Reaction,
        StartOrder, StateFormat,
    },
};

/// Content type of the health message.
pub const HEALTH_CONTENT_TYPE: &str = "application/vnd.caxton.health+json";
/// Content type of a step of a migration, and of its answer.
pub const MIGRATE_CONTENT_TYPE: &str = "application/vnd.caxton.migrate+json";

/// No step of a migration begins after this time: the agent handles no message meanwhile.
const MIGRATED_WITHIN: Duration = Duration::from_secs(60);
/// Keys and values that a migration may write. They are in memory, and then in one commit.
const MIGRATED_BYTES_MAX: usize = 32 << 20;
/// What a key counts besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;
const CURSOR_BYTES_MAX: usize = 1_024;

/// Runs one version outside its agent's actor.
pub(crate) struct Trial<'a> {
    pub(crate) programs: &'a dyn Programs,
    pub(crate) ids: &'a dyn Ids,
    pub(crate) order: StartOrder,
}

impl Trial<'_> {
    /// Starts an instance and sends it a health message. The reaction has no effect. Returns the format that the program declares.
    ///
    /// # Errors
    /// The instance did not start, trapped, exceeded a limit, or answered `failure`.
    pub(crate) async fn run(&self) -> Result<(Box<dyn Instance>, StateFormat), ProgramFailure> {
        let instance = self.programs.start(self.order.clone()).await?;
        let health = self.deliver(instance, Performative::Query, HEALTH_CONTENT_TYPE, b"{}");
        let Delivered {
            instance, result, ..
        } = health.await;
        let format = match result {
            Ok(reaction) => declared(&reaction)?,
            // A program need not know the health message.
            Err(fault) if fault.own == Some(true) => StateFormat::default(),
            Err(fault) => return Err(fault),
        };
        Ok((self.or_new(instance, &self.order).await?, format))
    }

    /// Lets the program migrate a copy of the keys, step by step. Returns the changes.
    ///
    /// # Errors
    /// A step has failed, or the migration exceeds a limit.
    pub(crate) async fn migrate(
        &self,
        from: StateFormat,
        to: StateFormat,
    ) -> Result<Writes, ProgramFailure> {
        let failed = |reason: &str| {
            let reason = format!("the keys were not migrated from format {from} to {to}: {reason}");
            ProgramFailure::lasting("migration", reason)
        };
        let copy = Arc::<KeyCopy>::default();
        let order = StartOrder {
            copy: Some(Arc::clone(&copy)),
            ..self.order.clone()
        };
        let first = format!(r#"{{"from":{from},"to":{to}}}"#).into_bytes();
        let (deadline, mut content, mut instance, mut bytes) =
            (Instant::now() + MIGRATED_WITHIN, first.clone(), None, 0);
        let mut steps = 0_u64;
        while Instant::now() < deadline {
            let started = self.or_new(instance, &order).await?;
            let step = self
                .deliver(
                    started,
                    Performative::Request,
                    MIGRATE_CONTENT_TYPE,
                    &content,
                )
                .await;
            instance = step.instance;
            let mut reaction = step.result.map_err(|fault| ProgramFailure {
                reason: failed(&fault.reason).reason,
                ..fault
            })?;
            let cursor = cursor(&reaction).map_err(failed)?;
            let written = reaction.writes.iter();
            let written = written.map(|(key, value)| {
                KEY_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Vec::len)
            });
            bytes += written.sum::<usize>();
            if bytes > MIGRATED_BYTES_MAX {
                return Err(failed(
                    "a migration may write at most 32 MiB; convert other keys when they are read",
                ));
            }
            let is_idle = reaction.writes.is_empty();
            copy.changes().extend(std::mem::take(&mut reaction.writes));
            let Some(cursor) = cursor else {
                return Ok(std::mem::take(&mut copy.changes()));
            };
            let next = [&first, b"\n".as_slice(), &cursor].concat();
            if is_idle && next == content {
                return Err(failed(
                    "a step has changed no key and returned the cursor that it was given",
                ));
            }
            (content, steps) = (next, steps + 1);
            tokio::task::yield_now().await;
        }
        Err(failed(&format!(
            "a migration may take at most 60 s, and was not complete after {steps} steps"
        )))
    }

    async fn or_new(
        &self,
        instance: Option<Box<dyn Instance>>,
        order: &StartOrder,
    ) -> Result<Box<dyn Instance>, ProgramFailure> {
        match instance {
            Some(instance) => Ok(instance),
            None => self.programs.start(order.clone()).await,
        }
    }

    async fn deliver(
        &self,
        instance: Box<dyn Instance>,
        performative: Performative,
        content_type: &str,
        content: &[u8],
    ) -> Delivered {
        let message = Envelope {
            id: self.ids.message(),
            performative,
            sender: Principal::Node,
            receiver: Principal::Agent(self.order.address.clone()),
            conversation: self.ids.conversation(),
            protocol: None,
            reply_with: None,
            in_reply_to: None,
            reply_by: None,
            content_type: content_type.into(),
            content: content.into(),
            delivery: Delivery::AtMostOnce,
            tokens: Vec::new(),
            behalf: Vec::new(),
            delegated_token: None,
            callers: Vec::new(),
            budget: None,
            trace: TraceParent {
                trace: self.ids.trace(),
                cause: None,
            },
        };
        let mut next = instance.deliver(Arc::new(message));
        loop {
            match next.await {
                Progress::Done(delivered) => return delivered,
                Progress::CallsOut(rest) => next = rest.0,
                Progress::Asks(call) => {
                    let reason = "a version cannot call other agents during its trial".to_owned();
                    next = (call.resume)(Err(CallFailure::new("invalid", reason)));
                }
            }
        }
    }
}

/// The format in the answer to the health message.
fn declared(reaction: &Reaction) -> Result<StateFormat, ProgramFailure> {
    #[derive(Deserialize)]
    struct Health {
        state_format: serde_json::Value,
    }
    let unhealthy = |reason: &str| ProgramFailure::lasting("unhealthy", reason.to_owned());
    if (reaction.sent.iter()).any(|draft| draft.performative == Performative::Failure) {
        return Err(unhealthy(
            "the program answered the health message with `failure`",
        ));
    }
    let answers =
        (reaction.sent.iter()).filter(|draft| *draft.content_type == *HEALTH_CONTENT_TYPE);
    let Some(health) = answers
        .filter_map(|draft| serde_json::from_slice::<Health>(&draft.content).ok())
        .next()
    else {
        return Ok(StateFormat::default());
    };
    let number = health
        .state_format
        .as_u64()
        .and_then(|number| u32::try_from(number).ok());
    let format = number.filter(|number| *number > 0).map(StateFormat);
    format.ok_or_else(|| unhealthy("the program's `state_format` is not a whole number from 1"))
}

/// Where a migration continues after this step; `None` if it is complete.
fn cursor(step: &Reaction) -> Result<Option<Arc<[u8]>>, &'static str> {
    let is_for_others = step
        .sent
        .iter()
        .any(|draft| draft.receiver != Principal::Node);
    if is_for_others || !step.timers.is_empty() || !step.subscriptions.is_empty() {
        return Err("a migration can change only keys");
    }
    let answer = (step.sent.iter()).find(|draft| *draft.content_type == *MIGRATE_CONTENT_TYPE);
    match answer.map(|answer| (answer.performative, &answer.content)) {
        Some((Performative::Inform, _)) => Ok(None),
        Some((Performative::Agree, cursor)) if (1..=CURSOR_BYTES_MAX).contains(&cursor.len()) => {
            Ok(Some(Arc::clone(cursor)))
        }
        Some((Performative::Agree, _)) => Err("a cursor has 1 to 1,024 bytes"),
        Some(_) | None => Err("the program has no migration"),
    }
}
