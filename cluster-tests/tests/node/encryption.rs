//! Encryption at rest: canaries on the disk of a node, its migration and rotation under kills, and its keys.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home, NodeProcess,
    guest::{TRAP_ON_BANG, exception, journal},
    operator::{Operator, durable, message, until},
};
use caxton_testing::needs;

use crate::node::{binary, shell};

/// A part of the content of messages, and so of keys, dead letters and traces.
const CONTENT: &str = "canary-content-52c7e1";
/// A line that a program logs, and so a part of the program.
const LINE: &str = "canary-line-0b93fd";
/// A variable of a program.
const VARIABLE: &str = "canary-variable-c41a88";
/// The name of an agent, and so a part of audit events and of the replicated state.
const AGENT: &str = "canary-agent-77e0";
/// The name of an operator, and so a part of the access state.
const OPERATOR: &str = "canary-operator-9a51";
/// The beginnings of the operator's API key, the key for tokens and the keys of the audit log.
const SECRETS: [&str; 3] = ["cxk1_", "cxik1_", "PRIVATE+KEY"];

/// Writes a key-encryption key, and returns the name of its file.
pub(super) fn key(home: &Home, digit: char) -> Result<String> {
    let path = home.path().join(format!("{digit}.key"));
    fs::write(&path, format!("{}\n", String::from(digit).repeat(64)))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(path.display().to_string())
}

fn operator(home: &Home) -> Result<Operator> {
    Ok(Operator {
        client: home.client()?,
    })
}

/// Gives the canaries to a node or a cluster.
async fn plant(home: &Home) -> Result<()> {
    fs::write(
        home.path().join("journal.wasm"),
        journal('A', TRAP_ON_BANG)?,
    )?;
    shell::succeed(
        home,
        &format!("caxton agent deploy journal.wasm --name {AGENT} --env TOKEN={VARIABLE}"),
    )?;
    shell::succeed(
        home,
        &format!("caxton operator set {OPERATOR} --role viewer"),
    )?;
    let operator = operator(home)?;
    let before = format!(
        "(if (i32.eq (i32.load offset=100 (local.get $m)) (i32.const {})) (then (call $raise))) (return (i32.const 16))",
        CONTENT.len()
    );
    let logging = exception(LINE, &before)?;
    operator
        .run("logging", &operator.upload(logging).await?)
        .await?;
    operator.ask(durable(AGENT, "request", CONTENT)).await?;
    operator
        .send(&durable("logging", "inform", CONTENT), None)
        .await?;
    until("the dead letter", async || {
        Ok(operator.dead_letters().await?.pop())
    })
    .await?;
    ensure!(shell::succeed(home, "caxton agent logs logging")?.contains(LINE));
    Ok(())
}

/// The files below `path`, or the file itself, that contain this text. The keys of a development CA are not encrypted.
pub(super) fn containing(path: &Path, text: &str) -> Result<Vec<String>> {
    let arguments = [
        "--recursive",
        "--files-with-matches",
        "--fixed-strings",
        "--exclude-dir=ca",
        "--",
        text,
    ];
    let found = Command::new("grep").args(arguments).arg(path).output()?;
    ensure!(
        found.status.code().is_some_and(|code| code < 2),
        "{found:?}"
    );
    Ok(String::from_utf8(found.stdout)?
        .lines()
        .map(str::to_owned)
        .collect())
}

fn canaries() -> impl Iterator<Item = &'static str> {
    [CONTENT, LINE, VARIABLE, AGENT, OPERATOR]
        .into_iter()
        .chain(SECRETS)
}

fn ensure_hidden(path: &Path) -> Result<()> {
    for canary in canaries() {
        let files = containing(path, canary)?;
        ensure!(files.is_empty(), "`{canary}` is in {files:?}");
    }
    Ok(())
}

