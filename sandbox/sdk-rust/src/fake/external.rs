//! What the agent reaches outside its node: only what a test has registered. Everything else is `denied`.
//!
//! The records of requests outlast a failed reaction, as their effects do. Nothing is borrowed while a handler of the
//! test runs, so it may read the node.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use super::{Node, http, limits, models, secrets, tools};
#[cfg(feature = "tasks")]
use crate::tasks::{Event, Work};
use crate::{
    CallError, Completion, Error, External, Piece, Prompt, PromptOptions, Request, Response, Tool,
};

#[derive(Debug, Default)]
pub(super) struct Outside {
    pub(super) http: http::Servers,
    pub(super) models: models::Models,
    pub(super) secrets: secrets::Secrets,
    pub(super) tools: tools::Tools,
    /// The immediate parts of the running reaction, or of the last one.
    parts: Vec<Vec<u8>>,
}

impl Outside {
    /// Starts a reaction.
    pub(super) fn begin(&mut self) {
        self.parts.clear();
        self.models.begin();
    }
}

type Handle<In, Out> = dyn FnMut(&In) -> Out;

/// A closure of the test.
pub(super) struct Handler<In: ?Sized, Out>(Rc<RefCell<Handle<In, Out>>>);

impl<In: ?Sized, Out> Handler<In, Out> {
    pub(super) fn new(handle: impl FnMut(&In) -> Out + 'static) -> Self {
        Self(Rc::new(RefCell::new(handle)))
    }

    pub(super) fn call(&self, input: &In) -> Out {
        self.0.borrow_mut()(input)
    }
}

impl<In: ?Sized, Out> Clone for Handler<In, Out> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<In: ?Sized, Out> fmt::Debug for Handler<In, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler(..)")
    }
}

impl Node {
    /// The texts of [`Context::send_part`](crate::Context::send_part) in the last reaction, also if it failed, and
    /// for any sender.
    #[must_use]
    pub fn sent_parts(&self) -> Vec<String> {
        let parts = &self.state.borrow().outside.parts;
        let texts = parts.iter().map(|part| String::from_utf8_lossy(part));
        texts.map(String::from).collect()
    }
}

impl External for Node {
    fn fetch(&self, request: &Request) -> Result<Response, CallError> {
        self.admit_wait()?;
        self.serve_request(request)
    }
    fn placeholder(&self, name: &str) -> Result<String, Error> {
        self.admit_call()?;
        self.state.borrow().outside.secrets.placeholder(name)
    }
    fn list_tools(&self) -> Result<Vec<Tool>, Error> {
        self.admit_effect()?;
        Ok(self.state.borrow().outside.tools.list())
    }
    fn complete(&self, prompt: &Prompt) -> Result<Completion, CallError> {
        self.admit_wait()?;
        self.serve_prompt(prompt)
    }
    fn start(&self, prompt: &Prompt) -> Result<u32, CallError> {
        let completion = self.complete(prompt)?;
        Ok(self.state.borrow_mut().outside.models.open(completion))
    }
    fn next_piece(&self, id: u32) -> Result<Piece, CallError> {
        self.admit_call()?;
        self.state.borrow_mut().outside.models.next_piece(id)
    }
    fn close(&self, id: u32) {
        self.count_call();
        self.state.borrow_mut().outside.models.close(id);
    }
    fn set_options(&self, options: &PromptOptions) {
        self.count_call();
        self.state.borrow_mut().outside.models.next_options = options.clone();
    }
    fn embed(
        &self,
        model: &str,
        texts: &[String],
        _dimensions: Option<u32>,
    ) -> Result<Vec<Vec<f32>>, CallError> {
        self.admit_wait()?;
        self.serve_embeddings(model, texts)
    }
    fn send_part(&self, content_type: &str, content: &[u8]) -> Result<(), Error> {
        self.admit_effect()?;
        limits::check_content_type(content_type)?;
        self.state.borrow_mut().outside.parts.push(content.to_vec());
        Ok(())
    }
    #[cfg(feature = "tasks")]
    fn start_task(&self, work: Work) -> Result<u32, CallError> {
        self.admit_effect()?;
        self.open_task(work)
    }
    #[cfg(feature = "tasks")]
    fn wait_any(&self, ids: &[u32]) -> Result<(u32, Event), CallError> {
        self.admit_call()?;
        self.state.borrow_mut().next_event(ids)
    }
    #[cfg(feature = "tasks")]
    fn cancel_task(&self, id: u32) {
        self.count_call();
        self.state.borrow_mut().tasks.close(id);
    }
    #[cfg(feature = "tasks")]
    fn promise_url(&self, name: &str) -> Result<String, CallError> {
        self.admit_call()?;
        self.state.borrow().tasks.promise_url(name)
    }
}
