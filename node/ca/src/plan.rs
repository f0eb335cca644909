//! What a step of the authority would do, for dry runs. Nothing is signed or written.

use std::time::SystemTime;

use caxton_api::types::{DryRun, counted};
use caxton_pki::ClusterError;

use super::{
    error::CaError,
    folder::CaFolder,
    rotate::{emergency_reason, place},
    rotation::Rotation,
    service::Members,
    state::seconds,
};

impl CaFolder {
    /// The effect of a rotation.
    ///
    /// # Errors
    /// The rotation would be refused.
    pub fn plan_rotation(
        &self,
        rotation: &Rotation,
        members: &Members,
        now: SystemTime,
    ) -> Result<DryRun, CaError> {
        let domain = self.trust_domain();
        let issued = self.state.issued.iter();
        let valid = issued.filter(|noted| noted.not_after_s >= seconds(now));
        let mut owners: Vec<&str> = valid.map(|noted| noted.id.as_str()).collect();
        owners.sort_unstable();
        owners.dedup();
        let owners = counted(owners.len(), "certificate");
        let effect = match rotation {
            Rotation::Intermediate => {
                self.authority.check_rotation(false)?;
                format!("replaces the intermediate of {domain}: {owners} to renew")
            }
            Rotation::Root => {
                self.authority.check_rotation(true)?;
                format!(
                    "replaces the root of {domain}: {owners} to renew, and every client needs the new root"
                )
            }
            Rotation::WebRoot => {
                self.authority.check_rotation(false)?;
                self.authority.check_web_rotation()?;
                format!(
                    "adds a web root to {domain}: {owners} to renew, and every client needs it before the old one is retired"
                )
            }
            Rotation::Move(to) => {
                self.check_move(*to)?;
                let to = place(*to);
                format!(
                    "replaces both roots of {domain} by ones with keys in {to}: {owners} to renew, and every client needs the new roots"
                )
            }
            Rotation::Emergency(reason) => {
                emergency_reason(reason)?;
                match self.authority.check_rotation(false) {
                    // An emergency makes room.
                    Ok(()) | Err(ClusterError::TooManyAuthorities) => {}
                    Err(error) => return Err(error.into()),
                }
                format!("revokes every intermediate of {domain}: {owners} to replace at once")
            }
            Rotation::Retire if !self.is_between() && !self.authority.has_former_web_root() => {
                return Ok(DryRun::unchanged("there is no older authority"));
            }
            Rotation::Retire => {
                let behind = Vec::from_iter(self.behind(members, now));
                let locked_out = if behind.is_empty() {
                    "every certificate was renewed".to_owned()
                } else {
                    format!("it locks out {}", behind.join(", "))
                };
                let web = self
                    .authority
                    .has_former_web_root()
                    .then_some("; clients without the new web root cannot connect any more");
                format!(
                    "ends the trust in the older authorities of {domain}: {locked_out}{}",
                    web.unwrap_or_default()
                )
            }
        };
        Ok(DryRun::new(effect))
    }
}
