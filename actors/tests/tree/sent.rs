//! Messages that a reaction sends: the protocol that they inherit, and the report of refused ones.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, Protocol},
    new_message::{NewMessage, ProtocolChoice},
    ports::{Desired, Ids as _, Reaction},
};
use tokio::sync::mpsc;

use crate::stage::{Stage, World, draft};

const MANAGER: &str = "acme/manager";
const NOTIFIER: &str = "acme/notifier";
const SINK: &str = "acme/sink";

/// The messages of the notifier, with the call for proposals that it handled.
struct Sent {
    stage: Stage,
    received: mpsc::Receiver<Arc<Envelope>>,
}

impl Sent {
    /// The manager calls for proposals under contract-net, which the notifier declares. The notifier sends what
    /// `answer` returns for that call. The manager and the sink declare no protocol and accept everything.
    async fn by(
        answer: impl Fn(&World, &Envelope) -> Vec<NewMessage> + Send + Sync + 'static,
    ) -> Self {
        let stage = Stage::new().await;
        let (report, received) = mpsc::channel(64);
        let world = Arc::clone(&stage.world);
        let manager = report.clone();
        stage.play(MANAGER, move |message| {
            let mut reaction = Reaction::default();
            match message.sender.to_string().as_str() {
                "operator:admin" => {
                    let mut call = draft(world.message(), Performative::Cfp, NOTIFIER);
                    call.protocol = ProtocolChoice::Named(Protocol::ContractNet);
                    reaction.sent.push(call);
                }
                NOTIFIER => manager.try_send(Arc::new(message.clone())).unwrap(),
                _ => {}
            }
            Ok(reaction)
        });
        let world = Arc::clone(&stage.world);
        stage.play(NOTIFIER, move |message| {
            let mut reaction = Reaction::default();
            if message.performative == Performative::Cfp {
                reaction.sent = answer(&world, message);
            }
            Ok(reaction)
        });
        stage.play(SINK, move |message| {
            if message.sender.to_string() == NOTIFIER {
                report.try_send(Arc::new(message.clone())).unwrap();
            }
            Ok(Reaction::default())
        });
        stage.deploy(MANAGER, &[]).await;
        stage.deploy(NOTIFIER, &[Protocol::ContractNet]).await;
        stage.deploy(SINK, &[]).await;
        Self { stage, received }
    }

    async fn call(&self) {
        let order = self.stage.order(MANAGER, "go", Delivery::AtMostOnce);
        self.stage.tree.gateway.send(order).await.unwrap();
    }

    async fn next(&mut self) -> Arc<Envelope> {
        tokio::time::timeout(Duration::from_secs(60), self.received.recv())
            .await
            .expect("a message arrives within a minute")
            .unwrap()
    }
}

/// A message in a conversation of its own.
fn apart(world: &World, act: Performative, receiver: &str) -> NewMessage {
    NewMessage {
        conversation: Some(world.conversation()),
        ..draft(world.message(), act, receiver)
    }
}

#[tokio::test(start_paused = true)]
async fn message_to_a_third_agent_in_its_own_conversation_follows_no_protocol() {
    let mut sent = Sent::by(|world, _call| {
        let all = Performative::ALL.iter();
        all.map(|act| apart(world, *act, SINK)).collect()
    })
    .await;
    sent.call().await;
    for act in Performative::ALL {
        let received = sent.next().await;
        assert_eq!((received.performative, received.protocol), (*act, None));
    }
}

