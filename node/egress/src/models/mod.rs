//! Language models behind one interface. Each provider's file writes its request, and reads its documents into a `Draft`.

mod anthropic;
mod draft;
mod generation;
mod ollama;
mod openai;
mod prompt;
#[cfg(test)]
mod tests;

pub use generation::{Generation, Model, Provider};
pub use prompt::{Completion, Prompt, Role, ToolCall, Turn};
