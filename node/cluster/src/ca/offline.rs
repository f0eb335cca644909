//! Whether an operator can change the CA in the data folder of a stopped node.

use std::path::Path;

use caxton_ca::{CaView, authority_folder};
use caxton_metadata::{control_folder, is_folder_of_only_voter};

/// Whether `folder` is a member's copy of the CA that the member replaces by the committed one, so that changes in it are lost.
/// The only voter commits them at its next start instead.
#[must_use]
pub fn discards_changes(folder: &Path) -> bool {
    let Ok(folder) = folder.canonicalize() else {
        return false;
    };
    let mut above = folder.ancestors();
    let Some(data) = above.find(|data| authority_folder(data) == folder) else {
        return false;
    };
    let control = control_folder(data);
    CaView::read(&folder).is_ok_and(|view| view.is_replicated())
        && control.exists()
        && !is_folder_of_only_voter(&control)
}
