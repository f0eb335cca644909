//! The names that the text of a policy contains. Pure.
//!
//! Only the strings of the text are read, because parsing a thousand rules takes a second. A string without a type, as in
//! `resource.name == "billing"`, counts as a name of every kind. A pattern such as `like "billing-*"` names nothing.

use std::{collections::BTreeSet, fmt};

use caxton_capabilities::{Address, ExternalKind, Name, TenantId};

/// Something that a policy can name.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named<'a> {
    Tenant(&'a TenantId),
    Agent(&'a Address),
    External(ExternalKind, &'a Address),
    /// The operator as which a webhook sends.
    HookSender(&'a Name),
    ApiKey(&'a Name),
}

/// The kind and the name, for errors. Rows store this text too, so it must not change.
impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(name) => write!(f, "tenant `{name}`"),
            Self::Agent(name) => write!(f, "agent `{name}`"),
            Self::External(kind, name) => write!(f, "{kind} `{name}`"),
            Self::HookSender(name) => write!(f, "sender `{name}`"),
            Self::ApiKey(name) => write!(f, "key `{name}`"),
        }
    }
}

/// The strings of a policy, each with the entity type before it, which is empty for a plain string.
pub(super) struct Mentions<'a>(BTreeSet<(&'a str, &'a str)>);

impl<'a> Mentions<'a> {
    /// Comments and annotations are left out.
    pub(super) fn of(text: &'a str) -> Self {
        let (mut strings, mut rest) = (BTreeSet::new(), text);
        while let Some(start) = rest.find(['"', '/']) {
            let (code, after) = rest.split_at(start);
            if let Some(comment) = after.strip_prefix("//") {
                rest = comment.split_once('\n').map_or("", |(_, next)| next);
            } else if let Some(quoted) = after.strip_prefix('"') {
                let string;
                (string, rest) = split_string(quoted);
                if !is_annotation(code) {
                    strings.insert((string, entity_type(code)));
                }
            } else {
                rest = after.strip_prefix('/').unwrap_or_default();
            }
        }
        Self(strings)
    }

    pub(super) fn contains(&self, named: Named<'_>) -> bool {
        match named {
            Named::Tenant(tenant) => {
                let (prefix, team) = (format!("{tenant}/"), format!("@{tenant}"));
                self.has("Tenant", tenant.as_str())
                    || (self.0.iter())
                        .any(|(string, _)| string.starts_with(&prefix) || string.ends_with(&team))
            }
            Named::Agent(agent) => self.has_in("Agent", agent) || self.has_in("Deployment", agent),
            Named::External(kind, name) => self.has_in(kind.as_str(), name),
            Named::HookSender(name) => self.has("Operator", name.as_str()),
            Named::ApiKey(name) => self.has("ApiKey", name.as_str()),
        }
    }

    fn has(&self, of_type: &str, name: &str) -> bool {
        self.0.contains(&(name, of_type)) || self.0.contains(&(name, ""))
    }

    /// Also finds a part of the resource, such as one tool of a server.
    fn has_in(&self, of_type: &str, address: &Address) -> bool {
        let whole = address.to_string();
        let is_within = |string: &str, name: &str| {
            let rest = string.strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.0.iter().any(|&(string, found)| {
            if found.is_empty() {
                is_within(string, &whole) || is_within(string, address.agent.as_str())
            } else {
                found.eq_ignore_ascii_case(of_type) && is_within(string, &whole)
            }
        })
    }
}

/// Splits the text behind an opening quote at the closing one.
fn split_string(quoted: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let is_end = |character| {
        let is_end = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    };
    quoted.split_once(is_end).unwrap_or((quoted, ""))
}

fn without_last_word(code: &str) -> &str {
    code.trim_end_matches(|character: char| character.is_ascii_alphanumeric() || character == '_')
}

/// Whether the code before a string ends with `@name(`.
fn is_annotation(code: &str) -> bool {
    let call = code.trim_end().strip_suffix('(');
    call.is_some_and(|call| without_last_word(call.trim_end()).ends_with('@'))
}

/// `Agent` for code that ends with `Agent::`.
fn entity_type(code: &str) -> &str {
    let path = code.trim_end().strip_suffix("::").unwrap_or_default();
    let path = path.trim_end();
    path.strip_prefix(without_last_word(path))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_is_named_by_its_entity_or_by_a_plain_string() {
        let agent = "acme/pay".parse().unwrap();
        for (text, is_named) in [
            (r#"resource == Agent::"acme/pay""#, true),
            (r#"resource == Deployment :: "acme/pay""#, true),
            (r#"resource.name == "pay""#, true),
            (
                r#"context.x == "\"//" && resource == Agent::"acme/pay""#,
                true,
            ),
            (r#"resource == Agent::"acme/payroll""#, false),
            (r#"resource == Secret::"acme/pay""#, false),
            (r#"resource.name like "pay*""#, false),
            (r#"@id("pay") permit (principal, action, resource);"#, false),
            ("// not Agent::\"acme/pay\"\npermit", false),
            (r#"an unfinished "string \"#, false),
        ] {
            let found = Mentions::of(text).contains(Named::Agent(&agent));
            assert_eq!(found, is_named, "{text}");
        }
    }

    #[test]
    fn tenant_is_also_named_by_its_resources_and_teams() {
        let tenant = "acme".parse().unwrap();
        for (text, is_named) in [
            (r#"Tenant::"acme""#, true),
            (r#"Model::"acme/large""#, true),
            (r#"Group::"web@acme""#, true),
            (r#"Agent::"acme-two/pay""#, false),
            (r#"Operator::"acme""#, false),
        ] {
            let found = Mentions::of(text).contains(Named::Tenant(&tenant));
            assert_eq!(found, is_named, "{text}");
        }
    }
}
