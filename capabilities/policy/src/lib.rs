//! Policies in Cedar: the vocabulary ([`schema`]), the documents that operators write ([`PolicyDocument`]), and the
//! engine that decides and explains ([`Engine`]).
//!
//! Pure, like `caxton-capabilities`: no clock, no socket, no file and no random number is read here. The
//! time comes with each request and time zones are compiled in, so that every node decides alike.
//! [`load`] makes an engine from valid documents or fails; an engine is replaced, never changed. Signing, storing and
//! sending documents is done elsewhere.
#![forbid(unsafe_code)]

mod approval;
mod cache;
mod cases;
mod clock;
mod directory;
mod document;
mod engine;
mod facts;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod import;
mod lint;
mod load;
mod problem;
mod reads;
pub mod schema;
mod slice;
mod stack;
#[cfg(test)]
mod tests;
mod yaml;

pub use cases::{
    CASES_BYTES_MAX, Case, CaseResult, Cases, Question, decision_text, decode_request,
};
pub use clock::ZONES_MAX;
pub use directory::Directory;
pub use document::{
    BUILTIN, DOCUMENT_BYTES_MAX, NESTING_MAX, OPERATORS_MAX, PolicyDocument, TEXT_BYTES_MAX,
};
pub use engine::{Considered, Engine, Explanation, Said};
pub use import::{Imported, RULES_MAX, import};
pub use lint::{Code, Lint, lint};
pub use load::{DOCUMENTS_MAX, POLICIES_MAX, Source, builtin, load};
pub use problem::{PROBLEMS_MAX, Position, Problem, Problems};
