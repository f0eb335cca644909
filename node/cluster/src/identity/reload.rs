//! Reloads the files of `api.tls`, for example after a renewal by another tool.

use std::{
    sync::{Arc, PoisonError},
    time::SystemTime,
};

use super::{Identity, IdentityError, Source, load_files, of_member};
use crate::files::Membership;

impl Identity {
    /// Uses the current contents of the files of `api.tls`; `false` if the node has no such files.
    ///
    /// # Errors
    /// The files cannot be used; the previous certificate stays in use.
    pub fn reload(&self, now: SystemTime) -> Result<bool, IdentityError> {
        // A certificate that the CA issues at the same moment must not be lost.
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let current = match &self.source {
            Source::Member { web: None, .. } => return Ok(false),
            Source::Files(files) => load_files(files, None, self.suites())?,
            Source::Member { data, web, .. } => {
                let Some(membership) = Membership::read(data, now)? else {
                    return Ok(false);
                };
                of_member(&membership, web.as_ref(), self.suites())?
            }
        };
        self.current.store(Arc::new(current));
        Ok(true)
    }
}
