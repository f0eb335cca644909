//! Answers the calls of other members.

use std::sync::Arc;

use caxton_consensus::VoterId;
use caxton_mesh::{
    Caller, NOT_SERVED, PeerName,
    call::{CallKind, Raw},
};

use super::{
    control_state::ControlState,
    messages::{
        COMMIT, COMPARE, DESCRIBE, ENGINE, EngineRequest, FOLLOW_ROWS, FollowRequest, GROUP_VIEW,
        GroupView, INVITE, IS_COMPLETE, Known, LAST_REVISION, Leadership,
    },
    role::Role,
    voter_row::VoterRow,
};

/// Bytes of a request from a member outside the group, which writes only small rows.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The answer to a request that only members of the group may send.
pub(super) const NOT_A_MEMBER: &str = "the caller is not a known member of the control group";

impl ControlState {
    /// Answers a call of another member.
    ///
    /// # Errors
    /// The text is for the caller. Nothing was executed.
    pub async fn serve(
        &self,
        from: &Caller,
        kind: CallKind,
        bytes: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        let length = bytes.len();
        if length > REQUEST_BYTES_MAX && !self.group_members().contains(&from.name) {
            return Err(format!(
                "the request has {length} bytes; the limit is {REQUEST_BYTES_MAX}"
            ));
        }
        Ok(match kind {
            CallKind::Engine => {
                let EngineRequest {
                    from: voter,
                    to,
                    request,
                } = ENGINE.request(bytes)?;
                ENGINE.answer(Raw(self
                    .serve_engine(&from.name, voter, to, request)
                    .await?))
            }
            CallKind::Describe => {
                DESCRIBE.answer(self.describe(self.voter_file().map(|file| file.id)))
            }
            CallKind::Invite => {
                INVITE.answer(self.serve_invitation(from, INVITE.request(bytes)?).await?)
            }
            CallKind::GroupView => GROUP_VIEW.answer(self.group_view(GROUP_VIEW.request(bytes)?)),
            CallKind::IsComplete => IS_COMPLETE.answer(self.leads_complete_group().await),
            CallKind::Compare => {
                COMPARE.answer(self.compare(&from.name, &COMPARE.request(bytes)?).await)
            }
            CallKind::Commit => {
                COMMIT.answer(self.serve_commit(from, COMMIT.request(bytes)?).await)
            }
            CallKind::FollowRows => {
                let FollowRequest { position, leader } = FOLLOW_ROWS.request(bytes)?;
                FOLLOW_ROWS.answer(self.news_after(&position, leader).await?)
            }
            CallKind::LastRevision => LAST_REVISION.answer(self.confirmed_revision().await),
            _ => return Err(NOT_SERVED.to_owned()),
        })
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

    fn group_view(&self, voter: VoterId) -> GroupView {
        let leadership = self.leadership().map(|leading| {
            let status = &leading.status;
            let follower = status.followers.get(&voter);
            Leadership {
                rank: leading.rank(),
                voter: if status.has_member(voter) {
                    Known::Member
                } else if leading.part.group.has_removed(voter) || self.is_former_voter(voter) {
                    Known::Removed
                } else {
                    Known::Never
                },
                acknowledged: follower.and_then(|one| one.position).unwrap_or(0),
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
