//! Three etcd processes under the loads of `replicated`. A client needs only one call of gRPC, so it writes the frames of HTTP/2
//! itself (RFC 9113): a library would take CPU time from the processes that are measured.

use std::{collections::HashMap, io, net::TcpListener, path::Path, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Answered, CONTENT_BYTES, Load, MANY, Measured, ONE_KEY, SINGLE, Window, gather, rate,
    resident_mib, until_all_answer,
};
use crate::{
    commands::bench::{TIMEOUT, cannot},
    error::CliError,
};

/// Calls at a time on one connection.
const STREAMS: usize = 32;

const PUT: &str = "/etcdserverpb.KV/Put";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

// Types of frames (section 6), and their flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

fn failed(error: io::Error) -> CliError {
    cannot("etcd cannot be measured", &error)
}

/// A connection, with the calls that are under way.
struct Connection {
    socket: TcpStream,
    unsent: Vec<u8>,
    received: Vec<u8>,
    next_stream: u32,
    /// When each call began, and its response once that has arrived.
    calls: HashMap<u32, (Instant, Vec<u8>)>,
}

impl Connection {
    async fn open(port: u16) -> io::Result<Self> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        socket.set_nodelay(true)?;
        let mut connection = Self {
            socket,
            unsent: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            received: Vec::with_capacity(64 << 10),
            next_stream: 1,
            calls: HashMap::new(),
        };
        connection.frame(SETTINGS, 0, 0, &[]);
        // More than the responses of a run.
        connection.frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        Ok(connection)
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let [.., high, middle, low] = payload.len().to_be_bytes();
        self.unsent.extend([high, middle, low, kind, flags]);
        self.unsent.extend(stream.to_be_bytes());
        self.unsent.extend(payload);
    }

    fn begin(&mut self, path: &str, message: &[u8]) {
        // RFC 7541: `POST` and `http` from the static table, then three values with names from there.
        let mut headers = vec![0x83, 0x86];
        for (name, value) in [
            (&[4][..], path),
            (&[1], "etcd"),
            (&[15, 16], "application/grpc"),
        ] {
            let [.., length] = value.len().to_be_bytes();
            headers.extend([name, &[length], value.as_bytes()].concat());
        }
        let [.., high, low] = message.len().to_be_bytes();
        let stream = self.next_stream;
        self.next_stream += 2;
        self.frame(HEADERS, END_HEADERS, stream, &headers);
        self.frame(
            DATA,
            END_STREAM,
            stream,
            &[&[0, 0, 0, high, low], message].concat(),
        );
        self.calls.insert(stream, (Instant::now(), Vec::new()));
    }

    fn put(&mut self, key: usize) {
        const _: () = assert!(CONTENT_BYTES == 200, "its length is `0xc8 0x01` below");
        let key = format!("k{key:03}");
        self.begin(
            PUT,
            &[
                &[0x0a, 4],
                key.as_bytes(),
                &[0x12, 0xc8, 0x01],
                &[b'x'; CONTENT_BYTES],
            ]
            .concat(),
        );
    }

    /// Sends what was begun, and waits for data. Returns the calls that have ended, each with its beginning and its response.
    async fn exchange(&mut self) -> io::Result<Vec<(Instant, Vec<u8>)>> {
        self.socket.write_all(&self.unsent).await?;
        self.unsent.clear();
        if timeout(TIMEOUT, self.socket.read_buf(&mut self.received)).await?? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (mut received, mut ended) = (std::mem::take(&mut self.received), Vec::new());
        let mut rest = received.as_slice();
        while let Some((&[high, middle, low, kind, flags, stream @ ..], after)) =
            rest.split_first_chunk::<9>()
            && let Some((payload, after)) =
                after.split_at_checked(u32::from_be_bytes([0, high, middle, low]) as usize)
        {
            let stream = u32::from_be_bytes(stream);
            rest = after;
            match kind {
                SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => self.frame(PING, ACK, 0, payload),
                RESET | GO_AWAY => return Err(io::ErrorKind::ConnectionReset.into()),
                DATA => {
                    if let Some((_, response)) = self.calls.get_mut(&stream) {
                        response.extend(payload);
                    }
                }
                HEADERS if flags & END_STREAM != 0 => ended.extend(self.calls.remove(&stream)),
                _ => {}
            }
        }
        received.drain(..received.len() - rest.len());
        self.received = received;
        if ended.iter().any(|(_, response)| response.is_empty()) {
            return Err(io::Error::other("etcd has refused a call"));
        }
        Ok(ended)
    }

    /// The response to the only call.
    async fn response(mut self) -> io::Result<Vec<u8>> {
        loop {
            if let Some((_, response)) = self.exchange().await?.pop() {
                return Ok(response);
            }
        }
    }
}

async fn put_once(port: u16, key: usize) -> bool {
    let Ok(mut connection) = Connection::open(port).await else {
        return false;
    };
    connection.put(key);
    connection.response().await.is_ok()
}

