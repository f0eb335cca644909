//! Cards: what those who may send to an agent learn about it.

use axum::Json;
use caxton_actors::ports::{self, AgentRecord};
use caxton_api::{
    queries::CardsQuery,
    types::{Card, Page},
};
use caxton_capabilities::{Address, PolicyAction::Send, ResourceId};
use caxton_egress::tools::Description;
use serde_json::Value;
use tokio::task::spawn_blocking;

use crate::{
    agents::{agent_record, select},
    call::Call,
    convert::rfc3339_ms,
    extract::Caller,
    page::{limit, page},
    permit::{HandlerContext, Permitted},
    problem::{Answer, Failure},
};

/// Each retained version stores both, and a client's model reads them for every tool.
const DESCRIPTION_CHARS_MAX: usize = 2_000;
const SCHEMA_BYTES_MAX: usize = 16 << 10;

pub(crate) async fn list_cards(call: &Call) -> Answer<Json<Page<Card>>> {
    let query: CardsQuery = call.query()?;
    let (node, limit) = (call.node()?, limit(query.limit)?);
    let visible = |record: &AgentRecord| {
        may_send(&call.context, &call.caller, &record.address).then(|| card(node, record))
    };
    let found = select(node, None, query.cursor.as_deref(), limit, visible).await?;
    Ok(Json(page(found, limit, |card| {
        format!("{}/{}", card.tenant, card.name)
    })))
}

pub(crate) async fn get_card(call: &Call) -> Answer<Json<Card>> {
    let address = call.address("agent")?;
    // Only a denial is audited: the event of a permitted `send` stands for a message.
    let node = if may_send(&call.context, &call.caller, &address) {
        call.keep(call.context.seen(&call.caller))
    } else {
        call.permit(Send, ResourceId::Agent(address.clone()))
            .await?
    };
    Ok(Json(card(node, &agent_record(node, &address).await?)))
}

pub(crate) fn may_send(context: &HandlerContext, caller: &Caller, agent: &Address) -> bool {
    context.may_on(caller, Send, ResourceId::Agent(agent.clone()))
}

fn card(node: &Permitted, record: &AgentRecord) -> Card {
    let version = record.current_version();
    let own = version
        .map(|version| version.card.clone())
        .unwrap_or_default();
    Card {
        tenant: record.address.tenant.to_string(),
        name: record.address.agent.to_string(),
        version: record.current,
        created_at: rfc3339_ms(record.created_ms),
        description: own.description,
        input_schema: own.input_schema,
        has_entities: version.is_some_and(|version| version.entities.is_some()),
        has_journal: version.is_some_and(|version| node.wasm.journal_bytes(version) > 0),
    }
}

/// The card of a deployment.
pub(crate) async fn checked(
    description: Option<String>,
    input_schema: Option<String>,
) -> Answer<ports::Card> {
    let is_plain = |text: &str| {
        (1..=DESCRIPTION_CHARS_MAX).contains(&text.chars().count())
            && !text.contains(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\t'))
    };
    let description = description.map(|text| text.trim().replace("\r\n", "\n"));
    if description.as_deref().is_some_and(|text| !is_plain(text)) {
        return Err(Failure::invalid(format!(
            "description must have 1 to {DESCRIPTION_CHARS_MAX} characters, and no control characters besides tabs and line feeds"
        )));
    }
    let input_schema = match input_schema {
        None => None,
        Some(_) if description.is_none() => {
            return Err(Failure::invalid("input_schema needs a description"));
        }
        Some(text) => {
            let checked = spawn_blocking(move || compact_schema(&text)).await;
            let checked = checked.map_err(|error| {
                Failure::internal("the check of the schema was interrupted", &error)
            })?;
            Some(checked.map_err(|reason| Failure::invalid(format!("input_schema: {reason}")))?)
        }
    };
    Ok(ports::Card {
        description,
        input_schema,
    })
}

/// The schema without white space, so that its layout is no change. It can take a second of processor time.
fn compact_schema(text: &str) -> Result<String, String> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(format!("at most {SCHEMA_BYTES_MAX} bytes are permitted"));
    }
    let text = text.trim_start_matches('\u{feff}');
    let input_schema: Value =
        serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    let has =
        |name: &str, is_valid: fn(&Value) -> bool| input_schema.get(name).is_none_or(is_valid);
    if input_schema.get("type").is_none_or(|kind| kind != "object") {
        return Err(
            "the arguments of a tool are an object, so the schema needs `\"type\": \"object\"`"
                .to_owned(),
        );
    }
    // Clients refuse the whole list of tools because of one such schema.
    let are_schemas = |all: &Value| {
        all.as_object()
            .is_some_and(|all| all.values().all(Value::is_object))
    };
    let are_names = |all: &Value| {
        all.as_array()
            .is_some_and(|all| all.iter().all(Value::is_string))
    };
    if !has("properties", are_schemas) || !has("required", are_names) {
        return Err(
            "`properties` must be an object of schemas, and `required` a list of names".to_owned(),
        );
    }
    let tool = Description {
        name: String::new(),
        description: String::new(),
        input_schema,
    };
    tool.mistake()
        .map_or_else(|| Ok(tool.input_schema.to_string()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn card_of(description: Option<&str>, schema: Option<&str>) -> Answer<ports::Card> {
        checked(description.map(str::to_owned), schema.map(str::to_owned)).await
    }

    #[tokio::test]
    async fn layout_of_a_card_is_no_change() {
        let card = card_of(
            Some("One.\r\nTwo.\r\n"),
            Some("\u{feff}{ \"type\":\r\n \"object\" }"),
        )
        .await
        .unwrap();
        assert_eq!(card.description.as_deref(), Some("One.\nTwo."));
        assert_eq!(card.input_schema.as_deref(), Some(r#"{"type":"object"}"#));
        let of_zod = r#"{"$schema": "http://json-schema.org/draft-07/schema#", "type": "object"}"#;
        assert!(card_of(Some("a"), Some(of_zod)).await.is_ok());
        assert!(
            card_of(Some(&"ä".repeat(DESCRIPTION_CHARS_MAX)), None)
                .await
                .is_ok()
        );
    }

    #[tokio::test]
    async fn invalid_card_is_refused_with_its_cause() {
        let (long, large) = (
            "a".repeat(DESCRIPTION_CHARS_MAX + 1),
            " ".repeat(SCHEMA_BYTES_MAX + 1),
        );
        for (description, schema, expected) in [
            (Some(" "), None, "1 to 2000"),
            (Some(&*long), None, "1 to 2000"),
            (Some("a\u{1b}[2J"), None, "control characters"),
            (None, Some("{}"), "needs a description"),
            (Some("a"), Some(&*large), "16384 bytes"),
            (
                Some("a"),
                Some(r#"{"type": "object", "properties": {"a": {"type": "strin"}}}"#),
                "2020-12",
            ),
            (
                Some("a"),
                Some(r##"{"type": "object", "properties": {"a": {"$ref": "#/$defs/no"}}}"##),
                "2020-12",
            ),
            (Some("a"), Some("{"), "invalid JSON"),
            (Some("a"), Some(r#"{"type": "string"}"#), "are an object"),
            (
                Some("a"),
                Some(r#"{"type": "object", "properties": {"a": "string"}}"#),
                "object of schemas",
            ),
            (
                Some("a"),
                Some(r#"{"type": "object", "required": true}"#),
                "list of names",
            ),
        ] {
            let failure = card_of(description, schema).await.unwrap_err();
            assert!(failure.detail().contains(expected), "{failure:?}");
        }
    }
}
