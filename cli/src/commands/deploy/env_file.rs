//! Files with variables, as people write them for other programs: `NAME=VALUE` lines, comments, `export` and quotes.
//!
//! A value may turn out to be a secret, and a line without a name may be a part of one. So no error contains either.

use std::{collections::BTreeMap, path::Path};

use caxton_capabilities::{Environment, environment::is_variable};

use crate::{commands::files::read_text, error::CliError, exit::Exit, explain};

/// Maximum size of a file: 16 times the values that an environment may have, for comments.
const FILE_BYTES_MAX: usize = 256 << 10;

const UNNAMED: &str = "expected NAME=VALUE, with only letters, digits and `_` in the name";
const SUBSTITUTED: &str = "`${…}` is not replaced by the value of a variable: write the value itself, or put the text in single quotes";

/// A line that is no variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InvalidLine {
    /// The line, from 1.
    pub(crate) line: usize,
    why: String,
}

/// Reads the variables of a file. If a name occurs twice, the later value is used.
///
/// # Errors
/// The file cannot be read, or a line is not valid or contains a secret. The error names the line.
pub(super) fn read(file: &Path) -> Result<BTreeMap<String, String>, CliError> {
    parse(&read_text(file, FILE_BYTES_MAX)?).map_err(|InvalidLine { line, why }| {
        let what = format!("{}:{line}: {why}", file.display());
        CliError::new(&explain::INPUT, Exit::Usage, what)
    })
}

/// Checks one variable.
///
/// # Errors
/// The text for people; without the value.
pub(super) fn check(name: &str, value: &str) -> Result<(), String> {
    let variables = BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let checked = Environment::try_new(variables);
    checked.map(|_valid| ()).map_err(|error| error.to_string())
}

/// Parses the text of a file.
///
/// # Errors
/// The first line that is not valid or contains a secret.
pub(crate) fn parse(text: &str) -> Result<BTreeMap<String, String>, InvalidLine> {
    let mut variables = BTreeMap::new();
    let (mut rest, mut line) = (text, 1);
    while !rest.is_empty() {
        let invalid = |why: &str| InvalidLine {
            line,
            why: why.to_owned(),
        };
        let (length, variable) = entry(rest).map_err(invalid)?;
        if let Some((name, value)) = variable {
            check(name, &value).map_err(|why| invalid(&why))?;
            variables.insert(name.to_owned(), value);
        }
        let (passed, behind) = rest.split_at(length);
        line += passed.matches('\n').count();
        rest = behind;
    }
    Ok(variables)
}

/// A variable with its value.
type Variable<'a> = (&'a str, String);

/// The length of the first entry of a text, with its line end, and its variable; an empty line and a comment have none.
fn entry(text: &str) -> Result<(usize, Option<Variable<'_>>), &'static str> {
    let line = first_line(text);
    if line.trim().is_empty() || line.trim_start().starts_with('#') {
        return Ok((line.len(), None));
    }
    let (name, value) = line.split_once('=').ok_or(UNNAMED)?;
    let name = name.trim();
    let exported = name.strip_prefix("export");
    let name = exported
        .filter(|rest| rest.starts_with([' ', '\t']))
        .map_or(name, str::trim);
    if !is_variable(name) {
        return Err(UNNAMED);
    }
    // A value in quotes may have several lines.
    let begun = text.get(line.len() - value.len()..).unwrap_or_default();
    let begun = begun.trim_start_matches([' ', '\t']);
    match begun.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            let (value, behind) = quoted(begun.get(1..).unwrap_or_default(), quote)?;
            let end = first_line(behind);
            if !end.trim().is_empty() && !end.trim_start().starts_with('#') {
                return Err("unexpected text after the closing quotation mark");
            }
            let length = text.len() - behind.len() + end.len();
            Ok((length, Some((name, value))))
        }
        Some('\u{2018}'..='\u{201f}') => {
            Err("typographic quotation marks do not quote a value: use \" or '")
        }
        _ if value.contains("${") => Err(SUBSTITUTED),
        _ => Ok((line.len(), Some((name, unquoted(value).to_owned())))),
    }
}

/// The first line of a text, with its line end.
fn first_line(text: &str) -> &str {
    text.split_inclusive('\n').next().unwrap_or_default()
}

