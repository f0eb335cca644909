//! The limits `run_calls` and `run_tokens` of one reaction. The agents that it asks share a limit that is set.
//!
//! Each call reserves the most that it can cost. A request to an agent takes its share along, and the reply returns the rest. So
//! parallel calls on any nodes cannot exceed the budget, and nothing is counted centrally.
//!
//! Decision: a default limit is not divided, and each asked agent has its own. A share stays reserved if its request gets no reply, so
//! with a divided default a program could not call a server after one of its requests has timed out.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use caxton_actors::{
    envelope::{Budget, Envelope, Spending},
    ports::CallResult,
};
use caxton_egress::{CallFailure, FailureKind};
use caxton_sandbox::{Limits, UNLIMITED};

/// Which limits a run shares with the agents that it asks.
#[derive(Clone, Copy)]
pub(crate) struct SharedLimits {
    pub(crate) calls: bool,
    pub(crate) tokens: bool,
}

pub(crate) struct RunBudget {
    max: Spending,
    shared: SharedLimits,
    used: Mutex<Spending>,
}

fn lock(amount: &Mutex<Spending>) -> MutexGuard<'_, Spending> {
    amount.lock().unwrap_or_else(PoisonError::into_inner)
}

fn combine(one: Spending, other: Spending, operation: impl Fn(u64, u64) -> u64) -> Spending {
    Spending {
        calls: operation(one.calls, other.calls),
        tokens: operation(one.tokens, other.tokens),
    }
}

impl RunBudget {
    pub(crate) fn new(limits: &Limits, mut shared: SharedLimits, handled: &Envelope) -> Self {
        let own = Spending {
            calls: limits.run_calls,
            tokens: limits.run_tokens,
        };
        let max = match handled.budget.as_deref() {
            Some(Budget::Allowed(share)) => {
                shared.calls |= share.calls < UNLIMITED;
                shared.tokens |= share.tokens < UNLIMITED;
                combine(own, *share, u64::min)
            }
            Some(Budget::Spent(_)) | None => own,
        };
        Self {
            max,
            shared,
            used: Mutex::default(),
        }
    }

    /// Whether its requests to agents take a share along.
    pub(crate) fn is_shared(&self) -> bool {
        let max = self.to_share(self.max);
        max.calls.min(max.tokens) < UNLIMITED
    }

    /// An amount as it applies to asked agents: unlimited where the limit is not shared.
    fn to_share(&self, amount: Spending) -> Spending {
        let part = |is_shared, amount| if is_shared { amount } else { UNLIMITED };
        Spending {
            calls: part(self.shared.calls, amount.calls),
            tokens: part(self.shared.tokens, amount.tokens),
        }
    }

    pub(crate) fn used(&self) -> Spending {
        *lock(&self.used)
    }

    pub(crate) fn charge(self: &Arc<Self>) -> Arc<Charge> {
        Arc::new(Charge {
            budget: Arc::clone(self),
            amount: Mutex::default(),
        })
    }
}

/// What one call has reserved or spent.
pub(crate) struct Charge {
    budget: Arc<RunBudget>,
    amount: Mutex<Spending>,
}

impl Charge {
    pub(super) fn amount(&self) -> Spending {
        *lock(&self.amount)
    }

    /// Changes the amount, given what the other calls have left.
    fn change<T>(&self, change: impl FnOnce(&mut Spending, Spending) -> T) -> T {
        let (mut used, mut amount) = (lock(&self.budget.used), lock(&self.amount));
        let others = combine(*used, *amount, u64::saturating_sub);
        let left = combine(self.budget.max, others, |max, used| {
            if max < UNLIMITED {
                max.saturating_sub(used)
            } else {
                max
            }
        });
        let result = change(&mut amount, left);
        *used = combine(others, *amount, u64::saturating_add);
        result
    }

    pub(super) fn take(&self) -> Spending {
        self.change(|amount, _| std::mem::take(amount))
    }

    pub(super) fn set(&self, spent: Spending) {
        self.change(|amount, _| *amount = spent);
    }

    pub(super) fn set_tokens(&self, tokens: u64) {
        self.change(|amount, _| amount.tokens = tokens.min(UNLIMITED));
    }

    pub(super) fn reserve_call(&self) -> Result<(), CallFailure> {
        self.change(|amount, left| {
            amount.calls = left.calls.min(1);
            let max = self.budget.max.calls;
            (left.calls > 0).then_some(()).ok_or_else(|| FailureKind::Quota.because(format!("the run has used all calls of its budget ({max}), which is its limit `run_calls` or its share of a caller's")))
        })
    }

    /// Reserves a prompt and a completion. Returns the tokens that are left for the completion.
    pub(super) fn reserve_tokens(&self, input: u64, output: u64) -> Result<u64, CallFailure> {
        self.change(|amount, Spending { tokens: left, .. }| {
            if left <= input {
                let max = self.budget.max.tokens;
                return Err(FailureKind::Quota.because(format!("the run has {left} of {max} tokens left, which are its limit `run_tokens` or its share of a caller's, and the prompt has about {input}")));
            }
            amount.tokens = left.min(input.saturating_add(output));
            Ok(amount.tokens - input)
        })
    }

    /// Reserves one of so many equal shares of what is left, for a request to an agent.
    pub(crate) fn reserve_share(&self, shares: u64) -> Box<Budget> {
        self.change(|amount, left| {
            let left = self.budget.to_share(left);
            *amount = combine(left, left, |left, _| {
                if left < UNLIMITED {
                    left.div_ceil(shares.max(1))
                } else {
                    0
                }
            });
            Box::new(Budget::Allowed(combine(left, *amount, |left, share| {
                if left < UNLIMITED { share } else { left }
            })))
        })
    }

    /// Replaces that share by what the receiver has spent. It stays reserved while the receiver may still use it.
    pub(crate) fn settle_share(&self, result: &CallResult) {
        let reported = match result {
            Ok(reply) => reply.budget.as_deref(),
            Err(failure)
                if ["no-reply", "unreachable", "reply-refused"].contains(&&*failure.kind) =>
            {
                return;
            }
            Err(failure) => failure.budget.as_deref(),
        };
        match reported {
            Some(Budget::Spent(spent)) => self.set(*spent),
            _ if result.is_err() => self.set(Spending::default()),
            // A later reaction has replied, or a remote agent.
            _ => {}
        }
    }
}
