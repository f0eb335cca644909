//! The security rules: which audit events raise an alert. Pure: the time is that of the events.

use std::collections::HashMap;

use caxton_audit::{Ending, Event, EventType, Severity, Text};
use caxton_capabilities::Reason;

/// Actors that are counted at a time: some 2 MiB. Further ones share a count.
const ACTORS_MAX: usize = 4_096;

const SESSION_CHECK: &str = "GET /api/v1/whoami via console";

const REPEATED_DENIALS: &str = "repeated-denials";
const PRIVILEGE_CHANGE: &str = "privilege-change";
const REVOKED_CREDENTIAL: &str = "revoked-credential";
const PASSWORD_LOCKED: &str = "password-locked";
const AUDIT_DOUBTED: &str = "audit-doubted";
/// The names of all rules.
pub(super) const NAMES: [&str; 5] = [
    REPEATED_DENIALS,
    PRIVILEGE_CHANGE,
    REVOKED_CREDENTIAL,
    PASSWORD_LOCKED,
    AUDIT_DOUBTED,
];

/// The recent events of one actor that one rule counts.
#[derive(Debug, Default)]
struct Count {
    /// Time and number, fewer than the threshold in all.
    recent: Vec<(i64, u64)>,
    raised_ms: Option<i64>,
}

/// The rules and their counts.
#[derive(Debug)]
pub(super) struct Rules {
    denials_max: u64,
    window_ms: u64,
    counts: HashMap<(&'static str, String), Count>,
}

impl Rules {
    pub(super) fn new(denials_max: u64, window_ms: u64) -> Self {
        Self {
            denials_max,
            window_ms,
            counts: HashMap::new(),
        }
    }

    /// The alert that an event raises, as an audit event: its action is the rule, and its actor that of the cause.
    pub(super) fn apply(&mut self, event: &Event) -> Option<Event> {
        let reason = event.outcome.reason.as_ref().map_or("", Text::as_str);
        let (actor, action, resource) = (
            event.actor.as_str(),
            event.action.as_str(),
            event.resource.as_str(),
        );
        let (rule, severity, text) = if let Some(denials) = denials(event) {
            let code = event.outcome.reason_code;
            // A page that was open asks once whether its session is still valid. Its operator has done nothing.
            let is_open_page = event.verb_and_request().1 == Some(SESSION_CHECK)
                && code != Some(Reason::CertificateRevoked);
            // A revoked agent does not run, so the actor has only addressed one.
            let is_of_receiver = event.event_type == EventType::AuthorizationDeny
                && matches!(code, Some(Reason::AgentRevoked | Reason::EntityRevoked))
                && actor != resource;
            if code.is_some_and(Reason::is_revocation) && !is_open_page && !is_of_receiver {
                self.count(REVOKED_CREDENTIAL, event, 1, 1)?;
                (
                    REVOKED_CREDENTIAL,
                    Severity::High,
                    format!("{actor} was refused: {reason} ({action})"),
                )
            } else {
                let sum = self.count(REPEATED_DENIALS, event, denials, self.denials_max)?;
                let actor = event.counted_actor();
                let minutes = self.window_ms / 60_000;
                (
                    REPEATED_DENIALS,
                    Severity::Medium,
                    format!("{actor} was denied {sum} times within {minutes} minutes"),
                )
            }
        } else {
            match event.event_type {
                EventType::AuthenticationLocked => (
                    PASSWORD_LOCKED,
                    Severity::High,
                    format!("{actor}: {reason}"),
                ),
                EventType::AuditDoubted => {
                    self.count(AUDIT_DOUBTED, event, 1, 1)?;
                    (
                        AUDIT_DOUBTED,
                        Severity::High,
                        format!("the audit log of {resource} is not trusted: {reason}"),
                    )
                }
                _ => {
                    let verb = privilege_change(event)?;
                    // Operators change their own password when they sign in.
                    let object = if resource == "console" {
                        actor
                    } else {
                        resource
                    };
                    let text = format!("{actor} {verb} {object}: {reason}");
                    (PRIVILEGE_CHANGE, Severity::Low, text)
                }
            }
        };
        let mut alert = Event::new(event.timestamp, EventType::AlertRaised, "", rule, "")
            .ended(Ending::Success, &text);
        (alert.actor, alert.resource) = (event.actor.clone(), event.resource.clone());
        (alert.severity, alert.context) = (severity, event.context.clone());
        Some(alert)
    }

