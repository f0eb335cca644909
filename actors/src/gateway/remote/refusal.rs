//! Refusals as codes that gateways send to each other (docs/internals/formats/wire.md, section 9).
//!
//! A code keeps its meaning for ever. Code 0 belongs to the mesh: the node does not serve messages yet, or no longer. Code 12
//! belongs to the lanes, which use it for unknown tokens.

use std::fmt::Display;

use caxton_capabilities::{Name, Principal};

use super::is_about_issuer;
use crate::{
    gateway::{BusyWith, Refusal, decision::is_early, pressure::DEPTH_MAX},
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
const MOVED: u16 = 13;
const UNKNOWN_ISSUER: u16 = 14;
const KEY_REUSED: u16 = 15;
const DEPOSED: u16 = 16;
const FORGOTTEN: u16 = 17;
const EARLY: u16 = 18;
const UNSIGNED: u16 = 20;
const ENTITIES: u16 = 21;
const NO_ENTITIES: u16 = 22;
const ENTITY_LIMIT: u16 = 23;
const STORAGE_QUOTA: u16 = 24;
const DISK_SHARE: u16 = 25;
const AHEAD: u16 = 26;
/// The codes from this one to the next are those of a full mailbox whose agent waits for another, at the depths from 0.
const WAITING: u16 = 32;
const WAITING_LAST: u16 = WAITING + DEPTH_MAX as u16;

fn depth_in(code: u16) -> u8 {
    match code {
        WAITING..=WAITING_LAST => u8::try_from(code - WAITING).unwrap_or(DEPTH_MAX),
        // Paused senders may have the room that the entity needs.
        ENTITIES => DEPTH_MAX,
        _ => 0,
    }
}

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

    /// The refusal of a token whose issuer this node does not trust for its agent.
    pub(super) fn unknown_issuer(reason: &impl Display) -> Self {
        Self::Refused {
            code: UNKNOWN_ISSUER,
            text: reason.to_string(),
        }
    }

    /// The refusal of a token that is not valid yet by this node's clock.
    pub(super) fn early(reason: &impl Display) -> Self {
        Self::Refused {
            code: EARLY,
            text: reason.to_string(),
        }
    }

    /// Whether the message had no effect, because its receiver has left the node or has not arrived there yet.
    pub(super) const fn is_moved(&self) -> bool {
        matches!(self, Self::Refused { code: MOVED, .. })
    }

    /// Whether the message had no effect, because the node is down, starting or stopping.
    pub(super) const fn is_unsent(&self) -> bool {
        matches!(self, Self::Refused { code: 0, .. } | Self::Unreachable(_))
    }

    /// Whether the message can never be accepted. Otherwise a durable one is sent again later.
    pub(super) const fn is_final(&self) -> bool {
        match self {
            Self::Refused { code, .. } => !matches!(
                *code,
                0 | STOPPED
                    | MAILBOX
                    | TENANT_BYTES
                    | RATE
                    | QUOTA
                    | RESTARTING
                    | ENTITIES
                    | NOT_DURABLE
                    | UNAVAILABLE
                    | MOVED
                    | DEPOSED
                    | EARLY
                    | STORAGE_QUOTA
                    | DISK_SHARE
                    | AHEAD
                    | WAITING..=WAITING_LAST
            ),
            Self::Unreachable(_) | Self::Unknown(_) | Self::Full => false,
        }
    }

    /// The depth of the receiver (see `pressure`).
    pub(super) fn depth(&self) -> u8 {
        match self {
            Self::Refused { code, .. } => depth_in(*code),
            Self::Unreachable(_) | Self::Unknown(_) | Self::Full => 0,
        }
    }

    /// Whether the receiver's node does not know the receiver.
    pub(super) const fn is_unknown_receiver(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                code: UNKNOWN_RECEIVER,
                ..
            }
        )
    }

    /// Whether the receiver's node does not trust the issuer of a token.
    pub(super) const fn is_unknown_issuer(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                code: UNKNOWN_ISSUER,
                ..
            }
        )
    }

    /// This node decides nothing now.
    pub(in crate::gateway) fn unavailable(reason: &str) -> Self {
        Self::Refused {
            code: UNAVAILABLE,
            text: reason.to_owned(),
        }
    }
}

impl Refusal {
    fn code(&self) -> u16 {
        match self {
            Self::Denied(denied) if is_early(&denied.refusal) => EARLY,
            Self::Denied(denied) if is_about_issuer(&denied.refusal) => UNKNOWN_ISSUER,
            Self::Denied(_) | Self::DeniedRemotely(_) | Self::NotAccepted { .. } => DENIED,
            Self::Unsigned(_) => UNSIGNED,
            Self::NoEntities(_) => NO_ENTITIES,
            Self::EntityLimit(_) => ENTITY_LIMIT,
            Self::Moved(_) => MOVED,
            Self::KeyReused => KEY_REUSED,
            Self::Forgotten => FORGOTTEN,
            Self::NotDurable(LedgerError::Deposed) => DEPOSED,
            Self::UnknownReceiver(_) => UNKNOWN_RECEIVER,
            Self::Stopped(_) => STOPPED,
            Self::Busy { with, .. } => match with {
                BusyWith::Mailbox | BusyWith::Lane => MAILBOX,
                BusyWith::TenantBytes => TENANT_BYTES,
                BusyWith::Rate => RATE,
                BusyWith::Entities => ENTITIES,
                BusyWith::Quota => QUOTA,
                BusyWith::Restarting => RESTARTING,
                BusyWith::StorageQuota => STORAGE_QUOTA,
                BusyWith::DiskShare => DISK_SHARE,
                BusyWith::Ahead => AHEAD,
                BusyWith::Waiting(depth) => WAITING + u16::from(DEPTH_MAX.min(*depth)),
            },
            Self::TooLarge { .. } | Self::TooLargeForReceiver(_) => TOO_LARGE,
            Self::NotDurable(_) => NOT_DURABLE,
            Self::Draining
            | Self::Unreachable { .. }
            | Self::NotKnownYet(_)
            | Self::NotVerified { .. }
            | Self::NoLeader { .. } => UNAVAILABLE,
        }
    }

