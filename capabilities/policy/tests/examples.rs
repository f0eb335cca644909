//! The policies that ship with Caxton load, pass their cases and have no lints.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

use std::{fs, path::Path, sync::Arc};

use caxton_policy::{Cases, Code, PolicyDocument, Source, import, lint, load};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/policies");

/// The files with this extension, sorted by name.
fn files(ending: &str) -> Vec<Vec<u8>> {
    let entries = fs::read_dir(Path::new(FOLDER)).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let wanted = paths
        .into_iter()
        .filter(|path| path.to_string_lossy().ends_with(ending));
    wanted.map(|path| fs::read(path).unwrap()).collect()
}

#[test]
fn shipped_policies_pass_their_cases() {
    let author = "admin".parse().unwrap();
    let mut documents: Vec<_> = files(".policy.yaml")
        .iter()
        .map(|bytes| PolicyDocument::decode(bytes).unwrap())
        .collect();
    assert_eq!(documents.len(), 3);
    for bytes in files(".import.yaml") {
        let imported = import(&bytes, &author).unwrap();
        let codes: Vec<_> = imported.lints.iter().map(|lint| lint.code).collect();
        assert_eq!(codes, [Code::DefaultDeny]);
        documents.push(imported.document);
    }
    assert_eq!(lint(&documents), []);
    let engine = load(&Source {
        epoch: 1,
        owner: Some(&author),
        documents: &documents,
    })
    .unwrap();
    let engine = Arc::new(engine);
    let mut ran = 0;
    for bytes in files(".cases.yaml") {
        for outcome in Cases::decode(&bytes).unwrap().run(&engine) {
            assert_eq!(outcome.failure, None, "{}", outcome.name);
            ran += 1;
        }
    }
    assert_eq!(ran, 11);
    let names = files("").len();
    assert_eq!(
        names,
        documents.len() + files(".cases.yaml").len(),
        "a file without a test"
    );
}
