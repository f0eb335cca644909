//! An agent that moves from one ledger into another.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Ledger as _, LedgerError, Mark, Settlement, remote::OutboxId},
};
use caxton_capabilities::{AgentId, MessageId};
use caxton_store::{AgentPart, Departure, MessageState, Store};
use tempfile::TempDir;
use uuid::Builder;

use crate::sample::{agent, id, letter, message, message_to, open, record, settlement, writes};

const MOVER: &str = "acme/receiver";

/// A ledger with the agent, and one without.
async fn ledgers() -> ([TempDir; 2], Store, Store) {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (from, to) = (open(folders[0].path()), open(folders[1].path()));
    from.save_agent(record(0, MOVER)).await.unwrap();
    (folders, from, to)
}

fn keyed(number: u8) -> Arc<Envelope> {
    let id = MessageId::from_uuid(Builder::from_custom_bytes([number; 16]).into_uuid());
    Arc::new(Envelope {
        id,
        ..Envelope::clone(&message(number.into()))
    })
}

async fn end(store: &Store, request: &Arc<Envelope>, mark: Mark, has_reply: bool) {
    let replies = Vec::from_iter(has_reply.then(|| (request.id, Arc::clone(request))));
    store
        .settle(Settlement {
            replies,
            ..settlement(0, mark)
        })
        .await
        .unwrap();
}

async fn import(
    to: &Store,
    attempt: u64,
    parts: Vec<(AgentId, AgentPart)>,
) -> Result<(), LedgerError> {
    for (agent, part) in parts {
        to.import(agent, attempt, part).await?;
    }
    Ok(())
}

fn keys(name: &str) -> Vec<(AgentId, AgentPart)> {
    vec![(agent(0), AgentPart::Keys(vec![(name.to_owned(), vec![1])]))]
}

fn begin() -> Vec<(AgentId, AgentPart)> {
    vec![(agent(0), AgentPart::Begin)]
}

#[tokio::test]
async fn everything_moves_that_has_changed_after_the_requests_were_sent() {
    let ((_folders, from, to), records) = (ledgers().await, [record(0, MOVER)]);
    let [answered, late, waiting, new, failed] = [1, 2, 3, 4, 5].map(keyed);
    for request in [&answered, &late, &waiting] {
        from.accept(agent(0), Arc::clone(request)).await.unwrap();
    }
    end(&from, &answered, Mark::Done(answered.id), true).await;
    end(&from, &late, Mark::Done(late.id), false).await;
    let (mut departure, mut parts) = (Departure::of(&records), begin());
    let mut sink = |agent, part| {
        parts.push((agent, part));
        Ok::<_, LedgerError>(())
    };
    departure
        .export_requests(&from.view().unwrap(), &mut sink)
        .unwrap();

    end(&from, &late, Mark::None, true).await;
    for request in [&new, &failed] {
        from.accept(agent(0), Arc::clone(request)).await.unwrap();
    }
    end(&from, &new, Mark::Done(new.id), true).await;
    end(
        &from,
        &failed,
        Mark::Dead(letter(Arc::clone(&failed), 1, "trap")),
        true,
    )
    .await;
    from.put_dead_letter(letter(message_to(6, "acme/other"), 1, "trap"))
        .await
        .unwrap();
    from.settle(writes(0, &[("n", Some(b"7"))])).await.unwrap();
    let node = "node-2".parse().unwrap();
    from.accept_from(&node, None, agent(0), message(8))
        .await
        .unwrap();
    end(&from, &message(8), Mark::Done(id(8)), false).await;
    from.stage(agent(0), 5).await.unwrap();
    let letters = departure.export_rest(&from.view().unwrap(), &records, &mut sink);
    let letters = letters.unwrap().remove(&agent(0)).unwrap();
    from.stage_letters(agent(0), letters).await.unwrap();
    import(&to, 5, parts).await.unwrap();
    to.promote(&records[0]).await.unwrap();
    from.discard(agent(0), 5).await.unwrap();

    for request in [&answered, &late, &new, &failed] {
        let known = to.keyed_request(request.id).unwrap().unwrap();
        assert_eq!(known.reply.as_ref(), Some(request));
        assert!(
            to.accept(agent(0), Arc::clone(request))
                .await
                .unwrap()
                .duplicate
        );
    }
    assert!(to.keyed_request(waiting.id).unwrap().is_some());
    let repeated = to.accept_from(&node, None, agent(0), message(8)).await;
    assert!(repeated.unwrap().duplicate);
    let pending = to.pending(agent(0), 0, 9).unwrap();
    assert_eq!(
        Vec::from_iter(pending.iter().map(|one| one.envelope.id)),
        [waiting.id]
    );
    assert_eq!(to.kv_get(agent(0), "n").unwrap().unwrap(), b"7");
    let state = |store: &Store| [failed.id, id(6)].map(|id| store.message_state(id).unwrap());
    assert_eq!(state(&to), [MessageState::Dead, MessageState::Unknown]);
    assert_eq!(state(&from), [MessageState::Unknown, MessageState::Dead]);
    assert_eq!(
        (from.pending_count().unwrap(), from.staged().unwrap().len()),
        (0, 0)
    );
}

#[tokio::test]
async fn delayed_parts_and_discards_do_not_change_a_later_attempt() {
    let (_folders, _, to) = ledgers().await;
    import(&to, 4, [begin(), keys("old")].concat())
        .await
        .unwrap();
    import(&to, 6, [begin(), keys("new")].concat())
        .await
        .unwrap();
    assert!(import(&to, 4, begin()).await.is_err());
    assert!(import(&to, 4, keys("old")).await.is_err());
    to.discard(agent(0), 4).await.unwrap();
    import(&to, 6, begin()).await.unwrap();
    assert_eq!(to.kv_keys(agent(0), "", None, 9).unwrap(), ["new"]);
}

#[tokio::test]
async fn leaving_agent_is_not_replaced_by_its_own_attempt() {
    let (_folders, from, _) = ledgers().await;
    from.stage(agent(0), 6).await.unwrap();
    assert!(import(&from, 6, begin()).await.is_err());
    assert!(import(&from, 6, keys("new")).await.is_err());
    assert!(from.staged().unwrap()[0].is_leaving);
}

#[tokio::test]
async fn message_of_a_reaction_to_a_leaving_agent_waits_in_its_outbox() {
    let (_folders, from, _) = ledgers().await;
    from.stage(agent(0), 6).await.unwrap();
    let outgoing = vec![(agent(0), message(1))];
    from.settle(Settlement {
        outgoing,
        ..settlement(1, Mark::None)
    })
    .await
    .unwrap();
    assert_eq!(
        from.outboxes().unwrap(),
        [OutboxId::of(&MOVER.parse().unwrap())]
    );
    assert_eq!(from.dead_letter_count().unwrap(), 0);
}
