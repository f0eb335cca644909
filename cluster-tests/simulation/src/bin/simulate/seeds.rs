//! Runs many seeds, each in a process of its own: libraries have counters that a run would inherit from the one before it.

use std::{
    collections::BTreeMap,
    env,
    io::{self, Write as _},
    process::Command,
    sync::Mutex,
    thread,
};

use anyhow::Context as _;

use crate::{Arguments, REACHED};

/// The arguments that run one seed.
pub(crate) fn arguments_of(arguments: &Arguments, seed: u64) -> Vec<String> {
    let mut all = vec![format!("--seed={seed}")];
    all.extend(arguments.nodes.map(|nodes| format!("--nodes={nodes}")));
    if arguments.scenario != "random" {
        all.push(format!("--scenario={}", arguments.scenario));
    }
    all
}

/// What the process of a seed has printed.
struct Printed {
    has_passed: bool,
    reached: Vec<String>,
    report: String,
}

impl Printed {
    fn of(arguments: &Arguments, seed: u64) -> anyhow::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        let output = command.args(arguments_of(arguments, seed)).arg("--reached");
        let output = output.output().context("cannot start a run")?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let (reached, report): (Vec<_>, Vec<_>) =
            text.lines().partition(|line| line.starts_with(REACHED));
        Ok(Self {
            has_passed: output.status.success(),
            reached: reached
                .iter()
                .map(|line| line.replacen(REACHED, "", 1))
                .collect(),
            report: report.join("\n"),
        })
    }

    fn hash(&self) -> Option<&str> {
        self.report.rsplit_once(": events ")?.1.split(',').next()
    }
}

#[derive(Default)]
struct Totals {
    begun: u64,
    failed: Vec<u64>,
    /// The number of seeds that have reached each branch.
    reached: BTreeMap<String, u64>,
}

/// Returns whether all seeds have passed.
pub(crate) fn run(arguments: &Arguments, count: u64) -> anyhow::Result<bool> {
    let totals = Mutex::new(Totals::default());
    let totals = || totals.lock().expect("no thread panics with it");
    let next = || {
        let mut totals = totals();
        let is_over = totals.begun == count || (arguments.fail_fast && !totals.failed.is_empty());
        totals.begun += u64::from(!is_over);
        (!is_over).then(|| arguments.seed + (totals.begun - 1))
    };
    let work = || {
        while let Some(seed) = next() {
            let mut printed = Printed::of(arguments, seed)?;
            if arguments.twice && Printed::of(arguments, seed)?.hash() != printed.hash() {
                printed.has_passed = false;
                printed.report += &format!("\nseed {seed} has other events in a second run");
            }
            let mut totals = totals();
            writeln!(io::stdout(), "{}", printed.report)?;
            totals.failed.extend((!printed.has_passed).then_some(seed));
            for branch in printed.reached {
                *totals.reached.entry(branch).or_default() += 1;
            }
        }
        anyhow::Ok(())
    };
    thread::scope(|scope| {
        let cores = 0..thread::available_parallelism()?.get();
        let threads: Vec<_> = cores.map(|_| scope.spawn(work)).collect();
        (threads.into_iter()).try_for_each(|thread| thread.join().expect("it does not panic"))
    })?;
    let mut totals = totals();
    let mut reached: Vec<_> = totals
        .reached
        .iter()
        .map(|(name, seeds)| (seeds, name))
        .collect();
    reached.sort_unstable();
    let mut out = io::stdout();
    if arguments.reached {
        writeln!(out, " seeds that have reached it, and the branch")?;
        for (seeds, branch) in reached {
            writeln!(out, "{seeds:6} {branch}")?;
        }
    }
    totals.failed.sort_unstable();
    let (count, twice) = (
        totals.begun,
        if arguments.twice { ", each twice" } else { "" },
    );
    writeln!(out, "{count} seeds{twice}; failed: {:?}", totals.failed)?;
    Ok(totals.failed.is_empty())
}
