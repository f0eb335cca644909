//! More entities have work than there are instances.

use std::sync::atomic::Ordering;

use caxton_actors::{
    envelope::Delivery::{AtLeastOnce, AtMostOnce},
    gateway::{BusyWith, Refusal},
    ports::{Desired, Reaction},
};
use caxton_capabilities::{Address, Quota};
use futures_util::future::join_all;

use super::{CHAT, LASTING, Site, until};
use crate::{
    script::{Do, add, ask},
    stage::Stage,
};

#[tokio::test(flavor = "multi_thread")]
async fn each_message_is_handled_once_while_entities_evict_each_other() {
    let site = std::sync::Arc::new(Site::new(LASTING).await);
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..12 {
        let site = site.clone();
        clients.spawn(async move {
            for round in 1..=100 {
                let delivery = if round % 2 == 0 {
                    AtLeastOnce
                } else {
                    AtMostOnce
                };
                let steps = [
                    add("n"),
                    Do::Send(format!("chat/{}", (client + 1) % 12), vec![add("sent")]),
                ];
                assert_eq!(
                    site.run(&format!("chat/{client}"), &steps, delivery).await,
                    round.to_string()
                );
            }
        });
    }
    clients.join_all().await;
    until("all have arrived", || {
        site.ids().iter().all(|id| site.key(id, "sent") == "100")
    })
    .await;
    until("only those with an instance are active", || {
        site.active() <= 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chains_of_calls_continue_although_their_first_callers_have_all_instances() {
    let site = Site::new(LASTING).await;
    for (delivery, count) in [(AtLeastOnce, "1"), (AtMostOnce, "2")] {
        let chains = (0..30).map(async |n| {
            let steps = [ask(
                &format!("chat/b{n}"),
                [ask(
                    &format!("chat/c{n}"),
                    [ask(&format!("chat/d{n}"), [add("n")])],
                )],
            )];
            site.run(&format!("chat/a{n}"), &steps, delivery).await
        });
        assert_eq!(join_all(chains).await, [count; 30]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_is_answered_behind_a_message_that_waits_for_an_instance() {
    let site = Site::new(LASTING).await;
    // Both instances start, and call only when `bob` waits.
    let gates = ["a", "b"].map(|id| site.cast.hold(&format!("{CHAT}/{id}")));
    for id in ["a", "b"] {
        site.tell(
            &format!("chat/{id}"),
            &[ask("chat/bob", [add(id)]), Do::Keep("reply".into())],
        )
        .await;
    }
    until("both start", || {
        gates
            .iter()
            .all(|gate| std::sync::Arc::strong_count(gate) == 3)
    })
    .await;
    site.tell(
        "chat/bob",
        &[ask("chat/eve", [add("n")]), Do::Keep("reply".into())],
    )
    .await;
    gates.iter().for_each(|gate| gate.add_permits(1));
    let replies = || ["a", "b", "bob"].map(|id| site.key(id, "reply"));
    until("all have ended", || !replies().contains(&String::new())).await;
    assert_eq!(replies(), ["1"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_tenant_cannot_take_all_instances() {
    let site = Site::new(LASTING).await;
    site.play("other/chat", |_| Ok(Reaction::default()));
    site.deploy_with("other/chat", 1, Some(LASTING)).await;
    for n in 0..8 {
        site.cast.hold(&format!("{CHAT}/{n}"));
        site.tell(&format!("chat/{n}"), &[]).await;
    }
    site.tree
        .gateway
        .send(site.order("other/chat/ann", "", AtLeastOnce))
        .await
        .unwrap();
    let other = site
        .tree
        .gateway
        .routes()
        .get(&"other/chat".parse().unwrap())
        .unwrap();
    until("the other tenant runs", || {
        other.status.handled.load(Ordering::Relaxed) == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_quota_limits_the_instances_of_entities() {
    let site = Site::new(LASTING).await;
    let mut deployment = Stage::deployment(CHAT, 1, &[]);
    deployment.entities = Some(LASTING);
    deployment.limits.insert("memory_bytes".into(), 100);
    site.tree.registry.deploy(deployment, false).await.unwrap();
    let quota = Quota {
        memory_bytes: Some(150),
        ..Quota::default()
    };
    site.change_snapshot(|access| {
        access.quotas.insert("acme".parse().unwrap(), quota);
    })
    .await;
    site.count("ann").await;
    site.count("bob").await;
    until("one has left", || site.active() <= 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entity_that_is_revoked_while_it_waits_does_not_run_and_has_no_instance() {
    let site = Site::new(LASTING).await;
    let revoked = ["a", "b"].map(|id| Address::parse_actor(&format!("{CHAT}/{id}")).unwrap());
    let gates = revoked
        .each_ref()
        .map(|address| site.cast.hold(&address.to_string()));
    for id in ["chat/a", "chat/b"] {
        site.tell(id, &[add("n")]).await;
    }
    site.change_snapshot(|access| {
        for address in revoked {
            access.revoked_agents.insert(address);
        }
    })
    .await;
    gates.iter().for_each(|gate| gate.add_permits(1));
    assert_eq!(site.count("ann").await, "1");
    until("the revoked ones have left", || site.active() <= 1).await;
    assert_eq!(site.key("a", "n"), "");
    site.change_snapshot(|access| access.revoked_agents = Default::default())
        .await;
    until("it continues", || site.key("a", "n") == "1").await;
}

#[tokio::test]
async fn tenant_has_a_limit_of_active_entities() {
    let site = Site::new(LASTING).await;
    let send = |n| {
        site.tree
            .gateway
            .send(site.script(&format!("chat/{n}"), &[], AtMostOnce))
    };
    // No actor runs meanwhile.
    for n in 0..4_096 {
        let _perhaps_too_many_bytes = send(n).await;
    }
    let refusal = send(4_096).await;
    assert!(
        matches!(
            refusal,
            Err(Refusal::Busy {
                with: BusyWith::Entities,
                ..
            })
        ),
        "{refusal:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn call_from_before_an_activation_is_answered_without_a_shared_instance() {
    let site = Site::new(LASTING).await;
    site.deploy_with("acme/plain", 1, Some(LASTING)).await;
    site.set(Desired::Stopped).await;
    site.tell("chat/bob", &[]).await;
    let steps = ["a", "b"].map(|key| [ask("chat/bob", [add(key)])]);
    let starting = async {
        until("both have called", || {
            site.store.waiting_count(site.entity("bob").key()).unwrap() == 3
        })
        .await;
        site.set(Desired::Running).await;
    };
    let (a, b) = (
        site.run("plain/a", &steps[0], AtLeastOnce),
        site.run("plain/b", &steps[1], AtLeastOnce),
    );
    let (a, b, ()) = tokio::join!(a, b, starting);
    assert_eq!([a, b], ["1", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn entities_count_towards_the_memory_of_their_agent_and_the_storage_quota() {
    let site = Site::new(LASTING).await;
    let quota = Quota {
        storage_bytes: Some(2_000),
        ..Quota::default()
    };
    site.change_snapshot(|access| {
        access.quotas.insert("acme".parse().unwrap(), quota);
    })
    .await;
    let memory = || site.port().status.memory_bytes.load(Ordering::Relaxed);
    for id in ["chat/ann", "chat/bob"] {
        site.run(id, &[], AtMostOnce).await;
    }
    assert_eq!(memory(), 200);
    site.tell("chat/eve", &[]).await;
    let eve = site.entity("eve").id;
    until("the third has failed and left", || {
        site.shard("eve").active_entity(&eve).is_none()
    })
    .await;
    assert_eq!(site.ids(), ["ann", "bob"]);
    site.set(Desired::Stopped).await;
    assert_eq!(memory(), 0);
}

#[tokio::test]
async fn entity_has_no_instance_after_its_run() {
    let site = Site::new(LASTING).await;
    let mut deployment = Stage::deployment(CHAT, 1, &[]);
    deployment.entities = Some(LASTING);
    deployment.limits.insert("journal_bytes".into(), 32 << 20);
    site.tree.registry.deploy(deployment, false).await.unwrap();
    let memory = || site.port().status.memory_bytes.load(Ordering::Relaxed);
    // These are no runs. The second follows the control messages of the activation.
    for _ in 0..2 {
        site.run("chat/ann", &[add("n")], AtMostOnce).await;
    }
    assert_eq!(memory(), 100);
    // Unsubscribing makes the actor wait for the commit, after which its mailbox is empty.
    let steps = [Do::Subscribe("news".into(), false)];
    site.run("chat/ann", &steps, AtLeastOnce).await;
    until("the instance has ended", || memory() == 0).await;
}
