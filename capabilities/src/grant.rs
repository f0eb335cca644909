//! A grant: an action over a pattern of resources. Tokens contain grants; a request asks for a [`Right`].
//!
//! [`Grant::covers`] compares the two, [`Grant::includes`] two grants. Both are exact: a grant includes another
//! when it covers every right that the other covers.

use std::{fmt, str::FromStr, sync::Arc};

use crate::{
    id::{Address, Name, ParseNameError, TenantId},
    right::{Action, ParseRightError, Resource, Right, ThingName},
    url::UrlPattern,
};

/// A pattern of resources. [`ParseRightError::Pattern`] lists the forms.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Pattern {
    /// `*`: every resource.
    Everything,
    /// `cluster`: the cluster as a whole, without its nodes.
    Cluster,
    /// `node`: the node that handles the request.
    Node,
    /// `operator:name`: a waiting request of that operator.
    Operator(Name),
    /// `tenant/*`: the tenant, its agents and its things.
    Tenant(TenantId),
    /// `tenant/agent`: that agent and its entities. `tenant/agent/ID`: only that entity; a `*` in the id is no wildcard.
    Agent(Address),
    /// `tenant#thing`: only that key, secret or tool.
    Thing(TenantId, ThingName),
    /// `tenant#prefix*`: each key, secret or tool whose name starts with these bytes. `orders*` also matches
    /// `orders-of-others`: end a prefix with the separator of the names.
    Things(TenantId, Prefix),
    /// `[METHODS ]URL`: HTTP requests. Only a [`Grant`] of the action `http` is parsed with it.
    Urls(UrlPattern),
}

/// A prefix of names of keys, secrets and tools; the empty one matches all.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Prefix(Arc<str>);

impl Prefix {
    /// The text, without the `*`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Prefix {
    type Err = ParseRightError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if ThingName::may_begin(text) {
            Ok(Self(text.into()))
        } else {
            Err(ParseRightError::Thing)
        }
    }
}

impl Pattern {
    /// Whether the pattern matches `resource`.
    #[must_use]
    pub fn covers(&self, resource: &Resource) -> bool {
        match (self, resource) {
            (Self::Everything, _)
            | (Self::Cluster, Resource::Cluster)
            | (Self::Node, Resource::Node) => true,
            (Self::Operator(mine), Resource::Operator(name)) => mine == name,
            (Self::Tenant(mine), _) => resource.tenant() == Some(mine),
            (Self::Agent(mine), Resource::Agent(address)) => mine.covers(address),
            (Self::Thing(mine, name), Resource::Thing(tenant, asked)) => {
                mine == tenant && name == asked
            }
            (Self::Things(mine, prefix), Resource::Thing(tenant, asked)) => {
                mine == tenant && asked.as_str().starts_with(prefix.as_str())
            }
            (Self::Urls(mine), Resource::Url(target)) => mine.covers(target),
            _ => false,
        }
    }

    /// Whether the pattern covers every resource that `other` covers.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Everything, _) => true,
            (Self::Tenant(mine), _) => other.tenant() == Some(mine),
            (Self::Things(mine, prefix), Self::Thing(tenant, name)) => {
                mine == tenant && name.as_str().starts_with(prefix.as_str())
            }
            (Self::Things(mine, prefix), Self::Things(tenant, longer)) => {
                mine == tenant && longer.as_str().starts_with(prefix.as_str())
            }
            (Self::Agent(mine), Self::Agent(address)) => mine.covers(address),
            (Self::Urls(mine), Self::Urls(urls)) => mine.includes(urls),
            _ => self == other,
        }
    }

    fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Tenant(tenant) | Self::Thing(tenant, _) | Self::Things(tenant, _) => Some(tenant),
            Self::Agent(address) => Some(&address.tenant),
            Self::Everything | Self::Cluster | Self::Node | Self::Operator(_) | Self::Urls(_) => {
                None
            }
        }
    }
}

impl FromStr for Pattern {
    type Err = ParseRightError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = |_| ParseRightError::Pattern;
        match text {
            "*" => return Ok(Self::Everything),
            "cluster" => return Ok(Self::Cluster),
            "node" => return Ok(Self::Node),
            _ => {}
        }
        // The first separator decides: the name of a thing can contain `/`, and the id of an entity `#`.
        if let Some((tenant, name)) = text.split_once('#')
            && !tenant.contains('/')
        {
            let tenant = tenant.parse().map_err(bad)?;
            return match name.strip_suffix('*') {
                Some(prefix) => prefix.parse().map(|prefix| Self::Things(tenant, prefix)),
                None => name.parse().map(|name| Self::Thing(tenant, name)),
            };
        }
        if let Some(name) = text.strip_prefix("operator:") {
            return name.parse().map(Self::Operator).map_err(bad);
        }
        if let Some((tenant, "*")) = text.split_once('/') {
            return tenant.parse().map(Self::Tenant).map_err(bad);
        }
        match Address::parse_actor(text) {
            Err(
                ParseNameError::EntityLength(_)
                | ParseNameError::EntityCharacter
                | ParseNameError::EntityWildcard,
            ) => Err(ParseRightError::Entity),
            parsed => parsed.map(Self::Agent).map_err(bad),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everything => f.write_str("*"),
            Self::Cluster => f.write_str("cluster"),
            Self::Node => f.write_str("node"),
            Self::Operator(name) => write!(f, "operator:{name}"),
            Self::Tenant(tenant) => write!(f, "{tenant}/*"),
            Self::Agent(address) => address.fmt(f),
            Self::Thing(tenant, name) => write!(f, "{tenant}#{name}"),
            Self::Things(tenant, prefix) => write!(f, "{tenant}#{}*", prefix.as_str()),
            Self::Urls(urls) => urls.fmt(f),
        }
    }
}

