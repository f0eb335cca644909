//! Plans. The handler of a change checks its request and returns a [`Plan`]; [`Call::carry_out`] shows it in a dry run,
//! or commits it and records its audit event.
//!
//! The decision is on disk before a change starts: a change that cannot be audited is refused, except in an emergency.
//! If the event of the completed change cannot be written, it waits in memory and nothing is undone.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use caxton_access::{
    service::{Author, ChangeAccessError},
    state::{Access, ChangeError, Creation, Lineage},
};
use caxton_actors::ports::unix_ms;
use caxton_api::{codes, types::DryRun};
use caxton_audit::{Details, Ending, Event, EventType};
use caxton_capabilities::{Reason, ResourceId};
use caxton_metadata::Propagation;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};

use crate::{
    access::operator,
    call::Call,
    permit::Permitted,
    problem::{Answer, Failure},
    request_events,
};

type Responding<'a> = BoxFuture<'a, Answer<Response>>;
type Change<'a> = Box<dyn FnOnce(&mut Access) -> Result<(), ChangeError> + Send + 'a>;

/// A checked change that has not begun.
#[must_use = "nothing changes until the plan is carried out"]
pub(crate) struct Plan<'a>(Work<'a>);

enum Work<'a> {
    /// Only one of the two is awaited.
    Either {
        preview: Responding<'a>,
        commit: BoxFuture<'a, Answer<Done>>,
    },
    Edit(
        Edit<'a>,
        Box<dyn FnOnce(Propagation) -> Responding<'a> + Send + 'a>,
    ),
    Answered(Response),
}

impl<'a> Plan<'a> {
    /// A change whose `effect` continues a sentence that begins with "This".
    pub(crate) fn new(
        effect: impl Into<String>,
        commit: impl Future<Output = Answer<Done>> + Send + 'a,
    ) -> Self {
        Self::shown_as(DryRun::new(effect), commit)
    }

    pub(crate) fn shown_as(
        dry_run: DryRun,
        commit: impl Future<Output = Answer<Done>> + Send + 'a,
    ) -> Self {
        Self::with_preview(ready(Ok(Json(dry_run))), commit)
    }

    /// A change whose effect takes work to find, which only a dry run does.
    pub(crate) fn with_preview<R: IntoResponse + 'a>(
        preview: impl Future<Output = Answer<R>> + Send + 'a,
        commit: impl Future<Output = Answer<Done>> + Send + 'a,
    ) -> Self {
        Self(Work::Either {
            preview: respond(preview),
            commit: commit.boxed(),
        })
    }

    /// A request whose goal is reached already.
    pub(crate) fn unchanged(reason: &str, response: impl IntoResponse) -> Self {
        let done = Done::without_event(response);
        Self::shown_as(DryRun::unchanged(reason), ready(Ok(done)))
    }

    /// The response to a plan that was carried out already, by another node or in one of several attempts.
    pub(crate) const fn answered(response: Response) -> Self {
        Self(Work::Answered(response))
    }
}

/// Erases the types of a future and of its response.
pub(crate) fn respond<'a, R: IntoResponse + 'a>(
    future: impl Future<Output = Answer<R>> + Send + 'a,
) -> Responding<'a> {
    Box::pin(future.map(|answer| answer.map(R::into_response)))
}

/// A change that was committed.
pub(crate) struct Done {
    /// The reason in its audit event.
    details: Option<String>,
    /// The version that it has put in force.
    version: Option<Box<Details>>,
    event: Option<EventType>,
    response: Response,
}

impl Done {
    /// `response` can be the error of a change that has taken effect in part.
    pub(crate) fn new(details: impl Into<String>, response: impl IntoResponse) -> Self {
        Self {
            details: Some(details.into()),
            ..Self::without_event(response)
        }
    }

    /// Nothing has changed, or each step has recorded its own event.
    pub(crate) fn without_event(response: impl IntoResponse) -> Self {
        Self {
            details: None,
            version: None,
            event: None,
            response: response.into_response(),
        }
    }

    /// Responds with the failure that has followed the change, if any, and adds it to the audit event.
    pub(crate) fn incomplete(mut self, failure: Option<Failure>) -> Self {
        if let Some(failure) = failure {
            self.details = (self.details).map(|details| format!("{details}; {}", failure.detail()));
            self.response = failure.into_response();
        }
        self
    }

    /// Names another of the operation's events than the first.
    pub(crate) const fn event(mut self, event: EventType) -> Self {
        self.event = Some(event);
        self
    }

    /// Adds a version to the audit event.
    pub(crate) fn version(mut self, version: Option<Details>) -> Self {
        self.version = version.map(Box::new);
        self
    }
}

/// A change of the access state. Its dry run makes it on a copy.
pub(crate) struct Edit<'a> {
    effect: String,
    details: Option<String>,
    event: Option<EventType>,
    reason: Option<Reason>,
    force: bool,
    change: Change<'a>,
}

impl<'a> Edit<'a> {
    /// `effect` continues a sentence that begins with "This".
    pub(crate) fn new<T>(
        effect: impl Into<String>,
        change: impl FnOnce(&mut Access) -> Result<T, ChangeError> + Send + 'a,
    ) -> Self {
        Self {
            effect: effect.into(),
            details: None,
            event: None,
            reason: None,
            force: false,
            change: Box::new(|access| change(access).map(drop)),
        }
    }

    /// The reason in the audit event, instead of the effect.
    pub(crate) fn details(mut self, details: impl Into<String>) -> Self {
        self.details = Some(details.into());
        self
    }

