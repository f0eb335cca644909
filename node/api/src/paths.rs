//! Paths of the API. Clients fill them, the server mounts them. Each stands beside its operations.

pub use crate::operations::{
    access::*, agents::*, cluster::*, external::*, messages::*, nodes::*, observation::*,
    protocols::*, remote::*, runs::*,
};

/// Prefix of all paths, except health, metrics, and those that other protocols prescribe.
pub const PREFIX: &str = "/api/v1";

/// Fills the `{…}` parts of a path in order. All but unreserved characters (RFC 3986, section 2.3) are percent-encoded.
#[must_use]
pub fn fill(path: &str, parts: &[&str]) -> String {
    let mut parts = parts.iter();
    let mut filled = String::with_capacity(path.len() + 32);
    let mut rest = path;
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(before);
        encode(parts.next().copied().unwrap_or_default(), &mut filled);
        rest = after.split_once('}').map_or("", |(_, after)| after);
    }
    filled.push_str(rest);
    filled
}

fn encode(text: &str, out: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_parameters_are_filled_in_order_and_encoded() {
        assert_eq!(
            fill(AGENT_STOP, &["acme", "one"]),
            "/api/v1/tenants/acme/agents/one/stop"
        );
        assert_eq!(fill(NODE, &["../x y"]), "/api/v1/nodes/..%2Fx%20y");
        assert_eq!(fill(NODES, &[]), NODES);
    }
}
