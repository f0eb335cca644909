//! The kinds of rotation, as the API and the commands ask for them.

use std::{fmt, time::SystemTime};

use caxton_api::types::{NewRotation, RotationKind};
use caxton_keys::KeyProvider;

use super::{error::CaError, folder::CaFolder, report::CaReport, rotate::place};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rotation {
    Intermediate,
    /// A root with an intermediate.
    Root,
    /// A web root, and an intermediate.
    WebRoot,
    /// All three, with keys in this provider or in files.
    Move(Option<KeyProvider>),
    /// An intermediate; the others are revoked for this reason.
    Emergency(String),
    /// Retires the older authorities, even if members or clients still depend on them.
    Retire,
}

impl TryFrom<NewRotation> for Rotation {
    type Error = CaError;

    fn try_from(new: NewRotation) -> Result<Self, CaError> {
        let invalid = |what: &str| Err(CaError::Input(what.to_owned()));
        match (new.kind, new.reason, new.to.as_deref()) {
            (RotationKind::Intermediate, None, None) => Ok(Self::Intermediate),
            (RotationKind::Root, None, None) => Ok(Self::Root),
            (RotationKind::WebRoot, None, None) => Ok(Self::WebRoot),
            (RotationKind::Retire, None, None) => Ok(Self::Retire),
            (RotationKind::Emergency, Some(reason), None) => Ok(Self::Emergency(reason)),
            (RotationKind::Emergency, None, _) => {
                invalid("`reason` is required for an emergency rotation")
            }
            (RotationKind::Move, None, Some("file")) => Ok(Self::Move(None)),
            (RotationKind::Move, None, to) => match to.unwrap_or_default().parse() {
                Ok(provider) => Ok(Self::Move(Some(provider))),
                Err(_other) => invalid("`to` must be `file`, `pkcs11`, `aws-kms` or `google-kms`"),
            },
            (_, _, Some(_)) => invalid("`to` is only permitted for a move, which has no `reason`"),
            (_, Some(_), None) => invalid("`reason` is only permitted for an emergency rotation"),
        }
    }
}

impl fmt::Display for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Intermediate => f.write_str("new intermediate"),
            Self::Root => f.write_str("new root"),
            Self::WebRoot => f.write_str("new web root"),
            Self::Move(to) => write!(f, "new roots, with keys in {}", place(*to)),
            Self::Emergency(reason) => write!(f, "emergency, reason: {reason}"),
            Self::Retire => f.write_str("older authorities retired"),
        }
    }
}

impl CaFolder {
    /// Takes this step at once. A running cluster begins an emergency with [`Self::begin_emergency`] instead.
    pub fn rotate(&mut self, rotation: &Rotation, now: SystemTime) -> Result<CaReport, CaError> {
        match rotation {
            Rotation::Intermediate => self.rotate_intermediate(now),
            Rotation::Root => self.rotate_root(now),
            Rotation::WebRoot => self.rotate_web_root(now),
            Rotation::Move(to) => self.move_keys(*to, now),
            Rotation::Emergency(reason) => self.emergency(reason, now),
            Rotation::Retire => self.retire_all(now),
        }
    }
}
