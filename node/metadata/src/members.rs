//! The leader keeps the members of the control group: `candidates` asks them, `voters` decides, and this file carries out each
//! step.

use std::{sync::Arc, time::Duration};

use caxton_consensus::{MembershipError, Status, VoterId};
use caxton_environment::disk::is_disk_full;
use caxton_mesh::{PeerName, membership::View};
use futures_util::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};

use super::{
    candidates::{Remembered, describe},
    change::{Change, CommitError, Entry, is_same_group},
    control_state::{ControlState, Part},
    follow::{ASKED_AT_ONCE, reachable},
    messages::{Description, GroupView, INVITE},
    network::Sender,
    permission::members,
    role::{Leading, Role},
    take_part::ask_one,
    voter_file::VoterFile,
    voter_row::VoterRow,
    voters::{Candidate, Contact, Step},
};

/// Time between two checks in a cluster. Joining and removed members cause one at once.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Time after a step that failed.
const RETRY: Duration = Duration::from_secs(5);
/// Gossip changes the view several times in a row.
const SETTLE: Duration = Duration::from_millis(500);
/// How long an invited member may take to answer: it opens files first.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(15);

/// A step was not taken. It is repeated.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("node `{0}` does not answer: {1}")]
    Invite(PeerName, String),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error("cannot write the file of this node's part: {0}")]
    File(String),
}

impl ControlState {
    /// Keeps the members of the group while this node leads. A node without others sleeps.
    pub(super) async fn keep_members(self: Arc<Self>) {
        let Some(sender) = self.connected().await else {
            return;
        };
        let Some(mut view) = sender.view() else {
            return;
        };
        let (mut role, mut remembered) = (self.role(), Remembered::default());
        loop {
            let leads = role.wait_for(|role| matches!(role, Role::Leader { .. }));
            if leads.await.is_err() {
                return;
            }
            let now = Arc::clone(&view.borrow_and_update());
            let pause = self.check_members(&sender, &now, &mut remembered).await;
            let Some(pause) = pause else {
                if view.changed().await.is_err() {
                    return;
                }
                continue;
            };
            sleep(SETTLE.min(pause)).await;
            tokio::select! {
                changed = timeout(pause, view.changed()) => if matches!(changed, Ok(Err(_))) {
                    return;
                },
                () = self.diverged.reported.notified() => {}
            }
        }
    }

    /// Takes one step if one is needed. Returns the time until the next check; `None` on a single node.
    async fn check_members(
        &self,
        sender: &Sender,
        view: &View,
        remembered: &mut Remembered,
    ) -> Option<Duration> {
        let Some(leading) = self.leadership() else {
            return Some(RETRY);
        };
        let Leading { part, status } = &leading;
        let is_alone = status.voters.len() + status.learners.len() <= 1;
        if is_alone && reachable(view, &self.parts.name).is_empty() {
            return None;
        }
        if status.voters.len() == 1 {
            let answers = self.ask_others(sender, view, part.id).await;
            if !self.is_rightful(&answers, &leading).await {
                return Some(RETRY);
            }
            if !remembered.has_renewed && self.has_lost_changes(&answers) {
                tracing::warn!(
                    "this node was restored from a backup: the other nodes copy the replicated state again, and enter what is missing in it"
                );
                let renewed = self.renew(part, status).await;
                remembered.has_renewed = renewed.is_ok();
                if let Err(error) = renewed {
                    tracing::warn!(%error, "the other nodes cannot copy the rows of this restored node yet");
                }
                return Some(RETRY);
            }
        }
        // Before any step: a removed voter can refuse invitations until its row is deleted.
        if let Err(error) = self
            .delete_voters(part, |id| part.group.has_removed(id))
            .await
        {
            tracing::warn!(%error, "rows of the control group's members cannot be written");
        }
        // Without a readable cluster state, no node is removed or invited.
        let Some((names, _)) = self.rows.with(members) else {
            return Some(CHECK_EVERY);
        };
        let situation = self
            .situation(sender, view, &leading, &names, remembered)
            .await;
        let Some(step) = situation.next_step() else {
            // Only now, so that a removed voter is replaced before the next one is removed.
            match self.repair_diverged(&leading, remembered).await {
                Ok(false) => {}
                Ok(true) => return Some(Duration::ZERO),
                Err(error) => {
                    tracing::warn!(%error, "the rows of a member cannot be replaced now");
                    return Some(RETRY);
                }
            }
            let tidied = self.tidy(part, status, &situation.candidates).await;
            if let Err(error) = tidied {
                tracing::warn!(%error, "rows of the control group's members cannot be written");
            }
            return Some(CHECK_EVERY);
        };
        self.log_step(&step);
        remembered.described.clear();
        match self.take_step(sender, part, step).await {
            Ok(()) => Some(Duration::ZERO),
            Err(error) => {
                tracing::warn!(%error, "the members of the control group cannot be changed now");
                Some(RETRY)
            }
        }
    }

