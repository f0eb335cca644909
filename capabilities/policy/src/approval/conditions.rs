//! Finds the facts of a call that a rule reads.
//!
//! JSON has no schema, so the type of an argument follows from its use: in `context.arguments.amount > 100` it is an
//! integer. Cedar validates the rule with these types, and gets only the values that have them. Otherwise
//! `amount == 500` would be false for `"500"`, and not an error.

use std::collections::{BTreeMap, BTreeSet};

use cedar_policy::{
    RestrictedExpression,
    pst::{BinaryOp, Expr, Literal, PatternElem, Template, UnaryOp},
};

use super::arguments::{Argument, DEPTH_MAX, is_plain_key};
use crate::{
    reads::{body, children, is_context},
    schema::{CONTEXT, Kind},
};

/// The attributes of the context that only approval rules have, each with the resources whose calls have it.
pub(super) const FACTS: [(&str, &[Kind]); 4] = [
    ("tool", &[Kind::Tool, Kind::Database]),
    ("method", &[Kind::Origin]),
    ("path", &[Kind::Origin]),
    (
        "arguments",
        &[Kind::Tool, Kind::Database, Kind::Origin, Kind::Agent],
    ),
];

/// The type that a rule expects of an argument.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ArgumentType {
    Long,
    String,
    Bool,
    Record(BTreeMap<String, Self>),
}

impl ArgumentType {
    /// Adds the field at `path`. Returns `false` if it, or one above it, has another type already.
    fn add(&mut self, path: &[&str], leaf: &Self) -> bool {
        let Some((name, rest)) = path.split_first() else {
            return *self == *leaf;
        };
        let Self::Record(fields) = self else {
            return false;
        };
        let new = if rest.is_empty() {
            leaf.clone()
        } else {
            Self::Record(BTreeMap::new())
        };
        fields
            .entry((*name).to_owned())
            .or_insert(new)
            .add(rest, leaf)
    }

    /// The type in a Cedar schema.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Long => "Long".to_owned(),
            Self::String => "String".to_owned(),
            Self::Bool => "Bool".to_owned(),
            Self::Record(fields) => {
                let fields: Vec<_> = fields
                    .iter()
                    .map(|(name, field)| format!("{name:?}: {}", field.text()))
                    .collect();
                format!("{{ {} }}", fields.join(", "))
            }
        }
    }

    /// The parts of `argument` that have this type. `number` reads those of type `Long`.
    pub(super) fn select(
        &self,
        argument: &Argument,
        number: fn(&Argument) -> Option<i64>,
    ) -> Option<RestrictedExpression> {
        match (self, argument) {
            (Self::Long, _) => number(argument).map(RestrictedExpression::new_long),
            (Self::Bool, Argument::Bool(value)) => Some(RestrictedExpression::new_bool(*value)),
            (Self::String, Argument::String(value)) => {
                Some(RestrictedExpression::new_string(value.clone()))
            }
            (Self::Record(fields), Argument::Object(values)) => {
                let fields = fields.iter().filter_map(|(name, field)| {
                    Some((name.clone(), field.select(values.get(name)?, number)?))
                });
                RestrictedExpression::new_record(fields).ok()
            }
            _ => None,
        }
    }
}

/// What an approval rule reads of a call.
#[derive(Debug)]
pub(super) struct Conditions {
    /// Names in [`FACTS`].
    pub(super) facts: BTreeSet<&'static str>,
    pub(super) arguments: ArgumentType,
}

impl Conditions {
    pub(super) fn parse(policy: &Template) -> Result<Self, String> {
        let mut found = Self {
            facts: BTreeSet::new(),
            arguments: ArgumentType::Record(BTreeMap::new()),
        };
        let clauses = policy.clauses().iter();
        let mut open: Vec<_> = clauses
            .map(|clause| (body(clause), Some(ArgumentType::Bool)))
            .collect();
        while let Some((expression, expected)) = open.pop() {
            if let Some(path) = context_path(expression) {
                found.add(expression, &path, expected)?;
                continue;
            }
            check_spelling(expression)?;
            if let Expr::IfThenElse {
                cond,
                then_expr,
                else_expr,
            } = expression
            {
                open.push((&**cond, Some(ArgumentType::Bool)));
                open.push((&**then_expr, expected.clone()));
                open.push((&**else_expr, expected));
            } else {
                let (mut operands, expected) = (Vec::new(), operand_type(expression));
                children(expression, &mut operands);
                open.extend(operands.into_iter().map(|one| (one, expected.clone())));
            }
        }
        Ok(found)
    }

