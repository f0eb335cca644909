//! This node's part in the control group: when it begins, ends, and may vote again after a start.
//!
//! SECURITY: a disk that was emptied or restored from a backup has forgotten entries and votes that others rely on. With its
//! vote, a node without these entries could lead, and they would be lost. So a voter of a larger group asks the others before
//! it takes part after a start. If its log is behind what it acknowledged, it begins again as a new member with a new id.
//!
//! A leader knows only what was acknowledged in its own term, so a shorter log proves nothing else: the voter may just have been
//! away. It keeps its id and its log, and votes for no log that lacks what the leader had committed (its [`Floor`]).

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_actors::blocking::spawn_blocking;
use caxton_consensus::{
    Floor, FoundError, VoterId,
    control::{self, Group, OpenGroupError, Settings, verify_snapshot},
};
use caxton_mesh::{Caller, PeerName};
use tokio::time::{Instant, sleep};

use super::{
    control_state::{ControlState, OpenControlError, Part},
    group_views,
    messages::{Description, GROUP_VIEW, GroupView, Known},
    network::Sender,
    permission::is_public,
    serve::NOT_A_MEMBER,
    transport::GroupTransport,
    voter_file::VoterFile,
};

/// The group's snapshots.
pub(super) const GROUP_FOLDER: &str = "group";
/// How long another member may take to answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two rounds of questions.
const ROUND: Duration = Duration::from_millis(250);
/// Time before the next attempt if this node's files cannot be used, for example because the disk is full.
const AFTER_ERROR: Duration = Duration::from_secs(10);
/// Time without a leader after which the others need this vote: longer than an election takes.
const LEADERLESS: Duration = Duration::from_secs(3);

/// Whether a voter may take part after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Participation {
    /// A leader of several voters names a floor.
    TakePart(Option<Floor>),
    /// Its disk lacks what it acknowledged, or the group has removed it.
    BeginAgain,
    /// Others answer, but no node leads.
    NoLeader,
    NoAnswer,
}

/// Decides by the answers of other members. `last` is the last entry in this node's log.
fn verdict(answers: &[GroupView], last: u64) -> Participation {
    // SECURITY: a leader that never knew this voter has a disk from before. Its word must not erase later entries.
    let leaders = answers.iter().filter_map(|answer| answer.leadership);
    let leaders = leaders.filter(|leader| leader.voter != Known::Never);
    // Of two leaders, one was deposed or has a restored disk.
    let Some(leader) = leaders.max_by_key(|leader| leader.rank) else {
        return if answers.is_empty() {
            Participation::NoAnswer
        } else {
            Participation::NoLeader
        };
    };
    if leader.voter == Known::Member && leader.acknowledged <= last {
        // A leader that may act has applied an entry of its own. The learner of an only voter needs no floor: it gets a vote
        // only after it has caught up.
        let rank = leader.rank;
        Participation::TakePart(rank.is_confirmed.then_some(Floor {
            term: rank.term,
            leader: rank.voter,
            index: rank.applied,
        }))
    } else {
        Participation::BeginAgain
    }
}

/// The errors of the files in `folder` that a member of the group needs to start. Nothing is written.
pub fn verify_files(folder: &Path) -> Vec<String> {
    let voter = VoterFile::read(folder).err().map(|error| error.to_string());
    let snapshot = verify_snapshot(&folder.join(GROUP_FOLDER)).err();
    let snapshot = snapshot.map(|error| error.to_string());
    voter.into_iter().chain(snapshot).collect()
}

/// As [`ControlState::is_only_voter`], for a stopped node with its files in `folder`.
#[must_use]
pub fn is_folder_of_only_voter(folder: &Path) -> bool {
    VoterFile::read(folder).is_ok_and(|file| file.is_some_and(|file| !file.has_others))
}

