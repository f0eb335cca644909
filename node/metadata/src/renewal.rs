//! Renews a group whose only voter was restored from a backup.
//!
//! The others have changes that this voter lacks, and it gives their revisions to new ones. So the group gets a new history in
//! its id: followers copy all rows again, and learners begin again. Then each node enters what the backup did not contain.
//!
//! SECURITY: `members` first checks that this node leads rightfully. An old copy of a node must not replace what other voters
//! have committed.

use caxton_actors::ports::unix_ms;
use caxton_consensus::Status;
use caxton_mesh::PeerName;

use super::{
    change::{CommitError, Entry, History, is_same_group},
    control_state::{ControlState, Part},
    members::StepError,
    messages::GroupView,
    network::Sender,
    take_part::ask_one,
};

impl ControlState {
    /// A history that begins now. Random bits distinguish those of one moment.
    pub(super) fn next_history(&self) -> History {
        let environment = &self.parts.environment;
        let random = u16::from_le_bytes(environment.bytes());
        ((unix_ms(environment.now()) << 16) | u64::from(random)).to_be_bytes()
    }

    /// Whether another member has a change of this group, or a later history, that this only voter lacks.
    pub(super) fn has_lost_changes(&self, answers: &[(PeerName, GroupView)]) -> bool {
        let reported = self.diverged.of_only_voter().clone();
        self.rows.with(|rows| {
            let is_lost = |(member, group_view): &(PeerName, GroupView)| {
                let mut changes = group_view.last_changes.iter();
                // Since its report, the member may have added so many of this voter's changes that its last ones are all known.
                let is_certain =
                    group_view.group > rows.group() || reported.get(member) == Some(&rows.group());
                is_same_group(&group_view.group, &rows.group())
                    && group_view.group >= rows.group()
                    && changes
                        .any(|(revision, name)| is_certain || !rows.has_change(*revision, name))
            };
            answers.iter().any(is_lost)
        })
    }

    /// Lets all other nodes copy the rows of this leader again. After an error it can be repeated.
    pub(super) async fn renew(&self, part: &Part, status: &Status) -> Result<(), StepError> {
        // Their entries have the numbers of others now. They are invited again, under new ids.
        for learner in &status.learners {
            part.group.remove(*learner).await?;
        }
        let history = self.next_history();
        let renewed = self.propose(part, &Entry::Renew { history }).await;
        renewed.map_err(CommitError::from)?;
        Ok(())
    }

    /// Whether an invited member may have entries that this group has lost. Then it needs a new id.
    ///
    /// Its rows may be a copy of this leader's already. So an id that it had before the invitation, and that the group does not
    /// know (`has_unknown_id`), is evidence too.
    ///
    /// SECURITY: the entries of a group with other voters are valid.
    pub(super) async fn has_lost_entries(
        &self,
        sender: &Sender,
        part: &Part,
        member: &PeerName,
        has_unknown_id: bool,
    ) -> Option<bool> {
        let (group_view, group) = (ask_one(sender, member, part.id).await?, self.group());
        let is_suspect = has_unknown_id || group_view.group != group;
        let is_learner = !group_view.has_other_voters && group_view.leadership.is_none();
        Some(is_suspect && is_learner && is_same_group(&group_view.group, &group))
    }
}
