//! The context of a cluster: who gets one by creating the cluster, and that it survives a rotation.

use std::{fs, net::TcpListener};

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Authority, NewRotation, RotationKind},
};
use caxton_cli::client::{Client, Request};
use caxton_cluster_tests::{Home, operator::until};

use crate::node::binary;

/// Starts a rotation and waits until the node has a certificate of the newest CA.
async fn rotate(client: &Client, kind: RotationKind) -> Result<()> {
    let post = Request::new("POST".parse()?, paths::ROTATIONS);
    let rotation = NewRotation {
        kind,
        reason: None,
        to: None,
    };
    let _begun: Authority = client.call(post.json(&rotation)?).await?;
    until("no member uses an older CA", async || {
        let authority: Authority = client.call(Request::get(paths::AUTHORITY)).await?;
        Ok(authority.waiting_for.is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn context_trusts_the_new_root_after_a_rotation() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&["--mesh-listen", "127.0.0.1:0"])?;
    let file = home.path().join(".config/caxton/contexts/dev.yaml");
    let before = fs::read_to_string(&file)?;
    let client = home.client()?;
    rotate(&client, RotationKind::Root).await?;
    rotate(&client, RotationKind::Retire).await?;
    // Until then the node also presents the certificate that the old root issued for its CA.
    rotate(&client, RotationKind::Intermediate).await?;

    // The node replaces its certificate in the background.
    for () in caxton_cluster_tests::polls() {
        home.run(["whoami"])?.expect(0)?;
        if fs::read_to_string(&file)? != before {
            break;
        }
    }
    home.run(["whoami"])?.expect(0)?;
    let after = fs::read_to_string(&file)?;
    assert_ne!(before, after, "the context trusts the new root");
    let key = |text: &str| {
        let line = text.lines().find(|line| line.starts_with("api_key:"));
        line.map(str::to_owned).context("no key")
    };
    assert_eq!(key(&before)?, key(&after)?);

    home.run(["security", "rotate-root"])?.expect(2)?;
    let rotated = home.run(["security", "rotate-root", "--yes"])?.expect(0)?;
    let advice = "contexts of operators get the new root automatically";
    assert!(rotated.stderr.contains(advice), "{}", rotated.stderr);
    Ok(())
}

#[test]
fn context_trusts_its_node_at_any_loopback_address() -> Result<()> {
    let home = Home::new(binary())?;
    let args = ["--mesh-listen", "127.0.0.1:0", "--listen"];
    let first = home.start_node_with(&[&args[..], &["127.0.0.2:0"]].concat())?;
    home.run(["whoami"])?.expect(0)?;
    let mesh = first.mesh_address()?;
    let join = ["127.0.0.3:0", "--name", "node-2", "--join", &mesh];
    let _second = home.start_node_with(&[&args[..], &join[..]].concat())?;
    home.run(["--context", "node-2", "whoami"])?.expect(0)?;
    Ok(())
}

#[test]
fn cluster_init_creates_a_context_that_works_once_the_node_runs() -> Result<()> {
    let mut home = Home::new(binary())?;
    let (data, phrase) = (home.path().join("data"), home.path().join("phrase"));
    fs::write(&phrase, "correct horse battery staple\n")?;
    rustix::fs::chmod(&phrase, rustix::fs::Mode::from_raw_mode(0o600))?;
    // This address accepts connections and never answers; the context has another one by then.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let server = format!("https://{}", silent.local_addr()?);
    let (data, phrase) = (
        data.to_str().context("a path that is not UTF-8")?,
        phrase.to_str().context("a path that is not UTF-8")?,
    );
    let founding = [
        "cluster",
        "init",
        "--trust-domain",
        "acme.example",
        "--data",
        data,
        "--node",
        "node-1",
        "--passphrase-file",
        phrase,
        "--server",
        &server,
    ];
    let config = home.path().join("node.yaml");
    fs::write(
        &config,
        format!(
            "node:\n  mode: production\n  name: node-1\n  data: {data}\nmesh:\n  listen: 127.0.0.1:0\nsecurity:\n  ca_passphrase_file: {phrase}\n"
        ),
    )?;
    home.set(
        "CAXTON_CONFIG",
        config.to_str().context("a path that is not UTF-8")?,
    );
    home.run(founding)?.expect(0)?;
    let _node = home.start_node(&[])?;
    let known = home.run(["whoami", "-o", "json"])?.expect(0)?.json()?;
    assert_eq!(known["principal"], "operator:admin");
    let contexts = home.run(["context", "ls", "-o", "name"])?.expect(0)?;
    assert_eq!(contexts.text(), "acme.example\n");
    Ok(())
}
