//! Nodes outside the control group follow its rows: a long call to a member of the group, which answers once there are newer ones.
//!
//! SECURITY: rows decide about trust, so only members of the group are followed. A node without a copy, and one whose group was
//! replaced while it was away, takes their names from the cluster state, which the CA has signed.

use std::{sync::Arc, time::Duration};

use caxton_mesh::{
    PeerName,
    membership::{State, View},
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    control_state::{ControlState, Part},
    messages::{FOLLOW_ROWS, FollowRequest, News, Position},
    network::Sender,
    news::{self, Complete, Copying},
    permission::is_public,
    rows::Rows,
    take_part::ANSWER_TIMEOUT,
    voter_row::VoterRow,
};

/// A member of the group answers after this time, with or without newer rows.
const ANSWER_AFTER: Duration = Duration::from_secs(20);
/// The follower waits a little longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// Time before another member is asked.
const RETRY: Duration = Duration::from_millis(500);
/// How often a member of the group checks whether its leader still sends heartbeats.
const TOUCH_EVERY: Duration = Duration::from_secs(1);
/// Members that are asked at the same time.
pub(super) const ASKED_AT_ONCE: usize = 8;

/// The other members that can be asked, in the order of their names.
pub(super) fn reachable<'a>(view: &'a View, own: &str) -> Vec<&'a PeerName> {
    let members = view.members.iter();
    let others = members.filter(|member| *member.name != *own);
    let live = others.filter(|member| matches!(member.state, State::Alive | State::Suspect));
    live.map(|member| &member.name).collect()
}

impl ControlState {
    /// Whether this node is the only voter, so that its log has all rows.
    pub fn is_only_voter(&self) -> bool {
        let part = self.part.borrow();
        let status = part.as_ref().map(|part| (part.id, part.group.status()));
        status.is_some_and(|(own, status)| status.borrow().voters.iter().eq([&own]))
    }

    /// Returns once this node has to follow another member. The only voter and a leader sleep here.
    async fn until_following(&self) {
        loop {
            let part = self.part.borrow().clone();
            let Some(part) = part else { return };
            let mut status = part.group.status();
            if status.wait_for(|status| !status.leads).await.is_ok() && !self.applies_entries() {
                return;
            }
            sleep(TOUCH_EVERY).await;
        }
    }

    /// Ends this node's part if the group has removed it.
    async fn end_if_removed(&self, sender: &Sender) {
        let own = || self.part.borrow().as_ref().map(|part| part.id);
        let Some(id) = own() else { return };
        let row = VoterRow::row_name(id);
        // A new member has no row either. Usually the applied entries tell the two apart, but a member applies none after its
        // start until a leader commits them.
        let is_removed = self.rows.has_lost(&row)
            || (self.rows.get(&row).is_none() && self.was_removed(sender, id).await);
        let _only = self.changing_part.lock().await;
        if is_removed && own() == Some(id) {
            tracing::info!("this node is no longer a member of the control group");
            if let Err(error) = self.end().await {
                tracing::error!(%error, "this node's part in the control group cannot be ended");
            }
        }
    }

    /// Follows members of the group while this node is outside it, or cut off from its leader.
    pub(super) async fn follow(self: Arc<Self>) {
        let mut turn = 0_usize;
        loop {
            self.until_following().await;
            let Some(sender) = self.connected().await else {
                return;
            };
            let mut members = self.group_members();
            // Every few rounds, in case that all known members were replaced while this node was away.
            if members.is_empty() || turn % 8 == 7 {
                members = self.signed_members(&sender);
            }
            let chosen = members.get(turn % members.len().max(1)).cloned();
            turn = turn.wrapping_add(1);
            if let Some(member) = chosen {
                match self.follow_member(&sender, &member).await {
                    Ok(()) => turn = turn.wrapping_sub(1),
                    Err(reason) => {
                        tracing::debug!(
                            peer = &*member,
                            reason,
                            "a member of the control group cannot be followed"
                        );
                    }
                }
            }
            self.followed_leader
                .send_if_modified(|leader| leader.take().is_some());
            sleep(RETRY).await;
        }
    }

    /// The other members of the group, by the rows of this node.
    pub(super) fn group_members(&self) -> Vec<PeerName> {
        let members = self.rows.with(VoterRow::all).into_values();
        let names = members.map(|member| PeerName::from(member.name));
        names.filter(|name| *name != self.parts.name).collect()
    }

