//! HTTP requests of programs: their rights, their secrets and their daily volume.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_access::{
    service::InForce,
    state::{Binding, of_tenant},
};
use caxton_capabilities::{
    Action, Address, CallFacts, ExternalKind, HttpTarget, PolicyAction, Resource, Right, WebOrigin,
};
use caxton_egress::{
    CallFailure, Client, FailureKind, FetchRequest, Masker, Permissions, Permit, Place,
    Placeholder, Response, SecretValue, fetch,
};
use caxton_sandbox::{ExternalEvent, HttpRequest, HttpResponse};
use tokio::time::timeout;

use super::{
    approvals::ShownCall,
    call::{Call, late},
    permit::{Approval, CallPermit, Cost, Description, Target},
};

/// The permissions of one request, by the access state of its start.
struct RequestPermissions<'a> {
    call: &'a Call<'a>,
    in_force: &'a InForce,
    /// The size of its URL and body.
    bytes: u64,
    /// A copy of the request, if any rule demands approvals.
    request: Option<HttpRequest>,
    is_redirected: AtomicBool,
    /// Whether the daily volume bounds the response.
    is_day_used: AtomicBool,
}

/// The body, if rules can take it for the arguments of the request.
///
/// SECURITY: a server may prefer those in a query, or read the same bytes as a form or in another encoding.
fn arguments(request: &HttpRequest) -> &[u8] {
    let values = |wanted: &str| -> Vec<String> {
        let headers = request
            .headers
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(wanted));
        headers
            .map(|(_, value)| value.to_ascii_lowercase().replace(' ', ""))
            .collect()
    };
    let is_json = matches!(&values("content-type")[..], [only] if only.trim_end_matches(";charset=utf-8") == "application/json");
    if is_json && !request.url.contains('?') && values("content-encoding").is_empty() {
        &request.body
    } else {
        &[]
    }
}

/// With the method and path that are sent, which may differ from the program's spelling.
fn shown(target: &HttpTarget, request: &HttpRequest) -> ShownCall {
    let url = request.url.split('#').next().unwrap_or_default();
    let query = url
        .find('?')
        .and_then(|start| url.get(start..))
        .unwrap_or_default()
        .escape_debug();
    let mut head = format!("{target}{query}\n");
    for (name, value) in &request.headers {
        head.extend([name, ": ", value.trim(), "\n"]);
    }
    (
        format!("{} {}", target.method, target.origin),
        [head.as_bytes(), b"\n", &request.body].concat(),
    )
}

/// Why a secret must not be put there.
fn misplaced(binding: &Binding, place: Place<'_>, origin: &WebOrigin) -> Option<String> {
    Some(match place {
        Place::Url => "is never inserted in a URL".to_owned(),
        _ if !binding.has_host(origin) => {
            format!("is not bound to `{origin}`, which `caxton secret set --host` does")
        }
        Place::Header(name) if !binding.headers.contains(name) => {
            format!("is not bound to the header `{name}`, which `caxton secret set --header` does")
        }
        Place::Body if !binding.body => {
            "is not bound to bodies, which `caxton secret set --body` does".to_owned()
        }
        Place::Header(_) | Place::Body => return None,
    })
}

impl<'a> Permissions for RequestPermissions<'a> {
    type Permit = CallPermit<'a>;

    async fn permit(&self, target: &HttpTarget) -> Result<CallPermit<'a>, CallFailure> {
        let (call, origin) = (self.call, target.origin.to_string());
        let approval = match (
            &self.request,
            self.is_redirected.swap(true, Ordering::Relaxed),
        ) {
            (None, _) => Approval::None,
            (Some(_), true) => Approval::Redirect(CallFacts::Http { target, body: &[] }),
            (Some(whole), false) => {
                let body = arguments(whole);
                Approval::Holdable(
                    CallFacts::Http { target, body },
                    Box::new(|| shown(target, whole)),
                )
            }
        };
        // A path can have what a restricted agent must keep to itself.
        let summary = if call.service.is_restricted(&call.caller.address) {
            format!("{} {origin}", target.method)
        } else {
            target.to_string()
        };
        let description = Description {
            summary,
            approval,
            cost: Cost::Bytes(self.bytes),
        };
        let target = Target {
            right: Right::new(Action::Http, Resource::Url(Arc::new(target.clone()))),
            request: (PolicyAction::Fetch, ExternalKind::Origin, &origin),
            classification: None,
        };
        let (permit, ()) = call
            .permit(self.in_force, target, || Ok((description, ())))
            .await?;
        let is_day_used = permit.bytes_max() < call.caller.limits.external_bytes;
        self.is_day_used.store(is_day_used, Ordering::Relaxed);
        Ok(permit)
    }
}

impl CallPermit<'_> {
    fn address_of(&self, placeholder: &Placeholder) -> Address {
        Address::new(
            self.call.caller.address.tenant.clone(),
            placeholder.name().clone(),
        )
    }
}

