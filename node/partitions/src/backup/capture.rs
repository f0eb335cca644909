//! Takes a backup of a running cluster. All nodes pause their outboxes, then keep a view of each ledger that they write, and
//! resume. So a message between two ledgers is in the view of its sender, of its receiver, or of both.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
    time::Duration,
};

use caxton_actors::{
    blocking::spawn_blocking,
    gateway::OutboxPause,
    ports::{Digest, LedgerError, PartitionId, unix_ms},
};
use caxton_capabilities::Name;
use caxton_store::{RowParts, StoredLedger};
use futures_util::{Stream, future::join_all, stream};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::format::{
    ACCESS_ROWS, DEVICE_ROWS, Gap, Header, Item, Origin, WithCa, access_item, devices_item,
    group_id, history,
};
use crate::{
    calls::{BACKUP_ROWS, HostCall, LEADER_WITHIN, PartitionError},
    locked,
    partitions::Partitions,
    service::wire::{decode, encode},
};

/// Outboxes resume by themselves after this time. A view that was taken later is refused.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Views that were not read for this long are dropped: they keep the database from reusing its pages.
const IDLE_MAX: Duration = Duration::from_secs(900);

/// A step of a backup, for one node. Each has the id of the backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CaptureCall {
    Pause(u64),
    /// The answer is a list of [`Source`].
    View(u64),
    Resume(u64),
    End(u64),
}

/// A view: of a partition or the node's own ledger, with its programs.
type Source = (Option<PartitionId>, BTreeSet<Digest>);

/// What a node keeps for a backup.
pub(crate) struct Capture {
    id: u64,
    pause: Option<OutboxPause>,
    views: BTreeMap<Option<PartitionId>, RowParts>,
    used: Instant,
}

const EXPIRED: &str = "the backup took too long, or another one has begun";

fn failed(node: &Name, error: impl Display) -> PartitionError {
    PartitionError::Unavailable(format!("the backup of node `{node}` has failed: {error}"))
}

impl Partitions {
    fn with_capture<T>(
        &self,
        id: u64,
        work: impl FnOnce(&mut Capture) -> Option<T>,
    ) -> Result<T, String> {
        let mut capture = locked(&self.capture);
        let capture = capture
            .as_mut()
            .filter(|capture| capture.id == id)
            .ok_or(EXPIRED)?;
        capture.used = Instant::now();
        work(capture).ok_or_else(|| EXPIRED.to_owned())
    }

    /// Serves a step of a backup.
    pub(crate) async fn capture(
        self: &Arc<Self>,
        from: &Name,
        call: CaptureCall,
    ) -> Result<Vec<u8>, String> {
        // SECURITY: no other member may read all data.
        if matches!(call, CaptureCall::Pause(_))
            && self.service.cluster().leader().as_ref() != Some(from)
        {
            return Err("only the leader of the control group takes backups".to_owned());
        }
        match call {
            CaptureCall::Pause(id) => {
                locked(&self.capture).take();
                let pause = Some(self.gateway.pause_outboxes().await);
                *locked(&self.capture) = Some(Capture {
                    id,
                    pause,
                    views: BTreeMap::new(),
                    used: Instant::now(),
                });
                self.service.spawn(Arc::clone(self).expire_capture(id));
            }
            CaptureCall::View(id) => {
                let (mut views, mut sources) = (BTreeMap::new(), Vec::<Source>::new());
                let ledgers = self
                    .service
                    .ledgers()
                    .into_iter()
                    .chain([StoredLedger::clone(&self.parts.store)]);
                for ledger in ledgers {
                    let view = ledger.view();
                    // A deposed leader has old rows.
                    let view = if ledger.partition().is_some() {
                        ledger.flush().await.and(view)
                    } else {
                        view
                    };
                    match view.and_then(|view| Ok((view.used_programs()?, view))) {
                        Ok((programs, view)) => {
                            sources.push((ledger.partition(), programs.into_iter().collect()));
                            views.insert(ledger.partition(), RowParts::new(view));
                        }
                        Err(LedgerError::Deposed) => {}
                        Err(error) => return Err(error.to_string()),
                    }
                }
                self.with_capture(id, |capture| {
                    capture.pause.is_some().then(|| capture.views = views)
                })?;
                return Ok(encode(&sources, &[]));
            }
            CaptureCall::Resume(id) => drop(self.with_capture(id, |capture| capture.pause.take())?),
            CaptureCall::End(id) => drop(locked(&self.capture).take_if(|capture| capture.id == id)),
        }
        Ok(Vec::new())
    }

