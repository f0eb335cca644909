//! Patterns and bounds of single values in the OpenAPI document. The parsers enforce them; this repeats them for
//! clients, and a property-based test of the API (`.ci/api/check`) compares the two.
//!
//! Rules across several values (`content` or `content_base64`; no `at-most-once` with an idempotency key) cannot be
//! expressed here.

use caxton_actors::envelope::{Delivery, Performative, Protocol};
use caxton_capabilities::{Classification, EntityTerms};
use caxton_sandbox::LIMITS;
use utoipa::{
    Number,
    openapi::{
        Object, ObjectBuilder, OpenApi, RefOr, Schema, Type,
        path::{Operation, ParameterIn},
        schema::{AdditionalProperties, ArrayItems},
    },
};

use crate::whole;

/// Most lines from the end of a log.
const TAIL_MAX: usize = u32::MAX as usize;

const NAME: &str = "^[a-z0-9][a-z0-9-]{1,62}[a-z0-9]$";
const GRANTEE: &str = r"^(\*|[a-z0-9][a-z0-9-]{1,62}[a-z0-9])$";
const ADDRESS: &str = "^([a-z0-9][a-z0-9-]{1,62}[a-z0-9]/)?[a-z0-9][a-z0-9-]{1,62}[a-z0-9]$";
/// The parser limits the bytes of an id, the pattern the characters.
const ENTITY: &str = r"^[^\u0000-\u001F\u007F-\u009F]{1,256}$";
const AGENT_OR_ENTITY: &str = "^[a-z0-9][a-z0-9-]{1,62}[a-z0-9]\
    (/[a-z0-9][a-z0-9-]{1,62}[a-z0-9](/[^\\u0000-\\u001F\\u007F-\\u009F]{1,256})?)?$";
const FULL_ADDRESS: &str = "^[a-z0-9][a-z0-9-]{1,62}[a-z0-9]/[a-z0-9][a-z0-9-]{1,62}[a-z0-9]$";
const ADDRESSES: &str = "^([a-z0-9][a-z0-9-]{1,62}[a-z0-9]/)?[a-z0-9][a-z0-9-]{1,62}[a-z0-9]\
    (,([a-z0-9][a-z0-9-]{1,62}[a-z0-9]/)?[a-z0-9][a-z0-9-]{1,62}[a-z0-9]){0,63}$";
const MESSAGE: &str = "^msg_[0-7][0-9a-hjkmnp-tv-z]{25}$";
const MESSAGE_START: &str = "^msg_[0-9a-hjkmnp-tv-z]{0,26}$";
const TRACE_START: &str = "^[0-9a-f]{4,32}$";
const LEVEL: &str = "^(debug|info|warn|error|node)$";
const CONVERSATION: &str = "^cnv_[0-7][0-9a-hjkmnp-tv-z]{25}$";
const PROGRAM: &str = "^(demo:[a-z0-9-]+|sha256:[0-9a-f]{64})$";
/// The parser limits the bytes, the pattern the characters.
const LABEL: &str = r"^[^\u0000-\u001F\u007F-\u009F]{1,128}$";
const SOURCE: &str = r"^[^\u0000-\u001F\u007F-\u009F]{0,200}$";
const MEDIA_TYPE: &str = "^[A-Za-z0-9!#$%&'*+.^_`|~-]+/[A-Za-z0-9!#$%&'*+.^_`|~-]+ *(;[ -~]*)?$";
const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
const KEY: &str = "^[!-~]{1,128}$";
const ROLE: &str = "^(administrator|project-manager|agent-designer|operator|viewer)(@[a-z0-9][a-z0-9-]{1,62}[a-z0-9])?$";
const TOPIC: &str = "^[a-z0-9][a-z0-9._-]{0,63}$";
const GROUP: &str = "^[!-~]{1,64}$";
const ROLE_NAME: &str = "^(administrator|project-manager|agent-designer|operator|viewer)$";
/// A time as in `reply_by`: RFC 3339 in UTC.
const TIME: &str = r"^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$";
/// A key of an agent. The parser limits the bytes, the pattern the characters.
const STORED_KEY: &str = r"^[^\u0001][\s\S]{0,1023}$";
const STORED_PREFIX: &str = r"^([^\u0001][\s\S]*)?$";
const IF_DIGEST: &str = "^(none|sha256:[0-9a-f]{64})$";
const STATE: &str = "^(running|starting|restarting|stopped|failed|suspended|frozen)$";
const RESULT: &str = "^(success|denied|failure)$";
const MESSAGE_STATE: &str = "^(handled|answered|unread|refused|failed|dead-lettered)$";
const RUN_STATE: &str = "^(running|waiting|succeeded|failed|cancelled)$";
const APPROVAL: &str = r"^msg_[0-7][0-9a-hjkmnp-tv-z]{25}\.[0-9]{1,9}$";
const DIGEST: &str = "^sha256:[0-9a-f]{64}$";
const SESSION_STATE: &str = "^(active|suspended|disconnected)$";

