//! The histories of all runs, and the server that adds their calls.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use caxton_history::runs::{Call, RunHistory};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use crate::node::external::server::Received;

/// The server is slow, so that kills and cancellations meet calls that are under way.
const RESPONSE_TIME: Duration = Duration::from_millis(150);

#[derive(Default)]
pub(super) struct Recorder {
    clock: AtomicU64,
    /// By the number of the run, which is the id of its entity.
    runs: Mutex<Vec<RunHistory>>,
}

impl Recorder {
    pub(super) fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    pub(super) fn runs(&self) -> MutexGuard<'_, Vec<RunHistory>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of a new run.
    pub(super) fn add_run(&self) -> usize {
        let mut runs = self.runs();
        runs.push(RunHistory::default());
        runs.len() - 1
    }

    pub(super) fn calls(&self) -> usize {
        self.runs().iter().map(|run| run.calls.len()).sum()
    }

    /// Records requests for `/RUN/STEP/NAME`, except those that a kill has cut short.
    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            connections.spawn(Arc::clone(&self).answer(BufReader::new(stream)));
        }
    }

    async fn answer(self: Arc<Self>, mut stream: BufReader<TcpStream>) -> Result<()> {
        let mut request = Received {
            head: String::new(),
            body: String::new(),
        };
        while !request.head.ends_with("\r\n\r\n") {
            let bytes = stream.read_line(&mut request.head).await?;
            ensure!(bytes > 0, "an incomplete request");
        }
        let mut body = vec![0; request.header("content-length").parse::<usize>()?];
        stream.read_exact(&mut body).await?;
        request.body = String::from_utf8(body)?;
        self.add_call(&request)?;
        sleep(RESPONSE_TIME).await;
        let response = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        Ok(stream.write_all(response).await?)
    }

    fn add_call(&self, request: &Received) -> Result<()> {
        let segments: Vec<&str> = request.path().split('/').collect();
        let ["", run, step, name] = segments[..] else {
            bail!("an unknown path")
        };
        self.runs()[run.parse::<usize>()?].calls.push(Call {
            at: self.tick(),
            step: step.parse()?,
            name: name.to_owned(),
            key: request.key().to_owned(),
            body: request.body.clone(),
        });
        Ok(())
    }
}
