//! Sends messages to the gateways of other nodes.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use caxton_actors::ports::remote::{
    NotDelivered, PostResult, RemoteGateways, RemoteMessage, RepeatedRequest,
};
use caxton_capabilities::Name;
use caxton_mesh::{
    Mesh, PeerName,
    lane::{Done, Lane, LaneEnd, SendError, Ticket},
    membership::{State, View},
};
use caxton_metadata::codec::EncodeError;
use futures_util::future::BoxFuture;
use tokio::{sync::Mutex, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    DURABLE_MESSAGES, MESSAGES,
    frame::{encode_message, encode_repeated},
    outgoing::{OpenLane, Outgoing},
    parts::{PART_BYTES, split},
    tokens::{SentTokens, UNKNOWN_TOKEN},
};

/// How long a message shows that its node runs. The membership needs about a second to notice that a member is back.
const HEARD_FOR: Duration = Duration::from_secs(5);

/// Another member, with the lanes to it.
struct Peer {
    /// By the membership.
    is_down: bool,
    /// When its last message arrived while it was down.
    heard: Arc<ArcSwapOption<Instant>>,
    messages: Arc<MessageLane>,
    durable: Arc<Mutex<Option<OpenLane>>>,
}

impl Peer {
    fn is_reachable(&self) -> bool {
        let is_recent = |heard: &Arc<Instant>| heard.elapsed() < HEARD_FOR;
        !self.is_down || self.heard.load().as_ref().is_some_and(is_recent)
    }
}

/// The way to a member for messages that are not durable.
struct MessageLane {
    mesh: Weak<Mesh>,
    member: PeerName,
    outgoing: Outgoing,
    /// Tasks that post waiting messages. They end with their lanes.
    tasks: TaskTracker,
}

impl MessageLane {
    /// Sends what `encode` returns.
    fn send(&self, encode: impl Fn(&mut SentTokens) -> Result<Vec<u8>, EncodeError>, done: Done) {
        let open = || open(&self.mesh, &self.member, MESSAGES).ok();
        if let Some(lane) = self.outgoing.send(open, encode, done) {
            let waiting = self.outgoing.clone();
            self.tasks.spawn(waiting.post_waiting(lane));
        }
    }

    /// Sends a message; once again if the member does not know its tokens, because it has restarted.
    fn post(self: &Arc<Self>, message: RemoteMessage, is_first: bool, done: PostResult) {
        let (lane, again) = (Arc::clone(self), message.clone());
        let done = move |result: Result<(), SendError>| {
            if is_first && result.as_ref().is_err_and(is_unknown_token) {
                lane.outgoing.forget_tokens();
                lane.post(again, false, done);
            } else {
                done(result.map_err(not_delivered));
            }
        };
        self.send(
            |tokens| encode(&message, tokens, !message.is_hurried),
            Box::new(done),
        );
    }
}

fn is_unknown_token(error: &SendError) -> bool {
    matches!(error, SendError::Refused(refused) if refused.code == UNKNOWN_TOKEN)
}

fn open(mesh: &Weak<Mesh>, member: &PeerName, kind: u16) -> Result<OpenLane, NotDelivered> {
    let mesh = mesh.upgrade();
    let mesh = mesh.ok_or_else(|| unreachable("this node is stopping"))?;
    let lane = mesh.lane(member, kind);
    Ok(OpenLane {
        lane: Arc::new(lane.map_err(|error| NotDelivered::Unreachable(error.to_string()))?),
        tokens: SentTokens::new(),
    })
}

/// The lanes to all other members.
pub struct Lanes {
    mesh: Weak<Mesh>,
    peers: ArcSwap<HashMap<Name, Peer>>,
    tasks: TaskTracker,
}

impl fmt::Debug for Lanes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lanes")
            .field("peers", &self.peers.load().len())
            .finish_non_exhaustive()
    }
}

fn unreachable(reason: &str) -> NotDelivered {
    NotDelivered::Unreachable(reason.to_owned())
}

fn not_delivered(error: SendError) -> NotDelivered {
    match error {
        SendError::Refused(refused) => NotDelivered::Refused {
            code: refused.code,
            text: refused.text,
        },
        SendError::NotSent(end) => NotDelivered::Unreachable(end.to_string()),
        SendError::Full => NotDelivered::Full,
        SendError::TooLong { .. } => NotDelivered::too_large(&error),
        SendError::Unknown(_) | SendError::Unanswered => NotDelivered::Unknown(error.to_string()),
    }
}

impl Lanes {
    /// Lanes over this mesh.
    #[must_use]
    pub fn new(mesh: &Arc<Mesh>) -> Arc<Self> {
        let lanes = Self {
            mesh: Arc::downgrade(mesh),
            peers: ArcSwap::default(),
            tasks: TaskTracker::new(),
        };
        lanes.update(&mesh.view().borrow());
        Arc::new(lanes)
    }