    /// What the other members know of this only voter.
    async fn ask_others(
        &self,
        sender: &Sender,
        view: &View,
        voter: VoterId,
    ) -> Vec<(PeerName, GroupView)> {
        let asked = reachable(view, &self.parts.name).into_iter();
        let asked: Vec<PeerName> = asked.cloned().collect();
        let calls = asked.into_iter().map(|member| {
            let sender = sender.clone();
            async move {
                let group_view = ask_one(&sender, &member, voter).await?;
                Some((member, group_view))
            }
        });
        let answers = stream::iter(calls).buffer_unordered(ASKED_AT_ONCE);
        answers.filter_map(std::future::ready).collect().await
    }

    /// Whether this only voter leads the group rightfully. Its disk may have been restored from a time before the group had
    /// other members; then it begins again, and what it wrote alone is void.
    async fn is_rightful(&self, answers: &[(PeerName, GroupView)], leading: &Leading) -> bool {
        let group = self.rows.with(|rows| rows.group());
        let own_cluster = self.rows.with(members).map(|(names, _)| names);
        let own_cluster = own_cluster.unwrap_or_default();
        // The leader of the cluster has all its members in the cluster state. So a leader that is not there belongs to a
        // cluster that this node joined later.
        let is_foreign = |(name, group_view): &(PeerName, GroupView)| {
            group_view.leadership.is_some()
                && !is_same_group(&group_view.group, &group)
                && !own_cluster.iter().any(|member| **member == **name)
        };
        if answers.iter().any(is_foreign) {
            tracing::info!("this node has joined a cluster, and leaves its own control group");
            self.begin_again().await;
            return false;
        }
        let mut others = answers
            .iter()
            .filter(|(_, group_view)| is_same_group(&group_view.group, &group));
        let leaders = others
            .clone()
            .filter_map(|(name, group_view)| Some((name, group_view.leadership?)));
        let Some((leader, other)) = leaders.max_by_key(|(_, leadership)| leadership.rank) else {
            // SECURITY: a larger group elects its leader at the moment. If this node added one of its voters, it would
            // replace entries that the group has committed.
            return !others.any(|(_, group_view)| group_view.has_other_voters);
        };
        let follows = |(_, group_view): &&(PeerName, GroupView)| {
            group_view.leader.as_deref() == Some(&**leader)
        };
        let followers = answers.iter().filter(follows).count();
        // INVARIANT: of two leaders, at most the one with the lower rank begins again.
        if other.rank < leading.rank() || followers * 2 <= answers.len() {
            tracing::error!(
                peer = &**leader,
                "two nodes lead the control group, and one of them has a restored disk: stop that node and remove it from the cluster"
            );
            return false;
        }
        tracing::error!(
            peer = &**leader,
            "this node's disk was restored from a backup: the control group has another leader, and this node follows it"
        );
        self.begin_again().await;
        false
    }

    /// Ends this node's part and forgets all rows. The node follows the members of the group then, until it is invited.
    async fn begin_again(&self) {
        let _only = self.changing_part.lock().await;
        if let Err(error) = self.end().await {
            tracing::error!(%error, "this node's part in the control group cannot be ended");
        }
        self.rows.clear();
        self.write_copy().await;
    }

    /// Whether this node's disk has space, the other members confirm its clock, and its key provider works. The CA needs all three.
    pub(super) fn is_sound(&self) -> bool {
        let environment = &self.parts.environment;
        environment.clock_disagreement().is_none()
            && !is_disk_full(&self.parts.folder)
            && !self
                .lacks_provider
                .load(std::sync::atomic::Ordering::Acquire)
    }

    fn log_step(&self, step: &Step) {
        let known = |id: &VoterId| {
            let name = self.name_of(*id);
            name.map_or_else(|| format!("{:016x}", id.0), |name| name.to_string())
        };
        let (member, change) = match step {
            Step::AddVoter(name) => (name.clone(), "gets a vote"),
            Step::AddLearner(name) => (name.clone(), "gets a copy"),
            Step::Remove(id) => (known(id), "is removed"),
            Step::HandOver(id) => (
                known(id),
                "leads from now on, because this node cannot act as the CA",
            ),
        };
        tracing::info!(member, change, "the control group changes");
    }

