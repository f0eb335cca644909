//! Access to a running node through the socket in its data folder.

use std::{
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use caxton_actors::policy::PolicyMessage;
use caxton_api::{LOCAL_SOCKET, paths};
use caxton_capabilities::Trust;
use caxton_config::{Flags, load};
use caxton_environment::outbound::connector;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
};

use crate::{node::Node, ready::Ready};

async fn start(data: &Path) -> (Node, Ready) {
    let flags = Flags {
        data: Some(data.to_owned()),
        listen: Some("127.0.0.1:0".to_owned()),
        mesh_listen: Some("127.0.0.1:0".to_owned()),
        ..Flags::default()
    };
    let home = data.display().to_string();
    let loaded = load(&flags, &|name| (name == "HOME").then(|| home.clone())).unwrap();
    Node::start(loaded.config, None).await.unwrap()
}

/// Sends one HTTP/1.1 request and returns status and body.
async fn ask(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    head: &str,
    key: Option<&str>,
) -> (u16, Value) {
    let key = key.map_or_else(String::new, |key| {
        format!("authorization: Bearer {key}\r\n")
    });
    let request = format!("{head} HTTP/1.1\r\nhost: localhost\r\n{key}connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
    let body = answer.split_once("\r\n\r\n").unwrap().1;
    (status, serde_json::from_str(body).unwrap_or_default())
}

async fn locally(data: &Path, head: &str) -> (u16, Value) {
    let socket = UnixStream::connect(data.join(LOCAL_SOCKET)).await.unwrap();
    ask(socket, head, None).await
}

async fn as_operator(ready: &Ready, head: &str) -> (u16, Value) {
    let address = ready.api_url.strip_prefix("https://").unwrap();
    let connector = connector(Path::new(&ready.web_ca_path)).unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let name = "127.0.0.1".try_into().unwrap();
    let stream = connector.connect(name, stream).await.unwrap();
    ask(stream, head, Some(ready.api_key.expose())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn local_owner_can_observe_and_freeze_while_operators_are_refused() {
    let data = tempfile::TempDir::new().unwrap();
    let (node, ready) = start(data.path()).await;
    let nodes = format!("GET {}", paths::NODES);
    assert_eq!(as_operator(&ready, &nodes).await.0, 200);
    let app = &node.app;
    let snapshot = app.tree.trust.now().snapshot().clone();
    let engine = app.access.in_force().engine.clone();
    let expired = UNIX_EPOCH + Duration::from_hours(1);
    let stale = Trust::new(engine, snapshot, Some(expired));
    let place = app.tree.policy.admit().await;
    place.send(PolicyMessage::Replace(stale)).unwrap();
    let mut trust = app.tree.trust.clone();
    trust
        .wait_for(|trust| trust.fresh_until().is_some())
        .await
        .unwrap();
    assert_eq!(as_operator(&ready, &nodes).await.0, 403);

    let local = async |head: &str| locally(data.path(), head).await;
    let (status, nodes) = local(&nodes).await;
    assert_eq!(
        (status, &nodes["items"][0]["name"]),
        (200, &"node-1".into())
    );
    let (status, checks) = local(&format!("GET {}", paths::READY)).await;
    assert_eq!(status, 503, "{checks}");
    assert!(
        checks.to_string().contains("copy of the policies expired"),
        "{checks}"
    );
    let (status, refusal) = local("POST /api/v1/revocations").await;
    assert_eq!(status, 405, "{refusal}");
    assert_eq!(local("GET /api/v1/tokens").await.0, 404);

    let freeze = format!("POST {}", paths::FREEZE);
    let (status, frozen) = local(&freeze).await;
    let user = format!("local:uid-{}", rustix::process::geteuid().as_raw());
    assert_eq!((status, &frozen["by"]), (200, &user.into()), "{frozen}");
    node.stop(Duration::from_secs(5)).await;

    let (node, _ready) = start(data.path()).await;
    let is_frozen = || node.app.tree.trust.now().snapshot().is_frozen;
    assert!(is_frozen(), "a restart lifts no freeze");
    let thaw = format!("DELETE {}", paths::FREEZE);
    assert_eq!(local(&thaw).await.1["frozen"], false);
    assert!(!is_frozen());
    node.stop(Duration::from_secs(5)).await;
}
