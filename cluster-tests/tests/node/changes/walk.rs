//! Makes a change three times: as a caller without rights, as a dry run, and for real.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    operations::{self, Access, Content, Operation},
    paths::{self, fill},
};
use caxton_cli::client::{Client, JSON, Request};
use caxton_cluster_tests::operator::until;
use serde_json::Value;

use crate::node::permissions::callers::call;

/// Lists that change only by a request.
const LISTS: [&str; 14] = [
    paths::OPERATORS,
    paths::TENANTS,
    paths::POLICIES,
    paths::SECRETS,
    paths::MODELS,
    paths::DATABASES,
    paths::HOOKS,
    paths::GROUPS,
    paths::ENROLLMENT_TOKENS,
    paths::JOIN_TOKENS,
    paths::ACCESS_REVOCATIONS,
    paths::FREEZE,
    paths::DEAD_LETTERS,
    paths::API_KEYS,
];

/// The fields of their items that do.
const FIELDS: [&str; 10] = [
    "name",
    "id",
    "message",
    "state",
    "version",
    "changed_at",
    "roles",
    "password",
    "deployer_keys",
    "frozen",
];

pub(super) struct Walk {
    /// The folder with the data of all nodes.
    pub(super) home: PathBuf,
    pub(super) owner: Client,
    /// An operator without a role.
    pub(super) stranger: Client,
    pub(super) visited: BTreeSet<&'static str>,
}

/// A request for the operation with this id.
pub(super) struct Step {
    operation: &'static Operation,
    path: String,
    body: Vec<u8>,
}

pub(super) fn step(id: &str, parts: &[&str]) -> Step {
    let operation = operations::all().iter().find(|one| one.id == id);
    let operation = operation.unwrap_or_else(|| panic!("no operation `{id}`"));
    Step {
        operation,
        path: fill(operation.path, parts),
        body: Vec::new(),
    }
}

impl Step {
    pub(super) fn query(mut self, query: &str) -> Self {
        self.path = format!("{}?{query}", self.path);
        self
    }

    pub(super) fn json(self, body: &Value) -> Self {
        self.bytes(body.to_string().into_bytes())
    }

    pub(super) fn bytes(self, body: Vec<u8>) -> Self {
        Self { body, ..self }
    }

    async fn send(&self, client: &Client, is_dry_run: bool) -> Result<(u16, Value)> {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let mut path = self.path.clone();
        if is_dry_run {
            path = format!("{path}{separator}dry_run=true");
        }
        let mut request = Request::new(self.operation.method.as_str().parse()?, path);
        if !self.body.is_empty() {
            let media_type = match self.operation.body.map(|body| body.content) {
                Some(Content::Bytes(media_type)) => media_type,
                _ => JSON,
            };
            request = request.body(media_type, self.body.clone());
        }
        let response = client.send(request).await?;
        let status = response.status().as_u16();
        let body = client.bytes(response).await?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}

impl Walk {
    /// Returns the response to the real request.
    pub(super) async fn change(&mut self, step: Step) -> Result<Value> {
        let before = self.rehearse(&step, true).await?;
        let (status, response) = step.send(&self.owner, false).await?;
        ensure!(status < 300, "{}: {status} {response}", step.operation.id);
        self.until_audited(&step, before).await?;
        Ok(response)
    }

    /// The same for a change that takes a command with several requests.
    pub(super) async fn change_by<T>(
        &mut self,
        step: Step,
        command: impl FnOnce() -> Result<T>,
    ) -> Result<()> {
        let before = self.rehearse(&step, true).await?;
        command()?;
        self.until_audited(&step, before).await
    }

    /// A request whose goal is reached already: it succeeds without an event.
    pub(super) async fn no_change(&mut self, step: Step) -> Result<()> {
        let before = self.rehearse(&step, false).await?;
        let (status, response) = step.send(&self.owner, false).await?;
        ensure!(status < 300, "{}: {status} {response}", step.operation.id);
        assert_eq!(self.events(&step)?, before, "{}", step.operation.id);
        Ok(())
    }

    /// Sends the requests that must have no effect. Returns the number of the operation's events.
    async fn rehearse(&mut self, step: &Step, changes: bool) -> Result<usize> {
        let Operation { id, access, .. } = *step.operation;
        self.visited.insert(id);
        let before = (self.events(step)?, self.state().await?);
        for is_dry_run in [true, false]
            .into_iter()
            .filter(|_| !step.operation.actions().is_empty())
        {
            let (status, response) = step.send(&self.stranger, is_dry_run).await?;
            // What a caller may not see is unknown to them.
            let is_hidden = status == 404 && !matches!(access, Access::Action(..));
            ensure!(
                status == 403 || is_hidden,
                "{id} by a stranger: {status} {response}"
            );
        }
        // If the first one had an effect, the second would find nothing to do.
        for _ in 0..2 {
            let (status, response) = step.send(&self.owner, true).await?;
            ensure!(status < 300, "dry run of {id}: {status} {response}");
            ensure!(
                step.operation.has_dry_run_field
                    || response["dry_run"] == true && response["changes"] == changes,
                "dry run of {id}: {response}"
            );
        }
        assert_eq!((self.events(step)?, self.state().await?), before, "{id}");
        Ok(before.0)
    }

    async fn until_audited(&self, step: &Step, before: usize) -> Result<()> {
        let what = format!("the audit event of {}", step.operation.id);
        until(&what, async || {
            Ok((self.events(step)? > before).then_some(()))
        })
        .await
    }

    async fn state(&self) -> Result<Vec<Value>> {
        let mut state = Vec::new();
        for path in LISTS {
            let list = call(&self.owner, "GET", path, Value::Null).await?;
            let items = list["items"]
                .as_array()
                .map_or(std::slice::from_ref(&list), Vec::as_slice);
            state.extend(
                items
                    .iter()
                    .map(|item| Value::from_iter(FIELDS.map(|field| item[field].clone()))),
            );
        }
        Ok(state)
    }

    /// Counts the operation's events in the files, which also a node that has left keeps.
    fn events(&self, step: &Step) -> Result<usize> {
        let mut count = 0;
        for file in audit_segments(&self.home)? {
            let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
            for kind in step.operation.events() {
                count += text
                    .matches(&format!(r#""event_type":"{}""#, kind.as_str()))
                    .count();
            }
        }
        Ok(count)
    }
}

fn audit_segments(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(audit_segments(&path)?);
        } else if folder.ends_with("audit") && path.extension().is_some_and(|end| end == "log") {
            found.push(path);
        }
    }
    Ok(found)
}
