//! Signing in to the console.

use serde::{Deserialize, Serialize};

use super::SecretText;

/// Requests a link that signs in to the console with the caller's credential.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewConsoleLink {
    /// What to show: the name or id of an agent or a node, or the id of a trace, message or conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_length = 386))]
    pub id: Option<String>,
}

/// A link that signs in once, on the node that created it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ConsoleLink {
    /// The link without scheme, host and port. It is a secret.
    pub path: SecretText,
    /// When the link expires.
    pub expires_at: String,
}

/// Sets the password with which an operator signs in to the console.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    /// 12 to 128 characters, at least 5 different ones. The settings `console.password_…` can demand more.
    pub password: SecretText,
}

/// The secret of an operator's one-time codes (RFC 6238). It is shown only once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecondFactor {
    /// Name of the operator.
    pub operator: String,
    /// The secret in Base32.
    pub secret: SecretText,
    /// The same as an `otpauth://` URI, for an authenticator app.
    pub uri: SecretText,
}
