//! Rate limits: which request uses which limit, and the response headers about them.
//!
//! An authenticated request uses the budget of its credential, so a stolen key cannot exhaust the budget of another
//! one. An emergency action also has a reserve of its own, and messages use only a limit of their own ([`LimitClass`]). A
//! request that fails authentication uses the budget of its address, and one that all such requests share, so it cannot
//! exhaust the budget of an operator. Health probes have no limit. Pure: time is an argument, in nanoseconds that never
//! go back.
//!
//! Responses carry `RateLimit-Policy` and `RateLimit` as in draft-ietf-httpapi-ratelimit-headers-10, except after a
//! timeout or an internal error.

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use caxton_actors::rates::{Left, Quota, Rates, Refused};
use caxton_api::{codes, operations::LimitClass};
use caxton_capabilities::{Address, Name};
use caxton_config::ApiLimits;

use super::{extract::Caller, problem::Failure};

const RATELIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
const RATELIMIT: HeaderName = HeaderName::from_static("ratelimit");
/// Most credentials with a counter: twice the API keys that a cluster can have, some 1 MiB.
const CREDENTIALS_MAX: usize = 8_192;
/// Prefix of the identifier of a JSON Web Token in logs.
const LOGIN: &str = "jwt_";
/// Most addresses, and most end users, with a counter: some 4 MiB.
const SOURCES_MAX: usize = 65_536;
const MINUTE_S: u32 = 60;
const HOUR_S: u32 = 3_600;
/// Retry time for an unauthenticated request while the table of addresses is full, in seconds.
const FULL_RETRY_S: u64 = 6;

/// The address or network that an unauthenticated request is counted for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Source {
    V4(Ipv4Addr),
    /// The first 64 bits: the holder of the network can choose the rest (RFC 4291, section 2.5.1).
    V6(u64),
    /// A trusted proxy did not report the address.
    Unknown,
}

impl Source {
    pub(super) fn of(address: Option<IpAddr>) -> Self {
        match address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => Self::V4(address),
            Some(IpAddr::V6(address)) => {
                let network = address.to_bits() >> 64;
                Self::V6(u64::try_from(network).unwrap_or(u64::MAX))
            }
            None => Self::Unknown,
        }
    }
}

/// Whose limits an authenticated request uses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Budget {
    ordinary: Arc<str>,
    emergency: Arc<str>,
}

impl Budget {
    /// The budget of the credential that `caller` presented.
    pub(super) fn of(caller: &Caller) -> Self {
        Self::new(&caller.credential, &caller.key_owner.operator)
    }

    /// The budget that the URLs of all promises of an agent and its entities share.
    pub(super) fn of_promises(agent: &Address) -> Self {
        let key: Arc<str> = format!("promises:{}", agent.without_entity()).into();
        Self {
            ordinary: Arc::clone(&key),
            emergency: key,
        }
    }

    /// A service token shares the budget of the credential that it was obtained with: anyone can obtain more of them.
    ///
    /// An issuer also gives an operator as many JSON Web Tokens as they request, so these share one budget for ordinary
    /// requests. SECURITY: not the reserve for emergencies, or a stolen token could exhaust that of the next login.
    fn new(credential: &str, operator: &Name) -> Self {
        let first: Arc<str> = credential.split(' ').next().unwrap_or_default().into();
        let ordinary = if first.starts_with(LOGIN) {
            format!("{LOGIN}{operator}").into()
        } else {
            Arc::clone(&first)
        };
        Self {
            ordinary,
            emergency: first,
        }
    }
}

/// The state of one limit, for the response headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LimitStatus {
    name: &'static str,
    quota: Quota,
    left: Left,
}

/// A request that exceeds a limit, with the state of that limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TooSoon {
    /// The text for the client.
    what: &'static str,
    setting: &'static str,
    status: LimitStatus,
    retry_s: u64,
}

impl TooSoon {
    /// The state of the exceeded limit.
    pub(super) const fn status(&self) -> LimitStatus {
        self.status
    }
}

impl From<TooSoon> for Failure {
    fn from(soon: TooSoon) -> Self {
        let Quota { count, window_s } = soon.status.quota;
        let TooSoon { what, setting, .. } = soon;
        let detail = format!("{what}: the limit is {count} in {window_s} s (api.limits.{setting})");
        Self::new(codes::BUSY, detail).retry_after(soon.retry_s)
    }
}