    fn add(
        &mut self,
        expression: &Expr,
        path: &[&str],
        expected: Option<ArgumentType>,
    ) -> Result<(), String> {
        let Some((first, fields)) = path.split_first() else {
            return Err("an approval rule cannot read `context` as a whole".to_owned());
        };
        let Some(fact) = fact_named(first) else {
            return Ok(());
        };
        self.facts.insert(fact);
        let invalid = |why: &str| Err(format!("`context.{}` {why}", path.join(".")));
        if matches!(expression, Expr::HasAttr { .. }) {
            return invalid("cannot be tested with `has`: a call without it needs approval");
        }
        if fact != "arguments" {
            return Ok(());
        }
        if !(1..=DEPTH_MAX).contains(&fields.len()) || !fields.iter().copied().all(is_plain_key) {
            return invalid("is not a readable field: write `context.arguments.order.amount`");
        }
        let Some(expected) = expected else {
            return invalid("has no known type: compare it with an integer, a string or a boolean");
        };
        if !self.arguments.add(fields, &expected) {
            return invalid("is used with two different types");
        }
        Ok(())
    }
}

/// The error for an ordinary rule that reads a fact of a call.
pub(crate) fn misplaced_fact(policy: &Template) -> Option<String> {
    let mut open: Vec<&Expr> = policy.clauses().iter().map(body).collect();
    while let Some(expression) = open.pop() {
        if let Some(fact) = fact_in(expression) {
            return Some(format!(
                "only a `forbid` with `@approval` can read `context.{fact}`"
            ));
        }
        children(expression, &mut open);
    }
    None
}

fn fact_named(name: &str) -> Option<&'static str> {
    FACTS
        .into_iter()
        .map(|(fact, _)| fact)
        .find(|fact| *fact == name)
}

fn fact_in(expression: &Expr) -> Option<&'static str> {
    fact_named(context_path(expression)?.first()?)
}

/// `["a", "b"]` for `context.a.b`, and for `context.a has b`.
fn context_path(mut expression: &Expr) -> Option<Vec<&str>> {
    let mut path = Vec::new();
    if let Expr::HasAttr { expr, attrs } = expression {
        path.push(attrs.first().as_str());
        expression = expr;
    }
    while let Expr::GetAttr { expr, attr } = expression {
        path.push(attr.as_str());
        expression = expr;
    }
    path.reverse();
    is_context(expression).then_some(path)
}

/// The type that an operator demands of its operands.
fn operand_type(expression: &Expr) -> Option<ArgumentType> {
    match expression {
        Expr::Like { .. } => Some(ArgumentType::String),
        Expr::UnaryOp {
            op: UnaryOp::Not, ..
        } => Some(ArgumentType::Bool),
        Expr::UnaryOp {
            op: UnaryOp::Neg, ..
        } => Some(ArgumentType::Long),
        Expr::BinaryOp { op, left, right } => match op {
            BinaryOp::And | BinaryOp::Or => Some(ArgumentType::Bool),
            BinaryOp::Less
            | BinaryOp::LessEq
            | BinaryOp::Greater
            | BinaryOp::GreaterEq
            | BinaryOp::Add
            | BinaryOp::Sub
            | BinaryOp::Mul => Some(ArgumentType::Long),
            BinaryOp::Eq | BinaryOp::NotEq => type_of(left).or_else(|| type_of(right)),
            BinaryOp::Contains => match &**left {
                Expr::Set(members) => type_of(members.first()?),
                _ => None,
            },
            _ => None,
        },
        _ => None,
    }
}

/// The type of a value that an argument is compared with.
fn type_of(expression: &Expr) -> Option<ArgumentType> {
    match expression {
        Expr::Literal(Literal::Bool(_)) => Some(ArgumentType::Bool),
        Expr::Literal(Literal::String(_)) => Some(ArgumentType::String),
        Expr::Literal(Literal::Long(_))
        | Expr::UnaryOp {
            op: UnaryOp::Neg, ..
        } => Some(ArgumentType::Long),
        Expr::GetAttr { expr, attr } if is_context(expr) => {
            let known = CONTEXT.iter().find(|one| one.name == attr.as_str())?;
            (known.cedar_type == Some("String")).then_some(ArgumentType::String)
        }
        _ => None,
    }
}

/// Refuses to compare a fact with a text that it never has, because such a rule would hold nothing.
fn check_spelling(expression: &Expr) -> Result<(), String> {
    let mut operands = Vec::new();
    children(expression, &mut operands);
    let Some(fact) = operands.iter().copied().find_map(fact_in) else {
        return Ok(());
    };
    let mut text = String::new();
    if let Expr::Like { pattern, .. } = expression {
        for element in pattern {
            if let PatternElem::Char(character) = element {
                text.push(*character);
            }
        }
    }
    while let Some(operand) = operands.pop() {
        match operand {
            Expr::Literal(Literal::String(literal)) => text.push_str(literal),
            Expr::Set(_) => children(operand, &mut operands),
            _ => {}
        }
    }
    let form = match fact {
        "tool" if text.contains('/') => "the tool's name without its server",
        "method" if text.contains(char::is_lowercase) => "in upper case",
        "path" if text.contains(char::is_uppercase) => "in lower case",
        "path" if text.contains('?') => "without the query",
        _ => return Ok(()),
    };
    Err(format!("`context.{fact}` is {form}"))
}
