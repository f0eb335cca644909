//! Operations on messages and dead letters.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_audit::EventType::{ResourceDeleted, ResourceUpdated};
use caxton_capabilities::PolicyAction::{ContentRead, Operate, Read, Replay, Send, Trace};

use super::{
    Access, LimitClass, List, Merge, Operation, Responder, Target,
    row::{IDEMPOTENCY_KEY, LAST_EVENT_ID, OUT_OF_BOUNDS, get, post, section},
};
use crate::{
    queries::{DeadLettersQuery, StreamQuery},
    types::{
        BatchResults, DeadLetter, DeadLetterBatch, DeadLetterSelection, MessageBatch, MessageEvent,
        MessageStatus, Publication, Publish, Published, ReplyEvent, SendMessage, Sent,
    },
};

pub const TOPIC_MESSAGES: &str = "/api/v1/tenants/{tenant}/topics/{topic}/messages";
pub const TOPIC_STREAM: &str = "/api/v1/tenants/{tenant}/topics/{topic}/stream";
pub const REPLY_STREAM: &str = "/api/v1/replies/stream";
pub const MESSAGES: &str = "/api/v1/messages";
pub const MESSAGE_BATCHES: &str = "/api/v1/message-batches";
pub const MESSAGES_STREAM: &str = "/api/v1/messages/stream";
pub const MESSAGE: &str = "/api/v1/messages/{message}";
pub const DEAD_LETTERS: &str = "/api/v1/dead-letters";
pub const DEAD_LETTERS_PURGE: &str = "/api/v1/dead-letters/purge";
pub const DEAD_LETTERS_REPLAY: &str = "/api/v1/dead-letters/replay";
pub const DEAD_LETTER: &str = "/api/v1/dead-letters/{message}";
pub const DEAD_LETTER_REPLAY: &str = "/api/v1/dead-letters/{message}/replay";

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("messages", messages()),
        section("dead letters", dead_letters()),
    ]
}

fn messages() -> Vec<Operation> {
    vec![
        post("publish", TOPIC_MESSAGES)
            .doc(
                "Publishes an `inform` to the agents that are subscribed to a topic, and to the \
                 clients that stream it.\n\n\
                 Each copy is authorized and accepted by itself. With an `Idempotency-Key` the \
                 request can be repeated until none is refused, and each agent receives one.",
            )
            .access(Access::OneOf(&[Send]))
            .sends()
            .parameter("Idempotency-Key", IDEMPOTENCY_KEY)
            .body::<Publish>()
            .json::<Published>(200, "The copies that were accepted and refused")
            .status(413, "The body or the content is too large")
            .status(422, OUT_OF_BOUNDS),
        get("subscribe", TOPIC_STREAM)
            .doc(
                "Streams what is published on a topic from now on, on all nodes.\n\n\
                 Events are named `message`. A client that falls behind by 1,024 messages or 4 MiB \
                 gets a last event `lagged`.",
            )
            .access(Access::OneOf(&[ContentRead]))
            .merged(Merge::MessageStream)
            .stream::<Publication>("Server-sent events with a publication as data"),
        post("stream_reply", REPLY_STREAM).for_users()
            .doc(
                "Sends a message, and streams the parts of its reply and then the reply. `wait_ms` \
                 is required, and limits the whole exchange.\n\n\
                 Events are named `reply`. The last one has `sent` or `problem`. An error before \
                 the first part is an ordinary response. A client that falls behind by 1,024 parts \
                 or 4 MiB gets a last event `lagged`. Only the parts of a run are stored, and never \
                 lost: a request with the same idempotency key continues after `Last-Event-ID`, and \
                 an event `reset` says how many parts stay valid after the run was repeated.",
            )
            .parameter("Last-Event-ID", LAST_EVENT_ID)
            .access(Access::OneOf(&[Send]))
            .sends()
            .limit(LimitClass::Message)
            .parameter("Idempotency-Key", IDEMPOTENCY_KEY)
            .body::<SendMessage>()
            .stream::<ReplyEvent>("Server-sent events")
            .status(404, "The agent does not exist")
            .status(
                409,
                "The agent is stopped, has no entities, or has reached their limit",
            )
            .status(413, "The body or the content is too large")
            .status(422, OUT_OF_BOUNDS)
            .status(
                504,
                "The message was accepted, but no part or reply arrived in time",
            ),
        post("send_message", MESSAGES).for_users()
            .doc(
                "Sends a message, and waits for the reply if `wait_ms` is given. The message is durable, \
                 unless it is a `query` or its `delivery` is `at-most-once`.\n\n\
                 An `Idempotency-Key` makes it safe to repeat the request: of the at-least-once \
                 messages with the same caller and key only one is accepted, and each request \
                 receives its reply, also after a restart of the node. With a key, a `query` is \
                 durable too. A dry run shows the path that the message would take; \
                 it does not verify a signature, which can be used only once.",
            )
            .access(Access::OneOf(&[Send]))
            .sends()
            .limit(LimitClass::Message)
            .parameter("Idempotency-Key", IDEMPOTENCY_KEY)
            .body::<SendMessage>()
            .json::<Sent>(200, "The message was answered")
            .json::<Sent>(202, "The message was accepted")
            .status(404, "The agent does not exist")
            .status(
                409,
                "The agent is stopped, has no entities, or has reached their limit",
            )
            .status(413, "The body or the content is too large")
            .status(422, OUT_OF_BOUNDS)
            .status(
                504,
                "The message was accepted, but no reply arrived in time",
            ),
        post("send_messages", MESSAGE_BATCHES)
            .doc(
                "Sends up to 256 messages, and returns when each has its result.\n\n\
                 Each message is limited, authorized, audited and traced by itself. Messages \
                 that name the same `conversation` are sent one after the other, all others at \
                 once. Replies beyond 16 MiB in all are omitted, with the status 202. If all \
                 messages are denied, the response is that error.",
            )
            .access(Access::OneOf(&[Send]))
            .sends()
            .without_dry_run()
            .limit(LimitClass::Message)
            .body::<MessageBatch>()
            .json::<BatchResults>(200, "The result of each message")
            .status(413, "The body is too large")
            .status(422, OUT_OF_BOUNDS),
        get("stream_messages", MESSAGES_STREAM)
            .doc(
                "Streams messages as they are accepted, without their content.\n\n\
                 Events are named `message`. A client that falls behind by 1,024 messages gets a \
                 last event `lagged`.",
            )
            .access(Access::OneOf(&[Read, Trace]))
            .merged(Merge::MessageStream)
            .query::<StreamQuery>()
            .stream::<MessageEvent>("Server-sent events with a message as data"),
        get("get_message", MESSAGE)
            .doc("Shows the delivery status of a message. Only durable messages have one.")
            .needs(Read, Target::Node)
            .merged(Merge::Status)
            .json::<MessageStatus>(200, "The delivery status")
            .status(422, "The message id is invalid"),
    ]
}

