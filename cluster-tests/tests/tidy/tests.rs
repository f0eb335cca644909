//! Every test runs, and the list of skipped tests comes last.

use std::{fs, path::Path};

use crate::tidy::{ROOT, all_sources, code, crates::ALLOWED_DEPENDENCIES};

fn manifest(folder: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(folder).join("Cargo.toml")).unwrap()
}

#[test]
fn each_crate_has_one_program_with_all_its_integration_tests() {
    for (folder, _) in ALLOWED_DEPENDENCIES {
        let tests = Path::new(ROOT).join(folder).join("tests");
        let entries = fs::read_dir(&tests).into_iter().flatten();
        let modules: Vec<String> = (entries.map(|entry| entry.unwrap().path()))
            .filter(|path| {
                path.extension().is_some_and(|extension| extension == "rs")
                    || path.join("main.rs").exists()
                    || path.join("mod.rs").exists()
            })
            .map(|path| path.file_stem().unwrap().to_string_lossy().into_owned())
            .filter(|name| name != "main")
            .collect();
        // cargo does not find the tests of such a crate by itself.
        if manifest(folder).contains("autotests = false") {
            let main = fs::read_to_string(tests.join("main.rs")).unwrap();
            for module in modules {
                let line = format!("\nmod {module};");
                assert!(
                    main.contains(&line),
                    "{folder}/tests/main.rs lacks `mod {module};`"
                );
            }
        } else {
            assert!(
                modules.len() <= 1,
                "{folder}/tests has several programs: {modules:?}"
            );
        }
    }
}

#[test]
fn crate_without_a_program_of_unit_tests_has_no_unit_test() {
    for (folder, _) in ALLOWED_DEPENDENCIES {
        if manifest(folder).contains("[lib]\ntest = false") {
            for path in all_sources(&format!("{folder}/src")) {
                let has_test = code(&path)
                    .iter()
                    .any(|(_, line)| line.contains("cfg(test)"));
                assert!(!has_test, "{} has tests that never run", path.display());
            }
        }
    }
}

#[test]
fn crate_that_lists_the_skipped_tests_is_the_last_one_by_name() {
    let name = |(folder, _): &(&str, _)| manifest(folder).split('"').nth(1).unwrap().to_owned();
    let last = ALLOWED_DEPENDENCIES.iter().map(name).max();
    assert_eq!(last.as_deref(), Some("caxton-testing"));
}
