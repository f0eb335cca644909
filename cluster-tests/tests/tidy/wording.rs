//! Texts that users read (errors, logs, help, the API's document) use the field's vocabulary.

use std::{fs, path::Path};

use crate::tidy::{ROOT, all_sources};

/// Phrases that are wrong in every text of this project, and what to write instead. Lower case, without punctuation.
const BANNED: &[(&str, &str)] = &[
    ("taken back", "revoked, or rolled back"),
    ("take back", "revoke, or roll back"),
    ("taking back", "revoking, or rolling back"),
    ("handed on", "delegated, or forwarded"),
    ("believed", "trusted"),
    ("does not count yet", "is not valid yet"),
    ("whether it counts", "whether it is valid"),
    ("it counts unless", "valid unless"),
    ("who may do what", "the access policy"),
    ("there are as many", "limit of … reached"),
    ("none known are", "unknown …; expected one of …"),
    ("takes you for", "authenticated as"),
    ("may hear", "may receive"),
    ("the wish", "the request"),
    ("anew", "again"),
];

/// Folders of crates whose texts reach users.
const PRODUCT: &[&str] = &["capabilities", "sandbox", "actors", "node", "cli"];

/// Folders whose sources are compiled into tests and benchmarks only.
const TEST_FOLDERS: &[&str] = &["tests", "testing", "sim", "fuzz", "benches", "examples"];

/// The first string literal or comment of a source that starts with one, and its whole length in bytes. A comment has no
/// text, unless it is a doc comment and `with_docs` is set: then it has that of all its lines.
fn literal(source: &str, with_docs: bool) -> Option<(&str, usize)> {
    if source.starts_with("//") {
        let lines = source.split_inclusive('\n');
        let docs = lines.take_while(|line| line.trim_start().starts_with("///"));
        let docs: usize = docs.map(str::len).sum();
        if docs > 0 && with_docs {
            return Some((source.get(..docs)?, docs));
        }
        return Some(("", source.lines().next()?.len()));
    }
    if source.starts_with("'\"'") {
        return Some(("", 3));
    }
    if let Some(rest) = source.strip_prefix('"') {
        let mut is_escaped = false;
        let end = rest.find(|c: char| {
            let is_end = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        })?;
        return Some((rest.get(..end)?, end + 2));
    }
    let fence = source.strip_prefix('r')?;
    let rest = fence.trim_start_matches('#');
    let hashes = fence.len() - rest.len();
    let end = format!("\"{}", "#".repeat(hashes));
    let (text, _) = rest.strip_prefix('"')?.split_once(end.as_str())?;
    Some((text, text.len() + 3 + 2 * hashes))
}

/// The string literals of a Rust source, with the lines on which they start; with its doc comments if `with_docs` is set.
fn texts(source: &str, with_docs: bool) -> Vec<(usize, &str)> {
    let (mut rest, mut line, mut found) = (source, 1, Vec::new());
    while let Some(next) = rest.chars().next() {
        let (text, length) = literal(rest, with_docs).unwrap_or(("", next.len_utf8()));
        if !text.is_empty() {
            found.push((line, text));
        }
        let (passed, behind) = rest.split_at(length);
        line += passed.matches('\n').count();
        rest = behind;
    }
    found
}

/// The banned phrases in a text that starts on the line `first`, each as `LINE: what to change`.
fn banned(first: usize, text: &str) -> Vec<String> {
    let text = text.replace("\\n", " ").to_lowercase();
    let mut words: Vec<(usize, &str)> = Vec::new();
    for (nth, line) in text.lines().enumerate() {
        let trimmed = line
            .split_whitespace()
            .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
        words.extend(
            trimmed
                .filter(|word| !word.is_empty())
                .map(|word| (first + nth, word)),
        );
    }
    let mut found = Vec::new();
    for (phrase, instead) in BANNED {
        let phrase_words: Vec<&str> = phrase.split(' ').collect();
        for window in words.windows(phrase_words.len()) {
            let is_phrase = window.iter().map(|(_, word)| word).eq(&phrase_words);
            if let Some((line, _)) = window.first().filter(|_| is_phrase) {
                found.push(format!("{line}: `{phrase}`: write `{instead}`"));
            }
        }
    }
    found
}

/// The banned phrases in the texts of a Rust source, without its test module.
fn banned_in_source(source: &str, with_docs: bool) -> Vec<String> {
    let product = source.split("mod tests {").next().unwrap_or_default();
    texts(product, with_docs)
        .into_iter()
        .flat_map(|(line, text)| banned(line, text))
        .collect()
}

/// Whether a source, named by its path in the repository, is compiled into tests only.
fn is_test(path: &Path) -> bool {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    name.ends_with("tests")
        || TEST_FOLDERS.contains(&&*name)
        || path.components().any(|part| {
            TEST_FOLDERS
                .iter()
                .any(|folder| part.as_os_str() == *folder)
        })
}

#[test]
fn user_visible_text_avoids_banned_phrases() {
    let mut found = Vec::new();
    let mut sources = 0;
    for path in PRODUCT.iter().flat_map(|folder| all_sources(folder)) {
        let name = path.strip_prefix(ROOT).unwrap();
        if is_test(name) {
            continue;
        }
        sources += 1;
        // clap makes help texts of these doc comments.
        let is_help = name.starts_with("cli/src/args");
        let source = fs::read_to_string(&path).unwrap();
        let phrases = banned_in_source(&source, is_help).into_iter();
        found.extend(phrases.map(|phrase| format!("{}:{phrase}", name.display())));
    }
    assert!(sources > 300, "only {sources} sources");
    let document = "node/api/openapi.json";
    let text = fs::read_to_string(Path::new(ROOT).join(document)).unwrap();
    let phrases = banned(1, &text).into_iter();
    found.extend(phrases.map(|phrase| format!("{document}:{phrase}")));
    assert!(
        found.is_empty(),
        "{} phrases are not the field's English:\n{}",
        found.len(),
        found.join("\n")
    );
}

#[test]
fn banned_phrases_are_found_in_literals_and_docs_only() {
    let source = r##"
/// Take back a key.
const QUOTE: char = '"'; // taken back
const PLAIN: &str = "renewed, and \"valid\" // as before";
const ESCAPED: &str = "Limit:\nThere are \
    as many";
const RAW: &str = r#"the "key" was taken back"#;
mod tests { const FIXTURE: &str = "taken back"; }
"##;
    let lines = |with_docs: bool| -> Vec<String> {
        let found = banned_in_source(source, with_docs).into_iter();
        found
            .map(|phrase| phrase.split(": write").next().unwrap().to_owned())
            .collect()
    };
    let literals = ["5: `there are as many`", "7: `taken back`"];
    assert_eq!(lines(false), literals);
    assert_eq!(lines(true), [&["2: `take back`"][..], &literals].concat());
}
