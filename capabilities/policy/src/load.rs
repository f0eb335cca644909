//! Makes an [`Engine`] from documents: parses them, names their rules and validates them against the schema. Reports
//! all problems at once. After a failure the engine before stays in use.

use std::{collections::BTreeSet, sync::Arc};

use caxton_capabilities::Name;
use cedar_policy::{
    Policy, PolicyId, PolicySet, Schema, ValidationMode, ValidationResult, Validator,
    pst::{Effect, Template},
};
use miette::Diagnostic;

use crate::{
    approval::{ApprovalRule, misplaced_fact},
    clock::{ZONES_MAX, Zones, zone},
    document::{BUILTIN, PolicyDocument, rule_name},
    engine::Engine,
    problem::{Position, Problem, Problems, shown},
    reads::{Sight, sight},
    schema::{self, Kind},
    slice::Slices,
};

/// Policies of a whole set. 1,000 take 7 MB, a second to load on a busy machine, and 0.2 to 2 ms for each decision that
/// evaluates all of them; the limit is twice that.
pub const POLICIES_MAX: usize = 2_048;
/// Documents of a whole set.
pub const DOCUMENTS_MAX: usize = 256;

const BUILTIN_TEXT: &str = include_str!("builtin.cedar");
/// The placeholder for the owner in the built-in text. It is not a valid [`Name`].
const OWNER_PLACE: &str = "OWNER";

/// The input of [`load`].
#[derive(Clone, Copy, Debug)]
pub struct Source<'source> {
    /// Must be higher than that of the previous engine.
    pub epoch: u64,
    /// The operator who may do everything, if any.
    pub owner: Option<&'source Name>,
    /// The policies besides the built-in ones.
    pub documents: &'source [PolicyDocument],
}

/// One policy.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    /// `document/rule`.
    pub(crate) name: Arc<str>,
    pub(crate) document: Name,
    pub(crate) place: Option<Position>,
    pub(crate) policy: Policy,
    pub(crate) body: Arc<Template>,
    pub(crate) sight: Sight,
    /// Set for an approval rule, which takes no part in decisions.
    pub(crate) approval: Option<Arc<ApprovalRule>>,
}

impl Rule {
    pub(crate) fn permits(&self) -> bool {
        self.body.effect == Effect::Permit
    }

    /// The error for an ordinary rule that was probably meant as an approval rule.
    pub(crate) fn approval_mistake(&self) -> Option<String> {
        match self.policy.annotation("approval") {
            None => misplaced_fact(&self.body),
            Some("") => None,
            Some(_) => Some("`@approval` takes no value".to_owned()),
        }
    }

    /// The rule's own part of its name.
    pub(crate) fn own_name(&self) -> &str {
        self.name.split_once('/').map_or("", |(_, rule)| rule)
    }
}

/// The rules that take part in decisions.
pub(crate) fn ordinary(rules: &[Rule]) -> impl Iterator<Item = &Rule> {
    rules.iter().filter(|rule| rule.approval.is_none())
}

/// A document whose text was parsed.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) document: PolicyDocument,
    pub(crate) rules: Vec<Rule>,
}

/// Makes an engine.
///
/// # Errors
/// A document is invalid, or there are too many. No engine was made.
pub fn load(source: &Source<'_>) -> Result<Engine, Problems> {
    let mut problems = Vec::new();
    let read = read_all(source, &mut problems);
    let zones = zones(&read, &mut problems);
    Problems::check(problems)?;
    let schema = schema(&zones)?;
    let mut problems = Vec::new();
    // A test validates the built-in set, which would take longer than the rest of a usual load.
    for one in (read.iter()).filter(|one| one.document.name.as_str() != BUILTIN) {
        check(one, &schema, &mut problems);
    }
    Problems::check(problems)?;
    let rules: Vec<Rule> = read.into_iter().flat_map(|one| one.rules).collect();
    let slices = Slices::new(&rules)?;
    Ok(Engine::new(source.epoch, rules, slices, zones, schema))
}

/// The built-in set of policies.
#[must_use]
pub fn builtin(owner: Option<&Name>) -> PolicyDocument {
    let text = match owner {
        // A name contains no quote or backslash, so it cannot end the string.
        Some(owner) => BUILTIN_TEXT.replace(OWNER_PLACE, owner.as_str()),
        None => without_owner(),
    };
    let name: Name = BUILTIN
        .parse()
        .expect("the name of the built-in set is valid");
    PolicyDocument {
        author: name.clone(),
        name,
        version: 1,
        text,
    }
}

