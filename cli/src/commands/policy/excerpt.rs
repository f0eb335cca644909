//! The line of a policy file that has a problem, with a caret under the place.

use std::path::{Path, PathBuf};

use caxton_policy::{CASES_BYTES_MAX, DOCUMENT_BYTES_MAX, PolicyDocument, Position, Problem};
use unicode_width::UnicodeWidthStr as _;

use super::super::files::read_text;
use crate::values::sanitize;

/// Characters shown on each side of the place.
const CONTEXT: usize = 60;

/// A problem of one of the documents, which were read from these files.
pub(super) fn described(
    problem: &Problem,
    files: &[PathBuf],
    documents: &[PolicyDocument],
) -> String {
    let mut sources = files.iter().zip(documents);
    let source = sources.find(|(_, document)| Some(&document.name) == problem.document.as_ref());
    let Some(((file, document), place)) = source.zip(problem.place) else {
        return problem.to_string();
    };
    let what = Problem {
        place: None,
        ..problem.clone()
    };
    format!("{what}\n{}", of_cedar(file, &document.text, place))
}

/// A place in a file.
pub(super) fn of_file(file: &Path, place: Position) -> String {
    excerpt(&file.display().to_string(), &contents(file), place)
}

/// A place in the Cedar text of a file, which is the whole file or a block of YAML in it.
pub(super) fn of_cedar(file: &Path, text: &str, place: Position) -> String {
    let (name, contents) = (file.display().to_string(), contents(file));
    match in_block(&contents, text, place) {
        Some(place) => excerpt(&name, &contents, place),
        None => excerpt(&format!("the text of {name}"), text, place),
    }
}

fn contents(file: &Path) -> String {
    // A pipe cannot be read again.
    let text = file
        .is_file()
        .then(|| read_text(file, DOCUMENT_BYTES_MAX.max(CASES_BYTES_MAX)));
    text.and_then(Result::ok).unwrap_or_default()
}

/// The place in `contents`, if that has the lines of `text` with some indentation.
fn in_block(contents: &str, text: &str, place: Position) -> Option<Position> {
    let (outer, inner): (Vec<&str>, Vec<&str>) =
        (contents.lines().collect(), text.lines().collect());
    let is_block = |window: &[&str]| {
        window
            .iter()
            .zip(&inner)
            .all(|(outer, inner)| outer.trim() == inner.trim())
    };
    let start = outer.windows(inner.len().max(1)).position(is_block)?;
    let mut pairs = outer.iter().skip(start).zip(&inner);
    let (outer, inner) = pairs.find(|(_, inner)| !inner.trim().is_empty())?;
    Some(Position {
        line: start + place.line,
        column: place.column + outer.trim_end().len().checked_sub(inner.trim_end().len())?,
    })
}

fn excerpt(name: &str, text: &str, place: Position) -> String {
    let Position { line, column } = place;
    let source = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let part = |skip: usize, take: usize| {
        let part: String = source.chars().skip(skip).take(take).collect();
        sanitize(&part.replace('\t', " "), false)
    };
    let at = column.saturating_sub(1);
    let (before, after) = (
        part(at.saturating_sub(CONTEXT), at.min(CONTEXT)),
        part(at, CONTEXT),
    );
    let (margin, blank) = (
        " ".repeat(line.to_string().len()),
        " ".repeat(before.width()),
    );
    format!(
        "{margin}--> {name}:{line}:{column}\n{margin} |\n{line} | {before}{after}\n{margin} | {blank}^"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_in_cedar_text_become_places_in_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.policy.yaml");
        let (text, place) = (
            "@id(\"größe\")\n\n\tpermit (who);\n",
            Position {
                line: 3,
                column: 10,
            },
        );
        std::fs::write(
            &file,
            "\u{feff}name: a\r\ntext: |\r\n  @id(\"größe\")\r\n\r\n  \tpermit (who);\r\n",
        )
        .unwrap();
        let shown = of_cedar(&file, text, place);
        assert!(
            shown.ends_with("a.policy.yaml:5:12\n  |\n5 |    permit (who);\n  |            ^"),
            "{shown}"
        );
        std::fs::write(&file, format!("text: {text:?}")).unwrap();
        let shown = of_cedar(&file, text, place);
        assert!(
            shown.contains("the text of") && shown.ends_with("3 |  permit (who);\n  |          ^"),
            "{shown}"
        );
    }

    #[test]
    fn long_lines_are_shown_around_the_place() {
        let line = format!("{}x{}", "a".repeat(5_000), "b".repeat(5_000));
        let shown = excerpt(
            "f",
            &line,
            Position {
                line: 1,
                column: 5_001,
            },
        );
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(
            (lines[2].find('x'), lines[2].len()),
            (lines[3].find('^'), 4 + 2 * CONTEXT)
        );
    }
}
