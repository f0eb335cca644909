//! The node, agent or entity that a request names.

use axum::http::Uri;
use caxton_api::paths;
use caxton_capabilities::{Address, Name};

use crate::entities::entity_in;

/// The node in the path of a request.
pub(super) fn node(path: &str) -> Option<Name> {
    let rest = path.strip_prefix(paths::NODES)?.strip_prefix('/')?;
    rest.split('/').next()?.parse().ok()
}

/// The agent in the path of a request, or its entity in the query. The handler refuses an invalid id.
pub(super) fn agent_or_entity(uri: &Uri) -> Option<Address> {
    let agent = agent(uri.path())?;
    let entity = entity_in(uri).unwrap_or_default();
    Some(Address { entity, ..agent })
}

fn agent(path: &str) -> Option<Address> {
    let mut parts = path.strip_prefix(paths::PREFIX)?.split('/').skip(1);
    let (tenants, tenant) = (parts.next()?, parts.next()?);
    let (agents, agent) = (parts.next()?, parts.next()?);
    let is_agent = (tenants, agents) == ("tenants", "agents");
    is_agent.then_some(())?;
    Some(Address::new(tenant.parse().ok()?, agent.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use caxton_api::operations::{self, Responder};

    use super::*;

    #[test]
    fn entity_is_found_in_the_query() {
        for (query, address) in [
            ("key=n&entity=a%2Fb+c", "acme/one/a/b c"),
            ("key=entity", "acme/one"),
            ("entity=*", "acme/one"),
            ("entity=a&entity=b", "acme/one"),
        ] {
            let uri = format!("/api/v1/tenants/acme/agents/one/kv?{query}");
            let found = agent_or_entity(&uri.parse().unwrap());
            assert_eq!(found.unwrap().to_string(), address);
        }
    }

    #[test]
    fn the_node_or_agent_that_answers_is_found_in_the_path() {
        for row in operations::all() {
            let path = paths::fill(row.path, &["acme", "one"]);
            match row.responder {
                Responder::Agent => assert_eq!(agent(&path).unwrap().to_string(), "acme/one"),
                Responder::Node => assert_eq!(node(&path).unwrap().as_str(), "acme"),
                _ => {}
            }
        }
        for path in [
            "/api/v1/tenants/acme",
            "/api/v1/tenants/acme/agents/..",
            "/x",
        ] {
            assert!(agent(path).is_none(), "{path}");
        }
    }
}
