//! How the rows of the table are written.

use caxton_audit::EventType;
use caxton_capabilities::PolicyAction;

use super::{
    Access, Body, Content, Effect, LimitClass, List, Merge, Method, Operation, Parameter, Query,
    Reply, Responder, Shape, Target, Timeout,
    shape::{IntoParams, ToSchema},
};

// Descriptions that several rows have.
pub(super) const READ_ONLY: &str = "This node does not lead the cluster";
pub(super) const CHANGED: &str =
    "This node does not lead the cluster, or the resource was changed meanwhile";
pub(super) const OUT_OF_BOUNDS: &str = "A value is out of bounds";
pub(super) const NOT_THE_CA: &str = "This node is not the CA";
pub(super) const NO_CLUSTER: &str = "This node is in no cluster";
pub(super) const IDEMPOTENCY_KEY: &str =
    "1 to 128 visible ASCII characters; only for at-least-once delivery";
pub(super) const LAST_EVENT_ID: &str = "Id of the last event that the client received";
pub(super) const DEPLOYING: &str = "A deployment of this agent is in progress";

/// The operations under one heading of the reference.
pub(super) fn section(tag: &'static str, mut rows: Vec<Operation>) -> Vec<Operation> {
    rows.iter_mut().for_each(|row| row.tag = tag);
    rows
}

pub(super) fn get(id: &'static str, path: &'static str) -> Operation {
    row(id, Method::Get, path)
}

pub(super) fn put(id: &'static str, path: &'static str) -> Operation {
    row(id, Method::Put, path)
}

pub(super) fn post(id: &'static str, path: &'static str) -> Operation {
    row(id, Method::Post, path)
}

pub(super) fn delete(id: &'static str, path: &'static str) -> Operation {
    row(id, Method::Delete, path)
}

fn row(id: &'static str, method: Method, path: &'static str) -> Operation {
    Operation {
        id,
        method,
        path,
        tag: "",
        summary: "",
        description: "",
        // SECURITY: an operation without an action denies every caller.
        access: Access::OneOf(&[]),
        effect: Effect::Read,
        read_events: &[],
        responder: Responder::Here,
        limit: LimitClass::Ordinary,
        timeout: Timeout::Usual,
        is_local: false,
        is_for_users: false,
        has_secret: false,
        has_dry_run_field: false,
        lacks_dry_run: false,
        parameters: Vec::new(),
        query: None,
        body: None,
        replies: Vec::new(),
    }
}

impl Operation {
    /// The summary, and after an empty line the description.
    pub(super) fn doc(mut self, text: &'static str) -> Self {
        (self.summary, self.description) = text.split_once("\n\n").unwrap_or((text, ""));
        self
    }

    pub(super) fn access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    pub(super) fn needs(self, action: PolicyAction, target: Target) -> Self {
        self.access(Access::Action(action, target))
    }

    pub(super) fn changes(mut self, events: &'static [EventType]) -> Self {
        self.effect = Effect::Change(events);
        self
    }

    /// Declares the audit events of a read. Its handler must record them.
    pub(super) fn records(mut self, events: &'static [EventType]) -> Self {
        self.read_events = events;
        self
    }

    pub(super) fn sends(mut self) -> Self {
        (self.effect, self.timeout) = (Effect::Message, Timeout::Reply);
        self
    }

    pub(super) fn at(self, responder: Responder) -> Self {
        Self { responder, ..self }
    }

    pub(super) fn merged(self, merge: Merge) -> Self {
        self.at(Responder::Everywhere(merge))
    }

    pub(super) fn merged_list(self, list: List) -> Self {
        self.merged(Merge::List(list))
    }

    pub(super) fn limit(self, limit: LimitClass) -> Self {
        Self { limit, ..self }
    }

    pub(super) fn timeout(self, timeout: Timeout) -> Self {
        Self { timeout, ..self }
    }

    pub(super) fn local(mut self) -> Self {
        self.is_local = true;
        self
    }

    pub(super) const fn for_users(mut self) -> Self {
        self.is_for_users = true;
        self
    }

    pub(super) fn with_secret(mut self) -> Self {
        self.has_secret = true;
        self
    }

    pub(super) fn with_dry_run_field(mut self) -> Self {
        self.has_dry_run_field = true;
        self
    }

    /// It has no dry run, because another operation shows what each of its parts would do.
    pub(super) const fn without_dry_run(mut self) -> Self {
        self.lacks_dry_run = true;
        self
    }

    pub(super) fn parameter(mut self, name: &'static str, description: &'static str) -> Self {
        self.parameters.push(Parameter { name, description });
        self
    }

    pub(super) fn query<T: IntoParams + 'static>(mut self) -> Self {
        self.query = Some(Query::of::<T>());
        self
    }

    pub(super) fn body<T: ToSchema + 'static>(self) -> Self {
        self.raw_body(Content::Json(Shape::of::<T>()), "")
    }

    pub(super) fn optional_body<T: ToSchema + 'static>(self) -> Self {
        let mut row = self.body::<T>();
        row.body.iter_mut().for_each(|body| body.is_optional = true);
        row
    }

    pub(super) fn raw_body(mut self, content: Content, description: &'static str) -> Self {
        self.body = Some(Body {
            content,
            is_optional: false,
            description,
        });
        self
    }

    pub(super) fn json<T: ToSchema + 'static>(self, status: u16, text: &'static str) -> Self {
        self.reply(status, text, Some(Content::Json(Shape::of::<T>())))
    }

    pub(super) fn page<T: ToSchema + 'static>(self, text: &'static str) -> Self {
        self.reply(200, text, Some(Content::Page(Shape::of::<T>())))
    }

    pub(super) fn array<T: ToSchema + 'static>(self, text: &'static str) -> Self {
        self.reply(200, text, Some(Content::Array(Shape::of::<T>())))
    }

    pub(super) fn stream<T: ToSchema + 'static>(self, text: &'static str) -> Self {
        self.reply(200, text, Some(Content::Events(Shape::of::<T>())))
    }

    pub(super) fn raw(self, content: Content, text: &'static str) -> Self {
        self.reply(200, text, Some(content))
    }

    /// A response without a body, or from status 400 on a problem.
    pub(super) fn status(self, status: u16, text: &'static str) -> Self {
        self.reply(status, text, None)
    }

    fn reply(mut self, status: u16, description: &'static str, content: Option<Content>) -> Self {
        self.replies.push(Reply {
            status,
            description,
            content,
        });
        self
    }
}
