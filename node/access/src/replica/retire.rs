//! The one edit that a member asks the leader for: an agent is deleted by the node that runs it, and the rows that name the agent
//! must note that first. The edit only takes access away, so any member may ask.

use std::time::Duration;

use caxton_capabilities::{Address, AgentId};
use caxton_mesh::call::{Call, CallKind};
use caxton_metadata::{CommitError, Role};

use super::AccessReplica;
use crate::service::ChangeAccessError;

/// The agent's address, and its id as text.
pub(super) const RETIRE: Call<(Address, String), ()> = Call::new(CallKind::RetireAgent);
/// For a commit, and the confirmations of the members.
const TIMEOUT: Duration = Duration::from_secs(10);

impl AccessReplica {
    /// Returns once the reachable members decide by the edit. Repeating it changes nothing.
    pub(crate) async fn retire_agent(
        &self,
        agent: &Address,
        id: AgentId,
    ) -> Result<(), ChangeAccessError> {
        match self.retire_here(agent, id).await {
            Err(ChangeAccessError::Elsewhere) => {}
            result => return result,
        }
        let role = self.control.role().borrow().clone();
        let Role::Follower {
            leader: Some(leader),
        } = role
        else {
            return Err(CommitError::Unavailable.into());
        };
        let request = (agent.clone(), id.to_string());
        let answer = self.control.call(&leader, RETIRE, request, TIMEOUT).await;
        answer.map_err(|error| {
            tracing::warn!(%agent, %error, "the leader has not noted the deletion of an agent");
            CommitError::Unknown.into()
        })
    }

    pub(super) async fn retire_here(
        &self,
        agent: &Address,
        id: AgentId,
    ) -> Result<(), ChangeAccessError> {
        let mut draft = self.draft().await?;
        draft.access.retire_agent(agent, id);
        match draft.check()? {
            Some(checked) => {
                draft.commit(checked).await?;
            }
            None => drop(draft),
        }
        let _others_follow = self.confirm().await;
        Ok(())
    }
}
