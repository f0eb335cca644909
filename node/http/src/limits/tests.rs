use axum::response::IntoResponse as _;

use super::*;

const MS: u64 = 1_000_000;

fn limits(
    operator_per_minute: Option<u32>,
    unknown_per_minute: Option<u32>,
    unknown_in_all_per_minute: Option<u32>,
    new_agents_per_hour: Option<u32>,
) -> Limits {
    Limits::new(&ApiLimits {
        user_per_minute: None,
        operator_per_minute,
        emergency_per_minute: operator_per_minute.map(|count| count / 10 + 1),
        unknown_per_minute,
        unknown_in_all_per_minute,
        new_agents_per_hour,
        messages_per_second: operator_per_minute.map(|count| count * 10),
    })
}

/// The limits of a production node.
fn production() -> Limits {
    limits(Some(100), Some(10), Some(1_000), Some(10))
}

/// The budget of an API key of the operator ann.
fn key(id: &str) -> Budget {
    Budget::new(&format!("key_{id}"), &"ann".parse().unwrap())
}

impl Limits {
    fn ordinary(&self, budget: &Budget, now_ns: u64) -> Result<(), TooSoon> {
        self.request(budget, LimitClass::Ordinary, now_ns)
    }

    fn emergency(&self, budget: &Budget, now_ns: u64) -> Result<(), TooSoon> {
        self.request(budget, LimitClass::Emergency, now_ns)
    }
}

fn from(text: &str) -> Option<IpAddr> {
    Some(text.parse().unwrap())
}

fn fields(standings: &[LimitStatus]) -> (String, String) {
    let mut headers = HeaderMap::new();
    set_headers(&mut headers, standings);
    let text = |name| {
        let value = headers.get(name);
        value.map_or_else(String::new, |value: &HeaderValue| {
            value.to_str().unwrap().to_owned()
        })
    };
    (text(RATELIMIT_POLICY), text(RATELIMIT))
}

#[test]
fn each_api_key_has_its_own_request_limit() {
    let limits = production();
    let (ann, bob) = (key("ann"), key("bob"));
    for _ in 0..100 {
        limits.ordinary(&ann, 0).unwrap();
    }
    assert!(limits.ordinary(&ann, 0).is_err());
    limits.ordinary(&bob, 0).unwrap();
    assert!(limits.ordinary(&ann, 599 * MS).is_err());
    limits.ordinary(&ann, 600 * MS).unwrap();
    assert!(limits.ordinary(&ann, 600 * MS).is_err());
}

#[test]
fn emergency_actions_have_a_reserve_when_the_limit_is_exhausted() {
    let limits = production();
    let own = key("own");
    while limits.ordinary(&own, 0).is_ok() {}
    for _ in 0..11 {
        limits.emergency(&own, 0).unwrap();
    }
    let soon = limits.emergency(&own, 0).unwrap_err();
    assert_eq!(soon.status().name, "emergency");
    // The reserve is for emergencies only, and belongs to one key.
    assert!(limits.ordinary(&own, 0).is_err());
    limits.emergency(&key("other"), 0).unwrap();
    let left = fields(&limits.left(&own, LimitClass::Emergency, 0)).1;
    assert_eq!(left, "\"operator\";r=0;t=1, \"emergency\";r=0;t=6");
}

#[test]
fn messages_and_other_requests_have_separate_limits() {
    let limits = production();
    let own = key("own");
    for _ in 0..1_000 {
        limits.request(&own, LimitClass::Message, 0).unwrap();
    }
    let soon = limits.request(&own, LimitClass::Message, 0).unwrap_err();
    assert_eq!(
        Failure::from(soon).detail(),
        "too many messages with this credential: the limit is 1000 in 1 s (api.limits.messages_per_second)"
    );
    limits
        .request(&key("other"), LimitClass::Message, 0)
        .unwrap();
    limits.request(&own, LimitClass::Message, MS).unwrap();
    let left = |kind| fields(&limits.left(&own, kind, MS)).1;
    assert_eq!(left(LimitClass::Message), "\"messages\";r=0;t=1");
    assert_eq!(left(LimitClass::Ordinary), "\"operator\";r=100");
    while limits.ordinary(&own, 0).is_ok() {}
    limits.request(&own, LimitClass::Message, 2 * MS).unwrap();
}

