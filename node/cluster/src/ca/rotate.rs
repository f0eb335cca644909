//! Rotates the cluster's certificate authority while the cluster runs.

use std::{
    collections::BTreeSet,
    sync::{MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use caxton_api::types::DryRun;
use caxton_audit::EventType;
use caxton_ca::{CaReport, Members, Rotation};
use caxton_mesh::membership::State as Liveness;
use tokio::time::Instant;

use super::{Ca, CaServiceError};
use crate::{maintenance::ISSUER_FACT, roster::Roster};

/// The name of the authority in the audit log.
const AUTHORITY: &str = "authority";
/// After every member has a certificate from the new authority, connections with old certificates get this long to
/// close.
const SETTLE: Duration = Duration::from_secs(60);
/// The same in an emergency.
const SETTLE_IN_EMERGENCY: Duration = Duration::from_secs(5);
/// Longest time that an emergency waits for members that are up and do not renew.
const EMERGENCY_MAX: Duration = Duration::from_secs(30);
/// The pause after a provider has failed in a rotation that was due: each attempt can leave a key in it.
const ROTATE_AGAIN: Duration = Duration::from_secs(6 * 60 * 60);

/// How long a rotation has been in progress, as far as this process knows.
#[derive(Debug, Default)]
pub(super) struct RotationProgress {
    since: Option<Instant>,
    /// Since when no member has to renew.
    complete: Option<Instant>,
}

impl Ca {
    /// Starts a rotation and publishes it. `record` runs in between: the rotation takes effect even if publishing fails.
    pub async fn rotate(
        &self,
        rotation: Rotation,
        record: impl Future<Output = ()>,
    ) -> Result<CaReport, CaServiceError> {
        self.check_clock()?;
        let roster = self.roster.lock().await;
        let (shown, members) = (rotation.to_string(), self.members(&roster));
        let report = self
            .work(move |folder, now| {
                match &rotation {
                    // The old one is revoked when every member that is up has renewed, after `EMERGENCY_MAX` at the latest.
                    Rotation::Emergency(reason) => folder.begin_emergency(reason, now)?,
                    other => drop(folder.rotate(other, now)?),
                }
                Ok(folder.report_of_cluster(&members, now)?)
            })
            .await?;
        *self.progress() = RotationProgress::default();
        record.await;
        self.publish_state(&roster).await?;
        tracing::warn!(
            rotation = shown,
            "the cluster's certificate authority was changed"
        );
        Ok(report)
    }

    /// The effect of [`Self::rotate`].
    pub async fn plan_rotation(&self, rotation: Rotation) -> Result<DryRun, CaServiceError> {
        self.check_clock()?;
        let members = self.members(&*self.roster.lock().await);
        self.work(move |folder, now| Ok(folder.plan_rotation(&rotation, &members, now)?))
            .await
    }

    fn progress(&self) -> MutexGuard<'_, RotationProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renews revocation lists, rotates the intermediate when it is due, and ends rotations. Returns the number of
    /// certificates that are still to be replaced.
    pub(crate) async fn maintain(&self) -> Result<usize, CaServiceError> {
        let roster = self.roster.lock().await;
        // What could not be published, for example on a full disk, is published now.
        let is_due = || {
            self.is_unpublished.load(Ordering::Acquire)
                || self.is_newly_confirmed(&roster)
                || self.published().state.control != self.control_nodes()
        };
        self.revoke_presented(&roster, self.all_presented()).await?;
        // Members have valid lists for another half of the lifetime. The clock watch logs the problem.
        if self.check_clock().is_err() {
            if is_due() {
                self.publish_state(&roster).await?;
            }
            return Ok(0);
        }
        // Published before anything else is tried: without new lists all members would stop, whatever prevents the
        // rest.
        let has_new_lists = self
            .work(|folder, now| Ok(folder.renew_lists(now)?))
            .await?;
        if has_new_lists || is_due() {
            self.publish_state(&roster).await?;
        }
        let members = self.members(&roster);
        let failed = || {
            self.failed_rotation
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let may_rotate = failed().is_none_or(|at| at.elapsed() >= ROTATE_AGAIN);
        let status = self
            .work(move |folder, now| {
                let rotated = may_rotate && folder.is_intermediate_due(now);
                if rotated {
                    folder.rotate_intermediate(now)?;
                    tracing::warn!(
                        "half of the intermediate's lifetime has passed: a new one was created"
                    );
                }
                Ok(AuthorityStatus {
                    rotated,
                    is_postponed: folder.is_intermediate_due(now),
                    is_emergency: folder.is_emergency(),
                    behind: folder.is_between().then(|| folder.behind(&members, now)),
                })
            })
            .await;
        if status.as_ref().is_err_and(CaServiceError::is_of_provider) {
            *failed() = Some(Instant::now());
        }
        let status = status?;
        if status.rotated {
            let words = "half of the intermediate's lifetime has passed";
            self.record_event(EventType::CertificateRotated, "rotate", AUTHORITY, words);
            self.publish_state(&roster).await?;
        }
        let backlog =
            status.behind.as_ref().map_or(0, BTreeSet::len) + usize::from(status.is_postponed);
        let ended = match status.behind {
            Some(behind) => self.end_rotation(behind, status.is_emergency).await?,
            None => {
                *self.progress() = RotationProgress::default();
                false
            }
        };
        if ended {
            self.publish_state(&roster).await?;
        }
        Ok(backlog)
    }

    /// Ends a rotation once no member has to renew: retires or revokes the older authorities.
    async fn end_rotation(
        &self,
        mut behind: BTreeSet<String>,
        is_emergency: bool,
    ) -> Result<bool, CaServiceError> {
        if is_emergency {
            let alive = self.alive();
            behind.retain(|id| alive.contains(id));
        }
        let is_over = {
            let (mut progress, now) = (self.progress(), Instant::now());
            let since = *progress.since.get_or_insert(now);
            let complete = if behind.is_empty() {
                Some(*progress.complete.get_or_insert(now))
            } else {
                progress.complete = None;
                None
            };
            let settle = if is_emergency {
                SETTLE_IN_EMERGENCY
            } else {
                SETTLE
            };
            let is_late = is_emergency && since.elapsed() >= EMERGENCY_MAX;
            is_late || complete.is_some_and(|complete| complete.elapsed() >= settle)
        };
        if !is_over {
            return Ok(false);
        }
        self.work(move |folder, now| {
            if is_emergency {
                folder.disown_former(now)?;
            } else {
                folder.retire(now)?;
            }
            Ok(())
        })
        .await?;
        *self.progress() = RotationProgress::default();
        let words = format!(
            "older authorities removed; {} certificate owners had not renewed",
            behind.len()
        );
        self.record_event(EventType::CertificateRevoked, "retire", AUTHORITY, &words);
        tracing::warn!(
            is_emergency,
            left_behind = behind.len(),
            "the older authorities are no longer trusted"
        );
        Ok(true)
    }

    /// The removed members, and the intermediates that the others say they use.
    pub(super) fn members(&self, roster: &Roster) -> Members {
        let view = self.mesh().map(|mesh| mesh.view().borrow().clone());
        let known = view.iter().flat_map(|view| view.members.iter());
        let issuers = known.filter_map(|member| {
            let issuer = member.facts.get(ISSUER_FACT)?.clone();
            Some((self.id(&member.name).ok()?.to_string(), issuer))
        });
        Members {
            removed: roster.names(true),
            issuers: issuers.collect(),
        }
    }

    /// The identities of members that are up.
    fn alive(&self) -> BTreeSet<String> {
        let view = self.mesh().map(|mesh| mesh.view().borrow().clone());
        let members = view.map(|view| view.members.clone()).unwrap_or_default();
        let answers = members
            .iter()
            .filter(|member| matches!(member.state, Liveness::Alive | Liveness::Suspect));
        answers
            .filter_map(|member| self.id(&member.name).ok())
            .map(|id| id.to_string())
            .collect()
    }
}

/// The state of the authority during maintenance.
struct AuthorityStatus {
    /// Whether a new intermediate was created.
    rotated: bool,
    /// Whether one is due, and its provider has failed.
    is_postponed: bool,
    is_emergency: bool,
    /// Identities that still depend on an older authority, if there is one.
    behind: Option<BTreeSet<String>>,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use caxton_ca::{Protection, Terms, authority_folder};
    use caxton_environment::Environment;

    use super::*;
    use crate::{
        ca::restore::tests::open,
        founding::{Founder, found_with},
    };

    const DAY: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn revocation_lists_are_published_although_rotation_fails() {
        let (data, now) = (tempfile::tempdir().unwrap(), Environment::new().now());
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        let (terms, founded) = (Terms::default(), now - 400 * DAY);
        found_with(founder, &[], Protection::Plain, terms, DAY, founded).unwrap();
        let ca = open(data.path(), Vec::new()).await;
        let before = ca.published();
        // Half of the validity of these lists has passed.
        let signed = now - Duration::from_secs(50 * 60);
        let lifetime = Duration::from_secs(60 * 60);
        ca.work(move |folder, _now| Ok(folder.set_list_lifetime(lifetime, signed)?))
            .await
            .unwrap();
        let keys = authority_folder(data.path()).join("keys");
        let away = data.path().join("away");
        fs::rename(&keys, &away).unwrap();
        assert!(ca.maintain().await.is_err(), "no key can be written");
        let published = ca.published();
        assert!(published.rank > before.rank);
        let mut lists = published.bundle.revocations().lists();
        assert!(lists.all(|list| list.half_time() > now));
        fs::rename(&away, &keys).unwrap();
        ca.maintain().await.unwrap();
        assert_eq!(ca.published().bundle.intermediates().len(), 2);
    }
}
