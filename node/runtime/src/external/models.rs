//! Calls of language models: their rights, keys and budgets.

use std::{sync::Arc, time::Duration};

use caxton_access::{
    service::InForce,
    state::{Binding, ModelRow, Provider},
};
use caxton_capabilities::{Action, Address, CallFacts, ExternalKind, Name, PolicyAction};
use caxton_egress::{
    CallFailure, Destination, FailureKind, Masker, SecretValue,
    models::{self, Embeddings, Model},
};
use tokio::time::timeout;

use super::{
    approvals::ShownCall,
    budgets::Reservation,
    call::{Call, late},
};

/// The estimate before a call, and after one whose server reports no figures.
pub(super) fn tokens_of(bytes: usize) -> u64 {
    bytes.div_ceil(4) as u64
}

/// What an image counts for until the provider has reported its figures: about that of a megapixel.
pub(super) const IMAGE_TOKENS: u64 = 1_600;

/// A model that one call may use, by the access state of its start.
pub(super) struct PermittedModel {
    in_force: Arc<InForce>,
    name: Address,
    row: ModelRow,
}

/// Where the text of a completion goes while the model writes it.
pub(super) trait Output: Send {
    fn is_streamed(&self) -> bool;

    /// How long the program waits for each piece.
    fn pause_max(&self) -> Duration {
        Duration::MAX
    }

    fn pass_on(&mut self, text: String) -> impl Future<Output = Result<(), CallFailure>> + Send;
}

