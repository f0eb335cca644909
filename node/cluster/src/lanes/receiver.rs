//! Receives the messages of other nodes and passes them to the gateway.

use std::{collections::HashSet, fmt, sync::Arc};

use caxton_actors::{
    gateway::{Gateway, InboundOrder, Storing},
    ports::remote::{NotDelivered, RemoteMessage},
};
use caxton_capabilities::{Address, Name, Principal};
use caxton_mesh::lane::{Arrival, Inbound, Refused};
use futures_util::{StreamExt as _, stream::FuturesOrdered};
use tokio::sync::watch;

use super::{
    DURABLE_MESSAGES, MESSAGES,
    frame::{MESSAGE, Malformed, REPEATED, decode_message, decode_repeated},
    parts::Parts,
    tokens::{ReceivedTokens, unknown_token},
};
use crate::directory::Directory;

const UNTRUSTED: &str = "the keys of the sender's node are not known here yet";
/// Remembered senders of a lane that its node does not run: some 100 KiB.
const STRANGERS_MAX: usize = 1_024;

/// What is known of the messages on a lane.
#[derive(Default)]
struct Received {
    tokens: ReceivedTokens,
    /// Senders that the other node did not run when this one waited for their entries. Their later messages do not wait, so
    /// that they delay no others.
    strangers: HashSet<Address>,
}

/// A message as it was read.
struct Decoded {
    message: RemoteMessage,
    /// Why its tokens are not valid, if they are not.
    tokens: Result<(), NotDelivered>,
    /// Whether the sender begins to send to this receiver.
    begins: bool,
}

/// Whether the sender of a message waits until it is accepted.
enum Urgency {
    Hurried,
    Unhurried,
}

/// Serves the lanes of other members.
pub struct LaneService {
    gateway: Gateway,
    directory: Arc<Directory>,
}

impl fmt::Debug for LaneService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaneService").finish_non_exhaustive()
    }
}

/// Where the node registers its [`LaneService`] once its agents are loaded. Until then the messages of other nodes wait.
#[derive(Clone, Debug, Default)]
pub struct LaneSlot(Arc<watch::Sender<Option<Arc<LaneService>>>>);

impl LaneSlot {
    /// Serves lanes from now on.
    pub fn register(&self, gateway: Gateway, directory: Arc<Directory>) {
        let service = LaneService { gateway, directory };
        self.0.send_replace(Some(Arc::new(service)));
    }

    /// Drops the service. The gateway sends through the mesh, which has this slot, so none of them would be freed.
    pub(crate) fn close(&self) {
        self.0.send_replace(None);
    }

    /// Serves a lane until it ends.
    pub(crate) async fn serve(&self, lane: Inbound) {
        let mut registered = self.0.subscribe();
        // The sender lives as long as this slot.
        let service = match registered.wait_for(Option::is_some).await {
            Ok(service) => service.clone(),
            Err(_gone) => None,
        };
        if let Some(service) = service {
            service.serve(lane).await;
        }
    }
}

impl From<Malformed> for NotDelivered {
    fn from(malformed: Malformed) -> Self {
        Self::denied(&malformed)
    }
}

fn answer(arrival: Arrival, result: Result<(), NotDelivered>) {
    match result {
        Ok(()) => arrival.accept(),
        Err(NotDelivered::Refused { code, text }) => arrival.refuse(Refused::new(code, &text)),
        Err(other) => arrival.refuse(Refused::new(0, &other.to_string())),
    }
}

impl LaneService {
    async fn serve(&self, lane: Inbound) {
        let Ok(from) = lane.from().name.parse::<Name>() else {
            return;
        };
        self.directory.trusts(&from).await;
        match lane.kind() {
            MESSAGES => self.messages(&from, lane).await,
            DURABLE_MESSAGES => self.durable_messages(&from, lane).await,
            _ => {}
        }
    }

    async fn messages(&self, from: &Name, mut lane: Inbound) {
        let (mut received, mut parts) = (Received::default(), Parts::default());
        while let Some(arrival) = lane.next().await {
            let result = match parts.add(&arrival.contents, self.content_max()) {
                Ok(Some(message)) => {
                    let is_alone = lane.is_empty();
                    self.receive(from, &message, &mut received, is_alone).await
                }
                Ok(None) => Ok(Urgency::Hurried),
                Err(malformed) => Err(malformed.into()),
            };
            match result {
                Ok(Urgency::Unhurried) => arrival.accept_soon(),
                result => answer(arrival, result.map(drop)),
            }
        }
    }

