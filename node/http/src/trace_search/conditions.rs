//! What a trace of a search must have. Pure.

use caxton_actors::envelope::{Hop, Step};
use caxton_api::queries::TracesQuery;
use caxton_capabilities::{Address, ResourceId, TenantId};

use crate::{
    extract::{name, shown},
    new_message::{receiver, utc_time},
    problem::{Answer, Failure},
    trace_view::concerns,
};

const RARE_STATES: [&str; 3] = ["refused", "failed", "dead-lettered"];
const COMMON_STATES: [&str; 3] = ["handled", "answered", "unread"];

#[derive(Debug)]
enum Condition {
    Conversation(String),
    State(String),
    SlowerThanUs(u64),
    Agent(Address),
    Tenant(TenantId),
    Rule(String),
}

impl Condition {
    fn is_met(&self, hops: &[Hop]) -> bool {
        let mut steps = hops.iter().map(|hop| &hop.step);
        match self {
            Self::Conversation(start) => steps.any(|step| {
                matches!(step, Step::Accepted { conversation, .. } if conversation.to_string().starts_with(start))
            }),
            Self::State(state) => steps.any(|step| step.as_str() == state),
            Self::SlowerThanUs(least) => {
                let [start, end] = [hops.first(), hops.last()].map(|hop| hop.map_or(0, |hop| hop.at_us));
                end.saturating_sub(start) > *least
            }
            Self::Agent(wanted) => concerns(hops, |agent| wanted.covers(agent)),
            Self::Tenant(tenant) => concerns(hops, |agent| agent.tenant == *tenant),
            Self::Rule(part) => {
                steps.any(|step| matches!(step, Step::Accepted { rule, .. } if rule.contains(part)))
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Conditions {
    /// Those that few traces meet come first.
    all: Vec<Condition>,
    since_us: u64,
    until_us: u64,
}

impl Conditions {
    pub(super) fn parse(query: &TracesQuery) -> Answer<Self> {
        let state = |states: &[&str]| {
            let state = query.state.clone();
            state.filter(|state| states.contains(&state.as_str()))
        };
        let (rare, common) = (state(&RARE_STATES), state(&COMMON_STATES));
        if let (Some(other), None, None) = (&query.state, &rare, &common) {
            return Err(Failure::invalid(format!(
                "unknown state `{}`; expected one of {}, {}",
                shown(other),
                COMMON_STATES.join(", "),
                RARE_STATES.join(", ")
            )));
        }
        if query.slower_than_us > Some(caxton_api::whole::MAX) {
            return Err(Failure::invalid("`slower_than_us` is too large"));
        }
        let time = |name, text: Option<&str>| {
            let parse = |text| {
                utc_time(name, text).map(|time| u64::try_from(time.as_microsecond()).unwrap_or(0))
            };
            text.map(parse).transpose()
        };
        let agent = query.agent.as_deref().map(receiver).transpose()?;
        let tenant = query.tenant.as_deref().map(|text| name("tenant", text));
        let all = [
            query.conversation.clone().map(Condition::Conversation),
            rare.map(Condition::State),
            query.slower_than_us.map(Condition::SlowerThanUs),
            agent.map(Condition::Agent),
            query.rule.clone().map(Condition::Rule),
            tenant.transpose()?.map(Condition::Tenant),
            common.map(Condition::State),
        ];
        Ok(Self {
            all: all.into_iter().flatten().collect(),
            since_us: time("since", query.since.as_deref())?.unwrap_or(0),
            until_us: time("until", query.until.as_deref())?.unwrap_or(u64::MAX),
        })
    }

    /// The agent, or else the tenant, whose traces are wanted.
    pub(super) fn subject(&self) -> Option<ResourceId> {
        self.all.iter().find_map(|condition| match condition {
            Condition::Agent(agent) => Some(ResourceId::Agent(agent.clone())),
            Condition::Tenant(tenant) => Some(ResourceId::Tenant(tenant.clone())),
            _ => None,
        })
    }

    /// Whether the hops begin at a wanted time, and meet the first condition.
    pub(super) fn is_candidate(&self, hops: &[Hop]) -> bool {
        let is_in_time = |hop: &Hop| (self.since_us..=self.until_us).contains(&hop.at_us);
        hops.first().is_some_and(is_in_time)
            && self.all.first().is_none_or(|first| first.is_met(hops))
    }

    pub(super) const fn is_too_early(&self, start_us: u64) -> bool {
        start_us < self.since_us
    }

    /// For each condition, whether the hops meet it.
    pub(super) fn meets(&self, hops: &[Hop]) -> Vec<bool> {
        self.all.iter().map(|one| one.is_met(hops)).collect()
    }
}
