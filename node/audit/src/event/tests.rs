//! The one form of an event.

use super::*;

fn event() -> Event {
    let mut event = Event::new(
        Timestamp::from_millis(1_790_000_000_123),
        EventType::AuthorizationDeny,
        "spiffe://caxton.test/operator/ada",
        "agent.stop",
        "acme/billing",
    )
    .ended(Ending::Denied, "no rule allows it");
    event.context.node = Some(Text::escape("node-1"));
    event
}

const LINE: &str = r#"{"timestamp":"2026-09-21T14:13:20.123Z","event_type":"authorization.deny","severity":"info","actor":"spiffe://caxton.test/operator/ada","action":"agent.stop","resource":"acme/billing","outcome":{"result":"denied","reason":"no rule allows it"},"context":{"node":"node-1"}}"#;

#[test]
fn each_event_has_exactly_one_line() {
    assert_eq!(event().to_line(), LINE);
    assert_eq!(Event::from_line(LINE.as_bytes()).unwrap(), event());
}

#[test]
fn non_canonical_lines_are_rejected() {
    let others = [
        LINE.replace(":\"info\"", ": \"info\""),
        LINE.replace("node-1", "node\\u002d1"),
        LINE.replace(".123Z", ".123000Z"),
        LINE.replace(".123Z", ".123+00:00"),
        LINE.replace("\"severity\":\"info\",", "")
            .replace("\"actor\"", "\"severity\":\"info\",\"actor\"")
            .replace("\"event_type\":\"authorization.deny\",", ""),
        format!("{LINE} "),
        format!("{LINE}\n"),
    ];
    for other in others {
        assert!(Event::from_line(other.as_bytes()).is_err(), "{other}");
    }
}

#[test]
fn unknown_duplicate_missing_and_oversized_fields_are_rejected() {
    let long = "a".repeat(ACTION_BYTES_MAX + 1);
    let others = [
        LINE.replace("{\"node\"", "{\"mood\":\"good\",\"node\""),
        LINE.replace("\"severity\"", "\"extra\":1,\"severity\""),
        LINE.replace("\"reason\"", "\"because\":\"\",\"reason\""),
        LINE.replace(
            "\"severity\":\"info\"",
            "\"severity\":\"info\",\"severity\":\"info\"",
        ),
        LINE.replace("\"severity\":\"info\",", ""),
        LINE.replace("authorization.deny", "authorization.maybe"),
        LINE.replace("agent.stop", &long),
        LINE.replace("agent.stop", "agent\\u001b"),
    ];
    for other in others {
        assert!(
            matches!(
                Event::from_line(other.as_bytes()),
                Err(ReadEventError::Malformed(_))
            ),
            "{other}"
        );
    }
}

#[test]
fn largest_event_fits_into_a_line() {
    let quotes = |n: usize| "\"".repeat(n);
    let mut event = Event::new(
        Timestamp::from_millis(i64::MAX),
        EventType::PrivilegeEscalation,
        &quotes(ACTOR_BYTES_MAX),
        &quotes(ACTION_BYTES_MAX),
        &quotes(RESOURCE_BYTES_MAX),
    )
    .ended(Ending::Failure, &quotes(REASON_BYTES_MAX));
    event.severity = Severity::Critical;
    event.context = Context {
        node: Some(Text::escape(&quotes(NAME_BYTES_MAX))),
        address: Some(Text::escape(&quotes(NAME_BYTES_MAX))),
        credential_id: Some(Text::escape(&quotes(NAME_BYTES_MAX))),
        trace_id: Some(Text::escape(&quotes(ID_BYTES_MAX))),
        tenant: Some(Text::escape(&quotes(ID_BYTES_MAX))),
        rule: Some(Text::escape(&quotes(RULE_BYTES_MAX))),
        user_agent: Some(Text::escape(&quotes(USER_AGENT_BYTES_MAX))),
        certificate_fingerprint: Some(Text::escape(&quotes(ID_BYTES_MAX))),
        chain: vec![Text::escape(&quotes(ACTOR_BYTES_MAX)); CHAIN_MAX]
            .try_into()
            .unwrap(),
        request: Some(Text::escape(&quotes(ACTION_BYTES_MAX))),
    };
    let rights = vec![quotes(1); DETAILS_BYTES_MAX];
    event.details = Some(Details::new(1, "", &rights, &[].into()).into());
    let line = event.to_line();
    assert!(
        line.len() > 12_000 && line.len() <= LINE_BYTES_MAX,
        "{}",
        line.len()
    );
    assert_eq!(Event::from_line(line.as_bytes()).unwrap(), event);
    let more: Result<Chain, _> = vec![Text::escape("a"); CHAIN_MAX + 1].try_into();
    assert_eq!(more, Err(ChainTooLong));
}

#[test]
fn clock_out_of_range_gives_the_nearest_timestamp() {
    assert_eq!(
        Timestamp::from_millis(-5).to_string(),
        "1970-01-01T00:00:00.000Z"
    );
    let last = Timestamp::from_millis(i64::MAX);
    assert_eq!(
        Timestamp::try_from(std::borrow::Cow::from(last.to_string())),
        Ok(last)
    );
}

#[test]
fn action_of_an_earlier_version_is_read_as_verb_and_request() {
    let at = Timestamp::from_millis(0);
    for (action, expected) in [
        ("deploy PUT /api/v1/x", ("deploy", Some("PUT /api/v1/x"))),
        ("GET /api/v1/x", ("GET /api/v1/x", None)),
        ("audit.erase", ("audit.erase", None)),
    ] {
        let event = Event::new(at, EventType::AuthorizationAllow, "", action, "");
        assert_eq!(event.verb_and_request(), expected);
    }
}
