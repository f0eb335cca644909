//! Messages between the gateways of two nodes, in place of the lanes of the mesh.
//!
//! A lane delivers in order, and each message at most once. So after a lost packet it delivers nothing more. Its sender notices that
//! by a timeout, and opens another lane; the receiver may still be reading the old one then.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::{
    gateway::InboundOrder,
    ports::remote::{NotDelivered, PostResult, RemoteGateways, RemoteMessage, RepeatedRequest},
};
use caxton_capabilities::{Name, Verified};
use caxton_mesh::membership::SharedView;
use futures_util::future::BoxFuture;
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{NodeId, gossip, host, network};
use crate::{chance, node::Node, scheduler::ProcessId};

const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

type Results = Vec<Result<(), NotDelivered>>;

enum Item {
    Message(RemoteMessage),
    Repeated(RepeatedRequest),
    /// Durable messages for one receiver.
    Page(Vec<RemoteMessage>),
}

/// Receives the order of a lane's durable messages when the receiver has read the previous item.
type Turn = oneshot::Receiver<InboundOrder>;

struct Lane {
    receiver: Option<ProcessId>,
    /// That of the next item; `None` for the first.
    next: Option<Turn>,
}

/// The lanes of one node, by their receiver and whether they are for durable messages.
pub(crate) struct Lanes {
    own: NodeId,
    view: watch::Receiver<SharedView>,
    open: Arc<Mutex<BTreeMap<(NodeId, bool), Lane>>>,
}

impl Lanes {
    pub(crate) fn new(own: NodeId, view: watch::Receiver<SharedView>) -> Self {
        let open = Arc::default();
        Self { own, view, open }
    }

    /// Sends an item now. The future returns the results of its messages, or why there are none.
    fn send(
        &self,
        to: &Name,
        item: Item,
    ) -> impl Future<Output = Result<Results, NotDelivered>> + use<> {
        let key = (NodeId::of(to.as_str()), matches!(item, Item::Page(_)));
        let (lanes, is_down) = (Arc::clone(&self.open), self.is_down(to));
        let answer = (!is_down).then(|| {
            let (receiver, (read, next)) = (host::process_id(key.0), oneshot::channel());
            let next = Some(next);
            let mut open = lanes.lock().expect("a panic ends the run");
            let before = open.insert(key, Lane { receiver, next });
            let turn = before.filter(|lane| lane.receiver == receiver);
            transmit(self.own, key.0, item, turn.and_then(|lane| lane.next), read)
        });
        async move {
            let answer =
                answer.ok_or_else(|| NotDelivered::Unreachable("the node is down".to_owned()))?;
            let answered = async {
                match answer.await {
                    Ok(results) => results,
                    Err(_lost) => pending().await,
                }
            };
            timeout(ANSWERED_WITHIN, answered).await.map_err(|_late| {
                lanes.lock().expect("a panic ends the run").remove(&key);
                NotDelivered::Unknown("the connection was lost".to_owned())
            })
        }
    }
}

fn transmit(
    from: NodeId,
    to: NodeId,
    item: Item,
    turn: Option<Turn>,
    read: oneshot::Sender<InboundOrder>,
) -> oneshot::Receiver<Results> {
    let (reply, answer) = oneshot::channel();
    network::send(to, 0, move || {
        tokio::spawn(async move {
            let mut progress = host::process(to)?.progress;
            let node = progress
                .wait_for(|now| now.node.is_some())
                .await
                .ok()?
                .node
                .clone()?;
            let order = match turn {
                Some(turn) => turn.await.ok()?,
                None => {
                    node.partitions.directory.trusts(&from.name()).await;
                    InboundOrder::default()
                }
            };
            let results = receive(&node, &from.name(), item, order, read).await;
            network::send(from, 0, move || drop(reply.send(results)));
            Some(())
        });
    });
    answer
}

async fn receive(
    node: &Node,
    from: &Name,
    item: Item,
    mut order: InboundOrder,
    read: oneshot::Sender<InboundOrder>,
) -> Results {
    let (gateway, mut results, mut storing) = (&node.tree.gateway, Vec::new(), Vec::new());
    match item {
        Item::Message(message) => {
            let message = verified(node, from, message).await;
            results.push(message.and_then(|one| gateway.receive(from, one, chance::percent(50))));
        }
        Item::Repeated(repeated) => results.push(gateway.repeat(from, &repeated)),
        Item::Page(messages) => {
            order.begin();
            for message in messages {
                storing.push(match verified(node, from, message).await {
                    Ok(message) => order.store(gateway, from, message),
                    Err(error) => Err(order.refuse(error)),
                });
            }
        }
    }
    drop(read.send(order));
    for message in storing {
        results.push(async { message?.stored().await.deliver() }.await);
    }
    results
}

/// The message with the tokens as this node verifies them.
async fn verified(
    node: &Node,
    from: &Name,
    message: RemoteMessage,
) -> Result<RemoteMessage, NotDelivered> {
    let directory = &node.partitions.directory;
    let verify = |token: Option<Verified>| {
        let verified = token.map(|token| node.tree.gateway.verify_again(token));
        verified.transpose()
    };
    let tokens = verify(message.token).and_then(|token| Ok((token, verify(message.own)?)));
    if let Some(sender) = message.envelope.sender.as_agent() {
        directory.runs(from, sender).await;
    }
    match tokens {
        Ok((token, own)) => Ok(RemoteMessage {
            token,
            own,
            ..message
        }),
        Err(error) if directory.is_trusted(from) => Err(error),
        Err(_) => Err(NotDelivered::Unreachable("unknown keys".to_owned())),
    }
}

impl RemoteGateways for Lanes {
    fn post(&self, node: &Name, message: RemoteMessage, done: PostResult) {
        let sent = self.send(node, Item::Message(message));
        tokio::spawn(async move { done(sent.await.and_then(Result::from_iter)) });
    }

    fn is_down(&self, node: &Name) -> bool {
        gossip::is_down(&self.view.borrow(), node.as_str())
    }

    fn ask_again(&self, node: &Name, repeated: RepeatedRequest) {
        tokio::spawn(self.send(node, Item::Repeated(repeated)));
    }

    fn deliver<'a>(
        &'a self,
        node: &'a Name,
        messages: Vec<RemoteMessage>,
    ) -> BoxFuture<'a, Results> {
        if network::duplicates() {
            let (from, to, page) = (self.own, NodeId::of(node.as_str()), messages.clone());
            tokio::spawn(async move {
                sleep(chance::millis(0..=500)).await;
                drop(transmit(
                    from,
                    to,
                    Item::Page(page),
                    None,
                    oneshot::channel().0,
                ));
            });
        }
        Box::pin(async move {
            let count = messages.len();
            let sent = self.send(node, Item::Page(messages)).await;
            sent.unwrap_or_else(|error| vec![Err(error); count])
        })
    }
}
