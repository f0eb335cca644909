//! A Caxton agent in a few lines: implement [`Agent`], name it in [`agent!`], compile for `wasm32-unknown-unknown`.
//!
//! ```
//! use caxton_sdk::{Agent, Context, Error, Message, Outgoing, Performative};
//!
//! #[derive(Default)]
//! struct Greeter;
//!
//! impl Agent for Greeter {
//!     fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
//!         ctx.info(&format!("asked by {}", message.sender));
//!         Ok(vec![message.reply(Performative::Inform, "hello")])
//!     }
//! }
//!
//! caxton_sdk::agent!(Greeter);
//! ```
//!
//! One call of [`Agent::handle`] is one reaction: its messages and writes take effect together if it returns `Ok`, and
//! not at all if it returns `Err`, panics or exceeds a limit. A program's memory may be recycled between two
//! messages: store durable state in [`Context::kv`].
//!
//! This file has the messages and the trait. [`Context`] has the functions of a node (`host.rs`), and [`fake`] replaces
//! the node in native tests. The feature `calls` adds calls of other agents, timers and subscriptions, `wasi` a clock,
//! random numbers and environment variables, and `authority` lets a program narrow, delegate and act for others.
//! HTTP ([`Context::fetch`]), models ([`Context::complete`]) and tools ([`Context::tools`]) need none; `tasks` overlaps them.

#[cfg(feature = "authority")]
pub mod authority;
mod entities;
mod error;
#[cfg(not(target_arch = "wasm32"))]
pub mod fake;
mod host;
mod http;
mod json;
mod labels;
mod migration;
mod models;
mod tools;

/// Code generated from `wit/agent.wit`. It is public only for the macro [`agent!`].
/// The larger worlds need features: a program imports every function behind [`Host`], called or not.
#[doc(hidden)]
pub mod bindings {
    #[cfg(not(any(feature = "authority", feature = "wasi", feature = "calls")))]
    wit_bindgen::generate!({
        path: "../wit",
        world: "agent",
        pub_export_macro: true,
        export_macro_name: "export_agent",
        default_bindings_module: "caxton_sdk::bindings",
        additional_derives: [PartialEq, Eq],
    });
    #[cfg(all(feature = "authority", not(feature = "wasi"), not(feature = "calls")))]
    wit_bindgen::generate!({
        path: "../wit",
        world: "delegating-agent",
        pub_export_macro: true,
        export_macro_name: "export_agent",
        default_bindings_module: "caxton_sdk::bindings",
        additional_derives: [PartialEq, Eq],
    });
    #[cfg(all(feature = "wasi", not(feature = "authority"), not(feature = "calls")))]
    wit_bindgen::generate!({
        path: ["../wit", "wit/wasi.wit"],
        world: "caxton:sdk/agent",
        generate_all,
        pub_export_macro: true,
        export_macro_name: "export_agent",
        default_bindings_module: "caxton_sdk::bindings",
        additional_derives: [PartialEq, Eq],
    });
    #[cfg(all(feature = "wasi", feature = "authority", not(feature = "calls")))]
    wit_bindgen::generate!({
        path: ["../wit", "wit/wasi.wit"],
        world: "caxton:sdk/delegating-agent",
        generate_all,
        pub_export_macro: true,
        export_macro_name: "export_agent",
        default_bindings_module: "caxton_sdk::bindings",
        additional_derives: [PartialEq, Eq],
    });
    #[cfg(feature = "calls")]
    wit_bindgen::generate!({
        path: ["../wit", "wit/wasi.wit"],
        world: "caxton:sdk/calling-agent",
        generate_all,
        pub_export_macro: true,
        export_macro_name: "export_agent",
        default_bindings_module: "caxton_sdk::bindings",
        additional_derives: [PartialEq, Eq],
    });
}

#[cfg(feature = "authority")]
pub use authority::Narrowing;
pub use bindings::caxton::agent::log::Level;
pub use bindings::caxton::agent::types::{
    AgentError as Error, Delivery, Message, Outgoing, Performative,
};
pub use error::CallError;
#[cfg(feature = "calls")]
pub use host::calls::{Due, Timer};
pub use host::external::External;
pub use host::{Context, Host, Kv};
pub use http::{Request, Response};
pub use migration::MIGRATE_CONTENT_TYPE;
pub use models::{Completion, Piece, Prompt, PromptOptions, Role, Stream, ToolCall, Turn};
pub use tools::{Tool, ToolResult};

/// The content type of health probes. The SDK answers them before the agent is called.
pub const HEALTH_CONTENT_TYPE: &str = "application/vnd.caxton.health+json";