/// A limit with a name.
#[derive(Debug)]
struct Limit<K> {
    name: &'static str,
    /// The text for a client that exceeds the limit.
    what: &'static str,
    /// The setting below `api.limits`.
    setting: &'static str,
    quota: Quota,
    rates: Rates<K>,
}

impl<K: Eq + std::hash::Hash> Limit<K> {
    fn new(
        name: &'static str,
        what: &'static str,
        setting: &'static str,
        count: Option<u32>,
        window_s: u32,
        keys_max: usize,
    ) -> Option<Self> {
        let count = count?;
        Some(Self {
            name,
            what,
            setting,
            quota: Quota { count, window_s },
            rates: Rates::new(keys_max),
        })
    }

    fn status(&self, left: Left) -> LimitStatus {
        let (name, quota) = (self.name, self.quota);
        LimitStatus { name, quota, left }
    }

    fn look(&self, key: &K, now_ns: u64) -> LimitStatus {
        self.status(self.rates.look(key, self.quota, now_ns))
    }

    fn too_soon(&self, left: Left) -> TooSoon {
        TooSoon {
            what: self.what,
            setting: self.setting,
            status: self.status(left),
            retry_s: left.more_in_s.unwrap_or(FULL_RETRY_S).max(1),
        }
    }

    /// Counts an authenticated request. If the table is full, the request passes: operators must not be locked out by
    /// many others.
    fn known(&self, key: K, now_ns: u64) -> Result<(), TooSoon> {
        match self.rates.take(key, self.quota, now_ns) {
            Ok(_) | Err(Refused::Full) => Ok(()),
            Err(Refused::Spent(left)) => Err(self.too_soon(left)),
        }
    }

    /// Counts an unauthenticated request. If the table is full, the request is refused.
    fn unauthenticated(&self, key: K, now_ns: u64) -> Result<LimitStatus, TooSoon> {
        let none = Left {
            requests: 0,
            more_in_s: None,
        };
        match self.rates.take(key, self.quota, now_ns) {
            Ok(left) => Ok(self.status(left)),
            Err(Refused::Spent(left)) => Err(self.too_soon(left)),
            Err(Refused::Full) => Err(self.too_soon(none)),
        }
    }
}

/// The limits of the management API.
#[derive(Debug)]
pub(super) struct Limits {
    config: ApiLimits,
    operators: Option<Limit<Arc<str>>>,
    pages: Option<Limit<Arc<str>>>,
    emergencies: Option<Limit<Arc<str>>>,
    new_agents: Option<Limit<Arc<str>>>,
    messages: Option<Limit<Arc<str>>>,
    users: Option<Limit<Arc<str>>>,
    sources: Option<Limit<Source>>,
    unauthenticated: Option<Limit<()>>,
}

impl Limits {
    /// Limits as configured, with all counters at zero.
    pub(super) fn new(config: &ApiLimits) -> Self {
        Self {
            config: *config,
            operators: Limit::new(
                "operator",
                "too many requests with this credential",
                "operator_per_minute",
                config.operator_per_minute,
                MINUTE_S,
                CREDENTIALS_MAX,
            ),
            pages: Limit::new(
                "console",
                "too many pages of the console with this credential, which may read ten times as often as other clients",
                "operator_per_minute",
                config
                    .operator_per_minute
                    .map(|count| count.saturating_mul(10)),
                MINUTE_S,
                CREDENTIALS_MAX,
            ),
            emergencies: Limit::new(
                "emergency",
                "too many requests with this credential, the reserve for emergencies included",
                "emergency_per_minute",
                config.emergency_per_minute,
                MINUTE_S,
                CREDENTIALS_MAX,
            ),
            new_agents: Limit::new(
                "new-agents",
                "too many new agents with this credential",
                "new_agents_per_hour",
                config.new_agents_per_hour,
                HOUR_S,
                CREDENTIALS_MAX,
            ),
            messages: Limit::new(
                "messages",
                "too many messages with this credential",
                "messages_per_second",
                config.messages_per_second,
                1,
                CREDENTIALS_MAX,
            ),
            users: Limit::new(
                "user",
                "too many requests of this user",
                "user_per_minute",
                config.user_per_minute,
                MINUTE_S,
                SOURCES_MAX,
            ),
            sources: Limit::new(
                "unknown",
                "too many unauthenticated requests from this address",
                "unknown_per_minute",
                config.unknown_per_minute,
                MINUTE_S,
                SOURCES_MAX,
            ),
            unauthenticated: Limit::new(
                "unknown-in-all",
                "too many unauthenticated requests to this node",
                "unknown_in_all_per_minute",
                config.unknown_in_all_per_minute,
                MINUTE_S,
                1,
            ),
        }
    }

