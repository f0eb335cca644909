//! The encoding of tokens, known only to these files (docs/internals/formats/token.md, "Bytes"). There is exactly one
//! encoding of each token, and one token for each encoding.
//!
//! Lengths are checked before anything is allocated. Signatures are not verified here: `verify.rs` does that.

mod read;
mod write;

use crate::{
    key::{CLASSICAL_BYTES, QUANTUM_BYTES, Twice},
    terms::Block,
    text::TextError,
};

pub(crate) use read::{Reader, decode};
pub(crate) use write::{body, encode, grant_bytes, short, text};

/// Longest token: 16 KiB, of which the issuer's signatures are 3.3. It fits where a request's headers fit.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Blocks of one token: verifying costs one ML-DSA-65 and at most so many Ed25519 signatures, some 0.3 ms.
pub const BLOCKS_MAX: usize = 8;
/// What a token's text begins with.
pub const TOKEN_PREFIX: &str = "cxt1.";
/// What a token's bytes begin with: a name and the version.
const MAGIC: [u8; 4] = *b"CXT\x01";

/// The bytes or text are not a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WireError {
    /// The text is malformed.
    #[error("the text of the token is malformed")]
    Text(#[source] TextError),
    /// Too many bytes.
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    Long,
    /// The header is not that of this version.
    #[error("the header is not that of a token of version 1")]
    Magic,
    /// The end is missing.
    #[error("the token is truncated")]
    Short,
    /// Bytes follow the end of the token or of a block.
    #[error("trailing bytes after the token or a block: {0}")]
    Trailing(usize),
    /// No block, or too many.
    #[error("a token has 1 to {BLOCKS_MAX} blocks, this one has {0}")]
    Blocks(u8),
    /// An issued block that is not the first, or a delegated one that is.
    #[error("block {block} has the wrong kind: only block 0 is an issued block")]
    Kind {
        /// The block, from 0.
        block: u8,
    },
    /// An unknown field, or a required one is missing.
    #[error("block {block} lacks a required field or has an unknown one")]
    Fields {
        /// The block, from 0.
        block: u8,
    },
    /// A value outside its grammar or bound.
    #[error("block {block} has an invalid value in `{field}`")]
    Value {
        /// The block, from 0.
        block: u8,
        /// The field.
        field: &'static str,
    },
    /// Entries that are unsorted or duplicated.
    #[error("block {block} has unsorted or duplicate entries in `{field}`")]
    Order {
        /// The block, from 0.
        block: u8,
        /// The field.
        field: &'static str,
    },
}

/// The signatures of a block: the first block has two, each other one.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Seal {
    Issued(Twice),
    Delegated([u8; CLASSICAL_BYTES]),
}

impl Seal {
    const fn bytes(first: bool) -> usize {
        if first {
            CLASSICAL_BYTES + QUANTUM_BYTES
        } else {
            CLASSICAL_BYTES
        }
    }
}

/// A block with its signatures.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Signed {
    pub(crate) block: Block,
    pub(crate) seal: Seal,
}

/// Bits of the header that tells which fields follow, in their order.
mod field {
    pub(super) const HOLDER: u16 = 1;
    pub(super) const SUBJECT: u16 = 1 << 1;
    pub(super) const NOT_BEFORE: u16 = 1 << 2;
    pub(super) const EXPIRES: u16 = 1 << 3;
    pub(super) const AUDIENCE: u16 = 1 << 4;
    pub(super) const TENANT: u16 = 1 << 5;
    pub(super) const RATE: u16 = 1 << 6;
    pub(super) const BYTES_MAX: u16 = 1 << 7;
    pub(super) const PERFORMATIVES: u16 = 1 << 8;
    pub(super) const CONVERSATION: u16 = 1 << 9;
    pub(super) const ALL: u16 = (1 << 10) - 1;
    /// Required fields of a first block.
    pub(super) const FIRST: u16 = NOT_BEFORE | EXPIRES;
}

#[cfg(test)]
mod tests;