    /// The next rows of a view; none after the last. Only the leader that began the backup knows its id.
    pub(crate) async fn next_rows(
        &self,
        id: u64,
        source: Option<PartitionId>,
    ) -> Result<Vec<u8>, String> {
        let mut view = self.with_capture(id, |capture| capture.views.remove(&source))?;
        let read = spawn_blocking(move || view.next_part().map(|rows| (rows, view))).await;
        let read = read.map_err(|error| error.to_string())?;
        let (rows, view) = read.map_err(|error| error.to_string())?;
        if rows.is_some() {
            self.with_capture(id, |capture| Some(capture.views.insert(source, view)))?;
        }
        Ok(rows.unwrap_or_default())
    }

    /// As [`Self::next_rows`], from any node.
    async fn rows_of(
        &self,
        node: &Name,
        id: u64,
        source: Option<PartitionId>,
    ) -> Result<Vec<u8>, PartitionError> {
        if *node == self.parts.own {
            return self
                .next_rows(id, source)
                .await
                .map_err(|error| failed(node, error));
        }
        let (control, member) = (&self.parts.control, node.as_str().into());
        let rows = control
            .call(&member, BACKUP_ROWS, (id, source), PAUSE_MAX)
            .await;
        rows.map(|rows| rows.0).map_err(|error| failed(node, error))
    }

    async fn expire_capture(self: Arc<Self>, id: u64) {
        loop {
            sleep(PAUSE_MAX).await;
            let mut capture = locked(&self.capture);
            capture.take_if(|capture| capture.id == id && capture.used.elapsed() > IDLE_MAX);
            match capture.as_mut().filter(|capture| capture.id == id) {
                Some(capture) => capture.pause = None,
                None => return,
            }
        }
    }

    async fn ask(
        self: &Arc<Self>,
        node: &Name,
        call: CaptureCall,
    ) -> Result<Vec<u8>, PartitionError> {
        let answer = self.call(node, PAUSE_MAX, &HostCall::Capture(call)).await;
        answer.map_err(|error| failed(node, error))
    }

    async fn ask_all(
        self: &Arc<Self>,
        nodes: &[Name],
        call: CaptureCall,
    ) -> Result<Vec<Vec<u8>>, PartitionError> {
        join_all(nodes.iter().map(|node| self.ask(node, call.clone())))
            .await
            .into_iter()
            .collect()
    }

    /// Lets all running nodes keep their views. Returns the node of each view. Unless `permits_gaps`, each partition with agents
    /// must have one.
    async fn take_views(
        self: &Arc<Self>,
        id: u64,
        nodes: &[Name],
        permits_gaps: bool,
    ) -> Result<Vec<(Name, Source)>, PartitionError> {
        let layout = self.service.layout();
        self.ask_all(nodes, CaptureCall::Pause(id)).await?;
        let views = self.ask_all(nodes, CaptureCall::View(id)).await?;
        self.ask_all(nodes, CaptureCall::Resume(id)).await?;
        let mut sources = Vec::new();
        for (node, views) in nodes.iter().zip(views) {
            let (views, _): (Vec<Source>, _) =
                decode(&views).map_err(PartitionError::Unavailable)?;
            let is_its_own = |(source, _): &Source| {
                source.is_none_or(|partition| layout.has_copy(partition, node))
            };
            sources.extend(
                views
                    .into_iter()
                    .filter(is_its_own)
                    .map(|source| (node.clone(), source)),
            );
        }
        sources.sort_by_key(|(_, (source, _))| (source.is_none(), *source));
        // A partition that has changed its leader meanwhile has no view, or two.
        let count = |partition: &PartitionId| {
            sources
                .iter()
                .filter(|(_, (source, _))| *source == Some(*partition))
                .count()
        };
        match layout
            .partitions
            .keys()
            .find(|partition| match count(partition) {
                0 => !permits_gaps && !self.listed(**partition).is_empty(),
                views => views > 1,
            }) {
            Some(partition) => Err(PartitionError::no_leader(*partition)),
            None => Ok(sources),
        }
    }

