//! Two nodes cosign each other's audit logs: a cosigned log can be verified offline, and one that was rolled back is
//! refused and reported by the other node.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{Home, operator::until};
use serde_json::Value;

use crate::node::binary;

fn field<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// The head of the audit log of this context's node.
fn head(home: &Home, context: &str) -> Result<Value> {
    let words = ["--context", context, "audit", "head", "-o", "json"];
    home.run(words)?.expect(0)?.json()
}

/// The head of the second node once the first has cosigned more than `lines` of its log; and the cosigned size.
async fn cosigned(home: &Home, lines: u64) -> Result<(Value, u64)> {
    until("the first node has cosigned the second's log", async || {
        let head = head(home, "node-2")?;
        let by = head["cosigned"].as_array().context("no cosignatures")?;
        let by = by
            .iter()
            .find(|one| field(one, "witness").ends_with("/node/node-1/witness"));
        let size = by.and_then(|by| by["size"].as_u64()).unwrap_or_default();
        Ok((size > lines).then_some((head, size)))
    })
    .await
}

/// The files of a folder, with their content.
fn files(folder: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    fs::read_dir(folder)?
        .map(|file| {
            let path = file?.path();
            let bytes = fs::read(&path)?;
            Ok((path, bytes))
        })
        .collect()
}

/// The number of events in a log of one segment.
fn lines_in(files: &[(PathBuf, Vec<u8>)]) -> Result<u64> {
    let is_segment = |path: &Path| path.extension().is_some_and(|end| end == "log");
    let segment = files.iter().find(|(path, _)| is_segment(path));
    let (_, bytes) = segment.context("no segment")?;
    let lines = bytes.iter().filter(|byte| **byte == b'\n').count();
    // The first line is the header.
    Ok(u64::try_from(lines)?.saturating_sub(1))
}

/// Writes a key into a file of the home; returns its path.
fn key_file(home: &Home, name: &str, key: &str) -> Result<String> {
    ensure!(!key.is_empty(), "no key for {name}");
    let path = home.path().join(name);
    fs::write(&path, key)?;
    Ok(path
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_audit_log_is_not_cosigned_and_is_reported() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let join = ["--join", &address];
    let second = home.start_node(&join)?;
    let (seen, _) = cosigned(&home, 0).await?;

    let folder = field(&seen, "folder").to_owned();
    let key = key_file(&home, "audit.pub", field(&seen, "key"))?;
    let own = key_file(&home, "own.pub", field(&seen, "witness_key"))?;
    let other = head(&home, "dev")?;
    let other = key_file(&home, "other.pub", field(&other, "witness_key"))?;
    let verify = ["audit", "verify", "--dir", &folder, "--key-file", &key];
    let verify = [&verify[..], &["--growing", "--witness", &other]].concat();
    let report = home.run(&verify)?.expect(0)?;
    ensure!(
        report.text().contains("node-1/witness"),
        "{}",
        report.text()
    );
    // A node does not cosign its own log.
    let both = [&verify[..], &["--witness", &own, "--quorum", "2"]].concat();
    let report = home.run(both)?.expect(8)?;
    let is_named = report.text().contains("missing: ") && report.text().contains("node-2/witness");
    ensure!(is_named, "{}", report.text());

    ensure!(second.stop()?.success());
    let kept = files(Path::new(&folder))?;
    let second = home.start_node(&join)?;
    // The first node has cosigned more than what is restored below.
    let (_, more) = cosigned(&home, lines_in(&kept)?).await?;
    ensure!(second.stop()?.success());
    for (path, _) in files(Path::new(&folder))? {
        fs::remove_file(path)?;
    }
    for (path, bytes) in kept {
        fs::write(path, bytes)?;
    }
    let second = home.start_node(&join)?;
    let event = until("the first node reports the rollback", async || {
        let listed = ["audit", "list", "--all", "-o", "json"];
        let listed = home.run(listed)?;
        // The second node has not answered yet.
        if listed.code == 6 {
            return Ok(None);
        }
        let listed = listed.expect(0)?.json()?;
        let items = listed["items"].as_array().context("no items")?;
        let doubted = items
            .iter()
            .find(|event| field(event, "event_type") == "administration.audit_doubted");
        let line = doubted.map(|event| serde_json::from_str::<Value>(field(event, "line")));
        Ok(line.transpose()?)
    })
    .await?;
    ensure!(
        field(&event, "severity") == "high" && field(&event, "actor") == "node:node-2",
        "{event}"
    );
    ensure!(field(&event, "resource").ends_with("/node/node-2/audit"));
    let again = head(&home, "node-2")?;
    let sizes = again["cosigned"].as_array().context("no cosignatures")?;
    let newest = sizes.iter().filter_map(|one| one["size"].as_u64()).max();
    ensure!(
        newest < Some(more),
        "the restored log was cosigned: {again}"
    );
    ensure!(second.stop()?.success() && first.stop()?.success());
    Ok(())
}
