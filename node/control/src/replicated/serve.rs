//! Answers the calls of other members.

use std::sync::Arc;

use caxton_consensus::VoterId;
use caxton_mesh::{Caller, PeerName};

use super::{
    control_state::ControlState,
    messages::{
        COMMIT, CONSENSUS, ConsensusRequest, FOLLOW, GroupView, Known, Leadership, encode, read,
    },
    role::Role,
    voter_row::VoterRow,
};

/// Bytes of a request from a member of the group: the engine sends up to 8 MiB.
const GROUP_REQUEST_BYTES_MAX: usize = 9 << 20;
/// Bytes of a request from another member, which writes only small rows.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The answer to a request that only members of the group may send.
pub(super) const NOT_A_MEMBER: &str = "the caller is not a known member of the control group";

impl ControlState {
    /// Answers a call of another member: [`CONSENSUS`], [`COMMIT`] or [`FOLLOW`].
    ///
    /// # Errors
    /// The text is for the caller. Nothing was executed.
    pub async fn serve(&self, from: &Caller, kind: u16, body: Vec<u8>) -> Result<Vec<u8>, String> {
        if kind == FOLLOW {
            return self.serve_follow(&body).await;
        }
        let bytes_max = if self.group_members().contains(&from.name) {
            GROUP_REQUEST_BYTES_MAX
        } else {
            REQUEST_BYTES_MAX
        };
        let Some(request) = self.inbox.take(&from.name, body, bytes_max)? else {
            return Ok(Vec::new());
        };
        match kind {
            COMMIT => self.serve_commit(from, &request).await,
            CONSENSUS => self.serve_consensus(from, &request).await,
            _ => Err("no such call".to_owned()),
        }
    }

    async fn serve_consensus(&self, from: &Caller, request: &[u8]) -> Result<Vec<u8>, String> {
        match read(request)? {
            ConsensusRequest::Engine {
                from: voter,
                to,
                request,
            } => self.serve_engine(&from.name, voter, to, request).await,
            ConsensusRequest::Describe => {
                encode(&self.describe(self.voter_file().map(|file| file.id)))
            }
            ConsensusRequest::Invite { void } => encode(&self.serve_invitation(from, void).await?),
            ConsensusRequest::GroupView { voter } => encode(&self.standing(voter)),
            ConsensusRequest::IsComplete => encode(&self.leads_complete_group().await),
            ConsensusRequest::Compare(last) => encode(&self.compare(&from.name, &last).await),
        }
    }

    async fn serve_engine(
        &self,
        caller: &PeerName,
        voter: VoterId,
        to: VoterId,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        // SECURITY: the certificate proves the name, and the rows prove that the id is that node's.
        if self.name_of(voter).as_ref() != Some(caller) {
            return Err(NOT_A_MEMBER.to_owned());
        }
        let part = self.part.borrow().clone();
        let part = part.filter(|part| part.id == to);
        let part = part.ok_or("this node does not have this id in the control group")?;
        // SECURITY: the only voter gets no requests. Whoever sends one knows a larger group, and this disk was restored.
        let is_leading_alone = self.is_only_voter() && part.group.status().borrow().leads;
        if is_leading_alone && !self.is_learner(voter) {
            return Err("this node leads a group of its own".to_owned());
        }
        let answer = part.group.receive(voter, request).await;
        if part.group.status().borrow().leader == Some(voter) {
            self.note_heartbeat();
        }
        Ok(answer)
    }

    fn is_learner(&self, voter: VoterId) -> bool {
        let part = self.part.borrow();
        let status = part.as_ref().map(|part| part.group.status());
        status.is_some_and(|status| status.borrow().learners.contains(&voter))
    }

    fn standing(&self, voter: VoterId) -> GroupView {
        let leadership = self.leadership().map(|leading| {
            let status = &leading.status;
            let is_member = status.voters.contains(&voter) || status.learners.contains(&voter);
            Leadership {
                rank: leading.rank(),
                voter: if is_member {
                    Known::Member
                } else if leading.part.group.has_removed(voter) {
                    Known::Removed
                } else {
                    Known::Never
                },
                acknowledged: status.positions.get(&voter).copied().flatten().unwrap_or(0),
            }
        });
        GroupView {
            group: self.rows.with(|rows| rows.group()),
            leader: self.known_leader(),
            has_other_voters: self.has_other_voters(voter),
            leadership,
            last_changes: self.last_changes(voter),
        }
    }

    /// The last changes of a group with this only voter.
    ///
    /// SECURITY: if there are others, the changes that they have committed are valid, and the one that asks must not replace
    /// them.
    fn last_changes(&self, voter: VoterId) -> Vec<(u64, Arc<str>)> {
        self.rows.with(|rows| {
            let mut members = VoterRow::all(rows).into_iter();
            if members.all(|(id, row)| id == voter || *row.name == *self.parts.name) {
                rows.last_changes()
            } else {
                Vec::new()
            }
        })
    }

    /// Whether this node votes in a group with others than `voter`, or did before its last start.
    fn has_other_voters(&self, voter: VoterId) -> bool {
        let part = self.part.borrow().clone();
        match part {
            Some(part) => {
                let status = part.group.status();
                let status = status.borrow();
                status.voters.iter().any(|id| *id != voter)
            }
            None => {
                let file = self.voter_file();
                file.is_some_and(|file| file.has_others && !file.is_blank)
            }
        }
    }

    /// The name of the leader, as far as this node knows.
    pub(super) fn known_leader(&self) -> Option<String> {
        match &*self.role().borrow() {
            Role::Leader { .. } => Some(self.parts.name.to_string()),
            Role::Follower { leader } => leader.as_ref().map(ToString::to_string),
        }
    }
}