impl ControlState {
    pub(super) fn new_voter(&self, has_others: bool) -> VoterFile {
        VoterFile {
            id: VoterId(u64::from_le_bytes(self.parts.environment.bytes())),
            is_blank: true,
            has_others,
            floor: None,
        }
    }

    fn group_folder(&self) -> PathBuf {
        self.parts.folder.join(GROUP_FOLDER)
    }

    /// Replaces the file, and then what this process knows of it.
    pub(super) fn keep_voter(&self, file: VoterFile) -> Result<(), OpenControlError> {
        if self.voter_file() != Some(file) {
            file.write(&self.parts.folder)?;
            self.voter.send_replace(Some(file));
        }
        Ok(())
    }

    pub(super) fn voter_file(&self) -> Option<VoterFile> {
        *self.voter.borrow()
    }

    /// Opens the part of the only voter, or founds the group. Voters of a larger group wait for the mesh.
    pub(super) async fn open_alone(&self, is_founder: bool) -> Result<(), OpenControlError> {
        let file = match self.voter_file() {
            Some(file) => file,
            None if is_founder => {
                let file = self.new_voter(false);
                self.keep_voter(file)?;
                file
            }
            None => return Ok(()),
        };
        if file.has_others && !self.is_alone_on_disk(file).await? {
            return Ok(());
        }
        let part = self.begin(file).await?;
        match part.group.found().await {
            Ok(()) | Err(FoundError::Exists) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the group has no other voter, although this node was about to add one: no other node could answer it.
    async fn is_alone_on_disk(&self, file: VoterFile) -> Result<bool, OpenControlError> {
        if file.is_blank {
            return Ok(false);
        }
        let (log, folder) = (self.parts.log.clone(), self.group_folder());
        let found = spawn_blocking(move || control::is_only_voter(&log, &folder, file.id));
        let found = found
            .await
            .map_err(|error| OpenControlError::Start(error.to_string()))?;
        Ok(found?)
    }

    /// Begins this node's part under the id in the file.
    async fn begin(&self, file: VoterFile) -> Result<Part, OpenControlError> {
        let (log, folder) = (self.parts.log.clone(), self.group_folder());
        if file.is_blank {
            self.erase(file.id).await?;
        }
        let transport = GroupTransport {
            own: file.id,
            rows: Arc::clone(&self.rows),
            sender: self.sender.subscribe(),
        };
        let settings = Settings {
            folder,
            id: file.id,
            floor: file.floor,
        };
        let machine = Arc::clone(&self.rows);
        let group = Group::open(log, settings, machine, Arc::new(transport)).await?;
        let noted = self.keep_voter(VoterFile {
            is_blank: false,
            ..file
        });
        if let Err(error) = noted {
            // It would go on writing to the log, which the next attempt erases.
            group.stop().await;
            return Err(error);
        }
        let part = Part { id: file.id, group };
        self.part.send_replace(Some(part.clone()));
        Ok(part)
    }

    /// Raises the floor, first on the disk and then in `file`, and begins this node's part.
    async fn begin_above(
        &self,
        file: &mut VoterFile,
        floor: Option<Floor>,
    ) -> Result<(), OpenControlError> {
        let raised = VoterFile {
            floor: file.floor.max(floor),
            ..*file
        };
        self.keep_voter(raised)?;
        *file = raised;
        self.begin(raised).await.map(drop)
    }

    /// Erases what an earlier member of the group left in log and folder, and the rows that only members have.
    async fn erase(&self, next: VoterId) -> Result<(), OpenControlError> {
        let (log, folder) = (self.parts.log.clone(), self.group_folder());
        let erased = spawn_blocking(move || control::erase(&log, &folder, next));
        let erased = erased
            .await
            .map_err(|error| OpenControlError::Start(error.to_string()))?;
        erased?;
        self.rows.reset(is_public);
        Ok(())
    }

    /// Ends this node's part for good. The leader invites it again under a new id.
    pub(super) async fn end(&self) -> Result<(), OpenControlError> {
        let next = self.new_voter(true);
        // From here on, a restart completes what follows.
        self.keep_voter(next)?;
        let part = self.part.send_replace(None);
        if let Some(part) = part {
            part.group.stop().await;
        }
        self.erase(next.id).await
    }

    async fn end_outdated(&self) -> Result<(), OpenControlError> {
        tracing::warn!(
            "this node's copy of the control group is out of date or was removed: the node begins again as a new member"
        );
        self.end().await
    }

    /// Lets a voter of a larger group take part again after a start, once others confirmed that its disk is complete.
    pub(super) async fn take_part_again(self: Arc<Self>) {
        let Some(mut file) = self.voter_file() else {
            return;
        };
        if file.is_blank || !file.has_others {
            return;
        }
        let log = self.parts.log.clone();
        let last = spawn_blocking(move || control::last_entry(&log)).await;
        let last = match last {
            Ok(Ok(last)) => last,
            Ok(Err(error)) => {
                tracing::error!(%error, "this node cannot take part in the control group");
                return;
            }
            Err(error) => {
                tracing::error!(%error, "reading the log of the control group panicked");
                return;
            }
        };
        let mut first_answer: Option<Instant> = None;
        loop {
            let mut pause = ROUND;
            let Some(sender) = self.connected().await else {
                return;
            };
            let answers = self.ask_status(&sender, file.id).await;
            let changing = self.changing_part.lock().await;
            if self.voter_file() != Some(file) || self.part.borrow().is_some() {
                // The leader has invited this node under a new id meanwhile.
                return;
            }
            let found = verdict(&answers, last);
            let done = match found {
                Participation::NoAnswer => None,
                Participation::NoLeader
                    if first_answer.get_or_insert_with(Instant::now).elapsed() < LEADERLESS =>
                {
                    None
                }
                Participation::NoLeader => Some(self.begin(file).await.map(drop)),
                Participation::TakePart(floor) => match self.begin_above(&mut file, floor).await {
                    // Only while another node leads: otherwise the remaining files may be the last ones.
                    Err(OpenControlError::Group(
                        OpenGroupError::LogMissing(_) | OpenGroupError::SnapshotMissing(_),
                    )) => Some(self.end_outdated().await),
                    begun => Some(begun),
                },
                Participation::BeginAgain => Some(self.end_outdated().await),
            };
            match done {
                None => {}
                Some(Ok(())) => return,
                Some(Err(error)) => {
                    tracing::error!(%error, "this node cannot take part in the control group now");
                    pause = AFTER_ERROR;
                }
            }
            drop(changing);
            sleep(pause).await;
        }
    }

    /// Whether a leader confirms that the group has removed this voter.
    pub(super) async fn was_removed(&self, sender: &Sender, voter: VoterId) -> bool {
        verdict(&self.ask_status(sender, voter).await, u64::MAX) == Participation::BeginAgain
    }

    /// What the other members of the group, and the leaders that they name, know of a voter.
    async fn ask_status(&self, sender: &Sender, voter: VoterId) -> Vec<GroupView> {
        let known = self.group_members();
        let answers = self.ask_each(sender, voter, known).await;
        if !answers.is_empty() {
            return answers;
        }
        // The copy can be older than the group's last change.
        let named = self.signed_members(sender);
        self.ask_each(sender, voter, named).await
    }

    async fn ask_each(
        &self,
        sender: &Sender,
        voter: VoterId,
        members: Vec<PeerName>,
    ) -> Vec<GroupView> {
        let ask = |member: PeerName| async move { ask_one(sender, &member, voter).await };
        group_views::collect(&self.parts.name, members, ask).await
    }

    /// Answers an invitation to the group.
    pub(super) async fn serve_invitation(
        &self,
        from: &Caller,
        void: Option<VoterId>,
    ) -> Result<Description, String> {
        // SECURITY: whoever invites a node gives it the cluster's rows.
        if !self.group_members().contains(&from.name) {
            // Also right after the start, until this node knows the group.
            tracing::debug!(
                peer = &*from.name,
                "a node outside the control group invited this node"
            );
            return Err(NOT_A_MEMBER.to_owned());
        }
        let _only = self.changing_part.lock().await;
        if self.stop.is_cancelled() {
            return Err("this node is stopping".to_owned());
        }
        let part = self.part.borrow().clone();
        let file = self.voter_file();
        let is_void = |id: VoterId| void == Some(id);
        if let Some(part) = part.filter(|part| !is_void(part.id)) {
            let status = part.group.status().borrow().clone();
            let leader = status.leader.and_then(|leader| self.name_of(leader));
            // SECURITY: a former leader with a restored disk would replace what this group has committed.
            if !status.voters.is_empty() && leader.as_ref() != Some(&from.name) {
                return Err("this node is in a control group with another leader".to_owned());
            }
            return Ok(self.describe(Some(part.id)));
        }
        if file.is_some_and(|file| !file.is_blank && !is_void(file.id)) {
            return Err("this node is starting".to_owned());
        }
        let begun = async {
            if file.is_some_and(|file| is_void(file.id)) {
                self.end().await?;
            }
            let file = self.voter_file().unwrap_or_else(|| self.new_voter(true));
            // After a restart, this node finds the others by its copy.
            self.write_copy().await;
            self.keep_voter(file)?;
            self.begin(file).await
        };
        let part = begun.await.map_err(|error: OpenControlError| {
            tracing::error!(%error, "this node cannot take part in the control group");
            "this node cannot take part in the control group; its log has the reason".to_owned()
        })?;
        tracing::info!(
            peer = &*from.name,
            "this node takes part in the control group"
        );
        Ok(self.describe(Some(part.id)))
    }

    pub(super) fn describe(&self, id: Option<VoterId>) -> Description {
        Description {
            id,
            can_sign: self.can_sign(),
            is_sound: self.is_sound(),
        }
    }
}

/// What a member knows of a voter; `None` without an answer.
pub(super) async fn ask_one(
    sender: &Sender,
    member: &PeerName,
    voter: VoterId,
) -> Option<GroupView> {
    sender
        .call(member, GROUP_VIEW, voter, ANSWER_TIMEOUT)
        .await
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{
        Known::{Member, Never, Removed},
        LeaderRank, Leadership,
    };

    fn answer(leadership: Option<(u64, Known, u64)>) -> GroupView {
        let leadership = leadership.map(|(term, voter, acknowledged)| Leadership {
            rank: LeaderRank {
                is_confirmed: true,
                term,
                applied: 20,
                voter: VoterId(1),
            },
            voter,
            acknowledged,
        });
        GroupView {
            group: [1; 16],
            leader: None,
            has_other_voters: true,
            leadership,
            last_changes: Vec::new(),
        }
    }

    #[test]
    fn voter_that_lost_entries_begins_again() {
        let take_part = Participation::TakePart(Some(Floor {
            term: 2,
            leader: VoterId(1),
            index: 20,
        }));
        let cases = [
            (vec![Some((2, Member, 0))], take_part),
            (vec![], Participation::NoAnswer),
            (vec![None, None], Participation::NoLeader),
            (vec![None, Some((2, Member, 10))], take_part),
            (vec![Some((2, Member, 11))], Participation::BeginAgain),
            (vec![Some((2, Removed, 0))], Participation::BeginAgain),
            (vec![Some((9, Never, 0))], Participation::NoLeader),
            (vec![Some((9, Never, 0)), Some((2, Member, 10))], take_part),
            (
                vec![Some((3, Member, 11)), Some((2, Member, 0))],
                Participation::BeginAgain,
            ),
        ];
        for (answers, expected) in cases {
            let answers: Vec<GroupView> = answers.into_iter().map(answer).collect();
            assert_eq!(verdict(&answers, 10), expected, "{answers:?}");
        }
    }
}
