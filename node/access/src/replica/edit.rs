//! Commits edits of the access state, on the node that leads the control group.

use std::time::Duration;

use aws_lc_rs::hmac;
use caxton_actors::ports::unix_ms;
use caxton_metadata::{ACCESS_KEY, Change, CommitError, Role};
use tokio::{sync::MutexGuard, time::timeout};

use super::{
    AccessReplica, Held,
    rows::{Writes, Written},
    stored::{HEAD, Stamp, tag_key},
};
use crate::{
    service::ChangeAccessError,
    state::{Access, DELETION_KEPT_MS},
};

/// How long an edit waits for a leader: an election takes up to 2.5 s.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Deletions that are forgotten at once.
const FORGOTTEN_MAX: usize = 5_000;

/// One time that this node leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership {
    /// The id of the control group with its history, and its term.
    of: ([u8; 16], u64),
    /// For [`Stamp::term`].
    term: u64,
}

/// A copy of the committed state to edit. No other edit begins while it exists.
pub(crate) struct Draft<'a> {
    pub(crate) access: Access,
    replica: &'a AccessReplica,
    pub(super) held: MutexGuard<'a, Held>,
}

/// The transaction of an edit that is within the limits.
pub(crate) struct Checked(Writes, Stamp);

impl Checked {
    pub(crate) const fn epoch(&self) -> u64 {
        self.1.epoch
    }
}

impl Draft<'_> {
    /// `None` if nothing was edited.
    pub(crate) fn check(&mut self) -> Result<Option<Checked>, ChangeAccessError> {
        self.access.settle_names()?;
        let edited = self.access.edited(&self.held.rows.committed).into_iter();
        let rows: Vec<Written> = edited.map(|row| (row, None)).collect();
        let Some(checked) = self.unlimited(&rows)? else {
            return Ok(None);
        };
        (self.held.rows).check_room(&rows, &checked.0, &self.access)?;
        Ok(Some(checked))
    }

    /// The transaction of these rows, whatever their size.
    pub(super) fn unlimited(&mut self, rows: &[Written]) -> Result<Option<Checked>, CommitError> {
        if rows.is_empty() {
            return Ok(None);
        }
        let (stamp, key) = (self.next_stamp()?, self.replica.key()?);
        Ok(Some(Checked(
            self.held.rows.writes(rows, stamp, &key),
            stamp,
        )))
    }

    fn next_stamp(&mut self) -> Result<Stamp, CommitError> {
        let AccessReplica {
            control,
            environment,
            ..
        } = self.replica;
        let of = (
            control.group(),
            self.replica.leads().ok_or(CommitError::Unavailable)?,
        );
        self.held.leadership.take_if(|known| known.of != of);
        let leadership = self.held.leadership.get_or_insert_with(|| Leadership {
            of,
            term: u64::from_le_bytes(environment.bytes()),
        });
        let term = leadership.term;
        let epoch = unix_ms(environment.now()).max(self.held.rows.committed.epoch + 1);
        Ok(Stamp { term, epoch })
    }

    /// Returns once the edit is committed, and this replica has it.
    pub(crate) async fn commit(
        mut self,
        Checked(writes, stamp): Checked,
    ) -> Result<Stamp, ChangeAccessError> {
        self.replica.commit(&mut self.held, writes).await?;
        Ok(stamp)
    }
}

impl AccessReplica {
    /// The term of the control group in which this node leads.
    pub(super) fn leads(&self) -> Option<u64> {
        match *self.control.role().borrow() {
            Role::Leader { term } => Some(term),
            Role::Follower { .. } => None,
        }
    }

    pub(super) fn key(&self) -> Result<hmac::Key, CommitError> {
        let row = self
            .control
            .get(ACCESS_KEY)
            .ok_or(CommitError::Unavailable)?;
        Ok(tag_key(&row.bytes))
    }

    /// Begins an edit.
    ///
    /// # Errors
    /// Another node leads, or none does.
    pub(crate) async fn draft(&self) -> Result<Draft<'_>, ChangeAccessError> {
        let mut role = self.control.role();
        let known = role.wait_for(|role| *role != Role::Follower { leader: None });
        let known = timeout(LEADER_TIMEOUT, known).await;
        match known.ok().and_then(Result::ok).map(|role| role.clone()) {
            Some(Role::Leader { .. }) => {}
            Some(Role::Follower { .. }) => return Err(ChangeAccessError::Elsewhere),
            None => return Err(CommitError::Unavailable.into()),
        }
        let mut held = self.held.lock().await;
        if held.is_commit_open {
            // Whatever was proposed before has taken effect after this, or never will.
            self.control.commit_here(Change::default()).await?;
            held.is_commit_open = false;
        }
        self.read(&mut held)?;
        if held.rows.timeline.is_none() {
            self.migrate(&mut held).await?;
        }
        Ok(Draft {
            access: held.rows.committed.clone(),
            replica: self,
            held,
        })
    }

    /// Commits rows, unless the access state has changed since this replica has read it.
    async fn commit(&self, held: &mut Held, writes: Writes) -> Result<(), ChangeAccessError> {
        let since = (held.rows.timeline.as_ref()).map_or(0, |_| held.cursor.revision());
        let conditions = vec![(HEAD.to_owned(), since)];
        held.is_commit_open = true;
        self.control
            .commit_here(Change { conditions, writes })
            .await?;
        held.is_commit_open = false;
        self.read(held)
    }

    /// Writes the first rows: those of Caxton 0.1, or none.
    pub(super) async fn migrate(&self, held: &mut Held) -> Result<(), ChangeAccessError> {
        let mut access = held.former.clone().unwrap_or_default();
        let secret = (self.first_key)(&self.control);
        let secret = secret.unwrap_or_else(|| self.environment.bytes());
        // INVARIANT: each copy of a cluster migrates under the same term, so that an earlier one lacks the rows of a later one.
        let stamp = Stamp {
            term: 0,
            epoch: access.epoch,
        };
        let edited = access.edited(&Access::default()).into_iter();
        let rows: Vec<Written> = edited.map(|row| (row, None)).collect();
        let mut writes = held.rows.writes(&rows, stamp, &tag_key(&secret));
        writes.push((ACCESS_KEY.to_owned(), Some(secret.to_vec())));
        writes.push((super::FIRST_ROW.to_owned(), None));
        self.commit(held, writes).await
    }

    /// Removes the records of old deletions, if this node leads.
    pub(super) async fn forget_deletions(&self) {
        if self.leads().is_none() {
            return;
        }
        let mut held = self.held.lock().await;
        // By the last change too, because the clock may be wrong.
        let now = unix_ms(self.environment.now()).min(held.rows.committed.epoch);
        let old = held
            .rows
            .old_deletions(now.saturating_sub(DELETION_KEPT_MS));
        let writes: Writes = old.take(FORGOTTEN_MAX).collect();
        if !writes.is_empty()
            && let Err(error) = self.commit(&mut held, writes).await
        {
            tracing::debug!(%error, "old records of deletions are kept for now");
        }
    }
}
