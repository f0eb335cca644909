//! A tenant at its storage quota.

use caxton_actors::{
    envelope::Delivery::AtLeastOnce,
    gateway::{BusyWith, Pause, Refusal},
    ports::{Desired, Ledger as _, Reaction},
    registry::Deployment,
};
use caxton_capabilities::Quota;
use tokio::task::JoinSet;

use super::{LASTING, Site, until};
use crate::{
    script::{Do, add},
    stage::Stage,
};

const QUOTA: u64 = 64 << 10;

async fn limited() -> Site {
    let site = Site::new(LASTING).await;
    let quota = Quota {
        storage_bytes: Some(QUOTA),
        ..Quota::default()
    };
    let tenant = "acme".parse().unwrap();
    site.change_snapshot(|snapshot| snapshot.quotas.extend([(tenant, quota)]))
        .await;
    site
}

fn total(site: &Site) -> u64 {
    site.store
        .tenant_storage(&"acme".parse().unwrap())
        .stored
        .total()
}

async fn send(site: &Site, agent: &str, steps: &[Do]) -> Result<(), Refusal> {
    let order = site.order(agent, &serde_json::to_string(steps).unwrap(), AtLeastOnce);
    site.tree.gateway.send(order).await.map(drop)
}

#[tokio::test]
async fn tenant_that_has_filled_its_quota_with_messages_is_refused_and_still_handles_them() {
    let site = limited().await;
    site.play("other/desk", |_| Ok(Reaction::default()));
    site.deploy("other/desk", &[]).await;
    site.set(Desired::Stopped).await;
    let mut accepted = 0;
    let refusal = loop {
        match send(&site, "acme/chat/ann", &[add("n")]).await {
            Ok(()) => accepted += 1,
            Err(refusal) => break refusal,
        }
        assert!(accepted < 1_000, "{} bytes are stored", total(&site));
    };
    assert!(
        matches!(
            refusal,
            Refusal::Busy {
                with: BusyWith::StorageQuota,
                ..
            }
        ),
        "{refusal}"
    );
    assert!(total(&site).abs_diff(QUOTA) < 1_000);
    send(&site, "other/desk", &[]).await.unwrap();

    site.set(Desired::Running).await;
    until("all are handled", || {
        site.key("ann", "n") == accepted.to_string()
    })
    .await;
    assert_eq!(site.store.dead_letter_count().unwrap(), 0);
    send(&site, "acme/chat/ann", &[add("n")]).await.unwrap();
}

#[tokio::test]
async fn reaction_whose_messages_exceed_the_quota_waits_until_others_are_handled() {
    let site = limited().await;
    let _outboxes = crate::wire::run_outboxes(&[&site]);
    let (registry, plain) = (&site.tree.registry, || "acme/plain".parse().unwrap());
    registry
        .set_desired(plain(), Desired::Stopped)
        .await
        .unwrap();
    site.set(Desired::Stopped).await;
    let fan_out = vec![Do::Send("chat/ann".to_owned(), vec![add("n")]); 50];
    for _ in 0..10 {
        send(&site, "acme/plain", &fan_out).await.unwrap();
    }
    registry
        .set_desired(plain(), Desired::Running)
        .await
        .unwrap();
    let sender = site.tree.gateway.routes().get(&plain()).unwrap();
    until("the sender waits", || {
        sender.paused_for() == Some(Pause::Storage)
    })
    .await;
    assert!(total(&site) <= QUOTA + QUOTA / 8, "{}", total(&site));

    site.set(Desired::Running).await;
    until("all are handled", || site.key("ann", "n") == "500").await;
    assert_eq!(site.store.dead_letter_count().unwrap(), 0);
}

#[tokio::test]
async fn ended_runs_beyond_the_quota_refuse_only_new_work_until_they_expire() {
    let site = limited().await;
    let deployment = Deployment {
        entities: Some(LASTING),
        limits: [("journal_bytes".to_owned(), 1 << 20)].into(),
        ..Stage::deployment(super::CHAT, 2, &[])
    };
    site.tree.registry.deploy(deployment, false).await.unwrap();
    site.set(Desired::Stopped).await;
    let mut accepted = 0;
    while send(&site, "acme/chat/ann", &[add("n")]).await.is_ok() {
        accepted += 1;
    }
    site.set(Desired::Running).await;
    until("all are handled", || {
        site.key("ann", "n") == accepted.to_string()
    })
    .await;
    let stored = || site.store.tenant_storage(&"acme".parse().unwrap()).stored;
    until("all are committed", || stored().messages == 0).await;
    assert_eq!(site.store.dead_letter_count().unwrap(), 0);
    assert!(
        stored().expiring > QUOTA && stored().lasting_state() < QUOTA / 8,
        "{:?}",
        stored()
    );
    assert!(send(&site, "acme/chat/ann", &[add("n")]).await.is_err());

    site.advance_clock(11 * 60);
    let gateway = site.tree.gateway.clone();
    let mut expiry = JoinSet::new();
    expiry.spawn(async move { gateway.expire_runs().await });
    until("they have expired", || stored().expiring == 0).await;
    assert!(total(&site) < 4_096, "{:?}", stored());
    assert_eq!(site.count("ann").await, (accepted + 1).to_string());
}
