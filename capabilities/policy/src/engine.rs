//! The policy engine: a compiled set of policies with its slices, time zones and cached decisions.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use caxton_capabilities::{
    ApprovalTerms, CallFacts, Name, Policies, PolicyRequest, PrincipalId, RuleName, Ruling,
};
use cedar_policy::{Authorizer, Decision, PolicySet, Response, Schema};

use crate::{
    approval::{self, ApprovalRule, CallContent},
    cache::{Cache, Key},
    cases::Question,
    clock::Zones,
    directory::Directory,
    facts::to_cedar,
    load::{Rule, ordinary, set},
    problem::{Problem, Problems, shown},
    reads::{Reads, Sight},
    schema::{Kind, PrincipalKind},
    slice::{Slice, Slices},
    stack::with_room,
};

/// A compiled set of policies, with a directory of operators and tenants. Made by [`load`](crate::load); replaced as a
/// whole, never changed.
pub struct Engine {
    compiled: Arc<Compiled>,
    directory: Arc<Directory>,
    /// Decisions under these policies and this directory.
    cache: Cache,
}

struct Compiled {
    epoch: u64,
    rules: Vec<Rule>,
    slices: Slices,
    zones: Zones,
    schema: Schema,
    authorizer: Authorizer,
    /// All policies in one set, for comparison in tests and benchmarks.
    whole: OnceLock<Option<PolicySet>>,
    /// Whether any of the policies reads the directory.
    reads_directory: bool,
    approvals: Vec<Arc<ApprovalRule>>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("epoch", &self.compiled.epoch)
            .field("rules", &self.compiled.rules.len())
            .finish_non_exhaustive()
    }
}

impl Policies for Engine {
    fn epoch(&self) -> u64 {
        self.compiled.epoch
    }

    fn decide(&self, request: &PolicyRequest) -> Ruling {
        let Some(slice) = self.slice(request) else {
            return Ruling::NoRule;
        };
        if slice.rules.is_empty() {
            return Ruling::NoRule;
        }
        let Some(key) = Key::of(request, slice) else {
            return self.evaluate(request, slice);
        };
        if let Some(ruling) = self.cache.get(&key) {
            return ruling;
        }
        let ruling = self.evaluate(request, slice);
        self.cache.put(key, ruling.clone());
        ruling
    }

    fn looks_at_context(&self, request: &PolicyRequest) -> bool {
        let slice = self.slice(request);
        slice.is_none_or(|slice| !slice.sight.reads.is_empty())
    }

    fn has_approval_rules(&self) -> bool {
        !self.compiled.approvals.is_empty()
    }

    fn approval_terms(
        &self,
        requests: &[PolicyRequest],
        call: CallFacts<'_>,
    ) -> Option<ApprovalTerms> {
        self.terms(requests, call.into())
    }
}

/// The result of one policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Said {
    /// The policy applies: its scope and conditions are satisfied.
    Applies,
    /// The policy does not apply.
    DoesNotApply,
    /// The policy could not be evaluated, with the error.
    Failed(String),
}

/// One policy that was evaluated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Considered {
    /// Its name.
    pub rule: RuleName,
    /// Whether it is a `permit` policy, not a `forbid` one.
    pub permits: bool,
    /// Its result.
    pub said: Said,
    /// Whether it determined the decision.
    pub is_determining: bool,
}

/// A decision with the results of all relevant policies. Only for callers who may read policies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    /// The decision.
    pub ruling: Ruling,
    /// The policies that can apply to such a request, in the order of their texts.
    pub considered: Vec<Considered>,
    /// The number of policies that were skipped, because they are about other kinds of requests.
    pub passed_over: usize,
}

impl Engine {
    pub(crate) fn new(
        epoch: u64,
        rules: Vec<Rule>,
        slices: Slices,
        zones: Zones,
        schema: Schema,
    ) -> Self {
        let compiled = Compiled {
            approvals: rules
                .iter()
                .filter_map(|rule| rule.approval.clone())
                .collect(),
            reads_directory: rules.iter().any(|rule| rule.sight.others),
            epoch,
            rules,
            slices,
            zones,
            schema,
            authorizer: Authorizer::new(),
            whole: OnceLock::new(),
        };
        Self {
            compiled: Arc::new(compiled),
            directory: Arc::default(),
            cache: Cache::new(),
        }
    }

