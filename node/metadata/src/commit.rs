//! Commits transactions from any node. The leader writes them into the group's log; other nodes send them to it.

use std::time::Duration;

use caxton_consensus::{ProposeError, VoterId};
use caxton_mesh::{Caller, PeerName};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::{
    change::{Applied, Change, CommitError, Entry, split},
    control_state::{ControlState, Part},
    messages::{COMMIT, CommitAnswer},
    permission::{ACCESS, is_outdated, outdated_agent, permit},
    role::Role,
    rows::OTHER_BYTES_MAX,
    voter_row::VoterRow,
};

/// How long a transaction waits for a leader: an election takes up to 2.5 s.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time before the next attempt when the leader is not known, or not yet ready.
const RETRY: Duration = Duration::from_millis(50);
/// How long the leader may take; the group gives up a transaction after 10 s.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a committed transaction may take until this node has it.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader checks a member's transaction again after the rows have changed meanwhile.
const CHECKS_MAX: usize = 16;

/// Why an entry was not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProposalError {
    /// This node does not lead. Nothing was changed.
    NotLeader,
    Failed(CommitError),
}

impl From<ProposalError> for CommitError {
    fn from(error: ProposalError) -> Self {
        match error {
            ProposalError::NotLeader => Self::Unavailable,
            ProposalError::Failed(error) => error,
        }
    }
}

impl From<ProposeError> for ProposalError {
    fn from(error: ProposeError) -> Self {
        match error {
            // The group of this node can end while another node leads.
            ProposeError::NotLeader { .. } | ProposeError::Stopped => Self::NotLeader,
            ProposeError::Unavailable => Self::Failed(CommitError::Unknown),
            ProposeError::TooLarge(_) => Self::Failed(CommitError::TooLarge),
        }
    }
}