#[test]
fn stolen_keys_do_not_exhaust_the_limits_of_other_keys() {
    let limits = production();
    for stolen in 0..50 {
        let stolen = key(&stolen.to_string());
        while limits.emergency(&stolen, 0).is_ok() {}
    }
    let own = key("own");
    for _ in 0..100 {
        limits.ordinary(&own, 0).unwrap();
    }
}

#[test]
fn service_tokens_and_logins_share_one_request_limit() {
    let limits = production();
    let ann = "ann".parse().unwrap();
    let service = |nth: u32| Budget::new(&format!("key_own svc_{nth}"), &ann);
    for nth in 0..100 {
        limits.ordinary(&service(nth), 0).unwrap();
    }
    assert!(limits.ordinary(&service(100), 0).is_err());
    assert!(limits.ordinary(&key("own"), 0).is_err());
    let login = |nth: u32| Budget::new(&format!("jwt_{nth}"), &ann);
    for nth in 0..100 {
        limits.ordinary(&login(nth), 0).unwrap();
    }
    assert!(limits.ordinary(&login(100), 0).is_err());
    // A stolen token does not exhaust the reserve of the next login.
    while limits.emergency(&login(7), 0).is_ok() {}
    limits.emergency(&login(8), 0).unwrap();
}

#[test]
fn unauthenticated_requests_are_limited_by_address() {
    let limits = production();
    for _ in 0..10 {
        limits.unauthenticated(from("192.0.2.1"), 0).unwrap();
    }
    let soon = limits.unauthenticated(from("192.0.2.1"), 0).unwrap_err();
    assert_eq!(soon.retry_s, 6);
    assert!(limits.unauthenticated(from("::ffff:192.0.2.1"), 0).is_err());
    limits.unauthenticated(from("192.0.2.2"), 0).unwrap();
    limits.ordinary(&key("ann"), 0).unwrap();
    assert_eq!(
        limits.left(&key("ann"), LimitClass::Ordinary, 0)[0]
            .left
            .requests,
        99
    );
}

#[test]
fn addresses_of_one_ipv6_network_share_a_limit() {
    let limits = production();
    for host in 0..10 {
        limits
            .unauthenticated(from(&format!("2001:db8:0:1::{host}")), 0)
            .unwrap();
    }
    assert!(
        limits
            .unauthenticated(from("2001:db8:0:1:ffff::1"), 0)
            .is_err()
    );
    limits.unauthenticated(from("2001:db8:0:2::1"), 0).unwrap();
}

#[test]
fn requests_without_a_known_address_share_a_limit() {
    let limits = production();
    for _ in 0..10 {
        limits.unauthenticated(None, 0).unwrap();
    }
    assert!(limits.unauthenticated(None, 0).is_err());
}

#[test]
fn all_unauthenticated_requests_share_a_second_limit() {
    let limits = production();
    let address = |nth: u32| Some(IpAddr::V4(Ipv4Addr::from_bits(nth)));
    for nth in 0..1_000 {
        limits.unauthenticated(address(nth), 0).unwrap();
    }
    let soon = limits.unauthenticated(address(5_000), 0).unwrap_err();
    assert_eq!(soon.status().name, "unknown-in-all");
    limits.ordinary(&key("ann"), 0).unwrap();
    // Requests that their own address limit refuses do not use the shared limit.
    let limits = self::limits(None, Some(1), Some(3), None);
    for _ in 0..50 {
        let _refused = limits.unauthenticated(address(1), 0);
    }
    limits.unauthenticated(address(2), 0).unwrap();
    limits.unauthenticated(address(3), 0).unwrap();
    assert!(limits.unauthenticated(address(4), 0).is_err());
}

