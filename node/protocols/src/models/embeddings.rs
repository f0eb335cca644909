//! OpenAI's embeddings.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_egress::models::Embeddings;
use serde_json::{Value, json};

use super::{ResponseWriter, Work, fields};
use crate::json::field;

pub(super) fn work(body: &Value) -> Result<Work, String> {
    fields::refuse_others(body, "model input dimensions encoding_format")?;
    let texts = field(body, "/input").and_then(fields::texts);
    Ok(Work::Embed {
        texts: texts.ok_or("`input` must have texts; tokens are not supported")?,
        dimensions: fields::typed(body, "/dimensions", Value::as_u64)?,
    })
}

pub(super) fn response(writer: &ResponseWriter, embeddings: &Embeddings) -> String {
    // A `Value` would have the digits of a 64-bit float.
    let encoded = |vector: &[f32]| {
        if writer.is_base64 {
            format!(
                "\"{}\"",
                BASE64_STANDARD.encode(Vec::from_iter(
                    vector.iter().flat_map(|number| number.to_le_bytes())
                ))
            )
        } else {
            serde_json::to_string(vector).unwrap_or_default()
        }
    };
    let items = embeddings.vectors.iter().enumerate();
    let items: Vec<_> = items
        .map(|(index, vector)| {
            format!(
                r#"{{"object":"embedding","index":{index},"embedding":{}}}"#,
                encoded(vector)
            )
        })
        .collect();
    let tokens = embeddings.input_tokens.unwrap_or(0);
    let (model, usage) = (
        json!(writer.head.model),
        json!({ "prompt_tokens": tokens, "total_tokens": tokens }),
    );
    format!(
        r#"{{"object":"list","model":{model},"usage":{usage},"data":[{}]}}"#,
        items.join(",")
    )
}
