//! Which requests are emergency actions: those that stop something or revoke authority, and those that show the outcome.

use axum::http::Method;
use caxton_api::paths;

/// What a request is for, as far as limits differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Anything else.
    Ordinary,
    /// May create an agent.
    Deployment,
    /// Has a reserve that no other request uses.
    Emergency,
    /// Sends a message. Messages have a limit of their own, because applications send many.
    Message,
    /// Reads for a page of the console, which needs many and must not exhaust the limit of the command line.
    Page,
}

/// Stops something, or revokes authority.
const ACTIONS: &[(Method, &str)] = &[
    (Method::POST, paths::FREEZE),
    (Method::POST, paths::ACCESS_REVOCATIONS),
    (Method::POST, paths::REVOCATIONS),
    (Method::POST, paths::ROTATIONS),
    (Method::POST, paths::TENANT_BLOCK),
    (Method::POST, paths::AGENT_STOP),
    (Method::DELETE, paths::MEMBER),
    (Method::DELETE, paths::JOIN_TOKEN),
    (Method::DELETE, paths::DEPLOYER_KEY),
    (Method::DELETE, paths::SECRET),
    (Method::DELETE, paths::SECRET_GRANT),
    (Method::DELETE, paths::HOOK),
    (Method::POST, paths::AGENT_REVOKE),
    (Method::POST, paths::ADMIN_BLOCK_USER),
    (Method::POST, paths::SESSION_TERMINATE),
    (Method::DELETE, paths::SESSION),
    (Method::POST, paths::SESSIONS_TERMINATE_ALL),
    (Method::POST, paths::ADMIN_REVOKE_ALL_SESSIONS),
    (Method::DELETE, paths::ENROLLMENT_TOKEN),
    (Method::DELETE, paths::GROUP_AGENT),
];
/// What the command line reads to report how far one of [`ACTIONS`] got.
const OUTCOMES: &[&str] = &[paths::FREEZE, paths::AUTHORITY];

impl Kind {
    /// The kind of a request, by its method and the route that it matched.
    pub(crate) fn of(method: &Method, route: Option<&str>) -> Self {
        let Some(route) = route else {
            return Self::Ordinary;
        };
        let is_action = ACTIONS
            .iter()
            .any(|action| *action == (method.clone(), route));
        if is_action || (method == Method::GET && OUTCOMES.contains(&route)) {
            return Self::Emergency;
        }
        match (method, route) {
            (&Method::PUT, paths::AGENT) => Self::Deployment,
            (&Method::POST, paths::MESSAGES | paths::REPLY_STREAM) => Self::Message,
            _ => Self::Ordinary,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_stop_or_revoke_something_is_an_emergency_action() {
        let document: serde_json::Value =
            serde_json::from_str(crate::routes::OPENAPI_JSON).unwrap();
        let mut found = 0;
        for (route, operations) in document["paths"].as_object().unwrap() {
            for method in operations.as_object().unwrap().keys() {
                let method: Method = method.to_uppercase().parse().unwrap();
                let words = [
                    "revocations",
                    "rotations",
                    "freeze",
                    "block",
                    "stop",
                    "revoke",
                    "terminate",
                ];
                let is_named = words.iter().any(|word| route.contains(word));
                if is_named && method == Method::POST {
                    found += 1;
                    assert_eq!(Kind::of(&method, Some(route)), Kind::Emergency, "{route}");
                }
            }
        }
        assert_eq!(found, 11);
    }

    #[test]
    fn granting_authority_or_starting_something_has_no_reserve() {
        for (method, route) in [
            (Method::DELETE, paths::FREEZE),
            (Method::DELETE, paths::TENANT_BLOCK),
            (Method::POST, paths::API_KEYS),
            (Method::POST, paths::AGENT_START),
            (Method::POST, paths::OPERATOR_REINSTATE),
            (Method::GET, paths::ACCESS_REVOCATIONS),
        ] {
            assert_eq!(Kind::of(&method, Some(route)), Kind::Ordinary, "{route}");
        }
        let deploy = Kind::of(&Method::PUT, Some(paths::AGENT));
        assert_eq!(deploy, Kind::Deployment);
        assert_eq!(Kind::of(&Method::POST, None), Kind::Ordinary);
    }

    #[test]
    fn only_sent_messages_use_the_limit_of_messages() {
        let send = Kind::of(&Method::POST, Some(paths::MESSAGES));
        assert_eq!(send, Kind::Message);
        for (method, route) in [
            (Method::GET, paths::MESSAGE),
            (Method::GET, paths::MESSAGES_STREAM),
            (Method::POST, paths::DEAD_LETTER_REPLAY),
        ] {
            assert_eq!(Kind::of(&method, Some(route)), Kind::Ordinary, "{route}");
        }
    }
}
