//! `caxton message …` and `caxton trace …`.

use std::{path::PathBuf, time::Duration};

use caxton_capabilities::{Performative, Topic};
use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use jiff::Timestamp;

use super::{Paging, Watching};
use crate::{
    complete,
    values::{parse_duration, parse_idempotency_key, parse_time},
};

/// `caxton message …`.
#[derive(Subcommand, Debug)]
pub enum MessageCommand {
    /// Send a message to an agent
    Send(Box<SendArgs>),
    /// Publish a message to the subscribers of a topic
    Publish(PublishArgs),
    /// Show what is published on a topic, until Ctrl-C
    Subscribe {
        /// Name of the topic
        topic: Topic,
    },
    /// List messages as they are sent; caxton trace list has earlier ones
    List {
        /// The filter.
        #[command(flatten)]
        stream: Stream,
        /// Keep listing messages until Ctrl-C
        #[arg(short, long)]
        watch: bool,
    },
    /// Show the trace of a message: each hop, the rule that permitted it, and timing
    Trace(TraceRef),
    /// Show the delivery status of a durable message or dead letter
    Show {
        /// Message ID, or its beginning
        message: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// List, show, replay and purge dead letters: messages that could not be delivered
    #[command(subcommand, alias = "dl")]
    DeadLetters(DeadLetterCommand),
}

/// `caxton message dead-letters …`.
#[derive(Subcommand, Debug)]
pub enum DeadLetterCommand {
    /// List dead letters
    List {
        /// The filters.
        #[command(flatten)]
        filter: LetterFilter,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show a dead letter with its content
    Show {
        /// Message ID
        #[arg(add = ArgValueCandidates::new(complete::dead_letters))]
        message: String,
    },
    /// Deliver a dead letter again, or all that match
    Replay(Replay),
    /// Delete all dead letters that match
    Purge(Purge),
}

/// Selects dead letters.
#[derive(Args, Clone, Debug, Default)]
pub struct LetterFilter {
    /// Only dead letters to this agent and its entities, or to one entity: NAME, TENANT/NAME or TENANT/NAME/ID
    #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub agent: Option<String>,
    /// Only dead letters with this fault, such as trap, exit (an exception) or agent-removed
    #[arg(long, value_name = "FAULT")]
    pub fault: Option<String>,
    /// Only dead letters since this time: 30m, 2d or 2026-11-21T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<Timestamp>,
    /// Only dead letters up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<Timestamp>,
}

/// Selects the dead letters of an action on many of them.
#[derive(Args, Clone, Debug, Default)]
pub struct LetterBatch {
    /// The filters.
    #[command(flatten)]
    pub filter: LetterFilter,
    /// Select all dead letters that match the other flags
    #[arg(long)]
    pub all: bool,
    /// Show what the command would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// `caxton message dead-letters replay`.
#[derive(Args, Debug)]
#[command(
    after_help = "--all means all tenants, whatever the tenant of the context is, unless --tenant names one."
)]
pub struct Replay {
    /// Message ID
    #[arg(add = ArgValueCandidates::new(complete::dead_letters),
        conflicts_with_all = ["all", "agent", "fault", "since", "until"])]
    pub message: Option<String>,
    /// The flags for many dead letters.
    #[command(flatten)]
    pub batch: LetterBatch,
}

/// `caxton message dead-letters purge`.
#[derive(Args, Debug)]
#[command(
    after_help = "--all means all tenants, whatever the tenant of the context is, unless --tenant names one."
)]
pub struct Purge {
    /// The flags for many dead letters.
    #[command(flatten)]
    pub batch: LetterBatch,
}

