//! Changes of the access state on three nodes in this process: in an empty cluster, and with many tenants, keys and secrets.

use std::{collections::BTreeMap, fs, time::Duration};

use caxton_access::{
    service::Author,
    state::{Access, Binding, ChangeError, ChangeRecord, KeyRow, SecretRow},
};
use caxton_capabilities::{Address, Classification, Name};
use caxton_config::Config;
use tokio::time::{Instant, sleep};

use super::{
    BenchError,
    cluster::joining,
    figure::{Figure, Target, Times},
    rig::Rig,
};

/// API keys and secrets of each tenant.
const EACH: usize = 10;
/// Tenants that one change adds.
const BATCH: usize = 100;
/// The target for the large cluster, as a multiple of the empty one.
const RATIO_MAX: f64 = 2.0;
/// How long the nodes may take to form their control group.
const GROUP_WITHIN: Duration = Duration::from_secs(60);

fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::Demo(error.to_string())
}

pub(super) async fn measure(
    first: &Rig,
    config: &Config,
    tenants: usize,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let cluster = first.node().app.cluster.clone();
    let cluster = cluster.ok_or_else(|| failed("the node has no cluster"))?;
    let mut others = Vec::new();
    let measured = async {
        for name in ["node-2", "node-3"] {
            others.push(Rig::start(joining(config, &cluster, name)?).await?);
        }
        let deadline = Instant::now() + GROUP_WITHIN;
        while !cluster.control.is_complete().await {
            if Instant::now() > deadline {
                return Err(failed("the nodes have formed no control group"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        compare(&Editor::new(first).await?, tenants, time).await
    }
    .await;
    for other in others {
        other.stop().await;
    }
    measured
}

async fn compare(
    editor: &Editor<'_>,
    tenants: usize,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let (mut empty, empty_bytes) = editor.changes("early", time / 2).await?;
    for first in (0..tenants).step_by(BATCH) {
        let mut batch = first..tenants.min(first + BATCH);
        (editor.change(|access| batch.try_for_each(|number| editor.add_tenant(access, number))))
            .await?;
    }
    let (mut full, full_bytes) = editor.changes("late", time / 2).await?;
    let (reference, empty) = ("the same in an empty cluster", empty.quantile(0.5));
    let name = format!(
        "a change of access on 3 nodes, {tenants} tenants, {} keys and secrets each",
        tenants * EACH
    );
    Ok(vec![
        Figure::of_times(name, &mut full)
            .beside(reference, empty)
            .held_to(Target::AtMost(RATIO_MAX * empty)),
        Figure::new("  written for it on all nodes", "bytes", full_bytes)
            .beside(reference, empty_bytes)
            .held_to(Target::AtMost(RATIO_MAX * empty_bytes)),
    ])
}

/// The bytes that this process has passed to files.
fn written() -> Result<f64, BenchError> {
    let counters = fs::read_to_string("/proc/self/io").map_err(BenchError::Limit)?;
    let mut lines = counters.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("wchar: ")?.parse().ok());
    bytes.ok_or_else(|| failed("/proc/self/io has no `wchar`"))
}

struct Editor<'a> {
    rig: &'a Rig,
    /// All secrets have this row; none is opened.
    secret: SecretRow,
}

impl<'a> Editor<'a> {
    async fn new(rig: &'a Rig) -> Result<Self, BenchError> {
        let app = &rig.node().app;
        let now_ms = app.environment.expiry_ms();
        let mut secret = SecretRow {
            version: 1,
            classification: Classification::Confidential,
            binding: Binding {
                hosts: ["https://api.example.com".parse().map_err(failed)?].into(),
                headers: ["authorization".to_owned()].into(),
                ..Binding::default()
            },
            agents: ["assistant".to_owned()].into(),
            salt: "0".repeat(32),
            sealed: None,
            aws: None,
            previous: None,
            set: ChangeRecord {
                by: "operator:admin".to_owned(),
                at_ms: now_ms,
                reason: String::new(),
            },
            changed_ms: now_ms,
        };
        let name: Address = "bench/key".parse().map_err(failed)?;
        let value = app.environment.credential("key-").as_bytes().to_vec();
        secret.sealed =
            Some((app.external.seal(&name, &secret, value.into()).await).map_err(failed)?);
        Ok(Self { rig, secret })
    }

    async fn change(
        &self,
        change: impl FnOnce(&mut Access) -> Result<(), ChangeError>,
    ) -> Result<(), BenchError> {
        let access = &self.rig.node().app.access;
        let author = Author {
            operator: access.owner(),
            force: false,
        };
        access
            .change(author, change)
            .await
            .map(drop)
            .map_err(failed)
    }

    fn add_key(&self, access: &mut Access, name: &Name) -> Result<(), ChangeError> {
        let app = &self.rig.node().app;
        let row = KeyRow {
            has_lineage: true,
            hash: app.environment.bytes(),
            operator: app.access.owner().clone(),
            scopes: Vec::new(),
            networks: Vec::new(),
            made: self.secret.set.clone(),
            expires_ms: self.secret.changed_ms + 90 * 86_400_000,
            login: None,
            revoked: None,
        };
        access.add_key(name, row)
    }

    fn add_tenant(&self, access: &mut Access, number: usize) -> Result<(), ChangeError> {
        let tenant = parsed(&format!("tenant-{number}"))?;
        access.set_tenant(&tenant, BTreeMap::new(), self.secret.set.clone())?;
        (0..EACH).try_for_each(|each| {
            let name: Name = parsed(&format!("key-{number}-{each}"))?;
            self.add_key(access, &name)?;
            access.set_secret(
                &Address::new(tenant.clone(), name),
                None,
                self.secret.clone(),
            )
        })
    }

    /// Creates tenants, secrets and keys, and revokes those. Returns the times until all nodes have confirmed, and the bytes of
    /// one change.
    async fn changes(&self, prefix: &str, time: Duration) -> Result<(Times, f64), BenchError> {
        let (mut times, mut bytes, until) = (Times::default(), Vec::new(), Instant::now() + time);
        for step in 0_usize.. {
            let text = format!("{prefix}-{}", step / 4);
            let (begun, before, record) = (Instant::now(), written()?, self.secret.set.clone());
            let change = |access: &mut Access| match step % 4 {
                0 => access
                    .set_tenant(&parsed(&text)?, BTreeMap::new(), record)
                    .map(drop),
                1 => access.set_secret(&parsed(&format!("{text}/key"))?, None, self.secret.clone()),
                2 => self.add_key(access, &parsed(&text)?),
                _ => access.revoke_key(&parsed(&text)?, record),
            };
            self.change(change).await?;
            times.add(begun.elapsed());
            bytes.push(written()? - before);
            if step % 4 == 3 && Instant::now() >= until {
                break;
            }
        }
        let count = f64::from(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        Ok((times, bytes.iter().sum::<f64>() / count))
    }
}

fn parsed<T: std::str::FromStr>(text: &str) -> Result<T, ChangeError> {
    (text.parse()).map_err(|_invalid| ChangeError::Invalid(format!("invalid name `{text}`")))
}