    fn content_max(&self) -> usize {
        self.gateway.limits().message_bytes_max
    }

    async fn receive(
        &self,
        from: &Name,
        message: &[u8],
        received: &mut Received,
        is_alone: bool,
    ) -> Result<Urgency, NotDelivered> {
        match message.split_first() {
            Some((&MESSAGE, message)) => {
                let decoded = self.message(from, message, received).await?;
                decoded.tokens?;
                let urgency = if decoded.message.is_hurried {
                    Urgency::Hurried
                } else {
                    Urgency::Unhurried
                };
                self.gateway.receive(from, decoded.message, is_alone)?;
                Ok(urgency)
            }
            Some((&REPEATED, repeated)) => {
                self.gateway.repeat(from, &decode_repeated(repeated)?)?;
                Ok(Urgency::Hurried)
            }
            Some(_) | None => Err(Malformed.into()),
        }
    }

    /// Messages are stored together, and delivered in their order.
    async fn durable_messages(&self, from: &Name, mut lane: Inbound) {
        let (mut received, mut inbound_order) = (Received::default(), InboundOrder::default());
        let (mut storing, mut parts) = (FuturesOrdered::new(), Parts::default());
        let mut is_open = true;
        loop {
            tokio::select! {
                arrival = lane.next(), if is_open => {
                    let Some(arrival) = arrival else {
                        is_open = false;
                        continue;
                    };
                    let begun = match parts.add(&arrival.contents, self.content_max()) {
                        Ok(Some(message)) => {
                            let begun = self.store(from, &message, &mut received, &mut inbound_order).await;
                            begun.map(Some)
                        }
                        Ok(None) => Ok(None),
                        Err(malformed) => Err(malformed.into()),
                    };
                    match begun {
                        Ok(Some(message)) => storing.push_back(async move {
                            (message.stored().await, arrival)
                        }),
                        Ok(None) => arrival.accept(),
                        Err(error) => answer(arrival, Err(error)),
                    }
                }
                Some((stored, arrival)) = storing.next() => answer(arrival, stored.deliver()),
                else => return,
            }
        }
    }

    /// Begins to store a durable message.
    async fn store(
        &self,
        from: &Name,
        contents: &[u8],
        received: &mut Received,
        inbound_order: &mut InboundOrder,
    ) -> Result<Storing, NotDelivered> {
        let Some((&MESSAGE, message)) = contents.split_first() else {
            return Err(Malformed.into());
        };
        let Decoded {
            message,
            tokens,
            begins,
        } = self.message(from, message, received).await?;
        if begins {
            inbound_order.begin();
        }
        match tokens {
            Ok(()) => inbound_order.store(&self.gateway, from, message),
            Err(error) => Err(inbound_order.refuse(error)),
        }
    }

    /// Reads a message and verifies its tokens.
    async fn message(
        &self,
        from: &Name,
        bytes: &[u8],
        Received { tokens, strangers }: &mut Received,
    ) -> Result<Decoded, NotDelivered> {
        let (head, content) = decode_message(bytes)?;
        // Both are read in any case, because later messages may refer to them.
        tokens.take(head.token);
        let token = tokens.verified(&self.gateway, head.token);
        tokens.take(head.own);
        let own = tokens.verified(&self.gateway, head.own);
        let envelope = head.envelope(content)?;
        // The gateway refuses the message if the other node does not run its sender.
        if let Principal::Agent(sender) = &envelope.sender
            && !strangers.contains(&*sender.unit())
            && !self.directory.runs(from, sender).await
        {
            if strangers.len() >= STRANGERS_MAX {
                strangers.clear();
            }
            strangers.insert(sender.unit().into_owned());
        }
        let verified = token.and_then(|token| Ok((token, own?)));
        let (tokens, (token, own)) = match verified {
            Ok(verified) => (Ok(()), verified),
            Err(error) if error == unknown_token() || self.directory.is_trusted(from) => {
                (Err(error), (None, None))
            }
            // Its issuer may be valid soon, and the message with it.
            Err(_unknown) => {
                let error = NotDelivered::Unreachable(UNTRUSTED.to_owned());
                (Err(error), (None, None))
            }
        };
        Ok(Decoded {
            message: RemoteMessage {
                envelope: Arc::new(envelope),
                token,
                own,
                cause: head.cause(),
                is_hurried: !head.flag,
                waiting: head.waiting()?,
            },
            tokens,
            begins: head.flag,
        })
    }
}
