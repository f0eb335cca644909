//! The access state of Caxton 0.1: one JSON document, in the row [`ACCESS_ROW`] and in the signed cluster state. Nodes decide by
//! the newer of the two until the leader has replaced the row by a row for each thing, in one transaction.

use std::{path::Path, time::SystemTime};

use sha2::{Digest as _, Sha256};

use crate::{
    access::{
        service::ChangeAccessError,
        state::{Access, RowError},
    },
    cluster::{ca::rows::files, files::read_state},
    replicated::ControlState,
};

/// A new cluster begins with an empty one.
pub(crate) const ACCESS_ROW: &str = "access";

pub(crate) fn decode(document: &[u8]) -> Result<Access, RowError> {
    Access::decode(document).map_err(|error| RowError {
        name: ACCESS_ROW.to_owned(),
        reason: error.to_string(),
    })
}

pub(crate) fn access_in_row(control: &ControlState) -> Result<Option<Access>, RowError> {
    control
        .get(ACCESS_ROW)
        .map(|row| decode(&row.bytes))
        .transpose()
}

/// Members of store format 4 have no rows, and the rows of others can lag behind their signed state.
pub(crate) fn access_in_signed_state(
    data: &Path,
    now: SystemTime,
) -> Result<Option<Access>, ChangeAccessError> {
    let held = read_state(data, now)?.filter(|held| !held.state.former_access.is_empty());
    Ok(held
        .map(|held| decode(&held.state.former_access))
        .transpose()?)
}

/// The key that tags the rows, from the file with the web root's key: only control nodes have it, and 0.1 never changed it. So a
/// data folder of 0.1 that is restored after the upgrade gets the same key, and can recover the rows of its members.
pub(crate) fn access_key(control: &ControlState) -> Option<[u8; 32]> {
    let mut files = files(control).into_iter();
    let (_, file) = files.find(|(name, _)| name.starts_with("keys/web-root-"))?;
    Some(
        Sha256::new_with_prefix("caxton access rows 1")
            .chain_update(file)
            .finalize()
            .into(),
    )
}
