//! Compares fractions with integer literals exactly, although Cedar's operators take only integers.
//!
//! All numbers between two neighbouring integers compare alike with any integer, so the midpoint can stand for them,
//! and twice the midpoint is an integer. Both sides of such a comparison are therefore doubled:
//!
//! | | as written | as evaluated |
//! |---|---|---|
//! | rule | `context.arguments.amount > 100` | `context.doubled.amount > 200` |
//! | amounts | 99.99, 100, 100.01 | 199, 200, 201 |
//!
//! SECURITY: the midpoint would give wrong results in arithmetic, and against another field. Those expressions still
//! read `context.arguments`, which has no fractions, so they fail and hold the call.

use std::sync::Arc;

use cedar_policy::{
    Policy,
    pst::{BinaryOp, Clause, Expr, Literal, StaticPolicy, Template, UnaryOp},
};

use crate::reads::is_context;

/// The attribute of the context with the doubled arguments. It is in no schema, so authors of rules cannot read it.
pub(super) const DOUBLED: &str = "doubled";

/// The rule as it is evaluated.
pub(super) fn with_doubled_comparisons(rule: &Template) -> Result<Policy, String> {
    let mut clauses = rule.clauses().clone();
    for clause in &mut clauses {
        let (Clause::When(condition) | Clause::Unless(condition)) = clause;
        double_comparisons(condition);
    }
    let rule = rule.clone().try_with_clauses(clauses);
    let rule = rule.map_err(|error| error.to_string())?;
    let rule = StaticPolicy::try_from(rule).map_err(|error| error.to_string())?;
    Policy::from_pst(rule.into()).map_err(|error| error.to_string())
}

fn double_comparisons(condition: &mut Arc<Expr>) {
    let mut open = vec![condition];
    while let Some(expression) = open.pop() {
        match Arc::make_mut(expression) {
            Expr::BinaryOp {
                op:
                    BinaryOp::Eq
                    | BinaryOp::NotEq
                    | BinaryOp::Less
                    | BinaryOp::LessEq
                    | BinaryOp::Greater
                    | BinaryOp::GreaterEq
                    | BinaryOp::Contains,
                left,
                right,
            } => match doubled_operands(left, right) {
                Some(doubled) => (*left, *right) = doubled,
                None => open.extend([left, right]),
            },
            Expr::BinaryOp { left, right, .. } => open.extend([left, right]),
            Expr::UnaryOp { expr, .. } => open.push(expr),
            Expr::IfThenElse {
                cond,
                then_expr,
                else_expr,
            } => open.extend([cond, then_expr, else_expr]),
            _ => {}
        }
    }
}

/// `None` unless one operand is an argument and the other a literal.
fn doubled_operands(left: &Expr, right: &Expr) -> Option<(Arc<Expr>, Arc<Expr>)> {
    let field_first = doubled_field(left).zip(doubled_literal(right));
    field_first.or_else(|| doubled_literal(left).zip(doubled_field(right)))
}

/// `context.doubled.a.b` for `context.arguments.a.b`.
fn doubled_field(expression: &Expr) -> Option<Arc<Expr>> {
    let Expr::GetAttr { expr, attr } = expression else {
        return None;
    };
    let (expr, attr) = if is_context(expr) && attr.as_str() == "arguments" {
        (Arc::clone(expr), DOUBLED.into())
    } else {
        (doubled_field(expr)?, attr.clone())
    };
    Some(Arc::new(Expr::GetAttr { expr, attr }))
}

/// Doubles an integer, or a set of them.
fn doubled_literal(expression: &Expr) -> Option<Arc<Expr>> {
    let doubled = if let Expr::Set(members) = expression {
        let members = members.iter().map(Arc::as_ref).map(doubled_literal);
        Expr::Set(members.collect::<Option<_>>()?)
    } else {
        // A literal that saturates is still beyond all doubled arguments, which have at most 54 bits.
        Expr::Literal(Literal::Long(integer(expression)?.saturating_mul(2)))
    };
    Some(Arc::new(doubled))
}

fn integer(expression: &Expr) -> Option<i64> {
    match expression {
        Expr::Literal(Literal::Long(value)) => Some(*value),
        Expr::UnaryOp {
            op: UnaryOp::Neg,
            expr,
        } => integer(expr)?.checked_neg(),
        _ => None,
    }
}
