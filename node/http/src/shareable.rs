//! A box that is known to be `Send` and `Sync`, for large types that many futures hold.
//!
//! The compiler proves that a future is `Send` by visiting every type that it reaches, and repeats much of that proof for each
//! future. Every handler reaches all parts of the node, and these proofs took half of the time to check this crate. A trait
//! object ends the search: it is `Send` and `Sync` by declaration, and its content is checked once, when it is boxed. The price
//! is one indirect call for each access.

use std::{borrow::Borrow, fmt, ops::Deref};

/// A `T` that threads can share.
pub struct Shareable<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> From<T> for Shareable<T> {
    fn from(value: T) -> Self {
        Self(Box::new(value))
    }
}

impl<T> Deref for Shareable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Borrow::<T>::borrow(&*self.0)
    }
}

impl<T: fmt::Debug> fmt::Debug for Shareable<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, formatter)
    }
}
