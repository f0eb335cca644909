//! `ListTasks`: the runs of an agent and its entities, newest first.

use caxton_api::{paths::fill, types::Run};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Agent, UNSUPPORTED_OPERATION, documents};
use crate::{
    agents::{jsonrpc::Error, response::Refusal},
    json::{field, is_true, text},
};

const PAGE_SIZE: u64 = 50;
const PAGE_SIZE_MAX: u64 = 100;

/// What the parameters demand of a task.
struct Filter<'a> {
    context: &'a str,
    state: &'a str,
    after: Option<Timestamp>,
}

impl<'a> Filter<'a> {
    fn of(params: &'a Value) -> Result<Self, Error> {
        let after = field(params, "/statusTimestampAfter").map(|at| {
            let at = at.as_str().and_then(|at| at.parse().ok());
            at.ok_or_else(|| Error::invalid("`statusTimestampAfter` must be a time of RFC 3339"))
        });
        let state = text(params, "/status");
        if !state.is_empty() && !state.starts_with("TASK_STATE_") {
            return Err(Error::invalid(
                "`status` must be a state of a task, such as TASK_STATE_WORKING",
            ));
        }
        Ok(Self {
            context: text(params, "/contextId"),
            state: if state == "TASK_STATE_UNSPECIFIED" {
                ""
            } else {
                state
            },
            after: after.transpose()?,
        })
    }

    /// By what a list of runs shows, which lacks their results.
    fn may_match(&self, run: &Run) -> bool {
        let changed = run.ended_at.as_ref().or(run.started_at.as_ref());
        let changed: Option<Timestamp> = changed.and_then(|at| at.parse().ok());
        (self.context.is_empty() || documents::context(run) == self.context)
            && changed >= self.after
    }
}

pub(super) async fn tasks(agent: &Agent, params: &Value) -> Result<Value, Error> {
    let Agent { client, card } = agent;
    let size = field(params, "/pageSize").map_or(Some(PAGE_SIZE), Value::as_u64);
    let size = size.filter(|size| (1..=PAGE_SIZE_MAX).contains(size));
    let size = size.ok_or_else(|| Error::invalid("`pageSize` must be from 1 to 100"))?;
    let filter = Filter::of(params)?;
    // A list of runs omits those that the caller may not read, and would just be empty.
    match client.check_read(&card.tenant, &card.name).await {
        Err(Refusal {
            status: 403 | 404, ..
        }) => {
            let reason = "to list the tasks of an agent, the key needs the right `read` on it";
            return Err(Error::new(UNSUPPORTED_OPERATION, reason));
        }
        checked => checked?,
    }
    let mut query = fill(
        "tenant={}&agent={}&limit={}",
        &[&card.tenant, &card.name, &size.to_string()],
    );
    if card.has_entities && !filter.context.is_empty() {
        query += &fill("&entity={}", &[filter.context]);
    }
    let token = text(params, "/pageToken");
    if !token.is_empty() {
        query += &fill("&cursor={}", &[token]);
    }
    let page = client.runs(&query).await?;
    let mut tasks = Vec::new();
    for listed in page.items.iter().filter(|run| filter.may_match(run)) {
        // Only the result tells a refusal or a failure from a success.
        let mut task = match client.run(&listed.id).await {
            Err(Refusal { status: 404, .. }) => continue,
            run => documents::task(&run?),
        };
        if let Some(task) = task
            .as_object_mut()
            .filter(|_| !is_true(params, "/includeArtifacts"))
        {
            task.remove("artifacts");
        }
        if filter.state.is_empty() || text(&task, "/status/state") == filter.state {
            tasks.push(task);
        }
    }
    Ok(
        json!({ "totalSize": tasks.len(), "pageSize": size, "nextPageToken": page.next.unwrap_or_default(), "tasks": tasks }),
    )
}
