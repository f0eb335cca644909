//! Records an agent's calls about its authority in their order, so that a test can check them.
//!
//! The fake node has no rights to check. It enforces the contract's rules for the calls themselves, and a test can
//! deny more with [`Node::decide`].

use std::fmt;
use std::rc::Rc;

use super::Node;
use crate::{Error, Narrowing};

/// Calls in one reaction, as on a node.
const CALLS_MAX: usize = 16;
/// Rights in one narrowing, as in the contract.
const RIGHTS_MAX: usize = 32;

/// A recorded call of an agent. Each message carries the authority that the calls before it chose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deed {
    /// [`crate::Context::narrow`].
    Narrow(Narrowing),
    /// [`crate::Context::delegate`] to this receiver.
    Delegate(String, Narrowing),
    /// [`crate::Context::act_for_sender`].
    ActForSender,
    /// A message to this receiver: sent, returned, or the request of a call.
    Send(String),
}

#[derive(Debug, Default)]
pub(super) struct Authority {
    deeds: Vec<Deed>,
    rule: Option<Rule>,
    /// The next message carries delegated authority.
    is_handed_on: bool,
    reacting: Reacting,
}

/// The current reaction.
#[derive(Debug, Default)]
struct Reacting {
    calls: usize,
    is_handed_on: bool,
    is_narrowed: bool,
    is_for_sender: bool,
}

type Decide = dyn Fn(&Deed) -> Result<(), Error>;

#[derive(Clone)]
struct Rule(Rc<Decide>);

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rule(..)")
    }
}

impl Node {
    /// All calls of the last reaction, including denied ones and those that a failure undid.
    #[must_use]
    pub fn deeds(&self) -> Vec<Deed> {
        self.state.borrow().authority.deeds.clone()
    }

    /// Delivers the next message as if its sender had delegated a part of its authority with it. Without this the
    /// agent cannot act for the sender.
    pub fn hand_on(&self) {
        self.state.borrow_mut().authority.is_handed_on = true;
    }

    /// Sets the rule that allows or denies each later call. It replaces the previous rule.
    ///
    /// ```
    /// use caxton_sdk::{Error, fake::{Deed, Node}};
    ///
    /// let node = Node::default();
    /// node.decide(|deed| match deed {
    ///     Deed::Delegate(to, _) => Err(Error::Denied(format!("nothing is handed on to {to}"))),
    ///     _ => Ok(()),
    /// });
    /// ```
    pub fn decide(&self, rule: impl Fn(&Deed) -> Result<(), Error> + 'static) {
        self.state.borrow_mut().authority.rule = Some(Rule(Rc::new(rule)));
    }

    /// Records a call and answers it. Nothing is borrowed while the rule runs, so the rule may use the node.
    pub(super) fn record_deed(&self, deed: Deed) -> Result<(), Error> {
        let rule = {
            let authority = &mut self.state.borrow_mut().authority;
            authority.deeds.push(deed.clone());
            authority.reacting.check(&deed)?;
            authority.rule.clone()
        };
        rule.map_or(Ok(()), |rule| (rule.0)(&deed))?;
        let reacting = &mut self.state.borrow_mut().authority.reacting;
        match deed {
            Deed::Narrow(_) => reacting.is_narrowed = true,
            Deed::ActForSender => reacting.is_for_sender = true,
            Deed::Delegate(..) | Deed::Send(_) => {}
        }
        Ok(())
    }
}

impl Authority {
    /// Starts a reaction with the agent's whole authority.
    pub(super) fn begin(&mut self) {
        self.deeds.clear();
        self.reacting = Reacting {
            is_handed_on: std::mem::take(&mut self.is_handed_on),
            ..Reacting::default()
        };
    }
}

impl Reacting {
    /// The rules of the contract that do not depend on rights, checked in the same order as on a node.
    fn check(&mut self, deed: &Deed) -> Result<(), Error> {
        if let Deed::Send(_) = deed {
            return Ok(());
        }
        self.calls += 1;
        if self.calls > CALLS_MAX {
            let text = format!("a reaction may change its authority at most {CALLS_MAX} times");
            return Err(Error::Quota(text));
        }
        match deed {
            Deed::Narrow(limits) | Deed::Delegate(_, limits) => well_formed(limits),
            Deed::ActForSender if self.is_for_sender => Ok(()),
            Deed::ActForSender if self.is_narrowed => {
                denied("authority was narrowed: call act-for-sender before narrow")
            }
            Deed::ActForSender if !self.is_handed_on => {
                denied("the sender of this message delegated no authority")
            }
            Deed::ActForSender | Deed::Send(_) => Ok(()),
        }
    }
}

fn well_formed(limits: &Narrowing) -> Result<(), Error> {
    let is_count_wrong = |rights: &Vec<String>| !(1..=RIGHTS_MAX).contains(&rights.len());
    let invalid = |text: String| Err(Error::Invalid(text));
    if limits.rights.as_ref().is_some_and(is_count_wrong) {
        return invalid(format!("rights: 1 to {RIGHTS_MAX} are named"));
    }
    if limits.performatives.as_ref().is_some_and(Vec::is_empty) {
        return invalid("performatives: none is named".to_owned());
    }
    if limits.expires_in_ms == Some(0) {
        return invalid("expires-in-ms: must be at least 1".to_owned());
    }
    Ok(())
}

