//! How long a response stays silent. Proxies close a connection after 30 to 100 s without a byte, and many clients then repeat their request.

use std::time::Duration;

/// A stream, or the response in another protocol, sends its head after this time, even if its result is not known yet.
pub const HEAD_WITHIN: Duration = Duration::from_secs(25);
/// After its head, it sends something at least this often. That also detects a client that is gone.
pub const KEEP_ALIVE: Duration = Duration::from_secs(15);