/// A program: the reaction to one message.
pub trait Agent {
    /// Handles one message. The returned messages are sent in order.
    ///
    /// # Errors
    /// An `Err` undoes the reaction, and the sender receives `failure` (`not-understood` for [`Error::Invalid`]).
    fn handle(&mut self, message: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error>;

    /// The format of the program's keys, from 1. If a new version declares a higher format than the stored one, the
    /// node calls [`Agent::migrate`] before that version handles a message.
    fn state_format(&self, _ctx: &Context) -> u32 {
        1
    }

    /// Runs one step of the conversion of the keys from the format `from` to [`Agent::state_format`].
    ///
    /// Returns `None` when it is done, or a cursor of 1 to 1,024 bytes, with which it is called again. Each step has the
    /// limits of one reaction, works on a copy of the keys, and may change only keys.
    ///
    /// # Errors
    /// An `Err` fails the deployment and leaves the keys unchanged. The default always fails.
    fn migrate(
        &mut self,
        from: u32,
        _cursor: Option<&str>,
        ctx: &mut Context,
    ) -> Result<Option<String>, Error> {
        let to = self.state_format(ctx);
        Err(Error::Failed(format!(
            "the program declares state format {to}, but has no `migrate` for keys of format {from}"
        )))
    }
}

/// Makes a type that is [`Agent`] and [`Default`] the program of this module.
#[macro_export]
macro_rules! agent {
    ($agent:ty) => {
        // A native build (tests) has no node to export to, but the type is checked all the same.
        #[cfg(not(target_arch = "wasm32"))]
        const _: fn() = || {
            fn is_program<A: $crate::Agent + ::std::default::Default>() {}
            is_program::<$agent>();
        };
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            ::std::thread_local! {
                static AGENT: ::std::cell::RefCell<$agent> = ::std::default::Default::default();
            }
            struct Entry;
            impl $crate::bindings::exports::caxton::agent::handler::Guest for Entry {
                fn handle_message(
                    message: $crate::Message,
                ) -> ::std::result::Result<::std::vec::Vec<$crate::Outgoing>, $crate::Error>
                {
                    AGENT.with_borrow_mut(|agent| {
                        $crate::react(agent, message, &mut $crate::Context::of_node())
                    })
                }
            }
    $crate::bindings::export_agent!(Entry with_types_in $crate::bindings);
        };
    };
}

/// Runs one reaction: answers a health probe, runs a step of a migration, or passes any other message to the agent.
///
/// # Errors
/// The errors of [`Agent::handle`] and [`Agent::migrate`].
pub fn react(
    agent: &mut impl Agent,
    message: Message,
    ctx: &mut Context,
) -> Result<Vec<Outgoing>, Error> {
    host::report_panics();
    if let Some(format) = migration::format_for(agent, &message, ctx) {
        return migration::react(agent, format, message, ctx);
    }
    if message.content_type == HEALTH_CONTENT_TYPE {
        // A health message that is itself an answer gets none, or two agents would answer each other for ever.
        let answer = message
            .reply(Performative::Inform, r#"{"status":"ok"}"#)
            .content_type(HEALTH_CONTENT_TYPE);
        return Ok(if message.is_answer() {
            vec![]
        } else {
            vec![answer]
        });
    }
    agent.handle(message, ctx)
}

/// The id of a conversation that belongs to another one. The same arguments always give the same id, so that a repeated
/// reaction continues the conversation it began. A 128-bit FNV-1a hash: ids are distinct, but not secure.
#[must_use]
pub fn sub_conversation(parent: &str, part: &str) -> String {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
    let words = parent.bytes().chain([0]).chain(part.bytes());
    let hash = words.fold(BASIS, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    });
    // An id is its prefix and 128 bits as 26 digits of Crockford's base 32.
    let digit = |n: u32| {
        "0123456789abcdefghjkmnpqrstvwxyz"
            .chars()
            .nth((hash >> (n * 5)) as usize & 31)
    };
    "cnv_"
        .chars()
        .chain((0..26).rev().filter_map(digit))
        .collect()
}

impl Message {
    /// An answer to the sender in the same conversation, as `text/plain`.
    #[must_use]
    pub fn reply(&self, performative: Performative, content: impl Into<Vec<u8>>) -> Outgoing {
        let mut answer = Outgoing::new(performative, &self.sender, content);
        answer.protocol = self.protocol.clone();
        answer.in_reply_to = Some(self.reply_token().to_owned());
        answer
    }

    /// `not-understood` with the reason. Empty if the message is itself an error or comes from the node, so that
    /// two agents do not answer each other without end.
    #[must_use]
    pub fn not_understood(&self, reason: &str) -> Vec<Outgoing> {
        let silent = self.sender == "node"
            || matches!(
                self.performative,
                Performative::NotUnderstood | Performative::Failure
            );
        if silent {
            vec![]
        } else {
            vec![self.reply(Performative::NotUnderstood, reason)]
        }
    }

