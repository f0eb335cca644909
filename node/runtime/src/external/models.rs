//! Calls of language models: their rights, keys and budgets.

use std::sync::Arc;

use caxton_access::{
    service::InForce,
    state::{Binding, ModelRow, Provider},
};
use caxton_capabilities::{Action, Address, CallFacts, ExternalKind, Name, PolicyAction};
use caxton_egress::{
    CallFailure, Destination, FailureKind, Masker, SecretValue,
    models::{self, Model, Role, ToolCall, Turn},
    tools::Description,
};
use caxton_sandbox::{self as sandbox, ExternalEvent};
use serde_json::json;

use super::{approvals::ShownCall, call::Call};

/// The estimate before a call, and after one whose server reports no figures.
fn tokens_of(bytes: usize) -> u64 {
    bytes.div_ceil(4) as u64
}

impl Call<'_> {
    /// The value of the secret that a model or a server of tools was added with, if it is still bound to that server.
    pub(super) async fn credential(
        &self,
        in_force: &InForce,
        secret: Option<&Name>,
        (user, server): (&str, &str),
        is_bound: impl Fn(&Binding) -> bool,
    ) -> Result<(Option<Arc<SecretValue>>, Masker), CallFailure> {
        let mut masker = Masker::default();
        let Some(secret) = secret else {
            return Ok((None, masker));
        };
        let address = Address::new(self.caller.address.tenant.clone(), secret.clone());
        let request = (PolicyAction::Execute, ExternalKind::Secret, secret.as_str());
        let row = in_force.access.secrets.get(&address);
        let row = row.ok_or_else(|| {
            FailureKind::NotFound.because(format!("secret `{secret}` of {user} was deleted"))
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
        let (user, server) = (format!("model `{}`", name.agent), base.origin().to_string());
        let is_bound = |binding: &Binding| {
            binding.allows(
                base.origin(),
                row.headers.secret_header(row.provider.key_header()),
            )
        };
        let (key, mut masker) = self
            .credential(in_force, row.secret.as_ref(), (&user, &server), is_bound)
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

    pub(super) async fn complete(
        &self,
        prompt: sandbox::Prompt,
        is_streamed: bool,
    ) -> Result<ExternalEvent, CallFailure> {
        let (agent, in_force) = (&self.caller.address, self.service.access.in_force());
        let (name, right) = (
            self.named(ExternalKind::Model, &prompt.model)?,
            self.right(Action::Model, &prompt.model)?,
        );
        self.authorize(
            &in_force,
            Some(&right),
            (PolicyAction::Execute, ExternalKind::Model, &prompt.model),
            None,
        )?;
        let missing = || {
            FailureKind::NotFound.because(format!(
                "model `{name}` does not exist: `caxton model add` adds it"
            ))
        };
        let row = in_force.access.models.get(&name).ok_or_else(missing)?;
        let request = (PolicyAction::Execute, ExternalKind::Model, &*prompt.model);
        self.require_approval(
            request,
            CallFacts::Model {
                name: &prompt.model,
            },
            || shown(&prompt),
        )?;
        let estimate = tokens_of(prompt.bytes());
        let mut prompt = converted(prompt, row.tokens_max)?;
        let charge = &self.caller.charge;
        let output = charge.reserve_tokens(estimate, prompt.tokens_max)?;
        let reservation = self
            .service
            .reserve((&name, row), agent, estimate, output)
            .inspect_err(|_| charge.set_tokens(0))?;
        let is_shortened = reservation.output_max < prompt.tokens_max;
        prompt.tokens_max = reservation.output_max;
        let settle = |tokens: Option<u64>| {
            charge.set_tokens(tokens.unwrap_or_default());
            reservation.settle(tokens);
        };
        let started = async {
            let (model, client) = (
                self.model(&in_force, &name, row).await?,
                self.service.client(&agent.tenant),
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
        let mut generation = match started.await {
            Ok(generation) => generation,
            Err(failure) => {
                // Providers bill no request that they have refused. After other failures only the prompt is known to count.
                let may_be_billed =
                    matches!(failure.kind, FailureKind::Failed | FailureKind::TooLarge);
                settle(may_be_billed.then_some(estimate));
                return Err(failure);
            }
        };
        loop {
            match generation.next().await {
                Ok(Some(text)) if is_streamed => self.emit(ExternalEvent::Text(text)).await,
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(failure) => {
                    // A refusal inside a stream is as free as one in its status.
                    if matches!(failure.kind, FailureKind::Busy | FailureKind::Quota) {
                        settle(None);
                    }
                    return Err(failure);
                }
            }
        }
        let completion = generation.finish()?;
        let written = completion.text.len()
            + completion
                .tool_calls
                .iter()
                .map(|call| call.arguments.len())
                .sum::<usize>();
        let input_tokens = completion.input_tokens.unwrap_or(estimate);
        let output_tokens = completion.output_tokens.unwrap_or(tokens_of(written));
        settle(Some(input_tokens.saturating_add(output_tokens)));
        self.record
            .set_tokens(name.to_string(), input_tokens, output_tokens);
        let calls = completion.tool_calls.into_iter();
        Ok(ExternalEvent::Completion(sandbox::Completion {
            text: completion.text,
            tool_calls: calls
                .map(
                    |ToolCall {
                         id,
                         name,
                         arguments,
                     }| sandbox::ToolCall {
                        id,
                        name,
                        arguments,
                    },
                )
                .collect(),
            stop_reason: completion.stop_reason,
            input_tokens,
            output_tokens,
        }))
    }
}

fn shown(prompt: &sandbox::Prompt) -> ShownCall {
    let turns = prompt.turns.iter().map(|turn| {
        let calls: Vec<_> = turn.tool_calls.iter().map(|call| [&call.id, &call.name, &call.arguments]).collect();
        let role = ["system", "user", "assistant", "tool"].get(turn.role as usize);
        json!({ "role": role, "text": turn.text, "tool_calls": calls, "tool_call_id": turn.tool_call_id })
    });
    let tools: Vec<_> = prompt
        .tools
        .iter()
        .map(|tool| [&tool.name, &tool.description, &tool.input_schema])
        .collect();
    let whole = json!({ "turns": Vec::from_iter(turns), "tools": tools, "max_tokens": prompt.max_tokens, "temperature": prompt.temperature });
    (
        format!("model {}", prompt.model),
        format!("{whole:#}").into_bytes(),
    )
}

fn converted(prompt: sandbox::Prompt, tokens_max: u64) -> Result<models::Prompt, CallFailure> {
    let turn = |turn: sandbox::Turn| Turn {
        role: match turn.role {
            sandbox::Role::System => Role::System,
            sandbox::Role::User => Role::User,
            sandbox::Role::Assistant => Role::Assistant,
            sandbox::Role::Tool => Role::Tool,
        },
        text: turn.text,
        tool_calls: (turn.tool_calls.into_iter())
            .map(
                |sandbox::ToolCall {
                     id,
                     name,
                     arguments,
                 }| ToolCall {
                    id,
                    name,
                    arguments,
                },
            )
            .collect(),
        tool_call_id: turn.tool_call_id,
    };
    let tool = |sandbox::Tool {
                    name,
                    description,
                    input_schema,
                }| {
        let invalid = |error| {
            FailureKind::Invalid
                .because(format!("the schema of tool `{name}` is not JSON: {error}"))
        };
        let input_schema = serde_json::from_str(&input_schema).map_err(invalid)?;
        Ok(Description {
            name,
            description,
            input_schema,
        })
    };
    let prompt = models::Prompt {
        turns: prompt.turns.into_iter().map(turn).collect(),
        tools: prompt
            .tools
            .into_iter()
            .map(tool)
            .collect::<Result<_, CallFailure>>()?,
        tokens_max: prompt
            .max_tokens
            .map_or(tokens_max, |own| tokens_max.min(own.into())),
        temperature: prompt.temperature,
    };
    prompt.check().map(|()| prompt)
}
