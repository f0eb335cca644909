//! The run that a seed draws completely.

use futures_util::future::{OptionFuture, join_all};
use tokio_util::sync::CancellationToken;

use crate::{
    Settings, chance,
    check::{self, Violation},
    cluster::{self, Limits},
    events,
    faults::Faults,
    workload::{client, operator, restore, task::Mix},
};

pub(super) async fn random(settings: Settings) -> Result<usize, Violation> {
    drawn(settings, 50).await
}

/// A random run in which the operator certainly moves agents and restores one.
pub(super) async fn moves_and_restore(settings: Settings) -> Result<usize, Violation> {
    drawn(settings, 100).await
}

/// `percent` is the chance of moves, and that of a restore.
async fn drawn(settings: Settings, percent: u64) -> Result<usize, Violation> {
    let nodes = chance::pick(&[3, 3, 3, 4, 5]);
    cluster::found(settings.nodes.unwrap_or(nodes), Limits::draw()).await?;
    operator::deploy_all().await?;

    let (mix, faults, enough) = (Mix::draw(), Faults::draw(), CancellationToken::new());
    let (clients, pause_ms_max) = (chance::count(2..=6), chance::pick(&[100, 500, 1_000]));
    events::announce(format!(
        "{clients} clients pause for up to {pause_ms_max} ms; {mix:?}; {faults:?}"
    ));
    let client = |number| {
        tokio::spawn(client::keep_sending(
            number,
            mix.clone(),
            pause_ms_max,
            enough.clone(),
        ))
    };
    let clients: Vec<_> = (0..clients).map(client).collect();
    let operating =
        chance::percent(70).then(|| tokio::spawn(operator::keep_operating(enough.clone())));
    let moving =
        chance::percent(percent).then(|| tokio::spawn(operator::keep_moving(enough.clone())));
    let restoring = chance::percent(percent).then(|| tokio::spawn(restore::roll_back_vault()));

    faults.inject(chance::number(2..=6)).await?;
    cluster::heal();
    enough.cancel();
    join_all(clients.into_iter().chain(moving)).await;
    for stopped in OptionFuture::from(operating)
        .await
        .into_iter()
        .flatten()
        .flatten()
    {
        operator::start(stopped).await?;
    }
    let rollback = OptionFuture::from(restoring).await.and_then(Result::ok);
    check::finish(rollback.transpose()?).await
}