/// A value without the white space around it and without a comment, which begins with ` #`.
fn unquoted(value: &str) -> &str {
    let comments = [" #", "\t#"].iter().filter_map(|mark| value.find(mark));
    let end = comments.min().unwrap_or(value.len());
    value.get(..end).unwrap_or_default().trim()
}

/// The value up to the closing quotation mark, and the text behind that. Only double quotes have escapes.
fn quoted(text: &str, quote: char) -> Result<(String, &str), &'static str> {
    let mut value = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            _ if letter == quote => return Ok((value, letters.as_str())),
            '\\' if quote == '"' => match letters.next() {
                Some('n') => value.push('\n'),
                Some('r') => value.push('\r'),
                Some('t') => value.push('\t'),
                Some(escaped @ ('"' | '\\' | '$')) => value.push(escaped),
                Some(other) => value.extend(['\\', other]),
                None => break,
            },
            '$' if quote == '"' && letters.as_str().starts_with('{') => return Err(SUBSTITUTED),
            _ => value.push(letter),
        }
    }
    Err("the quotation mark is not closed")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn one(text: &str) -> (String, String) {
        let variables = parse(text).unwrap_or_else(|error| panic!("{text:?}: {error:?}"));
        assert_eq!(variables.len(), 1, "{text:?}: {variables:?}");
        variables.into_iter().next().unwrap()
    }

    #[test]
    fn variables_are_read_as_other_programs_read_them() {
        for (text, value) in [
            ("A=1", "1"),
            ("A=", ""),
            ("  A = one two  \n", "one two"),
            ("export A=1\n", "1"),
            ("export\tA=1 # a comment", "1"),
            ("A=#fff", "#fff"),
            ("A= # nothing", ""),
            ("A=x=y", "x=y"),
            ("A=\"one # two\" # a comment", "one # two"),
            ("A='$HOME ${B} \\n'", "$HOME ${B} \\n"),
            (r#"A="\"a\"\n\$\{\t\\""#, "\"a\"\n$\\{\t\\"),
            ("A=\"two\nlines\"\n\n# end", "two\nlines"),
            ("A=1\nA=2", "2"),
        ] {
            assert_eq!(one(text), ("A".to_owned(), value.to_owned()), "{text:?}");
        }
        assert_eq!(one("exported=1").0, "exported");
    }

    #[test]
    fn invalid_lines_are_named_without_their_values() {
        for (text, line, why) in [
            ("A=1\n\nhunter2\n", 3, "NAME=VALUE"),
            ("hunter2/+=\n", 1, "NAME=VALUE"),
            ("A=\"1\n2\"\n=hunter2", 3, "NAME=VALUE"),
            ("A=\"hunter2\n\n", 1, "not closed"),
            ("A='1' hunter2", 1, "unexpected text"),
            ("# first\nA=\u{201c}hunter2\u{201d}", 2, "typographic"),
            ("A=${hunter2}", 1, "not replaced"),
            ("A=\"hunter2 ${B}\"", 1, "not replaced"),
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.line, line, "{text:?}: {error:?}");
            assert!(error.why.contains(why), "{text:?}: {error:?}");
            assert!(!error.why.contains("hunter2"), "{text:?}: {error:?}");
        }
    }

    #[test]
    fn secrets_are_refused_with_file_and_line() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("eu.env");
        let key = "-----BEGIN PRIVATE KEY-----";
        fs::write(&file, format!("REGION=eu\nKEY=\"{key}\nMC4CAQ\n\"\n")).unwrap();
        let error = read(&file).unwrap_err();
        assert!(error.what.contains("eu.env:2: "), "{error:?}");
        assert!(!format!("{error:?}").contains("BEGIN"), "{error:?}");
    }

    #[test]
    fn encoding_and_line_ends_make_no_difference() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("any.env");
        let text = "# Größe\r\nSIZE=\"2 µm\"\r\n\r\nexport REGION=eu\r\n";
        let marked = ["\u{feff}", text].concat();
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = parse("SIZE=2 µm\nREGION=eu").unwrap();
        for bytes in [text.into(), marked.into_bytes(), utf16] {
            fs::write(&file, &bytes).unwrap();
            assert_eq!(read(&file).unwrap(), expected, "{bytes:x?}");
        }
    }
}
