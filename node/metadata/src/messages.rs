//! The calls between members for the replicated state, as docs/internals/formats/wire.md describes them.

use std::sync::Arc;

use caxton_consensus::VoterId;
use caxton_mesh::call::{Call, CallKind, Raw};
use serde::{Deserialize, Serialize};
use serde_with::{As, Bytes, Same};

use super::change::{Change, CommitError, GroupKey};
use crate::codec::SharedBytes;

/// Answered by the engine.
pub(super) const ENGINE: Call<EngineRequest, Raw> = Call::new(CallKind::Engine);
pub(super) const DESCRIBE: Call<(), Description> = Call::new(CallKind::Describe);
/// The request is an id that the group has removed. The answer has another one.
pub(super) const INVITE: Call<Option<VoterId>, Description> = Call::new(CallKind::Invite);
/// A voter asks what it may have promised, before it takes part after a start.
pub(super) const GROUP_VIEW: Call<VoterId, GroupView> = Call::new(CallKind::GroupView);
/// Whether the receiver leads a group that has all its members, none of which lags.
pub(super) const IS_COMPLETE: Call<(), bool> = Call::new(CallKind::IsComplete);
/// The answer is whether the receiver leads.
pub(super) const COMPARE: Call<LastChanges, bool> = Call::new(CallKind::Compare);
pub(super) const COMMIT: Call<Change, CommitAnswer> = Call::new(CallKind::Commit);
pub(super) const FOLLOW_ROWS: Call<FollowRequest, News> = Call::new(CallKind::FollowRows);
/// The group and its revision. `None`: no majority has confirmed that the receiver leads.
pub(super) const LAST_REVISION: Call<(), Option<(GroupKey, u64)>> =
    Call::new(CallKind::LastRevision);

/// A request of the consensus engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EngineRequest {
    pub(super) from: VoterId,
    pub(super) to: VoterId,
    #[serde(with = "As::<Bytes>")]
    pub(super) request: Vec<u8>,
}

/// What a member had before it followed its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastChanges {
    pub(super) group: GroupKey,
    /// Its id in the group.
    pub(super) voter: Option<VoterId>,
    /// Revisions, and the names of the rows.
    pub(super) changes: Vec<(u64, Arc<str>)>,
}

/// What a member can contribute to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Description {
    /// Its id in the group, if it takes part or did.
    pub(super) id: Option<VoterId>,
    /// Whether it can open the certificate authority.
    pub(super) can_sign: bool,
    /// Whether its disk has space, and its clock is right.
    pub(super) is_sound: bool,
}

/// What a member knows of the group, and of the voter that asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupView {
    pub(super) group: GroupKey,
    /// The node that leads, as far as the receiver knows.
    pub(super) leader: Option<String>,
    /// Whether the receiver votes in a group with others than the voter that asks.
    pub(super) has_other_voters: bool,
    /// What the receiver knows as the leader. `None`: it does not lead.
    pub(super) leadership: Option<Leadership>,
    /// Revisions and names of the last changes, if the receiver knows no other voter than the one that asks. If that one lacks
    /// any of them, its disk was restored.
    pub(super) last_changes: Vec<(u64, Arc<str>)>,
}

/// What a leader knows of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Known {
    Member,
    Removed,
    /// The leader's disk was restored from a time before the voter was added, or the voter was not added yet.
    Never,
}

/// What a leader knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leadership {
    /// Decides between two leaders of one group, one of which has a restored disk.
    pub(super) rank: LeaderRank,
    pub(super) voter: Known,
    /// The last entry that this voter has acknowledged to this leader in its term; 0 without one.
    pub(super) acknowledged: u64,
}

/// The order of two leaders of one group: the higher one goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LeaderRank {
    /// Whether a majority of several voters confirmed the leader.
    pub(super) is_confirmed: bool,
    pub(super) term: u64,
    pub(super) applied: u64,
    pub(super) voter: VoterId,
}

/// The answer to [`COMMIT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CommitAnswer {
    /// The transaction is committed with this revision.
    Committed(u64),
    /// The receiver does not lead; this node does, if the receiver knows one. Nothing was changed.
    Elsewhere(Option<String>),
    Failed(CommitError),
}

/// Asks for [`News`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FollowRequest {
    pub(super) position: Position,
    /// The leader of the last answer. Another one is news too; without this, a follower with all rows would learn who
    /// leads only with the next change.
    pub(super) leader: Option<String>,
}

/// The position of a follower in the changes of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The group of the follower's copy; zeroes without one.
    pub(super) group: GroupKey,
    /// The follower has every deletion up to this revision.
    pub(super) base: u64,
    /// The last row that the follower received: its revision and name.
    pub(super) revision: u64,
    pub(super) name: String,
}

impl Position {
    /// The position of a copy that is complete up to this revision.
    pub(super) const fn complete(group: GroupKey, revision: u64) -> Self {
        Self {
            group,
            base: revision,
            // Names are not empty, so this position lies before all rows of the next revision.
            revision: revision.saturating_add(1),
            name: String::new(),
        }
    }
}

/// Name, revision and content of a row.
pub(super) type SentRow = (Arc<str>, u64, Option<Arc<[u8]>>);

/// Rows that changed after a [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct News {
    pub(super) group: GroupKey,
    /// A complete copy begins with these rows: the follower's earlier rows are void.
    pub(super) is_restart: bool,
    /// For the next request: the `base` of its position.
    pub(super) base: u64,
    /// With these rows the follower's copy is that of this revision. `None`: there are more.
    pub(super) complete: Option<u64>,
    /// Names, revisions and contents, in the order of the changes. A deleted row has no content.
    #[serde(with = "As::<Vec<(Same, Same, Option<SharedBytes>)>>")]
    pub(super) rows: Vec<SentRow>,
    /// The node that leads, as far as the sender knows.
    pub(super) leader: Option<String>,
}
