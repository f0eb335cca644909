//! Many messages in one request. HTTP, TLS and authentication are paid once; each message is limited, authorized, audited and
//! answered as if it had a request of its own.

use std::{
    collections::HashMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{
    http::{HeaderMap, StatusCode},
    response::Response,
};
use caxton_api::{
    codes,
    operations::LimitClass,
    types::{BatchResult, BatchResults, MessageBatch, SendMessage, Sent},
};
use caxton_capabilities::{Principal, TraceId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{
    call::Call,
    limits::Budget,
    messages::{respond, send_here},
    new_message::{IDEMPOTENCY_KEY, WAIT_MS_MAX, receiver},
    problem::{Answer, Failure},
};

/// Messages in one batch: a quarter of the default mailbox. More would save no further time.
const MESSAGES_MAX: usize = 256;

/// Messages of batches that a node works on, at about 20 KiB each, and the part of them that one caller can have. More would only
/// wait longer: this is about a second of work for one caller.
const UNDER_WAY_MAX: usize = 16_384;
const UNDER_WAY_OF_CALLER_MAX: usize = 2_048;

/// Bytes of the replies in one response. Without a limit, a small request could make the node hold 256 of the largest messages.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// A message, with its position in the batch.
type Numbered<T> = (usize, T);

/// The result of a message, with its trace.
type Outcome = (TraceId, Answer<(StatusCode, Sent)>);

/// The number of messages in the batches of each caller.
#[derive(Debug, Default)]
pub(super) struct Batched(Mutex<HashMap<Principal, usize>>);

/// Counts the messages of a batch until it is dropped.
struct Places<'a>(&'a Batched, &'a Principal, usize);

impl Batched {
    fn counts(&self) -> MutexGuard<'_, HashMap<Principal, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter<'a>(&'a self, caller: &'a Principal, messages: usize) -> Answer<Places<'a>> {
        let mut counts = self.counts();
        let own = counts.get(caller).unwrap_or(&0) + messages;
        let (max, whose) = if own > UNDER_WAY_OF_CALLER_MAX {
            (UNDER_WAY_OF_CALLER_MAX, "one caller")
        } else if counts.values().sum::<usize>() + messages > UNDER_WAY_MAX {
            (UNDER_WAY_MAX, "all callers")
        } else {
            counts.insert(caller.clone(), own);
            return Ok(Places(self, caller, messages));
        };
        let detail = format!(
            "this node works on at most {max} messages in the batches of {whose}; none of this batch was sent"
        );
        Err(Failure::new(codes::BUSY, detail).retry_after(1))
    }
}

impl Drop for Places<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        match counts.get_mut(self.1) {
            Some(count) if *count > self.2 => *count -= self.2,
            Some(_) | None => drop(counts.remove(self.1)),
        }
    }
}

/// A batch that is being sent.
struct Batch<'a> {
    call: &'a Call,
    budget: Budget,
    begun: Instant,
    reply_bytes: AtomicUsize,
}

pub(crate) async fn send_messages(call: &Call) -> Answer<Response> {
    let MessageBatch { messages } = call.body()?;
    if !(1..=MESSAGES_MAX).contains(&messages.len()) {
        return Err(Failure::invalid(format!(
            "messages: a batch has 1 to {MESSAGES_MAX}, not {}",
            messages.len()
        )));
    }
    if call.headers().contains_key(IDEMPOTENCY_KEY) {
        let detail = "a batch has no Idempotency-Key: give each message an `idempotency_key`";
        return Err(Failure::invalid(detail));
    }
    let _places = (call.context.batched).enter(&call.caller.principal, messages.len())?;
    let batch = Batch {
        call,
        budget: Budget::of(&call.caller),
        begun: Instant::now(),
        reply_bytes: AtomicUsize::new(0),
    };
    let conversations = by_conversation(messages).into_iter();
    let outcomes = join_all(conversations.map(|messages| batch.send_in_order(messages))).await;
    let mut outcomes: Vec<_> = outcomes.into_iter().flatten().collect();
    outcomes.sort_unstable_by_key(|(position, _)| *position);
    let is_denied = |(_, (_, result)): &Numbered<Outcome>| {
        (result.as_ref()).is_err_and(|failure| failure.code().status == 403)
    };
    // Such a caller is counted and logged like any other that is denied.
    if outcomes.iter().all(is_denied)
        && let Some((_, (_, Err(denied)))) = outcomes.pop()
    {
        return Err(denied);
    }
    let results = outcomes
        .into_iter()
        .map(|(_, outcome)| batch.result(outcome));
    let (messages, results) = (results.len(), results.collect());
    respond(StatusCode::OK, &BatchResults { results }, messages)
}