/// Waits until all files were encrypted with a data key of at least this number. On a slow machine the next rotation
/// begins almost at once, which shows that too.
async fn until_encrypted(home: &Home, key: u32) -> Result<()> {
    until("the files are encrypted", async || {
        let health = home.run(["api", "GET", "/health/ready"])?.text();
        let number_after = |words: &str| {
            let rest = health.split(words).nth(1)?;
            rest.split('"').next()?.parse::<u32>().ok()
        };
        let is_done = number_after("is encrypted with data key ") >= Some(key)
            || number_after("encrypted again with data key ") > Some(key);
        Ok(is_done.then_some(()))
    })
    .await
}

pub(super) fn data_of(node: &NodeProcess) -> Result<String> {
    Ok(node.ready["data"]
        .as_str()
        .context("no data folder")?
        .to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn canaries_of_a_cluster_are_in_no_file_after_its_migration() -> Result<()> {
    let mut home = Home::new(binary())?;
    let nodes = shell::three_nodes(&home)?;
    plant(&home).await?;
    let mut places = Vec::new();
    for node in &nodes {
        places.push((data_of(node)?, node.mesh_address()?));
    }
    for canary in canaries() {
        until(canary, async || {
            Ok(containing(Path::new(&places[0].0), canary)?.pop())
        })
        .await?;
    }
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key(&home, 'a')?);
    let mut restarted = Vec::new();
    for ((node, (data, mesh)), name) in nodes
        .into_iter()
        .zip(&places)
        .zip(["node-1", "node-2", "node-3"])
    {
        node.stop()?;
        restarted.push(home.start_node(&[
            "--name",
            name,
            "--data",
            data,
            "--mesh-listen",
            mesh,
        ])?);
        until_encrypted(&home, 1).await?;
        shell::succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    }
    let operator = operator(&home)?;
    operator.ask(durable(AGENT, "request", CONTENT)).await?;
    assert_eq!(operator.dead_letters().await?.len(), 1);
    for (data, _) in &places {
        until("the migration", async || {
            Ok(ensure_hidden(Path::new(data)).ok())
        })
        .await?;
    }
    restarted.into_iter().try_for_each(NodeProcess::kill)?;
    for (data, _) in &places {
        ensure_hidden(Path::new(data))?;
        home.run(["store", "check", "--data", data])?.expect(0)?;
        let (folder, key) = (format!("{data}/audit"), format!("{data}/audit.pub"));
        home.run([
            "audit",
            "verify",
            "--dir",
            &folder,
            "--key-file",
            &key,
            "--growing",
        ])?
        .expect(0)?;
    }
    let (data, file) = (&places[0].0, home.path().join("cluster.backup"));
    let backup = [
        "backup",
        &file.display().to_string(),
        "--data",
        data,
        "--passphrase-stdin",
    ];
    home.run_with(backup, b"a passphrase of some length\n")?
        .expect(0)?;
    ensure_hidden(&file)
}

#[tokio::test(flavor = "multi_thread")]
async fn canaries_are_not_in_the_image_of_a_disk() -> Result<()> {
    needs!(MkfsExt4, Mounts, LoopDevices);
    for is_encrypted in [true, false] {
        let mut home = Home::new(binary())?;
        if is_encrypted {
            home.set("CAXTON_ENCRYPTION_KEY_FILE", key(&home, 'a')?);
        }
        let make = "PATH=$PATH:/usr/sbin:/sbin; mkdir data && truncate -s 128M disk && mkfs.ext4 -q disk && unshare --mount mount -o loop disk data";
        shell::succeed(&home, make)?;
        let (image, data) = (
            home.path().join("disk"),
            home.path().join("data").display().to_string(),
        );
        // The disk is mounted for the node only.
        let mount = r#"case "$*" in *'node start'*) mount -o loop "$0/disk" "$0/data" && chmod 700 "$0/data";; esac && exec "$@""#;
        let wrapper = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            mount,
            &home.path().display().to_string(),
        ];
        let home = home.with_wrapper(wrapper.map(str::to_owned).into());
        let node = home.start_node(&["--data", &data])?;
        let disk = fs::File::open(format!("/proc/{}/root{data}", node.id()))?;
        plant(&home).await?;
        ensure!(node.stop()?.success());
        rustix::fs::syncfs(disk)?;
        for canary in canaries() {
            assert_eq!(
                containing(&image, canary)?.is_empty(),
                is_encrypted,
                "{canary}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_during_migration_and_rotation_lose_nothing() -> Result<()> {
    let mut home = Home::new(binary())?;
    let mut node = home.start_node(&[])?;
    let data = data_of(&node)?;
    operator(&home)?.run("tally", "demo:tally").await?;
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key(&home, 'a')?);
    home.set("CAXTON_ENCRYPTION_ROTATE_AFTER", "1s");
    let mut count = 0;
    // The migration begins when the node is ready, so the first kills interrupt it.
    for requests in [200, 0, 1, 0, 2, 5, 20, 300, 0, 300, 1] {
        let operator = operator(&home)?;
        for _ in 0..requests {
            count += 1;
            assert_eq!(
                operator.ask(durable("tally", "request", CONTENT)).await?,
                count.to_string()
            );
        }
        if requests == 300 {
            until_encrypted(&home, 3).await?;
        }
        node.kill()?;
        node = home.start_node(&[])?;
    }
    let tallies = operator(&home)?.ask(message("tally", "query", "")).await?;
    assert_eq!(tallies, format!("{count} {CONTENT}\n"));
    until_encrypted(&home, 3).await?;
    ensure!(node.stop()?.success());
    ensure_hidden(Path::new(&data))?;
    home.run(["store", "check"])?.expect(0)?;
    let (folder, key) = (format!("{data}/audit"), format!("{data}/audit.pub"));
    home.run(["audit", "verify", "--dir", &folder, "--key-file", &key])?
        .expect(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_folder_needs_its_key_and_the_key_can_be_replaced() -> Result<()> {
    let mut home = Home::new(binary())?;
    let (old, new) = (key(&home, 'a')?, key(&home, 'b')?);
    let config = home.path().join("node.yaml");
    home.set("CAXTON_CONFIG", config.display().to_string());
    let configure = |settings: &str| fs::write(&config, format!("encryption: {{{settings}}}\n"));
    let refusal = || {
        home.start_node(&[])
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    };
    configure(&format!("key_file: {old}"))?;
    let node = home.start_node(&[])?;
    let data = data_of(&node)?;
    operator(&home)?.run("tally", "demo:tally").await?;
    let api_key = format!("{data}/operator.key");
    ensure!(
        home.run(["store", "decrypt", &api_key])?
            .expect(0)?
            .text()
            .starts_with("cxk1_")
    );
    let decrypt = format!(
        "cd {data}/programs; for file in *; do CAXTON_ENCRYPTION_KEY_FILE={old} caxton store decrypt $file | sha256sum | grep ${{file%.wasm}}; done"
    );
    shell::succeed(&home, &decrypt)?;
    let refused = home.run(["whoami", "--api-key-file", &api_key])?;
    ensure!(
        refused.stderr.contains("caxton store decrypt"),
        "{}",
        refused.stderr
    );
    node.stop()?;

    for (settings, cause) in [
        ("", "is encrypted"),
        (&format!("key_file: {new}"), "another key-encryption key"),
    ] {
        configure(settings)?;
        ensure!(refusal().contains(cause), "{}", refusal());
        ensure!(
            home.run(["store", "check"])?
                .expect(1)?
                .stderr
                .contains(cause)
        );
    }
    configure(&format!("key_file: {new}, previous_key_file: {old}"))?;
    let node = home.start_node(&[])?;
    until_encrypted(&home, 2).await?;
    node.stop()?;
    configure(&format!("key_file: {old}"))?;
    ensure!(refusal().contains("another key-encryption key"));
    fs::remove_file(&old)?;
    configure(&format!("key_file: {new}, previous_key_file: {old}"))?;
    let node = home.start_node(&[])?;
    assert_eq!(
        operator(&home)?
            .ask(durable("tally", "request", "a"))
            .await?,
        "1"
    );
    node.stop()?;
    let segment = format!("{data}/audit/segment-00000000000000000000.log");
    let mut bytes = fs::read(&segment)?;
    bytes[1_600] ^= 1;
    fs::write(&segment, bytes)?;
    let (folder, key) = (format!("{data}/audit"), format!("{data}/audit.pub"));
    let verified = home.run(["audit", "verify", "--dir", &folder, "--key-file", &key])?;
    ensure!(verified.expect(8)?.text().contains("is damaged"));
    fs::remove_file(format!("{data}/encryption.keys"))?;
    ensure!(refusal().contains("is missing"), "{}", refusal());
    Ok(())
}

#[test]
fn unusable_key_and_damaged_private_keys_are_found_before_a_start() -> Result<()> {
    let mut home = Home::new(binary())?;
    let key = key(&home, 'a')?;
    for (file, cause) in [
        ("absent.key", "No such file"),
        ("node.yaml", "64 hexadecimal digits"),
        (&"a".repeat(64), "is given directly"),
        (&key, ""),
        ("/run/credentials/caxton.service/data.key", ""),
    ] {
        let validate = format!(
            "umask 077; echo 'encryption: {{key_file: {file}}}' >node.yaml; caxton config validate node.yaml"
        );
        let validated = shell::run(&home, &validate)?;
        assert_eq!(
            validated.code,
            if cause.is_empty() { 0 } else { 8 },
            "{file}"
        );
        ensure!(validated.stderr.contains(cause), "{}", validated.stderr);
    }
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key);
    let node = home.start_node(&[])?;
    let data = data_of(&node)?;
    node.stop()?;
    let found = shell::succeed(
        &home,
        &format!("cd {data}; ls *.key pki/member-*/*.key.pem"),
    )?;
    ensure!(found.lines().count() >= 4, "{found}");
    for name in found.lines() {
        let path = Path::new(&data).join(name);
        let intact = fs::read(&path)?;
        let mut bytes = intact.clone();
        bytes[520] ^= 1;
        fs::write(&path, bytes)?;
        let checked = home.run(["store", "check"])?.expect(8)?.text();
        ensure!(
            checked.contains(&format!("{name}` is damaged")),
            "{checked}"
        );
        fs::write(&path, intact)?;
    }
    home.run(["store", "check"])?.expect(0)?;
    Ok(())
}

#[test]
fn encrypted_node_writes_no_core_dump() -> Result<()> {
    let raise = [
        "sh",
        "-c",
        r#"ulimit -S -c "$(ulimit -H -c)" && exec "$@""#,
        "sh",
    ];
    let mut home = Home::new(binary())?.with_wrapper(raise.map(str::to_owned).into());
    home.set("CAXTON_ENCRYPTION_KEY_FILE", key(&home, 'a')?);
    let node = home.start_node(&[])?;
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.id()))?;
    let limit = limits.split("Max core file size").nth(1);
    assert_eq!(
        limit.and_then(|rest| rest.split_whitespace().next()),
        Some("0")
    );
    Ok(())
}

#[test]
fn cluster_is_founded_in_an_encrypted_folder() -> Result<()> {
    let home = Home::new(binary())?;
    let (key, data) = (key(&home, 'a')?, home.path().join("data"));
    let init = format!(
        "echo 'a passphrase of some length' | CAXTON_ENCRYPTION_KEY_FILE={key} caxton cluster init --trust-domain acme.example --node node-1 --data data --passphrase-stdin"
    );
    shell::succeed(&home, &init)?;
    for secret in ["cxk1_", "PRIVATE KEY"] {
        assert_eq!(containing(&data, secret)?, [""; 0]);
    }
    ensure!(
        shell::run(&home, &init)?
            .stderr
            .contains("already belongs to a member")
    );
    Ok(())
}
