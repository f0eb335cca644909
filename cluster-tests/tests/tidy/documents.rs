//! Files and tests that the documents refer to exist.

use std::{collections::BTreeSet, fs, path::Path};

use crate::tidy::{ROOT, all_sources, crates::ALLOWED_DEPENDENCIES, files_below};

#[test]
fn links_in_documents_point_to_existing_files() {
    let root = Path::new(ROOT);
    let mut documents = vec![root.join("README.md"), root.join("CONTRIBUTING.md")];
    files_below(&root.join("docs"), "md", &mut documents);
    assert!(documents.len() > 2, "no documents in docs");
    for document in documents {
        let text = fs::read_to_string(&document).unwrap();
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            let target = link.split('#').next().unwrap_or_default();
            if target.is_empty() || target.contains("://") {
                continue;
            }
            assert!(
                document.parent().unwrap().join(target).exists(),
                "{} links to {target}, which does not exist",
                document.display()
            );
        }
    }
}

#[test]
fn specification_names_only_existing_tests() {
    let mut names = BTreeSet::new();
    for (folder, _) in ALLOWED_DEPENDENCIES {
        for path in all_sources(folder) {
            let text = fs::read_to_string(&path).unwrap();
            for rest in text.split("fn ").skip(1) {
                let name: String = rest
                    .chars()
                    .take_while(|c| c.is_ascii_alphanumeric() || *c == '_')
                    .collect();
                names.insert(name);
            }
        }
    }
    let read = |page| fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
    let text = read("docs/internals/promises.md") + &read("docs/reference/compliance.md");
    let mut checked = 0;
    for line in text.lines().filter(|line| line.starts_with("| ")) {
        for test in line
            .split("`test:")
            .skip(1)
            .filter_map(|rest| rest.split('`').next())
        {
            assert!(
                names.contains(test),
                "promises.md or compliance.md names a test that does not exist: {test}"
            );
            checked += 1;
        }
    }
    assert!(checked >= 10, "only {checked} promises name a test");
}
