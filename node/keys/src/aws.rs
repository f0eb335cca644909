//! AWS KMS as a provider, by its JSON API. A name is an ARN, a key id or an alias.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_egress::Client;
use caxton_environment::{Environment, outbound::read_secret};
use caxton_pki::{KeyAlgorithm, PublicKey};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::{
    backend::{Backend, Call, Cause, Failure},
    https::{
        base64, bytes, destination, exchange, id_of, public_key, repeated, representative, text,
    },
    secrets::ID_TEXT,
};

mod signature;

use signature::{Credentials, Scope};

/// The longest message that `Sign` takes. A longer one is sent as its digest.
const MESSAGE_BYTES_MAX: usize = 4_096;
const DENIED: &str = "AccessDeniedException";
/// The service is eventually consistent: for some minutes at worst, a request for a new key can fail with these errors.
const NOT_PROPAGATED: [&str; 2] = ["NotFoundException", "InvalidStateException"];
const PROPAGATION_MAX: Duration = Duration::from_secs(300);
const PROPAGATION_PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct AwsKms {
    client: Client,
    region: String,
    endpoint: String,
    credentials_file: PathBuf,
    /// The ARN of each name that was identified: an alias can be given to another key.
    arns: Mutex<HashMap<String, String>>,
    /// The ARNs of the keys that this process has created, and when.
    created: Mutex<Vec<(String, Instant)>>,
}

impl AwsKms {
    pub(crate) fn new(
        client: Client,
        region: &str,
        endpoint: Option<&str>,
        credentials_file: PathBuf,
    ) -> Self {
        let domain = if region.starts_with("cn-") {
            "amazonaws.com.cn"
        } else {
            "amazonaws.com"
        };
        Self {
            client,
            region: region.to_owned(),
            endpoint: endpoint
                .map_or_else(|| format!("https://kms.{region}.{domain}/"), str::to_owned),
            credentials_file,
            arns: Mutex::default(),
            created: Mutex::default(),
        }
    }

    async fn send(&self, action: &str, request: &Value) -> Result<Value, Failure> {
        let credentials =
            read_secret(&self.credentials_file).and_then(|text| Credentials::parse(text.expose()));
        let credentials = credentials.map_err(|why| {
            Cause::Refused.because(format!("`keys.aws_kms.credentials_file`: {why}"))
        })?;
        let (to, body) = (
            destination(&self.endpoint)?,
            request.to_string().into_bytes(),
        );
        let mut headers = vec![
            ("content-type", "application/x-amz-json-1.1".to_owned()),
            ("x-amz-target", format!("TrentService.{action}")),
        ];
        let scope = Scope {
            region: &self.region,
            service: "kms",
            at: Environment::new().now(),
        };
        credentials.sign_post(&scope, to.url(), &mut headers, &body);
        match exchange(&self.client, Method::POST, &to, &headers, body).await? {
            (StatusCode::OK, answer) => Ok(answer),
            (status, answer) => Err(failure(action, status, &answer)),
        }
    }

    /// Waits for a new key until the caller's deadline.
    async fn call(&self, action: &str, request: Value) -> Result<Value, Failure> {
        let key = text(&request, "/KeyId").unwrap_or_default();
        let is_new = self.new_keys().iter().any(|(arn, _)| arn == key);
        loop {
            match repeated(|| self.send(action, &request)).await {
                Err(Failure { reason, .. })
                    if is_new && NOT_PROPAGATED.iter().any(|kind| reason.contains(*kind)) => {}
                answer => return answer,
            }
            sleep(PROPAGATION_PAUSE).await;
        }
    }

    fn new_keys(&self) -> MutexGuard<'_, Vec<(String, Instant)>> {
        let mut created = self.created.lock().unwrap_or_else(PoisonError::into_inner);
        created.retain(|(_, at)| at.elapsed() < PROPAGATION_MAX);
        created
    }

    /// Not repeated: each attempt could create a key.
    async fn create(&self, label: &str, spec: &str, usage: &str) -> Result<String, Failure> {
        let request = json!({ "Description": label, "KeySpec": spec, "KeyUsage": usage });
        let created = self.send("CreateKey", &request).await?;
        let arn = text(&created, "/KeyMetadata/Arn")?;
        self.new_keys().push((arn.to_owned(), Instant::now()));
        Ok(arn.to_owned())
    }

    fn arns(&self) -> MutexGuard<'_, HashMap<String, String>> {
        self.arns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn crypt(
        &self,
        action: &str,
        name: &str,
        context: &[u8],
        (field, value): (&str, &[u8]),
    ) -> Result<Value, Failure> {
        let key = self
            .arns()
            .get(name)
            .cloned()
            .unwrap_or_else(|| name.to_owned());
        let request = json!({ "KeyId": key, field: base64(value), "EncryptionContext": { "caxton": base64(context) } });
        self.call(action, request).await
    }
}

