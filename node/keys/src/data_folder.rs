//! The key-encryption key of a data folder, for a key in a provider: 256 random bits, which the folder has only wrapped.
//! The provider is needed for a start, and not afterwards.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use caxton_capabilities::hex::hex;
use caxton_config::KeyReference;
use caxton_files::{FileError, durable, encryption::Kek};
use zeroize::Zeroizing;

use crate::{
    backend::{Cause, ProviderError, random},
    https::id_of,
    providers::Providers,
};

const CONTEXT: &[u8] = b"caxton data folder 1";
const SUBJECT: &str = "data folder";
/// AWS has the longest ciphertexts: up to 6 KiB.
const FILE_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, thiserror::Error)]
pub enum WrappedKekError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

fn path(key: &KeyReference, data: &Path) -> PathBuf {
    data.join(format!("kek-{}", hex(&id_of(&key.to_string()))))
}

/// Reads the folder's key-encryption key and unwraps it with `key`. Returns `None` if its file is missing. Blocks.
pub fn read(
    providers: &Providers,
    key: &KeyReference,
    data: &Path,
) -> Result<Option<Kek>, WrappedKekError> {
    let wrapped = match durable::read(&path(key, data), FILE_BYTES_MAX) {
        Err(error) if error.source.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let plain = providers.unwrap(key, SUBJECT, CONTEXT, &wrapped)?;
    let bytes = <&[u8; 32]>::try_from(plain.as_slice());
    let bytes = bytes.map_err(|_length| {
        Cause::Damaged
            .because("the unwrapped key has another length")
            .of(key.provider)
    })?;
    Ok(Some(Kek::new(bytes)))
}

/// Creates and stores a wrapped key-encryption key, unless its file exists. Blocks.
pub fn create(
    providers: &Providers,
    key: &KeyReference,
    data: &Path,
) -> Result<(), WrappedKekError> {
    let path = path(key, data);
    if !path.exists() {
        let bytes = Zeroizing::new(random::<32>().map_err(|failure| failure.of(key.provider))?);
        durable::write(
            &path,
            &providers.wrap(key, SUBJECT, CONTEXT, &*bytes)?,
            0o600,
        )?;
    }
    Ok(())
}
