//! Passes calls of other members to a part of the node that this crate does not know, and that registers here when it starts.

use std::{
    fmt,
    sync::{Arc, OnceLock, Weak},
};

use caxton_mesh::CallHandler;
use tokio::sync::RwLock;

/// The registered handler. Until there is one, and after it was dropped, calls are refused.
#[derive(Clone, Default)]
pub struct HandlerSlot {
    handler: Arc<OnceLock<Weak<dyn CallHandler>>>,
    /// Locked while calls wait for the registration.
    registering: Arc<RwLock<()>>,
}

impl fmt::Debug for HandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HandlerSlot")
            .field(&self.handler.get().is_some())
            .finish()
    }
}

impl HandlerSlot {
    /// Lets calls wait until the result is dropped: the node reports that it is ready before it has registered.
    #[must_use]
    pub fn hold_calls(&self) -> impl Send + use<> {
        Arc::clone(&self.registering).try_write_owned()
    }

    /// Registers the handler, once. It stops serving when its last owner drops it.
    pub fn register<T: CallHandler>(&self, handler: &Arc<T>) {
        let handler: Weak<T> = Arc::downgrade(handler);
        let _only_once = self.handler.set(handler);
    }

    /// The handler, or the refusal for the caller.
    pub(crate) async fn handler(&self) -> Result<Arc<dyn CallHandler>, String> {
        if self.handler.get().is_none() {
            drop(self.registering.read().await);
        }
        let handler = self.handler.get().and_then(Weak::upgrade);
        handler.ok_or_else(|| "the node is starting or stopping".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Refusing;

    impl CallHandler for Refusing {}

    #[tokio::test]
    async fn calls_are_refused_before_the_api_starts_and_after_it_stopped() {
        let slot = HandlerSlot::default();
        assert!(slot.handler().await.is_err());
        let (handler, held) = (Arc::new(Refusing), slot.hold_calls());
        let register = async {
            slot.register(&handler);
            drop(held);
        };
        let (found, ()) = tokio::join!(biased; slot.handler(), register);
        assert!(found.map(drop).is_ok());
        drop(handler);
        assert!(slot.handler().await.is_err());
    }
}