#[test]
fn a_full_limit_table_refuses_only_unauthenticated_requests() {
    let unknown = Limit::new("unknown", "too many", "unknown_per_minute", Some(5), 60, 2).unwrap();
    let known = Limit::new(
        "operator",
        "too many",
        "operator_per_minute",
        Some(5),
        60,
        2,
    )
    .unwrap();
    for key in 0..2 {
        unknown.unauthenticated(key, 0).unwrap();
        known.known(key, 0).unwrap();
    }
    let soon = unknown.unauthenticated(2, 0).unwrap_err();
    assert_eq!(soon.retry_s, FULL_RETRY_S);
    known.known(2, 0).unwrap();
    unknown.unauthenticated(1, 0).unwrap();
}

#[test]
fn new_agents_are_limited_per_hour() {
    let limits = production();
    let ann = key("ann");
    for _ in 0..10 {
        limits.new_agent(&ann, 0).unwrap();
    }
    assert_eq!(limits.new_agent(&ann, 0).unwrap_err().retry_s, 360);
    limits.ordinary(&ann, 0).unwrap();
    limits.new_agent(&ann, 360_000 * MS).unwrap();
    assert!(limits.new_agent(&ann, 360_000 * MS).is_err());
}

#[test]
fn disabled_limits_refuse_nothing_and_send_no_headers() {
    let limits = limits(None, None, None, None);
    let ann = key("ann");
    for _ in 0..5_000 {
        limits.ordinary(&ann, 0).unwrap();
        limits.new_agent(&ann, 0).unwrap();
        assert!(limits.unauthenticated(None, 0).unwrap().is_empty());
    }
    assert!(limits.left(&ann, LimitClass::Deployment, 0).is_empty());
    assert_eq!(fields(&[]), (String::new(), String::new()));
}

#[test]
fn responses_report_limits_and_remaining_requests() {
    let limits = production();
    let ann = key("ann");
    limits.ordinary(&ann, 0).unwrap();
    limits.new_agent(&ann, 0).unwrap();
    assert_eq!(
        fields(&limits.left(&ann, LimitClass::Ordinary, 0)),
        (
            "\"operator\";q=100;w=60".into(),
            "\"operator\";r=99;t=1".into()
        )
    );
    assert_eq!(
        fields(&limits.left(&ann, LimitClass::Deployment, 0)),
        (
            "\"operator\";q=100;w=60, \"new-agents\";q=10;w=3600".into(),
            "\"operator\";r=99;t=1, \"new-agents\";r=9;t=360".into()
        )
    );
    assert_eq!(
        fields(&limits.unauthenticated(None, 0).unwrap()).1,
        "\"unknown\";r=9;t=6, \"unknown-in-all\";r=999;t=1"
    );
    assert_eq!(
        fields(&limits.left(&key("bob"), LimitClass::Ordinary, 0)).1,
        "\"operator\";r=100"
    );
}

#[test]
fn a_rate_limited_request_gets_a_429_and_a_retry_time() {
    let limits = limits(Some(1), None, None, None);
    limits.ordinary(&key("ann"), 0).unwrap();
    let soon = limits.ordinary(&key("ann"), 0).unwrap_err();
    assert_eq!(fields(&[soon.status()]).1, "\"operator\";r=0;t=60");
    let failure = Failure::from(soon);
    assert_eq!(failure.code(), codes::BUSY);
    assert_eq!(failure.into_response().status(), 429);
}

#[test]
fn the_default_limit_permits_a_restore_but_not_a_flood_of_agents() {
    let environment = |name: &str| match name {
        "CAXTON_NODE_MODE" => Some("production".to_owned()),
        "HOME" => Some("/nowhere".to_owned()),
        _ => None,
    };
    let loaded = caxton_config::load(&caxton_config::Flags::default(), &environment).unwrap();
    let limits = Limits::new(&loaded.config.api.limits);
    let key = key("restore");
    for _ in 0..200 {
        limits.new_agent(&key, 0).unwrap();
    }
    let flood = (0..100_000).filter(|_| limits.new_agent(&key, 0).is_ok());
    assert_eq!(flood.count(), 800);
}

#[test]
fn pages_of_the_console_have_a_limit_of_their_own() {
    let (limits, ann) = (production(), key("a"));
    for _ in 0..1_000 {
        limits.request(&ann, LimitClass::Page, 0).unwrap();
    }
    assert!(limits.request(&ann, LimitClass::Page, 0).is_err());
    limits.ordinary(&ann, 0).unwrap();
}