#[tokio::test(start_paused = true)]
async fn protocol_is_inherited_only_by_an_answer_in_the_same_conversation() {
    let mut sent = Sent::by(|world, _call| {
        vec![
            draft(world.message(), Performative::Propose, MANAGER),
            apart(world, Performative::Inform, MANAGER),
            draft(world.message(), Performative::Inform, SINK),
        ]
    })
    .await;
    sent.call().await;
    let mut protocols = Vec::new();
    for _ in 0..3 {
        let received = sent.next().await;
        let receiver = received.receiver.to_string();
        protocols.push((receiver, received.performative, received.protocol));
    }
    protocols.sort_by_key(|(receiver, act, _)| (receiver.clone(), act.as_str()));
    let net = Some(Protocol::ContractNet);
    assert_eq!(
        protocols,
        [
            (MANAGER.to_owned(), Performative::Inform, None),
            (MANAGER.to_owned(), Performative::Propose, net),
            (SINK.to_owned(), Performative::Inform, None),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn answer_that_names_no_protocol_inherits_none() {
    let mut sent = Sent::by(|world, _call| {
        let mut proposal = draft(world.message(), Performative::Propose, MANAGER);
        proposal.protocol = ProtocolChoice::None;
        vec![proposal]
    })
    .await;
    sent.call().await;
    let received = sent.next().await;
    let propose = Performative::Propose;
    assert_eq!((received.performative, received.protocol), (propose, None));
}

#[tokio::test(start_paused = true)]
async fn refused_messages_are_reported_and_counted_as_failures_of_their_sender() {
    let sent = Sent::by(|world, _call| {
        vec![
            // The call can only be answered by a proposal or a refusal.
            draft(world.message(), Performative::Agree, MANAGER),
            apart(world, Performative::Inform, "default/victim"),
            apart(world, Performative::Inform, "acme/absent"),
            // No answer of the node reports this one.
            apart(world, Performative::Failure, "acme/asleep"),
        ]
    })
    .await;
    let stage = &sent.stage;
    for name in ["default/victim", "acme/asleep"] {
        stage.play(name, |_| Ok(Reaction::default()));
        stage.deploy(name, &[]).await;
    }
    let asleep = "acme/asleep".parse().unwrap();
    let stopped = stage.tree.registry.set_desired(asleep, Desired::Stopped);
    stopped.await.unwrap();
    sent.call().await;
    let looks = async {
        while stage.world.refused.lock().unwrap().len() < 4 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), looks).await;
    in_time.expect("four messages are reported");

    let notifier = NOTIFIER.parse().unwrap();
    let port = stage.tree.gateway.routes().get(&notifier).unwrap();
    let refused = stage.world.refused.lock().unwrap().clone();
    assert!(refused.iter().all(|(agent, _)| *agent == port.id));
    let reported = refused.iter().map(|(_, message)| {
        let receiver = message.envelope.receiver.to_string();
        (receiver, message.kind)
    });
    assert_eq!(
        reported.collect::<Vec<_>>(),
        [
            (MANAGER.to_owned(), "illegal-act"),
            ("default/victim".to_owned(), "denied"),
            ("acme/absent".to_owned(), "unknown-receiver"),
            ("acme/asleep".to_owned(), "stopped"),
        ]
    );
    assert_eq!(port.status.failed.load(Ordering::Relaxed), 4);
    let error = port.status.last_error().unwrap();
    assert!(
        error.starts_with("stopped: message to acme/asleep"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn message_that_the_protocol_of_its_receiver_refuses_is_reported_to_its_sender() {
    let sent =
        Sent::by(|world, _call| vec![apart(world, Performative::Agree, "acme/strict")]).await;
    let stage = &sent.stage;
    stage.play("acme/strict", |_| Ok(Reaction::default()));
    stage.deploy("acme/strict", &[Protocol::Request]).await;
    sent.call().await;
    // Time advances only when all tasks wait.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let notifier = NOTIFIER.parse().unwrap();
    let port = stage.tree.gateway.routes().get(&notifier).unwrap();
    let refused = stage.world.refused.lock().unwrap().clone();
    let reported = refused
        .iter()
        .map(|(agent, message)| (*agent, message.kind));
    assert_eq!(reported.collect::<Vec<_>>(), [(port.id, "illegal-act")]);
    assert_eq!(port.status.failed.load(Ordering::Relaxed), 1);
}
