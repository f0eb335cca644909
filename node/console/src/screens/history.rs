//! The charts of the nodes' figures over time.

use std::collections::{BTreeMap, BTreeSet};

use caxton_api::types::{NodeHistory, Page as List, Sample};
use serde_json::json;

use crate::{
    format,
    request::url,
    view::{Block, Cell, Chart, Section},
    visit::{Fetched, Visit},
};

/// Seconds, and the same in words.
const RANGES: [(&str, &str); 3] = [
    ("900", "15 minutes"),
    ("3600", "hour"),
    ("21600", "6 hours"),
];

/// The range that the operator has chosen.
pub(super) fn range(visit: &Visit) -> (&'static str, &'static str) {
    let [first, ..] = RANGES;
    RANGES
        .into_iter()
        .find(|(seconds, _)| *seconds == visit.fields.get("seconds"))
        .unwrap_or(first)
}

pub(super) fn section(history: Fetched<List<NodeHistory>>, seconds: &str, range: &str) -> Section {
    let command = format!("caxton api GET '/api/v1/history?seconds={seconds}'");
    Section::new("history", format!("The last {range}"), command)
        .live()
        .show(history, |section, history| {
            let nodes = &history.items;
            let mebibytes = |sample: &Sample| {
                f64::from(u32::try_from(sample.memory_bytes >> 20).unwrap_or(u32::MAX))
            };
            let charts = vec![
                chart(
                    "messages",
                    "Messages accepted per second",
                    nodes,
                    |sample| sample.messages_per_s,
                ),
                chart(
                    "failures",
                    "Failures and refusals per second",
                    nodes,
                    |sample| sample.failures_per_s + sample.refusals_per_s,
                ),
                chart("memory", "Memory in MiB", nodes, mebibytes),
            ];
            let others = RANGES.iter().filter(|(other, _)| *other != seconds);
            let links = others.map(|(other, words)| {
                Cell::link(
                    format!("Last {words}"),
                    url("/console/cluster", &[("seconds", other)]),
                )
            });
            section
                .with(Block::Charts(charts))
                .with(Block::Links(links.collect()))
        })
}

fn chart(
    id: &'static str,
    title: &'static str,
    nodes: &[NodeHistory],
    value: fn(&Sample) -> f64,
) -> Chart {
    let times = BTreeSet::from_iter(
        nodes
            .iter()
            .flat_map(|node| &node.samples)
            .map(|sample| sample.at_s),
    );
    let mut highest = (0.0, "");
    let mut series = Vec::new();
    for node in nodes {
        let values = BTreeMap::from_iter(
            node.samples
                .iter()
                .map(|sample| (sample.at_s, (value(sample) * 10.0).round() / 10.0)),
        );
        let own = values.values().copied().fold(0.0, f64::max);
        if own > highest.0 {
            highest = (own, &node.name);
        }
        series.push(json!({ "name": node.name, "values": Vec::from_iter(times.iter().map(|at| values.get(at))) }));
    }
    let summary = match highest {
        _ if times.is_empty() => "no sample yet".to_owned(),
        (_, "") => "none".to_owned(),
        (most, node) => format!("at most {}, on {node}", format::rate(most)),
    };
    Chart {
        id,
        title,
        json: json!({ "times": times, "series": series }).to_string(),
        summary,
    }
}
