//! Runs that call a server in this process, beside the same durable messages without a journal.

use std::time::Duration;

use caxton_actors::envelope::Delivery;
use caxton_capabilities::Principal;
use tokio::{task::JoinSet, time::Instant};

use super::{
    BenchError,
    fetch::serve,
    figure::{Figure, Times},
    rig::{Rig, address},
};

pub(super) async fn measure(rig: &Rig, time: Duration) -> Result<Vec<Figure>, BenchError> {
    let mut tasks = JoinSet::new();
    let server = serve(&mut tasks).map_err(BenchError::Socket)?;
    let mut agents = Vec::new();
    for (name, journal_bytes) in [("journaled", 32 << 20), ("plain", 0)] {
        let agent = address("bench", name)?;
        let limits = [
            ("journal_bytes", journal_bytes),
            ("external_calls", 1_000),
            ("external_bytes_per_day", 1 << 40),
        ];
        rig.deploy_with(None, &agent, "script", |deployment| {
            deployment.rights = vec![format!("http http://{server}/*")];
            deployment
                .limits
                .extend(limits.map(|(name, value)| (name.to_owned(), value)));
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
    Ok(figures)
}
