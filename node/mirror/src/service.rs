//! Runs the writers of a node, starts each again after a failure, and knows how far they are behind.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_audit_service::{Audit, Hold};
use caxton_cluster::checks::MirrorFacts;
use caxton_egress::CallFailure;
use tokio::time::{Instant, sleep};

use crate::{
    events, retention,
    server::{Server, Servers},
    sessions::SessionKeys,
    source::Source,
    tables,
};

/// The pause between two comparisons of the state.
pub(crate) const ROUND: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(2);
const RETENTION_RETRY: Duration = Duration::from_secs(300);

/// How far one writer is.
#[derive(Debug)]
pub(crate) struct Progress(Mutex<(Option<Instant>, Option<String>)>);

impl Progress {
    fn state(&self) -> MutexGuard<'_, (Option<Instant>, Option<String>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The server accepts writes. It has all that happened before `current_at`, if that is known.
    pub(crate) fn note(&self, current_at: Option<Instant>) {
        let (since, failure) = &mut *self.state();
        *since = current_at.or(*since);
        if failure.take().is_some() {
            tracing::info!("the mirror is written again");
        }
    }

    async fn fail(&self, server: &Server, failure: &CallFailure) {
        let text = format!(
            "the mirror at {} is not written: {failure}",
            server.url.server()
        );
        if self.state().1.replace(text).is_none() {
            tracing::warn!(server = server.url.server(), error = %failure, "cannot write the mirror");
        }
        sleep(RETRY).await;
    }
}

#[derive(Debug)]
pub struct Mirror {
    servers: Servers,
    source: Arc<Source>,
    audit: Arc<Audit>,
    /// Of the tables, the events and the sessions.
    progress: [Progress; 3],
    started: Instant,
    /// The audit events that PostgreSQL does not have yet.
    hold: Option<Hold>,
}

impl Mirror {
    #[must_use]
    pub fn new(servers: Servers, source: Source, audit: Arc<Audit>) -> Arc<Self> {
        let progress = [(); 3].map(|()| Progress(Mutex::new((None, None))));
        Arc::new(Self {
            started: Instant::now(),
            hold: servers.postgres.as_ref().map(|_| audit.hold()),
            servers,
            source: Arc::new(source),
            audit,
            progress,
        })
    }

    #[must_use]
    pub fn facts(&self) -> MirrorFacts {
        let Servers {
            postgres, redis, ..
        } = &self.servers;
        let size = self.audit.checkpoint().checkpoint().size;
        let mut facts = MirrorFacts {
            backlog: (self.hold.as_ref()).map_or(0, |hold| size.saturating_sub(hold.position())),
            ..MirrorFacts::default()
        };
        for (progress, _) in self
            .progress
            .iter()
            .zip([postgres, postgres, redis])
            .filter(|(_, server)| server.is_some())
        {
            let (since, failure) = progress.state().clone();
            facts = MirrorFacts {
                lag: facts.lag.max(since.unwrap_or(self.started).elapsed()),
                is_starting: facts.is_starting || since.is_none(),
                backlog: facts.backlog,
                failure: facts.failure.or(failure),
            };
        }
        facts
    }

    /// Runs until it is dropped.
    pub async fn run(&self) {
        let (
            Servers {
                postgres,
                redis,
                name,
                retention: days,
            },
            [of_tables, of_events, of_sessions],
        ) = (&self.servers, &self.progress);
        let tables = async {
            while let Some(server) = postgres {
                let Err(failure) = tables::write(server, name, &self.source, of_tables).await;
                of_tables.fail(server, &failure).await;
            }
        };
        let events = async {
            while let Some(server) = postgres
                && let Some(hold) = &self.hold
                && let Err(failure) =
                    events::append(server, name, &self.audit, hold, of_events).await
            {
                of_events.fail(server, &failure).await;
            }
        };
        let retention = async {
            while let Some(server) = postgres {
                let Err(error) = retention::run(server, name, &self.source, *days).await;
                sleep(RETENTION_RETRY).await;
                // The other writers report an outage.
                if self.facts().failure.is_none() {
                    tracing::warn!(%error, "old audit events were not erased in the mirror; the node tries again");
                }
            }
        };
        let sessions = async {
            let mut keys = SessionKeys::default();
            while let Some(server) = redis {
                let Err(failure) = keys.write(server, name, &self.source, of_sessions).await;
                of_sessions.fail(server, &failure).await;
            }
        };
        tokio::join!(
            Box::pin(tables),
            Box::pin(events),
            Box::pin(retention),
            Box::pin(sessions)
        );
    }
}