/// The messages of each conversation, in their order. A message that names none begins its own.
fn by_conversation(messages: Vec<SendMessage>) -> Vec<Vec<Numbered<SendMessage>>> {
    let (mut all, mut named) = (Vec::<Vec<_>>::new(), HashMap::new());
    for (position, message) in messages.into_iter().enumerate() {
        // Ids are read in either case.
        let name = (message.conversation.as_deref()).map(str::to_ascii_lowercase);
        let place = name.map(|name| *named.entry(name).or_insert(all.len()));
        match place.and_then(|place| all.get_mut(place)) {
            Some(earlier) => earlier.push((position, message)),
            None => all.push(vec![(position, message)]),
        }
    }
    all
}

impl Batch<'_> {
    /// Sends each message when the one before it has its result.
    async fn send_in_order(&self, messages: Vec<Numbered<SendMessage>>) -> Vec<Numbered<Outcome>> {
        let mut outcomes = Vec::with_capacity(messages.len());
        for (position, message) in messages {
            // Hundreds of messages would exceed the limits of one trace.
            let trace = self.call.context.fresh_trace();
            let result = self
                .send(position, message, trace, outcomes.is_empty())
                .await;
            outcomes.push((position, (trace, result)));
        }
        outcomes
    }

    async fn send(
        &self,
        position: usize,
        mut message: SendMessage,
        trace: TraceId,
        is_at_once: bool,
    ) -> Answer<(StatusCode, Sent)> {
        let (context, mut caller) = (&self.call.context, self.call.caller.clone());
        caller.origin.trace = Some(trace);
        // The request itself was counted for the first one.
        if position > 0 {
            (context.limits()).request(&self.budget, LimitClass::Message, context.now_ns())?;
        }
        if !is_at_once {
            // SECURITY: the message before it can have waited for minutes.
            if !context.credentials.is_still_valid(&caller) {
                let detail = "the credential was revoked or has expired while the batch was sent";
                return Err(Failure::new(codes::UNAUTHENTICATED, detail));
            }
            let waited = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            let left = WAIT_MS_MAX.saturating_sub(waited).max(1);
            let shortened = |ms: u64| if ms <= WAIT_MS_MAX { ms.min(left) } else { ms };
            message.wait_ms = message.wait_ms.map(shortened);
        }
        // Only the receiver's node verifies a signature.
        if message.signature.is_some() {
            return Err(Failure::invalid(
                "a signed message cannot be sent in a batch",
            ));
        }
        let (receiver, headers) = (receiver(&message.to)?, HeaderMap::new());
        let sent = send_here(context, &caller, trace, &headers, receiver, message, None);
        let (status, mut sent) = sent.await?;
        let content = (sent.answer.as_ref())
            .and_then(|reply| reply.content.as_ref().or(reply.content_base64.as_ref()));
        let bytes = content.map_or(0, String::len);
        let add = |sum: usize| Some(sum + bytes).filter(|sum| *sum <= REPLY_BYTES_MAX);
        if (self
            .reply_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add))
        .is_err()
        {
            sent.answer = None;
            return Ok((StatusCode::ACCEPTED, sent));
        }
        Ok((status, sent))
    }

    fn result(&self, (trace, result): Outcome) -> BatchResult {
        match result {
            Ok((status, sent)) => BatchResult {
                status: status.as_u16(),
                sent: Some(sent),
                problem: None,
            },
            Err(failure) => {
                failure.log_cause(trace, self.call.operation.path);
                BatchResult {
                    status: failure.code().status,
                    sent: None,
                    problem: Some(self.call.context.explained(failure).problem(trace)),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_leaves_places_for_the_others() {
        let batched = Batched::default();
        let callers: Vec<Principal> = (0..9)
            .map(|number| format!("operator:user-{number}").parse().unwrap())
            .collect();
        let fill =
            |caller| std::iter::from_fn(|| batched.enter(caller, MESSAGES_MAX).ok()).collect();
        let places: Vec<Vec<_>> = callers.iter().map(fill).collect();
        let counts: Vec<_> = places.iter().map(Vec::len).collect();
        assert_eq!(counts, [8, 8, 8, 8, 8, 8, 8, 8, 0]);
        drop(places);
        assert!(batched.counts().is_empty());
    }
}