    async fn take_step(&self, sender: &Sender, part: &Part, step: Step) -> Result<(), StepError> {
        match step {
            Step::AddVoter(name) => self.add(sender, part, &name.into(), true).await,
            Step::AddLearner(name) => self.add(sender, part, &name.into(), false).await,
            Step::Remove(id) => {
                part.group.remove(id).await?;
                Ok(self.delete_voters(part, |other| other == id).await?)
            }
            Step::HandOver(id) => Ok(part.group.hand_over(id).await?),
        }
    }

    async fn add(
        &self,
        sender: &Sender,
        part: &Part,
        name: &PeerName,
        is_voter: bool,
    ) -> Result<(), StepError> {
        let silent = || StepError::Invite(Arc::clone(name), "its state is unknown".to_owned());
        let earlier = describe(sender, name).await.ok_or_else(silent)?.id;
        let unknown = earlier.filter(|id| !part.group.status().borrow().has_member(*id));
        let mut void = None;
        loop {
            let described = invite(sender, name, void).await;
            let described =
                described.map_err(|reason| StepError::Invite(Arc::clone(name), reason))?;
            let Some(id) = described.id else {
                let reason = "the answer has no id".to_owned();
                return Err(StepError::Invite(Arc::clone(name), reason));
            };
            let has_lost_entries = self.has_lost_entries(sender, part, name, unknown == Some(id));
            if void.is_none() && has_lost_entries.await.ok_or_else(silent)? {
                void = Some(id);
                continue;
            }
            let row = VoterRow {
                name: name.to_string(),
                can_sign: described.can_sign,
            };
            // Other members accept requests only of nodes with a row.
            self.write_voter(part, id, &row).await?;
            if is_voter {
                // After a restart, this node finds the others by its copy.
                self.write_copy().await;
                self.note_others(true)?;
            }
            let added = if is_voter {
                part.group.add(id).await
            } else {
                part.group.add_learner(id).await
            };
            match added {
                // The node was a member before, and begins again.
                Err(MembershipError::Removed(removed)) if void.is_none() => void = Some(removed),
                added => return Ok(added?),
            }
        }
    }

    /// Notes on the disk whether the group has other voters, which this node asks after its next start.
    fn note_others(&self, has_others: bool) -> Result<(), StepError> {
        let Some(file) = self.voter_file() else {
            return Ok(());
        };
        let noted = self.keep_voter(VoterFile { has_others, ..file });
        noted.map_err(|error| StepError::File(error.to_string()))
    }

    /// Writes what a finished change of the members left to do.
    async fn tidy(
        &self,
        part: &Part,
        status: &Status,
        candidates: &[Candidate],
    ) -> Result<(), StepError> {
        self.note_others(status.voters.len() > 1)?;
        for one in candidates {
            let id = one.id.filter(|id| status.has_member(*id));
            // A node can get the CA's passphrase, or lose it, with each restart.
            if let Some(id) = id.filter(|_| one.contact == Contact::Reachable) {
                let row = VoterRow {
                    name: one.name.clone(),
                    can_sign: one.can_sign,
                };
                self.write_voter(part, id, &row).await?;
            }
        }
        Ok(self
            .delete_voters(part, |id| !status.has_member(id))
            .await?)
    }

    /// Deletes the rows of the voters that `is_deleted` selects.
    pub(super) async fn delete_voters(
        &self,
        part: &Part,
        is_deleted: impl Fn(VoterId) -> bool + Send,
    ) -> Result<(), CommitError> {
        let ids = self.rows.with(VoterRow::all).into_keys();
        let ids = ids.filter(|id| is_deleted(*id));
        let change = Change {
            conditions: Vec::new(),
            writes: ids.map(|id| (VoterRow::row_name(id), None)).collect(),
        };
        if !change.writes.is_empty() {
            self.propose(part, &Entry::Change(change)).await?;
        }
        Ok(())
    }
}

async fn invite(
    sender: &Sender,
    member: &PeerName,
    void: Option<VoterId>,
) -> Result<Description, String> {
    let answer = sender.call(member, INVITE, void, INVITATION_TIMEOUT).await;
    answer.map_err(|error| error.to_string())
}
