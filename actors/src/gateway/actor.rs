//! The gateway's own actor: periodic work that no sender triggers.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::handle::Gateway;
use crate::{
    supervision::{Admitted, BoundedRef},
    ticker::Ticker,
};

/// How often agents with unread durable messages are woken.
const NUDGE_EVERY: Duration = Duration::from_millis(250);

/// A message to the gateway's actor.
#[derive(Debug)]
pub(crate) enum GatewayMessage {
    /// Wake agents with unread durable messages.
    Tick,
}

/// The gateway's actor. Its state is the shared handle, so a restart loses nothing.
#[derive(Debug)]
pub(crate) struct GatewayActor;

impl Actor for GatewayActor {
    type Msg = Admitted<GatewayMessage>;
    type State = (Gateway, Ticker);
    type Arguments = (Gateway, BoundedRef<GatewayMessage>);

    async fn pre_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        (gateway, mailbox): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let ticker = Ticker::start(&mailbox, NUDGE_EVERY, || GatewayMessage::Tick);
        Ok((gateway, ticker))
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        (gateway, _ticker): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (GatewayMessage::Tick, _place) = message.into_parts();
        for port in gateway.routes().all() {
            port.nudge_if_untold();
        }
        Ok(())
    }
}
