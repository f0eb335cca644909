//! Nodes whose disks were restored from a backup.

use std::{path::Path, sync::Arc};

use super::{
    Cluster, eventually, state, text, three, until_leader, until_text, until_voters, write,
};
use crate::{ControlState, voter_row::VoterRow};

/// Copies a folder as a backup does.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (from, name) = entry
            .map(|entry| (entry.path(), entry.file_name()))
            .unwrap();
        if from.is_dir() {
            copy(&from, &to.join(name));
        } else {
            std::fs::copy(&from, to.join(name)).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_founder_revives_nothing() {
    let cluster = Cluster::new(3);
    let a = cluster.start("a").await;
    cluster.stop(a).await;
    copy(&cluster.folder("a"), &cluster.folder("backup"));
    let [a, b, c] = three(&cluster).await;
    a.commit(write("access", b"later")).await.unwrap();
    let id = a.voter_file().unwrap().id;
    cluster.stop(a).await;
    until_leader(&[&b, &c]).await;
    std::fs::remove_dir_all(cluster.folder("a")).unwrap();
    copy(&cluster.folder("backup"), &cluster.folder("a"));
    // Without contact it cannot know. What it writes alone is void.
    let a = cluster.start("a").await;
    a.commit(write("alone", b"1")).await.unwrap();
    cluster.connect(&[&a]);
    until_text(&a, "access", "later").await;
    eventually("the founder is a new member", || {
        let file = a.voter_file();
        std::future::ready(file.is_some_and(|file| file.id != id && !file.is_blank))
    })
    .await;
    until_voters(&a, 3).await;
    for node in [&a, &b, &c] {
        assert_eq!(node.get("alone"), None);
        assert_eq!(text(node, "access").as_deref(), Some("later"));
    }
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_founder_erases_nothing_after_all_nodes_were_stopped() {
    let cluster = Cluster::new(3);
    let a = cluster.start("a").await;
    cluster.stop(a).await;
    copy(&cluster.folder("a"), &cluster.folder("backup"));
    let [a, b, c] = three(&cluster).await;
    a.commit(write("access", b"later")).await.unwrap();
    until_text(&b, "access", "later").await;
    until_text(&c, "access", "later").await;
    for node in [a, b, c] {
        cluster.stop(node).await;
    }
    std::fs::remove_dir_all(cluster.folder("a")).unwrap();
    copy(&cluster.folder("backup"), &cluster.folder("a"));
    // When the others ask who leads, only the restored node does.
    let a = cluster.start("a").await;
    let (b, c) = (cluster.start("b").await, cluster.start("c").await);
    cluster.connect(&[&a, &b, &c]);
    until_text(&a, "access", "later").await;
    for node in [&a, &b, &c] {
        until_voters(node, 3).await;
        assert_eq!(text(node, "access").as_deref(), Some("later"));
    }
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_with_a_restored_disk_gets_a_new_id() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    let id = b.voter_file().unwrap().id;
    cluster.stop(b).await;
    copy(&cluster.folder("b"), &cluster.folder("backup"));
    let b = cluster.start("b").await;
    cluster.connect(&[&b]);
    // A complete disk keeps its id.
    until_voters(&b, 3).await;
    assert_eq!(b.voter_file().unwrap().id, id);
    // Only `a` and `b` have this row.
    cluster.cut("c", true);
    let leader = until_leader(&[&a, &b]).await;
    leader
        .commit(write("access", b"acknowledged"))
        .await
        .unwrap();
    until_text(&b, "access", "acknowledged").await;
    cluster.stop(b).await;
    std::fs::remove_dir_all(cluster.folder("b")).unwrap();
    copy(&cluster.folder("backup"), &cluster.folder("b"));
    cluster.cut("c", false);
    until_leader(&[&a, &c]).await;
    let b = cluster.start("b").await;
    cluster.connect(&[&b]);
    eventually("the voter has a new id", || {
        let file = b.voter_file();
        std::future::ready(file.is_some_and(|file| file.id != id && !file.is_blank))
    })
    .await;
    until_text(&b, "access", "acknowledged").await;
    until_voters(&a, 3).await;
    eventually("the old id has no row", || {
        let rows = a.rows.with(VoterRow::all);
        std::future::ready(rows.len() == 3 && !rows.contains_key(&id))
    })
    .await;
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_kept_running_goes_on_with_a_restored_voter() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    let leader = Arc::clone(&until_leader(&[&a, &b, &c]).await.parts.name);
    let mut nodes = vec![a, b, c];
    nodes.sort_by_key(|node| node.parts.name == leader);
    let [lost, restored, leader] = <[_; 3]>::try_from(nodes).ok().unwrap();
    let name = Arc::clone(&restored.parts.name);
    cluster.stop(restored).await;
    copy(&cluster.folder(&name), &cluster.folder("backup"));
    let restored = cluster.start(&name).await;
    cluster.connect(&[&restored]);
    until_voters(&restored, 3).await;
    cluster.stop(lost).await;
    let commit = async |text: &str| {
        let change = || write("access", text.as_bytes());
        eventually("the group commits", || async {
            leader.commit(change()).await.is_ok()
        })
        .await;
    };
    commit("acknowledged").await;

    cluster.stop(restored).await;
    eventually("the leader misses its majority", || {
        std::future::ready(leader.leadership().is_none())
    })
    .await;
    std::fs::remove_dir_all(cluster.folder(&name)).unwrap();
    copy(&cluster.folder("backup"), &cluster.folder(&name));
    let restored = cluster.start(&name).await;
    cluster.connect(&[&restored]);
    commit("later").await;
    until_text(&restored, "access", "later").await;
    for node in [leader, restored] {
        node.stop().await;
    }
}

/// Makes a backup of `a`.
async fn save(cluster: &Cluster, a: Arc<ControlState>) -> Arc<ControlState> {
    cluster.stop(a).await;
    let backup = cluster.folder("backup");
    if backup.exists() {
        std::fs::remove_dir_all(&backup).unwrap();
    }
    copy(&cluster.folder("a"), &backup);
    let a = cluster.start("a").await;
    cluster.connect(&[&a]);
    a
}

/// A cluster of `a` and `b`, whose only voter `a` was saved before `b` started.
async fn saved_only_voter(voters: usize) -> (Cluster, [Arc<ControlState>; 2]) {
    let cluster = Cluster::new(voters);
    let a = cluster.start("a").await;
    a.commit(write("state", &state(&["a", "b"]))).await.unwrap();
    let a = save(&cluster, a).await;
    let b = cluster.start("b").await;
    cluster.connect(&[&b]);
    until_text(&b, "access", "first").await;
    (cluster, [a, b])
}

/// Restores `a`, which writes a row before it reaches `b`.
async fn restore_only_voter(cluster: &Cluster, a: Arc<ControlState>) -> Arc<ControlState> {
    cluster.stop(a).await;
    std::fs::remove_dir_all(cluster.folder("a")).unwrap();
    copy(&cluster.folder("backup"), &cluster.folder("a"));
    let a = cluster.start("a").await;
    a.commit(write("access", b"restored")).await.unwrap();
    cluster.connect(&[&a]);
    a
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_copies_all_rows_of_a_restored_only_voter() {
    let (cluster, [mut a, b]) = saved_only_voter(1).await;
    // The second restore is from the same backup.
    for _ in 0..2 {
        for number in 0..9 {
            b.commit(write("issuers/b", &[number])).await.unwrap();
        }
        let (group, revision) = (b.group(), *b.revision().borrow());
        a = restore_only_voter(&cluster, a).await;
        assert!(*a.revision().borrow() < revision);
        eventually("the follower has the rows of the restored voter", || {
            std::future::ready(b.group() != group)
        })
        .await;
        assert_eq!(text(&b, "access").as_deref(), Some("restored"));
        assert_eq!(b.get("issuers/b"), None);
    }
    b.commit(write("issuers/b", b"again")).await.unwrap();
    assert_eq!(text(&a, "issuers/b").as_deref(), Some("again"));
    for node in [a, b] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_begins_again_after_the_only_voter_was_restored() {
    for is_in_backup in [false, true] {
        let (cluster, [mut a, b]) = saved_only_voter(3).await;
        until_voters(&b, 1).await;
        if is_in_backup {
            a = save(&cluster, a).await;
        }
        let id = b.voter_file().unwrap().id;
        a.commit(write("access", b"lost")).await.unwrap();
        a.commit(write("issuers/a", b"lost")).await.unwrap();
        until_text(&b, "issuers/a", "lost").await;
        let a = restore_only_voter(&cluster, a).await;
        until_text(&b, "access", "restored").await;
        eventually("the learner has a new id", || {
            let file = b.voter_file();
            std::future::ready(file.is_some_and(|file| file.id != id && !file.is_blank))
        })
        .await;
        until_voters(&b, 1).await;
        a.commit(write("access", b"later")).await.unwrap();
        until_text(&b, "access", "later").await;
        assert_eq!(b.get("issuers/a"), None);
        for node in [a, b] {
            node.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_lost_only_its_log_gets_a_new_id() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    let id = a.voter_file().unwrap().id;
    // The next leader knows of no entry that this voter has acknowledged.
    cluster.cut("a", true);
    cluster.stop(a).await;
    until_leader(&[&b, &c]).await;
    std::fs::remove_dir_all(cluster.folder("a").join("log")).unwrap();
    cluster.cut("a", false);
    let a = cluster.start("a").await;
    cluster.connect(&[&a]);
    eventually("the voter has a new id", || {
        let file = a.voter_file();
        std::future::ready(file.is_some_and(|file| file.id != id && !file.is_blank))
    })
    .await;
    until_voters(&a, 3).await;
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_agree_after_most_voters_were_restored() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    let members = state(&["a", "b", "c", "d"]);
    a.commit(write("state", &members)).await.unwrap();
    let restart = async |names: &[&str]| {
        let mut nodes = Vec::new();
        for name in names {
            nodes.push(cluster.start(name).await);
        }
        cluster.connect(&nodes.iter().collect::<Vec<_>>());
        nodes
    };
    let saved = |name: &str| cluster.folder(&format!("backup-{name}"));
    for node in [a, b, c] {
        let name = Arc::clone(&node.parts.name);
        eventually("it has all members", || {
            std::future::ready(node.get("state").is_some_and(|row| *row.bytes == *members))
        })
        .await;
        cluster.stop(node).await;
        copy(&cluster.folder(&name), &saved(&name));
    }

    let nodes = restart(&["a", "b", "c", "d"]).await;
    let leader = until_leader(&nodes.iter().collect::<Vec<_>>()).await;
    let group = leader.group();
    for number in 0..20 {
        let lost = write("issuers/a", &[number]);
        leader.commit(lost).await.unwrap();
    }
    leader.commit(write("access", b"lost")).await.unwrap();
    for node in &nodes {
        until_text(node, "access", "lost").await;
        assert_eq!(node.group(), group, "a restart renews nothing");
    }
    let ids = [0, 1, 2].map(|node| nodes[node].voter_file().unwrap().id);
    // Without contact, no node hands over and begins another term.
    for node in &nodes {
        cluster.cut(&node.parts.name, true);
    }
    for node in nodes {
        cluster.stop(node).await;
    }
    for name in ["a", "b", "c", "d"] {
        cluster.cut(name, false);
    }

    for name in ["a", "b"] {
        std::fs::remove_dir_all(cluster.folder(name)).unwrap();
        copy(&saved(name), &cluster.folder(name));
    }
    let mut nodes = restart(&["a", "b"]).await;
    let leader = until_leader(&nodes.iter().collect::<Vec<_>>()).await;
    leader.commit(write("access", b"restored")).await.unwrap();
    // `c` lacks this row. It has a later revision of `access`, which counts as having that change.
    leader.commit(write("issuers/b", b"new")).await.unwrap();
    nodes.extend(restart(&["c", "d"]).await);
    // The intact voter can win an election, too. Then the two others are replaced.
    eventually("all nodes have the same rows, in a new history", || {
        let rows = |node: &ControlState| {
            let voters: Vec<_> = node.rows.with(VoterRow::all).into_keys().collect();
            let texts = (text(node, "access"), text(node, "issuers/a"));
            (node.group(), voters, texts)
        };
        let first = rows(&nodes[0]);
        let are_equal = nodes.iter().all(|node| rows(node) == first);
        let (renewed, voters, (access, _)) = first;
        let losers = if access.as_deref() == Some("lost") {
            &ids[..2]
        } else {
            &ids[2..]
        };
        let are_replaced = voters.len() == 3 && losers.iter().all(|id| !voters.contains(id));
        std::future::ready(are_equal && renewed != group && are_replaced)
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_is_removed_before_it_has_a_leader_begins_again() {
    let cluster = Cluster::new(3);
    for node in three(&cluster).await {
        cluster.stop(node).await;
    }
    // `a` answers, but cannot call. So `c` takes part, and no leader is elected.
    let (a, c) = (cluster.start("a").await, cluster.start("c").await);
    cluster.connect(&[&c]);
    until_voters(&c, 3).await;
    let removed = c.voter_file().unwrap().id;
    cluster.cut("c", true);
    let b = cluster.start("b").await;
    cluster.connect(&[&a, &b]);
    eventually("a leader removes `c`", || async {
        let Some(leading) = until_leader(&[&a, &b]).await.leadership() else {
            return false;
        };
        let group = leading.part.group;
        group.has_removed(removed) || group.remove(removed).await.is_ok()
    })
    .await;
    cluster.cut("c", false);
    eventually("`c` has a new id", || {
        std::future::ready(c.voter_file().unwrap().id != removed)
    })
    .await;
    until_voters(&c, 3).await;
    for node in [a, b, c] {
        node.stop().await;
    }
}

/// The learner `b` is down while `a` is restored and writes `alone` rows, under the revisions and the term of lost ones.
async fn check_returning_learner(is_in_backup: bool, alone: usize) {
    let (cluster, [mut a, b]) = saved_only_voter(3).await;
    until_text(&b, "roster", "secret").await;
    if is_in_backup {
        a = save(&cluster, a).await;
    }
    for number in ["1", "2", "3", "4"] {
        a.commit(write("lost", number.as_bytes())).await.unwrap();
    }
    a.commit(write("roster", b"lost")).await.unwrap();
    until_text(&b, "roster", "lost").await;
    cluster.stop(b).await;
    let a = restore_only_voter(&cluster, a).await;
    for number in 0..alone {
        a.commit(write(&format!("alone/{number}"), b""))
            .await
            .unwrap();
    }
    a.commit(write("roster", b"later")).await.unwrap();
    let b = cluster.start("b").await;
    // It reaches the leader before gossip shows it there.
    b.connect(Arc::new(super::Link {
        own: "b".into(),
        switch: Arc::clone(&cluster.switch),
    }));
    until_text(&b, &format!("alone/{}", alone - 1), "").await;
    cluster.refresh();
    eventually(
        "the learner has applied the leader's entries, and no others",
        || {
            // Only entries bring the roster.
            let rows = (text(&b, "roster"), b.get("lost"), b.list("alone/").len());
            std::future::ready(rows == (Some("later".to_owned()), None, alone))
        },
    )
    .await;
    for node in [a, b] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_learner_that_the_backup_lacks_does_not_continue_its_log() {
    check_returning_learner(false, 16).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_learner_that_the_backup_has_does_not_continue_its_log() {
    check_returning_learner(true, 16).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_learner_reveals_a_restore_also_after_many_changes() {
    for is_in_backup in [false, true] {
        check_returning_learner(is_in_backup, 3 * crate::rows::LAST_CHANGES).await;
    }
}
