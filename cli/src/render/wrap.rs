//! Breaks a text between words.

use unicode_width::UnicodeWidthStr as _;

use crate::values::sanitize;

/// A text behind `start`, in lines of at most `room` columns unless a word is longer. Control characters are escaped.
#[must_use]
pub fn wrapped(start: &str, text: &str, room: usize) -> String {
    let (mut lines, mut line) = (String::new(), start.to_owned());
    for word in sanitize(text, false).split(' ') {
        if !line.trim().is_empty() && line != start && line.width() + word.width() > room {
            lines.push_str(&format!("{}\n", line.trim_end()));
            // A long word, such as a path, begins further left.
            line = " ".repeat(start.width().min(room.saturating_sub(word.width())));
        }
        line.push_str(&format!("{word} "));
    }
    format!("{lines}{}\n", line.trim_end())
}
