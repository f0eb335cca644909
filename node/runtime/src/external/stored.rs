//! External calls as a journal has them: the digest of a request, and the events of its result. Pure.

use caxton_actors::{agent::CallRequest, own_keys::Bytes};
use caxton_capabilities::{Digest, Performative};
use caxton_egress::Masker;
use caxton_protocols::models::{is_for_node, model_in};
use caxton_sandbox::{
    CallError, Completion, Delivery, ExternalCall, ExternalEvent, HttpResponse, Message, Tool,
    ToolCall,
};
use serde::{Deserialize, Serialize};

use crate::messages::{performative_of, performative_to};

/// Characters of a target in an error.
const TARGET_CHARS_MAX: usize = 100;

/// The request of a call; `None` for a secret or a part, which are never stored.
///
/// SECURITY: the secrets that the program has read are masked first, so that the digest cannot confirm a guess of one.
pub(super) fn request_of(call: &ExternalCall, revealed: &Masker) -> Option<CallRequest> {
    let is_streamed = matches!(
        call,
        ExternalCall::FetchStream(_) | ExternalCall::CompleteStream(..)
    );
    let mut digests = vec![u8::from(is_streamed)];
    let mut add = |tag: u8, fields: &[&[u8]]| {
        digests.push(tag);
        digests.extend(
            fields
                .iter()
                .flat_map(|field| Digest::of(&revealed.bytes(field)).0),
        );
    };
    let target = match call {
        // The headers have the library's version and platform, which have no effect here.
        ExternalCall::Fetch(request) | ExternalCall::FetchStream(request)
            if is_for_node(&request.headers) =>
        {
            add(7, &[request.url.as_bytes(), &request.body]);
            format!("model {}", model_in(&request.body))
        }
        ExternalCall::Fetch(request) | ExternalCall::FetchStream(request) => {
            add(
                0,
                &[
                    request.method.as_bytes(),
                    request.url.as_bytes(),
                    &request.body,
                ],
            );
            for (name, value) in &request.headers {
                add(1, &[name.as_bytes(), value.as_bytes()]);
            }
            // Senders can read the error, and a path or a user's part can be a credential.
            let url = revealed.text(&request.url);
            let authority = url.split(['/', '?', '#']).nth(2).unwrap_or_default();
            format!(
                "{} {}",
                request.method,
                authority.rsplit('@').next().unwrap_or_default()
            )
        }
        ExternalCall::Complete(prompt, options) | ExternalCall::CompleteStream(prompt, options) => {
            add(
                2,
                &[
                    prompt.model.as_bytes(),
                    &encoded(&(prompt.max_tokens, prompt.temperature), Vec::new()),
                ],
            );
            for turn in &prompt.turns {
                let answered = turn.tool_call_id.as_deref().unwrap_or_default();
                add(
                    3,
                    &[
                        &[turn.role as u8],
                        turn.text.as_bytes(),
                        answered.as_bytes(),
                    ],
                );
                for call in &turn.tool_calls {
                    add(
                        4,
                        &[&call.id, &call.name, &call.arguments].map(String::as_bytes),
                    );
                }
            }
            for tool in &prompt.tools {
                add(
                    5,
                    &[&tool.name, &tool.description, &tool.input_schema].map(String::as_bytes),
                );
            }
            if let Some(options) = options {
                let texts = [&options.tool_choice, &options.schema];
                add(
                    8,
                    &texts.map(|text| text.as_deref().unwrap_or_default().as_bytes()),
                );
                for (turn, url) in &options.images {
                    add(9, &[&turn.to_le_bytes(), url.as_bytes()]);
                }
            }
            format!("model {}", prompt.model)
        }
        ExternalCall::Embed(model, texts, dimensions) => {
            add(10, &[model.as_bytes(), &encoded(dimensions, Vec::new())]);
            for text in texts {
                add(11, &[text.as_bytes()]);
            }
            format!("model {model}")
        }
        ExternalCall::Tool(name, arguments) => {
            add(6, &[name.as_bytes(), arguments.as_bytes()]);
            format!("tool {name}")
        }
        ExternalCall::ListTools => "the list of tools".to_owned(),
        ExternalCall::Secret(_) | ExternalCall::Part(..) => return None,
    };
    Some(CallRequest {
        target: revealed
            .text(&target)
            .chars()
            .filter(|letter| !letter.is_control())
            .take(TARGET_CHARS_MAX)
            .collect(),
        digest: Digest::of(&digests).0,
    })
}

