//! Finds agents and entities whose runs wait for each other's replies, on any nodes.
//!
//! A node refuses a cycle within one chain of calls. Two chains, such as transfers in opposite directions, wait until a call times out.

use std::collections::{BTreeMap, BTreeSet};

use caxton_api::{
    paths,
    types::{Run, counted},
};

use super::Check;
use crate::{
    client::{Client, Request},
    error::CliError,
};

const NAME: &str = "deadlocks";
/// The newest runs in each state that are looked at.
const RUNS_MAX: usize = 10_000;
/// Agents of a cycle that the finding names.
const NAMED_MAX: usize = 16;

/// For each agent or entity that waits: its run, and those whose replies it waits for.
type Waits = BTreeMap<String, (String, BTreeSet<String>)>;

pub(super) async fn check(client: &Client) -> Check {
    if client.local_data().is_some() {
        return Check::skip(NAME, "the local socket does not list runs");
    }
    (find(client).await).unwrap_or_else(|error| Check::skip(NAME, error.what))
}

async fn find(client: &Client) -> Result<Check, CliError> {
    let (mut waits, is_complete) = read(client).await?;
    let count = counted(waits.len(), "run");
    if cycle(&waits).is_some() {
        // The nodes answer at different moments. A wait that two readings have has lasted for all the time between them.
        let (later, _) = read(client).await?;
        waits.retain(|agent, wait| later.get(agent) == Some(wait));
    }
    let Some(cycle) = cycle(&waits) else {
        let found = format!("no cycle among {count} that wait for replies");
        return Ok(if is_complete {
            Check::pass(NAME, found)
        } else {
            Check::skip(NAME, format!("{found}, but not all runs could be listed"))
        });
    };
    let (first, run) = cycle.first().copied().unwrap_or_default();
    let mut path = Vec::from_iter(cycle.iter().take(NAMED_MAX).map(|(agent, _)| *agent));
    path.extend((cycle.len() > NAMED_MAX).then_some("…"));
    let found = format!(
        "the runs of these agents wait for each other: {} → {first}",
        path.join(" → ")
    );
    let advice = "cancel one of the runs, and let agents that need each other ask in a fixed order";
    Ok(Check::fail(NAME, found, advice).with_command(format!("caxton run cancel {run}")))
}

/// The waits of the unfinished runs, and whether the lists had all of those.
async fn read(client: &Client) -> Result<(Waits, bool), CliError> {
    let (mut waits, mut is_complete) = (Waits::new(), true);
    for state in ["running", "waiting"] {
        let request = Request::get(paths::RUNS).query("state", state);
        let (runs, missing): (Vec<Run>, _) = client.list_with_missing(request, RUNS_MAX).await?;
        is_complete &= missing.is_empty() && runs.len() < RUNS_MAX;
        for run in runs {
            let asked = run.waits_for.iter();
            let asked = asked.filter_map(|wait| Some(wait.strip_prefix("reply of ")?.to_owned()));
            let asked = BTreeSet::from_iter(asked);
            if !asked.is_empty() {
                waits.insert(run.agent, (run.id, asked));
            }
        }
    }
    Ok((waits, is_complete))
}

/// The agents of one cycle, each with its run.
fn cycle(waits: &Waits) -> Option<Vec<(&str, &str)>> {
    let mut visited = BTreeSet::new();
    for (start, (run, asked)) in waits {
        if !visited.insert(start) {
            continue;
        }
        let (mut path, mut on_path) = (vec![(start, run, asked.iter())], BTreeSet::from([start]));
        while let Some((agent, _, rest)) = path.last_mut() {
            let Some(next) = rest.next() else {
                on_path.remove(*agent);
                path.pop();
                continue;
            };
            if on_path.contains(next) {
                let members = path.iter().skip_while(|(agent, ..)| *agent != next);
                return Some(
                    members
                        .map(|(agent, run, _)| (agent.as_str(), run.as_str()))
                        .collect(),
                );
            }
            if let Some((run, asked)) = waits.get(next).filter(|_| visited.insert(next)) {
                path.push((next, run, asked.iter()));
                on_path.insert(next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(edges: impl IntoIterator<Item = (u32, u32)>) -> Option<Vec<u32>> {
        let mut waits = Waits::new();
        for (from, to) in edges {
            let (_, asked) = waits.entry(from.to_string()).or_default();
            asked.insert(to.to_string());
        }
        let found = cycle(&waits)?;
        Some(
            found
                .iter()
                .map(|(agent, _)| agent.parse().unwrap())
                .collect(),
        )
    }

    #[test]
    fn cycle_of_any_length_is_found_without_the_agents_that_only_wait_for_it() {
        assert_eq!(members([(1, 2), (1, 3), (2, 4), (3, 4), (4, 5)]), None);
        assert_eq!(members([(1, 2), (2, 3), (2, 4), (4, 2)]), Some(vec![2, 4]));
        let ring = (0..20_000).map(|agent| (agent, (agent + 1) % 20_000));
        assert_eq!(members(ring).map(|all| all.len()), Some(20_000));
    }
}
