//! Tools of the tenant's Model Context Protocol servers, and their results.
//!
//! A call ([`Context::call_tool`]) takes effect at once, and stands if the reaction fails.

#[cfg(target_arch = "wasm32")]
use crate::External as _;
pub use crate::bindings::caxton::agent::tools::Tool;
use crate::json::{self, Json};
use crate::{Context, Error};

impl Context {
    /// The tools that the agent's rights allow, sorted by name. A server that does not respond is left out.
    ///
    /// # Errors
    /// See [`External::list_tools`](crate::External::list_tools).
    pub fn tools(&self) -> Result<Vec<Tool>, Error> {
        self.external().list_tools()
    }
}

impl Tool {
    /// A tool for a prompt or a test. `input_schema` is the JSON Schema of its arguments.
    #[must_use]
    pub fn new(name: &str, description: &str, input_schema: &str) -> Self {
        Self {
            name: name.to_owned(),
            description: description.to_owned(),
            input_schema: input_schema.to_owned(),
        }
    }
}

/// The JSON that [`Context::call_tool`] returns, with access to its text.
///
/// ```
/// # use caxton_sdk::{Context, Error, ToolResult};
/// # fn forecast(ctx: &Context) -> Result<String, Error> {
/// let result = ToolResult::from(ctx.call_tool("weather/forecast", r#"{"city":"Graz"}"#)?);
/// if result.is_error() {
///     return Err(Error::Failed(result.text()));
/// }
/// # Ok(result.text()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToolResult {
    json: String,
}

impl ToolResult {
    /// A result with one block of text, for a test.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self::of_text(text, false)
    }

    /// The same for a tool that reports an error.
    #[must_use]
    pub fn error(text: &str) -> Self {
        Self::of_text(text, true)
    }

    fn of_text(text: &str, is_error: bool) -> Self {
        let text = json::quote(text);
        format!(r#"{{"content":[{{"type":"text","text":{text}}}],"isError":{is_error}}}"#).into()
    }

    /// The blocks of the type `text`, joined by line feeds.
    #[must_use]
    pub fn text(&self) -> String {
        let content = Json::new(&self.json).member("content");
        let blocks = content.into_iter().flat_map(Json::items);
        let texts = blocks.filter_map(|block| {
            let is_text = block.member("type")?.string()? == "text";
            block.member("text").filter(|_| is_text)?.string()
        });
        texts.collect::<Vec<_>>().join("\n")
    }

    /// Whether the tool ran and reported an error, which [`ToolResult::text`] explains.
    #[must_use]
    pub fn is_error(&self) -> bool {
        let flag = Json::new(&self.json).member("isError");
        flag.is_some_and(Json::is_true)
    }

    /// The whole result: an object with `content`, `isError`, and `structuredContent` if the tool has one.
    #[must_use]
    pub fn json(&self) -> &str {
        &self.json
    }
}

impl From<String> for ToolResult {
    fn from(json: String) -> Self {
        Self { json }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(json: &str, text: &str, is_error: bool) {
        let result = ToolResult::from(json.to_owned());
        let found = (result.text(), result.is_error());
        assert_eq!(found, (text.to_owned(), is_error), "{json}");
    }

    #[test]
    fn only_text_blocks_are_joined() {
        let json = r#" { "structuredContent": {"isError": true, "content": ["]}\"", 1.5e3]},
            "content" : [ {"text": "a", "type": "text"}, {"type": "image", "text": "no"}, null,
                {"type": "resource", "resource": {"type": "text", "text": "no"}}, {"type":"text","text":"b, c"} ] ,
            "isError" : false } "#;
        check(json, "a\nb, c", false);
        check(r#"{"content":[],"isError": true }"#, "", true);
    }

    #[test]
    fn escapes_are_decoded() {
        let json =
            r#"{"content":[{"type":"text","text":"\"\\\/\b\f\n\r\t\u00e9\ud83d\ude00é\ud83d!"}]}"#;
        check(json, "\"\\/\u{8}\u{c}\n\r\té😀é\u{fffd}!", false);
    }

    #[test]
    fn any_text_survives_a_result() {
        let text = "\"a\\\"\n\0\u{1f}é😀\\";
        check(ToolResult::new(text).json(), text, false);
        check(ToolResult::error(text).json(), text, true);
    }

    #[test]
    fn malformed_result_has_no_text() {
        let whole = r#"{"content":[{"type":"text","text":"é\u00e9"}]}"#;
        for (end, _) in whole.char_indices() {
            check(&whole[..end], "", false);
        }
        for json in ["[]", "7", r#"{"content":"a"}"#, &"[".repeat(100_000)] {
            check(json, "", false);
        }
    }
}
