//! The types of a call's request and answer, which its caller and its handler share.

use std::{fmt, marker::PhantomData};

use serde::{Serialize, de::DeserializeOwned};

use super::CallKind;
use crate::transport::frame;

/// A request or an answer.
pub trait Payload: Sized {
    /// Its bytes on the wire.
    fn into_bytes(self) -> Vec<u8>;

    /// `None` if the bytes are malformed.
    fn from_bytes(bytes: Vec<u8>) -> Option<Self>;
}

/// The postcard encoding. Fields that a later version has added at the end are ignored.
impl<T: Serialize + DeserializeOwned> Payload for T {
    fn into_bytes(self) -> Vec<u8> {
        frame::encode(&self)
    }

    fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        frame::decode(&bytes).ok()
    }
}

/// Bytes with a format of their own, which are sent without a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Raw(pub Vec<u8>);

impl Payload for Raw {
    fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        Some(Self(bytes))
    }
}

/// A kind of call with the request `Q` and the answer `A`.
pub struct Call<Q, A> {
    pub(super) kind: CallKind,
    pub(super) answer_bytes_max: usize,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Clone for Call<Q, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, A> Copy for Call<Q, A> {}

impl<Q, A> fmt::Debug for Call<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl<Q: Payload, A: Payload> Call<Q, A> {
    /// Declares the types of a kind.
    #[must_use]
    pub const fn new(kind: CallKind) -> Self {
        Self {
            kind,
            answer_bytes_max: kind.answer_bytes_max(),
            types: PhantomData,
        }
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(self) -> CallKind {
        self.kind
    }

    /// The same call, for a request that is encoded already.
    #[must_use]
    pub const fn raw(self) -> Call<Raw, Raw> {
        Call {
            kind: self.kind,
            answer_bytes_max: self.answer_bytes_max,
            types: PhantomData,
        }
    }

    /// The same call, for a caller that accepts less than the kind permits.
    #[must_use]
    pub fn with_answer_bytes_max(mut self, bytes: usize) -> Self {
        self.answer_bytes_max = self.answer_bytes_max.min(bytes);
        self
    }

    /// Decodes the request for its handler.
    ///
    /// # Errors
    /// It is malformed. The text is for the caller.
    pub fn request(self, bytes: Vec<u8>) -> Result<Q, String> {
        Q::from_bytes(bytes).ok_or_else(|| "the request is malformed".to_owned())
    }

    /// Encodes the answer of its handler.
    #[must_use]
    pub fn answer(self, answer: A) -> Vec<u8> {
        answer.into_bytes()
    }
}
