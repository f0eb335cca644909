//! Routes with which operators manage remote agents: enrolment tokens, sessions and groups.

pub(super) mod enrollment_tokens;
pub(super) mod facts;
pub(super) mod groups;
pub(super) mod sessions;
pub(super) mod terminations;
