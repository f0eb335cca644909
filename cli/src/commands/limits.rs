//! Converts limits such as `memory=100MiB` and `wall=2s` to the form of the API, with the units and maximums of the node.

use std::collections::BTreeMap;

use caxton_api::types::LimitInfo;

use super::node::amount_of;
use crate::{
    error::CliError,
    exit::Exit,
    explain, suggest,
    values::{millis, parse_duration, parse_size},
};

/// Parses limits given as name and value.
///
/// # Errors
/// A name is unknown or ambiguous, or a value has the wrong unit or exceeds the maximum.
pub(super) fn resolve(
    known: &[LimitInfo],
    written: &[(String, String)],
) -> Result<BTreeMap<String, u64>, CliError> {
    let mut limits = BTreeMap::new();
    for (name, value) in written {
        let limit = find(known, name, value)?;
        let amount = parse(limit, value)?;
        if limits
            .insert(limit.name.clone(), amount)
            .is_some_and(|before| before != amount)
        {
            let what = format!(
                "limit `{}` is given twice, with different values",
                limit.name
            );
            return Err(CliError::new(&explain::INPUT, Exit::Usage, what));
        }
    }
    Ok(limits)
}

/// A warning for each time that is written as a plain number, which people mean as seconds.
pub(super) fn without_unit<'a>(
    known: &'a [LimitInfo],
    written: &'a [(String, String)],
) -> impl Iterator<Item = String> + 'a {
    written.iter().filter_map(|(name, value)| {
        let limit = find(known, name, value).ok()?;
        let plain = value.replace('_', "").parse::<u64>().ok()?;
        (limit.unit == "milliseconds").then(|| {
            let name = &limit.name;
            format!("warning: limit `{name}` is {plain} milliseconds: write `{plain}ms`, or `{plain}s` for seconds")
        })
    })
}

/// Finds a limit by its name, with hyphens or underscores, or by its first words if they are unique. The error for an unknown
/// name lists the limits that `value` fits.
fn find<'a>(known: &'a [LimitInfo], written: &str, value: &str) -> Result<&'a LimitInfo, CliError> {
    let name = written.replace('-', "_").to_lowercase();
    if let Some(limit) = known.iter().find(|limit| limit.name == name) {
        return Ok(limit);
    }
    let start = format!("{name}_");
    let fits: Vec<&LimitInfo> = known
        .iter()
        .filter(|limit| limit.name.starts_with(&start))
        .collect();
    match fits.as_slice() {
        [limit] => return Ok(limit),
        [] => {}
        several => {
            let names: Vec<&str> = several.iter().map(|limit| limit.name.as_str()).collect();
            let what = format!("limit name `{written}` is ambiguous");
            return Err(CliError::new(&explain::AMBIGUOUS, Exit::Usage, what)
                .why(names.join(", "))
                .fix("use the full name"));
        }
    }
    let what = format!("unknown limit `{written}`");
    let mut error = CliError::new(&explain::INPUT, Exit::Usage, what).command("caxton node limits");
    let fitting = known.iter().filter(|limit| amount(limit, value).is_ok());
    let fitting: Vec<&str> = fitting.map(|limit| limit.name.as_str()).collect();
    if !fitting.is_empty() {
        error = error.why(format!(
            "limits that `{value}` fits: {}",
            fitting.join(", ")
        ));
    }
    let names = known
        .iter()
        .map(|limit| limit.name.trim_end_matches("_bytes"));
    Err(match suggest::nearest(&name, names) {
        Some(near) => error.corrected(written, near),
        None => error,
    })
}

/// A value in the unit of the limit; a plain number is in that unit already.
fn amount(limit: &LimitInfo, value: &str) -> Result<u64, String> {
    let plain = value.replace('_', "").parse::<u64>().ok();
    match (plain, limit.unit.as_str()) {
        (Some(plain), _) => Ok(plain),
        (None, "bytes") => parse_size(value),
        (None, "milliseconds") => parse_duration(value).map(millis),
        (None, _) => Err(format!("`{value}` is not a whole number")),
    }
}

fn parse(limit: &LimitInfo, value: &str) -> Result<u64, CliError> {
    let amount = amount(limit, value).map_err(|why| {
        let what = format!("invalid value `{value}` for limit `{}`", limit.name);
        CliError::new(&explain::INPUT, Exit::Usage, what).why(why)
    })?;
    if amount > limit.max {
        let max = amount_of(&limit.unit, limit.max);
        let what = format!(
            "limit `{}` is too high: {}",
            limit.name,
            amount_of(&limit.unit, amount)
        );
        return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
            .why(format!("the node allows {max} at most"))
            .fix(format!("use {max} or less"))
            .command("caxton node limits"));
    }
    Ok(amount)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known() -> Vec<LimitInfo> {
        let limit = |name: &str, unit: &str, max| LimitInfo {
            name: name.into(),
            unit: unit.into(),
            default: 1,
            max,
            doc: String::new(),
        };
        vec![
            limit("memory_bytes", "bytes", 100 << 20),
            limit("wall", "milliseconds", 60_000),
            limit("cpu", "milliseconds", 30_000),
            limit("host_calls", "count", 1_000),
            limit("host_bytes", "bytes", 1_000),
            limit("mailbox", "count", 10_000),
        ]
    }

    fn one(name: &str, value: &str) -> Result<(String, u64), CliError> {
        let written = [(name.to_owned(), value.to_owned())];
        resolve(&known(), &written).map(|limits| limits.into_iter().next().unwrap())
    }

    #[test]
    fn limits_accept_short_names_and_units() {
        for (name, value, expected) in [
            ("memory", "64MiB", ("memory_bytes", 64 << 20)),
            ("memory-bytes", "1_024", ("memory_bytes", 1_024)),
            ("wall", "1m", ("wall", 60_000)),
            ("cpu", "250", ("cpu", 250)),
            ("mailbox", "12", ("mailbox", 12)),
        ] {
            assert_eq!(
                one(name, value).unwrap(),
                (expected.0.to_owned(), expected.1),
                "{name}"
            );
        }
    }

    #[test]
    fn limit_errors_suggest_valid_values() {
        let check = |name, value, code, text: &str| {
            let error = one(name, value).unwrap_err();
            assert_eq!(
                (error.code.as_str(), error.exit),
                (code, Exit::Usage),
                "{name}={value}"
            );
            let all = format!(
                "{} {} {}",
                error.what,
                error.why.join(" "),
                Vec::from_iter(error.fix.iter().map(ToString::to_string)).join(" ")
            );
            assert!(all.contains(text), "{name}={value}: {all}");
        };
        check("memory", "500MiB", "CX1002", "100 MiB at most");
        check("memory", "soon", "CX1002", "not a size");
        check("wall", "many", "CX1002", "not a duration");
        check("handle", "2s", "CX1002", "`2s` fits: wall, cpu");
        check("mailbox", "2s", "CX1002", "whole number");
        check("mailbocks", "2", "CX1002", "did you mean `mailbox`?");
        check("host", "2", "CX1014", "host_calls, host_bytes");
    }

    #[test]
    fn repeated_limits_must_have_the_same_value() {
        let twice = |a: &str, b: &str| {
            resolve(
                &known(),
                &[
                    ("memory".into(), a.into()),
                    ("memory_bytes".into(), b.into()),
                ],
            )
        };
        assert_eq!(twice("1MiB", "1048576").unwrap().len(), 1);
        assert_eq!(twice("1MiB", "2MiB").unwrap_err().exit, Exit::Usage);
    }
}
