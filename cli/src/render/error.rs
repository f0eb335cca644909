//! Formats errors: as text for people, as a problem document (RFC 9457) for programs.

use std::fmt::Write as _;

use owo_colors::OwoColorize;
use serde_json::{Map, Value};

use crate::{error::CliError, fixes::Invocation, render::document::API_VERSION, values::sanitize};

/// The text for people: what, why, hints, commands that fix it, more.
#[must_use]
pub fn human(error: &CliError, invocation: &Invocation) -> String {
    let mut text = String::new();
    let head = format!("error[{}]", sanitize(&error.code, false));
    // Writing into a string cannot fail.
    let _ = writeln!(
        text,
        "{}: {}",
        head.red().bold(),
        sanitize(&error.what, false).bold()
    );
    block(&mut text, "why", &error.why);
    let fixes = invocation.fixes(error);
    block(&mut text, "hint", &fixes.hints);
    block(&mut text, "fix", &fixes.commands);
    let mut more = vec![format!("caxton explain {}", error.code)];
    if let Some(trace) = &error.trace {
        more.push(format!("trace {trace}"));
    }
    block(&mut text, "more", &[more.join(" · ")]);
    text
}

fn block(text: &mut String, label: &str, entries: &[String]) {
    let lines = entries.iter().flat_map(|entry| entry.lines());
    for (at, line) in lines.enumerate() {
        let shown = if at == 0 { label } else { "" };
        let _ = writeln!(
            text,
            "  {}  {}",
            format!("{shown:<4}").cyan(),
            sanitize(line, true)
        );
    }
}

/// The problem document for programs.
#[must_use]
pub fn problem(error: &CliError, invocation: &Invocation) -> Value {
    let mut fields = Map::new();
    let mut put = |name: &str, value: Value| fields.insert(name.to_owned(), value);
    put("apiVersion", API_VERSION.into());
    put("kind", "Problem".into());
    put("type", format!("urn:caxton:error:{}", error.code).into());
    put("code", error.code.as_str().into());
    put("title", error.what.as_str().into());
    put("detail", error.why.join("; ").into());
    let remedies: Vec<String> = error.fix.iter().map(ToString::to_string).collect();
    put("remedy", remedies.join("; ").into());
    put("commands", invocation.fixes(error).commands.into());
    put(
        "findings",
        error
            .why
            .iter()
            .map(|why| Value::from(why.as_str()))
            .collect(),
    );
    put("exit_code", error.exit.code().into());
    if let Some(status) = error.status {
        put("status", status.into());
    }
    if let Some(trace) = &error.trace {
        put("trace_id", trace.as_ref().into());
    }
    Value::Object(fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{exit::Exit, explain};

    fn example() -> CliError {
        let mut error = CliError::new(&explain::INPUT, Exit::Usage, "broken.wasm cannot run here")
            .why("it does not export `caxton:agent/handler`\nat all")
            .why("it asks for 500 MiB")
            .command("caxton agent new my-agent")
            .fix_first("read \u{1b}[2Jthis");
        error.trace = Some("77aa01".into());
        error
    }

    #[test]
    fn text_has_what_why_fix_and_more() {
        let plain =
            anstream::adapter::strip_str(&human(&example(), &Invocation::default())).to_string();
        assert_eq!(
            plain,
            "error[CX1002]: broken.wasm cannot run here\n\
             \x20 why   it does not export `caxton:agent/handler`\n\
             \x20       at all\n\
             \x20       it asks for 500 MiB\n\
             \x20 hint  read \\u{1b}[2Jthis\n\
             \x20 fix   caxton agent new my-agent\n\
             \x20 more  caxton explain CX1002 · trace 77aa01\n"
        );
    }

    #[test]
    fn json_is_a_problem_document() {
        let document = problem(&example(), &Invocation::default());
        assert_eq!(document["code"], "CX1002");
        assert_eq!(document["exit_code"], 2);
        assert_eq!(document["trace_id"], "77aa01");
        assert_eq!(document["findings"][1], "it asks for 500 MiB");
        assert!(document.get("status").is_none(), "no node answered");
    }
}