/// Cursors are opaque to clients, but a value that no list can have written is refused.
const NUMBER_CURSOR: &str = "^[0-9]{1,19}$";
const DEAD_LETTER_CURSOR: &str = "^[0-9]{1,19}-msg_[0-7][0-9a-hjkmnp-tv-z]{25}$";
const LINE_CURSOR: &str = "^[0-9TZ:.-]{1,32}@[a-z0-9][a-z0-9-]{1,62}[a-z0-9]/[a-z0-9][a-z0-9-]{1,62}[a-z0-9]@[0-9]{1,19}$";
const DEAD_LETTER_BATCH_CURSOR: &str = "^[0-9]{1,19}-[0-9]{1,19}-msg_[0-7][0-9a-hjkmnp-tv-z]{25}$";
const RUN_CURSOR: &str = r"^[0-9a-f]{16}-msg_[0-7][0-9a-hjkmnp-tv-z]{25}(\.[0-9]{10})?$";
const SESSION_CURSOR: &str = "^ses_[0-7][0-9a-hjkmnp-tv-z]{25}$";
const TRACE_CURSOR: &str = "^[0-9]{1,19}-(?!0{32}$)[0-9a-f]{32}$";

/// Patterns of parameters, by operation (empty: all operations) and name.
const PARAMETERS: &[(&str, &str, &str)] = &[
    ("search_logs", "agent", ADDRESSES),
    ("search_logs", "message", MESSAGE_START),
    ("search_logs", "trace", TRACE_START),
    ("search_logs", "level", LEVEL),
    ("search_logs", "since", TIME),
    ("search_logs", "cursor", LINE_CURSOR),
    ("follow_logs", "agent", ADDRESSES),
    ("follow_logs", "message", MESSAGE_START),
    ("follow_logs", "trace", TRACE_START),
    ("follow_logs", "level", LEVEL),
    ("follow_logs", "since", TIME),
    ("list_audit", "since", TIME),
    ("list_audit", "until", TIME),
    ("list_audit", "result", RESULT),
    ("stream_audit", "result", RESULT),
    ("get_audit_proof", "sequence", NUMBER_CURSOR),
    ("", "statement", "^[0-9a-f]{64}$"),
    ("list_traces", "since", TIME),
    ("list_traces", "until", TIME),
    ("list_traces", "state", MESSAGE_STATE),
    ("list_sessions", "agent", ADDRESS),
    ("list_sessions", "state", SESSION_STATE),
    ("list_sessions", "cursor", SESSION_CURSOR),
    ("list_runs", "state", RUN_STATE),
    ("list_runs", "cursor", RUN_CURSOR),
    ("list_approvals", "cursor", RUN_CURSOR),
    ("", "run", MESSAGE),
    ("", "approval", APPROVAL),
    ("get_group", "group", GROUP),
    ("grant_role", "group", GROUP),
    ("revoke_role", "group", GROUP),
    ("", "team", NAME),
    ("", "role", ROLE_NAME),
    ("", "group", NAME),
    ("", "tenant", NAME),
    ("", "operator", NAME),
    ("", "policy", NAME),
    ("", "topic", TOPIC),
    ("", "secret", NAME),
    ("", "model", NAME),
    ("", "tool", NAME),
    ("", "hook", NAME),
    ("", "database", NAME),
    ("", "grantee", GRANTEE),
    ("list_secrets", "cursor", FULL_ADDRESS),
    ("list_models", "cursor", FULL_ADDRESS),
    ("list_tools", "cursor", FULL_ADDRESS),
    ("list_hooks", "cursor", FULL_ADDRESS),
    ("list_databases", "cursor", FULL_ADDRESS),
    ("", "program", PROGRAM),
    ("", "message", MESSAGE),
    ("", "Idempotency-Key", KEY),
    ("", "state", STATE),
    ("stream_messages", "agents", ADDRESSES),
    ("list_traces", "agent", AGENT_OR_ENTITY),
    ("", "entity", ENTITY),
    ("", "agent", NAME),
    ("list_agents", "cursor", FULL_ADDRESS),
    ("list_agents", "deployed_by", NAME),
    ("list_cards", "cursor", FULL_ADDRESS),
    ("list_log", "cursor", NUMBER_CURSOR),
    ("list_partitions", "cursor", NUMBER_CURSOR),
    ("list_audit", "cursor", NUMBER_CURSOR),
    ("list_limits", "cursor", NUMBER_CURSOR),
    ("list_dead_letters", "cursor", DEAD_LETTER_CURSOR),
    ("list_dead_letters", "since", TIME),
    ("list_dead_letters", "until", TIME),
    ("list_keys", "prefix", STORED_PREFIX),
    ("get_key", "key", STORED_KEY),
    ("set_key", "key", STORED_KEY),
    ("delete_key", "key", STORED_KEY),
    ("", "if_digest", IF_DIGEST),
    ("list_traces", "cursor", TRACE_CURSOR),
];

