//! Google Cloud KMS as a provider, by its REST API. A name is the id of a key in the configured ring, or a resource name.

mod credentials;

use std::{path::PathBuf, time::Duration};

use caxton_config::{GoogleKmsSettings, ProtectionLevel};
use caxton_egress::Client;
use caxton_pki::{KeyAlgorithm, PublicKey, pem};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use self::credentials::Credentials;
use crate::{
    backend::{Backend, Call, Cause, Failure},
    https::{
        base64, bytes, destination, exchange, id_of, public_key, repeated, representative, text,
    },
    secrets::ID_TEXT,
};

/// The public endpoint, and the audience of a service account's tokens.
const SERVICE: &str = "https://cloudkms.googleapis.com/";
/// How often the state of a key is read while the service generates it.
const GENERATED_EVERY: Duration = Duration::from_millis(200);
const DENIED: &str = "PERMISSION_DENIED";

pub(crate) struct GoogleKms {
    client: Client,
    settings: GoogleKmsSettings,
    credentials: Credentials,
}

impl GoogleKms {
    pub(crate) fn new(
        client: Client,
        settings: GoogleKmsSettings,
        credentials_file: PathBuf,
    ) -> Self {
        Self {
            client,
            settings,
            credentials: Credentials::new(credentials_file),
        }
    }

    /// The resource name of a key.
    fn resource(&self, name: &str) -> Result<String, Failure> {
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || "-_/.:".contains(letter);
        if !name.chars().all(is_part) || name.contains("..") {
            return Err(Cause::Refused.because(format!("`{name}` is not the name of a key")));
        }
        if name.contains('/') {
            return Ok(name.to_owned());
        }
        Ok(format!("{}/cryptoKeys/{name}", self.settings.key_ring))
    }

    /// A POST, or without a body a GET.
    async fn send(&self, path: &str, body: Option<&Value>) -> Result<Value, Failure> {
        let token = self.credentials.token(&self.client).await?;
        let endpoint = self.settings.endpoint.as_deref().unwrap_or(SERVICE);
        let to = destination(&format!("{}/v1/{path}", endpoint.trim_end_matches('/')))?;
        let headers = [
            ("authorization", format!("Bearer {}", token.expose())),
            ("content-type", "application/json".to_owned()),
        ];
        let method = if body.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let body = body.map(Value::to_string).unwrap_or_default().into_bytes();
        let (status, answer) = exchange(&self.client, method, &to, &headers, body).await?;
        let kind = text(&answer, "/error/status").unwrap_or_default();
        let cause = match kind {
            _ if status == StatusCode::OK => return Ok(answer),
            "INVALID_ARGUMENT" if path.ends_with(":decrypt") => Cause::Damaged,
            "INVALID_ARGUMENT" | "UNIMPLEMENTED" if path.contains("?cryptoKeyId=") => {
                Cause::Unsupported
            }
            _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                Cause::Unavailable
            }
            _ => Cause::Refused,
        };
        let message = text(&answer, "/error/message").unwrap_or_default();
        Err(cause.because(format!(
            "the service answers {} {kind}: {message}",
            status.as_u16()
        )))
    }

    async fn call(&self, path: &str, body: Option<Value>) -> Result<Value, Failure> {
        repeated(|| self.send(path, body.as_ref())).await
    }

    /// Returns the resource name of a new key.
    async fn create(&self, label: &str, purpose: &str, algorithm: &str) -> Result<String, Failure> {
        let level = match self.settings.protection_level {
            ProtectionLevel::Hsm => "HSM",
            ProtectionLevel::Software => "SOFTWARE",
        };
        let key = json!({ "purpose": purpose, "versionTemplate": { "algorithm": algorithm, "protectionLevel": level } });
        let path = format!("{}/cryptoKeys?cryptoKeyId={label}", self.settings.key_ring);
        self.resource(text(&self.send(&path, Some(&key)).await?, "/name")?)
    }

    async fn crypt(
        &self,
        action: &str,
        name: &str,
        context: &[u8],
        (field, value): (&str, &[u8]),
    ) -> Result<Value, Failure> {
        let request =
            json!({ field: base64(value), "additionalAuthenticatedData": base64(context) });
        self.call(&format!("{}:{action}", self.resource(name)?), Some(request))
            .await
    }
}