impl ControlState {
    /// Commits a transaction from any node. Returns its revision once it is committed and applied here.
    ///
    /// Without a leader it waits up to 5 s.
    ///
    /// # Errors
    /// Only after [`CommitError::Unknown`] the transaction may be committed.
    ///
    /// # Cancel safety
    /// A cancelled transaction has an unknown outcome.
    pub fn commit(&self, change: Change) -> BoxFuture<'_, Result<u64, CommitError>> {
        Box::pin(async move {
            change.check()?;
            let deadline = Instant::now() + LEADER_TIMEOUT;
            loop {
                if self.stop.is_cancelled() {
                    return Err(CommitError::Stopping);
                }
                let role = self.role().borrow().clone();
                match role {
                    Role::Leader { .. } => {
                        let part = self.part.borrow().clone();
                        if let Some(part) = part {
                            match self.propose(&part, &Entry::Change(change.clone())).await {
                                Err(ProposalError::NotLeader) => {}
                                Err(ProposalError::Failed(error)) => return Err(error),
                                Ok(revision) => return Ok(revision),
                            }
                        }
                    }
                    Role::Follower {
                        leader: Some(leader),
                    } => match self.forward(&leader, &change).await {
                        Some(Ok(revision)) => return self.applied(revision).await,
                        Some(Err(error)) => return Err(error),
                        None => {}
                    },
                    Role::Follower { leader: None } => {}
                }
                if Instant::now() >= deadline {
                    return Err(CommitError::Unavailable);
                }
                // Another leader ends the pause.
                let mut role = self.role();
                let _changed_or_not = timeout(RETRY, role.changed()).await;
            }
        })
    }

    /// As [`Self::commit`], for rows that only the leader may write.
    pub async fn commit_here(&self, change: Change) -> Result<u64, CommitError> {
        change.check()?;
        let leading = self.leadership().ok_or(CommitError::Unavailable)?;
        Ok(self.propose(&leading.part, &Entry::Change(change)).await?)
    }

    /// Sends a transaction to the leader. `None`: it was not executed, and another node may lead.
    async fn forward(
        &self,
        leader: &PeerName,
        change: &Change,
    ) -> Option<Result<u64, CommitError>> {
        let sender = self.sender.borrow().clone()?;
        let answer = match sender
            .call(leader, COMMIT, change.clone(), COMMIT_TIMEOUT)
            .await
        {
            Ok(answer) => answer,
            Err(failed) if failed.may_have_arrived() => return Some(Err(CommitError::Unknown)),
            Err(failed) => {
                tracing::debug!(error = %failed, peer = &**leader, "the leader cannot be reached");
                return None;
            }
        };
        match answer {
            CommitAnswer::Committed(revision) => Some(Ok(revision)),
            CommitAnswer::Elsewhere(other) => {
                let other = other.map(PeerName::from);
                let other = other.filter(|other| *other != self.parts.name);
                if other.is_some() && !self.is_in_touch() {
                    self.followed_leader.send_replace(other);
                }
                None
            }
            CommitAnswer::Failed(error) => Some(Err(error)),
        }
    }

    /// Waits until this node has a committed revision.
    async fn applied(&self, revision: u64) -> Result<u64, CommitError> {
        let mut applied = self.revision();
        let reached = applied.wait_for(|applied| *applied >= revision);
        match timeout(APPLIED_TIMEOUT, reached).await {
            Ok(Ok(_)) => Ok(revision),
            // A caller that reads now would see the rows before its transaction.
            Ok(Err(_)) | Err(_) => Err(CommitError::Unknown),
        }
    }

    /// Commits an entry on the leader. Returns its revision once it is applied here.
    pub(super) async fn propose(&self, part: &Part, entry: &Entry) -> Result<u64, ProposalError> {
        let too_large = ProposalError::Failed(CommitError::TooLarge);
        if let Entry::Change(change) = entry {
            let is_growing = (change.writes.iter())
                .any(|(name, bytes)| bytes.is_some() && !name.starts_with(ACCESS));
            let size = self.rows.with(|rows| rows.size()) + change.size();
            if is_growing && size > OTHER_BYTES_MAX {
                return Err(too_large);
            }
        }
        let transaction = u64::from_le_bytes(self.parts.environment.bytes());
        let encoded = entry.encode();
        let encoded = encoded.and_then(|entry| split(transaction, entry));
        let mut entries = encoded.map_err(|_never| too_large.clone())?;
        let last = entries.pop().ok_or(too_large)?;
        // Two transactions in parts at once would mix.
        let only_one = if entries.is_empty() {
            None
        } else {
            Some(self.writing_parts.lock().await)
        };
        for part_of_entry in entries {
            // Nothing is changed before the last part.
            part.group
                .propose(part_of_entry)
                .await
                .map_err(|error| match error {
                    ProposeError::Unavailable => ProposalError::Failed(CommitError::Unavailable),
                    other => other.into(),
                })?;
        }
        let proposed = part.group.propose(last).await?;
        match Applied::decode(&proposed.result) {
            // Another leader has written between the parts. Nothing was changed.
            Applied::Unreadable if only_one.is_some() => Err(ProposalError::NotLeader),
            Applied::Done(revision) => Ok(revision),
            Applied::Conflict(name) => Err(ProposalError::Failed(CommitError::Conflict(name))),
            Applied::Unreadable => Err(ProposalError::Failed(CommitError::Refused(
                "the entry is malformed".to_owned(),
            ))),
        }
    }

    /// Enters a member of the group, so that other nodes accept its requests.
    pub(super) async fn write_voter(
        &self,
        part: &Part,
        id: VoterId,
        voter: &VoterRow,
    ) -> Result<(), CommitError> {
        if self.rows.with(|rows| VoterRow::find(rows, id)).as_ref() == Some(voter) {
            return Ok(());
        }
        let change = Change {
            conditions: Vec::new(),
            writes: vec![(VoterRow::row_name(id), Some(voter.encode()))],
        };
        self.propose(part, &Entry::Change(change)).await?;
        Ok(())
    }

    /// Answers [`COMMIT`]: commits the transaction of another member, if it may write these rows.
    pub(super) async fn serve_commit(&self, from: &Caller, change: Change) -> CommitAnswer {
        match self.commit_for(&from.name, change).await {
            Ok(revision) => CommitAnswer::Committed(revision),
            Err(ProposalError::NotLeader) => {
                let leader = match &*self.role().borrow() {
                    Role::Follower { leader } => leader.as_ref().map(ToString::to_string),
                    Role::Leader { .. } => None,
                };
                CommitAnswer::Elsewhere(leader)
            }
            Err(ProposalError::Failed(error)) => CommitAnswer::Failed(error),
        }
    }

    async fn commit_for(&self, author: &PeerName, change: Change) -> Result<u64, ProposalError> {
        change.check().map_err(ProposalError::Failed)?;
        let deadline = Instant::now() + LEADER_TIMEOUT;
        for _ in 0..CHECKS_MAX {
            let leading = self.leadership().ok_or(ProposalError::NotLeader)?;
            let permitted = self.rows.with(|rows| {
                permit(rows, author, &change)
                    .map_err(|reason| (reason, outdated_agent(rows, author, &change)))
            });
            let grounds = permitted.map_err(|(reason, outdated)| {
                if let Some(name) = outdated {
                    return ProposalError::Failed(CommitError::Conflict(name));
                }
                tracing::warn!(
                    peer = &**author,
                    reason,
                    "a transaction of another member was refused"
                );
                ProposalError::Failed(CommitError::Refused(reason))
            })?;
            let mut checked = change.clone();
            checked.conditions.extend(grounds.iter().cloned());
            match self.propose(&leading.part, &Entry::Change(checked)).await {
                // SECURITY: a row on which the permission depends has changed since. The permission is evaluated again.
                Err(ProposalError::Failed(CommitError::Conflict(name)))
                    if grounds.iter().any(|(ground, _)| *ground == name)
                        && !self.rows.with(|rows| is_outdated(rows, &change, &name))
                        && Instant::now() < deadline => {}
                other => return other,
            }
        }
        Err(ProposalError::Failed(CommitError::Unavailable))
    }
}