fn denied(why: &str) -> Result<(), Error> {
    Err(Error::Denied(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fake::message;
    use crate::{Agent, Context, Message, Outgoing, Performative};

    /// An agent that runs a closure of the test.
    struct Doing<F>(F);

    impl<F: FnMut(&Context) -> Result<Vec<Outgoing>, Error>> Agent for Doing<F> {
        fn handle(&mut self, _: Message, ctx: &mut Context) -> Result<Vec<Outgoing>, Error> {
            (self.0)(ctx)
        }
    }

    fn react(
        node: &Node,
        does: impl FnMut(&Context) -> Result<Vec<Outgoing>, Error>,
    ) -> Result<Vec<Outgoing>, Error> {
        node.deliver(&mut Doing(does), message("m", Performative::Request, ""))
    }

    fn to(receiver: &str) -> Outgoing {
        Outgoing::new(Performative::Inform, receiver, "")
    }

    fn less() -> Narrowing {
        Narrowing::new().send_to("acme/tool")
    }

    #[test]
    fn authority_calls_are_recorded_in_order_with_messages() {
        let node = Node::default();
        let does = |ctx: &Context| {
            ctx.send(to("acme/before"))?;
            ctx.delegate("helper", &less())?;
            ctx.narrow(&less().conversation_only())?;
            Ok(vec![to("helper")])
        };
        let sent = react(&node, does).unwrap();
        assert_eq!(sent.len(), 2);
        let expected = [
            Deed::Send("acme/before".to_owned()),
            Deed::Delegate("helper".to_owned(), less()),
            Deed::Narrow(less().conversation_only()),
            Deed::Send("helper".to_owned()),
        ];
        assert_eq!(node.deeds(), expected);
        // The next reaction starts with the whole authority again.
        react(&node, |_| Ok(vec![])).unwrap();
        assert!(node.deeds().is_empty());
    }

    #[test]
    fn agent_acts_for_its_delegator_only_while_handling_the_message() {
        let node = Node::default();
        let acts = |ctx: &Context| ctx.act_for_sender().map(|()| vec![]);
        let nothing = |answer| matches!(answer, Err(Error::Denied(text)) if text.contains("delegated no authority"));
        assert!(nothing(react(&node, acts)));
        node.hand_on();
        react(&node, acts).unwrap();
        assert!(nothing(react(&node, acts)), "the message after has none");
        assert_eq!(node.deeds(), [Deed::ActForSender], "kept although denied");
    }

    #[test]
    fn narrowed_authority_is_not_replaced_by_delegated_authority() {
        let node = Node::default();
        node.hand_on();
        let first_less = |ctx: &Context| {
            ctx.narrow(&less())?;
            ctx.act_for_sender().map(|()| vec![])
        };
        let answer = react(&node, first_less);
        assert!(matches!(answer, Err(Error::Denied(text)) if text.contains("was narrowed")));
        node.hand_on();
        let first_for_sender = |ctx: &Context| {
            ctx.act_for_sender()?;
            ctx.narrow(&less())?;
            ctx.act_for_sender().map(|()| vec![])
        };
        react(&node, first_for_sender).unwrap();
    }

    #[test]
    fn agent_continues_after_a_simulated_denial() {
        let node = Node::default();
        node.decide(|deed| match deed {
            Deed::Delegate(to, _) | Deed::Send(to) if to == "acme/stranger" => {
                denied("not to strangers")
            }
            Deed::Narrow(_) => Err(Error::Failed("no".to_owned())),
            _ => Ok(()),
        });
        let does = |ctx: &Context| {
            let refused = ctx.delegate("acme/stranger", &less());
            assert!(matches!(refused, Err(Error::Denied(text)) if text == "not to strangers"));
            assert!(matches!(
                ctx.send(to("acme/stranger")),
                Err(Error::Denied(_))
            ));
            assert!(matches!(ctx.narrow(&less()), Err(Error::Failed(_))));
            ctx.delegate("acme/friend", &less())?;
            Ok(vec![to("acme/friend")])
        };
        assert_eq!(react(&node, does).unwrap(), [to("acme/friend")]);
        // A denied message that is returned fails the reaction.
        let returned = react(&node, |_| Ok(vec![to("acme/stranger")]));
        assert!(matches!(returned, Err(Error::Denied(_))));
    }

    #[test]
    fn fake_host_refuses_too_many_calls_and_widening_like_a_node() {
        let node = Node::default();
        let does = |ctx: &Context| {
            for _ in 0..CALLS_MAX {
                ctx.delegate("helper", &less())?;
            }
            ctx.narrow(&less()).map(|()| vec![])
        };
        assert!(matches!(react(&node, does), Err(Error::Quota(_))));
        let many = (0..=RIGHTS_MAX).fold(less(), |limits, _| limits.send_to("acme/more"));
        for wrong in [
            many,
            Narrowing::new().expires_in(Duration::ZERO),
            Narrowing {
                rights: Some(vec![]),
                ..Narrowing::new()
            },
            Narrowing {
                performatives: Some(vec![]),
                ..Narrowing::new()
            },
        ] {
            let answer = react(&node, |ctx| ctx.narrow(&wrong).map(|()| vec![]));
            assert!(matches!(answer, Err(Error::Invalid(_))), "{wrong:?}");
        }
    }
}