/// The fields of a message of Protocol Buffers with small field numbers: numbers, and others as their bytes.
fn field(mut message: &[u8], wanted: u8) -> Option<&[u8]> {
    while let Some((tag, rest)) = message.split_first() {
        let end = rest.iter().position(|byte| byte & 0x80 == 0)? + 1;
        let (number, rest) = rest.split_at_checked(end)?;
        let (value, rest) = match (tag & 7, number) {
            (0, _) => (number, rest),
            (2, [length]) => rest.split_at_checked(usize::from(*length))?,
            _ => return None,
        };
        if tag >> 3 == wanted {
            return Some(value);
        }
        message = rest;
    }
    None
}

/// Whether the member at this port leads: the `leader` of its status is the `member_id` in the header.
async fn leads(port: u16) -> io::Result<bool> {
    let mut connection = Connection::open(port).await?;
    connection.begin(STATUS, &[]);
    let response = connection.response().await?;
    let status = response.get(5..).unwrap_or_default();
    let member = field(status, 1).and_then(|header| field(header, 2));
    Ok(member.is_some() && member == field(status, 4))
}

/// Starts the members, and returns each with its port for clients.
fn start(program: &Path, folder: &Path) -> io::Result<Vec<(u16, Child)>> {
    let free = (0..6).map(|_| TcpListener::bind("127.0.0.1:0"));
    let free: Vec<TcpListener> = free.collect::<Result<_, _>>()?;
    let ports = free
        .into_iter()
        .map(|socket| Ok(socket.local_addr()?.port()));
    let ports: Vec<u16> = ports.collect::<io::Result<_>>()?;
    let (url, (pairs, _)) = (
        |port| format!("http://127.0.0.1:{port}"),
        ports.as_chunks::<2>(),
    );
    let members: Vec<_> = (pairs.iter())
        .map(|[own, peer]| format!("m{own}={}", url(*peer)))
        .collect();
    let member = |&[own, peer]: &[u16; 2]| {
        let child = Command::new(std::path::absolute(program)?)
            .arg(format!("--name=m{own}"))
            .arg(format!("--listen-client-urls={}", url(own)))
            .arg(format!("--advertise-client-urls={}", url(own)))
            .arg(format!("--listen-peer-urls={}", url(peer)))
            .arg(format!("--initial-advertise-peer-urls={}", url(peer)))
            .arg(format!("--initial-cluster={}", members.join(",")))
            .env_clear()
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        Ok((own, child))
    };
    pairs.iter().map(member).collect()
}

/// `ports` begins with that of the leader.
async fn run(ports: &[u16], keys: usize, load: Load, time: Duration) -> Result<Answered, CliError> {
    let (window, mut clients) = (Window::of(time), JoinSet::new());
    let (keys, streams) = (
        if load.is_one_key { 1 } else { keys },
        load.in_flight.min(STREAMS),
    );
    for (number, port) in ports
        .iter()
        .cycle()
        .take(load.in_flight / streams)
        .enumerate()
    {
        let mut connection = Connection::open(*port).await.map_err(failed)?;
        clients.spawn(async move {
            let (mut answered, mut key) = (Answered::default(), number * streams);
            while window.goes_on(&answered) || !connection.calls.is_empty() {
                while window.goes_on(&answered) && connection.calls.len() < streams {
                    key = (key + 1) % keys;
                    connection.put(key);
                }
                if connection.calls.is_empty() {
                    break;
                }
                for (begun, _) in connection.exchange().await.map_err(failed)? {
                    window.note(&mut answered, begun, 1);
                }
            }
            Ok(answered)
        });
    }
    gather(clients).await
}

pub(super) async fn measure(
    program: &Path,
    keys: usize,
    time: Duration,
) -> Result<Measured, CliError> {
    let folder = tempfile::Builder::new().prefix("caxton-bench-").tempdir();
    let folder = folder.map_err(failed)?;
    let mut members = start(program, folder.path()).map_err(failed)?;
    let mut leader = 0;
    for (position, (port, _)) in members.iter().enumerate() {
        until_all_answer(1, |key| put_once(*port, key)).await?;
        if leads(*port).await.map_err(failed)? {
            leader = position;
        }
    }
    members.swap(0, leader);
    let ports: Vec<u16> = members.iter().map(|(port, _)| *port).collect();
    // Like those of Caxton, the clients know the leader.
    let (to_leader, others) = ports.split_at(1);
    let single = run(to_leader, keys, SINGLE, time).await?.times;
    run(to_leader, keys, MANY, time).await?;
    let many = rate(&run(to_leader, keys, MANY, time).await?, time);
    let mib = resident_mib(members.iter().filter_map(|(_, child)| child.id()));
    let one_key = rate(&run(to_leader, keys, ONE_KEY, time).await?, time);
    members.remove(0).1.kill().await.map_err(failed)?;
    let survivor = others.first().copied().unwrap_or_default();
    let failover_s = until_all_answer(keys, |key| put_once(survivor, key)).await?;
    for (_, mut child) in members {
        child.kill().await.map_err(failed)?;
    }
    Ok(Measured {
        many,
        one_key,
        single,
        mib,
        failover_s,
    })
}