/// Patterns of text fields in bodies, by schema and field.
const FIELDS: &[(&str, &str, &str)] = &[
    ("Deployment", "program", PROGRAM),
    ("NewApiKey", "name", NAME),
    ("NewApiKey", "operator", NAME),
    ("OperatorSpec", "roles", ROLE),
    ("OperatorSpec", "groups", GROUP),
    ("TeamSpec", "operators", NAME),
    ("Deployment", "source", SOURCE),
    ("Deployment", "services", NAME),
    ("SendMessage", "to", AGENT_OR_ENTITY),
    ("SendMessage", "content_base64", BASE64),
    ("SendMessage", "content_type", MEDIA_TYPE),
    ("SendMessage", "conversation", CONVERSATION),
    ("SendMessage", "reply_with", LABEL),
    ("SendMessage", "in_reply_to", LABEL),
    ("SendMessage", "reply_by", TIME),
    ("DeadLetterSelection", "tenant", NAME),
    ("DeadLetterSelection", "agent", NAME),
    ("DeadLetterSelection", "entity", ENTITY),
    ("DeadLetterSelection", "since", TIME),
    ("DeadLetterSelection", "until", TIME),
    ("DeadLetterSelection", "cursor", DEAD_LETTER_BATCH_CURSOR),
    ("NewValue", "content_base64", BASE64),
    ("NewSecret", "commands", NAME),
    ("NewToolServer", "command", NAME),
    ("NewToolServer", "secret", NAME),
    ("NewHook", "to", NAME),
    ("NewHook", "entity", ENTITY),
    ("NewHook", "secret", NAME),
    ("NewDatabase", "secret", NAME),
    ("NewEnrollmentToken", "name", NAME),
    ("NewEnrollmentToken", "tenant", NAME),
    ("NewEnrollmentToken", "agent", NAME),
    ("NewEnrollmentToken", "groups", NAME),
    ("NewEnrollmentToken", "services", NAME),
    ("NewEnrollmentToken", "topics", TOPIC),
    ("CancelRun", "reason", SOURCE),
    ("CancelRun", "message", SOURCE),
    ("NewDecision", "reason", SOURCE),
    ("NewDecision", "digest", DIGEST),
    ("NewRefusal", "message", SOURCE),
    ("NewRefusal", "reason", SOURCE),
    ("NewRefusal", "digest", DIGEST),
    ("PromiseValue", "content_base64", BASE64),
    ("Incident", "reason", SOURCE),
    ("TerminateAll", "reason", SOURCE),
    ("TerminateAll", "tenant", NAME),
];

