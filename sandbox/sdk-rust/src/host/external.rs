//! The imports for HTTP, models, tools, tasks, placeholders and immediate parts.
//!
//! A compiled program calls them directly and not through [`Host`](super::Host), so it imports only the functions that
//! it calls, and only tasks need a cargo feature. In native builds [`External`] is the part of the host that serves them.

use super::{Context, TheNode};
use crate::bindings::caxton::agent::{secrets, tools};
use crate::{CallError, Completion, Error, Piece, Prompt, PromptOptions, Request, Response, Tool};

/// What the world `connected-agent` adds. It is generated apart, so that it combines with the world of any features.
mod bindings {
    wit_bindgen::generate!({
        path: "../wit",
        inline: "
            package caxton:sdk-external;
            world external {
                import caxton:agent/http@0.1.0;
                import caxton:agent/models@0.1.0;
                import caxton:agent/parts@0.1.0;
            }
        ",
        world: "caxton:sdk-external/external",
        with: {
            "caxton:agent/types@0.1.0": crate::bindings::caxton::agent::types,
            "caxton:agent/tools@0.1.0": crate::bindings::caxton::agent::tools,
        },
        generate_all,
        additional_derives: [PartialEq],
    });
}

/// What the world `durable-agent` adds.
#[cfg(feature = "tasks")]
mod durable {
    wit_bindgen::generate!({
        path: "../wit",
        inline: "
            package caxton:sdk-durable;
            world durable {
                import caxton:agent/tasks@0.1.0;
            }
        ",
        world: "caxton:sdk-durable/durable",
        with: {
            "caxton:agent/types@0.1.0": crate::bindings::caxton::agent::types,
            "caxton:agent/tools@0.1.0": crate::bindings::caxton::agent::tools,
            "caxton:agent/calls@0.1.0": crate::bindings::caxton::agent::calls,
            "caxton:agent/timers@0.1.0": crate::bindings::caxton::agent::timers,
            "caxton:agent/http@0.1.0": crate::host::external::http,
            "caxton:agent/models@0.1.0": crate::host::external::models,
        },
        generate_all,
    });
}

pub(crate) use bindings::caxton::agent::{http, models, parts};
#[cfg(feature = "tasks")]
pub(crate) use durable::caxton::agent::tasks;

/// These imports as a trait, so that a test can replace them: see [`Host::external`](super::Host::external). Each
/// function is `denied` unless it is implemented.
pub trait External {
    /// Sends an HTTP request at once and waits for the whole response.
    ///
    /// # Errors
    /// See [`CallError`]. A response with any status is no error.
    fn fetch(&self, _request: &Request) -> Result<Response, CallError> {
        Err(unsupported("HTTP").into())
    }
    /// The placeholder of a secret.
    ///
    /// # Errors
    /// [`Error::Denied`] or [`Error::NotFound`].
    fn placeholder(&self, _name: &str) -> Result<String, Error> {
        Err(unsupported("placeholders"))
    }
    /// The tools that the agent may call, sorted by name.
    ///
    /// # Errors
    /// The errors of the node.
    fn list_tools(&self) -> Result<Vec<Tool>, Error> {
        Err(unsupported("list of tools"))
    }
    /// Sends a prompt at once and waits for the whole completion.
    ///
    /// # Errors
    /// See [`CallError`].
    fn complete(&self, _prompt: &Prompt) -> Result<Completion, CallError> {
        Err(unsupported("models").into())
    }
    /// Starts a completion, and returns the id of its stream.
    ///
    /// # Errors
    /// See [`CallError`]. At most 16 streams and requests are open at a time.
    fn start(&self, _prompt: &Prompt) -> Result<u32, CallError> {
        Err(unsupported("models").into())
    }
    /// Waits for the next piece of a stream.
    ///
    /// # Errors
    /// See [`CallError`]. The stream is closed.
    fn next_piece(&self, _id: u32) -> Result<Piece, CallError> {
        Err(unsupported("models").into())
    }
    /// Closes a stream before its last piece.
    fn close(&self, _id: u32) {}
    /// Sets the options of the next prompt.
    fn set_options(&self, _options: &PromptOptions) {}
    /// Waits for the vectors of texts.
    ///
    /// # Errors
    /// See [`CallError`].
    fn embed(
        &self,
        _model: &str,
        _texts: &[String],
        _dimensions: Option<u32>,
    ) -> Result<Vec<Vec<f32>>, CallError> {
        Err(unsupported("models").into())
    }
    /// Sends a part of the reply at once.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed content type, [`Error::Quota`] above a limit.
    fn send_part(&self, _content_type: &str, _content: &[u8]) -> Result<(), Error> {
        Err(unsupported("parts"))
    }
    /// Starts a task, and returns its id.
    ///
    /// # Errors
    /// See [`CallError`]. At most 256 are open at a time.
    #[cfg(feature = "tasks")]
    fn start_task(&self, _work: tasks::Work) -> Result<u32, CallError> {
        Err(unsupported("tasks").into())
    }
    /// Waits for the next event of one of these tasks.
    ///
    /// # Errors
    /// `invalid` unless there are 1 to 256.
    #[cfg(feature = "tasks")]
    fn wait_any(&self, _ids: &[u32]) -> Result<(u32, tasks::Event), CallError> {
        Err(unsupported("tasks").into())
    }
    /// Ends a task, unless it has ended.
    #[cfg(feature = "tasks")]
    fn cancel_task(&self, _id: u32) {}
    /// The URL that resolves a promise.
    ///
    /// # Errors
    /// The run has not started the promise.
    #[cfg(feature = "tasks")]
    fn promise_url(&self, _name: &str) -> Result<String, CallError> {
        Err(unsupported("tasks").into())
    }
}