    /// The same by the signed cluster state.
    pub(super) fn signed_members(&self, sender: &Sender) -> Vec<PeerName> {
        let names = sender.0.control_nodes().into_iter().map(PeerName::from);
        names.filter(|name| *name != self.parts.name).collect()
    }

    /// Returns once the rows of this node are older than `revision`: they were cleared, and must be copied from the start.
    async fn until_older_than(&self, revision: u64) {
        let mut changes = self.revision();
        while self.rows.with(Rows::revision) >= revision && changes.changed().await.is_ok() {}
    }

    /// Copies rows from one member until this node belongs to the group, or the member fails.
    async fn follow_member(&self, sender: &Sender, member: &PeerName) -> Result<(), String> {
        let (group, revision) = self.rows.with(|rows| (rows.group(), rows.revision()));
        let (mut copying, mut since) = (Copying::new(group, revision), revision);
        let mut last_leader: Option<String> = None;
        loop {
            let request = FollowRequest {
                position: copying.position().clone(),
                leader: last_leader.take(),
            };
            let answer = tokio::select! {
                answer = sender.call(member, FOLLOW_ROWS, request, CALL_TIMEOUT) => answer,
                () = self.until_older_than(since) => {
                    return Err("the rows of this node were cleared meanwhile".to_owned());
                }
            };
            let news = answer.map_err(|error| error.to_string())?;
            last_leader.clone_from(&news.leader);
            let leader = news.leader.clone().map(PeerName::from);
            // This node does not lead: otherwise it would not follow.
            let leader = leader.filter(|leader| *leader != self.parts.name);
            let complete = copying.add(news).map_err(|error| error.to_string())?;
            if let Some(complete) = complete {
                let revision = complete.revision;
                self.adopt(complete, since);
                since = revision;
            }
            self.followed_leader.send_if_modified(|last| {
                let is_other = *last != leader;
                *last = leader;
                is_other
            });
            self.end_if_removed(sender).await;
            if self.applies_entries() {
                return Ok(());
            }
        }
    }

    /// Whether this node is a member of the group whose leader reaches it, and whose disk takes the entries.
    fn applies_entries(&self) -> bool {
        let part = self.part.borrow();
        let is_sound = |part: &Part| part.group.status().borrow().trouble.is_none();
        part.as_ref().is_some_and(is_sound) && self.is_in_touch()
    }

    /// Copies the rows that a member of the group has now, without waiting for entries.
    pub async fn fetch_rows(&self, member: &PeerName) -> Option<()> {
        self.group_members().contains(member).then_some(())?;
        let (group, since) = self.rows.with(|rows| (rows.group(), rows.revision()));
        let mut copying = Copying::new(group, since);
        loop {
            // The member answers at once, because the request names no leader.
            let request = FollowRequest {
                position: copying.position().clone(),
                leader: None,
            };
            let news = self
                .call(member, FOLLOW_ROWS, request, ANSWER_TIMEOUT)
                .await;
            if let Some(complete) = copying.add(news.ok()?).ok()? {
                self.adopt(complete, since);
                return Some(());
            }
        }
    }

    fn adopt(&self, complete: Complete, since: u64) {
        let since = (!complete.is_restart).then_some(since);
        (self.rows).copy(
            complete.group,
            complete.revision,
            since,
            complete.rows,
            is_public,
        );
    }

    /// Waits for rows after the position, or for another leader than the one that the follower knows.
    pub(super) async fn news_after(
        &self,
        position: &Position,
        known: Option<String>,
    ) -> Result<News, String> {
        let deadline = Instant::now() + ANSWER_AFTER;
        let (mut revision, mut role) = (self.revision(), self.role());
        loop {
            let has_rows = *revision.borrow_and_update() > 0;
            if self.part.borrow().is_none() || !has_rows {
                return Err("this node is not a member of the control group".to_owned());
            }
            let leader = self.known_leader();
            let news = self
                .rows
                .with(|rows| news::after(rows, position, leader.clone()));
            if let Some(news) = news {
                return Ok(news);
            }
            // The follower sends its transactions to the leader.
            if leader != known {
                break;
            }
            tokio::select! {
                _later = revision.changed() => {}
                _other = role.changed() => {}
                () = sleep_until(deadline) => break,
                () = self.stop.cancelled() => return Err("this node is stopping".to_owned()),
            }
        }
        Ok(News {
            group: position.group,
            is_restart: false,
            base: position.base,
            complete: Some(position.base),
            rows: Vec::new(),
            leader: self.known_leader(),
        })
    }
}
