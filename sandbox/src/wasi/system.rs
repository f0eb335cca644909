//! Clocks, random numbers, environment, exit and terminals.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use wasmtime::component::{ComponentType, Linker, Lower, Resource};
use wasmtime::{Error, Result};

use super::imports::Interface;
use crate::clock;
use crate::fault::Fault;
use crate::host::{ProgramClock, RANDOM_PART_BYTES};
use crate::state::State;

/// Precision of all clocks. Attacks on other tenants' data through the processor's caches need a finer one.
const PRECISION: Duration = Duration::from_micros(100);

/// A time since 1970, or a span.
#[derive(Clone, Copy, Debug, ComponentType, Lower)]
#[component(record)]
struct Datetime {
    seconds: u64,
    nanoseconds: u32,
}

impl From<Duration> for Datetime {
    fn from(time: Duration) -> Self {
        Self {
            seconds: time.as_secs(),
            nanoseconds: time.subsec_nanos(),
        }
    }
}

/// A terminal. No program has one.
enum Terminal {}

pub(super) fn link(linker: &mut Linker<State>) -> Result<()> {
    link_wall_clock(linker)?;
    link_random(linker)?;
    link_environment(linker)?;
    link_terminals(linker)
}

/// `time` at the precision of the clocks.
fn coarse(time: Duration) -> Duration {
    let excess = time.subsec_nanos() % PRECISION.subsec_nanos();
    time.saturating_sub(Duration::from_nanos(excess.into()))
}

/// The precision in nanoseconds.
pub(super) fn precision() -> u64 {
    PRECISION.subsec_nanos().into()
}

fn link_wall_clock(linker: &mut Linker<State>) -> Result<()> {
    let mut clock = Interface::begin(linker, "clocks/wall-clock")?;
    clock.function("now", |state, ()| {
        let now = clock::wall().duration_since(UNIX_EPOCH);
        let now_ns = state.read_clock(ProgramClock::Wall, now.unwrap_or_default());
        Ok((Datetime::from(Duration::from_nanos(now_ns)),))
    })?;
    clock.function("resolution", |_, ()| Ok((Datetime::from(PRECISION),)))
}

/// All random numbers come from a secure generator, also those for which WASI would permit a weaker one.
fn link_random(linker: &mut Linker<State>) -> Result<()> {
    let mut random = Interface::begin(linker, "random/random")?;
    random.random_function("get-random-bytes")?;
    random.function("get-random-u64", |state, ()| Ok((state.random_number()?,)))?;
    let mut insecure = Interface::begin(linker, "random/insecure")?;
    insecure.random_function("get-insecure-random-bytes")?;
    insecure.function("get-insecure-random-u64", |state, ()| {
        Ok((state.random_number()?,))
    })?;
    let mut seed = Interface::begin(linker, "random/insecure-seed")?;
    seed.function("insecure-seed", |state, ()| {
        Ok(((state.random_number()?, state.random_number()?),))
    })
}

impl State {
    /// The reading of a clock that shows `now`, in nanoseconds.
    pub(super) fn read_clock(&self, clock: ProgramClock, now: Duration) -> u64 {
        let now_ns = u64::try_from(coarse(now).as_nanos()).unwrap_or(u64::MAX);
        if self.limits.has_journal() {
            self.host.time(clock, now_ns)
        } else {
            now_ns
        }
    }

    fn fill_random(&self, part: &mut [u8]) -> Result<()> {
        if self.limits.has_journal()
            && let Some(bytes) = self.host.random(part.len())
        {
            part.copy_from_slice(&bytes);
            return Ok(());
        }
        getrandom::fill(part).map_err(no_random)
    }

    fn random_number(&self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.fill_random(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// As many random bytes. Many of them take longer than a reaction may run without interruption.
    pub(super) async fn random_bytes(&mut self, length: u64) -> Result<Vec<u8>> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        self.check_copy(length)?;
        let mut bytes = vec![0; length];
        for part in bytes.chunks_mut(RANDOM_PART_BYTES) {
            self.fill_random(part)?;
            if part.len() == RANDOM_PART_BYTES {
                self.interrupt().await?;
            }
        }
        Ok(bytes)
    }
}

fn no_random(error: getrandom::Error) -> Error {
    Error::msg(format!("the system's random generator failed: {error}"))
}

fn link_environment(linker: &mut Linker<State>) -> Result<()> {
    let mut environment = Interface::begin(linker, "cli/environment")?;
    environment.function("get-environment", |state, ()| {
        let variables = Arc::clone(&state.environment);
        let sizes = variables
            .iter()
            .map(|(name, value)| name.len() + value.len());
        state.check_copy(sizes.sum())?;
        let copied = variables
            .iter()
            .map(|(name, value)| (name.clone(), value.clone()));
        Ok((copied.collect::<Vec<_>>(),))
    })?;
    environment.function("get-arguments", |state, ()| {
        // Only the first call has it, because it can exceed the limit `copy_bytes`.
        let text = state.argument.take();
        Ok((Vec::from_iter(text.as_deref().map(str::to_owned)),))
    })?;
    environment.function("initial-cwd", |_, ()| Ok((None::<String>,)))?;
    let mut exit = Interface::begin(linker, "cli/exit")?;
    exit.function(
        "exit",
        |state, (status,): (Result<(), ()>,)| -> Result<()> {
            Err(state.stop(Fault::exit(u8::from(status.is_err()))))
        },
    )?;
    exit.function("exit-with-code", |state, (status,): (u8,)| -> Result<()> {
        Err(state.stop(Fault::exit(status)))
    })
}

fn link_terminals(linker: &mut Linker<State>) -> Result<()> {
    for name in ["terminal-input", "terminal-output"] {
        Interface::begin(linker, &format!("cli/{name}"))?.resource::<Terminal>(name)?;
    }
    for name in ["terminal-stdin", "terminal-stdout", "terminal-stderr"] {
        let mut terminal = Interface::begin(linker, &format!("cli/{name}"))?;
        terminal.function(&format!("get-{name}"), |_, ()| {
            Ok((None::<Resource<Terminal>>,))
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_are_coarse() {
        let time = Duration::new(7, 123_456_789);
        assert_eq!(coarse(time), Duration::new(7, 123_400_000));
        assert_eq!(coarse(Duration::ZERO), Duration::ZERO);
        assert_eq!(precision(), 100_000);
    }
}