    /// Adds to a count. Returns its sum if that reaches `threshold`, at most once in a window.
    fn count(
        &mut self,
        rule: &'static str,
        event: &Event,
        number: u64,
        threshold: u64,
    ) -> Option<u64> {
        let (now_ms, window_ms) = (event.timestamp.as_millis(), self.window_ms);
        // A clock that was set back ends a window too.
        let is_recent = |at_ms: i64| now_ms.abs_diff(at_ms) < window_ms;
        let mut key = (rule, event.counted_actor().to_owned());
        if self.counts.len() >= ACTORS_MAX && !self.counts.contains_key(&key) {
            let is_active = |count: &Count| {
                count
                    .recent
                    .iter()
                    .map(|(at, _)| *at)
                    .chain(count.raised_ms)
                    .any(is_recent)
            };
            self.counts.retain(|_, count| is_active(count));
            if self.counts.len() >= ACTORS_MAX {
                key.1.clear();
            }
        }
        let count = self.counts.entry(key).or_default();
        if count.raised_ms.is_some_and(is_recent) {
            return None;
        }
        count.recent.retain(|(at, _)| is_recent(*at));
        count.recent.push((now_ms, number));
        let sum = count
            .recent
            .iter()
            .fold(0_u64, |sum, (_, number)| sum.saturating_add(*number));
        (sum >= threshold).then(|| {
            *count = Count {
                recent: Vec::new(),
                raised_ms: Some(now_ms),
            };
            sum
        })
    }
}

/// The denials that an event stands for. The log has the first of an actor in a minute, and then the number of the others.
fn denials(event: &Event) -> Option<u64> {
    match event.event_type {
        EventType::AuthorizationDeny | EventType::AuthenticationFailure => Some(1),
        EventType::AuditSuppressed => {
            let counted = event.resource.as_str().parse().ok()?;
            let is_denial = matches!(
                counted,
                EventType::AuthorizationDeny | EventType::AuthenticationFailure
            );
            event.outcome.count.filter(|_| is_denial)
        }
        _ => None,
    }
}

/// The verb of a change that can give a principal more rights.
fn privilege_change(event: &Event) -> Option<&'static str> {
    Some(match event.event_type {
        _ if event.outcome.result != Ending::Success => return None,
        EventType::OperatorUpdated | EventType::RoleGranted => "has set the access of",
        EventType::OperatorRestored | EventType::AgentRestored => "has reinstated",
        EventType::KeyCreated if event.resource.as_str().starts_with("key:") => "has created",
        EventType::KeyCreated => "has added a key for",
        EventType::PasswordChanged if event.outcome.reason_code == Some(Reason::Unlocked) => {
            "has unlocked the password of"
        }
        EventType::PasswordChanged => "has changed the password of",
        EventType::PolicyUpdated => "has applied",
        EventType::PolicyRemoved => "has deleted",
        EventType::GroupUpdated => "has changed the members of",
        EventType::TenantUnblocked => "has unblocked",
        EventType::CertificateIssued if event.actor.as_str().starts_with("operator:") => {
            "has issued a client certificate for"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use caxton_audit::{Flood, Timestamp};

    use super::*;

    fn event(kind: EventType, actor: &str, at_s: i64, result: Ending, reason: &str) -> Event {
        Event::new(
            Timestamp::from_millis(at_s * 1_000),
            kind,
            actor,
            "read",
            "cluster",
        )
        .ended(result, reason)
    }

    fn denial(actor: &str, at_s: i64, reason: &str) -> Event {
        event(
            EventType::AuthorizationDeny,
            actor,
            at_s,
            Ending::Denied,
            reason,
        )
    }

    fn raised(rules: &mut Rules, event: &Event) -> Option<String> {
        rules
            .apply(event)
            .map(|alert| alert.action.as_str().to_owned())
    }

    #[test]
    fn denials_of_one_actor_raise_one_alert_in_a_window() {
        let mut rules = Rules::new(3, 300_000);
        let times = [0, 200, 301, 302, 303, 304, 305, 700, 701, 702];
        let raising = times
            .map(|at_s| raised(&mut rules, &denial("acme/one", at_s, "no rule")).map(|_| at_s));
        assert_eq!(Vec::from_iter(raising.into_iter().flatten()), [302, 702]);
        for actor in ["acme/two", "acme/three", "acme/four"] {
            assert_eq!(raised(&mut rules, &denial(actor, 702, "no rule")), None);
        }
    }

    #[test]
    fn sender_is_not_blamed_for_a_revoked_receiver() {
        let mut rules = Rules::new(10, 300_000);
        let mut alert = |reason| raised(&mut rules, &denial("acme/one", 0, "").because(reason));
        assert_eq!(alert(Reason::AgentRevoked), None);
        assert_eq!(alert(Reason::EntityRevoked), None);
        assert_eq!(
            alert(Reason::TokenRevoked).as_deref(),
            Some(REVOKED_CREDENTIAL)
        );
    }

    #[test]
    fn name_of_a_policy_raises_no_alert() {
        let denied = denial("operator:ada", 0, "forbidden by `no-revoked-devices/one`");
        let mut rules = Rules::new(10, 300_000);
        assert_eq!(raised(&mut rules, &denied.because(Reason::Policy)), None);
    }

    #[test]
    fn denials_that_the_log_only_counts_raise_an_alert() {
        let (mut rules, mut flood) = (Rules::new(10, 300_000), Flood::new(60_000));
        let mut written = Vec::from_iter(
            (0..10)
                .map(|at_s| denial("acme/one", at_s, "no rule"))
                .filter(|one| flood.admit(one)),
        );
        written.extend(flood.summaries(Timestamp::from_millis(61_000), "node-1", 10));
        let alerts = Vec::from_iter(written.iter().filter_map(|event| rules.apply(event)));
        let [alert] = alerts.as_slice() else {
            panic!("{alerts:?}")
        };
        assert_eq!(
            alert.outcome.reason.as_ref().unwrap().as_str(),
            "acme/one was denied 10 times within 5 minutes"
        );
    }

    #[test]
    fn first_use_of_a_revoked_credential_and_each_privilege_change_raise_alerts() {
        let mut rules = Rules::new(10, 300_000);
        let revoked = denial("key_1", 0, "").because(Reason::KeyRevoked);
        assert_eq!(
            raised(&mut rules, &revoked).as_deref(),
            Some(REVOKED_CREDENTIAL)
        );
        assert_eq!(raised(&mut rules, &revoked), None);
        let mut of_a_page = denial("key_2", 0, "").because(Reason::KeyRevoked);
        of_a_page.context.request = Some(Text::escape(SESSION_CHECK));
        assert_eq!(raised(&mut rules, &of_a_page), None);
        let done = |kind| {
            event(
                kind,
                "operator:ada",
                0,
                Ending::Success,
                "the key was revoked",
            )
        };
        for _ in 0..2 {
            assert_eq!(
                raised(&mut rules, &done(EventType::OperatorUpdated)).as_deref(),
                Some(PRIVILEGE_CHANGE)
            );
        }
        for kind in [
            EventType::KeyRevoked,
            EventType::AlertRaised,
            EventType::AuthorizationAllow,
        ] {
            assert_eq!(raised(&mut rules, &done(kind)), None);
        }
    }

    #[test]
    fn many_actors_share_a_count() {
        let mut rules = Rules::new(3, 300_000);
        let alerts = (0..ACTORS_MAX + 50)
            .filter_map(|number| rules.apply(&denial(&format!("acme/a{number}"), 0, "no rule")));
        assert_eq!(alerts.count(), 1);
        assert_eq!(rules.counts.len(), ACTORS_MAX + 1);
    }

    #[test]
    fn entities_of_one_agent_share_a_count() {
        let mut rules = Rules::new(3, 300_000);
        let alerts =
            (0..9).filter_map(|id| rules.apply(&denial(&format!("acme/one/{id}"), 0, "no rule")));
        assert_eq!(alerts.count(), 1);
    }
}