/// The format of an [`ExternalEvent`], which must not change with the contract.
#[derive(Serialize, Deserialize)]
enum StoredEvent {
    Head(u16, Vec<(String, String)>),
    Data(Bytes),
    Text(String),
    End,
    Response(u16, Vec<(String, String)>, Bytes),
    Completion {
        text: String,
        tool_calls: Vec<[String; 3]>,
        stop_reason: String,
        tokens: [u64; 2],
    },
    Tools(Vec<[String; 3]>),
    Value(Bytes),
    Failed(String, String),
    Reply(Box<StoredReply>),
    Resolved(Bytes),
}

#[derive(Serialize, Deserialize)]
struct StoredReply {
    /// Id, sender, receiver, conversation and content type.
    texts: [String; 5],
    /// Protocol, `reply-with` and `in-reply-to`.
    labels: [Option<String>; 3],
    performative: Performative,
    reply_by: Option<u64>,
    is_durable: bool,
    content: Bytes,
}

impl From<Message> for StoredReply {
    fn from(reply: Message) -> Self {
        Self {
            texts: [
                reply.id,
                reply.sender,
                reply.receiver,
                reply.conversation_id,
                reply.content_type,
            ],
            labels: [reply.protocol, reply.reply_with, reply.in_reply_to],
            performative: performative_of(reply.performative),
            reply_by: reply.reply_by,
            is_durable: reply.delivery == Delivery::AtLeastOnce,
            content: Bytes(reply.content),
        }
    }
}

impl From<StoredReply> for Message {
    fn from(stored: StoredReply) -> Self {
        let [id, sender, receiver, conversation_id, content_type] = stored.texts;
        let [protocol, reply_with, in_reply_to] = stored.labels;
        Self {
            id,
            sender,
            receiver,
            conversation_id,
            content_type,
            protocol,
            reply_with,
            in_reply_to,
            performative: performative_to(stored.performative),
            reply_by: stored.reply_by,
            delivery: if stored.is_durable {
                Delivery::AtLeastOnce
            } else {
                Delivery::AtMostOnce
            },
            content: stored.content.0,
        }
    }
}

fn encoded(value: &impl Serialize, mut bytes: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, &mut bytes).expect("texts, numbers and lists have an encoding");
    bytes
}

pub(super) fn append(event: ExternalEvent, bytes: &mut Vec<u8>) {
    let stored = match event {
        ExternalEvent::Head(head) => StoredEvent::Head(head.status, head.headers),
        ExternalEvent::Data(data) => StoredEvent::Data(Bytes(data)),
        ExternalEvent::Text(text) => StoredEvent::Text(text),
        ExternalEvent::End => StoredEvent::End,
        ExternalEvent::Response(whole) => {
            StoredEvent::Response(whole.status, whole.headers, Bytes(whole.body))
        }
        ExternalEvent::Completion(whole) => StoredEvent::Completion {
            text: whole.text,
            tool_calls: whole
                .tool_calls
                .into_iter()
                .map(|call| [call.id, call.name, call.arguments])
                .collect(),
            stop_reason: whole.stop_reason,
            tokens: [whole.input_tokens, whole.output_tokens],
        },
        ExternalEvent::Tools(tools) => StoredEvent::Tools(
            tools
                .into_iter()
                .map(|tool| [tool.name, tool.description, tool.input_schema])
                .collect(),
        ),
        ExternalEvent::Value(value) => StoredEvent::Value(Bytes(value)),
        ExternalEvent::Failed(error) => StoredEvent::Failed(error.kind, error.reason),
        ExternalEvent::Reply(reply) => StoredEvent::Reply(Box::new((*reply).into())),
        ExternalEvent::Resolved(value) => StoredEvent::Resolved(Bytes(value)),
    };
    *bytes = encoded(&stored, std::mem::take(bytes));
}

