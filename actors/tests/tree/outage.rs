//! A node whose disk is full for a while: agents recover without an operator.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Performative, Protocol},
    gateway::RequestError,
    new_message::{NewMessage, ProtocolChoice},
    ports::{Ledger as _, LedgerError, ProgramFailure, Reaction},
};

use crate::stage::Stage;

const TALLY: &str = "acme/tally";
/// The disk is full from this message onwards.
const LAST: &str = "last";

/// An agent that stores each message, and the number of attempts for [`LAST`].
async fn tally() -> (Stage, Arc<AtomicU64>) {
    let stage = Stage::new().await;
    let asked = Arc::new(AtomicU64::new(0));
    let (count, ledger) = (Arc::clone(&asked), Arc::clone(&stage.ledger));
    stage.play(TALLY, move |envelope| {
        let key = String::from_utf8_lossy(&envelope.content).into_owned();
        if key == LAST && count.fetch_add(1, Ordering::Relaxed) == 0 {
            ledger.is_full.store(true, Ordering::Relaxed);
        }
        Ok(Reaction {
            sent: Vec::new(),
            writes: BTreeMap::from([(key, Some(vec![1]))]),
            subscriptions: BTreeMap::new(),
            timers: BTreeMap::new(),
        })
    });
    stage.deploy(TALLY, &[]).await;
    (stage, asked)
}

#[tokio::test(start_paused = true)]
async fn agent_recovers_after_the_disk_was_full_for_an_hour() {
    let (stage, asked) = tally().await;
    let gateway = &stage.tree.gateway;
    let order = |content| stage.order(TALLY, content, Delivery::AtLeastOnce);
    let answer = gateway.request(order(LAST), Duration::from_secs(5)).await;
    let Err(error @ RequestError::NoAnswer { .. }) = answer else {
        panic!("{answer:?}");
    };
    let full = "no space left on the data disk";
    assert!(error.to_string().ends_with(full), "{error}");
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let tries = asked.load(Ordering::Relaxed);
    assert!(tries > 100, "{tries} attempts in an hour");
    // New messages are refused between two attempts too.
    for delivery in [Delivery::AtLeastOnce, Delivery::AtMostOnce] {
        let refused = gateway.send(stage.order(TALLY, "more", delivery)).await;
        assert_eq!(refused.unwrap_err().to_string(), full, "{delivery:?}");
    }
    stage.ledger.is_full.store(false, Ordering::Relaxed);
    let id = stage.tree.registry.get(TALLY.parse().unwrap()).await;
    let id = id.unwrap().id;
    let kept = async {
        while stage.ledger.kv_get(id, LAST).unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let soon = tokio::time::timeout(Duration::from_secs(10), kept).await;
    soon.expect("the agent recovers as soon as the disk has space");
    assert!(stage.ledger.letters().is_empty());
}

#[tokio::test(start_paused = true)]
async fn refusal_of_a_durable_message_is_delivered_once_it_is_stored() {
    let stage = Stage::new().await;
    stage.play(TALLY, |_| Ok(Reaction::default()));
    stage.deploy(TALLY, &[Protocol::ContractNet]).await;
    // There is no proposal to accept.
    let illegal = NewMessage {
        performative: Performative::AcceptProposal,
        protocol: ProtocolChoice::Named(Protocol::ContractNet),
        ..stage.order(TALLY, "x", Delivery::AtLeastOnce)
    };
    let is_full = &stage.ledger.is_full;
    let answered = async {
        let wait = Duration::from_secs(60);
        let answer = stage.tree.gateway.request(illegal, wait).await;
        let (_accepted, answer) = answer.unwrap();
        (answer.performative, is_full.load(Ordering::Relaxed))
    };
    stage.ledger.fills_with_next.store(true, Ordering::Relaxed);
    let outage = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        is_full.store(false, Ordering::Relaxed);
    };
    let (answered, ()) = tokio::join!(answered, outage);
    assert_eq!(answered, (Performative::Refuse, false));
}

#[tokio::test(start_paused = true)]
async fn read_error_of_the_node_makes_no_dead_letter() {
    let stage = Stage::new().await;
    let tries = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&tries);
    stage.play(TALLY, move |envelope| {
        if envelope.content.as_ref() == LAST.as_bytes()
            && count.fetch_add(1, Ordering::Relaxed) < 50
        {
            let reason = LedgerError::Unreadable("the disk fails".into()).to_string();
            return Err(ProgramFailure::unavailable(reason));
        }
        Ok(Reaction::default())
    });
    stage.deploy(TALLY, &[]).await;
    let order = stage.order(TALLY, LAST, Delivery::AtLeastOnce);
    stage.tree.gateway.send(order).await.unwrap();
    while tries.load(Ordering::Relaxed) <= 50 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(stage.ledger.letters().is_empty());
}

/// Its memory could hold "the key does not exist", and the next reaction would overwrite the stored value.
#[tokio::test(start_paused = true)]
async fn instance_is_discarded_after_a_failure_of_the_node() {
    let stage = Stage::new().await;
    let tries = AtomicU64::new(0);
    stage.play(TALLY, move |envelope| {
        let is_last = envelope.content.as_ref() == LAST.as_bytes();
        if is_last && tries.fetch_add(1, Ordering::Relaxed) == 0 {
            return Err(ProgramFailure::unavailable("the disk fails".to_owned()));
        }
        Ok(Reaction::default())
    });
    stage.deploy(TALLY, &[]).await;
    let port = stage.tree.gateway.routes().get(&TALLY.parse().unwrap());
    let status = &port.as_ref().unwrap().status;
    let handle = async |content: &str| {
        let handled = status.handled.load(Ordering::Relaxed);
        let order = stage.order(TALLY, content, Delivery::AtLeastOnce);
        stage.tree.gateway.send(order).await.unwrap();
        while status.handled.load(Ordering::Relaxed) == handled {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        status.instances.load(Ordering::Relaxed)
    };
    let before = handle("first").await;
    assert_eq!(handle("second").await, before);
    assert_eq!(handle(LAST).await, before + 1);
}
