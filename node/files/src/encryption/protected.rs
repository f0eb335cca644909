//! The files of a data folder that are encrypted.
//!
//! The others must be readable without a key: certificates and public keys, the signed checkpoints and the tree of the audit log,
//! counters and markers. The keys of a certificate authority have their own passphrase.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The beginnings of their paths in the data folder. They also match the drafts of these files.
const PREFIXES: [&str; 23] = [
    "audit.key",
    "audit.witness.key",
    "audit/segment-",
    "audit/torn-",
    "compiled/",
    "control/group/",
    "control/copy",
    "frozen",
    "history/hops-",
    "history/logs-",
    "log/next.",
    "node.redb",
    "operator.key",
    "partitions.discarded/log/",
    "partitions.discarded/node.redb",
    "partitions.discarded/rows.redb",
    "partitions/log/",
    "partitions/node.redb",
    "partitions/rows.redb",
    "pki/cluster.state",
    "pki/joining/",
    "programs/",
    "token-issuer.key",
];

/// No protected file is deeper in the data folder.
const DEPTH_MAX: usize = 3;

/// Whether the file with this path in the data folder is encrypted.
pub(super) fn is_protected(relative: &Path) -> bool {
    let path = relative.to_string_lossy();
    // An operator may also keep a log of another kind in the folder `log`.
    let is_segment = |name: &str| {
        name.bytes().take(8).filter(u8::is_ascii_digit).count() == 8 && name.contains(".log")
    };
    PREFIXES.iter().any(|prefix| path.starts_with(prefix))
        || path.strip_prefix("log/").is_some_and(is_segment)
        || (path.starts_with("pki/member-") && path.contains(".key.pem"))
}

/// Whether a protected file is a private key, and not a draft of one.
pub(super) fn is_key(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [".key", ".key.pem"].iter().any(|end| name.ends_with(end))
}

/// The protected files of a data folder.
pub(super) fn list(data: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut folders, mut files) = (vec![(PathBuf::new(), 1)], Vec::new());
    while let Some((folder, depth)) = folders.pop() {
        let entries = match fs::read_dir(data.join(&folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let path = folder.join(entry?.file_name());
            match fs::metadata(data.join(&path)) {
                Ok(found) if found.is_file() && is_protected(&path) => files.push(data.join(path)),
                Ok(found) if found.is_dir() && depth < DEPTH_MAX && may_contain(&path) => {
                    folders.push((path, depth + 1));
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Whether a folder can have protected files. Others, such as `lost+found`, may not be readable.
fn may_contain(folder: &Path) -> bool {
    let folder = format!("{}/", folder.display());
    folder.starts_with("pki/member-") || PREFIXES.iter().any(|prefix| prefix.starts_with(&folder))
}
