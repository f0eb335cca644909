//! Skips tests whose needs are not met, and lists them at the end of the run.
//!
//! Rust's test harness counts a test that returns early as passed, and hides what it prints. So each skip is written past the
//! harness to standard error, and to a file that all test programs of one `cargo test` share.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    thread,
};

use crate::Need;

/// If this variable is set, a missing tool fails the test. `.ci/run` sets it.
const REQUIRE_TOOLS: &str = "CAXTON_REQUIRE_TOOLS";

/// Returns from the test, which is listed as skipped, unless the machine has each of these [`Need`]s.
///
/// The function returns `()` or a `Result` of a type with a default, such as `Result<()>` or `Result<Option<T>>`.
#[macro_export]
macro_rules! needs {
    ($($need:ident),+) => {
        if $crate::is_skipped(&[$($crate::Need::$need),+]) {
            return $crate::Skipped::skipped();
        }
    };
}

/// The value that a skipped test returns.
pub trait Skipped {
    /// That value.
    fn skipped() -> Self;
}

impl Skipped for () {
    fn skipped() {}
}

impl<T: Default, E> Skipped for Result<T, E> {
    fn skipped() -> Self {
        Ok(T::default())
    }
}

/// Whether one of the needs is not met. The test is then listed as skipped, and must return.
///
/// # Panics
/// A tool is missing, and `CAXTON_REQUIRE_TOOLS` is set.
#[must_use]
pub fn is_skipped(needs: &[Need]) -> bool {
    let unmet = needs.iter().filter(|need| !need.is_met());
    unmet.map(|need| skip(*need)).count() > 0
}

/// Lists the running test as skipped, because it has found that this need is not met.
///
/// # Panics
/// The need is a tool, and `CAXTON_REQUIRE_TOOLS` is set; or the list cannot be written.
pub fn skip(need: Need) {
    let what = need.describe();
    assert!(
        !(need.is_tool() && env::var_os(REQUIRE_TOOLS).is_some()),
        "the test needs {what}, and {REQUIRE_TOOLS} is set"
    );
    let test = thread::current();
    let test = test.name().unwrap_or("a test");
    let written = File::options()
        .create(true)
        .append(true)
        .open(list_path())
        .and_then(|mut list| list.write_all(format!("{what}\t{test}\n").as_bytes()))
        .and_then(|()| {
            io::stderr().write_all(format!("SKIPPED {test}: needs {what}\n").as_bytes())
        });
    written.expect("the folder of the test program is writable");
}

/// The list of this run: beside the test programs, and named after the process that starts them.
fn list_path() -> PathBuf {
    let parent = parent_id();
    let status = fs::read_to_string(format!("/proc/{parent}/stat")).unwrap_or_default();
    // proc(5): the start time is the 20th field after the name. It tells apart processes with the same id.
    let mut fields = status
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    let name = format!("skipped-{parent}-{}", fields.nth(19).unwrap_or_default());
    let program = env::current_exe().expect("a test program has a path");
    // All test programs share it, and each is in debug/build/PACKAGE/HASH/out.
    program
        .ancestors()
        .nth(5)
        .unwrap_or(Path::new("."))
        .join(name)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        fmt::Write as _,
        process::{Command, Output},
    };

    use super::*;

    /// Set for the child process of a test, which then needs a tool that it cannot find.
    const IS_CHILD: &str = "CAXTON_TEST_CHILD";

    /// Removes the list of this run, and returns it ordered by need.
    fn take_summary(path: &Path) -> String {
        let list = fs::read_to_string(path).unwrap_or_default();
        let _absent = fs::remove_file(path);
        let mut tests_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (need, test) in list.lines().filter_map(|line| line.split_once('\t')) {
            tests_of.entry(need).or_default().insert(test);
        }
        let skipped: BTreeSet<&&str> = tests_of.values().flatten().collect();
        let mut summary = format!(
            "\nskipped tests, counted as passed above: {}\n",
            skipped.len()
        );
        for (need, tests) in &tests_of {
            writeln!(summary, "  these need {need}:").unwrap();
            for test in tests {
                writeln!(summary, "    {test}").unwrap();
            }
        }
        summary
    }

    /// Runs the tests with this text in their names in a child process without Kryoptic.
    fn run_child(filter: &str, variables: &[(&str, &str)]) -> Output {
        Command::new(env::current_exe().unwrap())
            .arg(filter)
            .env_clear()
            .env(IS_CHILD, "1")
            .envs(variables.iter().copied())
            .output()
            .unwrap()
    }

    /// Also prints the list of the whole run.
    #[test]
    fn skipped_tests_are_listed_with_their_needs() {
        const NAME: &str = "skip::tests::skipped_tests_are_listed_with_their_needs";
        if env::var_os(IS_CHILD).is_some() {
            let is_skipped = is_skipped(&[Need::Landlock, Need::Kryoptic]);
            let summary = take_summary(&list_path());
            io::stderr().write_all(summary.as_bytes()).unwrap();
            return assert!(is_skipped);
        }
        let child = run_child(NAME, &[]);
        let need = "the path of libkryoptic_pkcs11.so (.ci/run tools builds it) in CAXTON_KRYOPTIC";
        let expected = format!(
            "SKIPPED {NAME}: needs {need}\n\nskipped tests, counted as passed above: 1\n  these need {need}:\n    {NAME}\n"
        );
        assert_eq!(String::from_utf8_lossy(&child.stderr), expected);
        assert!(child.status.success());

        let summary = take_summary(&list_path());
        io::stderr().write_all(summary.as_bytes()).unwrap();
    }

    #[test]
    fn missing_tool_fails_the_test_if_tools_are_required() {
        if env::var_os(IS_CHILD).is_some() {
            needs!(Kryoptic);
            unreachable!("the child has no Kryoptic");
        }
        let child = run_child("missing_tool_fails", &[(REQUIRE_TOOLS, "1")]);
        let output = String::from_utf8_lossy(&child.stdout);
        assert!(!child.status.success(), "{output}");
        assert!(
            output.contains("CAXTON_KRYOPTIC, and CAXTON_REQUIRE_TOOLS is set"),
            "{output}"
        );
    }
}
