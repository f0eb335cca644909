//! Asks the members that can take part in the control group what they can contribute. `voters` decides by their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_mesh::{
    PeerName,
    membership::{Facts, Member, State, View},
};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::{
    control_state::ControlState,
    follow::ASKED_AT_ONCE,
    messages::{DESCRIBE, Description},
    network::Sender,
    role::Leading,
    take_part::ANSWER_TIMEOUT,
    voter_row::VoterRow,
    voters::{Candidate, Contact, Situation},
};

/// A voter that is down for this long is replaced if another member is free.
const LOST_AFTER: Duration = Duration::from_secs(300);
/// How long the answer of a member of the group is valid: it can begin again under another id at any time.
const ANSWER_VALID: Duration = Duration::from_secs(5);
/// How long that of any other node is valid, which is asked again when it is invited: there can be a thousand.
const OTHER_ANSWER_VALID: Duration = Duration::from_secs(600);
/// The fact with a member's release, which it publishes with all its other facts.
const VERSION_FACT: &str = "version";

/// What the leader remembers of other members between two checks.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    down_since: BTreeMap<String, Instant>,
    pub(super) described: BTreeMap<String, Described>,
    /// Whether the group was renewed since this node started. Once is enough for a restored disk, and a member must not cause
    /// it again and again.
    pub(super) has_renewed: bool,
}

/// The answer of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Described {
    description: Description,
    /// The start of the member that gave the answer.
    generation: u64,
    at: Instant,
}

impl Described {
    /// Whether the answer is valid for a member with this start.
    fn is_valid(&self, generation: u64, is_in_group: bool) -> bool {
        let valid = if is_in_group {
            ANSWER_VALID
        } else {
            OTHER_ANSWER_VALID
        };
        self.generation == generation && self.at.elapsed() < valid
    }
}

/// Whether a member has published its facts. One that starts has only those of the mesh at first.
fn is_current(facts: &Facts) -> bool {
    facts.contains_key(VERSION_FACT)
}

const fn is_live(member: &Member) -> bool {
    matches!(member.state, State::Alive | State::Suspect)
}

impl ControlState {
    /// What `voters` needs to know.
    pub(super) async fn situation(
        &self,
        sender: &Sender,
        view: &View,
        leading: &Leading,
        names: &[String],
        remembered: &mut Remembered,
    ) -> Situation {
        let Leading { part, status } = leading;
        let others = names.iter().filter(|name| ***name != *self.parts.name);
        let others: Vec<(&String, Option<&Member>)> =
            others.map(|name| (name, view.member(name))).collect();
        let live = others
            .iter()
            .filter_map(|(_, member)| member.filter(|member| is_live(member)));
        let live: Vec<&Member> = live.filter(|member| is_current(&member.facts)).collect();
        let rows = self.rows.with(VoterRow::all);
        let in_group: BTreeSet<&str> = rows.values().map(|row| row.name.as_str()).collect();
        describe_all(sender, &live, &in_group, remembered).await;
        let known_id = |name: &str| {
            let mut ids = status.voters.iter().chain(&status.learners);
            ids.find(|id| rows.get(*id).is_some_and(|row| row.name == name))
                .copied()
        };
        let mut candidates = vec![Candidate {
            name: self.parts.name.to_string(),
            id: Some(part.id),
            can_sign: self.can_sign(),
            is_sound: self.is_sound(),
            contact: Contact::Reachable,
        }];
        let (now, mut has_unknown_members) = (Instant::now(), false);
        for (name, member) in others {
            let described = remembered.described.get(name).map(|one| one.description);
            let described = described.filter(|_| member.is_some_and(is_live));
            let known = known_id(name);
            has_unknown_members |= !member.is_some_and(|member| is_current(&member.facts));
            let contact = if described.is_some() {
                remembered.down_since.remove(name);
                Contact::Reachable
            } else {
                let since = *remembered.down_since.entry(name.clone()).or_insert(now);
                let is_lost = now.duration_since(since) >= LOST_AFTER;
                if is_lost {
                    Contact::Lost
                } else {
                    Contact::Down
                }
            };
            let row = known.and_then(|id| rows.get(&id));
            candidates.push(Candidate {
                name: name.clone(),
                // A node that lost its disk has another id than the group knows.
                id: described.map_or(known, |described| described.id),
                can_sign: described.map_or_else(
                    || row.is_some_and(|row| row.can_sign),
                    |described| described.can_sign,
                ),
                is_sound: described.is_none_or(|described| described.is_sound),
                contact,
            });
        }
        remembered.down_since.retain(|name, _| names.contains(name));
        Situation {
            own: part.id,
            wanted: self.parts.voters,
            voters: status.voters.clone(),
            learners: status.learners.clone(),
            candidates,
            has_unknown_members,
        }
    }
}

/// Asks members whose last answer is no longer valid.
async fn describe_all(
    sender: &Sender,
    members: &[&Member],
    in_group: &BTreeSet<&str>,
    remembered: &mut Remembered,
) {
    let mut asked: Vec<(PeerName, u64)> = Vec::new();
    for member in members {
        let generation = member.life.generation;
        let is_in_group = in_group.contains(&*member.name);
        let last = remembered.described.get(&*member.name);
        if !last.is_some_and(|last| last.is_valid(generation, is_in_group)) {
            asked.push((Arc::clone(&member.name), generation));
        }
    }
    let calls = asked.into_iter().map(|(name, generation)| {
        let sender = sender.clone();
        async move { (describe(&sender, &name).await, name, generation) }
    });
    let mut answers = stream::iter(calls).buffer_unordered(ASKED_AT_ONCE);
    while let Some((description, name, generation)) = answers.next().await {
        if let Some(description) = description {
            let described = Described {
                description,
                generation,
                at: Instant::now(),
            };
            remembered.described.insert(name.to_string(), described);
        } else {
            remembered.described.remove(&*name);
        }
    }
}

pub(super) async fn describe(sender: &Sender, member: &PeerName) -> Option<Description> {
    sender.call(member, DESCRIBE, (), ANSWER_TIMEOUT).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nodes_outside_the_group_are_asked_seldom() {
        let answer = Described {
            description: Description {
                id: None,
                can_sign: true,
                is_sound: true,
            },
            generation: 1,
            at: Instant::now(),
        };
        assert!(answer.is_valid(1, true));
        tokio::time::advance(ANSWER_VALID).await;
        assert!(!answer.is_valid(1, true));
        assert!(answer.is_valid(1, false));
        assert!(!answer.is_valid(2, false), "it has started again");
    }
}
