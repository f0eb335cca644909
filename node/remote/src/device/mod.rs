//! A device's end of the protocol.
//!
//! | module | responsibility |
//! |---|---|
//! | `folder`, `key` | the identity on disk, and where its key is kept |
//! | `dial`, `enrolment` | reach any gateway; enrol, renew, unenrol |
//! | `link` | one connection with its session |
//! | `service` | keeps a link: reconnects, renews, and serves local programs |
//! | `switchboard` | shares the link between programs, and hides reconnects from them (pure) |
//! | `programs` | their socket and standard streams |
//! | `endpoint` | their HTTP endpoint for models and tools |
//! | `posture` | what the device reports about itself |

mod dial;
mod endpoint;
mod enrolment;
mod error;
mod folder;
mod key;
mod link;
mod posture;
mod programs;
mod service;
mod switchboard;

pub(crate) use dial::Dialled;
pub use dial::{SharedSocket, with_port};
pub use enrolment::{Applicant, EnrollOptions, Granted, enroll, probe, unenroll};
pub use error::{DeviceError, DialCause, DialFailure};
pub use folder::{Folder, Identity, Record};
pub use key::{KeyPlace, KeyStore};
pub use link::{Credentials, Link};
pub use posture::PostureSource;
pub use service::{ConnectOptions, Notice, Status, TunnelOptions, connect, try_session};