impl Call<'_> {
    /// The value of the secret that a model or a server of tools was added with, if it is still bound to that server.
    pub(super) async fn credential(
        &self,
        in_force: &InForce,
        secret: Option<&Name>,
        (kind, name): (ExternalKind, &Address),
        server: &str,
        is_bound: impl Fn(&Binding) -> bool,
    ) -> Result<(Option<Arc<SecretValue>>, Masker), CallFailure> {
        let mut masker = Masker::default();
        let Some(secret) = secret else {
            return Ok((None, masker));
        };
        let address = Address::new(self.caller.address.tenant.clone(), secret.clone());
        let request = (PolicyAction::Execute, ExternalKind::Secret, secret.as_str());
        let user = format!("{kind} `{}`", name.agent);
        let row = in_force.access.secret_of(kind, name, secret);
        let row = row.ok_or_else(|| {
            FailureKind::NotFound.because(format!(
                "secret `{secret}` of {user} was deleted: `caxton {kind} add` gives it another"
            ))
        })?;
        if !is_bound(&row.binding) {
            return Err(self.deny(
                request,
                &format!("secret `{secret}` of {user} is no longer bound to `{server}`"),
                "",
            ));
        }
        self.authorize(in_force, None, request, Some(row.classification))?;
        let value = self
            .use_secret(
                (&address, row),
                request.0,
                &format!("for {user} at {server}"),
                &mut masker,
            )
            .await?;
        Ok((Some(value), masker))
    }

    async fn model(
        &self,
        in_force: &InForce,
        name: &Address,
        row: &ModelRow,
    ) -> Result<Model, CallFailure> {
        let base = Destination::parse(&row.url)?;
        let (user, server) = ((ExternalKind::Model, name), base.origin().to_string());
        let is_bound = |binding: &Binding| {
            binding.allows(
                base.origin(),
                row.headers.secret_header(row.provider.key_header()),
            )
        };
        let (key, mut masker) = self
            .credential(in_force, row.secret.as_ref(), user, &server, is_bound)
            .await?;
        masker.extend(&self.caller.masker());
        let provider = match row.provider {
            Provider::Openai => models::Provider::OpenAi,
            Provider::OpenaiResponses => models::Provider::OpenAiResponses,
            Provider::Anthropic => models::Provider::Anthropic,
            Provider::Ollama => models::Provider::Ollama,
        };
        Ok(Model {
            provider,
            base,
            name: row.model.clone(),
            key,
            masker,
            headers: row.headers.parsed()?,
            fields: row.parsed_fields(),
        })
    }

    /// The model with this name, if the agent may send it what `show` returns.
    pub(super) fn permit_model(
        &self,
        model: &str,
        show: impl FnOnce() -> ShownCall,
    ) -> Result<PermittedModel, CallFailure> {
        let in_force = self.service.access.in_force();
        let (name, right) = (
            self.named(ExternalKind::Model, model)?,
            self.right(Action::Model, model)?,
        );
        let request = (PolicyAction::Execute, ExternalKind::Model, model);
        self.authorize(&in_force, Some(&right), request, None)?;
        let missing = || {
            FailureKind::NotFound.because(format!(
                "model `{name}` does not exist: `caxton model add` adds it"
            ))
        };
        let row = in_force
            .access
            .models
            .get(&name)
            .ok_or_else(missing)?
            .clone();
        self.require_approval(request, CallFacts::Model { name: model }, show)?;
        Ok(PermittedModel {
            in_force,
            name,
            row,
        })
    }

    /// Reserves the input and the longest output in the budgets of the run and of the day.
    fn reserve(
        &self,
        model: &PermittedModel,
        input: u64,
        output: u64,
    ) -> Result<Reservation<'_>, CallFailure> {
        let charge = &self.caller.charge;
        let output = charge.reserve_tokens(input, output)?;
        let reserved = self.service.reserve(
            (&model.name, &model.row),
            &self.caller.address,
            input,
            output,
        );
        reserved.inspect_err(|_| charge.set_tokens(0))
    }

    /// Replaces a reservation by what the call has cost; `None` if it was free.
    fn settle(&self, reservation: Reservation<'_>, tokens: Option<u64>) {
        self.caller.charge.set_tokens(tokens.unwrap_or_default());
        reservation.settle(tokens);
    }

    /// Providers bill no request that they have refused. After other failures only the input is known to count.
    fn settle_failure(
        &self,
        reservation: Reservation<'_>,
        input: u64,
        failure: CallFailure,
    ) -> CallFailure {
        let may_be_billed = matches!(failure.kind, FailureKind::Failed | FailureKind::TooLarge);
        self.settle(reservation, may_be_billed.then_some(input));
        failure
    }

    /// Completes a prompt of about `estimate` tokens. The result has both counts of tokens.
    pub(super) async fn generate(
        &self,
        permitted: &PermittedModel,
        mut prompt: models::Prompt,
        estimate: u64,
        output: &mut impl Output,
    ) -> Result<models::Completion, CallFailure> {
        let PermittedModel {
            in_force,
            name,
            row,
        } = permitted;
        let (is_streamed, pause_max) = (output.is_streamed(), output.pause_max());
        prompt.tokens_max = prompt.tokens_max.min(row.tokens_max);
        prompt.check()?;
        let reservation = self.reserve(permitted, estimate, prompt.tokens_max)?;
        let is_shortened = reservation.output_max < prompt.tokens_max;
        prompt.tokens_max = reservation.output_max;
        let started = async {
            let (model, client) = (
                self.model(in_force, name, row).await?,
                self.service.client(&name.tenant),
            );
            let (left, thinking) = (prompt.tokens_max, models::thinking_tokens(&model.fields));
            if let Some(thinking) = thinking.filter(|thinking| is_shortened && left <= *thinking) {
                return Err(FailureKind::Quota.because(format!(
                    "the budget for model `{name}` leaves {left} tokens for this call today, and its thinking needs more than {thinking}"
                )));
            }
            let size = (&self.record.traffic, self.caller.limits.external_bytes);
            model
                .generate(&client, prompt, is_streamed, &self.idempotency_key(), size)
                .await
        };
        let mut generation = match timeout(pause_max, started)
            .await
            .map_err(|_late| late(pause_max))?
        {
            Ok(generation) => generation,
            Err(failure) => return Err(self.settle_failure(reservation, estimate, failure)),
        };
        loop {
            match timeout(pause_max, generation.next())
                .await
                .map_err(|_late| late(pause_max))?
            {
                Ok(Some(text)) if is_streamed => output.pass_on(text).await?,
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(failure) => {
                    // A refusal inside a stream is as free as one in its status.
                    if matches!(failure.kind, FailureKind::Busy | FailureKind::Quota) {
                        self.settle(reservation, None);
                    }
                    return Err(failure);
                }
            }
        }
        let mut completion = generation.finish()?;
        let arguments = completion
            .tool_calls
            .iter()
            .map(|call| call.arguments.len());
        let written = tokens_of(completion.text.len() + arguments.sum::<usize>());
        let (input, written) = (
            *completion.input_tokens.get_or_insert(estimate),
            *completion.output_tokens.get_or_insert(written),
        );
        self.settle(reservation, Some(input.saturating_add(written)));
        self.record.set_tokens(name.to_string(), input, written);
        Ok(completion)
    }

    pub(super) async fn embed(
        &self,
        permitted: &PermittedModel,
        texts: &[String],
        dimensions: Option<u64>,
    ) -> Result<Embeddings, CallFailure> {
        let PermittedModel {
            in_force,
            name,
            row,
        } = permitted;
        let estimate = tokens_of(texts.iter().map(String::len).sum());
        let reservation = self.reserve(permitted, estimate, 0)?;
        let embedded = async {
            let (model, client) = (
                self.model(in_force, name, row).await?,
                self.service.client(&name.tenant),
            );
            let size = (&self.record.traffic, self.caller.limits.external_bytes);
            model
                .embed(&client, (texts, dimensions), &self.idempotency_key(), size)
                .await
        };
        let mut embeddings = match embedded.await {
            Ok(embeddings) => embeddings,
            Err(failure) => return Err(self.settle_failure(reservation, estimate, failure)),
        };
        let input = *embeddings.input_tokens.get_or_insert(estimate);
        self.settle(reservation, Some(input));
        self.record.set_tokens(name.to_string(), input, 0);
        Ok(embeddings)
    }
}
