//! Files of a node: settings, keys, certificates and markers, and the encryption of its data.
//!
//! | module | responsibility |
//! |---|---|
//! | [`text`] | text from files and variables: encodings, line endings, keys and tokens |
//! | [`secret_file`] | permissions of files with secrets |
//! | [`durable`] | files and folders that are complete after a power failure |
//! | [`full_disk`] | recognizing a full disk |
//! | [`data_file`] | files in the data folder, which may be encrypted |
//! | [`encryption`] | the keys and the format of those files |
//!
//! The store and the audit log have their own formats, and write them through [`DataFile`].
#![forbid(unsafe_code)]

pub mod data_file;
pub mod durable;
pub mod encryption;
pub mod full_disk;
pub mod secret_file;
pub mod text;

pub use data_file::{Access, DataFile};
pub use durable::{Draft, FileError};
