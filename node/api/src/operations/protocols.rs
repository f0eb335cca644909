//! The cards of agents, and the protocols of other products by which clients reach agents.

#![expect(missing_docs, reason = "the rows describe the paths")]

use caxton_capabilities::PolicyAction::Send;

use super::{
    Access, Content, LimitClass, List, Operation, Responder,
    row::{IDEMPOTENCY_KEY, get, post, section},
};
use crate::{queries::CardsQuery, types::Card};

pub const CARDS: &str = "/api/v1/cards";
pub const CARD: &str = "/api/v1/tenants/{tenant}/agents/{agent}/card";
pub const OPENAI_MODELS: &str = "/v1/models";
pub const OPENAI_CHAT: &str = "/v1/chat/completions";
pub const MCP: &str = "/mcp";
pub const A2A: &str = "/a2a/{tenant}/{agent}";
pub const A2A_CARD: &str = "/a2a/{tenant}/{agent}/.well-known/agent-card.json";
pub const A2A_ONLY_CARD: &str = "/.well-known/agent-card.json";

/// JSON whose schema is that of another product.
const FOREIGN: Content = Content::Text("application/json");

pub(super) fn sections() -> Vec<Vec<Operation>> {
    vec![
        section("cards", cards()),
        section("other protocols", protocols()),
    ]
}

fn cards() -> Vec<Operation> {
    vec![
        get("list_cards", CARDS)
            .doc("Lists the agents to which the caller may send, with their descriptions.")
            .access(Access::Filtered(Send))
            .merged_list(List::Cards)
            .query::<CardsQuery>()
            .page::<Card>("A page of cards"),
        get("get_card", CARD)
            .doc("Shows the description of an agent to which the caller may send.")
            .access(Access::OneOf(&[Send]))
            .at(Responder::Agent)
            .limit(LimitClass::Message)
            .json::<Card>(200, "The card"),
    ]
}

/// Each is translated into other operations, which authorize it.
fn protocols() -> Vec<Operation> {
    let translated = |row: Operation, response| {
        row.access(Access::Filtered(Send))
            .limit(LimitClass::Message)
            .raw(FOREIGN, response)
    };
    let sending = |row: Operation, request, response| {
        translated(row, response)
            .sends()
            .without_dry_run()
            .raw_body(FOREIGN, request)
    };
    vec![
        translated(get("list_openai_models", OPENAI_MODELS), "OpenAI's list of models")
            .doc("Lists the agents to which the caller may send, as models of OpenAI's API."),
        sending(
            post("create_chat_completion", OPENAI_CHAT),
            "OpenAI's request of a chat completion",
            "The completion, or with `stream` its chunks as server-sent events",
        )
        .doc("Sends a durable message to the agent or entity in `model`, and returns its reply as a chat completion.").for_users()
        .parameter("Idempotency-Key", IDEMPOTENCY_KEY),
        sending(post("call_mcp", MCP), "A JSON-RPC message of MCP", "Its response")
            .doc("Serves the agents that have a description as tools of the Model Context Protocol.")
            .parameter("Idempotency-Key", IDEMPOTENCY_KEY)
            .status(202, "The notification was accepted"),
        translated(get("get_a2a_card", A2A_CARD), "The agent card")
            .doc("Shows the A2A card of an agent that has a description."),
        translated(get("get_only_a2a_card", A2A_ONLY_CARD), "The agent card")
            .doc("Shows the A2A card of the only agent with a description to which the caller may send.")
            .status(404, "There is no such agent, or there are several"),
        sending(
            post("call_a2a", A2A),
            "A JSON-RPC request of A2A 1.0",
            "Its response, or for a stream server-sent events",
        )
        .doc("Serves an agent by A2A: a message is a durable one, and a task is a run."),
    ]
}
