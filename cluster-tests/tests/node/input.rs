//! Input that is endless, ambiguous, or made to control a terminal.

use anyhow::Result;
use serde_json::Value;

use crate::node::{
    node,
    shell::{run, succeed},
};

#[test]
fn endless_input_is_refused_with_its_limit() -> Result<()> {
    let (home, _node, _operator) = node()?;
    for words in [
        "message send --to echo --content-file /dev/zero",
        "message send --to echo --content-file - </dev/zero",
        "agent deploy /dev/zero --name zero",
        "api POST /api/v1/messages --data @/dev/zero",
        "whoami --api-key-file /dev/zero",
        "demo /dev/zero",
    ] {
        let refused = run(&home, &format!("caxton {words}"))?.expect(2)?;
        assert!(
            refused.stderr.contains("has more than"),
            "{words}: {refused:?}"
        );
    }
    Ok(())
}

#[test]
fn json_escapes_what_controls_a_terminal_and_keeps_its_value() -> Result<()> {
    let (home, _node, _operator) = node()?;
    let text = "a\u{9b}31m\u{202e}b\u{7f}";
    succeed(&home, "caxton agent deploy demo:echo")?;
    for format in ["json", "ndjson"] {
        let send = format!("caxton message send --to echo --wait --content '{text}' -o {format}");
        let printed = succeed(&home, &send)?;
        assert!(
            !printed.contains(['\u{9b}', '\u{202e}', '\u{7f}']),
            "{printed:?}"
        );
        let document: Value = serde_json::from_str(&printed)?;
        assert_eq!(document["answer"]["content"], text);
    }
    Ok(())
}

#[test]
fn time_limit_without_a_unit_gets_a_warning() -> Result<()> {
    let (home, _node, _operator) = node()?;
    for (value, is_warned) in [("120", true), ("120s", false)] {
        let deploy = format!("caxton agent deploy demo:echo --grant --limit wait={value}");
        let deployed = run(&home, &deploy)?.expect(0)?;
        assert_eq!(
            deployed.stderr.contains("120 milliseconds"),
            is_warned,
            "{deployed:?}"
        );
    }
    Ok(())
}
