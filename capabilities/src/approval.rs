//! The calls that policies can hold, and the terms on which operators release them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{id::Address, url::HttpTarget, vocabulary::Performative};

/// What the policies demand before a call is made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApprovalTerms {
    /// The rules that hold the call, as `document/rule`, sorted.
    pub rules: Vec<String>,
    /// How many different operators must approve: the most that one of the rules demands.
    pub approvers: u8,
    /// The time for their decisions: the shortest that one of the rules allows.
    pub expires_after_ms: u64,
}

/// A call of an agent, as approval rules read it.
#[derive(Clone, Copy)]
pub enum CallFacts<'a> {
    /// An HTTP request.
    Http {
        /// Its method, server and path.
        target: &'a HttpTarget,
        /// Rules read it as JSON. An empty one is held by each rule that reads an argument.
        body: &'a [u8],
    },
    /// A call of a tool.
    Tool {
        /// `SERVER/TOOL`.
        name: &'a str,
        /// JSON.
        arguments: &'a str,
    },
    /// A call of a database.
    Database {
        /// `DATABASE/sql`, `DATABASE/redis` or `DATABASE/STATEMENT`.
        name: &'a str,
        /// JSON.
        arguments: &'a str,
    },
    /// A call of a language model.
    Model {
        /// Its name in the agent's tenant.
        name: &'a str,
    },
    /// A message.
    Message {
        /// An agent or entity.
        receiver: &'a Address,
        /// Its speech act.
        performative: Performative,
        /// Rules read it as JSON.
        content: &'a [u8],
    },
}

/// Omits the content, which must not reach a log.
impl fmt::Debug for CallFacts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallFacts").finish_non_exhaustive()
    }
}
