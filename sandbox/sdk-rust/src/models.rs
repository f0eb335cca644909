//! Language models: prompts, completions and streams.
//!
//! A model only requests calls of tools. The program decides whether to make them, and continues the prompt with
//! [`Prompt::completion`] and [`Prompt::tool_result`].

#[cfg(target_arch = "wasm32")]
use crate::External as _;
pub use crate::host::external::models::{
    Completion, Piece, Prompt, PromptOptions, Role, ToolCall, Turn,
};
use crate::{CallError, Context, Tool};

impl Context {
    /// Sends a prompt at once and waits for the whole completion. It needs the right `model NAME`.
    ///
    /// # Errors
    /// See [`CallError`]. `quota` if a budget is used up.
    pub fn complete(&self, prompt: &Prompt) -> Result<Completion, CallError> {
        self.external().complete(prompt)
    }

    /// Sets the options of the next prompt, also if that is a stream or a task.
    ///
    /// ```
    /// # use caxton_sdk::{Context, Error, Prompt, PromptOptions};
    /// # fn answer(ctx: &Context, photo: &str) -> Result<(), Error> {
    /// let options = PromptOptions::default().image(0, photo).schema(r#"{"type": "object"}"#);
    /// let json = ctx.with_options(&options).complete(&Prompt::new("default").user("What is this?"))?.text;
    /// # Ok(()) }
    /// ```
    pub fn with_options(&self, options: &PromptOptions) -> &Self {
        self.external().set_options(options);
        self
    }

    /// A vector for each of 1 to 2,048 texts. Without `dimensions` it has the model's own length.
    ///
    /// # Errors
    /// As for [`Context::complete`].
    pub fn embed(
        &self,
        model: &str,
        texts: &[String],
        dimensions: Option<u32>,
    ) -> Result<Vec<Vec<f32>>, CallError> {
        self.external().embed(model, texts, dimensions)
    }

    /// [`Context::complete`] whose text arrives in pieces.
    ///
    /// ```
    /// # use caxton_sdk::{Context, Error, Prompt};
    /// # fn answer(ctx: &Context) -> Result<(), Error> {
    /// let mut stream = ctx.stream(&Prompt::new("default").user("Why is the sky blue?"))?;
    /// for text in &mut stream {
    ///     ctx.send_part(text?)?;
    /// }
    /// ctx.info(&format!("{} tokens", stream.completion()?.output_tokens));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`External::start`](crate::External::start).
    pub fn stream(&self, prompt: &Prompt) -> Result<Stream<'_>, CallError> {
        Ok(Stream {
            ctx: self,
            id: self.external().start(prompt)?,
            end: None,
        })
    }
}

/// The pieces of a completion's text. An error is the last item. Dropping the stream closes it.
#[derive(Debug)]
pub struct Stream<'a> {
    ctx: &'a Context,
    id: u32,
    /// Set once the node has closed the stream.
    end: Option<Result<Completion, CallError>>,
}

impl Stream<'_> {
    /// Waits for the end of the stream, and returns the completion with the whole text.
    ///
    /// # Errors
    /// The error that ended the stream, also if it was an item before.
    pub fn completion(mut self) -> Result<Completion, CallError> {
        loop {
            // A copy, because `drop` must see that the stream has ended.
            if let Some(end) = &self.end {
                return end.clone();
            }
            self.next();
        }
    }
}

impl Iterator for Stream<'_> {
    type Item = Result<String, CallError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.end.is_some() {
            return None;
        }
        match self.ctx.external().next_piece(self.id) {
            Ok(Piece::Text(text)) => Some(Ok(text)),
            Ok(Piece::Done(completion)) => {
                self.end = Some(Ok(completion));
                None
            }
            Err(error) => {
                self.end = Some(Err(error.clone()));
                Some(Err(error))
            }
        }
    }
}

impl std::iter::FusedIterator for Stream<'_> {}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        if self.end.is_none() {
            self.ctx.external().close(self.id);
        }
    }
}

