//! Remote agents: real devices and nodes as processes, on loopback and in network namespaces.
#![expect(clippy::indexing_slicing, reason = "a missing field fails the test")]

pub(crate) mod device;
mod enrolment;
mod entities;
mod incidents;
mod messages;
mod network;
mod proxy;
mod strangers;
mod tunnel;

use anyhow::{Context as _, Result, anyhow};
use caxton_cluster_tests::{CommandOutput, Home, NodeProcess, chaos::Site, operator::until};
use serde_json::Value;

use crate::binary;
use crate::remote::device::Device;

/// A cluster, as its operator commands it.
trait Cluster {
    fn try_run(&self, words: &[&str]) -> Result<CommandOutput>;

    /// Runs a command whose words are separated by spaces. A tab is a space within a word.
    fn run(&self, line: &str) -> Result<CommandOutput> {
        let words: Vec<String> = line
            .split(' ')
            .map(|word| word.replace('\t', " "))
            .collect();
        self.try_run(&words.iter().map(String::as_str).collect::<Vec<_>>())?
            .expect(0)
            .context(line.to_owned())
    }

    fn json(&self, line: &str) -> Result<Value> {
        self.run(&format!("{line} -o json"))?.json()
    }

    fn token(&self, flags: &str) -> Result<String> {
        Ok(self
            .run(format!("enroll-token create --name test {flags}").trim_end())?
            .text())
    }

    fn sessions(&self) -> Result<Vec<Value>> {
        Ok(self.json("session list")?["items"]
            .as_array()
            .context("no items")?
            .clone())
    }

    fn apply(&self, name: &str, cedar: &str) -> Result<()> {
        let file = tempfile::Builder::new().suffix(".policy.yaml").tempfile()?;
        std::fs::write(
            file.path(),
            format!(
                "name: {name}\nversion: 1\nauthor: admin\ntext: |\n  {}\n",
                cedar.replace('\n', "\n  ")
            ),
        )?;
        self.run(&format!("policy apply {}", file.path().display()))
            .map(drop)
    }

    /// The audit events of one type, as lines.
    fn events(&self, kind: &str) -> Result<Vec<String>> {
        let all = self.try_run(&["audit", "list", "--tail", "1000", "-o", "ndjson"])?;
        // The list is incomplete while a test has a node down.
        let all = if all.code == 6 { all } else { all.expect(0)? };
        Ok(all
            .text()
            .lines()
            .filter(|line| line.contains(&format!("\"{kind}\"")))
            .map(str::to_owned)
            .collect())
    }

    /// Waits for an audit event of one type that contains `text`.
    async fn until_audited(&self, kind: &str, text: &str) -> Result<()> {
        let what = format!("the audit event {kind} with `{text}`");
        until(&what, async || {
            Ok(self
                .events(kind)?
                .iter()
                .any(|line| line.contains(text))
                .then_some(()))
        })
        .await
    }
}

/// One development node.
struct Single {
    node: NodeProcess,
    home: Home,
}

impl Single {
    /// Starts it with these settings of the section `remote`.
    fn start(settings: &[(&str, &str)]) -> Result<Self> {
        let mut home = Home::new(binary())?;
        for (name, value) in settings {
            home.set(&format!("CAXTON_REMOTE_{}", name.to_uppercase()), *value);
        }
        home.set("CAXTON_API_LIMITS_OPERATOR_PER_MINUTE", "none");
        Ok(Self {
            node: home.start_node(&["--remote-listen", "127.0.0.1:0"])?,
            home,
        })
    }

    fn gateway(&self) -> &str {
        self.node.ready["gateway"].as_str().unwrap_or_default()
    }

    /// An enrolled device that is not connected.
    fn enrolled(&self, name: &str, token_flags: &str) -> Result<Device> {
        let device = Device::new(Vec::new())?;
        device
            .enroll(self.gateway(), &self.token(token_flags)?, name, &[])?
            .expect(0)?;
        Ok(device)
    }

    async fn connected(&self, name: &str) -> Result<Device> {
        let mut device = self.enrolled(name, "")?;
        device.connect(&[]).await?;
        Ok(device)
    }
}

impl Cluster for Single {
    fn try_run(&self, words: &[&str]) -> Result<CommandOutput> {
        self.home.run(words)
    }
}

/// A production cluster, commanded on one of its nodes.
struct At<'a>(&'a Site, usize);

impl Cluster for At<'_> {
    fn try_run(&self, words: &[&str]) -> Result<CommandOutput> {
        self.0.try_run(self.1, words)
    }
}

/// The machines of a site that run no node. The test itself is on the second.
const DEVICE_MACHINES: [usize; 2] = [3, 4];

/// Enrols a device on a machine of a site, at the node on the machine `node`.
fn enrolled_at(
    site: &Site,
    machine: usize,
    node: usize,
    name: &str,
    token_flags: &str,
) -> Result<Device> {
    let device = Device::new(site.network.exec_prefix(machine)?)?;
    device
        .enroll(
            &site.network.address(node).to_string(),
            &At(site, node).token(token_flags)?,
            name,
            &[],
        )?
        .expect(0)?;
    Ok(device)
}

/// Runs a test on a new cluster of three nodes, which have these variables.
fn on_site(
    variables: &[(&str, &str)],
    test: impl AsyncFnOnce(&mut Site) -> Result<()>,
) -> Result<()> {
    let run = async {
        let _core = crate::core_for_a_site().await;
        let Some(mut site) = Site::create_with(binary(), variables).await? else {
            return Ok(());
        };
        test(&mut site)
            .await
            .map_err(|error| anyhow!("{error:#}\n{}", site.logs()))
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(run)
}

/// Runs a command of the system on a machine of a site. Returns its output if it succeeds.
fn on_machine(site: &Site, machine: usize, line: &str) -> Result<String> {
    let prefix = site.network.exec_prefix(machine)?;
    let output = std::process::Command::new(&prefix[0])
        .args(&prefix[1..])
        .args(["sh", "-ec", line])
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .output()?;
    Ok(CommandOutput::from(output)
        .expect(0)
        .context(line.to_owned())?
        .text())
}
