//! Waiting for a time or for a response.
//!
//! Waiting costs no processor time. A wait for times only ends at the deadline of the reaction, because epochs interrupt only
//! running code. A wait for a response moves the deadline, and the host ends it.

use std::time::Duration;

use wasmtime::component::{Linker, Resource};
use wasmtime::{Error, Result};

use super::imports::Interface;
use super::system::precision;
use crate::clock;
use crate::fault::Fault;
use crate::host::ProgramClock;
use crate::state::State;

/// Pollables of one instance at a time, at some 100 bytes each.
pub(super) const POLLABLES_MAX: u16 = 256;

/// An event to wait for.
#[derive(Clone, Copy)]
pub(super) enum Pollable {
    /// A reading of the monotonic clock.
    At(u64),
    /// Of the HTTP exchange with this id.
    Exchange(u32, Awaited),
}

/// A part of a response.
#[derive(Clone, Copy)]
pub(super) enum Awaited {
    Head,
    Data,
}

pub(super) fn link(linker: &mut Linker<State>) -> Result<()> {
    type One = (Resource<Pollable>,);
    let mut poll = Interface::begin(linker, "io/poll")?;
    poll.resource_with::<Pollable>("pollable", |state, pollable| {
        state.wasi().pollables.delete(pollable)?;
        Ok(())
    })?;
    poll.async_function("[method]pollable.ready", |state, (one,): One| {
        Box::pin(async move {
            let one = *state.wasi().pollables.get(&one)?;
            state
                .await_exchanges(&exchanges(&[one]), Some(Duration::ZERO))
                .await?;
            let now = state.time_for(&[one]);
            Ok((!state.ready(&[one], now).is_empty(),))
        })
    })?;
    poll.async_function("[method]pollable.block", |state, (one,): One| {
        Box::pin(async move { state.poll_handles(&[one]).await.map(drop) })
    })?;
    poll.async_function("poll", |state, (all,): (Vec<Resource<Pollable>>,)| {
        Box::pin(async move { Ok((state.poll_handles(&all).await?,)) })
    })?;
    link_monotonic_clock(linker)
}

/// This clock begins with the instance.
fn link_monotonic_clock(linker: &mut Linker<State>) -> Result<()> {
    let mut clock = Interface::begin(linker, "clocks/monotonic-clock")?;
    clock.function("now", |state, ()| Ok((state.monotonic(),)))?;
    clock.function("resolution", |_, ()| Ok((precision(),)))?;
    clock.function("subscribe-instant", |state, (when,): (u64,)| {
        Ok((state.pollable(when)?,))
    })?;
    clock.function("subscribe-duration", |state, (pause,): (u64,)| {
        let when = state.monotonic().saturating_add(pause);
        Ok((state.pollable(when)?,))
    })
}

fn exchanges(pollables: &[Pollable]) -> Vec<(u32, Awaited)> {
    let exchange = |pollable: &Pollable| match *pollable {
        Pollable::Exchange(id, awaited) => Some((id, awaited)),
        Pollable::At(_) => None,
    };
    pollables.iter().filter_map(exchange).collect()
}

impl State {
    /// The monotonic clock, in nanoseconds.
    fn monotonic(&mut self) -> u64 {
        let since = clock::now().saturating_duration_since(self.wasi().started);
        self.read_clock(ProgramClock::Monotonic, since)
    }

    /// The same, if one of `pollables` depends on it. Each reading is an entry in the journal of a run.
    fn time_for(&mut self, pollables: &[Pollable]) -> u64 {
        let is_needed = pollables
            .iter()
            .any(|pollable| matches!(pollable, Pollable::At(1..)));
        if is_needed { self.monotonic() } else { 0 }
    }

    /// A new pollable that is ready at `when` by the monotonic clock.
    pub(super) fn pollable(&mut self, when: u64) -> Result<Resource<Pollable>> {
        // SECURITY: ready only when the coarse clock advances. Else programs could measure nanoseconds by asking a
        // pollable whether it is ready.
        let when = when.div_ceil(precision()).saturating_mul(precision());
        self.add_pollable(Pollable::At(when))
    }

    pub(super) fn add_pollable(&mut self, pollable: Pollable) -> Result<Resource<Pollable>> {
        self.wasi().pollables.push(pollable).map_err(|_full| {
            let max = u64::from(POLLABLES_MAX);
            self.stop(Fault::OverLimit {
                limit: "pollables",
                value: max + 1,
                max,
            })
        })
    }

    /// The positions of the pollables that are ready.
    fn ready(&mut self, pollables: &[Pollable], now: u64) -> Vec<u32> {
        let ready = (0_u32..)
            .zip(pollables)
            .filter(|(_, pollable)| match **pollable {
                Pollable::At(at) => at <= now,
                Pollable::Exchange(id, awaited) => self.is_exchange_ready(id, awaited),
            });
        ready.map(|(position, _)| position).collect()
    }

    async fn poll_handles(&mut self, handles: &[Resource<Pollable>]) -> Result<Vec<u32>> {
        let table = &self.wasi().pollables;
        let pollables = handles.iter().map(|handle| table.get(handle).copied());
        let pollables: Vec<Pollable> = pollables.collect::<Result<_, _>>()?;
        self.poll(&pollables).await
    }

    /// Waits until one of `pollables` is ready, and returns the positions of all that are.
    pub(super) async fn poll(&mut self, pollables: &[Pollable]) -> Result<Vec<u32>> {
        if pollables.is_empty() {
            return Err(Error::msg("`poll` needs at least one pollable"));
        }
        let times = pollables.iter().filter_map(|pollable| match pollable {
            Pollable::At(at) => Some(*at),
            Pollable::Exchange(..) => None,
        });
        let (first, exchanges) = (times.min(), exchanges(pollables));
        loop {
            let now = self.time_for(pollables);
            let mut pause = first.map(|first| Duration::from_nanos(first.saturating_sub(now)));
            // Also then responses are looked for: a pollable that is always ready must not hide them.
            if !self.ready(pollables, now).is_empty() {
                pause = Some(Duration::ZERO);
            }
            let has_waited = self.await_exchanges(&exchanges, pause).await?;
            let now = self.time_for(pollables);
            let ready = self.ready(pollables, now);
            match first {
                _ if !ready.is_empty() => return Ok(ready),
                _ if has_waited => self.charge()?,
                Some(first) => {
                    return self
                        .sleep_until(first)
                        .await
                        .map(|now| self.ready(pollables, now));
                }
                None => self.fail_unsent(&exchanges),
            }
        }
    }

    /// Returns a time that is not before `until`. Ends the reaction when its `wall` is used up.
    async fn sleep_until(&mut self, until: u64) -> Result<u64> {
        let pause = Duration::from_nanos(until.saturating_sub(self.monotonic()));
        // A run that catches up has had this sleep. The clock is coarse, so its reading can be one step short.
        let ahead = self.read_clock(ProgramClock::MonotonicAhead, Duration::ZERO);
        if ahead > 0 && ahead.saturating_add(precision()) >= until {
            return Ok(self.monotonic().max(until));
        }
        let left = self.wall_left();
        self.slept += pause.min(left);
        tokio::time::sleep(pause.min(left)).await;
        if pause > left {
            let max = self.limits.wall;
            return Err(self.stop(Fault::OutOfTime { limit: "wall", max }));
        }
        Ok(self.monotonic().max(until))
    }
}