    /// Names another of the operation's events than the first.
    pub(crate) const fn event(mut self, event: EventType) -> Self {
        self.event = Some(event);
        self
    }

    /// The reason in the audit event, as a value.
    pub(crate) const fn because(mut self, reason: Reason) -> Self {
        self.reason = Some(reason);
        self
    }

    /// Records the sources of what the edit creates, if it changes anything.
    pub(crate) fn creates(mut self, call: &Call, creation: Creation, lineage: Lineage) -> Self {
        let (change, now_ms) = (self.change, unix_ms(call.context.now()));
        self.change = Box::new(move |access| {
            change(access)?;
            if access.has_edits() {
                access.set_lineage(creation, lineage, now_ms)?;
            }
            Ok(())
        });
        self
    }

    /// The same for a grant, which stays when its source is revoked.
    pub(crate) fn grants(self, call: &Call, creation: Creation) -> Self {
        self.creates(call, creation, call.lasting_lineage())
    }

    /// Whether new policies may lock out operators.
    pub(crate) const fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// The plan, whose response is made after the change.
    pub(crate) fn respond<R: IntoResponse + Send + 'a>(
        self,
        response: impl FnOnce() -> Answer<R> + Send + 'a,
    ) -> Plan<'a> {
        self.then(|_reached| ready(response()))
    }

    /// The same for a response that waits, or names the members that have the change.
    pub(crate) fn then<R: IntoResponse + 'a, F: Future<Output = Answer<R>> + Send + 'a>(
        self,
        response: impl FnOnce(Propagation) -> F + Send + 'a,
    ) -> Plan<'a> {
        let respond = Box::new(|reached| respond(response(reached)));
        Plan(Work::Edit(self, respond))
    }
}

impl Call {
    /// Shows a plan in a dry run. Otherwise commits it, and records its audit event.
    pub(crate) async fn carry_out(&self, Plan(work): Plan<'_>) -> Answer<Response> {
        match work {
            Work::Answered(response) => Ok(response),
            // SECURITY: nothing is shown or committed without a permit.
            _ if let Err(unauthorized) = self.node() => Err(unauthorized),
            Work::Either { preview, .. } if self.is_dry_run => preview.await,
            Work::Edit(edit, _) if self.is_dry_run => {
                Ok(self.try_edit(edit).await?.into_response())
            }
            Work::Either { commit, .. } => {
                let done = commit.await?;
                if let Some(details) = done.details {
                    let node = self.node()?;
                    let mut event = self.completed(node, self.event(done.event)?, &details);
                    event.details = done.version;
                    node.audit.record_or_queue(event).await;
                }
                Ok(done.response)
            }
            Work::Edit(edit, respond) => respond(self.edit(edit).await?).await,
        }
    }

    /// The named event if the operation declares it, or else its first one.
    fn event(&self, named: Option<EventType>) -> Answer<EventType> {
        let mut declared = self.operation.events().iter().copied();
        let found = declared.find(|event| named.is_none_or(|named| named == *event));
        found.ok_or_else(|| Failure::new(codes::INTERNAL, "the operation has no such audit event"))
    }

    /// The dry run of an edit.
    pub(crate) async fn try_edit(&self, edit: Edit<'_>) -> Answer<Json<DryRun>> {
        let (node, force) = (self.node()?, edit.force);
        let operator = &operator(node)?;
        let tried = node
            .access
            .try_change(Author { operator, force }, edit.change);
        Ok(Json(if tried.await? {
            DryRun::new(edit.effect)
        } else {
            DryRun::unchanged("the cluster is in that state already")
        }))
    }

    /// Commits an edit, and records it unless it has no effect. For the steps of a plan.
    pub(crate) async fn edit(&self, edit: Edit<'_>) -> Answer<Propagation> {
        let (node, force, event) = (self.node()?, edit.force, self.event(edit.event)?);
        let operator = &operator(node)?;
        let done = node.access.change(Author { operator, force }, edit.change);
        let done = done.await;
        let epoch = match &done {
            Ok(changed) => changed.epoch,
            // The change was made, but this node does not apply it yet.
            Err(ChangeAccessError::Late) => Some(node.access.in_force().access.epoch),
            Err(_) => None,
        };
        if let Some(epoch) = epoch {
            let details = edit.details.unwrap_or(edit.effect);
            let details = format!("{details}, epoch {epoch}");
            let event = self.completed(node, event, &details).because(edit.reason);
            node.audit.record_or_queue(event).await;
        }
        Ok(done?.reached)
    }

    /// Records an audit event: for the steps of a plan, and for reads of what is secret.
    pub(crate) async fn record(&self, kind: EventType, details: &str) {
        if let Ok(node) = self.node() {
            node.audit
                .record_or_queue(self.completed(node, kind, details))
                .await;
        }
    }

    fn completed(&self, node: &Permitted, kind: EventType, details: &str) -> Event {
        let (name, now) = (&node.about.name, node.environment.now());
        let mut requested = node.requested().clone();
        if requested.resource.id == ResourceId::Cluster
            && let Some(id) = self.named_resource()
        {
            requested.resource = self.context.resource(id);
        }
        let event = request_events::completed(&self.caller, &requested, kind, name, now);
        event.ended(Ending::Success, details)
    }

    /// The tenant or node in the path. The right to change it can be one over the whole cluster.
    fn named_resource(&self) -> Option<ResourceId> {
        let node = || {
            ["node", "member"]
                .into_iter()
                .find_map(|key| self.text(key).parse().ok())
        };
        let tenant = self.text("tenant").parse().ok().map(ResourceId::Tenant);
        tenant.or_else(|| node().map(|name| ResourceId::Node(Some(name))))
    }
}