fn without_owner() -> String {
    let lines = BUILTIN_TEXT.lines();
    let mut before = None;
    let mut text = String::new();
    for line in lines {
        if line.contains(OWNER_PLACE) {
            before = None;
            continue;
        }
        if let Some(line) = before.replace(line) {
            text.push_str(line);
            text.push('\n');
        }
    }
    text.push_str(before.unwrap_or_default());
    text
}

pub(crate) fn schema(zones: &Zones) -> Result<Schema, Problems> {
    parse_schema(&schema::text(zones.names())).map_err(Problems::from)
}

fn parse_schema(text: &str) -> Result<Schema, Problem> {
    match Schema::from_cedarschema_str(text) {
        Ok((schema, _warnings)) => Ok(schema),
        Err(error) => Err(Problem::new(format!("invalid built-in schema: {error}"))),
    }
}

fn read_all(source: &Source<'_>, problems: &mut Vec<Problem>) -> Vec<Read> {
    if source.documents.len() > DOCUMENTS_MAX {
        let found = source.documents.len();
        let message = format!("there are {found} documents; the limit is {DOCUMENTS_MAX}");
        problems.push(Problem::new(message));
        return Vec::new();
    }
    let mut names = BTreeSet::new();
    let mut read = vec![read(&builtin(source.owner), problems)];
    for document in source.documents {
        if document.name.as_str() == BUILTIN {
            let message = format!("the name `{BUILTIN}` is reserved for Caxton's own policies");
            problems.push(Problem::new(message).within(&document.name));
        } else if !names.insert(&document.name) {
            let message = "two documents have this name";
            problems.push(Problem::new(message).within(&document.name));
        } else {
            read.push(self::read(document, problems));
        }
    }
    let rules: usize = read.iter().map(|one| one.rules.len()).sum();
    if rules > POLICIES_MAX {
        let message = format!("there are {rules} policies; the limit is {POLICIES_MAX}");
        problems.push(Problem::new(message));
    }
    read
}

pub(crate) fn read(document: &PolicyDocument, problems: &mut Vec<Problem>) -> Read {
    let mut read = Read {
        document: document.clone(),
        rules: Vec::new(),
    };
    if let Err(problem) = document.check_size() {
        problems.push(problem);
        return read;
    }
    let set: PolicySet = match document.text.parse() {
        Ok(set) => set,
        Err(error) => {
            let errors: &cedar_policy::ParseErrors = &error;
            let told = errors
                .iter()
                .map(|error| Problem::of_cedar(error, &document.text));
            problems.extend(told.map(|problem| problem.within(&document.name)));
            return read;
        }
    };
    for template in set.templates() {
        let message = format!(
            "`{}` is a template, which is not supported: name the principal and the resource",
            shown(template.id().as_ref())
        );
        problems.push(Problem::new(message).within(&document.name));
    }
    let mut seen = BTreeSet::new();
    for policy in set.policies() {
        match rule(document, policy) {
            Ok(rule) if !seen.insert(Arc::clone(&rule.name)) => {
                let message = "two rules have this name";
                problems.push(
                    Problem::new(message)
                        .within(&document.name)
                        .of_rule(rule.own_name()),
                );
            }
            Ok(rule) => read.rules.push(rule),
            Err(problem) => problems.push(problem.within(&document.name)),
        }
    }
    // Cedar returns policies in no particular order.
    read.rules
        .sort_by(|one, other| (one.place, &one.name).cmp(&(other.place, &other.name)));
    read
}

