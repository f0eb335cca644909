//! The examples of each command, from `examples.txt`.

const TEXT: &str = include_str!("examples.txt");

/// How the test of the examples treats one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trial {
    /// It runs to its end.
    Run,
    /// It is interrupted after its first output.
    Interrupt,
    /// It is only parsed.
    Parse,
}

/// A line for a shell.
#[derive(Clone, Copy, Debug)]
pub struct Example {
    /// The names of the command whose help shows it.
    pub command: &'static str,
    /// The text; it has several lines if they end with a backslash.
    pub text: &'static str,
    /// How it is tested.
    pub trial: Trial,
}

/// All examples, in the order in which they can be run.
pub fn examples() -> impl Iterator<Item = Example> {
    TEXT.split("\n[").skip(1).flat_map(|section| {
        let (command, mut rest) = section.split_once("]\n").unwrap_or_default();
        std::iter::from_fn(move || {
            let is_end =
                |(at, _): &(usize, &str)| rest.get(..*at).is_some_and(|line| !line.ends_with('\\'));
            let (end, _) = rest.match_indices('\n').find(is_end)?;
            let line = rest.get(..end)?;
            rest = rest.get(end + 1..)?;
            let (trial, text) = match line.split_once(' ')? {
                ("&", text) => (Trial::Interrupt, text),
                ("~", text) => (Trial::Parse, text),
                _ => (Trial::Run, line),
            };
            Some(Example {
                command,
                text,
                trial,
            })
        })
    })
}
