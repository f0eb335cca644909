//! Changes of agents that are stored, but fail afterwards: a shard is not reached, or the actor does not start.
//!
//! The client gets the error. The change is in force all the same, so its handler continues, and it has its audit event.

use caxton_actors::{registry::RegistryError, shards::ShardsError};

use crate::problem::Failure;

/// The outcome of a change that is stored, and the failure for [`Done::incomplete`](crate::plan::Done::incomplete). Errors of the
/// registry carry no outcome, so `planned` replaces it.
///
/// # Errors
/// The change is not stored.
pub(crate) fn stored<T>(
    result: Result<T, RegistryError>,
    planned: T,
) -> Result<(T, Option<Failure>), RegistryError> {
    match result {
        Ok(outcome) => Ok((outcome, None)),
        Err(
            error @ (RegistryError::Shards(ShardsError::NotUpdated(..))
            | RegistryError::NotStarted(_)),
        ) => Ok((planned, Some(error.into()))),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_after_the_commit_count_as_stored() {
        let agent = || "acme/chat".parse().unwrap();
        let missed = ShardsError::NotUpdated(agent(), String::new());
        let unreachable = ShardsError::Unreachable(agent(), String::new());
        for (result, expected) in [
            (Ok("done"), Some(("done", false))),
            (Err(RegistryError::Shards(missed)), Some(("planned", true))),
            (
                Err(RegistryError::NotStarted(String::new())),
                Some(("planned", true)),
            ),
            (Err(RegistryError::Shards(unreachable)), None),
            (Err(RegistryError::UnderWay(agent())), None),
        ] {
            let found = stored(result, "planned").ok();
            assert_eq!(
                found.map(|(outcome, failure)| (outcome, failure.is_some())),
                expected
            );
        }
    }
}
