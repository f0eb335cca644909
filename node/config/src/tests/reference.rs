//! `docs/reference/configuration.md` is generated from the example file and the names of variables.

use std::{fmt::Write as _, fs};

use crate::{EXAMPLE, live::is_live, resolve::variable};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/configuration.md"
);
const HEAD: &str = "# Configuration reference

Every setting of a node, generated from [config/node.yaml](../../config/node.yaml). Flags override environment variables, and
these override the file. [Settings](settings.md) explains encodings, secrets and certificates. Settings marked **live**
take effect without a restart: `systemctl reload caxton`, or `kill -HUP`.
";

/// One setting of the example, with the comment above it.
struct Entry {
    key: String,
    default: String,
    text: String,
}

fn entries() -> Vec<Entry> {
    let mut found = Vec::new();
    let mut sections: Vec<(usize, &str)> = Vec::new();
    let mut comment: Vec<&str> = Vec::new();
    for line in EXAMPLE.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if text.is_empty() {
            comment.clear();
            continue;
        }
        if let Some(words) = text.strip_prefix("# ") {
            comment.push(words);
            continue;
        }
        let Some((name, value)) = text.trim_start_matches('#').split_once(':') else {
            continue; // A comment without text separates its paragraphs.
        };
        sections.retain(|(outer, _)| *outer < indent);
        let text_of_key = std::mem::take(&mut comment).join(" ");
        if text.starts_with('#') {
            let path = sections.iter().map(|(_, name)| *name).chain([name]);
            found.push(Entry {
                key: path.collect::<Vec<_>>().join("."),
                default: value.trim().to_owned(),
                text: text_of_key,
            });
        } else {
            sections.push((indent, name));
        }
    }
    found
}

fn page() -> String {
    let (mut page, mut section) = (HEAD.to_owned(), String::new());
    for Entry { key, default, text } in entries() {
        let first = key.split_once('.').map_or("general", |(first, _)| first);
        if first != section {
            section = first.to_owned();
            let head = "| setting | default | meaning |\n|---|---|---|";
            let _infallible = write!(page, "\n## {section}\n\n{head}\n");
        }
        let live = if is_live(&key) { " **live**" } else { "" };
        let default = match &*default {
            "" => String::new(),
            value => format!("`{value}`"),
        };
        let text = text.replace('|', "\\|").replace('<', "&lt;");
        let variable = variable(&key);
        let _infallible = writeln!(
            page,
            "| `{key}`{live}<br>`{variable}` | {default} | {text} |"
        );
    }
    page
}

#[test]
fn configuration_reference_matches_the_settings() {
    let made = page();
    if std::env::var_os("CAXTON_BLESS").is_some() {
        fs::write(PAGE, &made).unwrap();
    }
    assert!(
        fs::read_to_string(PAGE).unwrap_or_default() == made,
        "docs/reference/configuration.md is out of date: CAXTON_BLESS=1 cargo test -p caxton-config reference"
    );
}
