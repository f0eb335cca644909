//! Approval rules: a `forbid` with the annotation `@approval` holds a call until operators approve it.
//!
//! SECURITY: a program chooses the arguments and the path of its call, and the receiver may parse them differently than
//! the node. So a fact that is missing or has two readings is left out of the context. Cedar fails when a condition
//! reaches it, and a rule that fails holds the call. A rule cannot avoid that with `has`, which is refused for these
//! facts.
//!
//! | file | responsibility |
//! |---|---|
//! | `rule` | annotations and scope of a rule |
//! | `conditions` | the facts that a rule reads, and the types of its arguments |
//! | `arguments` | the JSON of a call |
//! | `fractions` | comparisons of decimal numbers with integers |
//! | `evaluate` | the rules that hold one call |

mod arguments;
mod conditions;
mod evaluate;
mod fractions;
mod rule;

pub(crate) use conditions::misplaced_fact;
pub(crate) use evaluate::{CallContent, terms};
pub(crate) use rule::ApprovalRule;
