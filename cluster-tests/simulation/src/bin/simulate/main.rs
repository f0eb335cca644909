//! `cargo simulate`: runs one seed in this process, or many in one process each.
#![expect(clippy::disallowed_methods, reason = "it measures real time")]

mod seeds;
#[expect(
    unsafe_code,
    reason = "no safe code can replace a function of the C library"
)]
mod system;

use std::{
    io::{self, Write as _},
    process::ExitCode,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use caxton_simulation::{Settings, run, scenarios};
use clap::{CommandFactory as _, Parser, builder::PossibleValuesParser, error::ErrorKind};

/// The allocator of a real node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Unoptimized futures are large.
const STACK_BYTES: usize = 64 << 20;

/// A task that never waits stops the virtual clock, and with it every timeout of the run.
const REAL_TIME_MAX: Duration = Duration::from_mins(30);

/// How the lines begin that name a branch.
const REACHED: &str = "reached: ";

/// Runs a cluster under a virtual clock, with the limits, the workload and the faults that a seed draws.
#[derive(Clone, Debug, Parser)]
#[command(name = "cargo simulate", bin_name = "cargo simulate")]
struct Arguments {
    /// The seed, or the first of several
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run so many seeds, on all cores
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// With --seeds: run each seed twice, and compare the hashes of their events
    #[arg(long, requires = "seeds")]
    twice: bool,
    /// With --seeds: stop at the first seed that fails
    #[arg(long, requires = "seeds")]
    fail_fast: bool,
    /// The nodes at the start of `random` and `moves_and_restore`, or at the end of `growth`: 3 to 1000
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=1_000))]
    nodes: Option<u16>,
    /// A story with fixed faults
    #[arg(long, default_value = "random", value_parser = PossibleValuesParser::new(scenarios::ALL.iter().map(|one| one.name)))]
    scenario: String,
    /// Print the events of one seed, with the logs of the nodes
    #[arg(long, conflicts_with = "seeds")]
    history: bool,
    /// Print the branches that were reached
    #[arg(long)]
    reached: bool,
}

impl Arguments {
    /// Why they do not fit together.
    fn conflict(&self) -> Option<String> {
        if self.nodes.is_some() && !scenarios::WITH_NODES.contains(&self.scenario.as_str()) {
            let (name, others) = (&self.scenario, scenarios::WITH_NODES.join(", "));
            return Some(format!(
                "`{name}` has a fixed number of nodes; --nodes is for {others}"
            ));
        }
        let last = self.seed.checked_add(self.seeds.unwrap_or(1) - 1);
        (last.is_none()).then(|| format!("the last seed would exceed {}", u64::MAX))
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(conflict) = arguments.conflict() {
        (Arguments::command().error(ErrorKind::ArgumentConflict, conflict)).exit();
    }
    let has_passed = match arguments.seeds {
        Some(count) => seeds::run(&arguments, count),
        None => run_one(&arguments),
    };
    match has_passed {
        Ok(true) => Ok(ExitCode::SUCCESS),
        Err(error) if !is_closed_pipe(&error) => Err(error),
        Ok(false) | Err(_) => Ok(ExitCode::FAILURE),
    }
}

/// The reader has seen enough, as `head` does.
fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::BrokenPipe)
}

fn run_one(arguments: &Arguments) -> anyhow::Result<bool> {
    let mut scenarios = scenarios::ALL.iter();
    let scenario = scenarios.find(|one| one.name == arguments.scenario);
    let settings = Settings {
        scenario: *scenario.context("unknown scenario")?,
        seed: arguments.seed,
        nodes: arguments.nodes.map(usize::from),
        with_history: arguments.history,
    };
    let (seed, begun, (sender, ended)) = (settings.seed, Instant::now(), mpsc::channel());
    let thread = thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(move || sender.send(run(settings)))?;
    let Ok(report) = ended.recv_timeout(REAL_TIME_MAX) else {
        bail!("seed {seed} has ended without a result, or has not ended within {REAL_TIME_MAX:?}");
    };
    let (report, mut out) = (report?, io::stdout());
    write!(out, "{}", report.history)?;
    for branch in report.reached.iter().filter(|_| arguments.reached) {
        writeln!(out, "{REACHED}{branch}")?;
    }
    if let Some(violation) = &report.violation {
        let again = seeds::arguments_of(arguments, seed).join(" ");
        writeln!(
            out,
            "{violation}\nseed {seed} has failed: `cargo simulate {again}` repeats it"
        )?;
    }
    writeln!(
        out,
        "seed {seed}: events {}, {} messages, {:.1} s simulated in {:.1} s",
        report.hash,
        report.messages,
        report.simulated.as_secs_f64(),
        begun.elapsed().as_secs_f64()
    )?;
    Ok(report.violation.is_none())
}
