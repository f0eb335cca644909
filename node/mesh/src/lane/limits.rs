//! Limits of lanes: memory, number and time.

use std::time::Duration;

/// One message: 1 MiB of contents and 64 KiB for what is written on its envelope.
pub const MESSAGE_BYTES_MAX: usize = (1024 + 64) * 1024;
/// What one lane may have under way, that is, sent and not answered. The sender keeps it to send it again,
/// and the receiver has it at most once more. With [`LANES_MAX`] lanes 16 MiB for each peer and direction.
pub const BYTES_UNDER_WAY_MAX: usize = 2 * 1024 * 1024;
/// A smaller message costs this many bytes, so that the limit in bytes also limits the number of messages: to
/// 1,024.
pub const MESSAGE_COST_MIN: usize = 2 * 1024;
/// Lanes from one node to another. A handful of kinds of messages, not one for each agent.
pub const LANES_MAX: usize = 8;

/// The most messages that a lane can have under way.
pub(crate) const MESSAGES_UNDER_WAY_MAX: u64 = (BYTES_UNDER_WAY_MAX / MESSAGE_COST_MIN) as u64;
/// Messages that were read and wait for the layer above; further ones wait in the stream, which slows the
/// sender down.
pub(crate) const INBOX_MAX: usize = 16;
/// Answers that may wait for each other, and for how long.
pub(crate) const ANSWERS_WAITING_MAX: u64 = MESSAGES_UNDER_WAY_MAX / 8;
pub(crate) const ANSWER_DELAY: Duration = Duration::from_millis(1);
/// With this many messages under way a lane sends fewer, fuller packets. One request at a time does not reach it, although
/// its answers are delayed.
pub(crate) const BUSY_MESSAGES: usize = 64;
/// Bytes written to a stream at once: fewer, larger writes for small messages.
pub(crate) const BATCH_BYTES: usize = 32 * 1024;
/// Bytes read from a stream at once, for each lane and end.
pub(crate) const BUFFER_BYTES: usize = 16 * 1024;
/// Of a reason that goes with a refusal.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// How long a lane with nothing under way tries to connect.
pub(crate) const CONNECT_FOR: Duration = Duration::from_secs(5);
/// The same for a lane with messages under way, since its last connection was lost. The receiver keeps the
/// lane for longer than that ([`DETACHED_KEPT`]).
pub(crate) const RESUME_FOR: Duration = Duration::from_secs(15);
/// Between two tries.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The receiver must report the next expected message within this time.
pub(crate) const OPENED_TIMEOUT: Duration = Duration::from_secs(10);
/// A lane on which nothing was sent for this long closes its stream and releases its slot at the receiver.
pub(crate) const IDLE: Duration = Duration::from_secs(60);
/// How long the receiver may take to end a lane that the sender has closed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the receiver remembers a lane without a connection. Longer than a sender tries ([`RESUME_FOR`]),
/// and the receiver may have noticed the loss an idle timeout (10 s) earlier.
pub(crate) const DETACHED_KEPT: Duration = Duration::from_secs(60);
/// How long a new lane waits for one of the [`LANES_MAX`] slots; a lane that just ended may still use it.
pub(crate) const PLACE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cost of a message of this length.
pub(crate) const fn cost(length: usize) -> usize {
    if length > MESSAGE_COST_MIN {
        length
    } else {
        MESSAGE_COST_MIN
    }
}
