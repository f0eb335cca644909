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
    CallFailure, FailureKind, FetchRequest, Masker, Permissions, Place, Placeholder, Response,
    SecretValue, fetch,
};
use caxton_sandbox::{ExternalEvent, HttpRequest, HttpResponse};
use tokio::time::timeout;

use super::{
    approvals::ShownCall,
    call::{Call, late},
};

/// The permissions of one request, by the access state of its start.
struct RequestPermissions<'a> {
    call: &'a Call<'a>,
    in_force: Arc<InForce>,
    /// A copy of the request, if any rule demands approvals.
    request: Option<HttpRequest>,
    is_redirected: AtomicBool,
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

impl RequestPermissions<'_> {
    fn address_of(&self, placeholder: &Placeholder) -> Address {
        Address::new(
            self.call.caller.address.tenant.clone(),
            placeholder.name().clone(),
        )
    }
}

impl Permissions for RequestPermissions<'_> {
    fn permit(&self, target: &HttpTarget) -> Result<(), CallFailure> {
        let right = Right::new(Action::Http, Resource::Url(Arc::new(target.clone())));
        let request = (
            PolicyAction::Fetch,
            ExternalKind::Origin,
            &*target.origin.to_string(),
        );
        self.call
            .authorize(&self.in_force, Some(&right), request, None)?;
        let Some(whole) = &self.request else {
            return Ok(());
        };
        let is_redirect = self.is_redirected.swap(true, Ordering::Relaxed);
        let facts = CallFacts::Http {
            target,
            body: if is_redirect { &[] } else { arguments(whole) },
        };
        if !is_redirect {
            return self
                .call
                .require_approval(request, facts, || shown(target, whole));
        }
        // SECURITY: the first request has had its effect, so the call cannot be held and made again.
        self.call
            .caller
            .approval_terms(facts)
            .map_or(Ok(()), |terms| {
                Err(self.call.deny(
                    request,
                    "the URL needs an approval: request it directly",
                    &terms.rules.join(", "),
                ))
            })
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
        let row = call.granted(&self.in_force, &address, request.0)?;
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
        call.authorize(&self.in_force, None, request, Some(row.classification))?;
        let purpose = match place {
            Place::Header(header) => format!("in header {header} of {target}"),
            Place::Url | Place::Body => format!("in the body of {target}"),
        };
        call.use_secret((&address, row), request.0, &purpose, &mut Masker::default())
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
        let (agent, limits) = (&self.caller.address, &self.caller.limits);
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
        let left = self
            .service
            .bytes_left(agent, bytes, limits.external_bytes_per_day)?;
        parsed.bytes_max = limits
            .external_bytes
            .min(usize::try_from(left).unwrap_or(usize::MAX));
        parsed.follows_redirects = request.follow_redirects;
        let limit = if parsed.bytes_max < limits.external_bytes {
            "all that is left of the agent's `external_bytes_per_day`"
        } else {
            "the agent's limit `external_bytes`"
        };
        let explained = move |failure: CallFailure| match failure.kind {
            FailureKind::TooLarge => failure.kind.because(format!("{failure}, which is {limit}")),
            _ => failure,
        };
        let permissions = RequestPermissions {
            call: self,
            in_force: self.service.access.in_force(),
            request: copy,
            is_redirected: AtomicBool::new(false),
        };
        let client = self.service.client(&agent.tenant);
        let response = fetch(&client, &permissions, parsed, &self.record.traffic)
            .await
            .map_err(explained)?;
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
