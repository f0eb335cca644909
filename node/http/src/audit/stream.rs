//! New events of the audit log as a stream. Every change of the cluster is one of them.

use std::collections::VecDeque;

use axum::response::Response;
use caxton_api::{queries::EventsQuery, types::AuditLine};
use caxton_audit_service::follower::Follower;

use super::filter::{Conditions, Filter};
use crate::{
    call::Call,
    problem::Answer,
    streams::{Next, Source},
};

pub(crate) async fn stream_audit(call: &Call) -> Answer<Response> {
    let EventsQuery {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
    } = call.query()?;
    let headers = call.headers();
    let filter = Filter::parse(Conditions {
        kind,
        actor,
        resource,
        result,
        text,
        routine,
        ..Conditions::default()
    })?;
    let node = call.node()?;
    let name = node.about.name.to_string();
    let last = headers.get("last-event-id").and_then(|id| {
        id.to_str()
            .ok()?
            .strip_prefix(&name)?
            .strip_prefix(':')?
            .parse()
            .ok()
    });
    let follower = Follower::new(
        &node.audit,
        last.map_or(u64::MAX, |last: u64| last.saturating_add(1)),
    );
    let source = Events {
        name,
        filter,
        follower,
        waiting: VecDeque::new(),
    };
    call.stream(source)
}

struct Events {
    name: String,
    filter: Filter,
    follower: Follower,
    waiting: VecDeque<AuditLine>,
}

impl Source for Events {
    type Item = AuditLine;

    const EVENT: &'static str = "audit";

    fn id(sequence: u64, line: &AuditLine) -> String {
        format!("{}:{sequence}", line.node.as_deref().unwrap_or_default())
    }

    async fn next(&mut self) -> Next<AuditLine> {
        loop {
            if let Some(line) = self.waiting.pop_front() {
                return Next::Item(
                    line.sequence,
                    AuditLine {
                        node: Some(self.name.clone()),
                        ..line
                    },
                );
            }
            let Some(records) = self.follower.next().await else {
                return Next::End;
            };
            self.waiting.extend(
                records
                    .iter()
                    .filter(|record| self.filter.matches(record))
                    .map(super::shape),
            );
        }
    }
}