/// A schema, one of its fields, and the pattern for the permitted words.
type Words = (&'static str, &'static str, fn() -> String);

/// Fields with a closed set of words, taken from the types that parse them.
const WORDS: &[Words] = &[
    ("Deployment", "protocols", || one_of(Protocol::ALL)),
    ("SendMessage", "performative", || one_of(Performative::ALL)),
    ("SendMessage", "protocol", || one_of(Protocol::ALL)),
    ("SendMessage", "delivery", || one_of(Delivery::ALL)),
    ("SendMessage", "classification", || {
        one_of(Classification::ALL)
    }),
    ("Publish", "classification", || one_of(Classification::ALL)),
    ("Classify", "classification", || one_of(Classification::ALL)),
    ("Classify", "declassifies_to", || {
        one_of(Classification::ALL)
    }),
];

/// Bounds of numbers in bodies, by schema and field.
const NUMBERS: &[(&str, &str, u64, u64)] = &[
    ("SendMessage", "wait_ms", 1, 600_000),
    ("Deployment", "if_version", 0, whole::MAX),
    ("Deployment", "partition", 0, whole::MAX),
    ("Rollback", "version", 0, whole::MAX),
    ("PolicySpec", "if_version", 0, whole::MAX),
    ("SecretRotation", "grace_s", 0, whole::MAX),
    ("ModelBudget", "calls", 0, whole::MAX),
    ("ModelBudget", "tokens", 0, whole::MAX),
    ("ModelBudgetChange", "calls", 0, whole::MAX),
    ("ModelBudgetChange", "tokens", 0, whole::MAX),
    ("NewModel", "max_tokens", 1, 10_000_000),
    ("NewHook", "wait_ms", 0, 60_000),
    ("NewDatabase", "rows_max", 1, 1_000_000),
    ("NewDatabase", "timeout_ms", 1, 3_600_000),
    ("NewDatabase", "connections_max", 1, 256),
    ("NewDatabase", "keep_results_s", 60, 31_536_000),
    (
        "Deployment",
        "idle_after_ms",
        0,
        *EntityTerms::IDLE_AFTER_MS.end(),
    ),
    (
        "EntitySettings",
        "max",
        *EntityTerms::MAX.start(),
        *EntityTerms::MAX.end(),
    ),
    (
        "EntitySettings",
        "idle_after_ms",
        *EntityTerms::IDLE_AFTER_MS.start(),
        *EntityTerms::IDLE_AFTER_MS.end(),
    ),
    (
        "EntitySettings",
        "expire_after_ms",
        *EntityTerms::EXPIRE_AFTER_MS.start(),
        *EntityTerms::EXPIRE_AFTER_MS.end(),
    ),
];

/// Adds patterns and bounds to the parameters of an operation.
pub(super) fn parameters(operation: &mut Operation) {
    let id = operation.operation_id.clone().unwrap_or_default();
    for parameter in operation.parameters.iter_mut().flatten() {
        let RefOr::T(parameter) = parameter else {
            continue;
        };
        let rule = PARAMETERS
            .iter()
            .find(|(of, name, _)| (of.is_empty() || *of == id) && *name == parameter.name);
        let Some(RefOr::T(Schema::Object(object))) = &mut parameter.schema else {
            continue;
        };
        if parameter.name == "tail" {
            object.minimum = Some(Number::UInt(0));
            object.maximum = Some(Number::UInt(TAIL_MAX));
            object.format = None; // `int32` has a sign, and so another maximum.
        } else if let Some((.., pattern)) = rule {
            object.pattern = Some((*pattern).to_owned());
        } else if parameter.parameter_in == ParameterIn::Path {
            object.min_length = Some(1);
        }
    }
}

