//! The terms of a receiver: which messages it accepts from whom, as deployed. Checked after policies.

use caxton_capabilities::{Allowed, Pattern, Permit, Principal, Resource};

use crate::{envelope::Performative, ports::Accepts};

/// The reason for refusing an unsigned message of an operator.
pub(super) const UNSIGNED: &str =
    "the receiver accepts only signed messages from operators: caxton message send --sign";
/// Limit of sender patterns of one agent.
pub const SENDERS_MAX: usize = 64;

/// [`Accepts`], parsed.
#[derive(Debug)]
pub(super) struct Terms {
    /// SECURITY: an invalid pattern matches no sender; the list does not become `None`, which accepts all.
    senders: Option<Vec<Pattern>>,
    performatives: Vec<Performative>,
    rate: Option<(u32, u32)>,
    signed: bool,
}

impl Terms {
    pub(super) fn of(accepts: &Accepts) -> Self {
        let parsed = || {
            let patterns = accepts.senders.iter();
            patterns.filter_map(|text| text.parse().ok()).collect()
        };
        Self {
            senders: (!accepts.senders.is_empty()).then(parsed),
            performatives: accepts.performatives.clone(),
            rate: accepts.rate,
            signed: accepts.signed,
        }
    }

    /// Checks whether the receiver accepts the message. Returns the principal whose message it is accepted as: the
    /// sender, or an agent on whose behalf it is sent, because that agent could send the message itself.
    pub(super) fn takes<'a>(
        &self,
        permit: &'a Permit,
        performative: Performative,
    ) -> Result<&'a Principal, &'static str> {
        let behalf = permit.allowed().into_iter().flat_map(Allowed::behalf);
        self.takes_of(permit.principal(), behalf, performative)
    }

    /// Messages of the runtime are always accepted: without them an agent could wait forever.
    fn takes_of<'a>(
        &self,
        sender: &'a Principal,
        behalf: impl Iterator<Item = &'a Principal>,
        performative: Performative,
    ) -> Result<&'a Principal, &'static str> {
        if *sender == Principal::Node {
            return Ok(sender);
        }
        let is_known = |from: &&Principal| {
            self.senders.as_ref().is_none_or(|patterns| {
                let from = Resource::of(from);
                patterns.iter().any(|one| one.covers(&from))
            })
        };
        let known = std::iter::once(sender).chain(behalf).find(is_known);
        let from = known.ok_or("the receiver does not accept messages from this sender")?;
        if !self.performatives.is_empty() && !self.performatives.contains(&performative) {
            return Err("the receiver does not accept this performative");
        }
        Ok(from)
    }

    /// Whether the receiver accepts unsigned messages of `sender`.
    pub(super) const fn takes_unsigned(&self, sender: &Principal) -> bool {
        !self.signed || !matches!(sender, Principal::Operator(_))
    }

    /// The rate limit for each sender: messages and seconds.
    pub(super) const fn rate(&self) -> Option<(u32, u32)> {
        self.rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(senders: &[&str], performatives: &[Performative]) -> Terms {
        Terms::of(&Accepts {
            senders: senders.iter().map(|text| (*text).to_owned()).collect(),
            performatives: performatives.to_vec(),
            rate: None,
            signed: false,
        })
    }

    fn check(terms: &Terms, sender: &str, act: Performative, expected: bool) {
        let sender = sender.parse().unwrap();
        let taken = terms.takes_of(&sender, std::iter::empty(), act);
        assert_eq!(taken.is_ok(), expected, "{sender} {act}");
    }

    #[test]
    fn absent_terms_restrict_nothing() {
        let terms = terms(&[], &[]);
        check(&terms, "other/one", Performative::Inform, true);
        check(&terms, "operator:ann", Performative::Cancel, true);
    }

    #[test]
    fn only_listed_senders_and_the_runtime_are_accepted() {
        let terms = terms(&["acme/*", "operator:ann"], &[]);
        check(&terms, "acme/one", Performative::Inform, true);
        check(&terms, "operator:ann", Performative::Inform, true);
        check(&terms, "other/one", Performative::Inform, false);
        check(&terms, "operator:eve", Performative::Inform, false);
        let node = terms.takes_of(&Principal::Node, std::iter::empty(), Performative::Failure);
        assert!(node.is_ok());
    }

    #[test]
    fn agent_acting_for_a_listed_sender_is_accepted() {
        let terms = terms(&["acme/one"], &[]);
        let [one, seven]: [Principal; 2] =
            ["acme/one", "acme/seven"].map(|text| text.parse().unwrap());
        let taken = |behalf: &[&'static str]| {
            let behalf: Vec<Principal> = behalf.iter().map(|text| text.parse().unwrap()).collect();
            let taken = terms.takes_of(&seven, behalf.iter(), Performative::Request);
            taken.cloned()
        };
        assert_eq!(taken(&["acme/one", "acme/six"]), Ok(one));
        assert!(taken(&["acme/six"]).is_err());
        assert!(taken(&[]).is_err());
    }

    #[test]
    fn invalid_pattern_matches_no_sender() {
        let terms = terms(&["not a pattern"], &[]);
        check(&terms, "acme/one", Performative::Inform, false);
    }

    #[test]
    fn unsigned_operator_message_is_refused_where_signatures_are_required() {
        let terms = Terms::of(&Accepts {
            signed: true,
            ..Accepts::default()
        });
        let takes = |sender: &str| terms.takes_unsigned(&sender.parse().unwrap());
        assert!(!takes("operator:ann"));
        assert!(takes("acme/one") && takes("node"));
    }

    #[test]
    fn only_listed_performatives_are_accepted() {
        let terms = terms(&[], &[Performative::Request, Performative::Cancel]);
        check(&terms, "acme/one", Performative::Request, true);
        check(&terms, "acme/one", Performative::Inform, false);
    }
}
