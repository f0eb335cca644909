//! The task that owns the actor of one entity, from its activation to its end.

use std::{pin::pin, sync::Arc, time::Duration};

use ractor::ActorRuntime;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    agent::{AGENT_DRAIN, AgentActor, AgentArguments},
    gateway::AgentPort,
    own_keys::Writes,
    ports::{Desired, Mark},
};

/// How long an entity whose actor has failed is not activated again: as long as those of its shard have been failing, within these
/// bounds. The usual cause is a ledger that cannot be written.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Notes a failure, and returns the pause after it.
fn pause_after_failure(shard: &AgentPort) -> Duration {
    let (mut table, now) = (shard.entities.table(), Instant::now());
    let recent = table
        .failures
        .filter(|(_, last)| now - *last < 6 * PAUSES.1);
    let first = recent.map_or(now, |(first, _)| first);
    table.failures = Some((first, now));
    (now - first).clamp(PAUSES.0, PAUSES.1)
}

/// Starts the actor. Its mailbox accepts messages at once.
pub(super) fn start(arguments: AgentArguments) {
    let (port, gateway) = (Arc::clone(&arguments.port), arguments.gateway.clone());
    let spawned = ActorRuntime::spawn_instant(None, AgentActor, arguments);
    let (actor, started) = spawned.expect("only an actor with a name can be refused");
    port.mailbox.attach(actor.clone());
    if let Some(entity) = port.entity.as_ref().filter(|one| one.pending_at_start > 0) {
        port.miss(entity.pending_at_start);
    }
    gateway.spawn(async move {
        let Some(entity) = &port.entity else { return };
        if let Ok(Ok(running)) = started.await {
            let mut running = pin!(running);
            if entity
                .stop
                .run_until_cancelled(&mut running)
                .await
                .is_none()
            {
                let _ended = actor.drain();
                if timeout(AGENT_DRAIN, &mut running).await.is_err() {
                    actor.kill();
                    let _killed = running.await;
                    // It may have queued a write, which its next actor must see.
                    let _failed = port
                        .home
                        .ledger()
                        .settle(port.settlement(Mark::None, Writes::new()))
                        .await;
                }
            }
        }
        drop(port.between_reactions().await);
        if !entity.stop.is_cancelled() {
            entity
                .stop
                .run_until_cancelled(sleep(pause_after_failure(&entity.shard)))
                .await;
        }
        if port.leave_table(|| true) {
            entity.shard.entities.request_search();
        }
        entity.ended.cancel();
    });
}

/// Stops an entity, and waits until it has left the table.
pub(super) async fn stop(port: &AgentPort) {
    begin_stop(port);
    if let Some(entity) = &port.entity {
        entity.ended.cancelled().await;
    }
}

pub(super) fn begin_stop(port: &AgentPort) {
    if let Some(entity) = &port.entity {
        port.set_desired(Desired::Stopped);
        entity.stop.cancel();
    }
}