impl Backend for GoogleKms {
    fn probe(&self) -> Call<'_, ()> {
        Box::pin(async {
            match self.call(&self.settings.key_ring, None).await {
                // The credentials are valid, and need no right to read the ring.
                Err(failure) if failure.reason.contains(DENIED) => Ok(()),
                answer => answer.map(drop),
            }
        })
    }

    fn find<'a>(&'a self, name: &'a str, is_wrapping: bool) -> Call<'a, ()> {
        Box::pin(async move {
            if !is_wrapping {
                let version = self.call(&self.resource(name)?, None).await?;
                let state = text(&version, "/state")?;
                if state != "ENABLED" {
                    return Err(Cause::Refused.because(format!("`{name}` is {state}")));
                }
            }
            Ok(())
        })
    }

    fn create_signing_key<'a>(
        &'a self,
        label: &'a str,
        algorithm: KeyAlgorithm,
    ) -> Call<'a, (String, PublicKey)> {
        Box::pin(async move {
            // A message has up to 64 KiB, and a cluster state can have more: so its μ is signed.
            let (kind, query) = match algorithm {
                KeyAlgorithm::MlDsa87 => {
                    ("PQ_SIGN_ML_DSA_87_EXTERNAL_MU", "?publicKeyFormat=NIST_PQC")
                }
                KeyAlgorithm::P384 => ("EC_SIGN_P384_SHA384", ""),
            };
            let version =
                self.create(label, "ASYMMETRIC_SIGN", kind).await? + "/cryptoKeyVersions/1";
            while text(&self.call(&version, None).await?, "/state")? == "PENDING_GENERATION" {
                tokio::time::sleep(GENERATED_EVERY).await;
            }
            let answer = self
                .call(&format!("{version}/publicKey{query}"), None)
                .await?;
            let malformed =
                || Cause::Unavailable.because("the public key in the answer is malformed");
            let public = match algorithm {
                KeyAlgorithm::MlDsa87 => {
                    PublicKey::from_raw(algorithm, bytes(&answer, "/publicKey/data")?)
                        .ok_or_else(malformed)?
                }
                KeyAlgorithm::P384 => {
                    let info = pem::decode_section(text(&answer, "/pem")?, "PUBLIC KEY");
                    public_key(algorithm, &info.map_err(|_pem| malformed())?)?
                }
            };
            Ok((version, public))
        })
    }

    fn sign<'a>(
        &'a self,
        name: &'a str,
        public: &'a PublicKey,
        message: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            let field = match public.key_algorithm() {
                KeyAlgorithm::MlDsa87 => "externalMu",
                KeyAlgorithm::P384 => "sha384",
            };
            let request = json!({ "digest": { field: base64(&representative(public, message)) } });
            let path = format!("{}:asymmetricSign", self.resource(name)?);
            bytes(&self.call(&path, Some(request)).await?, "/signature")
        })
    }

    fn create_wrapping_key<'a>(&'a self, label: &'a str) -> Call<'a, String> {
        Box::pin(self.create(label, "ENCRYPT_DECRYPT", "GOOGLE_SYMMETRIC_ENCRYPTION"))
    }

    fn identify<'a>(&'a self, name: &'a str) -> Call<'a, [u8; 8]> {
        Box::pin(async move {
            let answer = self
                .crypt("encrypt", name, ID_TEXT, ("plaintext", ID_TEXT))
                .await?;
            let version = text(&answer, "/name")?;
            Ok(id_of(
                version
                    .split("/cryptoKeyVersions/")
                    .next()
                    .unwrap_or(version),
            ))
        })
    }

    fn wrap<'a>(&'a self, name: &'a str, context: &'a [u8], plain: &'a [u8]) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            bytes(
                &self
                    .crypt("encrypt", name, context, ("plaintext", plain))
                    .await?,
                "/ciphertext",
            )
        })
    }

    fn unwrap<'a>(
        &'a self,
        name: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> Call<'a, Zeroizing<Vec<u8>>> {
        Box::pin(async move {
            let answer = self
                .crypt("decrypt", name, context, ("ciphertext", wrapped))
                .await?;
            bytes(&answer, "/plaintext").map(Zeroizing::new)
        })
    }
}
