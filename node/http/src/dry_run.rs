//! Dry runs: a request with `dry_run=true` is authenticated, authorized and validated as usual, and answered with its
//! effect instead of being carried out.
//!
//! INVARIANT: an operation without dry runs refuses the parameter, as every unknown one.

use axum::http::Uri;
use caxton_api::types::counted;
use caxton_capabilities::{Address, Name};
use caxton_cluster::directory;

use super::{
    app::App,
    problem::{Answer, Failure},
};

/// Marks the operation of a dry run in the audit log.
pub(super) const MARK: &str = " (dry run)";

/// Removes `dry_run` from a query, and returns its value.
pub(super) fn take(uri: &mut Uri) -> Answer<bool> {
    let Some(query) = uri.query() else {
        return Ok(false);
    };
    let is_own = |pair: &&str| pair.split('=').next() == Some("dry_run");
    let (own, others): (Vec<_>, Vec<_>) = query.split('&').partition(is_own);
    let invalid =
        || Failure::bad_request("invalid query: give `dry_run` once, as `true` or `false`");
    let is_dry_run = match own[..] {
        [] => return Ok(false),
        ["dry_run=true"] => true,
        ["dry_run=false"] => false,
        _ => return Err(invalid()),
    };
    let rest = format!("{}?{}", uri.path(), others.join("&"));
    *uri = rest.parse().map_err(|_malformed| invalid())?;
    Ok(is_dry_run)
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

/// The number of selected agents in the whole cluster, in words. `is_selected` also receives the node to which the agent
/// is pinned.
pub(super) fn agents(node: &App, is_selected: impl Fn(&Address, Option<&Name>) -> bool) -> String {
    let all = all_agents(node);
    let selected = all
        .iter()
        .filter(|(agent, pin)| is_selected(agent, pin.as_ref()));
    counted(selected.count(), "agent")
}

/// The agents of the whole cluster, each with the node to which it is pinned.
pub(super) fn all_agents(node: &App) -> Vec<(Address, Option<Name>)> {
    let own = &node.about.name;
    let mut pinned = (node.cluster.as_ref()).map_or_else(Vec::new, |cluster| {
        directory::placements(&cluster.control, &cluster.state().borrow())
    });
    pinned.retain(|(_, member)| member != own);
    let ports = node.tree.gateway.routes().all();
    let here = ports.iter().filter(|port| port.home.partition().is_none());
    pinned.extend(here.map(|port| (port.address.clone(), own.clone())));
    let pinned = pinned
        .into_iter()
        .map(|(agent, member)| (agent, Some(member)));
    let placed = node.partitions.iter().flat_map(|all| all.agents_of(None));
    pinned.chain(placed.map(|agent| (agent, None))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(query: &str) -> Option<(bool, String)> {
        let mut uri = format!("/x?{query}").parse().unwrap();
        let is_dry_run = take(&mut uri).ok()?;
        assert_eq!(is_dry_run, mark(Some(query)) == MARK);
        Some((is_dry_run, uri.query().unwrap().to_owned()))
    }

    #[test]
    fn only_one_plain_value_decides_a_dry_run() {
        assert_eq!(
            taken("a=1&dry_run=true&b=%26"),
            Some((true, "a=1&b=%26".into()))
        );
        assert_eq!(taken("dry_run=false"), Some((false, String::new())));
        assert_eq!(
            taken("key=dry_run=true"),
            Some((false, "key=dry_run=true".into()))
        );
        for invalid in [
            "dry_run",
            "dry_run=1",
            "dry_run=True",
            "dry_run=false&dry_run=true",
        ] {
            assert_eq!(taken(invalid), None, "{invalid}");
        }
    }
}