/// Adds patterns and bounds to the fields of bodies.
pub(super) fn bodies(document: &mut OpenApi) {
    for (shape, name, pattern) in FIELDS {
        if let Some(object) = field(document, shape, name).and_then(text) {
            object.pattern = Some((*pattern).to_owned());
        }
    }
    for (shape, name, words) in WORDS {
        if let Some(object) = field(document, shape, name).and_then(text) {
            object.pattern = Some(words());
        }
    }
    for (shape, name, minimum, maximum) in NUMBERS {
        if let Some(Schema::Object(object)) = field(document, shape, name) {
            object.minimum = Some(bound(*minimum));
            object.maximum = Some(bound(*maximum));
        }
    }
    limits(document);
}

fn one_of(words: &[impl ToString]) -> String {
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    format!("^({})$", words.join("|"))
}

fn field<'a>(document: &'a mut OpenApi, shape: &str, name: &str) -> Option<&'a mut Schema> {
    let shapes = &mut document.components.as_mut()?.schemas;
    let RefOr::T(Schema::Object(object)) = shapes.get_mut(shape)? else {
        return None;
    };
    match object.properties.get_mut(name)? {
        RefOr::T(schema) => Some(schema),
        RefOr::Ref(_) => None,
    }
}

/// The schema of the text, or of each item of a list.
fn text(schema: &mut Schema) -> Option<&mut Object> {
    match schema {
        Schema::Object(object) => Some(object),
        Schema::Array(array) => match &mut array.items {
            ArrayItems::RefOrSchema(items) => match items.as_mut() {
                RefOr::T(Schema::Object(object)) => Some(object),
                _ => None,
            },
            ArrayItems::False => None,
        },
        _ => None,
    }
}

/// Lists the limits of programs with their bounds, and permits no others.
fn limits(document: &mut OpenApi) {
    let Some(Schema::Object(object)) = field(document, "Deployment", "limits") else {
        return;
    };
    for info in LIMITS {
        let one = ObjectBuilder::new()
            .schema_type(Type::Integer)
            .description(Some(info.price))
            .minimum(Some(bound(info.min)))
            .maximum(Some(bound(info.max)));
        object.properties.insert(info.name.to_owned(), one.into());
    }
    object.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(false)));
    object.property_names = None;
}

fn bound(value: u64) -> Number {
    Number::UInt(usize::try_from(value).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openapi::OPENAPI_JSON;

    #[test]
    fn every_rule_is_found_in_the_document() {
        let document: serde_json::Value = serde_json::from_str(OPENAPI_JSON).unwrap();
        for (shape, name, pattern) in FIELDS {
            let field = &document["components"]["schemas"][shape]["properties"][name];
            let found = [&field["pattern"], &field["items"]["pattern"]];
            assert!(
                found.iter().any(|found| *found == pattern),
                "{shape}.{name}: {field}"
            );
        }
        for (shape, name, words) in WORDS {
            let field = &document["components"]["schemas"][shape]["properties"][name];
            let found = [&field["pattern"], &field["items"]["pattern"]];
            assert!(
                found.iter().any(|found| **found == words()),
                "{shape}.{name}: {field}"
            );
        }
        for (shape, name, _, maximum) in NUMBERS {
            let field = &document["components"]["schemas"][shape]["properties"][name];
            assert_eq!(field["maximum"], *maximum, "{shape}.{name}: {field}");
        }
        let all = document["paths"].to_string();
        for (operation, name, pattern) in PARAMETERS {
            let pattern = serde_json::to_string(pattern).unwrap();
            assert!(all.contains(&pattern), "{operation} {name}");
        }
    }
}
