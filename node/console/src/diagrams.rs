//! The geometry of the two diagrams: who sends to whom, and the sequence of a trace. Pure.
//!
//! A table with the same facts follows each, for screen readers and for what does not fit.

use askama::Template;
use caxton_api::types::{Flow, TracedMessage};

use crate::{format, view::Tone};

/// What a diagram shows at most.
pub(crate) const FLOWS_MAX: usize = 20;
pub(crate) const MESSAGES_MAX: usize = 40;
/// The width of a name's frame, and the characters that fit into it.
const FRAME: usize = 170;
const NAME_CHARS_MAX: usize = 22;
const ROW: usize = 38;

#[derive(Debug, Default, Template)]
#[template(path = "diagram.html")]
pub(crate) struct Diagram {
    name: String,
    width: usize,
    height: usize,
    strokes: Vec<Stroke>,
    labels: Vec<Label>,
}

#[derive(Debug)]
struct Stroke {
    path: String,
    class: &'static str,
    width: u32,
}

/// Text, centred on `x`.
#[derive(Debug)]
struct Label {
    x: usize,
    y: usize,
    text: String,
    class: &'static str,
    /// The width of its frame; 0 for none.
    frame: usize,
}

impl Diagram {
    fn party(&mut self, x: usize, y: usize, name: &str) {
        // Names of one tenant differ at their ends.
        let surplus = name.chars().count().saturating_sub(NAME_CHARS_MAX);
        let text = if surplus == 0 {
            name.to_owned()
        } else {
            format!("…{}", String::from_iter(name.chars().skip(surplus + 1)))
        };
        self.labels.push(Label {
            x,
            y,
            text,
            class: "party",
            frame: FRAME,
        });
    }

    /// A line, and the head of its arrow at `x` and `y`.
    fn arrow(
        &mut self,
        path: &str,
        (x, y): (usize, usize),
        is_rightward: bool,
        is_bad: bool,
        width: u32,
    ) {
        let (class, back) = (
            if is_bad { "bad" } else { "plain" },
            if is_rightward { -7 } else { 7 },
        );
        self.strokes.push(Stroke {
            path: path.to_owned(),
            class,
            width,
        });
        self.strokes.push(Stroke {
            path: format!("M{x} {y}l{back} -4m0 8L{x} {y}"),
            class,
            width: 2,
        });
    }
}

/// The position of a name, which is added if it is new.
fn position<'a>(names: &mut Vec<&'a str>, name: &'a str) -> usize {
    names
        .iter()
        .position(|known| *known == name)
        .unwrap_or_else(|| {
            names.push(name);
            names.len() - 1
        })
}

/// Senders on the left, receivers on the right; a line is wider for each power of ten.
pub(crate) fn traffic(flows: &[Flow]) -> Diagram {
    const WIDTH: usize = 860;
    // By name, so that the picture stays still while the numbers change.
    let mut flows = Vec::from_iter(flows.iter().take(FLOWS_MAX));
    flows.sort_by_key(|flow| (&flow.sender, &flow.receiver));
    let (mut diagram, mut senders, mut receivers) = (Diagram::default(), Vec::new(), Vec::new());
    let y = |row: usize| 52 + row * ROW;
    for flow in &flows {
        let (from, to) = (
            y(position(&mut senders, &flow.sender)) - 4,
            y(position(&mut receivers, &flow.receiver)) - 4,
        );
        let (left, middle, right) = (FRAME + 2, WIDTH / 2, WIDTH - FRAME - 4);
        let path = format!(
            "M{left} {from}C{middle} {from} {middle} {to} {} {to}",
            right - 3
        );
        diagram.arrow(
            &path,
            (right, to),
            true,
            flow.failed + flow.refused > 0,
            1 + flow.messages.max(1).ilog10().min(4),
        );
    }
    for (x, title, names) in [
        (FRAME / 2 + 2, "senders", &senders),
        (WIDTH - FRAME / 2 - 2, "receivers", &receivers),
    ] {
        diagram.labels.push(Label {
            x,
            y: 18,
            text: title.to_owned(),
            class: "caption",
            frame: 0,
        });
        for (row, name) in names.iter().enumerate() {
            diagram.party(x, y(row), name);
        }
    }
    let name = format!(
        "Messages between {} senders and {} receivers. The table below lists them.",
        senders.len(),
        receivers.len()
    );
    Diagram {
        name,
        width: WIDTH,
        height: y(senders.len().max(receivers.len())) - 20,
        ..diagram
    }
}

/// A column for each party, and an arrow for each message.
pub(crate) fn sequence(messages: &[TracedMessage]) -> Diagram {
    let (mut diagram, mut parties) = (Diagram::default(), Vec::new());
    let x = |column: usize| FRAME / 2 + 2 + column * (FRAME + 30);
    let shown = messages.len().min(MESSAGES_MAX);
    for (row, message) in messages.iter().take(shown).enumerate() {
        let (from, to) = (
            x(position(&mut parties, &message.sender)),
            x(position(&mut parties, &message.receiver)),
        );
        let (y, is_bad) = (72 + row * ROW, Tone::of(&message.state) == Tone::Bad);
        let path = if from == to {
            format!("M{from} {}h30v6H{to}", y - 6)
        } else {
            format!("M{from} {y}H{to}")
        };
        diagram.arrow(&path, (to, y), from < to, is_bad, 2);
        let outcome = if is_bad {
            message.state.clone()
        } else {
            format!("+{}", format::micros(message.accepted_us))
        };
        let text = format!("{}. {} · {outcome}", row + 1, message.performative);
        diagram.labels.push(Label {
            x: from.min(to) + FRAME / 2 + 15,
            y: y - 9,
            text,
            class: "caption",
            frame: 0,
        });
    }
    let height = 56 + shown * ROW;
    for (column, name) in parties.iter().enumerate() {
        diagram.strokes.insert(
            0,
            Stroke {
                path: format!("M{} 28V{height}", x(column)),
                class: "lifeline",
                width: 1,
            },
        );
        diagram.party(x(column), 19, name);
    }
    let name = format!(
        "The sequence of {shown} messages between {} parties. The waterfall lists them.",
        parties.len()
    );
    Diagram {
        name,
        width: x(parties.len().saturating_sub(1)) + FRAME / 2 + 40,
        height,
        ..diagram
    }
}
