//! Daily budgets: tokens and calls of models, for each tenant and agent, and the bytes of each agent's HTTP. Entities spend the budgets
//! of their agent.
//!
//! A call of a model reserves the most that it can cost, so that calls at the same time cannot spend the same remainder.

use caxton_access::state::{Budget, ModelRow};
use caxton_capabilities::Address;
use caxton_egress::{CallFailure, FailureKind};
use caxton_metadata::usage::{Amount, Usage};

use super::service::External;

/// The name of the meter that counts for all agents.
const TENANT: &str = "*";
const RENEWAL: &str = "budgets are renewed at 00:00 UTC";

/// What was used of a model today.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Used {
    pub calls: u64,
    pub tokens: u64,
}

impl From<Amount> for Used {
    fn from(amount: Amount) -> Self {
        Self {
            calls: amount.calls.try_into().unwrap_or(0),
            tokens: amount.units.try_into().unwrap_or(0),
        }
    }
}

fn signed(number: u64) -> i64 {
    // Many calls must fit into a sum, whatever a server reports.
    number.min(1 << 40).cast_signed()
}

fn model_meter(model: &Address, agent: &str) -> String {
    format!("model/{model}/{agent}")
}

fn http_meter(agent: &Address) -> String {
    format!("http/{}", agent.without_entity())
}

/// The tokens of a completion that a budget allows after a prompt of `input` tokens, or what is left of it.
fn allowed(budget: Budget, used: Used, input: u64) -> Result<u64, String> {
    let left = |max: Option<u64>, used: u64| max.map(|max| (max.saturating_sub(used), max));
    let (calls, tokens) = (
        left(budget.calls, used.calls),
        left(budget.tokens, used.tokens),
    );
    let output = tokens.map_or(u64::MAX, |(left, _)| left.saturating_sub(input));
    if output > 0 && calls.is_none_or(|(left, _)| left > 0) {
        return Ok(output);
    }
    let told = |left: Option<(u64, u64)>, unit: &str| {
        left.map(|(left, max)| format!("{left} of {max} {unit}"))
    };
    let left: Vec<String> = told(calls, "calls")
        .into_iter()
        .chain(told(tokens, "tokens"))
        .collect();
    let needed = if output == 0 {
        format!(
            ", and the prompt has about {input}; calls in progress count with their longest completion until they end"
        )
    } else {
        String::new()
    };
    Err(format!("has {} left today{needed}", left.join(" and ")))
}

/// Tokens that a call has reserved. Unless it is settled, all of them count: the provider may have used them.
pub(super) struct Reservation<'a> {
    usage: &'a Usage,
    meters: [String; 2],
    day: u64,
    reserved: Amount,
    /// Most tokens of the completion.
    pub(super) output_max: u64,
}

impl Reservation<'_> {
    /// Replaces the reserved tokens by the used ones; `None` if the server has not taken the call.
    pub(super) fn settle(self, tokens: Option<u64>) {
        let used = tokens.map_or_else(Amount::default, |tokens| Amount {
            calls: 1,
            units: signed(tokens),
        });
        let mut meters = self.usage.meters();
        let returned = if meters.day() == self.day {
            self.reserved.negated()
        } else {
            Amount::default()
        };
        for meter in &self.meters {
            meters.add(meter, used.plus(returned));
        }
        self.usage.note_change(true);
    }
}

impl External {
    /// Reserves a call with a prompt of about `input` tokens, and a completion of up to `output`, or what the budgets allow.
    pub(super) fn reserve(
        &self,
        (model, row): (&Address, &ModelRow),
        agent: &Address,
        input: u64,
        output: u64,
    ) -> Result<Reservation<'_>, CallFailure> {
        let names = [
            model_meter(model, agent.agent.as_str()),
            model_meter(model, TENANT),
        ];
        let budgets = [("agent", row.agent_budget), ("tenant", row.tenant_budget)];
        let (mut meters, mut output_max) = (self.usage.meters(), output);
        for (meter, (whose, budget)) in names.iter().zip(budgets) {
            let refusal = |left| {
                FailureKind::Quota.because(format!(
                    "the {whose}'s budget for model `{}` {left}; {RENEWAL}",
                    model.agent
                ))
            };
            output_max =
                output_max.min(allowed(budget, meters.used(meter).into(), input).map_err(refusal)?);
        }
        let reserved = Amount {
            calls: 1,
            units: signed(input.saturating_add(output_max)),
        };
        for meter in &names {
            meters.add(meter, reserved);
        }
        self.usage.note_change(true);
        Ok(Reservation {
            usage: &self.usage,
            meters: names,
            day: meters.day(),
            reserved,
            output_max,
        })
    }

    /// What all agents have used of a model today.
    pub fn used_by_tenant(&self, model: &Address) -> Used {
        self.usage.meters().used(&model_meter(model, TENANT)).into()
    }

    /// The same for each agent, by name.
    pub fn used_by_agents(&self, model: &Address) -> Vec<(String, Used)> {
        let meters = self.usage.meters();
        let agents = meters
            .names(&model_meter(model, ""))
            .into_iter()
            .filter(|agent| agent != TENANT);
        agents
            .map(|agent| (meters.used(&model_meter(model, &agent)).into(), agent))
            .map(|(used, agent)| (agent, used))
            .collect()
    }

    /// The bytes that are left for the response to a request of `bytes`.
    pub(super) fn bytes_left(
        &self,
        agent: &Address,
        bytes: u64,
        max: u64,
    ) -> Result<u64, CallFailure> {
        let used: u64 = self
            .usage
            .meters()
            .used(&http_meter(agent))
            .units
            .try_into()
            .unwrap_or(0);
        let left = max.saturating_sub(used);
        left.checked_sub(bytes).filter(|rest| *rest > 0).ok_or_else(|| {
            FailureKind::Quota.because(format!(
                "the agent has {left} of {max} bytes left today, which is its limit `external_bytes_per_day`; {RENEWAL}"
            ))
        })
    }

    pub(super) fn count_bytes(&self, agent: &Address, bytes: u64, max: u64) {
        let pending = self.usage.meters().add(
            &http_meter(agent),
            Amount {
                calls: 1,
                units: signed(bytes),
            },
        );
        // A commit each second for each agent that fetches would keep the control group busy.
        self.usage.note_change(pending.units > signed(max / 100));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_shortens_a_completion_and_its_refusal_states_what_is_left() {
        let budget = Budget {
            calls: Some(3),
            tokens: Some(100),
        };
        let check = |calls, tokens| allowed(budget, Used { calls, tokens }, 10);
        assert_eq!(check(2, 89), Ok(1));
        assert_eq!(
            check(3, 20).unwrap_err(),
            "has 0 of 3 calls and 80 of 100 tokens left today"
        );
        assert_eq!(
            check(1, 90).unwrap_err(),
            "has 2 of 3 calls and 10 of 100 tokens left today, and the prompt has about 10; calls in progress count with their longest completion until they end"
        );
        assert_eq!(
            allowed(
                Budget::default(),
                Used {
                    calls: u64::MAX,
                    tokens: u64::MAX
                },
                10
            ),
            Ok(u64::MAX)
        );
    }

    #[test]
    fn entity_spends_the_bytes_of_its_agent() {
        let entity = Address::parse_actor("acme/chat/ann").unwrap();
        assert_eq!(http_meter(&entity), "http/acme/chat");
    }
}
