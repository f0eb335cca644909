//! Calls of language models: their rights, keys and budgets.

use std::time::Duration;

use caxton_access::{
    service::InForce,
    state::{Binding, ModelRow, Provider},
};
use caxton_capabilities::{Action, Address, CallFacts, ExternalKind};
use caxton_egress::{
    CallFailure, Client, Destination, FailureKind,
    models::{self, Embeddings, Model},
};
use tokio::time::timeout;

use super::{
    approvals::ShownCall,
    call::{Call, late},
    permit::{Approval, CallPermit, Cost, Description},
};

/// The estimate before a call, and after one whose server reports no figures.
pub(super) fn tokens_of(bytes: usize) -> u64 {
    bytes.div_ceil(4) as u64
}

/// What an image counts for until the provider has reported its figures: about that of a megapixel.
pub(super) const IMAGE_TOKENS: u64 = 1_600;

/// A call of a model, as the permit sees it.
pub(super) struct ModelCall<'a> {
    pub(super) name: &'a str,
    /// The tokens of its input.
    pub(super) estimate: u64,
    pub(super) show: Box<dyn FnOnce() -> ShownCall + Send + 'a>,
}

/// A model that one call may use.
struct PermittedModel<'a> {
    permit: CallPermit<'a>,
    name: Address,
    row: &'a ModelRow,
    estimate: u64,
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

impl PermittedModel<'_> {
    async fn connect(&self) -> Result<(Model, Client), CallFailure> {
        let Self {
            permit, name, row, ..
        } = self;
        let base = Destination::parse(&row.url)?;
        let (user, server) = ((ExternalKind::Model, name), base.origin().to_string());
        let is_bound = |binding: &Binding| {
            binding.allows(
                base.origin(),
                row.headers.secret_header(row.provider.key_header()),
            )
        };
        let mut login = permit
            .login(row.secret.as_ref(), user, &server, is_bound)
            .await?;
        login.masker.extend(&permit.call.caller.masker());
        let provider = match row.provider {
            Provider::Openai => models::Provider::OpenAi,
            Provider::OpenaiResponses => models::Provider::OpenAiResponses,
            Provider::Anthropic => models::Provider::Anthropic,
            Provider::Ollama => models::Provider::Ollama,
        };
        let model = Model {
            provider,
            base,
            name: row.model.clone(),
            key: login.secret,
            masker: login.masker,
            headers: row.headers.parsed()?,
            fields: row.parsed_fields(),
        };
        Ok((model, login.client))
    }

    /// Providers bill no request that they have refused. After other failures only the input is known to count.
    fn settle_failure(&mut self, failure: CallFailure) -> CallFailure {
        let may_be_billed = matches!(failure.kind, FailureKind::Failed | FailureKind::TooLarge);
        self.permit.settle(may_be_billed.then_some(self.estimate));
        failure
    }
}

impl Call<'_> {
    /// Reserves the input, and a completion of up to `output` tokens. An embedding has none.
    async fn permit_model<'a>(
        &'a self,
        in_force: &'a InForce,
        ModelCall {
            name: model,
            estimate,
            show,
        }: ModelCall<'_>,
        output: Option<u64>,
    ) -> Result<PermittedModel<'a>, CallFailure> {
        let name = self.named(ExternalKind::Model, model)?;
        let target = self.target((Action::Model, model), (ExternalKind::Model, model))?;
        let describe = || {
            let row = in_force.access.models.get(&name).ok_or_else(|| {
                FailureKind::NotFound.because(format!(
                    "model `{name}` does not exist: `caxton model add` adds it"
                ))
            })?;
            let work = output.map_or("embedding", |_| "completion");
            let description = Description {
                summary: format!(
                    "{work} by {}, of about {estimate} tokens of input",
                    row.model
                ),
                approval: Approval::Holdable(CallFacts::Model { name: model }, show),
                cost: Cost::Tokens {
                    model: (&name, row),
                    input: estimate,
                    output: output.unwrap_or(0).min(row.tokens_max),
                },
            };
            Ok((description, row))
        };
        let (permit, row) = self.permit(in_force, target, describe).await?;
        Ok(PermittedModel {
            permit,
            name,
            row,
            estimate,
        })
    }

    /// Completes a prompt. The result has both counts of tokens.
    pub(super) async fn generate(
        &self,
        call: ModelCall<'_>,
        mut prompt: models::Prompt,
        output: &mut impl Output,
    ) -> Result<models::Completion, CallFailure> {
        let (is_streamed, pause_max) = (output.is_streamed(), output.pause_max());
        prompt.check()?;
        let (in_force, estimate) = (self.service.access.in_force(), call.estimate);
        let mut permitted = self
            .permit_model(&in_force, call, Some(prompt.tokens_max))
            .await?;
        let output_max = permitted.permit.output_max();
        let is_shortened = output_max < prompt.tokens_max.min(permitted.row.tokens_max);
        prompt.tokens_max = output_max;
        let started = async {
            let ((model, client), name) = (permitted.connect().await?, &permitted.name);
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
            Err(failure) => return Err(permitted.settle_failure(failure)),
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
                        permitted.permit.settle(None);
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
        permitted.permit.settle(Some(input.saturating_add(written)));
        self.record
            .set_tokens(permitted.name.to_string(), input, written);
        Ok(completion)
    }

    pub(super) async fn embed(
        &self,
        (name, show): (&str, Box<dyn FnOnce() -> ShownCall + Send + '_>),
        texts: &[String],
        dimensions: Option<u64>,
    ) -> Result<Embeddings, CallFailure> {
        let estimate = tokens_of(texts.iter().map(String::len).sum());
        let (in_force, call) = (
            self.service.access.in_force(),
            ModelCall {
                name,
                estimate,
                show,
            },
        );
        let mut permitted = self.permit_model(&in_force, call, None).await?;
        let embedded = async {
            let (model, client) = permitted.connect().await?;
            let size = (&self.record.traffic, self.caller.limits.external_bytes);
            model
                .embed(&client, (texts, dimensions), &self.idempotency_key(), size)
                .await
        };
        let embedded = embedded.await;
        let mut embeddings = embedded.map_err(|failure| permitted.settle_failure(failure))?;
        let input = *embeddings.input_tokens.get_or_insert(estimate);
        permitted.permit.settle(Some(input));
        self.record.set_tokens(permitted.name.to_string(), input, 0);
        Ok(embeddings)
    }
}
