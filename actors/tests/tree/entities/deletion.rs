//! Entities are deleted by operators, by their programs, and by expiry.

use std::time::Duration;

use caxton_actors::{
    envelope::Delivery::{AtLeastOnce, AtMostOnce},
    ports::{Desired, EntityEvent, EntityTotals, Ledger, Mark, Settlement},
};
use caxton_capabilities::{EntityTerms, Principal};

use super::{BRIEF, CHAT, LASTING, Site, until};
use crate::script::{Do, add};

impl Site {
    async fn assert_nothing_is_left_of(&self, id: &str) {
        self.all_evicted().await;
        let entity = self.entity(id);
        assert_eq!(
            self.store.entity_totals(entity.agent).unwrap(),
            EntityTotals::default()
        );
        assert_eq!(
            self.store.kv_keys(entity.key(), "", None, 9).unwrap(),
            [""; 0]
        );
        assert_eq!(self.store.last_pending(entity.key()).unwrap(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn program_deletes_its_entity_with_timers_that_have_fired() {
    let site = Site::new(LASTING).await;
    let timers = [
        Do::At(1, "a".into(), vec![Do::DeleteEntity]),
        Do::At(2, "b".into(), vec![add("n")]),
        Do::After(9_000_000, "c".into(), vec![]),
    ];
    site.count("ann").await;
    site.run("chat/ann", &timers, AtLeastOnce).await;
    site.assert_nothing_is_left_of("ann").await;

    site.count("ann").await;
    assert_eq!(
        site.run("chat/ann", &[add("n"), Do::DeleteEntity], AtMostOnce)
            .await,
        "2"
    );
    assert_eq!(site.count("ann").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_answers_the_messages_that_wait_for_a_stuck_entity() {
    let site = Site::new(BRIEF).await;
    site.count("ann").await;
    site.all_evicted().await;
    site.cast.hold(&format!("{CHAT}/ann"));
    let request = site.tree.gateway.request(
        site.script("chat/ann", &[add("n")], AtLeastOnce),
        Duration::from_secs(120),
    );
    let deletion = async {
        until("it waits", || {
            site.store.last_pending(site.entity("ann").key()).unwrap() > 0
        })
        .await;
        site.delete("ann").await
    };
    let (answer, deleted) = tokio::join!(request, deletion);
    let (accepted, answer) = answer.unwrap();
    assert_eq!((&answer.sender, deleted), (&Principal::Node, 1));
    assert_eq!(
        site.store.dead_letter(accepted.id).unwrap().unwrap().kind,
        "agent-removed"
    );
    site.assert_nothing_is_left_of("ann").await;
    assert_eq!(site.delete("ann").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_during_a_deletion_is_handled_or_becomes_a_dead_letter() {
    let site = Site::new(LASTING).await;
    let steps = [
        add("n"),
        add("twin"),
        Do::Send("chat/total".into(), vec![add("n")]),
    ];
    let sending = async {
        let mut sent = Vec::new();
        for _ in 0..300 {
            sent.extend(
                site.tree
                    .gateway
                    .send(site.script("chat/ann", &steps, AtLeastOnce))
                    .await,
            );
        }
        sent
    };
    let deleting = async {
        for _ in 0..150 {
            site.delete("ann").await;
        }
    };
    let (sent, ()) = tokio::join!(sending, deleting);
    let last = site.run("chat/ann", &steps, AtLeastOnce).await;
    assert!(
        last.split_once(' ')
            .is_some_and(|(one, other)| one == other),
        "{last}"
    );
    let handled = 1 + sent
        .iter()
        .filter(|one| site.store.dead_letter(one.id).unwrap().is_none())
        .count();
    assert_eq!(site.count("total").await, (handled + 1).to_string());
    let reactions = site
        .port()
        .status
        .handled
        .load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(reactions, 2 * handled as u64 + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_that_a_crash_has_interrupted_is_finished() {
    let mut site = Site::new(BRIEF).await;
    site.count("ann").await;
    site.set(Desired::Stopped).await;
    let entity = site.entity("ann");
    let deleting = Settlement {
        agent: entity.key(),
        entity: Some((entity, EntityEvent::Deleted)),
        mark: Mark::None,
        writes: (0..3_000).map(|n| (n.to_string(), Some(vec![1]))).collect(),
        outgoing: Vec::new(),
        replies: Vec::new(),
        refused: Vec::new(),
    };
    site.store.settle(deleting).await.unwrap();
    site.restart().await;
    site.set(Desired::Running).await;
    until("it is deleted", || site.ids().is_empty()).await;
    site.assert_nothing_is_left_of("ann").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_entities_without_use_and_timers_expire() {
    const HOUR_S: i64 = 3_600;
    let site = Site::new(EntityTerms {
        expire_after_ms: Some(10 * 3_600_000),
        ..BRIEF
    })
    .await;
    for id in ["read", "revoked", "unused"] {
        site.count(id).await;
    }
    site.run(
        "chat/timer",
        &[Do::After(99 * 3_600_000, "t".into(), vec![])],
        AtLeastOnce,
    )
    .await;
    let revoked = site.port().address.with_entity("revoked".parse().unwrap());
    site.change_snapshot(|access| {
        access.revoked_agents.insert(revoked);
    })
    .await;
    site.all_evicted().await;
    site.advance_clock(6 * HOUR_S);
    site.run("chat/read", &[], AtMostOnce).await;
    site.all_evicted().await;
    site.advance_clock(6 * HOUR_S);
    until("one expires", || site.key("unused", "n").is_empty()).await;
    assert_eq!(site.ids(), ["read", "revoked", "timer"]);
    assert_eq!(site.count("unused").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn time_in_which_the_node_is_down_does_not_count_towards_expiry() {
    const HOUR_S: i64 = 3_600;
    let terms = |hours: u64| EntityTerms {
        expire_after_ms: Some(hours * 3_600_000),
        ..BRIEF
    };
    let mut site = Site::new(terms(10)).await;
    site.deploy_with("acme/plain", 1, Some(terms(1))).await;
    site.count("ann").await;
    site.all_evicted().await;
    let shard = site.shard("ann").id;
    until("the shard has stored that it is usable", || {
        !site.store.kv_keys(shard, "", None, 9).unwrap().is_empty()
    })
    .await;
    site.tree.stop(Duration::from_secs(60)).await;
    site.advance_clock(100 * HOUR_S);
    site.restart().await;
    // Each round takes three hours. Two expiries in another agent enclose a whole round of the upkeep.
    let gateway = &site.tree.gateway;
    let other = gateway.routes().get(&"acme/plain".parse().unwrap());
    let other = other.unwrap();
    for _ in 0..2 {
        site.run("plain/bob", &[add("n")], AtLeastOnce).await;
        until("it is evicted", || {
            gateway.entity_summary(&other).active == 0
        })
        .await;
        site.advance_clock(3 * HOUR_S);
        until("it expires", || gateway.entity_summary(&other).count == 0).await;
    }
    assert_eq!(site.ids(), ["ann"]);
    site.advance_clock(9 * HOUR_S);
    until("it expires", || site.ids().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn time_of_a_stop_or_revocation_does_not_count_towards_expiry() {
    let terms = EntityTerms {
        expire_after_ms: Some(3_600_000),
        ..BRIEF
    };
    for is_stopped in [true, false] {
        let site = Site::new(EntityTerms {
            expire_after_ms: Some(10 * 3_600_000),
            ..BRIEF
        })
        .await;
        site.deploy_with("acme/plain", 1, Some(terms)).await;
        let gateway = &site.tree.gateway;
        let other = gateway
            .routes()
            .get(&"acme/plain".parse().unwrap())
            .unwrap();
        site.count("ann").await;
        site.all_evicted().await;
        if is_stopped {
            site.set(Desired::Stopped).await;
        } else {
            site.change_snapshot(|access| {
                access.revoked_agents.insert(CHAT.parse().unwrap());
            })
            .await;
        }
        // Each round takes three hours. Two expiries in another agent enclose a whole round of the upkeep.
        let pass_rounds = async |count| {
            for _ in 0..count {
                site.run("plain/bob", &[add("n")], AtLeastOnce).await;
                until("it is evicted", || {
                    gateway.entity_summary(&other).active == 0
                })
                .await;
                site.advance_clock(3 * 3_600);
                until("it expires", || gateway.entity_summary(&other).count == 0).await;
            }
        };
        pass_rounds(4).await;
        assert_eq!(site.ids(), ["ann"]);
        let stored = site.store.kv_keys(site.shard("ann").id, "", None, 9);
        assert_eq!(stored.unwrap(), ["\u{1}expiry-pauses"]);
        site.change_snapshot(|access| {
            access.revoked_agents.remove(&site.port().address);
        })
        .await;
        site.set(Desired::Running).await;
        pass_rounds(2).await;
        assert_eq!(site.ids(), ["ann"]);
        site.advance_clock(12 * 3_600);
        until("it expires", || site.ids().is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_is_behind_expires_no_entity() {
    expire_with_a_wrong_clock(0, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_that_is_ahead_expires_no_entity() {
    expire_with_a_wrong_clock(6, 60).await;
}

/// One entity is used after 6 hours, and the other expires after 12. The arguments are the hours that the clock shows then.
async fn expire_with_a_wrong_clock(at_use: i64, at_expiry: i64) {
    const HOUR_MS: u64 = 3_600_000;
    let site = Site::new(EntityTerms {
        expire_after_ms: Some(10 * HOUR_MS),
        ..BRIEF
    })
    .await;
    let start_ms = site.world.now_ms();
    let confirm =
        |hours: u64| *site.world.confirmed_ms.lock().unwrap() = Some(start_ms + hours * HOUR_MS);
    // In one shard, so that one tick decides about both.
    let used = (0..1_000)
        .map(|number| number.to_string())
        .find(|id| site.shard(id).id == site.shard("unused").id)
        .unwrap();
    site.count("unused").await;
    confirm(6);
    site.advance_clock(at_use * 3_600);
    site.count(&used).await;
    site.all_evicted().await;
    confirm(12);
    site.advance_clock((at_expiry - at_use) * 3_600);
    until("one expires", || site.key("unused", "n").is_empty()).await;
    assert_eq!(site.count(&used).await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_agent_takes_its_entities_along() {
    let site = Site::new(LASTING).await;
    site.count("ann").await;
    let (port, entity) = (site.shard("ann"), site.entity("ann"));
    site.tree
        .registry
        .remove(CHAT.parse().unwrap())
        .await
        .unwrap();
    assert_eq!(
        (port.active_entities(), site.store.entity(&entity).unwrap()),
        (0, None)
    );
    site.deploy_with(CHAT, 1, Some(LASTING)).await;
    assert_eq!(site.count("ann").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_expiry_spares_an_entity_whose_last_use_is_not_stored() {
    let site = Site::new(BRIEF).await;
    site.count("old").await;
    site.advance_clock(7_200);
    site.count("read").await;
    site.advance_clock(3_000);
    site.run("chat/read", &[], AtMostOnce).await;
    site.all_evicted().await;
    site.deploy_with(
        CHAT,
        1,
        Some(EntityTerms {
            expire_after_ms: Some(600_000),
            ..BRIEF
        }),
    )
    .await;
    until("one expires", || site.key("old", "n").is_empty()).await;
    assert_eq!(site.count("read").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn answer_to_a_deleted_sender_does_not_create_it_again() {
    let site = Site::new(BRIEF).await;
    site.cast.hold(&format!("{CHAT}/bob"));
    site.run(
        "chat/ann",
        &[Do::Send("chat/bob".into(), vec![])],
        AtLeastOnce,
    )
    .await;
    assert_eq!([site.delete("ann").await, site.delete("bob").await], [1, 1]);
    site.assert_nothing_is_left_of("ann").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_of_a_timer_does_not_create_its_deleted_entity_again() {
    let site = Site::new(BRIEF).await;
    // In two conversations. Both fire at once, and are handled before the retry.
    let due_ms = site.world.now_ms() + 3_600_000;
    for (name, step) in [("a", Do::TrapOnce("a".into())), ("b", Do::DeleteEntity)] {
        site.run(
            "chat/ann",
            &[Do::At(due_ms, name.into(), vec![step, add("n")])],
            AtLeastOnce,
        )
        .await;
    }
    site.advance_clock(3_600);
    until("it has failed", || {
        site.port().status.last_error().is_some()
    })
    .await;
    site.assert_nothing_is_left_of("ann").await;
}