fn unsupported(what: &str) -> Error {
    Error::Denied(format!("this host has no {what}"))
}

/// For a host that implements none of the functions.
#[cfg(not(target_arch = "wasm32"))]
pub(super) struct Offline;

#[cfg(not(target_arch = "wasm32"))]
impl External for Offline {}

impl External for TheNode {
    fn fetch(&self, request: &Request) -> Result<Response, CallError> {
        http::fetch(request).map_err(|http::FetchError { kind, reason }| CallError { kind, reason })
    }
    fn placeholder(&self, name: &str) -> Result<String, Error> {
        secrets::placeholder(name)
    }
    fn list_tools(&self) -> Result<Vec<Tool>, Error> {
        tools::list_tools()
    }
    fn complete(&self, prompt: &Prompt) -> Result<Completion, CallError> {
        models::complete(prompt).map_err(call_error)
    }
    fn start(&self, prompt: &Prompt) -> Result<u32, CallError> {
        models::start(prompt).map_err(call_error)
    }
    fn next_piece(&self, id: u32) -> Result<Piece, CallError> {
        models::next_piece(id).map_err(call_error)
    }
    fn close(&self, id: u32) {
        models::close(id);
    }
    fn set_options(&self, options: &PromptOptions) {
        models::set_options(options);
    }
    fn embed(
        &self,
        model: &str,
        texts: &[String],
        dimensions: Option<u32>,
    ) -> Result<Vec<Vec<f32>>, CallError> {
        models::embed(model, texts, dimensions).map_err(call_error)
    }
    fn send_part(&self, content_type: &str, content: &[u8]) -> Result<(), Error> {
        parts::send_now(content_type, content)
    }
    #[cfg(feature = "tasks")]
    fn start_task(&self, work: tasks::Work) -> Result<u32, CallError> {
        Ok(tasks::start(&work)?)
    }
    #[cfg(feature = "tasks")]
    fn wait_any(&self, ids: &[u32]) -> Result<(u32, tasks::Event), CallError> {
        Ok(tasks::wait_any(ids)?)
    }
    #[cfg(feature = "tasks")]
    fn cancel_task(&self, id: u32) {
        tasks::cancel(id);
    }
    #[cfg(feature = "tasks")]
    fn promise_url(&self, name: &str) -> Result<String, CallError> {
        Ok(tasks::promise_url(name)?)
    }
}

fn call_error(models::ModelError { kind, reason }: models::ModelError) -> CallError {
    CallError { kind, reason }
}

impl Context {
    // INVARIANT: Not `dyn`, because a table of all functions would import all of them.
    #[cfg(target_arch = "wasm32")]
    pub(crate) fn external(&self) -> &impl External {
        &TheNode
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn external(&self) -> &dyn External {
        self.host.external()
    }

    /// Streams a part of the reply, as `text/plain`, to the operator who sent the message being handled. Unlike a
    /// [`Message::part`](crate::Message::part) it leaves at once, and stands if the reaction fails. For any other sender
    /// it is dropped.
    ///
    /// # Errors
    /// See [`External::send_part`].
    pub fn send_part(&self, content: impl AsRef<[u8]>) -> Result<(), Error> {
        self.send_part_as("text/plain", content)
    }

    /// [`Context::send_part`] with another content type.
    ///
    /// # Errors
    /// See [`External::send_part`].
    pub fn send_part_as(&self, content_type: &str, content: impl AsRef<[u8]>) -> Result<(), Error> {
        self.external().send_part(content_type, content.as_ref())
    }
}
