//! Closed vocabularies: enums whose values are words in messages, tokens and settings.

/// A word outside a closed vocabulary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("unknown {what}; expected one of {}", known.join(", "))]
pub struct UnknownWord {
    /// The vocabulary.
    pub what: &'static str,
    /// Its words.
    pub known: &'static [&'static str],
}

/// An enum whose values are words of messages and settings.
#[macro_export]
macro_rules! vocabulary {
    ($(#[$doc:meta])* $name:ident, $what:literal { $($(#[$vdoc:meta])* $variant:ident = $word:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, ::serde::Serialize, ::serde::Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($(#[$vdoc])* $variant),* }

        impl $name {
            /// Every value, in the order of the standard.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// The words, in the same order.
            pub const WORDS: &'static [&'static str] = &[$($word),*];

            /// The name in messages.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word),* }
            }
        }

        impl ::std::str::FromStr for $name {
            type Err = UnknownWord;

            fn from_str(text: &str) -> Result<Self, $crate::UnknownWord> {
                Self::ALL.iter().copied().find(|known| known.as_str() == text).ok_or($crate::UnknownWord {
                    what: $what,
                    known: Self::WORDS,
                })
            }
        }

        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

vocabulary!(
    /// A speech act.
    Performative, "performative" {
        /// Requests an action.
        Request = "request",
        /// Asks for information.
        Query = "query",
        /// States a fact or a result.
        Inform = "inform",
        /// Offers an action under conditions.
        Propose = "propose",
        /// Accepts a proposal.
        AcceptProposal = "accept-proposal",
        /// Rejects a proposal.
        RejectProposal = "reject-proposal",
        /// Calls for proposals.
        Cfp = "cfp",
        /// Agrees to a request.
        Agree = "agree",
        /// Refuses a request.
        Refuse = "refuse",
        /// Reports that an action failed.
        Failure = "failure",
        /// Reports that a message was not understood.
        NotUnderstood = "not-understood",
        /// Asks for a message at each change.
        Subscribe = "subscribe",
        /// Cancels a request.
        Cancel = "cancel",
    }
);

impl Performative {
    /// Whether a message of a client is durable if it names no delivery mode. A `query` is not: it only reads, and a
    /// durable one would have to wait for the run that it asks about.
    #[must_use]
    pub const fn is_durable_by_default(self) -> bool {
        !matches!(self, Self::Query)
    }

    /// Whether a reply can have it. The others begin something new.
    #[must_use]
    pub const fn can_reply(self) -> bool {
        !matches!(
            self,
            Self::Request | Self::Query | Self::Cfp | Self::Subscribe | Self::Cancel
        )
    }
}
