//! Denied messages are reported with sender and receiver, permitted ones are not.

use std::{sync::Arc, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::RouteRequest,
    ports::{Ids as _, Reaction},
};
use tokio::sync::mpsc;

use crate::stage::{Stage, draft};

#[tokio::test(start_paused = true)]
async fn only_denied_messages_are_reported_with_sender_and_receiver() {
    let stage = Stage::new().await;
    let (report, mut received) = mpsc::channel(8);
    let world = Arc::clone(&stage.world);
    stage.play("acme/spy", move |message| {
        let mut reaction = Reaction::default();
        match message.sender.to_string().as_str() {
            "operator:admin" => {
                for receiver in ["acme/friend", "default/victim"] {
                    let act = Performative::Inform;
                    reaction.sent.push(draft(world.message(), act, receiver));
                }
            }
            // The answer of the node, and the health message.
            _ => report.try_send(message.performative).unwrap(),
        }
        Ok(reaction)
    });
    for name in ["acme/friend", "default/victim"] {
        stage.play(name, |_| Ok(Reaction::default()));
        stage.deploy(name, &[]).await;
    }
    stage.deploy("acme/spy", &[]).await;
    while received.try_recv().is_ok() {}

    let order = stage.order("acme/spy", "go", Delivery::AtMostOnce);
    stage.tree.gateway.send(order).await.unwrap();
    let answer = tokio::time::timeout(Duration::from_secs(60), received.recv()).await;
    assert!(answer.unwrap().is_some(), "the spy receives the refusal");
    // A running program that asks to send is denied before a message exists.
    let [spy, victim] = ["acme/spy", "default/victim"].map(|name| name.parse().unwrap());
    let route_request = RouteRequest {
        sender: &spy,
        receiver: &victim,
        delivery: Delivery::AtMostOnce,
        performative: Performative::Inform,
        bytes: 0,
        conversation: None,
        token: None,
        is_signed: false,
        answers_call: false,
        is_reply: false,
    };
    assert!(stage.tree.gateway.may_send(&route_request).is_err());
    let once = ("acme/spy".to_owned(), "default/victim".to_owned());
    let denied = stage.world.denied.lock().unwrap().clone();
    assert_eq!(denied, [once.clone(), once]);
}
