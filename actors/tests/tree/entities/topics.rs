//! Entities subscribe to topics.

use caxton_actors::{
    envelope::Delivery::AtLeastOnce, labels, ports::Ledger, registry::RegistryError,
};
use caxton_capabilities::Topic;

use super::{BRIEF, LASTING, Site, until};
use crate::script::{Do, add};

impl Site {
    fn subscribers(&self) -> Vec<String> {
        let all = self
            .tree
            .gateway
            .subscribers(&"acme".parse().unwrap(), &"news".parse().unwrap());
        all.iter().map(ToString::to_string).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn publication_activates_its_subscribers_until_they_leave_or_are_deleted() {
    let mut site = Site::new(BRIEF).await;
    let subscribe = |is_on| [Do::Subscribe("news".to_owned(), is_on)];
    for id in ["ann", "ann/b", "bob", "eve"] {
        site.run(&format!("chat/{id}"), &subscribe(true), AtLeastOnce)
            .await;
    }
    assert_eq!(site.subscribers().len(), 4);
    site.all_evicted().await;
    site.delete("ann").await;
    site.run("chat/bob", &[Do::DeleteEntity], AtLeastOnce).await;
    site.run("chat/eve", &subscribe(false), AtLeastOnce).await;
    assert_eq!(site.subscribers(), ["acme/chat/ann/b"]);
    until("the records follow", || {
        site.store
            .agents()
            .unwrap()
            .iter()
            .map(|one| one.entity_topics.len())
            .sum::<usize>()
            == 1
    })
    .await;

    site.restart().await;
    site.run(
        "plain",
        &[Do::Publish("news".to_owned(), vec![add("n")])],
        AtLeastOnce,
    )
    .await;
    until("the publication", || site.key("ann/b", "n") == "1").await;
    assert_eq!(site.ids(), ["ann/b", "eve"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_of_running_reactions_fit_into_the_entry_of_their_shard() {
    let (site, id) = (Site::new(LASTING).await, "x".repeat(256));
    site.count(&id).await;
    let port = site.shard(&id).active_entity(&id.parse().unwrap()).unwrap();
    let idle = port.between_reactions().await;
    let reserve =
        |number: &u32| port.reserve_subscription(&format!("topic-{number}").parse().unwrap());
    assert_eq!((0..300).filter(reserve).count(), 200);
    drop(idle);

    site.count(&id).await;
    until("the end of the reaction frees the room", || reserve(&300)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_of_a_shard_follows_a_cancellation_only_after_a_deferral() {
    let site = Site::new(BRIEF).await;
    let listed = || -> usize {
        let records = site.store.agents().unwrap();
        records.iter().map(|one| one.entity_topics.len()).sum()
    };
    site.run(
        "chat/ann",
        &[Do::Subscribe("news".to_owned(), true)],
        AtLeastOnce,
    )
    .await;
    until("the record has the subscription", || listed() == 1).await;
    site.all_evicted().await;

    let (shard, topic) = (site.shard("ann"), "news".parse::<Topic>().unwrap());
    let deferral = shard.defer_listing();
    let cancelled = site
        .tree
        .gateway
        .unsubscribe_entity(&shard, site.entity("ann").id, &topic)
        .await;
    assert!(cancelled.unwrap());
    assert!(site.subscribers().is_empty());
    let listing = site
        .tree
        .registry
        .list_subscriptions(shard.address.clone())
        .await;
    assert!(matches!(listing, Err(RegistryError::UnderWay(_))));
    assert_eq!(listed(), 1);

    drop(deferral);
    until("the record follows", || listed() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn publication_creates_an_entity_only_if_it_is_forwarded() {
    let (site, topic) = (Site::new(LASTING).await, "news".parse().unwrap());
    site.run(
        "chat/ann",
        &[Do::Subscribe("news".to_owned(), true)],
        AtLeastOnce,
    )
    .await;
    site.delete("ann").await;

    let mut publication = site.script("chat/bob", &[add("n")], AtLeastOnce);
    (publication.reply_with, publication.conversation) = (Some(labels::of_topic(&topic)), None);
    let late = publication.for_subscriber(
        &topic,
        site.port().address.with_entity("ann".parse().unwrap()),
    );
    let mut forwarded = publication.for_subscriber(&topic, site.port().address.clone());
    forwarded.receiver = publication.receiver;
    for message in [late, forwarded] {
        site.tree.gateway.send(message).await.unwrap();
    }
    until("only bob exists", || {
        site.key("bob", "n") == "1" && site.ids() == ["bob"]
    })
    .await;
}