/// The first event, and its length.
pub(super) fn first(bytes: &[u8]) -> Option<(ExternalEvent, usize)> {
    let (stored, rest) = postcard::take_from_bytes(bytes).ok()?;
    let response = |status, headers, body| HttpResponse {
        status,
        headers,
        body,
    };
    let event = match stored {
        StoredEvent::Head(status, headers) => {
            ExternalEvent::Head(response(status, headers, Vec::new()))
        }
        StoredEvent::Data(data) => ExternalEvent::Data(data.0),
        StoredEvent::Text(text) => ExternalEvent::Text(text),
        StoredEvent::End => ExternalEvent::End,
        StoredEvent::Response(status, headers, body) => {
            ExternalEvent::Response(response(status, headers, body.0))
        }
        StoredEvent::Completion {
            text,
            tool_calls,
            stop_reason,
            tokens: [input_tokens, output_tokens],
        } => ExternalEvent::Completion(Completion {
            text,
            tool_calls: tool_calls
                .into_iter()
                .map(|[id, name, arguments]| ToolCall {
                    id,
                    name,
                    arguments,
                })
                .collect(),
            stop_reason,
            input_tokens,
            output_tokens,
        }),
        StoredEvent::Tools(tools) => ExternalEvent::Tools(
            tools
                .into_iter()
                .map(|[name, description, input_schema]| Tool {
                    name,
                    description,
                    input_schema,
                })
                .collect(),
        ),
        StoredEvent::Value(value) => ExternalEvent::Value(value.0),
        StoredEvent::Failed(kind, reason) => ExternalEvent::Failed(CallError { kind, reason }),
        StoredEvent::Reply(reply) => ExternalEvent::Reply(Box::new((*reply).into())),
        StoredEvent::Resolved(value) => ExternalEvent::Resolved(value.0),
    };
    Some((event, bytes.len() - rest.len()))
}

#[cfg(test)]
mod tests {
    use caxton_egress::SecretValue;
    use caxton_sandbox::HttpRequest;

    use super::*;

    #[test]
    fn events_have_a_stable_format() {
        let stored: [&[u8]; 9] = [
            b"\x00\xc8\x01\x01\x01a\x01b",
            b"\x01\x01a",
            b"\x02\x01a",
            b"\x03",
            b"\x04\xc8\x01\x00\x01a",
            b"\x05\x01a\x01\x01b\x01c\x01d\x03end\x0a\x05",
            b"\x06\x01\x01a\x01b\x01c",
            b"\x07\x02{}",
            b"\x08\x04busy\x01a",
        ];
        for (number, bytes) in stored.into_iter().enumerate() {
            let ((event, length), mut again) = (first(bytes).unwrap(), Vec::new());
            assert_eq!((event.is_last(), length), (number >= 3, bytes.len()));
            append(event, &mut again);
            assert_eq!(again, bytes);
            assert!(first(&bytes[..length - 1]).is_none());
        }
    }

    #[test]
    fn request_depends_on_its_contents_but_not_on_secrets() {
        let request = |secret: &str, body: &str| {
            let mut revealed = Masker::default();
            revealed.add(&SecretValue::new(secret.as_bytes().to_vec().into(), true));
            let call = ExternalCall::Fetch(HttpRequest {
                method: "POST".into(),
                url: format!("https://user:password@example.com/path?key={secret}"),
                headers: vec![("authorization".into(), secret.into())],
                body: body.into(),
                timeout_ms: None,
                follow_redirects: true,
            });
            request_of(&call, &revealed).unwrap()
        };
        assert_eq!(request("first-value", "a"), request("rotated-value", "a"));
        assert_ne!(request("first-value", "a"), request("first-value", "b"));
        assert_eq!(request("first-value", "a").target, "POST example.com");
        assert_eq!(
            request_of(&ExternalCall::Secret("key".into()), &Masker::default()),
            None
        );
    }
}
