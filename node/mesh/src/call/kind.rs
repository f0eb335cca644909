//! Every kind of call. The types of each stand beside the code that serves it, as a [`Call`](super::Call).

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// A few numbers and names, with room for the fields of later versions.
const SMALL: usize = 4 * KIB;
/// The largest replicated row, which is the cluster state, has 4.5 MiB.
const ROW: usize = 5 * MIB;
/// The consensus engine of the control group sends up to 8 MiB.
const ENTRIES: usize = 9 * MIB;
/// The largest entry of a partition has 96 MiB.
const LEDGER_ENTRY: usize = 98 * MIB;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $request:expr, $answer:expr;)*) => {
        /// A kind of call. Its number never changes its meaning.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CallKind {
            $($(#[$doc])* $name = $number,)*
        }

        impl CallKind {
            /// `None` for a kind of a later version.
            pub(crate) const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The longest request.
            #[must_use]
            pub const fn request_bytes_max(self) -> usize {
                match self {
                    $(Self::$name => $request,)*
                }
            }

            /// The longest answer. The raw bytes of a streaming call have no limit.
            #[must_use]
            pub const fn answer_bytes_max(self) -> usize {
                match self {
                    $(Self::$name => $answer,)*
                }
            }
        }
    };
}

kinds! {
    /// Renews the caller's certificates, on the node with the CA. The request has two certificate requests of 7.3 KB.
    Renew = 1, 64 * KIB, ROW;
    /// Returns the cluster state.
    State = 2, SMALL, ROW;
    /// Removes the caller from the cluster.
    Leave = 3, SMALL, SMALL;
    /// Delivers a cluster state, and is answered when it is in force.
    PushState = 4, ROW, SMALL;
    /// Cosigns the caller's audit log. A checkpoint with its signature, its key and 64 hashes has 6 KiB.
    Cosign = 5, 16 * KIB, 64 * KIB;
    /// Returns the time of the member's clock.
    Time = 6, SMALL, SMALL;
    /// A request of the control group's consensus engine.
    Engine = 7, ENTRIES, ROW;
    /// Returns what the member can contribute to the control group.
    Describe = 8, SMALL, SMALL;
    /// Invites the member to the control group.
    Invite = 9, SMALL, SMALL;
    /// Returns what the member knows of the control group and of one voter.
    GroupView = 10, SMALL, ROW;
    /// Returns whether the member leads a control group that can lose a node.
    IsComplete = 11, SMALL, SMALL;
    /// Compares the leader's rows with the last changes that the caller has.
    Compare = 12, ENTRIES, SMALL;
    /// Commits a transaction on the leader of the control group.
    Commit = 13, ENTRIES, 64 * KIB;
    /// Returns rows that have changed, as soon as there are any.
    FollowRows = 14, 64 * KIB, ROW;
    /// Forwards the request of a client; a streaming call. The head has headers of 32 KiB and a chain of certificates.
    Forward = 16, 256 * KIB, 256 * KIB;
    /// Returns a program, which has up to `api.program_bytes_max`.
    Program = 17, SMALL, 256 * MIB;
    /// A bundle of requests about partitions.
    Partitions = 18, LEDGER_ENTRY, ROW;
    /// Returns the next rows of a ledger for a backup.
    BackupRows = 19, SMALL, LEDGER_ENTRY;
    /// A request about remote agents.
    Devices = 20, MIB, ROW;
    /// Frames of remote agents. A line has up to twice `messages.bytes_max`.
    DeviceFrames = 21, 130 * MIB, SMALL;
    /// Is answered when the member decides by a change of the access state.
    AwaitAccess = 22, SMALL, SMALL;
    /// Returns the member's last change of the access state.
    LastAccess = 23, SMALL, SMALL;
    /// Lets the leader commit rows of the access state again that a restore has lost.
    RecoverAccess = 24, ROW, SMALL;
    /// Lets the leader note in the access state that an agent is being deleted.
    RetireAgent = 25, SMALL, SMALL;
    /// Returns the revision of the control group, once a majority has confirmed that the member leads.
    LastRevision = 26, SMALL, SMALL;
}

impl CallKind {
    /// Whether the stream is handed to both ends after the request.
    #[must_use]
    pub const fn is_streaming(self) -> bool {
        matches!(self, Self::Forward)
    }
}