/// `caxton trace …`.
#[derive(Subcommand, Debug)]
pub enum TraceCommand {
    /// List recent traces
    List {
        /// The traces to list.
        #[command(flatten)]
        filter: Box<TraceFilter>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show a trace; same as `caxton message trace`
    Show(TraceRef),
}

/// Selects traces.
#[derive(Args, Debug)]
pub struct TraceFilter {
    /// Only traces with a message from or to this agent or entity
    #[arg(long, value_name = "AGENT")]
    pub agent: Option<String>,
    /// Only traces of this conversation
    #[arg(long, value_name = "ID")]
    pub conversation: Option<String>,
    /// Only traces with a message in this state
    #[arg(long, value_parser = ["handled", "answered", "unread", "refused", "failed", "dead-lettered"])]
    pub state: Option<String>,
    /// Only traces with a message that this rule has permitted
    #[arg(long, value_name = "TEXT")]
    pub rule: Option<String>,
    /// Only traces that took longer on a node, such as 100ms
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub slower_than: Option<Duration>,
    /// Only traces since this time: 30m, 2d or 2026-11-21T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<Timestamp>,
    /// Only traces until this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<Timestamp>,
}

/// The trace to show.
#[derive(Args, Debug)]
pub struct TraceRef {
    /// ID of a trace, message or conversation, or the beginning of one
    #[arg(add = ArgValueCandidates::new(complete::traces))]
    pub id: String,
    /// Show the contents of messages, as far as the node keeps them and you may read them
    #[arg(long)]
    pub content: bool,
    /// The flag `--watch`.
    #[command(flatten)]
    pub watching: Watching,
}

/// `caxton message send`.
#[derive(Args, Debug)]
#[command(
    after_help = "With --wait, standard output is exactly the content of the reply.
Exit 1: the reply is failure, refuse or not-understood. Exit 7: no reply in time."
)]
pub struct SendArgs {
    /// Receiver: name, tenant/name or id of an agent, or an entity, TENANT/AGENT/ID
    #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub to: String,
    /// Performative of the message
    #[arg(long, value_name = "ACT", default_value = "request", value_parser = clap::builder::PossibleValuesParser::new(Performative::WORDS))]
    pub performative: String,
    /// Content; valid JSON is sent as application/json, anything else as text/plain
    #[arg(
        long,
        value_name = "TEXT",
        conflicts_with = "content_file",
        allow_negative_numbers = true
    )]
    pub content: Option<String>,
    /// Read the content from a file, or from standard input with -
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub content_file: Option<PathBuf>,
    /// Media type of the content; detected if absent
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// The class of the content; an agent of a lower class does not receive it
    #[arg(long, value_name = "CLASS", value_parser = super::agent::CLASSES)]
    pub classification: Option<String>,
    /// Wait for the reply
    #[arg(long)]
    pub wait: bool,
    /// Wait for the reply, and print its parts as they arrive
    #[arg(long, conflicts_with_all = ["queue", "trace_only"])]
    pub stream: bool,
    /// Show the trace of the message
    #[arg(long)]
    pub trace: bool,
    /// Show the path that the message would take, with the rule that permits it, and do not send it
    #[arg(long, alias = "dry-run")]
    pub trace_only: bool,
    /// Maximum time to wait for the reply
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub timeout: Duration,
    /// Delivery guarantee; an at-most-once message can be lost in a crash [default: at-least-once, except for a query]
    #[arg(long, value_name = "MODE", value_parser = ["at-most-once", "at-least-once"])]
    pub delivery: Option<String>,
    /// Store a durable message on the context's node until its partition can be reached; it is lost with that node
    #[arg(long, conflicts_with_all = ["wait", "sign"])]
    pub queue: bool,
    /// Sign the message with your key, for agents that accept only signed messages
    #[arg(long)]
    pub sign: bool,
    /// Send the message only once, even if the command is repeated with the same key
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Interaction protocol of the conversation
    #[arg(long, value_name = "PROTOCOL")]
    pub protocol: Option<String>,
    /// Continue this conversation
    #[arg(long, value_name = "ID")]
    pub conversation: Option<String>,
}

/// `caxton message publish`.
#[derive(Args, Debug)]
#[command(after_help = "Exit 1: a subscriber refused its copy; the others have received theirs.")]
pub struct PublishArgs {
    /// Name of the topic
    pub topic: Topic,
    /// Content; valid JSON is sent as application/json, anything else as text/plain
    #[arg(
        long,
        value_name = "TEXT",
        conflicts_with = "content_file",
        required_unless_present = "content_file",
        allow_negative_numbers = true
    )]
    pub content: Option<String>,
    /// Read the content from a file, or from standard input with -
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub content_file: Option<PathBuf>,
    /// Media type of the content; detected if absent
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// The class of the content; an agent of a lower class does not receive it
    #[arg(long, value_name = "CLASS", value_parser = super::agent::CLASSES)]
    pub classification: Option<String>,
    /// Delivery guarantee; an at-most-once message can be lost in a crash [default: at-least-once]
    #[arg(long, value_name = "MODE", value_parser = ["at-most-once", "at-least-once"])]
    pub delivery: Option<String>,
    /// Each agent receives the message only once, even if the command is repeated with the same key
    #[arg(long, value_name = "KEY", value_parser = parse_idempotency_key)]
    pub idempotency_key: Option<String>,
}

/// The filter of `caxton message list`.
#[derive(Args, Debug)]
pub struct Stream {
    /// Show only messages from or to these agents, or one entity
    #[arg(long, value_name = "AGENTS", value_delimiter = ',', add = ArgValueCandidates::new(complete::agents))]
    pub agents: Vec<String>,
}
