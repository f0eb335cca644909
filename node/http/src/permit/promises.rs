//! Access to the node for the holder of a promise's URL.

use std::sync::Arc;

use caxton_actors::runs::{FoundRun, PromiseToken, SignalError};

use super::HandlerContext;
use crate::{app::App, problem::Answer};

impl HandlerContext {
    /// The node's parts and the run, if the token is that of a promise on this node that is open or has a value.
    pub(crate) fn permit_promise(
        &self,
        token: &PromiseToken,
        value: &[u8],
    ) -> Answer<Option<(&Arc<App>, FoundRun)>> {
        let found = self.app.tree.gateway.find_run(token.run)?;
        // SECURITY: the holder could otherwise name another tenant, to avoid a block or a rate limit.
        let Some(run) = found.filter(|run| run.record.receiver == token.agent) else {
            return Ok(None);
        };
        match run.check_promise(&token.name, Some(token.secret), value) {
            // The secret is right. Another value is refused when it is stored, after the rate limit.
            Ok(()) | Err(SignalError::Resolved) => Ok(Some((&self.app, run))),
            Err(SignalError::UnknownPromise | SignalError::Ended) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