fn rule(document: &PolicyDocument, policy: &Policy) -> Result<Rule, Problem> {
    let Some(id) = policy.annotation("id") else {
        let ordinal = policy.id().to_string();
        let ordinal = ordinal
            .trim_start_matches("policy")
            .parse()
            .map_or(0, |at: usize| at + 1);
        let message = format!(
            "policy {ordinal} of the text has no name: write `@id(\"its-name\")` before it"
        );
        return Err(Problem::new(message));
    };
    let place = place_of(&document.text, &format!("@id({id:?})"));
    let own = rule_name(id).map_err(|message| Problem::new(message).at(place))?;
    let name = format!("{}/{own}", document.name);
    let policy = policy.new_id(PolicyId::new(&name));
    let body = policy
        .to_pst()
        .map_err(|error| {
            Problem::new(error.to_string())
                .at(place)
                .of_rule(own.as_str())
        })?
        .body()
        .clone();
    let mut sight = sight(&body);
    if sight.others {
        let named = policy.entity_literals().into_iter();
        let named = named.filter_map(|entity| {
            let kind = Kind::named(entity.type_name().basename())?;
            Some((kind, entity.id().unescaped().to_owned()))
        });
        sight.named = named.collect();
    }
    let approval = ApprovalRule::parse(&policy, &body, &sight)
        .map_err(|message| Problem::new(message).at(place).of_rule(own.as_str()))?;
    Ok(Rule {
        sight,
        approval: approval.map(Arc::new),
        name: name.into(),
        document: document.name.clone(),
        place,
        policy,
        body: Arc::new(body),
    })
}

fn place_of(text: &str, piece: &str) -> Option<Position> {
    text.find(piece).map(|at| Position::of(text, at))
}

/// The time zones that the policies read. Unknown ones are added to `problems`.
pub(crate) fn zones(read: &[Read], problems: &mut Vec<Problem>) -> Zones {
    let mut zones = Zones::default();
    for one in read {
        for rule in &one.rules {
            for name in &rule.sight.zones {
                match zone(name) {
                    Some(found) => zones.add(name, found),
                    None => problems.push(unknown_zone(one, rule, name)),
                }
            }
        }
    }
    if zones.len() > ZONES_MAX {
        let message = format!(
            "the policies read {} time zones; the limit is {ZONES_MAX}",
            zones.len()
        );
        problems.push(Problem::new(message));
    }
    zones
}

fn unknown_zone(read: &Read, rule: &Rule, name: &str) -> Problem {
    let place = place_of(&read.document.text, &format!("{name:?}"));
    let message = format!(
        "unknown time zone `{}`; expected a name of the IANA database, such as `Europe/Berlin`",
        shown(name)
    );
    Problem::new(message)
        .at(place)
        .within(&rule.document)
        .of_rule(rule.own_name())
}

/// Validates strictly: an expression that Cedar cannot prove to be well typed is an error, such as a misspelt
/// attribute.
pub(crate) fn validate(read: &Read, schema: &Schema) -> Result<Vec<ValidationResult>, Problem> {
    let strictly =
        |schema, set: PolicySet| Validator::new(schema).validate(&set, ValidationMode::Strict);
    let mut results = vec![strictly(schema.clone(), set(ordinary(&read.rules))?)];
    for rule in &read.rules {
        if let Some(approval) = &rule.approval {
            results.push(strictly(
                parse_schema(&approval.schema_text())?,
                set([rule])?,
            ));
        }
    }
    Ok(results)
}

/// Adds the errors of [`validate`] to `problems`.
pub(crate) fn check(read: &Read, schema: &Schema, problems: &mut Vec<Problem>) {
    let results = match validate(read, schema) {
        Ok(results) => results,
        Err(problem) => return problems.push(problem.within(&read.document.name)),
    };
    let mut found: Vec<Problem> = results
        .iter()
        .flat_map(ValidationResult::validation_errors)
        .map(|error| {
            let mut problem = Problem::of_cedar(error as &dyn Diagnostic, &read.document.text);
            let id = error.policy_id().to_string();
            let invalid = ordinary(&read.rules).find(|rule| *rule.name == *id);
            if let Some(message) = invalid.and_then(Rule::approval_mistake) {
                problem.message = message;
            }
            let rule = id.split_once('/').map_or("", |(_, rule)| rule);
            problem.within(&read.document.name).of_rule(rule)
        })
        .collect();
    // Cedar reports the same mistake for each kind of request that it affects; one report is enough.
    found.sort_by(|one, other| (one.place, &one.message).cmp(&(other.place, &other.message)));
    found.dedup_by(|one, other| {
        one.rule == other.rule && one.place == other.place && one.place.is_some() || one == other
    });
    problems.extend(found);
}

pub(crate) fn set<'rules>(
    rules: impl IntoIterator<Item = &'rules Rule>,
) -> Result<PolicySet, Problem> {
    PolicySet::from_policies(rules.into_iter().map(|rule| rule.policy.clone()))
        .map_err(|error| Problem::new(error.to_string()))
}
