//! Programs list and call tools: only those that their rights cover, and only as an operator has approved their descriptions.

use caxton_access::{
    service::InForce,
    state::{Binding, ToolRow, ToolServer, of_tenant},
};
use caxton_capabilities::{Action, Address, CallFacts, ExternalKind, PolicyAction, hex::hex};
use caxton_egress::{CallFailure, Destination, FailureKind, tools::ToolRequest};
use caxton_sandbox::{ExternalEvent, Tool};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{
    call::{Call, late},
    permit::{Approval, CallPermit, Cost, Description},
    sessions::{Listing, is_bound},
};

/// Tools in the list of one program.
const LISTED_MAX: usize = 1_024;

/// The description of a request that only lists a server's tools.
fn of_listing() -> Description<'static> {
    Description {
        summary: "list of its tools".to_owned(),
        approval: Approval::None,
        cost: Cost::Free,
    }
}

impl CallPermit<'_> {
    async fn listing(&self, name: &Address, row: &ToolRow) -> Result<Listing, CallFailure> {
        let server = match &row.server {
            ToolServer::Url(url) => Destination::parse(url)?.origin().to_string(),
            ToolServer::Command(entry) => format!("command {entry}"),
        };
        let (user, is_bound) = ((ExternalKind::Tool, name), |binding: &Binding| {
            is_bound(binding, row)
        });
        let login = self
            .login(row.secret.as_ref(), user, &server, is_bound)
            .await?;
        self.call.service.session(name, row, login).await
    }
}

impl Call<'_> {
    pub(super) async fn call_tool(
        &self,
        name: &str,
        arguments: &str,
    ) -> Result<ExternalEvent, CallFailure> {
        let (server, tool) = name
            .split_once('/')
            .ok_or_else(|| FailureKind::Invalid.because("the name of a tool is `SERVER/TOOL`"))?;
        let (in_force, address) = (
            self.service.access.in_force(),
            self.named(ExternalKind::Tool, server)?,
        );
        let target = self.target((Action::Tool, name), (ExternalKind::Tool, server))?;
        let request = target.request;
        let describe = || {
            let row = in_force.access.tools.get(&address).ok_or_else(|| {
                FailureKind::NotFound.because(format!(
                    "the server of tools `{address}` does not exist: `caxton tool add` adds it"
                ))
            })?;
            // A tool without an approved description is never called. The list says why, and no operator is asked.
            if !row.approved.contains_key(tool) {
                return Ok((
                    Description {
                        cost: Cost::Call,
                        ..of_listing()
                    },
                    row,
                ));
            }
            let show = Box::new(|| (format!("tool {name}"), arguments.into()));
            let description = Description {
                summary: format!("call of {tool}"),
                approval: Approval::Holdable(CallFacts::Tool { name, arguments }, show),
                cost: Cost::Call,
            };
            Ok((description, row))
        };
        let (permit, row) = self.permit(&in_force, target, describe).await?;
        let listing = permit.listing(&address, row).await?;
        let listed = listing.tools.iter().find(|(listed, _)| listed.name == tool);
        let (description, digest) = listed.ok_or_else(|| {
            FailureKind::NotFound.because(match listing.unusable.get(tool) {
                Some(reason) => format!("tool `{name}` cannot be called: {reason}"),
                None => format!("`{server}` has no tool `{tool}`"),
            })
        })?;
        if row.approved.get(tool) != Some(digest) {
            let reason = format!(
                "tool `{name}` is new or has changed its description: caxton tool approve {address}"
            );
            return Err(self.deny(request, &reason, ""));
        }
        let key = self.idempotency_key();
        let span = hex(&self.caller.handled.id.span_id(0));
        let request = ToolRequest {
            tool: description,
            arguments,
            idempotency_key: &key,
            traceparent: &format!("00-{}-{span}-01", self.caller.handled.trace.trace),
            bytes_max: self.caller.limits.external_bytes,
            traffic: &self.record.traffic,
        };
        let result = listing.session.call(request).await;
        if result
            .as_ref()
            .is_err_and(|failure| failure.kind == FailureKind::Failed)
        {
            self.service.sessions.expire_listing(&address);
        }
        Ok(ExternalEvent::Value(result?.into_bytes()))
    }

    fn may_call(&self, in_force: &InForce, server: &Address, tool: &str) -> bool {
        let request = (
            PolicyAction::Execute,
            ExternalKind::Tool,
            server.agent.as_str(),
        );
        let right = self.right(Action::Tool, &format!("{}/{tool}", server.agent));
        right.is_ok_and(|right| self.decide(in_force, Some(&right), request, None).is_ok())
    }

    /// The tools of one server that the agent may call. A server that has none is not asked.
    async fn tools_of(&self, in_force: &InForce, name: &Address, row: &ToolRow) -> Vec<Tool> {
        let allowed: Vec<_> = row
            .approved
            .iter()
            .filter(|(tool, _)| self.may_call(in_force, name, tool))
            .collect();
        let Some((first, _)) = allowed.first() else {
            return Vec::new();
        };
        let listing = async {
            let (server, tool) = (name.agent.as_str(), format!("{}/{first}", name.agent));
            let target = self.target((Action::Tool, &tool), (ExternalKind::Tool, server))?;
            let (permit, ()) = self
                .permit(in_force, target, || Ok((of_listing(), ())))
                .await?;
            permit.listing(name, row).await
        };
        // One server that hangs must leave time to return those of the others.
        let time = self.caller.limits.wait / 2;
        let listing = timeout(time, listing)
            .await
            .unwrap_or_else(|_late| Err(late(time)));
        let listing = listing.inspect_err(|failure| {
            self.caller
                .log(&format!("the tools of `{name}` are left out: {failure}"))
        });
        let listed = listing.iter().flat_map(|listing| listing.tools.iter());
        let approved = listed.filter(|(tool, digest)| allowed.contains(&(&tool.name, digest)));
        let tools: Vec<Tool> = approved
            .map(|(tool, _)| Tool {
                name: format!("{}/{}", name.agent, tool.name),
                description: tool.description.clone(),
                input_schema: tool.input_schema.to_string(),
            })
            .collect();
        if listing.is_ok() && tools.len() < allowed.len() {
            self.caller.log(&format!("tools of `{name}` have changed since they were approved, and are left out: caxton tool show {name}"));
        }
        tools
    }

    pub(super) async fn list_tools(&self) -> Result<ExternalEvent, CallFailure> {
        let in_force = self.service.access.in_force();
        let servers = of_tenant(&in_force.access.tools, &self.caller.address.tenant);
        let lists: Vec<_> = servers
            .map(|(name, row)| self.tools_of(&in_force, name, row))
            .collect();
        let mut tools = join_all(lists).await.concat();
        tools.extend(self.statements(&in_force));
        tools.sort_by(|one, other| one.name.cmp(&other.name));
        let bytes: usize = tools
            .iter()
            .map(|tool| tool.name.len() + tool.description.len() + tool.input_schema.len())
            .sum();
        if tools.len() > LISTED_MAX || bytes > self.caller.limits.external_bytes {
            let reason = format!(
                "the agent may call more than {LISTED_MAX} tools, or their descriptions exceed its limit `external_bytes`"
            );
            return Err(FailureKind::Quota.because(reason));
        }
        Ok(ExternalEvent::Tools(tools))
    }
}