    /// Follows the membership until the node stops.
    pub async fn follow(self: Arc<Self>, stop: CancellationToken) {
        let Some(mut view) = self.mesh.upgrade().map(|mesh| mesh.view()) else {
            return;
        };
        let following = async {
            loop {
                let now = Arc::clone(&view.borrow_and_update());
                self.update(&now);
                if view.changed().await.is_err() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(following).await;
    }

    fn update(&self, view: &View) {
        let known = self.peers.load();
        let others = view.members.iter().filter(|member| !member.is_own);
        let peers = others.filter_map(|member| {
            let name: Name = member.name.parse().ok()?;
            let lanes = known.get(&name);
            let new = || MessageLane {
                mesh: Weak::clone(&self.mesh),
                member: Arc::clone(&member.name),
                outgoing: Outgoing::default(),
                tasks: self.tasks.clone(),
            };
            let messages = lanes.map(|peer| Arc::clone(&peer.messages));
            let peer = Peer {
                is_down: matches!(member.state, State::Down | State::Left),
                heard: lanes
                    .filter(|peer| peer.is_down)
                    .map(|peer| Arc::clone(&peer.heard))
                    .unwrap_or_default(),
                messages: messages.unwrap_or_else(|| Arc::new(new())),
                durable: lanes
                    .map(|peer| Arc::clone(&peer.durable))
                    .unwrap_or_default(),
            };
            Some((name, peer))
        });
        self.peers.store(Arc::new(peers.collect()));
    }

    /// The way to a member; `None` if it is down.
    fn to(&self, node: &Name) -> Option<Arc<MessageLane>> {
        let peers = self.peers.load();
        let peer = peers.get(node).filter(|peer| peer.is_reachable())?;
        Some(Arc::clone(&peer.messages))
    }

    async fn deliver_all(
        &self,
        node: &Name,
        messages: &[RemoteMessage],
    ) -> Vec<Result<(), NotDelivered>> {
        let peer = {
            let peers = self.peers.load();
            let peer = peers.get(node).filter(|peer| !peer.is_down);
            peer.map(|peer| (Arc::clone(&peer.messages), Arc::clone(&peer.durable)))
        };
        let gone = |_: &RemoteMessage| Err(unreachable("the node is down"));
        let Some((to, durable)) = peer else {
            return messages.iter().map(gone).collect();
        };
        let mut open = durable.lock().await;
        if open.as_ref().is_none_or(|open| open.lane.ended().is_some()) {
            *open = match self::open(&self.mesh, &to.member, DURABLE_MESSAGES) {
                Ok(opened) => Some(opened),
                Err(error) => return messages.iter().map(|_| Err(error.clone())).collect(),
            };
        }
        let Some(OpenLane { lane, tokens }) = open.as_mut() else {
            return messages.iter().map(gone).collect();
        };
        let mut queued = Vec::with_capacity(messages.len());
        for message in messages {
            tokens.begin();
            let begins = queued.is_empty();
            let sent = match encode(message, tokens, begins) {
                Ok(bytes) => queue(lane, bytes).await.map_err(not_delivered),
                Err(error) => Err(unreachable(&error.to_string())),
            };
            if sent.is_err() {
                *tokens = SentTokens::new();
            }
            queued.push(sent);
        }
        // The outboxes of other partitions need not wait for the answers.
        drop(open);
        let (mut results, mut has_restarted) = (Vec::with_capacity(queued.len()), false);
        for sent in queued {
            results.push(match sent {
                Ok(ticket) => ticket.await.map_err(|error| {
                    if is_unknown_token(&error) {
                        has_restarted = true;
                        return unreachable("it has restarted");
                    }
                    not_delivered(error)
                }),
                Err(error) => Err(error),
            });
        }
        if has_restarted && let Some(open) = durable.lock().await.as_mut() {
            open.tokens = SentTokens::new();
        }
        results
    }
}

/// Queues a message; the ticket yields the answer to it.
async fn queue(lane: &Lane, message: Vec<u8>) -> Result<Ticket, SendError> {
    let mut parts = split(message);
    let last = parts.pop().unwrap_or_default();
    for part in parts {
        // The answer to the last part is that to the message.
        drop(lane.queue(part).await?);
    }
    lane.queue(last).await
}

pub(super) fn encode(
    message: &RemoteMessage,
    tokens: &mut SentTokens,
    flag: bool,
) -> Result<Vec<u8>, EncodeError> {
    let token = message.token.as_ref().and_then(|token| tokens.refer(token));
    let own = message.own.as_ref().and_then(|own| tokens.refer(own));
    let (token, own) = (token.as_ref(), own.as_ref());
    let bytes = encode_message(
        &message.envelope,
        message.cause,
        message.waiting.as_ref(),
        token.map(|token| token.borrowed()),
        own.map(|own| own.borrowed()),
        flag,
    )?;
    if bytes.len() > PART_BYTES {
        // A node with a lower limit refuses the message without reading its tokens.
        *tokens = SentTokens::new();
    }
    Ok(bytes)
}

impl RemoteGateways for Lanes {
    fn post(&self, node: &Name, message: RemoteMessage, done: PostResult) {
        match self.to(node) {
            Some(lane) => lane.post(message, true, done),
            None => done(Err(not_delivered(SendError::NotSent(LaneEnd::Gone)))),
        }
    }

    fn is_down(&self, node: &Name) -> bool {
        !self.peers.load().get(node).is_some_and(Peer::is_reachable)
    }

    fn heard_from(&self, node: &Name) {
        if let Some(peer) = self.peers.load().get(node).filter(|peer| peer.is_down) {
            peer.heard.store(Some(Arc::new(Instant::now())));
        }
    }

    fn ask_again(&self, node: &Name, repeated: RepeatedRequest) {
        // The client repeats its request if no reply arrives.
        if let Some(lane) = self.to(node) {
            let done = Box::new(|_result: Result<(), SendError>| {});
            lane.send(|_tokens| encode_repeated(&repeated), done);
        }
    }

    fn deliver<'a>(
        &'a self,
        node: &'a Name,
        messages: Vec<RemoteMessage>,
    ) -> BoxFuture<'a, Vec<Result<(), NotDelivered>>> {
        Box::pin(async move { self.deliver_all(node, &messages).await })
    }
}