    /// The refusal of a message to `receiver` by the gateway of `node`.
    pub(crate) fn of_remote(error: NotDelivered, receiver: &Principal, node: &Name) -> Self {
        let reason = match &error {
            NotDelivered::Refused {
                code: NOT_DURABLE,
                text,
            } => {
                let reason = format!("node `{node}`: {text}");
                return Self::NotDurable(LedgerError::Unwritable(reason.into()));
            }
            NotDelivered::Refused { code: 0, .. } => "it is starting or stopping".into(),
            error => error.to_string().into(),
        };
        Self::of_leader(error, receiver).unwrap_or_else(|| Self::Unreachable {
            receiver: receiver.clone(),
            node: node.clone(),
            reason,
        })
    }

    /// The refusal of a message to `receiver` by another gateway; `None` if that has not decided about it.
    pub(super) fn of_leader(error: NotDelivered, receiver: &Principal) -> Option<Self> {
        let busy = |with| Self::Busy {
            receiver: receiver.clone(),
            with,
        };
        let (code, text) = match error {
            NotDelivered::Refused { code, text } => (code, text),
            NotDelivered::Full => return Some(busy(BusyWith::Lane)),
            NotDelivered::Unreachable(_) | NotDelivered::Unknown(_) => return None,
        };
        Some(match code {
            UNKNOWN_RECEIVER => Self::UnknownReceiver(receiver.clone()),
            STOPPED => Self::Stopped(receiver.clone()),
            MAILBOX => busy(BusyWith::Mailbox),
            TENANT_BYTES => busy(BusyWith::TenantBytes),
            RATE => busy(BusyWith::Rate),
            ENTITIES => busy(BusyWith::Entities),
            QUOTA => busy(BusyWith::Quota),
            RESTARTING => busy(BusyWith::Restarting),
            STORAGE_QUOTA => busy(BusyWith::StorageQuota),
            DISK_SHARE => busy(BusyWith::DiskShare),
            AHEAD => busy(BusyWith::Ahead),
            WAITING..=WAITING_LAST => busy(BusyWith::Waiting(depth_in(code))),
            NOT_DURABLE => Self::NotDurable(LedgerError::Unwritable(text.into())),
            UNSIGNED => Self::Unsigned(receiver.clone()),
            NO_ENTITIES => Self::NoEntities(receiver.clone()),
            ENTITY_LIMIT => Self::EntityLimit(receiver.clone()),
            MOVED => Self::Moved(receiver.clone()),
            KEY_REUSED => Self::KeyReused,
            FORGOTTEN => Self::Forgotten,
            TOO_LARGE => Self::TooLargeForReceiver(text.into()),
            DEPOSED => Self::NotDurable(LedgerError::Deposed),
            0 | UNAVAILABLE => return None,
            // Later versions may have further reasons, which are final like this one.
            _ => Self::DeniedRemotely(text.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A refusal that another gateway sends arrives with the same kind and text.
    fn check(refusal: &Refusal, is_final: bool) {
        let error = NotDelivered::refused(refusal);
        assert_eq!(error.is_final(), is_final, "{refusal}");
        let receiver = "acme/one".parse().unwrap();
        let arrived = Refusal::of_remote(error, &receiver, &"node-2".parse().unwrap());
        assert_eq!(arrived.to_string(), refusal.to_string());
        assert_eq!(arrived.kind(), refusal.kind());
    }

    #[test]
    fn refusals_keep_their_kind_and_text_between_nodes() {
        let receiver: Principal = "acme/one".parse().unwrap();
        check(&Refusal::UnknownReceiver(receiver.clone()), true);
        check(&Refusal::NoEntities(receiver.clone()), true);
        check(&Refusal::EntityLimit(receiver.clone()), true);
        check(&Refusal::Stopped(receiver.clone()), false);
        check(&Refusal::DeniedRemotely("denied by policy".into()), true);
        for with in [
            BusyWith::Mailbox,
            BusyWith::TenantBytes,
            BusyWith::Rate,
            BusyWith::Quota,
            BusyWith::Restarting,
            BusyWith::StorageQuota,
            BusyWith::DiskShare,
            BusyWith::Ahead,
            BusyWith::Waiting(DEPTH_MAX),
        ] {
            let receiver = receiver.clone();
            check(&Refusal::Busy { receiver, with }, false);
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
            assert!(!error.is_final(), "{error}");
        }
    }
}
