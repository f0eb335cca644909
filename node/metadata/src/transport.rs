//! Requests of the consensus engine to other members of the group.

use std::{sync::Arc, time::Duration};

use caxton_consensus::{Transport, VoterId};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::{
    messages::{ENGINE, EngineRequest},
    network::Sender,
    published::SharedRows,
    voter_row::VoterRow,
};

/// The engine bounds each request itself; installing a snapshot takes longest.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends requests of the member `own`.
pub(super) struct GroupTransport {
    pub(super) own: VoterId,
    pub(super) rows: SharedRows,
    /// `None` until the mesh runs.
    pub(super) sender: watch::Receiver<Option<Sender>>,
}

impl Transport for GroupTransport {
    fn call(&self, to: VoterId, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        let sender = self.sender.borrow().clone();
        let member = self.rows.with(|rows| VoterRow::find(rows, to));
        let from = self.own;
        Box::pin(async move {
            let sender = sender.ok_or("the mesh is not running yet")?;
            let member = member.ok_or_else(|| format!("voter {to} is unknown"))?;
            let request = EngineRequest { from, to, request };
            let name = Arc::from(member.name);
            let sent = sender.call(&name, ENGINE, request, REQUEST_TIMEOUT).await;
            sent.map(|answer| answer.0)
                .map_err(|error| error.to_string())
        })
    }
}
