//! Which nodes vote in the control group. Pure: the leader evaluates this after every change and takes one step at a time.
//!
//! The group has an odd number of voters, as many as were configured and as there are members: a fourth voter would survive
//! no more than three do. Two members are a voter and a learner, whose copy an operator can promote.

use std::{cmp::Reverse, collections::BTreeSet};

use caxton_consensus::VoterId;

/// How well a member can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contact {
    /// Down for so long that another member takes its place.
    Lost,
    /// Down for a moment: most come back.
    Down,
    Reachable,
}

/// A member of the cluster that can take part in the control group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) name: String,
    /// Its id in the group. A node that lost its disk has another one than before.
    pub(super) id: Option<VoterId>,
    /// Whether it can open the certificate authority.
    pub(super) can_sign: bool,
    /// Whether its disk has space, and its clock is right.
    pub(super) is_sound: bool,
    pub(super) contact: Contact,
}

impl Candidate {
    /// How well it can act as the certificate authority.
    const fn fitness(&self) -> (bool, bool) {
        (self.can_sign, self.is_sound)
    }
}

/// What the leader knows.
#[derive(Clone, Debug)]
pub(super) struct Situation {
    pub(super) own: VoterId,
    /// The configured number of voters.
    pub(super) wanted: usize,
    pub(super) voters: BTreeSet<VoterId>,
    pub(super) learners: BTreeSet<VoterId>,
    pub(super) candidates: Vec<Candidate>,
    /// Whether a member has not been heard since this node's start.
    pub(super) has_unknown_members: bool,
}

/// A change of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Gives this member a copy and a vote.
    AddVoter(String),
    /// Gives this member a copy.
    AddLearner(String),
    /// Ends the part of this voter or learner.
    Remove(VoterId),
    /// Lets this voter lead, because this node cannot open the certificate authority, or has a full disk or a wrong clock.
    HandOver(VoterId),
}

/// The largest odd number up to `count`.
pub(super) const fn odd(count: usize) -> usize {
    if count.is_multiple_of(2) {
        count.saturating_sub(1)
    } else {
        count
    }
}

impl Situation {
    fn candidate(&self, id: VoterId) -> Option<&Candidate> {
        self.candidates.iter().find(|one| one.id == Some(id))
    }

    fn is_voter(&self, candidate: &Candidate) -> bool {
        candidate.id.is_some_and(|id| self.voters.contains(&id))
    }

    /// The next step, if the group is not as it should be.
    pub(super) fn next_step(&self) -> Option<Step> {
        let mut copies = self.voters.iter().chain(&self.learners).copied();
        // SECURITY: first of all, a node that was removed from the cluster loses its vote and its copy.
        if let Some(gone) = copies.find(|id| *id != self.own && self.candidate(*id).is_none()) {
            return Some(Step::Remove(gone));
        }
        if let Some(better) = self.better_leader() {
            return Some(Step::HandOver(better));
        }
        // It may have a later state than this only voter, whose disk was restored.
        if self.has_unknown_members && self.voters.len() + self.learners.len() == 1 {
            return None;
        }
        let is_free = |one: &&Candidate| one.contact == Contact::Reachable && !self.is_voter(one);
        let free: Vec<&Candidate> = self.candidates.iter().filter(is_free).collect();
        let wanted = self.wanted.min(odd(self.voters.len() + free.len())).max(1);
        let voters = self.candidates.iter().filter(|one| self.is_voter(one));
        let lasting = voters.filter(|one| one.contact != Contact::Lost).count();
        let best = free.iter().max_by_key(|one| {
            let is_learner = one.id.is_some_and(|id| self.learners.contains(&id));
            (one.can_sign, is_learner, Reverse(&one.name))
        });
        if let Some(best) = best {
            let cannot_sign = |one: &Candidate| self.is_voter(one) && !one.can_sign;
            let is_better = best.can_sign && self.candidates.iter().any(cannot_sign);
            let is_missing = lasting < wanted;
            // One more than wanted, for the moment until the one that it replaces is removed.
            if is_missing || (is_better && self.voters.len() <= wanted) {
                return Some(Step::AddVoter(best.name.clone()));
            }
        }
        if self.voters.len() > wanted {
            return self.worst_voter().map(Step::Remove);
        }
        let has_learner_only = self.wanted > 1 && wanted == 1 && self.learners.is_empty();
        let learner = best.filter(|_| has_learner_only)?;
        Some(Step::AddLearner(learner.name.clone()))
    }

    fn better_leader(&self) -> Option<VoterId> {
        let own = self.candidate(self.own)?.fitness();
        let can_lead = |one: &&Candidate| {
            let is_free = self.is_voter(one) && one.contact == Contact::Reachable;
            is_free && one.can_sign && one.fitness() > own
        };
        let better = self.candidates.iter().filter(can_lead);
        let best = better.max_by_key(|one| (one.fitness(), Reverse(&one.name)));
        best?.id
    }

