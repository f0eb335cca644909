//! The gateway's own actor: periodic work that no sender triggers.

use std::{sync::atomic::Ordering, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};

use tokio::time::Instant;

use super::handle::Gateway;
use crate::{
    agent::AgentMessage,
    ports::unix_ms,
    supervision::{Admitted, BoundedRef},
    ticker::Ticker,
};

/// How often agents with unread durable messages are woken.
const NUDGE_EVERY: Duration = Duration::from_millis(250);

/// A change of the wall clock by more than this wakes all agents, whose timers sleep by the monotonic clock.
const STEP_MS: u128 = 100;

/// The wall clock minus the monotonic one, in milliseconds.
fn clock_offset(gateway: &Gateway) -> i128 {
    let monotonic = Instant::now().duration_since(gateway.0.begun).as_millis();
    i128::from(unix_ms(gateway.now())) - monotonic.cast_signed()
}

/// A message to the gateway's actor.
#[derive(Debug)]
pub(crate) enum GatewayMessage {
    /// Wake agents with unread durable messages, and all after a step of the clock. Maintain their entities.
    Tick,
}

/// The gateway's actor. Its state is the shared handle, so a restart loses nothing.
#[derive(Debug)]
pub(crate) struct GatewayActor;

impl Actor for GatewayActor {
    type Msg = Admitted<GatewayMessage>;
    type State = (Gateway, Ticker, i128);
    type Arguments = (Gateway, BoundedRef<GatewayMessage>);

    async fn pre_start(
        &self,
        _myself: ActorRef<Self::Msg>,
        (gateway, mailbox): Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let ticker = Ticker::start(&mailbox, NUDGE_EVERY, || GatewayMessage::Tick);
        let offset = clock_offset(&gateway);
        Ok((gateway, ticker, offset))
    }

    async fn handle(
        &self,
        _myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        (gateway, _ticker, offset): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (GatewayMessage::Tick, _place) = message.into_parts();
        let now = clock_offset(gateway);
        let has_stepped = now.abs_diff(*offset) > STEP_MS;
        if has_stepped {
            *offset = now;
        }
        let tick = Instant::now();
        for port in gateway.routes().actors() {
            if has_stepped {
                port.clock_stepped.store(true, Ordering::Release);
                // With a full mailbox it notices that after its next message.
                let _full = port.mailbox.try_send_control(AgentMessage::Adopt);
            }
            port.wake_if_untold();
            if port.address.shard.is_some() {
                gateway.maintain_entities(&port);
            } else if port.entity.is_none() {
                port.evict_if_idle(tick);
            }
        }
        Ok(())
    }
}
