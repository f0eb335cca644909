//! Frames between gateways and homes. One batch for each node is on its way at a time, so frames keep their order and use one stream.
//!
//! Nothing is sent twice. If a batch fails, both nodes forget which connections they have attached to each other, and gateways attach
//! them again.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use caxton_capabilities::{Address, Name, SessionId};
use caxton_mesh::call::Raw;
use caxton_remote::{
    gateway::ClientId,
    lease::ConnectionId,
    protocol::{Closed, Posture},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::sleep};

use crate::{
    Devices,
    calls::FRAMES,
    locked,
    rows::{Origin, SessionRecord},
};

/// A batch ends with the frame that passes this size.
const BATCH_BYTES: usize = 192 << 10;
/// Queued bytes for one node above which packets are dropped, lines of devices wait, and the link counts as lost.
const PACKET_BYTES_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: usize = 8 << 20;
const QUEUE_BYTES_MAX: usize = 256 << 20;
const BATCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Between attempts to report a loss, and their number. After them a heartbeat shows it.
const RETRY: Duration = Duration::from_millis(250);
const RETRIES_MAX: u32 = 40;

/// The head of a frame. Lines and packets are its payload.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame {
    Home(Address, ToHome),
    Gateway(ConnectionId, ToGateway),
    Tunnel(ToTunnel),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ToHome {
    /// `open` is set until the connection has a session, and has the one to continue.
    Attach {
        origin: Origin,
        attempt: u32,
        open: Option<Option<SessionId>>,
    },
    Heartbeat(ConnectionId),
    Suspend(ConnectionId),
    Line(ConnectionId, ClientId),
    /// A WebSocket has closed.
    Leave(ConnectionId, ClientId),
    Detach {
        connection: ConnectionId,
        ends_session: bool,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ToGateway {
    Attached {
        attempt: u32,
        record: SessionRecord,
    },
    /// This node is not the home, or no longer knows the connection.
    Lost,
    Close(Closed),
    Line(ClientId),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ToTunnel {
    Announce {
        agent: Address,
        connection: ConnectionId,
        origin: IpAddr,
        posture: Posture,
        address: Ipv4Addr,
        routes: Vec<(Ipv4Addr, u8)>,
        lasts: Duration,
    },
    Withdraw(Address, ConnectionId),
    /// Asks for all announcements, after a start.
    Query,
    Packet {
        from: Address,
        to: ConnectionId,
    },
}

/// The head of a batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Batch {
    process: u64,
    number: u64,
    follows_loss: bool,
}

/// The frames for one node, encoded.
#[derive(Debug, Default)]
struct Queue {
    batches: std::collections::VecDeque<Vec<u8>>,
    bytes: usize,
    number: u64,
    has_loss: bool,
    is_sending: bool,
}

impl Queue {
    fn lose(&mut self) {
        (self.batches, self.bytes, self.has_loss) = (Default::default(), 0, true);
    }
}

#[derive(Debug)]
pub(crate) struct Relay {
    process: u64,
    queues: Mutex<HashMap<Name, Queue>>,
    has_room: Notify,
    /// The last batch of each node.
    received: Mutex<HashMap<Name, Batch>>,
}

impl Relay {
    pub(crate) fn new(process: u64) -> Self {
        Self {
            process,
            queues: Mutex::default(),
            has_room: Notify::new(),
            received: Mutex::default(),
        }
    }

    /// Waits while the frames for a node pile up.
    pub(crate) async fn room(&self, node: &Name) {
        loop {
            let changed = self.has_room.notified();
            if locked(&self.queues)
                .get(node)
                .is_none_or(|queue| queue.bytes < LINE_BYTES_MAX)
            {
                return;
            }
            changed.await;
        }
    }
}

fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_extend(value, bytes).expect("a vector takes any bytes");
}

impl Devices {
    pub(crate) fn request_bytes_max(&self) -> usize {
        2 * BATCH_BYTES + self.line_bytes_max()
    }

    /// Sends a frame. One for this node is handled before this returns: the caller MUST NOT hold a lock that its receiver takes.
    pub(crate) fn send(&self, to: &Name, frame: Frame, payload: Bytes) {
        if *to == self.parts.own {
            return self.receive(to, frame, payload);
        }
        let mut queues = locked(&self.relay.queues);
        let queue = queues.entry(to.clone()).or_default();
        if matches!(frame, Frame::Tunnel(ToTunnel::Packet { .. })) && queue.bytes > PACKET_BYTES_MAX
        {
            return self.counts.refuse("tunnel-congested");
        }
        if queue.bytes > QUEUE_BYTES_MAX {
            queue.lose();
        }
        let mut batch = queue
            .batches
            .pop_back_if(|batch| batch.len() < BATCH_BYTES)
            .unwrap_or_default();
        queue.bytes -= batch.len();
        append(&mut batch, &(frame, payload.len()));
        batch.extend_from_slice(&payload);
        queue.bytes += batch.len();
        queue.batches.push_back(batch);
        if !std::mem::replace(&mut queue.is_sending, true) {
            self.spawn(|this| this.send_batches(to.clone()));
        }
    }

    /// The next request for a node. Without one the sender's task ends.
    fn next_batch(&self, to: &Name, reports_loss: bool) -> Option<Vec<u8>> {
        let mut queues = locked(&self.relay.queues);
        let queue = queues.get_mut(to)?;
        let frames = queue
            .batches
            .pop_front()
            .or_else(|| (queue.has_loss && reports_loss).then(Vec::new));
        queue.is_sending = frames.is_some();
        let (frames, mut request) = (frames?, Vec::new());
        (queue.bytes, queue.number) = (queue.bytes - frames.len(), queue.number + 1);
        append(
            &mut request,
            &Batch {
                process: self.relay.process,
                number: queue.number,
                follows_loss: std::mem::take(&mut queue.has_loss),
            },
        );
        request.extend(frames);
        Some(request)
    }

    async fn send_batches(self: Arc<Self>, to: Name) {
        let (peer, mut failures) = (to.as_str().into(), 0);
        while let Some(request) = self.next_batch(&to, failures < RETRIES_MAX) {
            self.relay.has_room.notify_waiters();
            let mesh = &self.parts.cluster.mesh;
            if let Err(error) = mesh.call(&peer, FRAMES, Raw(request), BATCH_TIMEOUT).await {
                tracing::debug!(peer = %to, %error, "frames of remote agents were lost");
                locked(&self.relay.queues)
                    .entry(to.clone())
                    .or_default()
                    .lose();
                self.lose(&to);
                failures += 1;
                sleep(RETRY).await;
            }
        }
    }

    fn lose(&self, node: &Name) {
        self.lose_home(node);
        self.lose_gateway(node);
    }

    pub(crate) fn receive_batch(&self, from: &Name, request: Bytes) -> Result<(), String> {
        let malformed = |_error| "the frames are malformed";
        let (batch, mut rest) = postcard::take_from_bytes::<Batch>(&request).map_err(malformed)?;
        let last = {
            let mut received = locked(&self.relay.received);
            // Its sender has given it up, and has sent later ones.
            if received
                .get(from)
                .is_some_and(|last| last.process == batch.process && last.number >= batch.number)
            {
                return Ok(());
            }
            received.insert(from.clone(), batch)
        };
        if batch.follows_loss || last.is_some_and(|last| last.process != batch.process) {
            self.lose(from);
        }
        while !rest.is_empty() {
            let ((frame, length), after) =
                postcard::take_from_bytes::<(Frame, usize)>(rest).map_err(malformed)?;
            let payload;
            (payload, rest) = after
                .split_at_checked(length)
                .ok_or("the frames are malformed")?;
            // Copied, so that a line which waits does not keep its batch in memory.
            self.receive(from, frame, Bytes::copy_from_slice(payload));
        }
        Ok(())
    }

    fn receive(&self, from: &Name, frame: Frame, payload: Bytes) {
        match frame {
            Frame::Home(agent, frame) => self.receive_at_home(from, &agent, frame, payload),
            Frame::Gateway(connection, frame) => {
                self.receive_at_gateway(from, connection, frame, &payload)
            }
            Frame::Tunnel(frame) => self.receive_for_tunnel(from, frame, &payload),
        }
    }
}
