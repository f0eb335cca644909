//! The access state of Caxton 0.1: one JSON document, in a row and in the signed cluster state.

use std::{path::Path, time::SystemTime};

use caxton_access::{
    replica::{Former, decode_first},
    service::ChangeAccessError,
};
use caxton_metadata::ControlState;
use sha2::{Digest as _, Sha256};

use crate::{ca::rows::files, files::read_state};

/// Members of store format 4 have no rows, and the rows of others can lag behind their signed state.
pub fn former_access(data: &Path, now: SystemTime) -> Result<Former, ChangeAccessError> {
    let held = read_state(data, now)?.filter(|held| !held.state.former_access.is_empty());
    let access = held.map(|held| decode_first(&held.state.former_access));
    Ok(Former {
        access: access.transpose()?,
        key: access_key,
    })
}

/// The key that tags the rows, from the file with the web root's key: only control nodes have it, and 0.1 never changed it. So a
/// data folder of 0.1 that is restored after the upgrade gets the same key, and can recover the rows of its members.
fn access_key(control: &ControlState) -> Option<[u8; 32]> {
    let mut files = files(control).into_iter();
    let (_, file) =
        files.find(|(name, _)| name.starts_with("keys/web-root-") && name.ends_with(".key.pem"))?;
    Some(
        Sha256::new_with_prefix("caxton access rows 1")
            .chain_update(file)
            .finalize()
            .into(),
    )
}
