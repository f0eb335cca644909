//! The operator that a node creates at its first start, and the operator's API key.

use std::path::Path;

use caxton_capabilities::Name;
use caxton_config::Secret;
use caxton_environment::{
    Environment,
    key_files::{IdentityError, read_text, refuse_exposed},
};
use caxton_files::durable;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

/// The name of that operator.
const OPERATOR: &str = "admin";
/// Reads the operator's API key from the data folder, or creates it. Returns the name, the key and the key's SHA-256.
pub fn first_operator(
    folder: &Path,
    environment: &Environment,
) -> Result<(Name, Secret, [u8; 32]), IdentityError> {
    let path = folder.join("operator.key");
    if !path.exists() {
        durable::write(&path, environment.credential("cxk1_").as_bytes(), 0o600)?;
    }
    refuse_exposed(&path)?;
    let key = Zeroizing::new(read_text(&path)?.trim().to_owned());
    let whole = key
        .strip_prefix("cxk1_")
        .is_some_and(|digits| digits.len() == 64);
    if !whole {
        let reason =
            "the file contains no operator key; remove it to have a new one created".to_owned();
        return Err(IdentityError::Content { path, reason });
    }
    let operator: Name = OPERATOR.parse().expect("the name is a constant");
    let digest: [u8; 32] = Sha256::digest(key.as_bytes()).into();
    Ok((operator, Secret::new(key), digest))
}