    /// The items of a new backup, and whether they contain the CA. Call it on the leader of the control group.
    pub async fn backup(
        self: &Arc<Self>,
        with_ca: WithCa,
    ) -> Result<
        (
            impl Stream<Item = Result<Vec<u8>, PartitionError>> + use<>,
            bool,
        ),
        PartitionError,
    > {
        let only = Arc::clone(&self.backing_up).try_lock_owned();
        let only = only.map_err(|_locked| {
            PartitionError::Conflict("another backup is being taken".to_owned())
        })?;
        let files = self.parts.control.list(caxton_cluster::ca::FILES);
        let authority = with_ca.item(&files).map_err(PartitionError::Conflict)?;
        let has_ca = authority.is_some();
        let (items, mut taken) = mpsc::channel(1);
        let partitions = Arc::clone(self);
        self.service.spawn(async move {
            let _only = only;
            let id = partitions.service.cluster().random();
            if let Err(error) = partitions.send_backup(id, authority, &items).await {
                let _gone = items.send(Err(error)).await;
            }
            let _expires_otherwise = partitions
                .ask_all(&partitions.running(), CaptureCall::End(id))
                .await;
        });
        let stopping = || PartitionError::Unavailable("the node is stopping".to_owned());
        let first = taken.recv().await.ok_or_else(stopping)??;
        let rest = stream::poll_fn(move |context| taken.poll_recv(context));
        let items = futures_util::StreamExt::chain(stream::iter([Ok(first)]), rest);
        Ok((items, has_ca))
    }

    fn running(&self) -> Vec<Name> {
        self.service
            .cluster()
            .members()
            .into_iter()
            .filter_map(|(node, is_up)| is_up.then_some(node))
            .collect()
    }

    async fn send_backup(
        self: &Arc<Self>,
        id: u64,
        authority: Option<Vec<u8>>,
        items: &mpsc::Sender<Result<Vec<u8>, PartitionError>>,
    ) -> Result<(), PartitionError> {
        let send = async |item| {
            items
                .send(Ok(item))
                .await
                .map_err(|_gone| PartitionError::Unavailable("the client has left".to_owned()))
        };
        let deadline = Instant::now() + LEADER_WITHIN;
        let (nodes, sources) = loop {
            let nodes = self.running();
            let is_last = Instant::now() > deadline;
            match self.take_views(id, &nodes, is_last).await {
                Ok(sources) => break (nodes, sources),
                Err(error) if is_last => return Err(error),
                Err(_) => drop(self.ask_all(&nodes, CaptureCall::End(id)).await),
            }
            sleep(LEADER_WITHIN / 16).await;
        };
        let (control, members) = (&self.parts.control, self.service.cluster().members());
        let pinned: BTreeSet<Name> = self
            .entries("")
            .filter_map(|(_, row, _)| row.node.parse().ok())
            .collect();
        let missing = pinned
            .iter()
            .filter(|node| members.contains_key(*node) && !nodes.contains(node));
        let taken: BTreeSet<_> = sources.iter().filter_map(|(_, (id, _))| *id).collect();
        let stopped = self.entries("").filter_map(|(agent, row, _)| {
            let id = row
                .partition
                .map(|one| one.id)
                .filter(|id| !taken.contains(id))?;
            Some(Gap::of_agent(
                agent,
                &format!("whose partition {id} has no leader"),
            ))
        });
        let rows = control.list(ACCESS_ROWS);
        let access = spawn_blocking(move || access_item(&rows)).await;
        let (access_revision, access) = access
            .map_err(|error| error.to_string())
            .flatten()
            .map_err(PartitionError::Invalid)?;
        let header = Header {
            access_revision,
            group: group_id(control.group()),
            history: history(control.group()),
            taken_ms: unix_ms(self.parts.environment.now()),
            gaps: missing
                .map(|node| Gap {
                    agent: None,
                    text: format!("the pinned agents of node `{node}`, which is down"),
                })
                .chain(stopped)
                .collect(),
        };
        send(header.item()).await?;
        send(access).await?;
        send(devices_item(&control.list(DEVICE_ROWS))).await?;
        if let Some(authority) = authority {
            send(authority).await?;
        }
        let (layout, mut sent) = (self.service.layout(), BTreeSet::new());
        for (node, (source, programs)) in sources {
            let origin = source.and_then(|partition| {
                Some(Origin {
                    partition,
                    constraint: layout.partitions.get(&partition)?.constraint.clone(),
                    last: (0, 0),
                })
            });
            send(Item::Ledger(origin).with(&[])).await?;
            loop {
                let rows = self.rows_of(&node, id, source).await?;
                if rows.is_empty() {
                    break;
                }
                send(Item::Rows.with(&rows)).await?;
            }
            for program in programs.into_iter().filter(|program| sent.insert(*program)) {
                // The trial restore names the agents that lack their program.
                if let Some(bytes) = self.fetch(program, |other| *other == node).await {
                    send(Item::Program(program).with(&bytes)).await?;
                }
            }
        }
        send(Item::End.with(&[])).await
    }
}
