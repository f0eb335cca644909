//! Rights as people write them: a model, tool or secret without its tenant.

use crate::{grant::Grant, id::TenantId};

/// The right in the form of tokens. What is invalid is left for the parser to report.
#[must_use]
pub fn expand_right(right: &str, tenant: &TenantId) -> String {
    let right = right.trim();
    let (action, name) = right
        .split_once(' ')
        .map_or((right, ""), |(action, name)| (action, name.trim()));
    let is_whole = name.contains('#');
    // Commands print names with their tenant. A server of tools may have the tenant's name.
    let own = name.strip_prefix(&format!("{tenant}/"));
    let name = own
        .filter(|own| action != "tool" || own.contains('/') || *own == "*")
        .unwrap_or(name);
    let right = match action {
        "tool" | "database" if !is_whole && !name.contains(['/', '*']) => {
            format!("{action} {tenant}#{name}/*")
        }
        "tool" | "database" | "model" | "secret" if !is_whole => {
            format!("{action} {tenant}#{name}")
        }
        _ => right.to_owned(),
    };
    // The node compares and shows rights in their one spelling.
    right
        .parse::<Grant>()
        .map_or(right, |grant| grant.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_rights_get_the_tenant_of_their_agent() {
        for (typed, right) in [
            ("model small", "model acme#small"),
            ("database orders", "database acme#orders/*"),
            ("database acme/orders", "database acme#orders/*"),
            ("database orders/open", "database acme#orders/open"),
            ("secret api-key", "secret acme#api-key"),
            ("model acme/small", "model acme#small"),
            ("tool acme/files/read", "tool acme#files/read"),
            ("tool acme/read", "tool acme#acme/read"),
            ("tool files", "tool acme#files/*"),
            ("tool files/*", "tool acme#files/*"),
            ("tool files/read", "tool acme#files/read"),
            ("tool acme/*", "tool acme#*"),
            ("model *", "model acme#*"),
            ("model acme#*", "model acme#*"),
            ("send other/*", "send other/*"),
            (
                "http get https://API.example.com",
                "http GET https://api.example.com/*",
            ),
        ] {
            assert_eq!(expand_right(typed, &"acme".parse().unwrap()), right);
        }
    }
}
