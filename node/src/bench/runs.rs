//! Runs that call a server in this process, beside the same durable messages without a journal.

mod waiting;

use std::{net::SocketAddr, time::Duration};

use caxton_actors::{envelope::Delivery, registry::Deployment};
use caxton_capabilities::{JOURNAL_BYTES, Principal};
use tokio::{task::JoinSet, time::Instant};

use super::{
    BenchError,
    fetch::serve,
    figure::{Figure, Times},
    rig::{Rig, address},
};

fn allow_calls(deployment: &mut Deployment, server: SocketAddr, journal_bytes: u64) {
    let limits = [
        ("journal_bytes", journal_bytes),
        ("external_calls", 2_000),
        ("run_calls", 2_000),
        ("external_bytes_per_day", 1 << 40),
    ];
    deployment.rights.push(format!("http http://{server}/*"));
    deployment
        .limits
        .extend(limits.map(|(name, value)| (name.to_owned(), value)));
}

pub(super) async fn measure(
    rig: &Rig,
    waiting_runs: usize,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let mut tasks = JoinSet::new();
    let server = serve(&mut tasks).map_err(BenchError::Socket)?;
    let mut agents = Vec::new();
    for (name, journal_bytes) in [("journaled", JOURNAL_BYTES), ("plain", 0)] {
        let agent = address("bench", name)?;
        rig.deploy_with(None, &agent, "script", |deployment| {
            allow_calls(deployment, server, journal_bytes);
        })
        .await?;
        agents.push(Principal::Agent(agent));
    }
    let mut figures = Vec::new();
    for calls in [0, 10, 1_000] {
        let script = format!("fetch-times {calls} GET http://{server}/")
            .into_bytes()
            .into();
        let ([mut journaled, mut plain], until) = (<[Times; 2]>::default(), Instant::now() + time);
        while Instant::now() < until {
            for (agent, times) in agents.iter().zip([&mut journaled, &mut plain]) {
                let (took, reply) = rig
                    .client()
                    .reply(agent, &script, Delivery::AtLeastOnce)
                    .await?;
                if calls > 0 && !reply.starts_with(b"200 ") {
                    return Err(BenchError::Answer(
                        String::from_utf8_lossy(&reply).into_owned(),
                    ));
                }
                times.add(took);
            }
        }
        let figure = Figure::of_times(
            format!("run with {calls} calls that fetch 1 KiB"),
            &mut journaled,
        );
        figures.push(figure.beside("without a journal", plain.quantile(0.5)));
    }
    figures.extend(Box::pin(waiting::measure(rig, server, waiting_runs, time)).await?);
    Ok(figures)
}
