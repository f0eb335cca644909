//! Removes files that a killed node was writing: a file is written as `NAME.draft` and then renamed. A draft may contain a
//! key, and without this it would stay until the same file is written again. Earlier releases replaced the extension, so
//! their drafts of `operator.key` are called `operator.draft` and would never be removed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use caxton_ca::authority_folder;

/// Removes drafts in the data folder and in `pki`. Only for the process that has opened the store there.
pub(crate) fn remove_drafts(data: &Path) {
    let pki = data.join("pki");
    // Commands may be changing the authority, which has a lock of its own.
    let authority = authority_folder(data);
    let folders = entries(&pki).filter(|path| path.is_dir() && *path != authority);
    let folders: Vec<PathBuf> = folders.collect();
    for folder in [data, pki.as_path()]
        .into_iter()
        .chain(folders.iter().map(PathBuf::as_path))
    {
        let is_draft = |path: &PathBuf| {
            path.extension()
                .is_some_and(|extension| extension == "draft")
        };
        for draft in entries(folder).filter(|path| is_draft(path) && !path.is_dir()) {
            let file = draft.display();
            match fs::remove_file(&draft) {
                Ok(()) => tracing::info!(%file, "removed the draft of a killed node"),
                Err(error) => {
                    tracing::error!(%file, %error, "cannot remove a draft that may contain a key: delete it");
                }
            }
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drafts_of_every_release_are_removed_and_other_files_kept() {
        let data = tempfile::TempDir::new().unwrap();
        let file = |name: &str| {
            let path = data.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "a key").unwrap();
            path
        };
        let drafts = [
            "operator.draft",
            "token-issuer.key.draft",
            "pki/cluster.state.draft",
            "pki/joining/mesh.key.draft",
        ]
        .map(file);
        let kept = ["operator.key", "pki/ca/ca.json.draft", "programs/a.draft"].map(file);
        remove_drafts(data.path());
        assert!(drafts.iter().all(|path| !path.exists()), "{drafts:?}");
        assert!(kept.iter().all(|path| path.exists()), "{kept:?}");
    }
}
