//! Most voters are lost, and the group continues on one member.

use caxton_store::log::Log;

use super::{
    Cluster, eventually, state, text, three, until_leader, until_text, until_voters, write,
};
use crate::{CommitError, Survivor, SurvivorError, change::is_same_group};

fn survivor(cluster: &Cluster, name: &str) -> Result<Survivor, SurvivorError> {
    let folder = cluster.folder(name);
    Survivor::read(
        &folder.join("control"),
        &Log::open(&folder.join("log")).unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_keeps_all_rows_and_former_voters_begin_again() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    // Unoptimized on a busy machine, rows of this size can delay heartbeats and cause an election.
    let commit = async |name: &str, bytes: &[u8]| {
        eventually("the row is committed", || async {
            let leader = until_leader(&[&a, &b, &c]).await;
            match leader.commit(write(name, bytes)).await {
                Err(CommitError::Unavailable | CommitError::Unknown) => false,
                other => other.map(|_| true).unwrap(),
            }
        })
        .await;
    };
    // More than one entry of the recovery has, and enough for a snapshot.
    for number in 0..6 {
        commit(&format!("access/{number}"), &vec![b'x'; 4 << 20]).await;
    }
    commit("authority/file/0/ca.json", b"keys").await;
    until_text(&c, "authority/file/0/ca.json", "keys").await;
    let (group, former) = (c.group(), b.voter_file().unwrap().id);
    for node in [c, a, b] {
        cluster.stop(node).await;
    }

    let found = survivor(&cluster, "c").unwrap();
    assert_eq!(found.control_nodes(), ["a", "b", "c"]);
    found
        .continue_alone(&cluster.folder("c").join("control"))
        .unwrap();
    let c = cluster.start("c").await;
    assert!(is_same_group(&c.group(), &group) && c.group() > group);
    assert_eq!(text(&c, "roster").as_deref(), Some("secret"));
    assert_eq!(c.list("access/").len(), 6);
    c.commit(write("state", &state(&["b", "c", "d"])))
        .await
        .unwrap();
    c.commit(write("access", b"later")).await.unwrap();
    // The next start does not recover again.
    cluster.stop(c).await;
    let c = cluster.start("c").await;
    assert_eq!(text(&c, "access").as_deref(), Some("later"));

    let (b, d) = (cluster.start("b").await, cluster.start("d").await);
    cluster.connect(&[&b, &c, &d]);
    for node in [&b, &c, &d] {
        until_voters(node, 3).await;
        until_text(node, "access", "later").await;
    }
    assert_ne!(b.voter_file().unwrap().id, former);
    for node in [b, c, d] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_outside_the_group_cannot_continue_it() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.start("a").await, cluster.start("b").await);
    a.commit(write("authority/file/0/ca.json", b"keys"))
        .await
        .unwrap();
    a.commit(write("state", &state(&["a", "b"]))).await.unwrap();
    cluster.connect(&[&a, &b]);
    until_text(&b, "access", "first").await;
    for node in [b, a] {
        cluster.stop(node).await;
    }
    assert!(matches!(
        survivor(&cluster, "b"),
        Err(SurvivorError::NotAControlNode)
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_recovery_keeps_all_rows_also_if_the_command_is_repeated() {
    let cluster = Cluster::new(1);
    let (a, folder) = (
        cluster.start("a").await,
        cluster.folder("a").join("control"),
    );
    a.commit(write("authority/file/0/ca.json", b"keys"))
        .await
        .unwrap();
    cluster.stop(a).await;
    let recover = || {
        survivor(&cluster, "a")
            .unwrap()
            .continue_alone(&folder)
            .unwrap()
    };
    recover();
    let file = folder.join("copy.recovered");
    let all = std::fs::read(&file).unwrap();
    let mut a = cluster.start("a").await;
    for is_repeated in [false, true] {
        // What a crash leaves: the file, and a group without the last rows.
        let mut without = write("roster", b"");
        without.writes[0].1 = None;
        a.commit(without).await.unwrap();
        cluster.stop(a).await;
        std::fs::write(&file, &all).unwrap();
        if is_repeated {
            recover();
        }
        a = cluster.start("a").await;
        assert_eq!(text(&a, "roster").as_deref(), Some("secret"));
    }
    a.stop().await;
}
