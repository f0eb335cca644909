//! What a node and a worker send each other, on three sockets.
//!
//! ```text
//! standard input   node:   whether long reactions have idle priority, programs (Some…, then None), then (instance, Order)…
//!                  worker: Ready, then (instance, Report)…
//! standard output  worker: (instance, Call); node: its result. For short reactions
//! standard error   the same for long ones, so that a thread at idle priority never delays a short one
//! ```

use std::time::Duration;

use caxton_capabilities::Digest;

use super::wire::{Wire, wire_as, wire_enum, wire_struct};
use crate::{
    AgentError, CallError, Completion, Delivery, Due, ExternalCall, ExternalEvent, Fault,
    HttpRequest, HttpResponse, LIMITS, Level, Limits, Message, Narrowing, NewTimer, Outgoing,
    Performative, ProgramClock, Prompt, PromptOptions, Role, Task, Timer, Tool, ToolCall, Turn,
    Usage,
};

/// Whether Landlock is enforced, or why the worker cannot run.
pub(super) type Ready = Result<bool, String>;

/// What the node wants of an instance. The worker answers all but `Remove`.
#[derive(Debug)]
pub(super) enum Order {
    Start {
        program: Digest,
        limits: Limits,
        environment: Vec<(String, String)>,
    },
    Deliver(Message),
    /// Also ends a running reaction.
    Remove,
    /// Continues a reaction that has asked.
    Reply(Result<Message, CallError>),
    /// Continues a reaction that has awaited external calls.
    Event(Option<(u32, ExternalEvent)>),
}

/// How far a worker has come with an order.
#[derive(Debug)]
pub(super) enum Report {
    Done(Answer),
    /// The reaction waits for [`Order::Reply`]. Unlike a [`Call`] this blocks no thread.
    Asks(Outgoing),
    /// The reaction waits for [`Order::Event`] of one of these calls, at most for this time.
    Awaits(Vec<u32>, Option<Duration>),
}

/// The effects of a reaction that the node has not seen in a host call.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) returned: Vec<Outgoing>,
    pub(super) writes: Vec<(String, Option<Vec<u8>>)>,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) result: Result<Effects, Fault>,
    /// Whether the worker still has the instance.
    pub(super) is_alive: bool,
    pub(super) recycle: bool,
    pub(super) usage: Usage,
}

impl Answer {
    pub(super) fn failed(fault: Fault) -> Self {
        Self {
            result: Err(fault),
            is_alive: false,
            recycle: false,
            usage: Usage::default(),
        }
    }
}

/// A method of [`crate::Host`] with its arguments. The node answers with a `Result<_, AgentError>`.
#[derive(Debug)]
pub(super) enum Call {
    Log(Level, String),
    Admit(Outgoing),
    Narrow(Narrowing),
    Delegate(String, Narrowing),
    ActForSender,
    Find(String),
    Get(String),
    Keys(String, Option<String>, usize),
    Placeholder(String),
    BeginExternal(ExternalCall),
    EndExternal(u32),
    SetTimer(NewTimer),
    CancelTimer(String),
    Timers(String, Option<String>, usize),
    SetSubscribed(String, bool),
    Time(ProgramClock, u64),
    Random(usize),
    BeginTask(Task),
    PromiseUrl(String),
}

/// The resources in [`Fault::AtCapacity`], and the fixed limits in [`Fault::OverLimit`].
const RESOURCES: [&str; 6] = [
    "agents",
    "memories",
    "tables",
    "mappings",
    "pollables",
    "http_objects",
];

wire_as! {
    Digest as Vec<u8>, |digest| digest.0.to_vec(), |bytes| bytes.try_into().ok().map(Self);
    // The name of a limit or a resource, in a fault.
    &'static str as String, |name| (*name).to_owned(),
        |name| LIMITS.iter().map(|limit| limit.name).chain(RESOURCES).find(|known| *known == name);
    Limits as Vec<u64>, |limits| LIMITS.iter().filter_map(|limit| limits.get(limit.name)).collect(),
        |values| Some(Self::of_values(values));
}

