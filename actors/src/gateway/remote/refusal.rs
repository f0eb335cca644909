//! Refusals as codes that gateways send to each other (docs/spec/wire.md, section 9).
//!
//! A code keeps its meaning for ever. Code 0 belongs to the mesh: the node does not serve messages yet, or no longer. Code 12
//! belongs to the lanes, which use it for unknown tokens.

use std::{fmt::Display, sync::Arc};

use caxton_capabilities::{Name, Principal};

use crate::{
    gateway::{BusyWith, Refusal},
    ports::{LedgerError, remote::NotDelivered},
};

const DENIED: u16 = 1;
const UNKNOWN_RECEIVER: u16 = 2;
const STOPPED: u16 = 3;
const MAILBOX: u16 = 4;
const TENANT_BYTES: u16 = 5;
const RATE: u16 = 6;
const QUOTA: u16 = 7;
const RESTARTING: u16 = 8;
const TOO_LARGE: u16 = 9;
const NOT_DURABLE: u16 = 10;
const UNAVAILABLE: u16 = 11;

impl NotDelivered {
    /// The refusal as the gateway that sent the message receives it.
    pub(in crate::gateway) fn refused(refusal: &Refusal) -> Self {
        Self::Refused {
            code: refusal.code(),
            text: refusal.to_string(),
        }
    }

    /// The refusal of a message that can never be accepted.
    #[must_use]
    pub fn denied(reason: &impl Display) -> Self {
        Self::Refused {
            code: DENIED,
            text: reason.to_string(),
        }
    }

    /// The refusal of a message that is too large.
    #[must_use]
    pub fn too_large(reason: &impl Display) -> Self {
        Self::Refused {
            code: TOO_LARGE,
            text: reason.to_string(),
        }
    }

    /// The refusal of a durable message that would overtake an earlier one to the same receiver.
    #[must_use]
    pub fn overtaking() -> Self {
        Self::Refused {
            code: MAILBOX,
            text: "an earlier message to the receiver was refused".to_owned(),
        }
    }

    /// This node decides nothing now.
    pub(super) fn unavailable(reason: &str) -> Self {
        Self::Refused {
            code: UNAVAILABLE,
            text: reason.to_owned(),
        }
    }
}

impl Refusal {
    const fn code(&self) -> u16 {
        match self {
            Self::Denied(_) | Self::DeniedRemotely(_) | Self::NotAccepted { .. } => DENIED,
            Self::UnknownReceiver(_) => UNKNOWN_RECEIVER,
            Self::Stopped(_) => STOPPED,
            Self::Busy { with, .. } => match with {
                BusyWith::Mailbox | BusyWith::Lane => MAILBOX,
                BusyWith::TenantBytes => TENANT_BYTES,
                BusyWith::Rate => RATE,
                BusyWith::Quota => QUOTA,
                BusyWith::Restarting => RESTARTING,
            },
            Self::TooLarge { .. } => TOO_LARGE,
            Self::NotDurable(_) => NOT_DURABLE,
            Self::Draining | Self::Unreachable { .. } | Self::NotKnownYet(_) => UNAVAILABLE,
        }
    }

    /// The refusal of a message to `receiver` by the gateway of `node`.
    pub(crate) fn of_remote(error: NotDelivered, receiver: &Principal, node: &Name) -> Self {
        let busy = |with| Self::Busy {
            receiver: receiver.clone(),
            with,
        };
        let unreachable = |reason: Arc<str>| Self::Unreachable {
            receiver: receiver.clone(),
            node: node.clone(),
            reason,
        };
        let (code, text) = match error {
            NotDelivered::Refused { code, text } => (code, text),
            NotDelivered::Full => return busy(BusyWith::Lane),
            NotDelivered::Unreachable(reason) | NotDelivered::Unknown(reason) => {
                return unreachable(reason.into());
            }
        };
        match code {
            UNKNOWN_RECEIVER => Self::UnknownReceiver(receiver.clone()),
            STOPPED => Self::Stopped(receiver.clone()),
            MAILBOX => busy(BusyWith::Mailbox),
            TENANT_BYTES => busy(BusyWith::TenantBytes),
            RATE => busy(BusyWith::Rate),
            QUOTA => busy(BusyWith::Quota),
            RESTARTING => busy(BusyWith::Restarting),
            NOT_DURABLE => Self::NotDurable(LedgerError::Unwritable(
                format!("node `{node}`: {text}").into(),
            )),
            0 => unreachable("it is starting or stopping".into()),
            UNAVAILABLE => unreachable(text.into()),
            // Later versions may have further reasons, which are final like this one.
            _ => Self::DeniedRemotely(text.into()),
        }
    }
}

/// What the sender does with a durable message that another gateway did not accept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NextAttempt {
    /// The message can never be accepted.
    Final,
    /// The receiver is busy. Messages to others continue.
    LaterForReceiver,
    /// The node does not accept messages now.
    LaterForNode,
}

impl NextAttempt {
    pub(super) const fn of(error: &NotDelivered) -> Self {
        match error {
            NotDelivered::Refused { code, .. } => match *code {
                MAILBOX | TENANT_BYTES | RATE | QUOTA | RESTARTING | STOPPED => {
                    Self::LaterForReceiver
                }
                0 | NOT_DURABLE | UNAVAILABLE => Self::LaterForNode,
                _ => Self::Final,
            },
            NotDelivered::Unreachable(_) | NotDelivered::Unknown(_) | NotDelivered::Full => {
                Self::LaterForNode
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A refusal that another gateway sends arrives with the same kind and text.
    fn check(refusal: &Refusal, verdict: NextAttempt) {
        let error = NotDelivered::refused(refusal);
        assert_eq!(NextAttempt::of(&error), verdict, "{refusal}");
        let receiver = "acme/one".parse().unwrap();
        let arrived = Refusal::of_remote(error, &receiver, &"node-2".parse().unwrap());
        assert_eq!(arrived.to_string(), refusal.to_string());
        assert_eq!(arrived.kind(), refusal.kind());
    }

    #[test]
    fn refusals_keep_their_kind_and_text_between_nodes() {
        let receiver: Principal = "acme/one".parse().unwrap();
        check(
            &Refusal::UnknownReceiver(receiver.clone()),
            NextAttempt::Final,
        );
        check(
            &Refusal::Stopped(receiver.clone()),
            NextAttempt::LaterForReceiver,
        );
        check(
            &Refusal::DeniedRemotely("denied by policy".into()),
            NextAttempt::Final,
        );
        for with in [
            BusyWith::Mailbox,
            BusyWith::TenantBytes,
            BusyWith::Rate,
            BusyWith::Quota,
            BusyWith::Restarting,
        ] {
            let receiver = receiver.clone();
            check(
                &Refusal::Busy { receiver, with },
                NextAttempt::LaterForReceiver,
            );
        }
    }

    #[test]
    fn outage_of_the_other_node_delays_durable_messages() {
        for error in [
            NotDelivered::Full,
            NotDelivered::Unreachable("it is down".into()),
            NotDelivered::refused(&Refusal::NotDurable(LedgerError::DiskFull)),
            NotDelivered::unavailable("it is isolated"),
        ] {
            assert_eq!(
                NextAttempt::of(&error),
                NextAttempt::LaterForNode,
                "{error}"
            );
        }
    }
}