    /// The same policies with another directory. Returns this engine if no policy can read the difference.
    #[must_use]
    pub fn beside(self: &Arc<Self>, directory: Directory) -> Arc<Self> {
        if !self.compiled.reads_directory || *self.directory == directory {
            return Arc::clone(self);
        }
        Arc::new(Self {
            compiled: Arc::clone(&self.compiled),
            directory: Arc::new(directory),
            cache: Cache::new(),
        })
    }

    /// Decides without the cache.
    #[must_use]
    pub fn decide_anew(&self, request: &PolicyRequest) -> Ruling {
        self.slice(request)
            .map_or(Ruling::NoRule, |slice| self.evaluate(request, slice))
    }

    /// Decides without the cache, and returns the result of each policy that was evaluated.
    #[must_use]
    pub fn explain(&self, request: &PolicyRequest) -> Explanation {
        let ruling = self.decide_anew(request);
        let members = self.slice(request).map_or(&[][..], |slice| &slice.rules);
        let considered: Vec<_> = members
            .iter()
            .filter_map(|at| self.compiled.rules.get(*at))
            .map(|rule| Considered {
                rule: Arc::clone(&rule.name),
                permits: rule.permits(),
                said: self.ask_one(request, rule),
                is_determining: ruling.rules().contains(&rule.name),
            })
            .collect();
        Explanation {
            ruling,
            passed_over: self.compiled.rules.len().saturating_sub(considered.len()),
            considered,
        }
    }

    /// The approval rules that would hold the request of `question` as a call, once it is permitted.
    #[must_use]
    pub fn holding_rules(&self, question: &Question) -> Vec<String> {
        self.rules_holding(&question.request, question.call.content())
    }

    /// The same for a call whose tool, path and arguments are unknown: every rule that can hold it.
    #[must_use]
    pub fn rules_that_may_hold(&self, request: &PolicyRequest) -> Vec<String> {
        self.rules_holding(request, CallContent::default())
    }

    fn rules_holding(&self, request: &PolicyRequest, call: CallContent<'_>) -> Vec<String> {
        // Only agents make calls.
        if !matches!(request.principal.id, PrincipalId::Agent(_)) {
            return Vec::new();
        }
        let terms = self.terms(std::slice::from_ref(request), call);
        terms.map(|terms| terms.rules).unwrap_or_default()
    }

    fn terms(&self, requests: &[PolicyRequest], call: CallContent<'_>) -> Option<ApprovalTerms> {
        let Compiled {
            approvals, zones, ..
        } = &*self.compiled;
        approval::terms(approvals, requests, call, zones, &self.directory)
    }

    /// Checks a new or changed document more strictly than [`load`](crate::load), which must accept all stored ones.
    ///
    /// # Errors
    /// One of its rules looks like an approval rule, but would hold nothing.
    pub fn check_changed(&self, document: &Name) -> Result<(), Problems> {
        let rules = self.compiled.rules.iter();
        let problems = rules
            .filter(|rule| rule.document == *document)
            .filter_map(|rule| {
                let problem = Problem::new(rule.approval_mistake()?).at(rule.place);
                Some(problem.within(document).of_rule(rule.own_name()))
            });
        Problems::check(problems.collect())
    }

    /// The names of all policies, in the order of their texts.
    pub fn rules(&self) -> impl Iterator<Item = &RuleName> {
        self.compiled.rules.iter().map(|rule| &rule.name)
    }

    /// The schema that the policies were validated against, as Cedar text.
    #[must_use]
    pub fn schema_text(&self) -> String {
        crate::schema::text(self.compiled.zones.names())
    }