    /// The voter that the group can do without. The leader stays.
    fn worst_voter(&self) -> Option<VoterId> {
        let others = self.voters.iter().filter(|id| **id != self.own);
        let known = others.filter_map(|id| Some((self.candidate(*id)?, *id)));
        let worst = known.min_by_key(|(one, _)| (one.contact, one.can_sign, Reverse(&one.name)));
        worst.map(|(_, id)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster whose members are written as `a+`, which can sign, or `a`; `a*` has a full disk or a
    /// wrong clock, `a?` is down, and `a!` is lost.
    struct Cluster {
        situation: Situation,
    }

    fn id(name: &str) -> VoterId {
        VoterId(u64::from(name.as_bytes()[0]))
    }

    impl Cluster {
        fn new(wanted: usize, members: &str) -> Self {
            let candidate = |word: &str| Candidate {
                name: word[..1].to_owned(),
                id: Some(id(word)),
                can_sign: word.contains('+'),
                is_sound: !word.contains('*'),
                contact: match word.chars().last() {
                    Some('!') => Contact::Lost,
                    Some('?') => Contact::Down,
                    _ => Contact::Reachable,
                },
            };
            let situation = Situation {
                own: id("a"),
                wanted,
                voters: [id("a")].into(),
                learners: BTreeSet::new(),
                candidates: members.split(' ').map(candidate).collect(),
                has_unknown_members: false,
            };
            Self { situation }
        }

        /// Other members, with the same group.
        fn now(&mut self, members: &str) -> String {
            self.situation.candidates = Self::new(1, members).situation.candidates;
            self.settle()
        }

        /// Takes steps until none is left. Returns the voters, then the learners.
        fn settle(&mut self) -> String {
            for _ in 0..20 {
                let situation = &mut self.situation;
                let Some(step) = situation.next_step() else {
                    let names = |ids: &BTreeSet<VoterId>| -> String {
                        let letter = |id: &VoterId| char::from(u8::try_from(id.0).unwrap());
                        ids.iter().map(letter).collect()
                    };
                    return names(&situation.voters) + "/" + &names(&situation.learners);
                };
                match step {
                    Step::AddVoter(name) => {
                        situation.learners.remove(&id(&name));
                        assert!(situation.voters.insert(id(&name)));
                    }
                    Step::AddLearner(name) => assert!(situation.learners.insert(id(&name))),
                    Step::Remove(id) => {
                        assert_ne!(id, situation.own);
                        assert!(situation.voters.remove(&id) || situation.learners.remove(&id));
                    }
                    Step::HandOver(id) => situation.own = id,
                }
                assert!(situation.voters.len() <= situation.wanted + 1);
            }
            panic!("the steps do not end: {:?}", self.situation);
        }
    }

    #[test]
    fn group_has_an_odd_number_of_voters() {
        let cases = [
            (3, "a+", "a/"),
            (3, "a+ b", "a/b"),
            (3, "a+ b c", "abc/"),
            (3, "a+ b c d e", "abc/"),
            (5, "a+ b c d", "abc/"),
            (5, "a+ b c d e f", "abcde/"),
            (1, "a+ b c", "a/"),
        ];
        for (wanted, members, expected) in cases {
            assert_eq!(
                Cluster::new(wanted, members).settle(),
                expected,
                "{members}"
            );
        }
    }

    #[test]
    fn nodes_that_can_sign_are_preferred() {
        assert_eq!(Cluster::new(3, "a+ b c d+ e+").settle(), "ade/");
        let mut cluster = Cluster::new(3, "a+ b c");
        assert_eq!(cluster.settle(), "abc/");
        assert_eq!(cluster.now("a+ b c d+"), "abd/");
    }

    #[test]
    fn leader_that_cannot_sign_hands_over() {
        let mut cluster = Cluster::new(3, "a b c+");
        cluster.settle();
        assert_eq!(cluster.situation.own, id("c"));
    }

    #[test]
    fn leader_with_a_full_disk_or_a_wrong_clock_hands_over() {
        let mut cluster = Cluster::new(3, "a+ b+ c+");
        for (members, leader) in [
            ("a+ b+ c+", "a"),
            ("a+* b+* c+", "c"),
            // No other node is better.
            ("a+* b+* c+*", "c"),
            ("a+* b c+*", "c"),
            ("a+ b c+*", "a"),
        ] {
            assert_eq!(cluster.now(members), "abc/");
            assert_eq!(cluster.situation.own, id(leader), "{members}");
        }
    }

    #[test]
    fn lost_voter_is_replaced_if_a_member_is_free() {
        let mut cluster = Cluster::new(3, "a+ b+ c+");
        assert_eq!(cluster.settle(), "abc/");
        assert_eq!(cluster.now("a+ b+! c+"), "abc/");
        assert_eq!(cluster.now("a+ b+? c+ d+"), "abc/");
        assert_eq!(cluster.now("a+ b+! c+ d+"), "acd/");
        assert_eq!(cluster.now("a+ b+ c+ d+"), "acd/");
    }

    #[test]
    fn removed_member_loses_its_vote_at_once() {
        let mut cluster = Cluster::new(3, "a+ b+ c+ d+");
        assert_eq!(cluster.settle(), "abc/");
        cluster.situation.candidates.remove(1);
        assert_eq!(cluster.situation.next_step(), Some(Step::Remove(id("b"))));
        assert_eq!(cluster.settle(), "acd/");
        assert_eq!(cluster.now("a+ c+"), "a/c");
    }

    #[test]
    fn unknown_members_delay_the_first_voters_only() {
        let mut cluster = Cluster::new(3, "a+ b+ c+");
        cluster.situation.has_unknown_members = true;
        assert_eq!(cluster.settle(), "a/");
        cluster.situation.has_unknown_members = false;
        assert_eq!(cluster.settle(), "abc/");
        cluster.situation.has_unknown_members = true;
        assert_eq!(cluster.now("a+ b+! c+ d+"), "acd/");
    }
}
