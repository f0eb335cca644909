//! The smoke run of a fuzz target: its corpus, and inputs made from it by a fixed sequence of mutations.
//!
//! Every crate's `fuzz/mod.rs` includes this file in its tests. The run is not guided by
//! coverage: cargo-fuzz does that with the same targets (`cargo fuzz run --fuzz-dir CRATE/fuzz NAME`).
//! Every run has the same inputs. `CAXTON_FUZZ_ROUNDS` sets their number; with
//! `CAXTON_FUZZ_TELL` each input is printed before it is tried, for failures that abort the process.

use std::{
    env, fs,
    panic::{self, AssertUnwindSafe},
    path::Path,
};

/// Longest generated input: longer ones find little more and are slow.
const BYTES_MAX: usize = 16 << 10;
/// Pieces that often break decoders.
const PIECES: &[&[u8]] = &[
    b"",
    b"\0",
    b"\xff",
    b"\xff\xff\xff\xff",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01",
    b"\n",
    b"\r\n",
    b"\n\n",
    b" ",
    b"/",
    b":",
    b": ",
    b"-",
    b"_",
    b"@",
    b"%",
    b"\"",
    b"{",
    b"[",
    b"}",
    b"]",
    b"&",
    b"=",
    b"#",
    b"'",
    b"0",
    b"-1",
    b"+1",
    b"18446744073709551615",
    b"18446744073709551616",
    b"9223372036854775807",
    b"1e308",
    b"null",
    b"\xc3\xa9",
    b"\xe2\x80\xae",
    b"\x1b[2J",
    b"\\u001b[2J",
    b"\xef\xbb\xbf",
];

/// Runs `target` on each file of `folder/corpus/name` and on [`ROUNDS`] mutations of them. The target returns
/// whether the input parsed. A seed must parse, unless its file's name starts with `refused`: a
/// corpus of an old format would test nothing.
///
/// # Panics
/// The target panicked. The input is printed as a command that adds it to the
/// corpus, so that every later run starts with it.
pub(crate) fn smoke(folder: &str, name: &str, target: fn(&[u8]) -> bool) {
    let corpus = Path::new(folder).join("fuzz/corpus").join(name);
    let seeds = seeds(&corpus);
    let mut chance = Chance(fnv(name.as_bytes()));
    let mut seen = 0_u64;
    let tell = asked("CAXTON_FUZZ_TELL").is_some();
    let mut feed = |input: &[u8]| {
        seen += 1;
        if tell {
            eprintln!("{name} {seen}: {}", replay(&corpus, input));
        }
        let ended = panic::catch_unwind(AssertUnwindSafe(|| target(input)));
        ended.unwrap_or_else(|panic| {
            let escaped = input.escape_ascii();
            eprintln!("fuzz target `{name}` failed at input {seen}: b\"{escaped}\"");
            eprintln!("replay: {}", replay(&corpus, input));
            panic::resume_unwind(panic);
        })
    };
    feed(b"");
    for (file, seed) in &seeds {
        let parsed = feed(seed) || file.starts_with("refused");
        assert!(parsed, "{}/{file} no longer parses", corpus.display());
    }
    let seeds: Vec<Vec<u8>> = seeds.into_iter().map(|(_, seed)| seed).collect();
    let rounds = asked("CAXTON_FUZZ_ROUNDS");
    let default: u64 = caxton_testing::rounds::few_or_all(300, 2_000);
    for _ in 0..rounds.map_or(default, |text| text.parse().expect("a number of rounds")) {
        feed(&chance.input(&seeds));
    }
}

fn seeds(corpus: &Path) -> Vec<(String, Vec<u8>)> {
    let entries =
        fs::read_dir(corpus).unwrap_or_else(|error| panic!("{}: {error}", corpus.display()));
    let mut seeds: Vec<_> = entries
        .map(|entry| entry.expect("a folder of ours"))
        .map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, fs::read(entry.path()).expect("a file of ours"))
        })
        .collect();
    seeds.sort();
    assert!(!seeds.is_empty(), "{} is empty", corpus.display());
    seeds
}

/// The command that adds an input to the corpus, in a file named after its hash.
fn replay(corpus: &Path, input: &[u8]) -> String {
    let bytes: String = input.iter().map(|byte| format!("\\{byte:03o}")).collect();
    format!(
        "printf '{bytes}' > {}/{:016x}",
        corpus.display(),
        fnv(input)
    )
}

#[expect(
    clippy::disallowed_methods,
    reason = "a test takes no flags; these variables only change the length and output of the run"
)]
fn asked(variable: &str) -> Option<String> {
    env::var(variable).ok()
}

/// FNV-1a, 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// SplitMix64: small, with the same numbers on every platform.
struct Chance(u64);

impl Chance {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, or 0 if `bound` is 0.
    fn below(&mut self, bound: usize) -> usize {
        let drawn = self.next() % u64::try_from(bound.max(1)).unwrap_or(u64::MAX);
        usize::try_from(drawn).unwrap_or(0)
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }

    /// A seed with one to five mutations.
    fn input(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut input = seeds[self.below(seeds.len())].clone();
        for _ in 0..=self.below(5) {
            self.mutate(&mut input, seeds);
        }
        input.truncate(BYTES_MAX);
        input
    }

    fn mutate(&mut self, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
        let at = self.below(input.len() + 1);
        let to = at + self.below((input.len() - at).min(64) + 1);
        match self.below(9) {
            0 => input.truncate(at),
            1 => drop(input.drain(at..to)),
            2 => {
                let twice = input[at..to].to_vec();
                input.splice(at..at, twice);
            }
            3 => {
                let byte = self.byte();
                input.splice(at..to, [byte]);
            }
            4 | 5 => {
                let piece = PIECES[self.below(PIECES.len())];
                let to = if self.below(2) == 0 { at } else { to };
                input.splice(at..to, piece.iter().copied());
            }
            6 => {
                let other = &seeds[self.below(seeds.len())];
                let from = self.below(other.len() + 1);
                input.splice(at.., other[from..].iter().copied());
            }
            _ => {
                let bit = 1 << self.below(8);
                if let Some(byte) = input.get_mut(at) {
                    *byte ^= bit;
                }
            }
        }
    }
}
