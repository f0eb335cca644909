//! Dry runs: a request with `dry_run=true` is authenticated, authorized and validated as usual, and answered with its
//! effect instead of being carried out.
//!
//! INVARIANT: a route without dry runs refuses the parameter, as every unknown one. So does a node of an earlier release.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use caxton_api::types::{DryRun, counted};
use caxton_capabilities::{Address, Name};
use caxton_control::{
    access::{
        document::{Access, ChangeError},
        service::Author,
    },
    directory,
};
use serde::Deserialize;

use super::{access::operator, app::App, permit::Permitted, problem::Answer};

/// Marks the operation of a dry run in the audit log.
pub(super) const MARK: &str = " (dry run)";

/// Whether to carry out a request.
#[derive(Clone, Copy, Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DryRunQuery {
    /// Only report what the request would do; absent: `false`.
    #[serde(default)]
    pub(super) dry_run: bool,
}

/// The response of a route that has dry runs.
#[derive(Debug)]
pub(super) enum Outcome<T> {
    Done(T),
    Planned(DryRun),
}

impl<T: IntoResponse> IntoResponse for Outcome<T> {
    fn into_response(self) -> Response {
        match self {
            Self::Done(response) => response.into_response(),
            Self::Planned(plan) => Json(plan).into_response(),
        }
    }
}

/// The response to a dry run with this effect.
pub(super) fn planned<T>(effect: impl Into<String>) -> Answer<Outcome<T>> {
    Ok(Outcome::Planned(DryRun::new(effect)))
}

/// The response to a dry run that would change nothing.
pub(super) fn unchanged<T>(reason: &str) -> Answer<Outcome<T>> {
    Ok(Outcome::Planned(DryRun::unchanged(reason)))
}

/// The mark for a request with this query, if it is a dry run.
pub(super) fn mark(query: Option<&str>) -> &'static str {
    let mut pairs = query.unwrap_or_default().split('&');
    if pairs.any(|pair| pair == "dry_run=true") {
        MARK
    } else {
        ""
    }
}

impl Permitted<'_> {
    /// The response to a dry run of [`Self::change`].
    ///
    /// # Errors
    /// The change would be refused.
    pub(super) async fn plan_change<T, R>(
        &self,
        effect: String,
        force: bool,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError>,
    ) -> Answer<Outcome<R>> {
        let operator = &operator(self)?;
        if self
            .access
            .try_change(Author { operator, force }, change)
            .await?
        {
            planned(effect)
        } else {
            unchanged("the cluster is in that state already")
        }
    }
}

/// The number of selected agents in the whole cluster, in words. `is_selected` also receives the node to which the agent
/// is pinned.
pub(super) fn agents(node: &App, is_selected: impl Fn(&Address, Option<&Name>) -> bool) -> String {
    counted(agent_count(node, is_selected), "agent")
}

/// The same as a number.
pub(super) fn agent_count(
    node: &App,
    is_selected: impl Fn(&Address, Option<&Name>) -> bool,
) -> usize {
    let own = &node.about.name;
    let mut pinned = (node.cluster.as_ref()).map_or_else(Vec::new, |cluster| {
        directory::placements(&cluster.control, &cluster.state().borrow())
    });
    pinned.retain(|(_, member)| member != own);
    let ports = node.tree.gateway.routes().all();
    let here = ports
        .iter()
        .filter(|port| port.home.partition().is_none() && is_selected(&port.address, Some(own)));
    let elsewhere = pinned
        .iter()
        .filter(|(agent, member)| is_selected(agent, Some(member)));
    let placed = node.partitions.iter().flat_map(|all| all.agents_of(None));
    here.count() + elsewhere.count() + placed.filter(|agent| is_selected(agent, None)).count()
}
