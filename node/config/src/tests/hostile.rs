//! Hostile files and variables: each is accepted or rejected quickly, without a panic.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use proptest::prelude::*;

use super::Machine;
use crate::{
    Flags,
    load::{known_keys, load_with},
    problem::Problem,
    raw::File,
};

/// Parses a file's text as `load` does, without a disk.
fn read(text: String) -> Vec<String> {
    let mut problems: Vec<Problem> = Vec::new();
    File::read(Path::new("node.yaml"), text, &known_keys(), &mut problems);
    problems.iter().map(ToString::to_string).collect()
}

/// The processor time of this thread. Unlike the time on the clock, other tests do not add to it.
fn cpu_time() -> Duration {
    let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
    // After the thread's name, fields 14 and 15 of proc_pid_stat(5), in hundredths of a second.
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    let ticks = fields
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().unwrap());
    Duration::from_millis(10 * ticks.sum::<u64>())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        read(String::from_utf8_lossy(&bytes).into_owned());
    }

    #[test]
    fn arbitrary_yaml_is_accepted_or_reported(
        text in "([\\[\\]{}:,?!&*|>%@`#'\"~\\-\\r\\n\\t. a0é\u{feff}\u{2028}]|api|listen|node|---|\\.\\.\\.|<<){0,60}",
    ) {
        for problem in read(text) {
            prop_assert!(problem.starts_with("error: "), "{problem}");
        }
    }

    #[test]
    fn arbitrary_values_are_accepted_or_reported(index: usize, value in "\\PC{0,20}|[0-9]{1,25}(ms|s|d|MiB|TiB)?") {
        let keys = known_keys();
        let key = &keys[index % keys.len()];
        let name = format!("CAXTON_{}", key.replace('.', "_").to_uppercase());
        let environment: BTreeMap<&str, &str> = [("HOME", "/home/x"), (name.as_str(), value.as_str())].into();
        let answer = load_with(
            &Flags::default(),
            &|name| environment.get(name).map(|&value| value.to_owned()),
            Path::new("/dev/null/absent"),
        );
        if let Err(error) = answer {
            prop_assert!(!error.problems().is_empty());
            prop_assert!(!error.to_string().contains('\x1b'), "no terminal codes");
        }
    }
}

#[test]
fn time_for_a_hostile_file_grows_with_its_size_only() {
    let fill = |piece: &str| piece.repeat((1 << 20) / piece.len());
    let mut anchors = "a: &a [x]\n".to_owned();
    (0..40_000).for_each(|number| anchors += &format!("k{number}: [*a, *a]\n"));
    let distinct: String = (0..70_000)
        .map(|number| format!("k{number}: 1\n"))
        .collect();
    for text in [
        fill("["),
        fill("{"),
        fill("{a: "),
        fill("- "),
        fill("? "),
        fill("a: 1\n"),
        fill("!a "),
        fill("&a "),
        fill("'"),
        fill("\""),
        fill("|\n"),
        fill("# x\n"),
        fill("a: |\n x\n"),
        fill(" "),
        fill("\t"),
        fill("\r"),
        fill("---\n"),
        fill("%"),
        fill("a"),
        fill("a: "),
        fill("é"),
        anchors,
        distinct,
    ] {
        let [part, whole] = [text.len() / 32, text.len()].map(|bytes| {
            let start = cpu_time();
            read(text.split_at(text.floor_char_boundary(bytes)).0.to_owned());
            cpu_time().saturating_sub(start)
        });
        // A linear parser takes 32 times as long, and a quadratic one 1,024 times. The clock counts in steps of 10 ms.
        let most = 200 * (part + Duration::from_millis(10));
        assert!(whole < most, "{part:?}, {whole:?} for {:?}", text.get(..8));
    }
}

#[test]
fn hostile_file_on_disk_is_rejected_with_a_short_report() {
    let machine = Machine::new().write("node.yaml", "[".repeat(1 << 20));
    let text = machine.refused(&Flags {
        config: Some(machine.path("node.yaml")),
        ..Flags::default()
    });
    assert!(text.starts_with("error: invalid YAML: "), "{text}");
    assert!(text.len() < 1_000, "{text}");
}
