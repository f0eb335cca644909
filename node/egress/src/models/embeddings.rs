//! Turns texts into vectors, by OpenAI's protocol or Ollama's.

use std::sync::Arc;

use http::Method;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::request::{Model, Provider, merge};
use crate::{
    client::{Client, Request, Traffic},
    failure::{CallFailure, FailureKind},
};

/// As OpenAI has it.
const TEXTS_MAX: usize = 2_048;

/// One vector for each text, in their order.
#[derive(Clone, PartialEq, Debug)]
pub struct Embeddings {
    pub vectors: Vec<Vec<f32>>,
    /// As the provider reports them, if it does.
    pub input_tokens: Option<u64>,
}

/// The fields of both protocols.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    data: Vec<Item>,
    usage: Option<Usage>,
    embeddings: Vec<Vec<f32>>,
    prompt_eval_count: Option<u64>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    index: usize,
    embedding: Vec<f32>,
}

#[derive(Deserialize)]
struct Usage {
    prompt_tokens: Option<u64>,
}

impl Model {
    /// # Errors
    /// The provider has no embeddings, or its server cannot be reached, refuses the texts, or returns other vectors than requested.
    pub async fn embed(
        &self,
        client: &Client,
        (texts, dimensions): (&[String], Option<u64>),
        idempotency_key: &str,
        (traffic, bytes_max): (&Arc<Traffic>, usize),
    ) -> Result<Embeddings, CallFailure> {
        if !(1..=TEXTS_MAX).contains(&texts.len()) {
            let reason = format!("embeddings need 1 to {TEXTS_MAX} texts");
            return Err(FailureKind::Invalid.because(reason));
        }
        let mut body = Map::from_iter([
            ("model".to_owned(), Value::from(&*self.name)),
            ("input".to_owned(), texts.into()),
        ]);
        body.extend(dimensions.map(|count| ("dimensions".to_owned(), count.into())));
        let operation = match self.provider {
            Provider::OpenAi | Provider::OpenAiResponses => "/embeddings",
            Provider::Ollama => {
                // Otherwise the server drops what exceeds its window.
                body.insert("truncate".to_owned(), false.into());
                "/embed"
            }
            Provider::Anthropic => {
                return Err(FailureKind::Invalid.because("Anthropic has no embeddings"));
            }
        };
        merge(&mut body, &self.fields);
        let request = Request {
            method: Method::POST,
            to: &self.endpoint(operation),
            headers: self.request_headers(idempotency_key)?,
            body: Value::Object(body).to_string().into(),
            masker: self.masker.clone(),
            bytes_max,
            traffic: Arc::clone(traffic),
        };
        let response = client.send(request).await?;
        let (status, wait) = (
            response.status,
            response.header("retry-after").map(str::to_owned),
        );
        let body = response.body.collect().await;
        if !status.is_success() {
            return Err(self.refusal(
                status,
                wait.as_deref(),
                &String::from_utf8_lossy(&body.unwrap_or_default()),
                &[],
            ));
        }
        let mut document: Document = serde_json::from_slice(&body?).unwrap_or_default();
        document.data.sort_by_key(|item| item.index);
        let vectors: Vec<_> = document
            .data
            .into_iter()
            .map(|item| item.embedding)
            .chain(document.embeddings)
            .collect();
        let length = vectors.first().map_or(0, Vec::len);
        if vectors.len() != texts.len()
            || length == 0
            || vectors.iter().any(|one| one.len() != length)
        {
            return Err(FailureKind::Failed
                .because("the model's server has not returned a vector for each text"));
        }
        if dimensions.is_some_and(|count| vectors.iter().any(|vector| vector.len() as u64 != count))
        {
            return Err(FailureKind::Failed.because("the model's server has ignored `dimensions`"));
        }
        let input_tokens = document
            .usage
            .and_then(|usage| usage.prompt_tokens)
            .or(document.prompt_eval_count);
        Ok(Embeddings {
            vectors,
            input_tokens,
        })
    }
}
