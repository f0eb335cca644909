//! `--jq`: filters the JSON documents of a command. Strings are written without quotes, and each result on its own line.

use std::{fmt, io::Write};

use jaq_core::{
    Compiler, Ctx, Vars,
    data::JustLut,
    load::{self, Arena, File, Loader},
};
use jaq_json::Val;

use crate::{error::CliError, exit::Exit, explain, values::sanitize};

/// A compiled expression.
pub struct Filter(jaq_core::Filter<JustLut<Val>>);

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Filter").finish_non_exhaustive()
    }
}

impl Filter {
    /// Compiles an expression.
    ///
    /// # Errors
    /// The expression is not valid.
    pub fn parse(code: &str) -> Result<Self, CliError> {
        let invalid = |problem: Option<(String, &str)>| {
            let error = CliError::new(
                &explain::USAGE,
                Exit::Usage,
                "the expression of --jq is not valid",
            );
            let Some((why, at)) = problem else {
                return error;
            };
            // The parser returns parts of the expression; the end of it may be another empty text.
            let offset = at.as_ptr().addr().checked_sub(code.as_ptr().addr());
            let before = offset.and_then(|offset| code.get(..offset)).unwrap_or(code);
            let caret = " ".repeat(before.chars().count());
            error
                .why(why)
                .why(code.replace('\n', " "))
                .why(format!("{caret}^"))
        };
        let definitions = jaq_core::defs()
            .chain(jaq_std::defs())
            .chain(jaq_json::defs())
            .chain(
                load::parse(include_str!("jq_definitions.jq"), |parser| parser.defs())
                    .into_iter()
                    .flatten(),
            );
        let functions = jaq_core::funs()
            .chain(jaq_std::funs())
            .chain(jaq_json::funs());
        let arena = Arena::default();
        let loaded = Loader::new(definitions).load(&arena, File { code, path: () });
        let modules = loaded
            .map_err(|errors| invalid(errors.first().and_then(|(_, error)| expected(error))))?;
        let compiled = Compiler::default().with_funs(functions).compile(modules);
        compiled.map(Self).map_err(|errors| {
            let first = errors.first().and_then(|(_, undefined)| undefined.first());
            invalid(
                first.map(|(name, kind)| (format!("unknown {} `{name}`", kind.as_str()), *name)),
            )
        })
    }

    /// Writes the results for each document in `json`; for a terminal, with control characters escaped.
    ///
    /// # Errors
    /// The text is not JSON, the expression fails, or the results cannot be written.
    pub fn write(
        &self,
        json: &[u8],
        out: &mut dyn Write,
        is_terminal: bool,
    ) -> Result<(), CliError> {
        let failed = |why: String| {
            let what = "the command has run, but --jq cannot filter its output";
            CliError::new(&explain::OUTPUT, Exit::Failed, what)
                .why(why.chars().take(300).collect::<String>())
                .fix("compare the expression with the output of -o json")
        };
        for document in jaq_json::read::parse_many(json) {
            let document =
                document.map_err(|_error| failed("the output is not JSON".to_owned()))?;
            let context = Ctx::<JustLut<Val>>::new(&self.0.lut, Vars::new([]));
            for result in self.0.id.run((context, document)) {
                let text = match result.map_err(jaq_core::Exn::get_err) {
                    Ok(Val::TStr(text)) => String::from_utf8_lossy(&text).into_owned(),
                    // Shells calculate only with whole numbers.
                    Ok(number @ Val::Num(_)) => {
                        number.to_string().trim_end_matches(".0").to_owned()
                    }
                    Ok(value) => value.to_string(),
                    Err(Ok(error)) => return Err(failed(error.to_string())),
                    Err(Err(halt)) if halt.clone().get_halt().is_ok_and(|code| code == 0) => {
                        return Ok(out.flush()?);
                    }
                    Err(Err(_halt)) => return Err(CliError::quiet(Exit::Failed)),
                };
                writeln!(
                    out,
                    "{}",
                    if is_terminal {
                        sanitize(&text, true)
                    } else {
                        text
                    }
                )?;
            }
        }
        Ok(out.flush()?)
    }
}

/// The first problem of a text that does not parse, and the part of the text where it is.
fn expected<'a>(error: &load::Error<&'a str>) -> Option<(String, &'a str)> {
    let (what, at) = match error {
        load::Error::Io(errors) => return errors.first().map(|(at, why)| (why.clone(), *at)),
        load::Error::Lex(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
        load::Error::Parse(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
    };
    Some((format!("expected {what}"), at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(code: &str, json: &str, is_terminal: bool) -> Result<String, CliError> {
        let mut out = Vec::new();
        Filter::parse(code)?.write(json.as_bytes(), &mut out, is_terminal)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn strings_are_bare_and_other_values_are_json() {
        let json =
            r#"{"items": [{"name": "a", "n": 18446744073709551615}, {"name": "b\u001b", "n": 0}]}"#;
        assert_eq!(
            filtered(".items[].name", json, false).unwrap(),
            "a\nb\u{1b}\n"
        );
        assert_eq!(
            filtered(".items[1].name", json, true).unwrap(),
            "b\\u{1b}\n"
        );
        let selected = filtered(".items[] | select(.n > 0) | {n}", json, false);
        assert_eq!(selected.unwrap(), "{\"n\":18446744073709551615}\n");
        assert_eq!(
            filtered(".n", "{\"n\":1}\n{\"n\":2}\n", false).unwrap(),
            "1\n2\n"
        );
    }

    #[test]
    fn invalid_expressions_are_shown_with_a_caret() {
        let why = |code| Filter::parse(code).unwrap_err().why;
        assert_eq!(
            why(".a | lenght"),
            ["unknown filter `lenght`", ".a | lenght", "     ^"]
        );
        assert_eq!(why(".items[").last().unwrap(), "       ^");
    }

    #[test]
    fn failures_say_that_the_command_has_run() {
        for (code, json) in [(".a + 1", r#"{"a": "text"}"#), (".", "plain text")] {
            let error = filtered(code, json, false).unwrap_err();
            assert!(
                error.exit == Exit::Failed && error.what.contains("has run"),
                "{error}"
            );
        }
    }

    #[test]
    fn everyday_filters_give_the_results_of_jq() {
        let json = r#"["a\tb\\", "c\"d", null, 1, ""]"#;
        for (code, expected) in [
            ("@tsv", "a\\tb\\\\\tc\"d\t\t1\t"),
            ("@csv", "\"a\tb\\\",\"c\"\"d\",,1,\"\""),
            (".[2:] | join(\",\")", ",1,"),
            (".[3] | IN(1, 2)", "true"),
            ("[{n: 1}] | INDEX(.n)", r#"{"1":{"n":1}}"#),
            ("{a: [1]} | leaf_paths", r#"["a",0]"#),
            ("200 / 2, 1 / 2", "100\n0.5"),
        ] {
            assert_eq!(
                filtered(code, json, false).unwrap(),
                format!("{expected}\n"),
                "{code}"
            );
        }
    }
}
