//! Entities on three nodes: creating them, activating one, and what many idle ones cost.
//!
//! - `site`: the nodes and the requests to them; `process`: the node that is killed
//! - `idle`: the costs that must not grow with the number of entities

mod idle;
mod process;
mod site;

use std::time::Duration;

use caxton_actors::envelope::Delivery;
use caxton_capabilities::{Address, Principal};
use caxton_config::Config;
use tokio::sync::mpsc;

pub(super) use self::process::AGENTS_MAX;
pub(super) use self::site::{IN_FLIGHT, entity};
use self::site::{SAMPLES, Site};
use super::{
    BenchError,
    figure::{Figure, Target, Times},
    rig::{Rig, address, content},
    throughput::per_second,
};

/// The entities with which the reference is measured: of memory, failover and restart, and of pages and timers.
pub(super) const FEW: usize = 1_000;
const SOME: usize = 10_000;
/// The target: the cost with all entities, as a multiple of the reference.
pub(super) const GROWTH_MAX: f64 = 1.2;
/// Requests that fill the bounded caches before the reference is measured. Each node gets a third, and its largest tables have 65,536 rows.
const WARM_UP: usize = 200_000;
/// The time in which an idle node saves its rows and returns free memory. Small runs wait a millisecond for each entity.
pub(super) const REST_MAX: Duration = Duration::from_secs(10);
/// Parts of the creation, each followed by requests to the agents.
const ROUNDS: usize = 10;
/// The most requests to the agents in a round: a few seconds.
const ASKED_MAX: usize = 10_000;
/// Each demo with its language, and the target: microseconds that its activation adds.
const LANGUAGES: [(&str, &str, f64); 3] = [
    ("counter-rust", "Rust", 1e3),
    ("counter-js", "JavaScript", 2e3),
    ("counter-python", "Python", 5e3),
];

/// The figures so far.
struct Report {
    figures: Vec<Figure>,
    progress: mpsc::Sender<Figure>,
}

impl Report {
    fn show(&self, figure: Figure) {
        let _not_shown = self.progress.try_send(figure);
    }

    fn add(&mut self, figure: Figure) {
        self.show(figure.clone());
        self.figures.push(figure);
    }

    /// Adds the costs of `count` entities beside the same costs of fewer.
    fn compare(&mut self, count: usize, costs: Vec<Figure>, label: &'static str, fewer: &[Figure]) {
        for (cost, reference) in costs.into_iter().zip(fewer) {
            let name = format!("{count} idle entities: {}", cost.name);
            let figure = Figure { name, ..cost }.beside(label, reference.p50);
            self.add(figure.held_to(Target::AtMost(GROWTH_MAX * reference.p50)));
        }
    }
}

pub(super) async fn measure(
    first: &Rig,
    config: &Config,
    count: usize,
    all_languages: bool,
    progress: mpsc::Sender<Figure>,
) -> Result<Vec<Figure>, BenchError> {
    let mut report = Report {
        figures: Vec::new(),
        progress,
    };
    let mut site = Site::start(first, config).await?;
    let measured = Box::pin(on_three(&mut site, count, all_languages, &mut report)).await;
    site.stop().await;
    measured.map(|()| report.figures)
}

async fn on_three(
    site: &mut Site<'_>,
    count: usize,
    all_languages: bool,
    report: &mut Report,
) -> Result<(), BenchError> {
    let users = site.deploy("tally").await?;
    let script = site.deploy("script").await?;
    let agents = IN_FLIGHT.min(count);
    let rest = REST_MAX.min(Duration::from_millis(count as u64));
    site.deploy_beside(&users, (0..agents).map(agent).collect::<Result<_, _>>()?)
        .await?;
    let [few, some] = [FEW, SOME].map(|most| most.min(count.div_ceil(2)));
    let (name, user) = (content(7), |number| entity(&users, number));

    site.request(0..WARM_UP.min(count), &name, |number| user(number % few))
        .await?;
    let with_few = idle::node_costs(site, &users, rest).await?;
    site.request(few..some, &name, user).await?;
    let with_some = idle::read_costs(site, &users, &script, some).await?;
    for reference in with_few.iter().chain(&with_some) {
        report.show(reference.clone());
    }

    let active = |number| agent(number % agents);
    let (mut creating, mut asking, mut asked) = (Duration::ZERO, Duration::ZERO, 0);
    let end = |round| some + (count - some) * round / ROUNDS;
    for round in 0..ROUNDS {
        let numbers = end(round)..end(round + 1);
        let (created, requests) = (numbers.len(), numbers.len().min(ASKED_MAX));
        let took = site.request(numbers, &name, user).await?;
        creating += took;
        asking += site.request(0..requests, &name, active).await?;
        asked += requests;
        let so_far = format!("creation up to {} entities", end(round + 1));
        report.show(Figure::new(so_far, "requests/s", per_second(created, took)));
        if round == ROUNDS / 4 {
            let so_far = format!("memory of a node with {} entities", end(round + 1));
            report.show(Figure::new(
                so_far,
                "MiB",
                idle::memory(site, &users, rest).await?,
            ));
        }
    }
    let (created, asked) = (
        per_second(count - some, creating),
        per_second(asked, asking),
    );
    report.add(
        Figure::new(
            "entities created by durable requests",
            "requests/s",
            created,
        )
        .beside("durable requests to active agents", asked)
        .held_to(Target::AtLeast(asked / 2.0)),
    );

    let costs = idle::node_costs(site, &users, rest).await?;
    report.compare(count, costs, "with at most 1,000", &with_few);
    let costs = idle::read_costs(site, &users, &script, count).await?;
    report.compare(count, costs, "with at most 10,000", &with_some);
    // Last, because these large programs would hide a growth of memory or of the time of a restart.
    let languages = if all_languages { LANGUAGES.len() } else { 1 };
    for (demo, language, added_us_max) in LANGUAGES.into_iter().take(languages) {
        report.add(activations(site, demo, language, added_us_max).await?);
    }
    Ok(())
}

/// One of the ordinary agents that entities are compared with.
fn agent(number: usize) -> Result<Address, BenchError> {
    address("bench", &format!("tally-{number}"))
}

async fn activations(
    site: &Site<'_>,
    demo: &str,
    language: &str,
    added_us_max: f64,
) -> Result<Figure, BenchError> {
    let agent = site.deploy(demo).await?;
    let (client, content) = (site.first.client(), content(7));
    let receivers: Vec<_> = site
        .entities_on(&agent, site.first_name(), SAMPLES)?
        .into_iter()
        .map(Principal::Agent)
        .collect();
    for receiver in &receivers {
        client
            .ask(receiver, &content, Delivery::AtLeastOnce)
            .await?;
    }
    site.until_idle(&agent).await?;
    let (mut idle, mut active) = (Times::default(), Times::default());
    for receiver in &receivers {
        for times in [&mut idle, &mut active] {
            times.add(client.ask(receiver, &content, Delivery::AtMostOnce).await?);
        }
    }
    let usual = active.quantile(0.5);
    let name = format!("first reply of an idle entity, {language}");
    Ok(Figure::of_times(name, &mut idle)
        .beside("its second reply", usual)
        .held_to(Target::AtMost(usual + added_us_max)))
}