wire_struct! {
    Effects { returned, writes }
    CallError { kind, reason }
    NewTimer { name, due, content_type, content }
    Timer { name, due_ms }
    HttpRequest { method, url, headers, body, timeout_ms, follow_redirects }
    HttpResponse { status, headers, body }
    Tool { name, description, input_schema }
    ToolCall { id, name, arguments }
    Turn { role, text, tool_calls, tool_call_id }
    Prompt { model, turns, tools, max_tokens, temperature }
    PromptOptions { images, tool_choice, schema }
    Completion { text, tool_calls, stop_reason, input_tokens, output_tokens }
    Answer { result, is_alive, recycle, usage }
    Usage { cpu, wall, host_calls, memory_peak, memory }
    Narrowing { rights, expires_in_ms, performatives, max_message_bytes, conversation_only }
    Message {
        id, performative, sender, receiver, conversation_id, protocol, reply_with, in_reply_to, reply_by,
        content_type, content, delivery
    }
    Outgoing {
        performative, receiver, conversation_id, protocol, reply_with, in_reply_to, reply_by, content_type, content,
        delivery
    }
}

wire_enum!(Order { 0 Start { program, limits, environment }, 1 Deliver(message), 2 Remove, 3 Reply(reply), 4 Event(event), });
wire_enum!(Report { 0 Done(answer), 1 Asks(request), 2 Awaits(calls, timeout), });
wire_enum!(Due { 0 AfterMs(ms), 1 AtMs(ms), });
wire_enum!(Call {
    0 Log(level, text), 1 Admit(message), 2 Narrow(limits), 3 Delegate(receiver, limits), 4 ActForSender,
    5 Find(service), 6 Get(key), 7 Keys(prefix, after, limit), 8 Placeholder(name), 9 BeginExternal(call),
    10 SetTimer(timer), 11 CancelTimer(name), 12 Timers(prefix, after, limit), 13 SetSubscribed(topic, is_subscribed),
    14 EndExternal(call), 15 Time(clock, now_ns), 16 Random(length), 17 BeginTask(task), 18 PromiseUrl(name),
});
wire_enum!(Task { 0 Ask(request), 1 Sleep(due), 2 Promise(name), });
wire_enum!(ProgramClock { 0 Wall, 1 Monotonic, 2 MonotonicAhead, });
wire_enum!(ExternalCall {
    0 Fetch(request), 1 FetchStream(request), 2 Complete(prompt, options), 3 CompleteStream(prompt, options),
    4 Tool(name, arguments), 5 ListTools, 6 Secret(name), 7 Part(content_type, content), 8 Embed(model, texts, dimensions),
});
wire_enum!(ExternalEvent {
    0 Head(head), 1 Data(bytes), 2 Text(text), 3 End, 4 Response(response), 5 Completion(completion), 6 Tools(tools),
    7 Value(bytes), 8 Failed(error), 9 Reply(reply), 10 Resolved(value),
});
wire_enum!(Role { 0 System, 1 User, 2 Assistant, 3 Tool, });
wire_enum!(Level { 0 Debug, 1 Info, 2 Warn, 3 Error, });
wire_enum!(Delivery { 0 AtMostOnce, 1 AtLeastOnce, });
wire_enum!(Performative {
    0 Request, 1 Query, 2 Inform, 3 Propose, 4 AcceptProposal, 5 RejectProposal, 6 Cfp, 7 Agree, 8 Refuse, 9 Failure,
    10 NotUnderstood, 11 Subscribe, 12 Cancel,
});
wire_enum!(AgentError { 0 Denied(text), 1 NotFound(text), 2 Quota(text), 3 Invalid(text), 4 Failed(text), });
wire_enum!(Fault {
    0 Agent(error), 1 Trap { code, exception }, 2 Exit { status, exception }, 3 OutOfTime { limit, max },
    4 OutOfMemory { max }, 5 OverLimit { limit, value, max }, 6 Start { detail }, 7 AtCapacity { what, max }, 8 Stopped,
    9 WorkerLost { detail }, 10 NoWorker { detail }, 11 Suspended,
});
