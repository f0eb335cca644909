//! The check of encryption at rest.

use caxton_files::encryption::Status;

use super::Check;

pub(super) fn check(status: &Status) -> Check {
    let (name, key) = ("encryption", status.key);
    let work = match status.plain_files {
        0 if status.needs_previous_kek => {
            "the previous key-encryption key is still needed".to_owned()
        }
        0 if status.is_rotating => format!("files are being encrypted again with data key {key}"),
        0 => format!("the data folder is encrypted with data key {key}"),
        1 => "1 file is not encrypted yet".to_owned(),
        files => format!("{files} files are not encrypted yet"),
    };
    if status.trouble.is_some() {
        let remedy = "see the node's log for the cause; encrypting a file needs free space of its size. The node tries again by itself";
        Check::warn(
            name,
            format!("{work}, and the last attempt to write a file failed"),
            remedy,
        )
    } else if status.plain_files > 0 || status.needs_previous_kek {
        Check::warn(
            name,
            work,
            "wait: the node encrypts its files while it runs",
        )
    } else {
        Check::pass(name, work)
    }
}
