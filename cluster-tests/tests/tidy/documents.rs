//! Files and tests that the documents refer to exist.

use std::{collections::BTreeSet, fs, path::Path};

use crate::tidy::{ROOT, all_sources, crates::ALLOWED_DEPENDENCIES, files_below};

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    headings
        .map(|heading| {
            let words = heading.trim_start_matches('#').trim().to_lowercase();
            let words = words.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
            words.replace(' ', "-")
        })
        .collect()
}

#[test]
fn links_in_documents_point_to_existing_files_and_headings() {
    let root = Path::new(ROOT);
    let mut documents =
        Vec::from(["README.md", "CONTRIBUTING.md", "SECURITY.md"].map(|name| root.join(name)));
    files_below(&root.join("docs"), "md", &mut documents);
    assert!(documents.len() > 3, "no documents in docs");
    let mut broken = Vec::new();
    for document in documents {
        let text = fs::read_to_string(&document).unwrap();
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => document.clone(),
                file => document.with_file_name(file),
            };
            let has_anchor = |page: String| anchors(&page).contains(anchor);
            let exists = match anchor {
                "" => target.exists(),
                _ => fs::read_to_string(target).is_ok_and(has_anchor),
            };
            if !exists {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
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