impl Prompt {
    /// A prompt without turns, for the model that was added under this name.
    #[must_use]
    pub fn new(model: &str) -> Self {
        Self {
            model: model.to_owned(),
            turns: Vec::new(),
            tools: Vec::new(),
            max_tokens: None,
            temperature: None,
        }
    }

    /// Adds instructions for the model.
    #[must_use]
    pub fn system(self, text: impl Into<String>) -> Self {
        self.turn(Turn::new(Role::System, text))
    }

    /// Adds a turn of the user.
    #[must_use]
    pub fn user(self, text: impl Into<String>) -> Self {
        self.turn(Turn::new(Role::User, text))
    }

    /// Adds an earlier answer of the model.
    #[must_use]
    pub fn assistant(self, text: impl Into<String>) -> Self {
        self.turn(Turn::new(Role::Assistant, text))
    }

    /// Adds an earlier answer with the calls that it requested. A [`Prompt::tool_result`] must follow for each call.
    #[must_use]
    pub fn completion(self, completion: &Completion) -> Self {
        self.turn(Turn {
            tool_calls: completion.tool_calls.clone(),
            ..Turn::new(Role::Assistant, &completion.text)
        })
    }

    /// Adds the result of the call with this id.
    #[must_use]
    pub fn tool_result(self, call_id: &str, text: impl Into<String>) -> Self {
        self.turn(Turn {
            tool_call_id: Some(call_id.to_owned()),
            ..Turn::new(Role::Tool, text)
        })
    }

    /// Adds any turn.
    #[must_use]
    pub fn turn(mut self, turn: Turn) -> Self {
        self.turns.push(turn);
        self
    }

    /// Adds tools that the model may request: those of [`Context::tools`], or the program's own.
    #[must_use]
    pub fn tools(mut self, tools: impl IntoIterator<Item = Tool>) -> Self {
        self.tools.extend(tools);
        self
    }

    /// Limits the tokens of the completion. The default is the model's setting, which is also the maximum.
    #[must_use]
    pub fn max_tokens(mut self, tokens: u32) -> Self {
        self.max_tokens = Some(tokens);
        self
    }

    /// Sets the temperature of the sampling.
    #[must_use]
    pub fn temperature(mut self, temperature: f64) -> Self {
        self.temperature = Some(temperature);
        self
    }
}

impl Default for PromptOptions {
    fn default() -> Self {
        Self {
            images: Vec::new(),
            tool_choice: None,
            schema: None,
        }
    }
}

impl PromptOptions {
    /// Adds an image to the `user` turn with this index, as a URL such as `data:image/png;base64,…`.
    #[must_use]
    pub fn image(mut self, turn: u32, url: impl Into<String>) -> Self {
        self.images.push((turn, url.into()));
        self
    }

    /// `auto`, `none`, `required`, or the name of the tool that the model must request.
    #[must_use]
    pub fn tool_choice(mut self, choice: &str) -> Self {
        self.tool_choice = Some(choice.to_owned());
        self
    }

    /// Asks for a text that matches this JSON Schema.
    #[must_use]
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = Some(schema.into());
        self
    }
}

impl Turn {
    /// A turn that has only text.
    #[must_use]
    pub fn new(role: Role, text: impl Into<String>) -> Self {
        Self {
            role,
            text: text.into(),
            tool_calls: Vec::new(),
            tool_call_id: None,
        }
    }
}

impl Completion {
    /// A completion with the stop reason `end` and no tokens, for a test.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            tool_calls: Vec::new(),
            stop_reason: "end".to_owned(),
            input_tokens: 0,
            output_tokens: 0,
        }
    }

    /// Adds the request of a call, and sets the stop reason `tool-calls`.
    #[must_use]
    pub fn with_tool_call(mut self, id: &str, name: &str, arguments: &str) -> Self {
        self.tool_calls.push(ToolCall {
            id: id.to_owned(),
            name: name.to_owned(),
            arguments: arguments.to_owned(),
        });
        "tool-calls".clone_into(&mut self.stop_reason);
        self
    }
}
