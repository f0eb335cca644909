//! Rules of the repository that no compiler checks.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

mod crates;
mod documents;
mod fuzz;
mod tests;
mod wording;

use std::{
    fs,
    path::{Path, PathBuf},
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Adds the files below a folder whose names end like this to `found`. What is built outside the workspace is left out.
fn files_below(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir()
            && !["target", "demos", "sdk-rust", "templates", "node_modules"]
                .iter()
                .any(|skip| name == *skip)
        {
            files_below(&path, extension, found);
        } else if path.extension().is_some_and(|end| end == extension) {
            found.push(path);
        }
    }
}

/// The Rust sources below a folder of the repository, which must exist.
fn all_sources(folder: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    files_below(&Path::new(ROOT).join(folder), "rs", &mut found);
    assert!(!found.is_empty(), "{folder} has no sources");
    found
}

/// The numbered lines of code of a file, without comments.
fn code(path: &Path) -> Vec<(usize, String)> {
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().enumerate();
    lines
        .map(|(number, line)| {
            (
                number + 1,
                line.split("//").next().unwrap_or_default().to_owned(),
            )
        })
        .filter(|(_, line)| !line.trim().is_empty())
        .collect()
}
