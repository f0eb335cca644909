//! Production nodes on loopback, and the providers of their keys.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_cluster_tests::{CommandOutput, Home, NodeProcess, polls};
use caxton_testing::Need;

use crate::{binary, node::shell};

#[derive(Clone, Copy, Debug)]
pub(super) enum Provider {
    SoftHsm,
    Kryoptic,
    /// A kind of `kms.py`.
    Service(&'static str),
}

pub(super) struct Site {
    nodes: BTreeMap<usize, NodeProcess>,
    service: Option<Child>,
    /// The section `keys`, the provider's word, and a symmetric key in it.
    keys: String,
    pub(super) provider: &'static str,
    pub(super) kek: String,
    /// For the library of a token.
    variable: String,
    pub(super) home: Home,
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(mut service) = self.service.take() {
            let _ended = service.kill().and_then(|()| service.wait());
        }
    }
}

impl Site {
    pub(super) fn new() -> Result<Self> {
        let mut home = Home::new(binary())?;
        home.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "false");
        home.set(
            "CAXTON_CONFIG",
            home.path().join("node.yaml").display().to_string(),
        );
        let site = Self {
            nodes: BTreeMap::new(),
            service: None,
            keys: String::new(),
            provider: "",
            kek: String::new(),
            variable: String::new(),
            home,
        };
        site.sh("echo 471108 >pin; echo 'a passphrase of the test' >passphrase; od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >file.key")?;
        Ok(site)
    }

    pub(super) fn with(provider: Provider) -> Result<Self> {
        let mut site = Self::new()?;
        match provider {
            Provider::SoftHsm => site.make_token(
                Need::SoftHsm,
                "SOFTHSM2_CONF",
                "directories.tokendir = $PWD/tokens",
            )?,
            Provider::Kryoptic => {
                let slot =
                    "[[slots]]\nslot = 1\ndbtype = 'sqlite'\ndbargs = '$PWD/tokens/token.sql'";
                site.make_token(Need::Kryoptic, "KRYOPTIC_CONF", slot)?;
            }
            Provider::Service(kind) => site.start_service(kind)?,
        }
        Ok(site)
    }

    fn make_token(&mut self, library: Need, variable: &str, configuration: &str) -> Result<()> {
        let (module, file) = (
            library.path().context("no library")?,
            self.path("token.conf"),
        );
        self.variable = format!("{variable}={}", file.display());
        self.home.set(variable, file.display().to_string());
        let tool = format!("pkcs11-tool --module {}", module.display());
        self.sh(&format!(
            "mkdir tokens; echo \"{configuration}\" >token.conf
            {tool} --init-token --label caxton --so-pin 12345678
            {tool} --token-label caxton --login --login-type so --so-pin 12345678 --init-pin --pin 471108
            {tool} --token-label caxton --login --pin 471108 --keygen --key-type AES:32 --label kek --sensitive --private --usage-decrypt"
        ))?;
        self.keys = format!(
            "keys: {{pkcs11: {{module: {}, token: caxton, pin_file: pin}}}}",
            module.display()
        );
        (self.provider, self.kek) = ("pkcs11", "pkcs11:kek".to_owned());
        Ok(())
    }

    fn start_service(&mut self, kind: &str) -> Result<()> {
        let mut command = Command::new("python3");
        command
            .args(["-c", include_str!("kms.py"), kind])
            .arg(self.home.path());
        let service = self.service.insert(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        let mut line = String::new();
        BufReader::new(service.stdout.take().context("no output")?).read_line(&mut line)?;
        let (url, key) = line
            .trim()
            .split_once(' ')
            .context("the service has not started")?;
        let (provider, own) = match kind {
            "google" => (
                "google-kms",
                "google_kms: {key_ring: projects/acme/locations/europe-west3/keyRings/caxton",
            ),
            _ => ("aws-kms", "aws_kms: {region: eu-central-1"),
        };
        self.keys = format!("keys: {{{own}, endpoint: '{url}', credentials_file: credentials}}}}");
        (self.provider, self.kek) = (provider, format!("{provider}:{key}"));
        Ok(())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The settings of the nodes that start from now on, beside the provider's.
    pub(super) fn configure(&self, settings: &str) -> Result<()> {
        // A move of the keys into files runs Argon2 six times, while other tests share the cores.
        let limits = "api: {request_timeout: 2m, limits: {operator_per_minute: none, emergency_per_minute: none, unknown_per_minute: none}}";
        // The tests read and copy the files of the CA, unless they are about encryption.
        let unused = ["encryption", "secrets"]
            .into_iter()
            .filter(|section| !settings.contains(&format!("{section}:")));
        let unused = Vec::from_iter(unused.map(|section| format!("{section}: {{key_file: none}}")))
            .join("\n");
        let settings = if settings.contains("encryption:") {
            settings.to_owned()
        } else if settings.contains("security: {") {
            settings.replace("security: {", "security: {require_protection: false, ")
        } else {
            format!("{settings}\nsecurity: {{require_protection: false}}")
        };
        let all = format!(
            "node: {{mode: production}}\n{limits}\nremote: {{listen: '127.0.0.1:0'}}\n{}\n{settings}\n{unused}\n",
            self.keys
        );
        Ok(fs::write(self.path("node.yaml"), all)?)
    }

    fn line(&self, line: &str) -> String {
        format!(
            "set -e; umask 077; export CAXTON_CONFIG=$PWD/node.yaml {}\n{line}",
            self.variable
        )
    }

    pub(super) fn sh(&self, line: &str) -> Result<String> {
        shell::succeed(&self.home, &self.line(line))
    }

    /// The text of a node's first line.
    pub(super) fn ready(&self, node: usize, field: &str) -> Result<String> {
        let ready = &self
            .nodes
            .get(&node)
            .context("the node does not run")?
            .ready;
        Ok(ready[field]
            .as_str()
            .with_context(|| format!("no {field} in {ready}"))?
            .to_owned())
    }

    /// Runs a line in which `caxton` and `$URL` reach this node.
    pub(super) fn run(&self, node: usize, line: &str) -> Result<CommandOutput> {
        let url = self.ready(node, "api_url")?;
        let reach = format!(
            "command caxton --server {url} --ca-file node-{node}/pki/trust.pem --api-key-file \"${{KEY:-admin.key}}\""
        );
        shell::run(
            &self.home,
            &self.line(&format!(
                "URL={url}; caxton() {{ {reach} \"$@\"; }}\n{line}"
            )),
        )
    }

    pub(super) fn on(&self, node: usize, line: &str) -> Result<String> {
        Ok(self
            .run(node, line)?
            .expect(0)
            .context(line.to_owned())?
            .text()
            .trim_end()
            .to_owned())
    }

    /// Repeats a line until it succeeds.
    pub(super) fn until(&self, node: usize, line: &str) -> Result<String> {
        let mut last = String::new();
        for () in polls() {
            let ran = self.run(node, line)?;
            if ran.code == 0 {
                return Ok(ran.text().trim_end().to_owned());
            }
            last = ran.text() + &ran.stderr;
        }
        bail!("`{line}` does not succeed: {last}")
    }

    /// Deletes a member while the leader may change. An attempt that fails then can have taken effect.
    pub(super) fn delete(&self, member: usize, through: usize) -> Result<()> {
        let line = format!(
            "said=$(caxton cluster delete node-{member} --yes 2>&1) || {{ echo \"$said\"; echo \"$said\" | grep 'unknown member'; }}"
        );
        self.until(through, &line).map(drop)
    }

    /// Checks that a line fails with this text.
    pub(super) fn refuses(&self, node: usize, line: &str, text: &str) -> Result<()> {
        let ran = self.run(node, line)?;
        let said = Vec::from_iter(ran.stderr.split_whitespace()).join(" ");
        ensure!(
            ran.code != 0 && said.contains(text),
            "`{line}` ends with {}: {said}",
            ran.code
        );
        Ok(())
    }

    /// Founds a cluster with these flags, and starts its first node.
    pub(super) fn found(&mut self, node: usize, flags: &str) -> Result<()> {
        self.sh(&format!("caxton cluster init --trust-domain acme.example --node node-{node} --data node-{node} {flags}"))?;
        self.start(node, &[])?;
        let url = self.ready(node, "api_url")?;
        self.sh(&format!(
            "caxton --server {url} apikey create admin --out admin.key; rm -r .config"
        ))?;
        Ok(())
    }

    pub(super) fn start(&mut self, node: usize, more: &[&str]) -> Result<()> {
        let name = format!("node-{node}");
        let data = self.path(&name).display().to_string();
        let process = self
            .home
            .start_node(&[&["--name", &name, "--data", &data], more].concat())?;
        self.nodes.insert(node, process);
        Ok(())
    }

    /// Starts a member again, which finds the others through this one.
    pub(super) fn restart(&mut self, node: usize, seed: usize) -> Result<()> {
        let address = self.nodes.get(&seed).context("no seed")?.mesh_address()?;
        self.stop(node)?;
        self.start(node, &["--join", &address])
    }

    pub(super) fn join(&mut self, node: usize, through: usize) -> Result<()> {
        self.until(through, "caxton token create --join -q >join.token")?;
        let address = self
            .nodes
            .get(&through)
            .context("no such node")?
            .mesh_address()?;
        let token = self.path("join.token").display().to_string();
        self.start(node, &["--join", &address, "--token-file", &token])
    }

    /// Adds the second and the third node.
    pub(super) fn grow(&mut self) -> Result<()> {
        self.join(2, 1)?;
        self.join(3, 1)?;
        self.until_healthy(1)
    }

    pub(super) fn until_healthy(&self, node: usize) -> Result<()> {
        self.on(node, "caxton cluster status --wait healthy --timeout 100s")
            .map(drop)
    }

    /// Waits until one node can be lost. A partition is healthy also before its further copies are planned.
    pub(super) fn until_redundant(&self, node: usize) -> Result<()> {
        self.until_healthy(node)?;
        self.until(node, "test $(caxton cluster status --jq .survives) = 1")?;
        self.until_healthy(node)
    }

    pub(super) fn stop(&mut self, node: usize) -> Result<()> {
        ensure!(
            self.nodes
                .remove(&node)
                .context("the node does not run")?
                .stop()?
                .success()
        );
        Ok(())
    }

    pub(super) fn kill(&mut self, node: usize) -> Result<()> {
        self.nodes
            .remove(&node)
            .context("the node does not run")?
            .kill()
    }
}
