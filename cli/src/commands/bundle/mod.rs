//! `caxton debug bundle`: the state of a cluster in one archive, for a report of a problem. What cannot be read is listed
//! with the reason, because the command is needed most while something fails.

mod redact;

use std::{io, path::PathBuf};

use caxton_api::paths;
use flate2::{Compression, write::GzEncoder};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::{App, doctor, files::NewFile, node::actors_request};
use crate::{
    args::{Bundle, NodeFlags},
    client::{Client, Request},
    error::CliError,
    exit::Exit,
    node,
    render::{document, shapes},
    values::{bytes, shell_word},
};

/// Items of each list: enough to see a pattern, few enough to attach the archive to a report.
const ITEMS_MAX: usize = 2_000;
/// Audit events, traces and log lines.
const RECENT_MAX: usize = 500;

/// The lists of the API in the archive: file, path, contents.
const LISTS: [(&str, &str, &str); 9] = [
    (
        "nodes.json",
        paths::NODES,
        "nodes: versions, addresses, folders",
    ),
    ("checks.json", paths::CHECKS, "the checks of each node"),
    ("load.json", paths::LOAD, "rates and latencies"),
    (
        "members.json",
        paths::MEMBERS,
        "members, as this node sees them",
    ),
    (
        "agents.json",
        paths::AGENTS,
        "agents: states, counters, limits",
    ),
    ("tenants.json", paths::TENANTS, "tenants and their quotas"),
    (
        "policies.json",
        paths::POLICIES,
        "names of policies and rules",
    ),
    ("revocations.json", paths::ACCESS_REVOCATIONS, "revocations"),
    (
        "dead-letters.json",
        paths::DEAD_LETTERS,
        "dead letters, without contents",
    ),
];

/// A file of the archive.
#[derive(Debug, Serialize)]
struct Entry {
    name: &'static str,
    /// None if the file is left out.
    bytes: Option<usize>,
    /// What the file has, or why it is left out.
    contents: String,
    #[serde(skip)]
    text: String,
}

/// The files so far.
struct Entries {
    all: Vec<Entry>,
    has_texts_of_programs: bool,
}

impl Entries {
    fn add(&mut self, name: &'static str, contents: &str, read: Result<Value, CliError>) {
        let (bytes, contents, text) = match read {
            Ok(mut value) => {
                redact::value(&mut value, self.has_texts_of_programs);
                let text = value
                    .as_str()
                    .map_or_else(|| document::json(&value), str::to_owned);
                (Some(text.len()), contents.to_owned(), text)
            }
            Err(error) => (
                None,
                redact::text(&format!("left out: {}", error.what)),
                String::new(),
            ),
        };
        self.all.push(Entry {
            name,
            bytes,
            contents,
            text,
        });
    }
}

pub(super) async fn run(app: &App, args: &Bundle) -> Result<Exit, CliError> {
    let now = Timestamp::now();
    let folder = format!("caxton-debug-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = args
        .out
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("{folder}.tar.gz")));
    let mut entries = Entries {
        all: Vec::new(),
        has_texts_of_programs: args.logs,
    };
    let spinner = app.terminal.spinner("collecting");
    of_this_machine(app, &mut entries, now).await;
    match reachable(app).await {
        Ok(client) => of_cluster(&client, &mut entries).await,
        Err(error) => entries.add("cluster.json", "", Err(error)),
    }
    drop(spinner);
    let mut entries = entries.all;
    let text = document::json(&document::value(&entries)?);
    let contents = "this list".to_owned();
    entries.insert(
        0,
        Entry {
            name: "contents.json",
            bytes: Some(text.len()),
            contents,
            text,
        },
    );
    app.terminal.list(&shapes::BUNDLE_FILE, &entries)?;
    if app.global.is_dry_run {
        return Ok(Exit::Ok);
    }
    let archive = archive(&folder, &entries, now)?;
    NewFile::create(&path, 0o600)?.write(&archive)?;
    let (file, size) = (
        shell_word(&path.to_string_lossy()),
        u64::try_from(archive.len()).unwrap_or(u64::MAX),
    );
    app.terminal.hint(&format!(
        "✓ {file} written, {}\n  read it before you send it  tar -xzf {file}",
        bytes(size)
    ));
    Ok(Exit::Ok)
}

async fn reachable(app: &App) -> Result<Client, CliError> {
    let client = app.client()?;
    client.send(Request::get(paths::LIVE)).await?;
    Ok(client)
}

async fn of_this_machine(app: &App, entries: &mut Entries, now: Timestamp) {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let system = json!({ "at": now, "caxton": env!("CARGO_PKG_VERSION"), "kernel": kernel.trim(), "architecture": std::env::consts::ARCH });
    entries.add(
        "system.json",
        "versions of caxton and the kernel",
        Ok(system),
    );
    let settings =
        node::load(&NodeFlags::default()).map(|loaded| super::config::rows(&loaded).into());
    entries.add(
        "config.json",
        "settings for a node on this machine",
        settings,
    );
    entries.add(
        "doctor.json",
        "the results of caxton doctor",
        document::value(&doctor::checks(app).await),
    );
}

async fn of_cluster(client: &Client, entries: &mut Entries) {
    let list = async |request: Request, limit: usize| {
        let (items, missing) = client.list_with_missing::<Value>(request, limit).await?;
        Ok(
            json!({ "is_truncated": items.len() == limit, "items": items, "missing_nodes": missing }),
        )
    };
    entries.add(
        "cluster.json",
        "the state of the cluster",
        client.call(Request::get(paths::CLUSTER)).await,
    );
    for (name, path, contents) in LISTS {
        entries.add(name, contents, list(Request::get(path), ITEMS_MAX).await);
    }
    let actors = async { list(actors_request(client).await?, ITEMS_MAX).await };
    entries.add(
        "actors.json",
        "the supervision tree of this node",
        actors.await,
    );
    entries.add(
        "authority.json",
        "public facts of the CA",
        client.call(Request::get(paths::AUTHORITY)).await,
    );
    entries.add(
        "traces.json",
        "recent traces, without contents",
        list(Request::get(paths::TRACES), RECENT_MAX).await,
    );
    let events = Request::get(paths::AUDIT_EVENTS)
        .query("tail", RECENT_MAX)
        .query("cluster", true);
    entries.add(
        "audit.json",
        "recent audit events",
        list(events, RECENT_MAX).await,
    );
    let metrics = async {
        let body = client
            .bytes(client.succeed(Request::get(paths::METRICS)).await?)
            .await?;
        Ok(String::from_utf8_lossy(&body).into())
    };
    entries.add("metrics.txt", "metrics of this node", metrics.await);
    if entries.has_texts_of_programs {
        let lines = Request::get(paths::LOGS)
            .query("tenant", &client.target().tenant)
            .query("tail", RECENT_MAX);
        entries.add(
            "logs.json",
            "recent log lines of the tenant's agents",
            list(lines, RECENT_MAX).await,
        );
    }
}

fn archive(folder: &str, entries: &[Entry], now: Timestamp) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for entry in entries.iter().filter(|entry| entry.bytes.is_some()) {
        let mut header = tar::Header::new_ustar();
        header.set_size(u64::try_from(entry.text.len()).map_err(io::Error::other)?);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(
            &mut header,
            format!("{folder}/{}", entry.name),
            entry.text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()
}
