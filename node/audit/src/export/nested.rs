//! An event with `actor`, `resource` and `context` as objects, for collectors that index fields by their paths.
//!
//! The stored line has the actor and the resource as texts, whose form tells their type.

use caxton_capabilities::Address;
use serde_json::{Value, json};

use crate::{
    checkpoint::Origin,
    event::{Event, Text},
    merkle::Hash,
};

/// The type and the id in `operator:ada`, `acme/billing`, `acme/*`, a SPIFFE ID, or a word such as `cluster`.
fn typed(text: &str) -> (&str, &str) {
    let is_word = |word: &str| {
        !word.is_empty()
            && word
                .bytes()
                .all(|one| one.is_ascii_lowercase() || one == b'-')
    };
    if let Some(id) = text.strip_prefix("spiffe://") {
        let role = id.split('/').nth(1).filter(|role| is_word(role));
        return (role.unwrap_or("other"), text);
    }
    if let Some((kind, id)) = text.split_once(':').filter(|(kind, _)| is_word(kind)) {
        return (kind, id);
    }
    // The id of an entity can be any text, so only the first two parts are examined.
    let mut parts = text.splitn(3, '/');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(word), None, None) if is_word(word) => (word, text),
        (Some(tenant), Some("*"), None) => ("tenant", tenant),
        (_, Some(id), None) if id.starts_with("msg_") => ("message", text),
        (Some(tenant), Some(agent), entity)
            if format!("{tenant}/{agent}").parse::<Address>().is_ok() =>
        {
            (entity.map_or("agent", |_| "entity"), text)
        }
        _ => ("other", text),
    }
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// The JSON, without an end of line.
pub(super) fn to_json(origin: &Origin, sequence: u64, leaf: Hash, event: &Event) -> String {
    let context = &event.context;
    let node = context.node.as_ref().map(Text::as_str);
    let [actor, resource] =
        [event.actor.as_str(), event.resource.as_str()].map(|text| match node {
            Some(node) if text == node || text == "node" => ("node", node),
            _ => typed(text),
        });
    let source_ip = context.address.as_ref().map(|address| {
        let with_port = address.as_str().parse::<core::net::SocketAddr>();
        with_port.map_or_else(|_bare| address.to_string(), |one| one.ip().to_string())
    });
    let (verb, request) = event.verb_and_request();
    without_nulls(json!({
        "event_id": format!("{origin}:{sequence}"),
        "sequence": sequence,
        "leaf": leaf,
        "timestamp": event.timestamp,
        "event_type": event.event_type,
        "severity": event.severity,
        "actor": without_nulls(json!({
            "type": actor.0,
            "id": actor.1,
            "credential_id": context.credential_id,
            "on_behalf_of": Some(&context.chain).filter(|chain| !chain.is_empty()),
        })),
        "action": verb,
        "resource": without_nulls(json!({
            "type": resource.0,
            "id": resource.1,
            "tenant": context.tenant,
        })),
        "outcome": event.outcome,
        "context": without_nulls(json!({
            "source_ip": source_ip,
            "user_agent": context.user_agent,
            "certificate_fingerprint": context.certificate_fingerprint,
            "node": context.node,
            "trace_id": context.trace_id,
            "rule": context.rule,
            "request": request,
        })),
        "details": event.details,
    }))
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventType, Timestamp};

    #[test]
    fn type_follows_from_the_form_of_a_name() {
        let spiffe = "spiffe://acme.example/node/node-1";
        for (text, expected) in [
            ("operator:ada", ("operator", "ada")),
            ("secret:acme/github", ("secret", "acme/github")),
            ("acme/billing", ("agent", "acme/billing")),
            (
                "acme/chat/operator:ada",
                ("entity", "acme/chat/operator:ada"),
            ),
            ("acme/*", ("tenant", "acme")),
            ("acme/msg_01", ("message", "acme/msg_01")),
            ("audit-log", ("audit-log", "audit-log")),
            (spiffe, ("node", spiffe)),
            ("", ("other", "")),
        ] {
            assert_eq!(typed(text), expected);
        }
    }

    #[test]
    fn recording_node_is_named_as_actor_and_as_resource() {
        let (at, kind) = (Timestamp::from_millis(0), EventType::NodeStarted);
        let mut event = Event::new(at, kind, "node-1", "start", "node");
        event.context.node = Some(Text::escape("node-1"));
        let origin = "caxton.test/node/node-1/audit".parse().unwrap();
        let nested: Value =
            serde_json::from_str(&to_json(&origin, 7, Hash([0; 32]), &event)).unwrap();
        let node = json!({"type": "node", "id": "node-1"});
        assert_eq!([&nested["actor"], &nested["resource"]], [&node, &node]);
    }

    #[test]
    fn source_ip_has_no_port_and_unknown_fields_are_omitted() {
        let (at, kind) = (Timestamp::from_millis(0), EventType::AgentRevoked);
        let mut event = Event::new(at, kind, "operator:ada", "revoke", "acme/billing");
        event.context.address = Some(Text::escape("[2001:db8::7]:4600"));
        let origin = "caxton.test/node/node-1/audit".parse().unwrap();
        let nested: Value =
            serde_json::from_str(&to_json(&origin, 7, Hash([0; 32]), &event)).unwrap();
        assert_eq!(nested["context"], json!({"source_ip": "2001:db8::7"}));
        assert_eq!(nested["actor"], json!({"type": "operator", "id": "ada"}));
        assert_eq!(nested["event_id"], "caxton.test/node/node-1/audit:7");
        assert_eq!(nested["severity"], "medium");
    }
}
