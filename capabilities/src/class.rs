//! The classes of data. An agent has one, which is that of all it stores, and it receives nothing of a higher one. So what a
//! reaction sends or stores has at least the class of what it has read, and no message or key needs a label of its own.

use serde::{Deserialize, Serialize};

use crate::{UnknownWord, id::Address, snapshot::AccessSnapshot, vocabulary};

vocabulary!(
    /// How much harm the disclosure of data would do.
    Classification, "classification" {
        /// None.
        Public = "public",
        /// Some. An agent without a class counts as this.
        Internal = "internal",
        /// Much.
        Confidential = "confidential",
        /// Very much: it is absent from traces, and used only after its audit event is on disk.
        Restricted = "restricted",
    }
);

/// The class that an agent was given, with its entities.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentClass {
    /// Of what it stores, and the highest that it receives.
    pub holds: Classification,
    /// Of its messages and external calls. Lower than `holds` if it may declassify.
    pub sends: Classification,
}

impl AgentClass {
    /// That of an agent without a class.
    pub const DEFAULT: Self = Self {
        holds: Classification::Internal,
        sends: Classification::Internal,
    };

    /// Whether its program decides what leaves its class.
    #[must_use]
    pub fn declassifies(self) -> bool {
        self.sends < self.holds
    }
}

impl AccessSnapshot {
    /// The class that an agent was given; for an entity, that of its agent.
    #[must_use]
    pub fn class(&self, agent: &Address) -> Option<AgentClass> {
        if self.classes.is_empty() {
            return None;
        }
        self.classes.get(&*agent.without_entity()).copied()
    }

    /// The class of what an agent stores and receives.
    #[must_use]
    pub fn holds(&self, agent: &Address) -> Classification {
        self.class(agent).unwrap_or(AgentClass::DEFAULT).holds
    }

    /// Whether what `sender` sends may reach `receiver`.
    #[must_use]
    pub fn may_flow(&self, sender: &Address, receiver: &Address) -> bool {
        self.class(sender).unwrap_or(AgentClass::DEFAULT).sends <= self.holds(receiver)
    }

    /// The class of an agent's messages and calls, for policies. An agent without one leaves the attribute absent.
    pub(crate) fn sent_class(&self, agent: &Address) -> Option<&'static str> {
        self.class(agent).map(|class| class.sends.as_str())
    }
}