fn dead_letters() -> Vec<Operation> {
    vec![
        get("list_dead_letters", DEAD_LETTERS)
            .doc("Lists dead letters, newest first, without their content.")
            .access(Access::OneOf(&[Operate, Replay]))
            .merged_list(List::DeadLetters)
            .query::<DeadLettersQuery>()
            .page::<DeadLetter>("A page of dead letters"),
        post("purge_dead_letters", DEAD_LETTERS_PURGE)
            .doc(
                "Deletes the oldest dead letters that match, at most 1,000 at once. Repeat the \
                 request with `cursor` for the others.",
            )
            .access(Access::OneOf(&[Operate]))
            .changes(&[ResourceDeleted])
            .at(Responder::NodeByNode)
            .with_dry_run_field()
            .body::<DeadLetterSelection>()
            .json::<DeadLetterBatch>(200, "The number of deleted dead letters")
            .status(422, OUT_OF_BOUNDS),
        post("replay_dead_letters", DEAD_LETTERS_REPLAY)
            .doc(
                "Delivers the oldest dead letters that match again, at most 1,000 at once, in \
                 their order. Repeat the request with `cursor` for the others.",
            )
            .access(Access::OneOf(&[Operate, Replay]))
            .changes(&[ResourceUpdated])
            .at(Responder::NodeByNode)
            .with_dry_run_field()
            .body::<DeadLetterSelection>()
            .json::<DeadLetterBatch>(
                200,
                "The number of messages that are queued for their receivers",
            )
            .status(422, OUT_OF_BOUNDS),
        get("get_dead_letter", DEAD_LETTER)
            .doc(
                "Shows a dead letter, with its content if the caller has `content-read` on its \
                 sender or receiver.",
            )
            .access(Access::OneOf(&[Operate, Replay]))
            .merged(Merge::Only)
            .json::<DeadLetter>(200, "The dead letter")
            .status(422, "The message id is invalid"),
        post("replay_dead_letter", DEAD_LETTER_REPLAY)
            .doc(
                "Delivers a dead letter again, as a durable message. It has the same id, unless \
                 its agent was moved to another node.",
            )
            .access(Access::OneOf(&[Operate, Replay]))
            .changes(&[ResourceUpdated])
            .merged(Merge::Only)
            .json::<MessageStatus>(202, "The message is queued for its receiver")
            .status(
                422,
                "The message id is invalid, or the receiver is not an agent",
            ),
    ]
}
