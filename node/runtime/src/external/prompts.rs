//! Serves the contract's interface `models`: converts its prompts and their results.

use caxton_egress::{
    CallFailure, FailureKind,
    models::{self, Format, Image, Options, Role, ToolCall, ToolChoice, Turn},
    tools::Description,
};
use caxton_sandbox::{self as sandbox, ExternalEvent, PromptOptions};
use serde_json::{Value, json};

use super::{
    approvals::ShownCall,
    call::Call,
    models::{IMAGE_TOKENS, ModelCall, Output, tokens_of},
};

/// The output for the contract's own interface.
struct TextEvents<'a> {
    call: &'a Call<'a>,
    is_streamed: bool,
}

impl Output for TextEvents<'_> {
    fn is_streamed(&self) -> bool {
        self.is_streamed
    }

    async fn pass_on(&mut self, text: String) -> Result<(), CallFailure> {
        self.call.emit(ExternalEvent::Text(text)).await;
        Ok(())
    }
}

impl Call<'_> {
    pub(super) async fn embed_texts(
        &self,
        model: &str,
        texts: &[String],
        dimensions: Option<u32>,
    ) -> Result<ExternalEvent, CallFailure> {
        let shown = || format!("{:#}", json!({ "texts": texts, "dimensions": dimensions }));
        let show = Box::new(|| (format!("model {model}"), shown().into()));
        let embeddings = (self.embed((model, show), texts, dimensions.map(u64::from))).await?;
        let numbers = embeddings.vectors.iter().flatten();
        Ok(ExternalEvent::Value(
            numbers.flat_map(|one| one.to_le_bytes()).collect(),
        ))
    }

    pub(super) async fn complete(
        &self,
        prompt: sandbox::Prompt,
        options: Option<Box<PromptOptions>>,
        is_streamed: bool,
    ) -> Result<ExternalEvent, CallFailure> {
        let mut call = ModelCall {
            name: &prompt.model,
            estimate: tokens_of(prompt.bytes()),
            show: Box::new(|| shown(&prompt, options.as_deref())),
        };
        let mut prompt = converted(prompt.clone())?;
        if let Some(options) = options.clone() {
            call.estimate += tokens_of(options.schema.as_ref().map_or(0, String::len))
                + options.images.len() as u64 * IMAGE_TOKENS;
            add_options(&mut prompt, *options).map_err(|why| FailureKind::Invalid.because(why))?;
        }
        let mut output = TextEvents {
            call: self,
            is_streamed,
        };
        let completion = self.generate(call, prompt, &mut output).await?;
        let (input_tokens, output_tokens) = completion.tokens();
        let call = |ToolCall {
                        id,
                        name,
                        arguments,
                    }| sandbox::ToolCall {
            id,
            name,
            arguments,
        };
        Ok(ExternalEvent::Completion(sandbox::Completion {
            text: completion.text,
            tool_calls: completion.tool_calls.into_iter().map(call).collect(),
            stop_reason: completion.stop_reason,
            input_tokens,
            output_tokens,
        }))
    }
}

fn shown(prompt: &sandbox::Prompt, options: Option<&PromptOptions>) -> ShownCall {
    let turns = prompt.turns.iter().map(|turn| {
        let calls: Vec<_> = turn.tool_calls.iter().map(|call| [&call.id, &call.name, &call.arguments]).collect();
        let role = ["system", "user", "assistant", "tool"].get(turn.role as usize);
        json!({ "role": role, "text": turn.text, "tool_calls": calls, "tool_call_id": turn.tool_call_id })
    });
    let tools: Vec<_> = prompt
        .tools
        .iter()
        .map(|tool| [&tool.name, &tool.description, &tool.input_schema])
        .collect();
    let mut whole = json!({ "turns": Vec::from_iter(turns), "tools": tools, "max_tokens": prompt.max_tokens, "temperature": prompt.temperature });
    if let Some((options, fields)) = options.zip(whole.as_object_mut()) {
        let shown = json!({ "tool_choice": options.tool_choice, "schema": options.schema, "images": options.images });
        fields.insert("options".to_owned(), shown);
    }
    (
        format!("model {}", prompt.model),
        format!("{whole:#}").into_bytes(),
    )
}