fn failure(action: &str, status: StatusCode, answer: &Value) -> Failure {
    let kind = text(answer, "/__type").unwrap_or_default();
    let kind = kind.rsplit('#').next().unwrap_or_default();
    let cause = match kind {
        "InvalidCiphertextException" | "IncorrectKeyException" => Cause::Damaged,
        "UnsupportedOperationException" | "ValidationException" if action == "CreateKey" => {
            Cause::Unsupported
        }
        "ThrottlingException" => Cause::Unavailable,
        _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
            Cause::Unavailable
        }
        _ => Cause::Refused,
    };
    // SECURITY: this message quotes the signed request, with its session token.
    let message = text(answer, "/message")
        .or_else(|_| text(answer, "/Message"))
        .ok();
    let message = message.map(|message| {
        message
            .split("The Canonical String")
            .next()
            .unwrap_or_default()
    });
    cause.because(
        format!(
            "{action} failed with {} {kind}: {}",
            status.as_u16(),
            message.unwrap_or_default()
        )
        .trim_end_matches([':', ' ', '\n']),
    )
}

impl Backend for AwsKms {
    fn probe(&self) -> Call<'_, ()> {
        Box::pin(async {
            match self.call("ListKeys", json!({ "Limit": 1 })).await {
                // The credentials are valid, and need no right to list keys.
                Err(failure) if failure.reason.contains(DENIED) => Ok(()),
                answer => answer.map(drop),
            }
        })
    }

    fn find<'a>(&'a self, name: &'a str, is_wrapping: bool) -> Call<'a, ()> {
        Box::pin(async move {
            if !is_wrapping {
                self.call("GetPublicKey", json!({ "KeyId": name })).await?;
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
            let spec = match algorithm {
                KeyAlgorithm::MlDsa87 => "ML_DSA_87",
                KeyAlgorithm::P384 => "ECC_NIST_P384",
            };
            let arn = self.create(label, spec, "SIGN_VERIFY").await?;
            let answer = self.call("GetPublicKey", json!({ "KeyId": arn })).await?;
            Ok((arn, public_key(algorithm, &bytes(&answer, "/PublicKey")?)?))
        })
    }

    fn sign<'a>(
        &'a self,
        name: &'a str,
        public: &'a PublicKey,
        message: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            let (algorithm, of_long) = match public.key_algorithm() {
                KeyAlgorithm::MlDsa87 => ("ML_DSA_SHAKE_256", "EXTERNAL_MU"),
                KeyAlgorithm::P384 => ("ECDSA_SHA_384", "DIGEST"),
            };
            let (kind, message) = if message.len() <= MESSAGE_BYTES_MAX {
                ("RAW", base64(message))
            } else {
                (of_long, base64(&representative(public, message)))
            };
            let request = json!({ "KeyId": name, "Message": message, "MessageType": kind, "SigningAlgorithm": algorithm });
            bytes(&self.call("Sign", request).await?, "/Signature")
        })
    }

    fn create_wrapping_key<'a>(&'a self, label: &'a str) -> Call<'a, String> {
        Box::pin(self.create(label, "SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT"))
    }

    fn identify<'a>(&'a self, name: &'a str) -> Call<'a, [u8; 8]> {
        Box::pin(async move {
            let answer = self
                .crypt("Encrypt", name, ID_TEXT, ("Plaintext", ID_TEXT))
                .await?;
            let arn = text(&answer, "/KeyId")?;
            self.arns().insert(name.to_owned(), arn.to_owned());
            // The replicas of a multi-region key differ only before this part.
            Ok(id_of(arn.rsplit('/').next().unwrap_or(arn)))
        })
    }

    fn wrap<'a>(&'a self, name: &'a str, context: &'a [u8], plain: &'a [u8]) -> Call<'a, Vec<u8>> {
        Box::pin(async move {
            bytes(
                &self
                    .crypt("Encrypt", name, context, ("Plaintext", plain))
                    .await?,
                "/CiphertextBlob",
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
                .crypt("Decrypt", name, context, ("CiphertextBlob", wrapped))
                .await?;
            bytes(&answer, "/Plaintext").map(Zeroizing::new)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_and_quote_no_request() {
        let of = |action, status, kind: &str, message: &str| {
            failure(
                action,
                StatusCode::from_u16(status).unwrap(),
                &json!({ "__type": kind, "message": message }),
            )
        };
        assert_eq!(
            of("Sign", 400, "ThrottlingException", "").cause,
            Cause::Unavailable
        );
        assert_eq!(
            of("Sign", 500, "KMSInternalException", "").cause,
            Cause::Unavailable
        );
        assert_eq!(
            of("Sign", 400, "DisabledException", "").cause,
            Cause::Refused
        );
        assert_eq!(
            of("Sign", 400, "ValidationException", "").cause,
            Cause::Refused
        );
        assert_eq!(
            of("CreateKey", 400, "a.b#ValidationException", "").cause,
            Cause::Unsupported
        );
        assert_eq!(
            of("Decrypt", 400, "IncorrectKeyException", "").cause,
            Cause::Damaged
        );
        let message =
            "No match.\n\nThe Canonical String for this request: x-amz-security-token:SECRET";
        let reason = of("Sign", 400, "InvalidSignatureException", message).reason;
        assert_eq!(
            reason,
            "Sign failed with 400 InvalidSignatureException: No match."
        );
    }
}
