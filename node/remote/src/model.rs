//! All histories of one agent's sessions within small bounds, on the real [`Pulse`] and [`Lease`]: lost heartbeats and frames, replays,
//! reconnects to another gateway, crashes of gateways and homes, a termination and a revocation that reach each gateway by itself.
//!
//! Neither core takes the wall clock, so a step of it is no event here; the tests of clusters set the clocks of real nodes. What must
//! hold is stated in terms of when the device last proved its key, which the cores do not know.

use std::{collections::HashSet, time::Duration};

use crate::{
    gateway::pulse::{Nonce, Pulse, Step},
    lease::Lease,
};

/// In ticks.
const INTERVAL: u8 = 2;
const HORIZON: u8 = 11;
const CONNECTIONS_MAX: u8 = 3;
/// Lost frames, crashes, replays and actions of an operator in one history. Heartbeats can be late or lost without limit.
const FAULTS_MAX: u8 = 2;

fn at(tick: u8) -> Duration {
    Duration::from_secs(tick.into())
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Connection {
    id: u8,
    session: u8,
    pulse: Pulse,
    is_suspended: bool,
    /// The challenge that the device has not answered, and its tick.
    challenge: Option<(Nonce, u8)>,
    /// The last heartbeat, which an attacker can replay: nonce and generation of the token.
    recorded: Option<(Nonce, u64)>,
    proven: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct World {
    now: u8,
    gateways: [Option<Connection>; 2],
    lease: Option<Lease<u8>>,
    connections: u8,
    /// The device's session, and when the home last learned of a proof for it or took it over.
    session: Option<(u8, u8)>,
    terminated: Option<u8>,
    /// Which gateways know that the agent is revoked.
    revoked: [bool; 2],
    faults: u8,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Tick,
    Connect(usize),
    Heartbeat {
        gateway: usize,
        reaches_home: bool,
    },
    Replay(usize),
    /// A fresh signature with a token that has rotated twice.
    OldToken(usize),
    CrashGateway(usize),
    CrashHome,
    Terminate,
    Revoke(usize),
}

/// How often each outcome was seen, so that no property holds for lack of cases.
#[derive(Debug, Default)]
struct Seen {
    resumed: u64,
    not_resumed: u64,
    expired: u64,
    late: u64,
    replays: u64,
    old_tokens: u64,
}

impl World {
    fn events(&self) -> impl Iterator<Item = Event> {
        let of = |gateway| {
            let beat = |reaches_home| Event::Heartbeat {
                gateway,
                reaches_home,
            };
            [
                Event::Connect(gateway),
                beat(true),
                beat(false),
                Event::Replay(gateway),
                Event::OldToken(gateway),
                Event::CrashGateway(gateway),
                Event::Revoke(gateway),
            ]
        };
        [Event::Tick, Event::CrashHome, Event::Terminate]
            .into_iter()
            .chain(of(0))
            .chain(of(1))
    }

    /// Whether the device's session must be alive: it can then be continued, and otherwise never again.
    fn must_live(&self) -> bool {
        self.session.is_some_and(|(session, proven)| {
            self.now < proven + 3 * INTERVAL && self.terminated != Some(session)
        })
    }

    /// The gateway ends a connection with its session.
    fn end(&mut self, gateway: usize) {
        let ended = self.gateways[gateway].take().unwrap();
        if self
            .lease
            .take_if(|lease| lease.connection == u64::from(ended.id))
            .is_some()
        {
            self.session = None;
        }
    }

    fn tick(&mut self, seen: &mut Seen) {
        self.now += 1;
        self.lease.take_if(|lease| lease.is_expired(at(self.now)));
        for gateway in 0..2 {
            let Some(connection) = &mut self.gateways[gateway] else {
                continue;
            };
            let silence = self.now - connection.proven;
            match connection.pulse.tick(at(self.now), || [self.now; 32]) {
                Some(Step::Challenge { nonce, .. }) => {
                    connection.challenge = Some((nonce, self.now))
                }
                Some(Step::Suspend) => connection.is_suspended = true,
                Some(Step::End) => {
                    assert_eq!(silence, 3 * INTERVAL, "a session that must live was ended");
                    seen.expired += 1;
                    // The frame that reports it is lost: the lease must end the session by itself.
                    self.gateways[gateway] = None;
                    continue;
                }
                None => {}
            }
            assert!(silence < 3 * INTERVAL, "a session that must end is alive");
            assert_eq!(connection.is_suspended, silence >= 2 * INTERVAL);
        }
    }

    fn connect(&mut self, gateway: usize, seen: &mut Seen) {
        self.connections += 1;
        let (id, resume) = (self.connections, self.session.map(|(session, _)| session));
        let continued = self.lease.filter(|lease| {
            lease.continues(resume, at(self.now)) && self.terminated != Some(lease.session)
        });
        assert_eq!(
            continued.is_some(),
            self.must_live(),
            "a session was revived, or lost"
        );
        *(if continued.is_some() {
            &mut seen.resumed
        } else {
            &mut seen.not_resumed
        }) += u64::from(resume.is_some());
        let session = continued.map_or(id, |lease| lease.session);
        (self.lease, self.session) = (
            Some(Lease::new(session, id.into(), at(self.now), at(INTERVAL))),
            Some((session, self.now)),
        );
        // The former connection is not told that it was replaced.
        let pulse = Pulse::new(at(self.now), at(INTERVAL), at(INTERVAL));
        self.gateways[gateway] = Some(Connection {
            id,
            session,
            pulse,
            is_suspended: false,
            challenge: None,
            recorded: None,
            proven: self.now,
        });
    }

    fn heartbeat(&mut self, gateway: usize, reaches_home: bool, seen: &mut Seen) -> Option<()> {
        let (must_live, connection) = (self.must_live(), self.gateways[gateway].as_mut()?);
        let ((nonce, _), generation) =
            (connection.challenge.take()?, connection.pulse.generation());
        // The previous token is still valid.
        let previous = (generation - 1).max(1);
        assert_eq!(
            connection
                .pulse
                .heartbeat(at(self.now), Some(previous), |open| *open == nonce),
            Ok(()),
            "a valid heartbeat was refused"
        );
        seen.late += u64::from(connection.is_suspended);
        (
            connection.is_suspended,
            connection.proven,
            connection.recorded,
        ) = (false, self.now, Some((nonce, generation)));
        if reaches_home {
            let confirmed = Lease::confirm(
                self.lease.as_mut(),
                connection.id.into(),
                at(self.now),
                Some(at(INTERVAL)),
            );
            assert_eq!(
                confirmed.is_ok(),
                must_live && connection.id == self.connections,
                "only the newest connection has the session"
            );
            match confirmed {
                Ok(()) => self.session = Some((connection.session, self.now)),
                Err(_) => self.gateways[gateway] = None,
            }
        }
        Some(())
    }

    /// `None` if the event cannot happen now.
    fn after(mut self, event: Event, seen: &mut Seen) -> Option<Self> {
        let is_fault = !matches!(
            event,
            Event::Tick
                | Event::Connect(_)
                | Event::Heartbeat {
                    reaches_home: true,
                    ..
                }
        );
        self.faults += u8::from(is_fault);
        match event {
            _ if self.faults > FAULTS_MAX => return None,
            Event::Tick if self.now < HORIZON => self.tick(seen),
            Event::Connect(gateway)
                if self.connections < CONNECTIONS_MAX && !self.revoked[gateway] =>
            {
                self.connect(gateway, seen)
            }
            Event::Tick | Event::Connect(_) => return None,
            Event::Heartbeat {
                gateway,
                reaches_home,
            } => self.heartbeat(gateway, reaches_home, seen)?,
            Event::Replay(gateway) => {
                let Connection {
                    mut pulse,
                    recorded,
                    ..
                } = self.gateways[gateway]?;
                let (nonce, generation) = recorded?;
                assert!(
                    pulse
                        .heartbeat(at(self.now), Some(generation), |open| *open == nonce)
                        .is_err(),
                    "a replay was accepted"
                );
                seen.replays += 1;
                self.end(gateway);
            }
            Event::OldToken(gateway) => {
                let mut pulse = self.gateways[gateway]
                    .filter(|connection| connection.challenge.is_some())?
                    .pulse;
                let old = pulse.generation().checked_sub(2).filter(|old| *old > 0)?;
                assert!(
                    pulse.heartbeat(at(self.now), Some(old), |_| true).is_err(),
                    "an old token was accepted"
                );
                seen.old_tokens += 1;
                self.end(gateway);
            }
            Event::CrashGateway(gateway) => drop(self.gateways[gateway].take()?),
            Event::CrashHome => {
                let stored = self.lease?;
                self.lease = Some(Lease::new(
                    stored.session,
                    stored.connection,
                    at(self.now),
                    at(INTERVAL),
                ));
                self.session = self.session.map(|(session, _)| (session, self.now));
            }
            Event::Terminate => self.terminated = Some(self.lease.take()?.session),
            Event::Revoke(gateway) => {
                self.revoked[gateway] = true;
                self.gateways[gateway].inspect(|_| self.end(gateway));
            }
        }
        Some(self)
    }
}

#[test]
fn no_history_revives_a_session_or_ends_a_valid_one() {
    let (mut known, mut open, mut seen) = (HashSet::new(), vec![World::default()], Seen::default());
    while let Some(world) = open.pop() {
        open.extend(
            world
                .events()
                .filter_map(|event| world.after(event, &mut seen))
                .filter(|next| known.insert(*next)),
        );
    }
    println!("{} states; {seen:?}", known.len());
    let Seen {
        resumed,
        not_resumed,
        expired,
        late,
        replays,
        old_tokens,
    } = seen;
    assert!(
        [resumed, not_resumed, expired, late, replays, old_tokens]
            .iter()
            .all(|count| *count > 0)
    );
}
