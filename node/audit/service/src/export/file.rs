//! Appends the audit log to a file, for a collector on this machine.
//!
//! The file is opened for each batch, so it can be rotated by renaming or truncating it. It contains whole lines: an
//! incomplete line from a crash is removed before the line is written again.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use caxton_files::durable;

use super::SessionError;

/// Longest incomplete line that a crash can leave: an OCSF document of the longest line, with every byte escaped.
const TORN_BYTES_MAX: u64 = 256 << 10;

/// Appends lines, which are on disk when this returns. After an error the file is unchanged, except for an incomplete
/// line.
pub(super) fn append(path: &Path, lines: &[u8]) -> Result<(), SessionError> {
    let is_new = !fs::exists(path).map_err(SessionError::File)?;
    // SECURITY: the export is readable only by those who may read the audit log.
    let opened = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path);
    let mut file = opened.map_err(SessionError::File)?;
    let size = file.metadata().map_err(SessionError::File)?.len();
    let torn = torn(&mut file, size).map_err(SessionError::File)?;
    // An incomplete line from another source is left unchanged.
    let is_ours = |line: &[u8]| line.starts_with(&torn);
    if !torn.is_empty() && !lines.split(|byte| *byte == b'\n').any(is_ours) {
        return Err(SessionError::Foreign);
    }
    let whole = size.saturating_sub(u64::try_from(torn.len()).unwrap_or(u64::MAX));
    let written = file
        .set_len(whole)
        .and_then(|()| file.write_all(lines))
        .and_then(|()| file.sync_data());
    if written.is_err() {
        let _as_it_was = file.set_len(whole);
    }
    written.map_err(SessionError::File)?;
    if is_new {
        let synced = durable::sync_folder(&durable::parent(path));
        synced.map_err(|error| SessionError::File(error.source))?;
    }
    Ok(())
}

/// The bytes after the last line end.
fn torn(file: &mut File, size: u64) -> io::Result<Vec<u8>> {
    let mut end = Vec::new();
    file.seek(SeekFrom::Start(size.saturating_sub(TORN_BYTES_MAX)))?;
    file.take(TORN_BYTES_MAX).read_to_end(&mut end)?;
    let whole = end.iter().rposition(|byte| *byte == b'\n');
    Ok(end.split_off(whole.map_or(0, |at| at + 1)))
}