    /// The configuration of these limits.
    pub(super) const fn config(&self) -> &ApiLimits {
        &self.config
    }

    /// Counts an authenticated request. An emergency action that finds the ordinary budget exhausted uses the reserve; a
    /// message uses only the limit of messages.
    pub(super) fn request(
        &self,
        budget: &Budget,
        kind: LimitClass,
        now_ns: u64,
    ) -> Result<(), TooSoon> {
        let known = |limit: &Option<Limit<Arc<str>>>, key: &Arc<str>| {
            let limit = limit.as_ref();
            limit.map_or(Ok(()), |limit| limit.known(Arc::clone(key), now_ns))
        };
        if kind == LimitClass::Message {
            return known(&self.messages, &budget.ordinary);
        }
        if kind == LimitClass::User {
            return known(&self.users, &budget.ordinary);
        }
        if kind == LimitClass::Page {
            return known(&self.pages, &budget.ordinary);
        }
        let ordinary = known(&self.operators, &budget.ordinary);
        match (ordinary, kind) {
            (Err(_exhausted), LimitClass::Emergency) => known(&self.emergencies, &budget.emergency),
            (ordinary, _) => ordinary,
        }
    }

    /// Counts an agent that is about to be created.
    pub(super) fn new_agent(&self, budget: &Budget, now_ns: u64) -> Result<(), TooSoon> {
        let limit = self.new_agents.as_ref();
        limit.map_or(Ok(()), |limit| {
            limit.known(Arc::clone(&budget.ordinary), now_ns)
        })
    }

    /// What a credential has left of the limits that a request of this kind uses.
    pub(super) fn left(&self, budget: &Budget, kind: LimitClass, now_ns: u64) -> Vec<LimitStatus> {
        let (first, more, key) = match kind {
            LimitClass::Ordinary => (&self.operators, None, &budget.ordinary),
            LimitClass::Deployment => (&self.operators, self.new_agents.as_ref(), &budget.ordinary),
            LimitClass::Emergency => (
                &self.operators,
                self.emergencies.as_ref(),
                &budget.emergency,
            ),
            LimitClass::User => (&self.users, None, &budget.ordinary),
            LimitClass::Page => (&self.pages, None, &budget.ordinary),
            LimitClass::Message => (&self.messages, None, &budget.ordinary),
        };
        let first = first.as_ref();
        let first = first.map(|limit| limit.look(&budget.ordinary, now_ns));
        let more = more.map(|limit| limit.look(key, now_ns));
        first.into_iter().chain(more).collect()
    }

    /// Counts an unauthenticated request.
    pub(super) fn unauthenticated(
        &self,
        address: Option<IpAddr>,
        now_ns: u64,
    ) -> Result<Vec<LimitStatus>, TooSoon> {
        let source = Source::of(address);
        let own = (self.sources.as_ref()).map(|limit| limit.unauthenticated(source, now_ns));
        let own = own.transpose()?;
        // A request that its own address limit refuses does not use the shared limit.
        let all = (self.unauthenticated.as_ref()).map(|limit| limit.unauthenticated((), now_ns));
        let all = all.transpose()?;
        Ok(own.into_iter().chain(all).collect())
    }
}

/// Writes the response headers: lists of items (RFC 9651, section 3.1).
pub(super) fn set_headers(headers: &mut HeaderMap, statuses: &[LimitStatus]) {
    let (mut policy, mut limit) = (String::new(), String::new());
    for LimitStatus { name, quota, left } in statuses {
        let comma = if policy.is_empty() { "" } else { ", " };
        let Quota { count, window_s } = quota;
        // Writing to a string does not fail.
        let _written = write!(policy, "{comma}\"{name}\";q={count};w={window_s}");
        let _written = write!(limit, "{comma}\"{name}\";r={}", left.requests);
        if let Some(seconds) = left.more_in_s {
            let _written = write!(limit, ";t={seconds}");
        }
    }
    for (name, value) in [(RATELIMIT_POLICY, policy), (RATELIMIT, limit)] {
        if let (false, Ok(value)) = (value.is_empty(), HeaderValue::try_from(value)) {
            headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests;
