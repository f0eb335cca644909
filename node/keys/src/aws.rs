//! AWS KMS as a provider, by its JSON API. A name is an ARN, a key id or an alias.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_aws::{AwsError, Service};
use caxton_pki::{KeyAlgorithm, PublicKey};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::{
    backend::{Backend, Call, Cause, Failure},
    https::{base64, bytes, id_of, public_key, repeated, representative, text},
    secrets::ID_TEXT,
};

/// The longest message that `Sign` takes. A longer one is sent as its digest.
const MESSAGE_BYTES_MAX: usize = 4_096;
const DENIED: &str = "AccessDeniedException";
/// The service is eventually consistent: for some minutes at worst, a request for a new key can fail with these errors.
const NOT_PROPAGATED: [&str; 2] = ["NotFoundException", "InvalidStateException"];
const PROPAGATION_MAX: Duration = Duration::from_secs(300);
const PROPAGATION_PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct AwsKms {
    service: Service,
    /// The ARN of each name that was identified: an alias can be given to another key.
    arns: Mutex<HashMap<String, String>>,
    /// The ARNs of the keys that this process has created, and when.
    created: Mutex<Vec<(String, Instant)>>,
}

impl AwsKms {
    pub(crate) fn new(service: Service) -> Self {
        Self {
            service,
            arns: Mutex::default(),
            created: Mutex::default(),
        }
    }

    async fn send(&self, action: &str, request: &Value) -> Result<Value, Failure> {
        let answer = self.service.call("TrentService", action, request).await;
        answer.map_err(|error| cause(action, &error).because(error.to_string()))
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

fn cause(action: &str, error: &AwsError) -> Cause {
    match error.code() {
        Some("InvalidCiphertextException" | "IncorrectKeyException") => Cause::Damaged,
        Some("UnsupportedOperationException" | "ValidationException") if action == "CreateKey" => {
            Cause::Unsupported
        }
        _ if matches!(error, AwsError::Unavailable(_)) => Cause::Unavailable,
        _ => Cause::Refused,
    }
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
    fn refusals_are_classified_by_their_code() {
        for (action, code, expected) in [
            ("Sign", "DisabledException", Cause::Refused),
            ("Sign", "ValidationException", Cause::Refused),
            ("CreateKey", "ValidationException", Cause::Unsupported),
            ("Decrypt", "IncorrectKeyException", Cause::Damaged),
        ] {
            let (code, reason) = (code.to_owned(), String::new());
            assert_eq!(cause(action, &AwsError::Refused { code, reason }), expected);
        }
    }
}
