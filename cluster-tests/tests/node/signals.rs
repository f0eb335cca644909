//! Every signal but KILL drains a node before it ends, and an ephemeral node leaves no files.

use std::{fs, net::TcpListener, process::Stdio};

use anyhow::Result;
use caxton_cluster_tests::{Home, operator::until};
use rustix::process::Signal;

use crate::node::binary;

#[tokio::test(flavor = "multi_thread")]
async fn signals_reload_report_and_drain_a_node() -> Result<()> {
    let mut home = Home::new(binary())?;
    let temporary = home.path().join("tmp");
    fs::create_dir(&temporary)?;
    home.set("TMPDIR", temporary.display().to_string());
    let config = home.path().join("node.yaml");
    fs::write(&config, "log:\n  level: info\n")?;
    let file = config.display().to_string();
    let node = home.start_node(&["--ephemeral", "--config", &file])?;
    let logged =
        async |text: &str| until(text, async || Ok(home.log()?.contains(text).then_some(()))).await;

    fs::write(
        &config,
        "log:\n  level: debug\napi:\n  connections_max: 7\n",
    )?;
    node.signal(Signal::HUP)?;
    logged("changed settings are in effect").await?;
    let log = home.log()?;
    assert!(
        log.contains("changed settings take effect after a restart"),
        "{log}"
    );
    assert!(log.contains("api.connections_max"), "{log}");
    fs::write(&config, "log:\n  level: loud\n")?;
    node.signal(Signal::HUP)?;
    logged("invalid configuration").await?;
    node.signal(Signal::USR1)?;
    logged("state of the node").await?;
    for signal in [Signal::USR2, Signal::ALARM, Signal::IO, Signal::PIPE] {
        node.signal(signal)?;
    }
    logged("SIGIO").await?;
    home.run(["node", "list"])?.expect(0)?;

    node.signal(Signal::QUIT)?;
    assert_eq!(node.wait()?.code(), Some(0), "{}", home.log()?);
    assert!(home.log()?.contains("draining"));
    assert_eq!(
        fs::read_dir(&temporary)?.count(),
        0,
        "files are left on the disk"
    );
    let contexts = home.run(["context", "ls", "-o", "name"])?.expect(0)?;
    assert_eq!(
        contexts.text(),
        "",
        "the context of the ephemeral node still exists"
    );
    Ok(())
}

#[test]
fn failed_start_of_an_ephemeral_node_leaves_no_files() -> Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    let mut home = Home::new(binary())?;
    let temporary = home.path().join("tmp");
    fs::create_dir(&temporary)?;
    home.set("TMPDIR", temporary.display().to_string());
    let refused = home.start_node_with(&["--ephemeral", "--listen", &address]);
    assert!(refused.is_err());
    assert_eq!(
        fs::read_dir(&temporary)?.count(),
        0,
        "files are left on the disk"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn banner_and_errors_stay_text_beside_a_json_log() -> Result<()> {
    let home = Home::new(binary())?;
    let path = home.path().join("all.log");
    let file = fs::File::create(&path)?;
    let mut command = home.command(["node", "start", "--listen", "127.0.0.1:0"]);
    command.stdout(file.try_clone()?).stderr(file);
    let mut node = command.stdin(Stdio::null()).spawn()?;
    let ready = until("the banner has the address of the API", async || {
        let text = fs::read_to_string(&path)?;
        let is_api = |line: &str| {
            line.trim_start().starts_with("api ") && line.contains(" https://127.0.0.1:")
        };
        Ok(text.lines().any(is_api).then_some(()))
    });
    let ready = ready.await;
    let refused = home.run(["node", "start", "--listen", "127.0.0.1:0"]);
    node.kill()?;
    node.wait()?;
    ready?;
    let lines = refused?.expect(1)?.stderr;
    assert!(
        lines.lines().any(|line| line.starts_with("error[")),
        "{lines}"
    );
    assert!(lines.contains("in use by another process"), "{lines}");
    Ok(())
}
