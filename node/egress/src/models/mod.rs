//! Language models behind one interface. Each provider's file writes its request, and reads its documents into a `Draft`.

mod anthropic;
mod dialect;
mod draft;
mod embeddings;
mod errors;
mod generation;
mod ollama;
mod opaque;
mod openai;
mod prompt;
mod request;
mod responses;
#[cfg(test)]
mod tests;

pub(crate) use dialect::Dialects;
pub use embeddings::Embeddings;
pub use generation::Generation;
pub use prompt::{Completion, Format, Image, Options, Prompt, Role, ToolCall, ToolChoice, Turn};
pub use request::{Model, Provider, check_fields, thinking_tokens};
