//! The models of a test. A stream delivers a scripted completion word by word.

use std::collections::{BTreeMap, VecDeque};

use super::Node;
use super::external::Handler;
use crate::{CallError, Completion, Piece, Prompt, PromptOptions};

/// Streams and requests that are open at a time, as in the contract.
pub(super) const OPEN_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Models {
    by_name: BTreeMap<String, Handler<Prompt, Result<Completion, CallError>>>,
    prompted: Vec<Prompt>,
    options: Vec<PromptOptions>,
    pub(super) next_options: PromptOptions,
    embedders: BTreeMap<String, Handler<str, Vec<f32>>>,
    /// The unread pieces of each open stream.
    streams: BTreeMap<u32, VecDeque<Piece>>,
    last_id: u32,
}

impl Node {
    /// Answers the prompts for a model, in place of an earlier handler.
    pub fn on_prompt(
        &self,
        model: &str,
        handler: impl FnMut(&Prompt) -> Result<Completion, CallError> + 'static,
    ) {
        let models = &mut self.state.borrow_mut().outside.models.by_name;
        models.insert(model.to_owned(), Handler::new(handler));
    }

    /// [`Node::on_prompt`] with one completion for each prompt, in order. After the last one the model has `failed`.
    ///
    /// ```
    /// use caxton_sdk::{Completion, fake::Node};
    ///
    /// let call = Completion::new("").with_tool_call("1", "weather/forecast", "{}");
    /// Node::default().set_completions("default", [call, Completion::new("It will rain.")]);
    /// ```
    pub fn set_completions(&self, model: &str, completions: impl IntoIterator<Item = Completion>) {
        let mut completions = VecDeque::from_iter(completions);
        self.on_prompt(model, move |_| {
            let used_up = || CallError::new("failed", "the test has no more completions");
            completions.pop_front().ok_or_else(used_up)
        });
    }

    /// The prompts of all reactions. Refused ones are included.
    #[must_use]
    pub fn prompted(&self) -> Vec<Prompt> {
        self.state.borrow().outside.models.prompted.clone()
    }

    /// The options of each of [`Node::prompted`].
    #[must_use]
    pub fn prompt_options(&self) -> Vec<PromptOptions> {
        self.state.borrow().outside.models.options.clone()
    }

    /// Gives a model a vector for each text.
    pub fn on_embed(&self, model: &str, handler: impl FnMut(&str) -> Vec<f32> + 'static) {
        let models = &mut self.state.borrow_mut().outside.models.embedders;
        models.insert(model.to_owned(), Handler::new(handler));
    }

    pub(super) fn serve_embeddings(
        &self,
        model: &str,
        texts: &[String],
    ) -> Result<Vec<Vec<f32>>, CallError> {
        let handler = self
            .state
            .borrow()
            .outside
            .models
            .embedders
            .get(model)
            .cloned();
        let reason = format!("the test has no embeddings of model `{model}`");
        let handler = handler.ok_or_else(|| CallError::new("denied", &reason))?;
        Ok(texts.iter().map(|text| handler.call(text)).collect())
    }

    pub(super) fn serve_prompt(&self, prompt: &Prompt) -> Result<Completion, CallError> {
        let handler = {
            let models = &mut self.state.borrow_mut().outside.models;
            models.prompted.push(prompt.clone());
            models
                .options
                .push(std::mem::take(&mut models.next_options));
            models.check_open()?;
            models.by_name.get(&prompt.model).cloned()
        };
        let reason = || format!("the test has no model `{}`", prompt.model);
        let handler = handler.ok_or_else(|| CallError::new("denied", &reason()))?;
        handler.call(prompt)
    }
}

impl Models {
    /// Checks that one more stream or request may be open.
    pub(super) fn check_open(&self) -> Result<(), CallError> {
        if self.streams.len() < OPEN_MAX {
            return Ok(());
        }
        let reason = format!("at most {OPEN_MAX} streams and requests are open at a time");
        Err(CallError::new("quota", &reason))
    }

    pub(super) fn open(&mut self, completion: Completion) -> u32 {
        let words = completion.text.split_inclusive(' ');
        let mut pieces: VecDeque<_> = words.map(|word| Piece::Text(word.to_owned())).collect();
        pieces.push_back(Piece::Done(completion));
        self.last_id += 1;
        self.streams.insert(self.last_id, pieces);
        self.last_id
    }

    pub(super) fn next_piece(&mut self, id: u32) -> Result<Piece, CallError> {
        let piece = self.streams.get_mut(&id).and_then(VecDeque::pop_front);
        if matches!(piece, Some(Piece::Done(_))) {
            self.close(id);
        }
        piece.ok_or_else(|| CallError::new("invalid", &format!("stream {id} is not open")))
    }

    pub(super) fn close(&mut self, id: u32) {
        self.streams.remove(&id);
    }

    /// Starts a reaction.
    pub(super) fn begin(&mut self) {
        self.streams.clear();
        self.next_options = PromptOptions::default();
    }
}
