//! Entities are created, evicted, activated again and migrated.

use std::{sync::atomic::Ordering, time::Duration};

use caxton_actors::{
    agent::{HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE},
    envelope::{
        Delivery::{AtLeastOnce, AtMostOnce},
        Performative,
    },
    gateway::Refusal,
    new_message::NewMessage,
    ports::{Desired, Ids, Ledger, Reaction},
    registry::Deployment,
};
use caxton_capabilities::{EntityTerms, Principal};
use caxton_store::Options;
use futures_util::future::join_all;

use super::{BRIEF, CHAT, LASTING, Site, until};
use crate::{
    script::{Do, add, ask},
    stage::{Move, Stage, draft},
};

#[tokio::test(flavor = "multi_thread")]
async fn each_entity_keeps_its_own_keys_while_it_is_not_in_memory() {
    let mut site = Site::new(BRIEF).await;
    assert_eq!(
        [
            site.count("ann").await,
            site.count("ann").await,
            site.count("bob").await
        ],
        ["1", "2", "1"]
    );
    assert_eq!(site.run("chat", &[add("n")], AtLeastOnce).await, "1");
    site.all_evicted().await;
    assert_eq!(site.run("chat/ann", &[add("n")], AtMostOnce).await, "3");
    site.run("chat/reader", &[], AtMostOnce).await;
    site.restart().await;
    assert_eq!(site.count("bob").await, "2");
    assert_eq!(site.ids(), ["ann", "bob", "reader"]);
    assert_eq!(
        site.shards()
            .iter()
            .map(|shard| site.store.kept_bytes(shard.id).unwrap())
            .sum::<u64>(),
        4 + 3 * 768
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_without_entities_refuses_their_messages_and_keeps_their_keys() {
    let site = Site::new(LASTING).await;
    site.count("ann").await;
    site.deploy_with(CHAT, 1, None).await;
    for receiver in ["plain/ann", "chat/ann"] {
        // A dry run and the `send` of a program activate nothing.
        assert!(
            site.tree
                .gateway
                .rule_for(&site.script(receiver, &[], AtLeastOnce))
                .is_err()
        );
        let refusal = site
            .tree
            .gateway
            .send(site.script(receiver, &[], AtLeastOnce))
            .await;
        assert!(
            matches!(refusal, Err(Refusal::NoEntities(_))),
            "{refusal:?}"
        );
    }
    site.deploy_with(CHAT, 1, Some(LASTING)).await;
    assert_eq!(site.count("ann").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_first_messages_do_not_exceed_the_limit() {
    let site = Site::new(EntityTerms { max: 5, ..BRIEF }).await;
    let send = |n| {
        site.tree
            .gateway
            .send(site.script(&format!("chat/{n}"), &[], AtMostOnce))
    };
    let accepted = join_all((0..50).map(send)).await;
    assert_eq!(accepted.iter().flatten().count(), 5);
    site.all_evicted().await;
    assert!(matches!(send(7).await, Err(Refusal::EntityLimit(_))));
    assert_eq!(site.count("0").await, "1");
    site.delete("0").await;
    assert_eq!(site.count("7").await, "1");
}

#[tokio::test]
async fn durable_message_does_not_overtake_the_one_that_activates() {
    let site = Site::new(BRIEF).await;
    let conversation = Some(site.world.conversation());
    let send = |key: &str, delivery| {
        let message = site.script("chat/ann", &[add("n"), Do::Keep(key.into())], delivery);
        site.tree.gateway.send(NewMessage {
            conversation,
            ..message
        })
    };
    send("first", AtMostOnce).await.unwrap();
    send("second", AtLeastOnce).await.unwrap();
    site.all_evicted().await;
    assert_eq!(
        [site.key("ann", "first"), site.key("ann", "second")],
        ["1", "2"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_after_an_eviction_and_after_a_restart() {
    let mut site = Site::new(BRIEF).await;
    let timer = |name: &str, hours: u64| {
        Do::At(
            site.world.now_ms() + hours * 3_600_000,
            name.into(),
            vec![add(name)],
        )
    };
    let timers = [timer("cancelled", 1), timer("due", 2), timer("later", 9)];
    site.run("chat/evicted", &timers, AtLeastOnce).await;
    site.count("idle").await;
    site.all_evicted().await;
    let (port, id) = (site.shard("evicted"), "evicted".parse().unwrap());
    assert!(
        site.tree
            .gateway
            .cancel_entity_timer(&port, id, "cancelled")
            .await
            .unwrap()
    );
    site.all_evicted().await;
    site.deploy_with(CHAT, 1, Some(LASTING)).await;
    site.run("chat/active", &timers, AtLeastOnce).await;

    site.restart().await;
    site.advance_clock(3 * 3_600);
    until("both fire", || {
        ["evicted", "active"].map(|id| site.key(id, "due")) == ["1", "1"]
    })
    .await;
    assert_eq!(
        [
            site.key("evicted", "cancelled"),
            site.key("evicted", "later")
        ],
        ["", ""]
    );
    assert!(
        site.port()
            .active_entity(&"idle".parse().unwrap())
            .is_none()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_for_a_stopped_agent_also_for_thousands_of_entities() {
    let mut site = Site::new(BRIEF).await;
    site.set(Desired::Stopped).await;
    for batch in 0..10 {
        join_all(
            (0..500).map(async |n| site.tell(&format!("chat/{batch}-{n}"), &[add("n")]).await),
        )
        .await;
    }
    assert_eq!(site.active(), 0);
    site.restart().await;
    site.set(Desired::Running).await;
    until("all are handled", || {
        site.port().status.handled.load(Ordering::Relaxed) == 5_000
    })
    .await;
    assert!(site.ids().iter().all(|id| site.key(id, "n") == "1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_message_is_retried_although_its_entity_is_idle() {
    let site = Site::new(BRIEF).await;
    let steps = [ask("chat/bob", [add("n")]), Do::TrapOnce("a".into())];
    assert_eq!(site.run("chat/ann", &steps, AtLeastOnce).await, "1");
    let steps = [add("n"), Do::TrapOnce("b".into()), Do::TrapOnce("c".into())];
    assert_eq!(site.run("chat/bob", &steps, AtLeastOnce).await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn reaction_beyond_the_storage_limit_fails_once_and_creates_no_entity() {
    let site = Site::with(
        BRIEF,
        Options {
            kv_bytes_max: 64,
            ..Options::default()
        },
    )
    .await;
    let request = site.script(r#"chat/"ann"\"#, &[add(&"k".repeat(100))], AtLeastOnce);
    let (_, answer) = site
        .tree
        .gateway
        .request(request, Duration::from_secs(120))
        .await
        .unwrap();
    let content: serde_json::Value = serde_json::from_slice(&answer.content).unwrap();
    assert_eq!(
        (&answer.sender, &content["error"]),
        (&Principal::Node, &"quota".into())
    );
    assert_eq!(content["receiver"], r#"acme/chat/"ann"\"#);
    site.all_evicted().await;
    assert!(site.ids().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_each_entity_are_migrated_once_before_its_next_message() {
    let site = Site::new(LASTING).await;
    for id in ["evicted", "untouched", "active"] {
        site.count(id).await;
    }
    let world = site.world.clone();
    site.direct(CHAT, move |scene| {
        let message = scene.message;
        let (content, writes) = match &*message.content_type {
            HEALTH_CONTENT_TYPE => (r#"{"state_format":2}"#.to_owned(), None),
            MIGRATE_CONTENT_TYPE => (
                String::new(),
                Some((
                    "n".to_owned(),
                    Some(format!("<{}>", scene.key("n")).into_bytes()),
                )),
            ),
            _ => (scene.key("n"), None),
        };
        let reply = NewMessage {
            content: content.into_bytes().into(),
            content_type: message.content_type.clone(),
            ..draft(
                world.message(),
                Performative::Inform,
                &message.sender.to_string(),
            )
        };
        Move::End(Ok(Reaction {
            sent: vec![reply],
            writes: writes.into_iter().collect(),
            ..Reaction::default()
        }))
    });
    site.deploy_with(CHAT, 2, Some(BRIEF)).await;
    for _ in 0..2 {
        assert_eq!(
            [
                site.count("active").await,
                site.count("evicted").await,
                site.count("new").await
            ],
            ["<1>", "<1>", ""]
        );
        site.all_evicted().await;
    }
    assert_eq!(site.key("untouched", "n"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_has_all_conversations_of_some_entities_until_its_rollback() {
    let site = Site::new(LASTING).await;
    let world = site.world.clone();
    site.direct(CHAT, move |scene| {
        let content = scene.order.version.number.to_string().into_bytes().into();
        let reply = draft(
            world.message(),
            Performative::Inform,
            &scene.message.sender.to_string(),
        );
        Move::End(Ok(Reaction {
            sent: vec![NewMessage { content, ..reply }],
            ..Reaction::default()
        }))
    });
    let canary = Some(caxton_actors::ports::CanaryShare {
        percent: 50,
        duration_ms: 3_600_000,
    });
    let deployment = Deployment {
        entities: Some(LASTING),
        canary,
        ..Stage::deployment(CHAT, 2, &[])
    };
    site.tree.registry.deploy(deployment, false).await.unwrap();
    // Too few messages for a verdict.
    let versions = async || {
        join_all(["a", "b", "c", "d", "e", "f", "g", "h"].map(|id| site.count(id)))
            .await
            .concat()
    };
    let first = versions().await;
    assert!(first.contains('1') && first.contains('2'), "{first}");
    assert_eq!(versions().await, first);
    site.tree
        .registry
        .rollback(CHAT.parse().unwrap(), None, false, false)
        .await
        .unwrap();
    assert_eq!(versions().await, "11111111");
}