fn converted(prompt: sandbox::Prompt) -> Result<models::Prompt, CallFailure> {
    let turn = |turn: sandbox::Turn| Turn {
        role: match turn.role {
            sandbox::Role::System => Role::System,
            sandbox::Role::User => Role::User,
            sandbox::Role::Assistant => Role::Assistant,
            sandbox::Role::Tool => Role::Tool,
        },
        text: turn.text,
        images: Vec::new(),
        tool_calls: (turn.tool_calls.into_iter())
            .map(
                |sandbox::ToolCall {
                     id,
                     name,
                     arguments,
                 }| ToolCall {
                    id,
                    name,
                    arguments,
                },
            )
            .collect(),
        tool_call_id: turn.tool_call_id,
        is_error: false,
    };
    let tool = |sandbox::Tool {
                    name,
                    description,
                    input_schema,
                }| {
        let invalid = |error| {
            FailureKind::Invalid
                .because(format!("the schema of tool `{name}` is not JSON: {error}"))
        };
        let input_schema = serde_json::from_str(&input_schema).map_err(invalid)?;
        Ok(Description {
            name,
            description,
            input_schema,
        })
    };
    Ok(models::Prompt {
        turns: prompt.turns.into_iter().map(turn).collect(),
        tools: prompt
            .tools
            .into_iter()
            .map(tool)
            .collect::<Result<_, CallFailure>>()?,
        tokens_max: prompt.max_tokens.map_or(u64::MAX, u64::from),
        temperature: prompt.temperature,
        options: Options::default(),
    })
}

fn add_options(prompt: &mut models::Prompt, options: PromptOptions) -> Result<(), String> {
    for (index, url) in &options.images {
        let missing = || format!("an image names the turn {index}, which the prompt does not have");
        let turn = prompt.turns.get_mut(*index as usize).ok_or_else(missing)?;
        turn.images.push(Image::from_data_url(url)?);
    }
    prompt.options.tool_choice = match options.tool_choice.as_deref() {
        None | Some("auto") => ToolChoice::Auto,
        Some("none") => ToolChoice::None,
        Some("required") => ToolChoice::Required,
        Some(name) => ToolChoice::Tool(name.to_owned()),
    };
    if let Some(text) = options.schema {
        let schema = serde_json::from_str(&text).ok().filter(Value::is_object);
        let schema = schema.ok_or("the schema of the completion is not a JSON object")?;
        prompt.options.format = Format::Schema {
            name: "response".to_owned(),
            is_strict: schema.get("properties").is_some() && is_closed(&schema),
            schema,
        };
    }
    Ok(())
}

/// Whether each object of a schema requires all its properties, and allows no others. OpenAI then guarantees that the text matches.
fn is_closed(schema: &Value) -> bool {
    let Value::Object(fields) = schema else {
        return schema
            .as_array()
            .is_none_or(|all| all.iter().all(is_closed));
    };
    let Some(properties) = fields.get("properties").and_then(Value::as_object) else {
        return fields.get("type").is_none_or(|kind| kind != "object")
            && fields.values().all(is_closed);
    };
    let required = fields.get("required").and_then(Value::as_array);
    let is_required = |name: &String| required.is_some_and(|all| all.iter().any(|one| one == name));
    fields.get("additionalProperties") == Some(&Value::Bool(false))
        && properties.keys().all(is_required)
        && properties
            .values()
            .chain(fields.get("$defs"))
            .all(is_closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_is_closed_only_if_each_of_its_objects_is() {
        let object = |item: Value, required: &[&str]| json!({ "type": "object", "properties": { "item": item }, "required": required, "additionalProperties": false });
        let list = |items: Value| object(json!({ "type": "array", "items": items }), &["item"]);
        let text = || json!({ "type": "string" });
        assert!(is_closed(&list(object(text(), &["item"]))));
        assert!(!is_closed(&list(object(text(), &[]))));
        assert!(!is_closed(&list(json!({ "type": "object" }))));
        assert!(!is_closed(&json!({ "properties": {} })));
    }
}