/// An action over a pattern, such as `send acme/*`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Grant {
    /// The action.
    pub action: Action,
    /// The resources.
    pub over: Pattern,
}

impl Grant {
    /// A grant of `action` over `over`.
    #[must_use]
    pub const fn new(action: Action, over: Pattern) -> Self {
        Self { action, over }
    }

    /// Whether the grant covers `right`.
    #[must_use]
    pub fn covers(&self, right: &Right) -> bool {
        self.action == right.action && self.over.covers(&right.resource)
    }

    /// Whether the grant covers everything that `other` covers.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.action == other.action && self.over.includes(&other.over)
    }
}

impl FromStr for Grant {
    type Err = ParseRightError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (action, over) = text.split_once(' ').ok_or(ParseRightError::Right)?;
        match action.parse()? {
            Action::Http if over != "*" => {
                Ok(Self::new(Action::Http, Pattern::Urls(over.parse()?)))
            }
            action => match (action, over.parse()?) {
                // `tool acme/files/read` is a misspelt `tool acme#files/read`, and would grant nothing.
                (
                    Action::Tool | Action::Model | Action::Secret | Action::Database,
                    Pattern::Agent(address),
                ) if address.entity.is_some() => Err(ParseRightError::Pattern),
                (_, over) => Ok(Self::new(action, over)),
            },
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.action.as_str(), self.over)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> Pattern {
        text.parse().unwrap()
    }

    #[test]
    fn pattern_round_trips() {
        for text in [
            "*",
            "cluster",
            "node",
            "operator:ann",
            "acme/*",
            "acme/billing",
            "acme#orders/1",
            "acme#orders/*",
            "acme#*",
            "operator/node",
            "operator#x",
            "acme#a/b/c",
        ] {
            assert_eq!(pattern(text).to_string(), text);
        }
        for text in [
            "",
            "acme",
            "*/*",
            "acme/b*",
            "acme/x/y",
            "acme#",
            "acme#a*b",
            "acme#a b",
            "#x",
            "operator:",
            "acme/**",
            "acme#é",
        ] {
            assert!(text.parse::<Pattern>().is_err(), "{text}");
        }
    }

    #[test]
    fn grant_is_an_action_a_space_and_a_pattern() {
        let grant: Grant = "send acme/*".parse().unwrap();
        assert_eq!(grant.to_string(), "send acme/*");
        for text in ["send", "send  acme/*", "fly acme/*", "send acme", " acme/*"] {
            assert!(text.parse::<Grant>().is_err(), "{text}");
        }
    }

    #[test]
    fn pattern_includes_exactly_what_it_covers() {
        // Each row: a pattern, what it includes, what it does not.
        let rows: [(&str, &[&str], &[&str]); 7] = [
            ("*", &["*", "cluster", "acme/*", "acme#*"], &[]),
            (
                "acme/*",
                &["acme/*", "acme/billing", "acme#*", "acme#a"],
                &["*", "other/*", "node", "other#a", "acme-2/x-1"],
            ),
            (
                "acme/billing",
                &["acme/billing", "acme/billing/ann"],
                &["acme/*", "acme/other", "acme/other/ann"],
            ),
            (
                "acme/chat/ann",
                &["acme/chat/ann"],
                &[
                    "acme/chat",
                    "acme/chat/anna",
                    "acme/chat/ann/1",
                    "other/chat/ann",
                ],
            ),
            (
                "acme#a*",
                &["acme#a*", "acme#ab*", "acme#a", "acme#ab"],
                &["acme#*", "acme#b", "other#a"],
            ),
            ("acme#a", &["acme#a"], &["acme#a*", "acme#ab"]),
            ("cluster", &["cluster"], &["node", "*"]),
        ];
        for (one, inside, outside) in rows {
            for other in inside {
                assert!(pattern(one).includes(&pattern(other)), "{one} {other}");
            }
            for other in outside {
                assert!(!pattern(one).includes(&pattern(other)), "{one} {other}");
            }
        }
    }

    #[test]
    fn grant_covers_only_its_action() {
        let grant: Grant = "read *".parse().unwrap();
        assert!(grant.covers(&Right::new(Action::Read, Resource::Node)));
        assert!(!grant.covers(&Right::new(Action::Operate, Resource::Node)));
    }

    #[test]
    fn id_of_an_entity_is_literal_text_in_rights_and_scopes() {
        let send = |to: &str| Right::send(&to.parse().unwrap());
        for id in [
            "a#b",
            "a#*",
            "a/*",
            "a*",
            "/*",
            "a  b",
            "operator:ann",
            "é@x",
        ] {
            let text = format!("send acme/chat/{id}");
            let grant: Grant = text.parse().unwrap();
            assert_eq!(grant.to_string(), text);
            assert_eq!(text.parse::<crate::Scope>().unwrap().pattern(), &grant.over);
            assert_eq!(crate::expand_right(&text, &"acme".parse().unwrap()), text);
            assert!(grant.covers(&send(&format!("acme/chat/{id}"))), "{id}");
            for other in ["acme/chat", "acme/chat/a", "acme/chat/a/b"] {
                assert!(!grant.covers(&send(other)), "{id} {other}");
            }
        }
        for text in ["send acme/chat/*", "send acme/chat/", "send acme/chat/a "] {
            assert_eq!(text.parse::<Grant>(), Err(ParseRightError::Entity));
        }
        assert!("tool acme/files/read".parse::<Grant>().is_err());
    }
}