impl Permit for CallPermit<'_> {
    fn client(&self) -> Client {
        CallPermit::client(self)
    }

    fn bytes_max(&self) -> usize {
        let left = usize::try_from(self.bytes_left).unwrap_or(usize::MAX);
        self.call.caller.limits.external_bytes.min(left)
    }

    fn is_issued(&self, placeholder: &Placeholder) -> bool {
        let row = self
            .in_force
            .access
            .secrets
            .get(&self.address_of(placeholder));
        row.is_some_and(|row| {
            placeholder.is_valid(row.salt.as_bytes(), self.call.caller.id.uuid().as_bytes())
        })
    }

    async fn secret(
        &self,
        placeholder: &Placeholder,
        place: Place<'_>,
        target: &HttpTarget,
    ) -> Result<Arc<SecretValue>, CallFailure> {
        let (call, address, name) = (
            self.call,
            self.address_of(placeholder),
            placeholder.name().as_str(),
        );
        let request = (PolicyAction::Execute, ExternalKind::Secret, name);
        let row = call.granted(self.in_force, &address, request.0)?;
        let refusal = if self.is_issued(placeholder) {
            misplaced(&row.binding, place, &target.origin)
        } else {
            Some("has another placeholder for this agent: ask for it again".to_owned())
        };
        if let Some(refusal) = refusal {
            return Err(call.deny(
                request,
                &format!("secret `{name}` {refusal}"),
                &target.to_string(),
            ));
        }
        let purpose = match place {
            Place::Header(header) => format!("in header {header} of {target}"),
            Place::Url | Place::Body => format!("in the body of {target}"),
        };
        self.use_secret((&address, row), &purpose, &mut Masker::default())
            .await
    }

    async fn masker(&self, origin: &WebOrigin) -> Result<Masker, CallFailure> {
        let (call, mut masker) = (self.call, self.call.caller.masker());
        let secrets = of_tenant(&self.in_force.access.secrets, &call.caller.address.tenant);
        let bound: Vec<_> = secrets
            .filter(|(_, row)| row.binding.has_host(origin))
            .collect();
        for (name, row) in bound {
            // SECURITY: other nodes can have sent the value there.
            match call.service.value(name, row, &mut masker).await {
                Err(error) if error.is_of_node() => return Err(call.unavailable(name, &error)),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(masker)
    }
}

fn head(response: &mut Response) -> HttpResponse {
    HttpResponse {
        status: response.status.as_u16(),
        headers: std::mem::take(&mut response.headers),
        body: Vec::new(),
    }
}

impl Call<'_> {
    /// Returns the response, and what explains one that is too large.
    async fn send(
        &self,
        request: HttpRequest,
    ) -> Result<(Response, impl Fn(CallFailure) -> CallFailure + use<>), CallFailure> {
        let bytes = (request.url.len() + request.body.len()) as u64;
        let copy = self.service.has_approval_rules().then(|| request.clone());
        let mut parsed = FetchRequest::parse(
            &request.method,
            &request.url,
            &request.headers,
            request.body,
            &self.idempotency_key(),
        )?;
        self.record.set_target(&parsed.target().to_string());
        parsed.follows_redirects = request.follow_redirects;
        let in_force = self.service.access.in_force();
        let permissions = RequestPermissions {
            call: self,
            in_force: &in_force,
            bytes,
            request: copy,
            is_redirected: AtomicBool::new(false),
            is_day_used: AtomicBool::new(false),
        };
        let response = fetch(&permissions, parsed, &self.record.traffic).await;
        let limit = if permissions.is_day_used.into_inner() {
            "all that is left of the agent's `external_bytes_per_day`"
        } else {
            "the agent's limit `external_bytes`"
        };
        let explained = move |failure: CallFailure| match failure.kind {
            FailureKind::TooLarge => failure.kind.because(format!("{failure}, which is {limit}")),
            _ => failure,
        };
        let response = response.map_err(explained)?;
        self.record.set_status(response.status.as_u16());
        if !response.status.is_success() {
            let failure =
                FailureKind::Failed.because(format!("the server answers {}", response.status));
            let failure = failure.of_response(response.status, response.header("retry-after"));
            // Without a retry the program receives the response.
            if self.pause_after(&failure).is_some() {
                return Err(failure);
            }
        }
        Ok((response, explained))
    }

    pub(super) async fn fetch(&self, request: HttpRequest) -> Result<ExternalEvent, CallFailure> {
        let (mut response, explained) = self.send(request).await?;
        let head = head(&mut response);
        let body = response.body.collect().await.map_err(explained)?;
        Ok(ExternalEvent::Response(HttpResponse { body, ..head }))
    }

    pub(super) async fn fetch_stream(
        &self,
        request: HttpRequest,
    ) -> Result<ExternalEvent, CallFailure> {
        let pause_max = request
            .timeout_ms
            .map_or(Duration::MAX, Duration::from_millis);
        let sent = timeout(pause_max, self.send(request)).await;
        let (mut response, explained) = sent.map_err(|_late| late(pause_max))??;
        self.emit(ExternalEvent::Head(head(&mut response))).await;
        loop {
            let next = timeout(pause_max, response.body.next()).await;
            match next.map_err(|_late| late(pause_max))?.map_err(&explained)? {
                Some(bytes) => self.emit(ExternalEvent::Data(bytes)).await,
                None => return Ok(ExternalEvent::End),
            }
        }
    }
}
