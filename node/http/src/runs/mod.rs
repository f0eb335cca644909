//! Runs, their promises and their approvals. A handler searches only the ledgers of this node; `forward` asks the other nodes.
//!
//! - `access`: finds a run, and authorizes the caller
//! - `lists`: pages of runs and of pending approvals
//! - `status`: shows and cancels a run
//! - `promises`: values from operators, and from the holders of URLs
//! - `approvals`: shows, approves and refuses held calls
//! - `view`: the types and errors of the API

mod access;
pub(crate) mod approvals;
pub(crate) mod lists;
pub(crate) mod promises;
pub(crate) mod status;
mod view;

pub(crate) use access::find;