    /// The value for an answer's `in-reply-to`: the message's `reply-with`, or its id.
    #[must_use]
    pub fn reply_token(&self) -> &str {
        self.reply_with.as_deref().unwrap_or(&self.id)
    }

    /// Whether the performative is an answer and not a request.
    #[must_use]
    pub fn is_answer(&self) -> bool {
        use Performative as P;
        matches!(
            self.performative,
            P::Inform | P::Propose | P::Agree | P::Refuse | P::Failure | P::NotUnderstood
        )
    }

    /// A separate conversation that belongs to this one, see [`sub_conversation`].
    #[must_use]
    pub fn sub_conversation(&self, part: &str) -> String {
        sub_conversation(&self.conversation_id, part)
    }

    /// The content as text. Bytes that are not UTF-8 become replacement characters.
    #[must_use]
    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.content)
    }
}

/// Rounded up, so that a timer or a timeout is never early.
fn whole_ms(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// The node reads a `reply-by` up to this as a duration from now.
const YEAR_MS: u128 = 365 * 24 * 60 * 60 * 1_000;

impl Outgoing {
    /// A `text/plain` message in the conversation being handled.
    #[must_use]
    pub fn new(performative: Performative, receiver: &str, content: impl Into<Vec<u8>>) -> Self {
        Self {
            performative,
            receiver: receiver.to_owned(),
            conversation_id: None,
            protocol: None,
            reply_with: None,
            in_reply_to: None,
            reply_by: None,
            content_type: "text/plain".to_owned(),
            content: content.into(),
            delivery: None,
        }
    }

    /// Sets the content type.
    #[must_use]
    pub fn content_type(mut self, content_type: &str) -> Self {
        content_type.clone_into(&mut self.content_type);
        self
    }

    /// Sets another conversation.
    #[must_use]
    pub fn conversation(mut self, id: &str) -> Self {
        self.conversation_id = Some(id.to_owned());
        self
    }

    /// Sets the FIPA protocol of the conversation: `request`, `query` or `contract-net`. By default, an answer to the
    /// message being handled has the protocol of that message, and any other message has none.
    #[must_use]
    pub fn protocol(mut self, protocol: &str) -> Self {
        self.protocol = Some(protocol.to_owned());
        self
    }

    /// Sends the message outside any protocol, even if it would inherit one.
    #[must_use]
    pub fn no_protocol(self) -> Self {
        self.protocol("none")
    }

    /// Sets the mark that the answer must carry in `in-reply-to`.
    #[must_use]
    pub fn reply_with(mut self, mark: &str) -> Self {
        self.reply_with = Some(mark.to_owned());
        self
    }

    /// Sets the mark of the message that this one answers ([`Message::reply_token`]). An answer to an earlier message
    /// needs it.
    #[must_use]
    pub fn in_reply_to(mut self, mark: &str) -> Self {
        self.in_reply_to = Some(mark.to_owned());
        self
    }

    /// Sets the timeout for an answer, at most a year. If the agent declares the conversation's protocol and
    /// no answer arrives, the node sends it a `failure` whose content has the `error` `no-reply`.
    #[must_use]
    pub fn reply_within(mut self, wait: std::time::Duration) -> Self {
        // A program has no clock. The node reads a value up to a year as a duration from the time of sending.
        self.reply_by = Some(wait.as_millis().min(YEAR_MS) as u64);
        self
    }

    /// Sets the delivery. The default is the delivery of the message being handled.
    #[must_use]
    pub fn delivery(mut self, delivery: Delivery) -> Self {
        self.delivery = Some(delivery);
        self
    }
}

#[cfg(feature = "tasks")]
pub mod tasks;

#[cfg(feature = "databases")]
pub mod databases;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sub_conversation_is_an_id_and_differs_by_part_and_parent() {
        let id = sub_conversation("cnv_1", "a");
        assert_eq!((id.len(), sub_conversation("cnv_1", "a")), (30, id.clone()));
        assert!(
            id.starts_with("cnv_") && id.as_bytes()[4] <= b'7',
            "26 digits hold 130 bits: {id}"
        );
        assert!(id != sub_conversation("cnv_1", "b") && id != sub_conversation("cnv_", "1a"));
    }

    #[test]
    fn failed_reaction_leaves_nothing() {
        #[derive(Default)]
        struct Failing;
        impl Agent for Failing {
            fn handle(&mut self, _: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
                ctx.kv().set("k", "v")?;
                ctx.kv().set("k", vec![0; (8 << 20) + 1])?;
                Ok(vec![])
            }
        }
        let node = fake::Node::default();
        let answer = node.deliver(&mut Failing, fake::message("m", Performative::Request, ""));
        assert!(matches!(answer, Err(Error::Quota(_))));
        assert!(node.keys().is_empty());
    }
}