    /// Decides with plain Cedar: every policy, every fact, checked against the schema, without slices or
    /// cache. Tests and benchmarks compare [`decide`](Policies::decide) with it.
    #[must_use]
    pub fn decide_by_cedar_alone(&self, request: &PolicyRequest) -> Ruling {
        let everything = Sight {
            reads: Reads::ALL,
            all_zones: true,
            others: true,
            named: (self.compiled.rules.iter())
                .flat_map(|rule| rule.sight.named.iter().cloned())
                .collect(),
            ..Sight::default()
        };
        let whole = self
            .compiled
            .whole
            .get_or_init(|| set(ordinary(&self.compiled.rules)).ok());
        let (Ok((asked, entities)), Some(all)) = (
            to_cedar(request, &everything, &self.compiled.zones, &self.directory),
            whole.as_ref(),
        ) else {
            return Ruling::Undecided([].into());
        };
        match self.checked(&asked, &entities) {
            None => Ruling::NoRule,
            Some(()) => ruling(
                &self
                    .compiled
                    .authorizer
                    .is_authorized(&asked, all, &entities),
            ),
        }
    }

    /// Validates a request and its entities against the schema.
    fn checked(
        &self,
        asked: &cedar_policy::Request,
        entities: &cedar_policy::Entities,
    ) -> Option<()> {
        let context = asked.context()?.clone();
        let parts = (asked.principal()?, asked.action()?, asked.resource()?);
        let (principal, action, resource) = (parts.0.clone(), parts.1.clone(), parts.2.clone());
        let schema = Some(&self.compiled.schema);
        cedar_policy::Request::new(principal, action, resource, context, schema).ok()?;
        let entities = entities.clone().into_iter();
        let own = entities.filter(|entity| entity.uid().type_name().basename() != "Action");
        cedar_policy::Entities::from_entities(own, schema).ok()?;
        Some(())
    }

    fn slice(&self, request: &PolicyRequest) -> Option<&Slice> {
        let principal = PrincipalKind::of(&request.principal.id);
        let resource = Kind::of(&request.resource.id);
        self.compiled.slices.of(principal, request.action, resource)
    }

    fn evaluate(&self, request: &PolicyRequest, slice: &Slice) -> Ruling {
        with_room(|| {
            match to_cedar(request, &slice.sight, &self.compiled.zones, &self.directory) {
                Ok((asked, entities)) => {
                    ruling(&(self.compiled.authorizer).is_authorized(&asked, &slice.set, &entities))
                }
                // SECURITY: a request that cannot be converted is denied.
                Err(_) => Ruling::Undecided([].into()),
            }
        })
    }

    fn ask_one(&self, request: &PolicyRequest, rule: &Rule) -> Said {
        let (Ok((asked, entities)), Ok(alone)) = (
            to_cedar(request, &rule.sight, &self.compiled.zones, &self.directory),
            set([rule]),
        ) else {
            return Said::Failed("the request could not be converted for Cedar".into());
        };
        let response = (self.compiled.authorizer).is_authorized(&asked, &alone, &entities);
        let mut errors = response.diagnostics().errors();
        match errors.next() {
            Some(error) => Said::Failed(shown(&error.to_string())),
            None if response.diagnostics().reason().next().is_some() => Said::Applies,
            None => Said::DoesNotApply,
        }
    }

    #[cfg(test)]
    pub(crate) const fn cache(&self) -> &Cache {
        &self.cache
    }
}

/// Converts Cedar's response. Cedar skips a policy that fails; here that denies the request, because the failed
/// policy may be one that forbids it.
fn ruling(response: &Response) -> Ruling {
    let names = |ids: &mut dyn Iterator<Item = String>| -> Arc<[RuleName]> {
        let mut names: Vec<RuleName> = ids.map(RuleName::from).collect();
        names.sort();
        names.into()
    };
    let told = response.diagnostics();
    let failed = names(&mut told.errors().map(failed_rule));
    if !failed.is_empty() {
        return Ruling::Undecided(failed);
    }
    let reasons = names(&mut told.reason().map(ToString::to_string));
    match response.decision() {
        Decision::Allow => Ruling::Permit(reasons),
        Decision::Deny if reasons.is_empty() => Ruling::NoRule,
        Decision::Deny => Ruling::Forbidden(reasons),
    }
}

fn failed_rule(error: &cedar_policy::AuthorizationError) -> String {
    match error {
        cedar_policy::AuthorizationError::PolicyEvaluationError(error) => {
            error.policy_id().to_string()
        }
    }
}
