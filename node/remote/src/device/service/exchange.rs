//! Passes lines between the programs, the switchboard and the link.

use std::{
    collections::{HashMap, VecDeque},
    sync::Mutex,
    time::Duration,
};

use bytes::Bytes;
use caxton_capabilities::Address;
use serde::Serialize;
use tokio::{
    sync::{Notify, mpsc},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use super::Status;
use crate::{
    device::{
        endpoint::Endpoint,
        link::Requests,
        programs::{self, Input, Socket},
        switchboard::{Effect, ProgramId, Switchboard},
    },
    protocol::{Closed, Event, Posture, Request, line, locked},
};

/// The program on the standard streams.
const STDIO: ProgramId = 0;

#[derive(Serialize)]
#[serde(tag = "type", rename = "status")]
struct StatusLine {
    r#ref: u64,
    #[serde(flatten)]
    status: Status,
}

#[derive(Default)]
struct State {
    board: Switchboard,
    programs: HashMap<ProgramId, programs::Outlet>,
    /// Programs that only wait for answers.
    ending: Vec<ProgramId>,
    /// Bounded by the switchboard's open requests.
    to_gateway: VecDeque<Bytes>,
}

pub(super) struct Exchange {
    pub(super) status: Mutex<Status>,
    state: Mutex<State>,
    begun: Instant,
    has_lines: Notify,
    has_room: Notify,
}

impl Exchange {
    pub(super) fn new(agent: Address, posture: Posture) -> Self {
        let status = Status {
            agent,
            state: "connecting",
            reason: None,
            refused: false,
            listening: false,
            session: None,
            token: None,
            gateway: None,
            node: None,
            websocket: None,
            rtt_us: None,
            connections: 0,
            heartbeats: 0,
            posture,
            posture_problem: None,
            renewal_problem: None,
            tunnel_address: None,
            tunnel_mtu: None,
        };
        Self {
            status: Mutex::new(status),
            state: Mutex::default(),
            begun: Instant::now(),
            has_lines: Notify::new(),
            has_room: Notify::new(),
        }
    }

    /// Changes the switchboard, and performs its effects.
    fn change(&self, change: impl FnOnce(&mut State, Duration)) {
        let state = &mut *locked(&self.state);
        let had_room = state.board.has_room();
        change(state, self.begun.elapsed());
        while !state.board.effects.is_empty() {
            for effect in std::mem::take(&mut state.board.effects) {
                match effect {
                    Effect::ToGateway(line) => {
                        state.to_gateway.push_back(line);
                        self.has_lines.notify_one();
                    }
                    Effect::ToProgram(program, line) => {
                        if state
                            .programs
                            .get(&program)
                            .is_some_and(|lines| lines.send(line).is_none())
                        {
                            state.programs.remove(&program);
                            state.board.leave(program);
                        }
                    }
                }
            }
        }
        for program in state
            .ending
            .extract_if(.., |program| !state.board.owes(*program))
        {
            state.programs.remove(&program);
        }
        if !had_room && state.board.has_room() {
            self.has_room.notify_one();
        }
    }

    pub(super) fn reset(&self, line_bytes_max: Option<usize>) {
        self.change(|state, now| {
            state.to_gateway.clear();
            state.board.reset(line_bytes_max, now);
        });
    }

    pub(super) fn receive(&self, line: Bytes) {
        self.change(|state, now| state.board.event(line, now));
    }

    fn take_line(&self) -> Option<Bytes> {
        locked(&self.state).to_gateway.pop_front()
    }

    /// The next line for the gateway.
    pub(super) async fn next_line(&self) -> Bytes {
        loop {
            if let Some(line) = self.take_line() {
                return line;
            }
            self.has_lines.notified().await;
        }
    }

    /// Returns when the cluster has received all lines so far.
    pub(super) async fn settled(&self, requests: &mut Requests) -> Result<(), Closed> {
        let (sender, mut answers) = programs::Outlet::new();
        self.change(|state, now| {
            state.programs.insert(ProgramId::MAX, sender);
            state.board.request(
                ProgramId::MAX,
                Request::Find {
                    r#ref: 0,
                    service: String::new(),
                },
                now,
            );
        });
        loop {
            tokio::select! {
                line = self.next_line() => requests.write(line).await?,
                _answer = answers.recv() => return Ok(()),
            }
        }
    }

    fn take(&self, input: Input, endpoint: &mut Endpoint) {
        self.change(|state, now| match input {
            Input::Joined(program, lines) => drop(state.programs.insert(program, lines)),
            Input::Post(program, owner, request) => state.board.call(program, owner, *request, now),
            Input::Ended(program) => {
                endpoint.retain(|other| other != program && state.programs.contains_key(&other));
                state.board.leave(program);
                state.ending.push(program);
            }
            Input::Line(program, _) if !state.programs.contains_key(&program) => {}
            Input::Line(program, text) => match Request::parse(&text) {
                Ok(Request::Status { r#ref }) => {
                    let status = Status {
                        listening: state.board.is_listening(),
                        ..locked(&self.status).clone()
                    };
                    state.board.effects.push(Effect::ToProgram(
                        program,
                        line(&StatusLine { r#ref, status }),
                    ));
                }
                Ok(Request::Endpoint { r#ref }) => {
                    let answer = endpoint.grant(program, r#ref).unwrap_or_else(|error| {
                        let reason = format!("cannot listen on loopback: {error}");
                        line(&Event::error(Some(r#ref), "failed", reason))
                    });
                    state.board.effects.push(Effect::ToProgram(program, answer));
                }
                Ok(request) => state.board.request(program, request, now),
                Err(answer) => {
                    state
                        .board
                        .effects
                        .push(Effect::ToProgram(program, line(&answer)));
                    if let Some(failure) = Request::failure_in(&text) {
                        state.board.request(program, failure, now);
                    }
                }
            },
        });
    }

    /// Serves programs, until the one on the standard streams has ended. Returns whether a request of that one has failed.
    pub(super) async fn run(&self, socket: &Socket, has_stdio: bool) -> bool {
        let (inputs, mut received) = mpsc::channel(16);
        let mut endpoint = Endpoint::new(inputs.clone());
        let (mut tasks, mut last_program) = (JoinSet::new(), STDIO);
        let stdio = programs::serve(
            STDIO,
            tokio::io::stdin(),
            tokio::io::stdout(),
            inputs.clone(),
        );
        let (mut stdio, mut ticks) = (Box::pin(stdio), interval(Duration::from_millis(250)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_room = locked(&self.state).board.has_room();
            tokio::select! {
                has_failed = &mut stdio, if has_stdio => return has_failed,
                Some(input) = received.recv(), if has_room => self.take(input, &mut endpoint),
                () = self.has_room.notified() => {}
                Some((stream, place)) = socket.accept() => {
                    last_program += 1;
                    let (reader, writer) = stream.into_split();
                    let served = programs::serve(last_program, reader, writer, inputs.clone());
                    tasks.spawn(async move { (served.await, drop(place)) });
                }
                Some(_ended) = tasks.join_next() => {}
                _ = ticks.tick() => {
                    let reason = locked(&self.status).reason.clone();
                    self.change(|state, now| state.board.tick(now, reason.as_deref().unwrap_or("no gateway has answered yet")));
                }
            }
        }
    }
}
