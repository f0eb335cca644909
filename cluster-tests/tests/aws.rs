//! A service of AWS on loopback: see `aws.py`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

pub(crate) struct Aws {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// The settings of a node for it, as a mapping of YAML.
    pub(crate) settings: String,
    pub(crate) url: String,
}

impl Drop for Aws {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

impl Aws {
    pub(crate) fn start(service: &str, folder: &Path) -> Result<Self> {
        let mut process = Command::new("python3")
            .args(["-c", include_str!("aws.py"), service])
            .arg(folder)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let answers = BufReader::new(process.stdout.take().context("no output")?);
        let mut aws = Self {
            process,
            answers,
            settings: String::new(),
            url: String::new(),
        };
        let (url, credentials) = (aws.line()?, folder.join("credentials"));
        aws.settings = format!(
            "{{region: eu-central-1, endpoint: '{url}', credentials_file: {}}}",
            credentials.display()
        );
        aws.url = url;
        Ok(aws)
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(
            self.answers.read_line(&mut line)? > 0,
            "the service has ended"
        );
        Ok(line.trim().to_owned())
    }

    /// Calls a method of boto3's client.
    pub(crate) fn call(&mut self, method: &str, arguments: Value) -> Result<Value> {
        let input = self.process.stdin.as_mut().context("no input")?;
        writeln!(input, "{}", json!([method, arguments]))?;
        Ok(serde_json::from_str(&self.line()?)?)
    }

    /// Sends the signal with this name, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        let line = format!("kill -{name} {}", self.process.id());
        ensure!(Command::new("bash").args(["-c", &line]).status()?.success());
        Ok(())
    }
}
