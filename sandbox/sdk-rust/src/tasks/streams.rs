//! Tasks whose results arrive in pieces.

use super::handle::{Awaitable, Handle, error_of};
use super::{Event, completion_of, end_of};
use crate::{CallError, Completion, Response};

/// The pieces of a completion's text. An error is the last item.
#[derive(Debug)]
#[must_use = "dropping a stream cancels it"]
pub struct TextStream<'a> {
    handle: Handle<'a>,
    end: Option<Result<Completion, CallError>>,
}

impl<'a> TextStream<'a> {
    pub(super) fn new(handle: Handle<'a>) -> Self {
        Self { handle, end: None }
    }

    /// Waits for the end of the stream, and returns the completion with the whole text.
    ///
    /// # Errors
    /// The error that ended the stream, also if it was an item before.
    pub fn completion(mut self) -> Result<Completion, CallError> {
        loop {
            if let Some(end) = self.end {
                return end;
            }
            self.next();
        }
    }
}

impl Iterator for TextStream<'_> {
    type Item = Result<String, CallError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.end.is_some() {
            return None;
        }
        match self.handle.next_event() {
            Event::Text(text) => Some(Ok(text)),
            last => {
                let end = self.end.insert(completion_of(last));
                end.as_ref().err().cloned().map(Err)
            }
        }
    }
}

impl<'a> Awaitable<'a> for TextStream<'a> {
    fn handle(&self) -> &Handle<'a> {
        &self.handle
    }
}

/// The pieces of a response's body. An error is the last item.
#[derive(Debug)]
#[must_use = "dropping a stream cancels it"]
pub struct BodyStream<'a> {
    handle: Handle<'a>,
    head: Option<Result<Response, CallError>>,
    has_ended: bool,
}

impl<'a> BodyStream<'a> {
    pub(super) fn new(handle: Handle<'a>) -> Self {
        Self {
            handle,
            head: None,
            has_ended: false,
        }
    }

    /// Waits for the status and the headers.
    ///
    /// # Errors
    /// See [`Context::fetch`](crate::Context::fetch).
    pub fn head(&mut self) -> Result<&Response, CallError> {
        let read = || match self.handle.next_event() {
            Event::Head(head) => Ok(head),
            other => Err(error_of(other)),
        };
        self.head
            .get_or_insert_with(read)
            .as_ref()
            .map_err(Clone::clone)
    }
}

impl Iterator for BodyStream<'_> {
    type Item = Result<Vec<u8>, CallError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let event = match self.head() {
            Ok(_) => self.handle.next_event(),
            Err(error) => error.into(),
        };
        if let Event::Data(bytes) = event {
            return Some(Ok(bytes));
        }
        self.has_ended = true;
        end_of(event).err().map(Err)
    }
}

impl<'a> Awaitable<'a> for BodyStream<'a> {
    fn handle(&self) -> &Handle<'a> {
        &self.handle
    }
}
