//! Turns the node's own OpenMetrics text into metrics of OTLP. Pure.
//!
//! So `/metrics` and the export cannot differ, and the names stay those that the dashboards and the alert rules use.

use super::wire::{Message, Value::Text};

const CUMULATIVE: u64 = 2;

/// The start of the node and the time of the values, in Unix nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) start_ns: u64,
    pub(super) now_ns: u64,
}

type Labels = Vec<(String, String)>;

/// One line with a value.
#[derive(Debug, PartialEq)]
struct Sample<'a> {
    name: &'a str,
    labels: Labels,
    value: &'a str,
}

fn sample(line: &str) -> Option<Sample<'_>> {
    let (series, value) = line.rsplit_once(' ')?;
    let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
    let mut labels = Labels::new();
    while let Some((key, quoted)) = rest.split_once("=\"") {
        let (mut letters, mut text) = (quoted.chars(), String::new());
        loop {
            text.push(match letters.next()? {
                '"' => break,
                '\\' => letters
                    .next()
                    .map(|next| if next == 'n' { '\n' } else { next })?,
                letter => letter,
            });
        }
        labels.push((key.trim_start_matches(',').to_owned(), text));
        rest = letters.as_str();
    }
    Some(Sample {
        name,
        labels,
        value,
    })
}

/// One metric for each family that has values.
pub(super) fn convert(text: &str, period: Period) -> Vec<Message> {
    let text = format!("\n{text}");
    text.split("\n# HELP ")
        .filter_map(|lines| family(lines, period))
        .collect()
}

fn family(text: &str, period: Period) -> Option<Message> {
    let mut lines = text.lines();
    let (name, help) = lines.next()?.split_once(' ')?;
    let (_, kind) = lines.next()?.rsplit_once(' ')?;
    let samples = Vec::from_iter(
        lines
            .filter(|line| !line.starts_with('#'))
            .filter_map(sample),
    );
    if samples.is_empty() {
        return None;
    }
    let (mut metric, mut data) = (Message::default(), Message::default());
    metric.bytes(1, name).bytes(2, help);
    if kind == "histogram" {
        // Each series is its sum, its count, and then its buckets.
        for series in samples.chunk_by(|_, next| !next.name.ends_with("_sum")) {
            data.bytes(1, histogram(series, period)?);
        }
        metric.bytes(9, data.number(2, CUMULATIVE));
        return Some(metric);
    }
    for Sample { labels, value, .. } in &samples {
        data.bytes(1, point(7, labels, period).double(4, value.parse().ok()?));
    }
    if kind == "counter" {
        metric.bytes(7, data.number(2, CUMULATIVE).number(3, 1));
    } else {
        metric.bytes(5, data);
    }
    Some(metric)
}

fn point(field: u64, labels: &Labels, period: Period) -> Message {
    let mut point = Message::default();
    point.fixed(2, period.start_ns).fixed(3, period.now_ns);
    for (key, value) in labels {
        point.attribute(field, key, Text(value));
    }
    point
}

fn histogram(series: &[Sample<'_>], period: Period) -> Option<Message> {
    let [sum, count, buckets @ ..] = series else {
        return None;
    };
    let mut point = point(9, &sum.labels, period);
    point
        .fixed(4, count.value.parse().ok()?)
        .double(5, sum.value.parse().ok()?);
    let (mut counts, mut bounds, mut below) = (Vec::new(), Vec::new(), 0);
    for bucket in buckets {
        let up_to: u64 = bucket.value.parse().ok()?;
        counts.extend(up_to.saturating_sub(below).to_le_bytes());
        below = up_to;
        let (_, bound) = bucket.labels.iter().find(|(key, _)| key == "le")?;
        if bound != "+Inf" {
            bounds.extend(bound.parse::<f64>().ok()?.to_le_bytes());
        }
    }
    point.bytes(6, counts).bytes(7, bounds);
    Some(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_may_contain_spaces_braces_and_escapes() {
        let found = sample(r#"requests_total{route="/a/{b} c",name="x\"y\\"} 7"#).unwrap();
        let labels = [("route", "/a/{b} c"), ("name", "x\"y\\")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(
            (found.name, found.labels, found.value),
            ("requests_total", labels.to_vec(), "7")
        );
    }
}
