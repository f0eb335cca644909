//! Tests of the store on a failing disk.
//!
//! The simulated disk behaves like one under Linux: writes stay in the cache until a flush; a failed flush discards the
//! data but leaves it readable; after a power failure any part of the unflushed data may be on the disk. It contains the
//! database and the log, whose calls are counted together. Each run fails at a different call.

mod early;
mod failing_disk;
mod full_disk;
mod invariants;
mod parts;
mod saving;

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use caxton_actors::ports::{Ledger as _, LedgerError, Mark, Settlement};
use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend, StorageError};

use super::{
    MessageState, Options, Store,
    checksums::Checksums,
    file::{self, initialize, storage},
    flush::{FlushedBackend, Unflushed},
    log::{self, Log, OpenLogError},
    medium::{Medium, Verify},
    tests::{Noon, agent, message},
};

const PAGE: usize = 4096;
/// Messages of one run.
const MESSAGES: u128 = 12;
/// Groups of this size are saved in the database: about three, so that a run saves some, and ends with others.
const UNSAVED_BYTES_MAX: u64 = 1_000;

/// The failures of one run.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// The first call that fails, from 1.
    first: u64,
    /// How many consecutive calls fail.
    count: u64,
    /// Which flush after the first failure fails too, from 1; 0 for none.
    again: u64,
    /// Whether flushes report success without writing.
    lies: bool,
    /// Whether the store runs without its protection against failed flushes.
    bare: bool,
}

const SOUND: Plan = Plan {
    first: u64::MAX,
    count: 0,
    again: 0,
    lies: false,
    bare: false,
};

/// The files of a disk.
#[derive(Clone, Debug, Default)]
struct Image {
    database: Vec<u8>,
    segments: BTreeMap<u64, Vec<u8>>,
}

/// A file.
#[derive(Debug, Default)]
struct Content {
    /// The data that reads return.
    cache: Vec<u8>,
    /// The data that survives a power failure.
    platter: Vec<u8>,
    /// Written, but not flushed.
    dirty: Vec<(usize, Vec<u8>)>,
}

impl Content {
    fn new(bytes: Vec<u8>) -> Self {
        Self {
            cache: bytes.clone(),
            platter: bytes,
            dirty: Vec::new(),
        }
    }

    fn put(image: &mut Vec<u8>, offset: usize, data: &[u8]) {
        image.resize(image.len().max(offset + data.len()), 0);
        image[offset..offset + data.len()].copy_from_slice(data);
    }

    /// The platter with a random part of the unflushed pages, selected by `seed`.
    fn after_power_failure(&self, mut seed: u64) -> Vec<u8> {
        let mut image = self.platter.clone();
        image.resize(image.len().max(self.cache.len()), 0);
        for (offset, data) in &self.dirty {
            for (number, page) in data.chunks(PAGE).enumerate() {
                // SplitMix64 is random enough here.
                seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                if mixed >> 63 == 1 {
                    Self::put(&mut image, offset + number * PAGE, page);
                }
            }
        }
        image
    }
}

#[derive(Debug)]
struct Disk {
    plan: Plan,
    calls: u64,
    /// Flushes since the first failure.
    flushes: u64,
    database: Content,
    segments: BTreeMap<u64, Content>,
    /// Whether only the reserve is free.
    is_full: bool,
    /// The disk space of the database; with 0 no page is free.
    database_bytes: u64,
    /// Whether the database has no space for the groups in the log.
    refuses_saves: bool,
    /// The next save waits for this.
    held_save: Option<tokio::sync::oneshot::Receiver<()>>,
    unsaved_bytes_max: u64,
    recent_rows_max: usize,
}

impl Disk {
    fn new(image: Image, plan: Plan) -> Self {
        let segments = image.segments.into_iter();
        Self {
            plan,
            calls: 0,
            flushes: 0,
            database: Content::new(image.database),
            segments: segments
                .map(|(number, bytes)| (number, Content::new(bytes)))
                .collect(),
            is_full: false,
            database_bytes: 0,
            refuses_saves: false,
            held_save: None,
            unsaved_bytes_max: UNSAVED_BYTES_MAX,
            // Those of two groups, so that some are written without a save.
            recent_rows_max: 6,
        }
    }

    /// A file: a segment of the log, or the database.
    fn content(&mut self, segment: Option<u64>) -> io::Result<&mut Content> {
        match segment {
            Some(number) => {
                let segment = self.segments.get_mut(&number);
                segment.ok_or_else(|| io::ErrorKind::NotFound.into())
            }
            None => Ok(&mut self.database),
        }
    }

    /// Counts a call that changes data, and returns an error if it fails.
    fn call(&mut self) -> io::Result<()> {
        self.calls += 1;
        let since = self.calls.checked_sub(self.plan.first);
        if since.is_some_and(|since| since < self.plan.count) {
            return Err(io::Error::other("the disk fails on purpose"));
        }
        Ok(())
    }

    fn write(&mut self, segment: Option<u64>, offset: u64, data: &[u8]) -> io::Result<()> {
        let called = self.call();
        let start = usize::try_from(offset).unwrap();
        // A failed write has written its first half.
        let data = if called.is_err() {
            &data[..data.len() / 2]
        } else {
            data
        };
        let content = self.content(segment)?;
        Content::put(&mut content.cache, start, data);
        content.dirty.push((start, data.to_vec()));
        called
    }

    fn flush(&mut self, segment: Option<u64>) -> io::Result<()> {
        let had_failed = self.calls >= self.plan.first;
        self.flushes += u64::from(had_failed);
        let fails_again = had_failed && self.flushes == self.plan.again;
        let called = self.call();
        let lies = self.plan.lies;
        let content = self.content(segment)?;
        let dirty = std::mem::take(&mut content.dirty);
        called?;
        if fails_again {
            return Err(io::Error::other("the disk fails on purpose again"));
        }
        if !lies {
            for (offset, data) in dirty {
                Content::put(&mut content.platter, offset, &data);
            }
            content.platter.resize(content.cache.len(), 0);
        }
        Ok(())
    }

    fn after_power_failure(&self, seed: u64) -> Image {
        let segments = self.segments.iter();
        Image {
            database: self.database.after_power_failure(seed),
            segments: segments
                .map(|(number, content)| (*number, content.after_power_failure(seed ^ number)))
                .collect(),
        }
    }
}

#[derive(Clone, Debug)]
struct Handle(Arc<Mutex<Disk>>);

impl StorageBackend for Handle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().database.cache.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let disk = self.0.lock().unwrap();
        let start = usize::try_from(offset).unwrap();
        let bytes = disk
            .database
            .cache
            .get(start..start + out.len())
            .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut disk = self.0.lock().unwrap();
        disk.call()?;
        let len = usize::try_from(len).unwrap();
        disk.database.cache.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap().flush(None)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.lock().unwrap().write(None, offset, data)?)
    }
}

impl log::Disk for Handle {
    fn segments(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.lock().unwrap().segments.keys().copied().collect())
    }

    fn read(&self, segment: u64) -> io::Result<Vec<u8>> {
        let mut disk = self.0.lock().unwrap();
        Ok(disk.content(Some(segment))?.cache.clone())
    }

    fn create(&self, segment: u64, bytes: u64) -> io::Result<()> {
        let mut disk = self.0.lock().unwrap();
        disk.call()?;
        let zeroes = vec![0; usize::try_from(bytes).unwrap()];
        disk.segments.insert(segment, Content::new(zeroes));
        Ok(())
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().write(Some(segment), offset, bytes)
    }

    fn flush(&self, segment: u64) -> io::Result<()> {
        self.0.lock().unwrap().flush(Some(segment))
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        let mut disk = self.0.lock().unwrap();
        disk.call()?;
        disk.segments.remove(&segment);
        Ok(())
    }
}

struct FaultyMedium {
    disk: Handle,
    unflushed: Unflushed,
    checksums: Checksums,
    bare: bool,
}

impl Medium for FaultyMedium {
    fn open(&self, verify: Verify) -> Result<Database, DatabaseError> {
        let mut builder = Builder::new();
        builder.set_check_integrity_on_open(verify == Verify::Everything);
        if self.bare {
            return builder.create_with_backend(self.disk.clone());
        }
        builder.create_with_backend(FlushedBackend::new(
            self.disk.clone(),
            self.unflushed.clone(),
            self.checksums.clone(),
            None,
        ))
    }

    fn pause(&self) -> Duration {
        Duration::from_micros(1)
    }

    fn log(&self, may_create: bool) -> Result<Option<Log>, OpenLogError> {
        if !may_create && self.disk.0.lock().unwrap().segments.is_empty() {
            return Ok(None);
        }
        Log::on(Arc::new(self.disk.clone())).map(Some)
    }

    fn is_full(&self, _unsaved: u64) -> bool {
        self.disk.0.lock().unwrap().is_full
    }

    fn database_bytes(&self) -> u64 {
        self.disk.0.lock().unwrap().database_bytes
    }

    fn save(&self, database: &Database) -> Result<(), StorageError> {
        let held = self.disk.0.lock().unwrap().held_save.take();
        if let Some(held) = held {
            let _released = held.blocking_recv();
        }
        if self.disk.0.lock().unwrap().refuses_saves {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        if self.bare {
            // Without the second flush of a commit, which also protects against the loss of a first one.
            let txn = database.begin_write().map_err(storage)?;
            return txn.commit().map_err(storage);
        }
        file::save(database)
    }

    fn unsaved_bytes_max(&self) -> u64 {
        self.disk.0.lock().unwrap().unsaved_bytes_max
    }

    fn recent_rows_max(&self) -> usize {
        self.disk.0.lock().unwrap().recent_rows_max
    }
}

/// A new store, which has no log yet.
fn fresh() -> Image {
    let disk = Handle(Arc::new(Mutex::new(Disk::new(Image::default(), SOUND))));
    let database = Builder::new().create_with_backend(disk.clone()).unwrap();
    initialize(&database).unwrap();
    drop(database);
    let disk = disk.0.lock().unwrap();
    Image {
        database: disk.database.cache.clone(),
        segments: BTreeMap::new(),
    }
}

fn open(image: Image, plan: Plan, folder: &Path) -> Result<(Store, Handle), String> {
    let disk = Handle(Arc::new(Mutex::new(Disk::new(image, plan))));
    let medium = FaultyMedium {
        disk: disk.clone(),
        unflushed: Unflushed::default(),
        checksums: Checksums::default(),
        bare: plan.bare,
    };
    let path = folder.join("simulated");
    let store = Store::open_on(
        Arc::new(medium),
        folder,
        path,
        Options::default(),
        Arc::new(Noon),
    );
    Ok((store.map_err(|error| error.to_string())?, disk))
}

/// The acknowledged operations.
#[derive(Debug, Default)]
struct Acknowledged {
    waiting: Vec<u128>,
    settled: Vec<u128>,
    /// The last value of the key that each settlement overwrites.
    value: Option<u128>,
}

/// Repeats an operation until it succeeds. Failures of the disk must be reported as such.
async fn persist<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, LedgerError>>,
{
    for _ in 0..100_000 {
        match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(LedgerError::Unwritable(_)) => tokio::task::yield_now().await,
            Err(other) => return Err(format!("wrong kind of error: {other}")),
        }
    }
    Err("the store did not recover with the disk".into())
}

/// Accepts and settles messages, and returns the acknowledged ones.
async fn work(store: &Store) -> Result<Acknowledged, String> {
    let mut acknowledged = Acknowledged::default();
    for number in 0..MESSAGES {
        let envelope = Arc::new(message(number));
        persist(|| store.accept(agent(0), Arc::clone(&envelope))).await?;
        if number % 3 == 0 {
            let settlement = Settlement {
                entity: None,
                replies: Vec::new(),
                agent: agent(0),
                mark: Mark::Done(envelope.id),
                writes: BTreeMap::from([("last".into(), Some(number.to_be_bytes().to_vec()))]),
                outgoing: Vec::new(),
                refused: Vec::new(),
            };
            persist(|| store.settle(settlement.clone())).await?;
            acknowledged.settled.push(number);
            acknowledged.value = Some(number);
        } else {
            acknowledged.waiting.push(number);
        }
    }
    Ok(acknowledged)
}

/// Checks that a store contains all acknowledged operations, once and in order.
fn verify(store: &Store, acknowledged: &Acknowledged) -> Result<(), String> {
    let pending = store
        .pending(agent(0), 0, usize::MAX)
        .map_err(|error| error.to_string())?;
    let ids: Vec<_> = pending.iter().map(|pending| pending.envelope.id).collect();
    let expected: Vec<_> = acknowledged
        .waiting
        .iter()
        .map(|number| message(*number).id)
        .collect();
    if ids != expected {
        return Err(format!("{} wait instead of {}", ids.len(), expected.len()));
    }
    for number in &acknowledged.settled {
        let state = store
            .message_state(message(*number).id)
            .map_err(|error| error.to_string())?;
        if state != MessageState::Done {
            return Err(format!("message {number} is {state:?} instead of done"));
        }
    }
    let value = store
        .kv_get(agent(0), "last")
        .map_err(|error| error.to_string())?;
    let expected = acknowledged
        .value
        .map(|number| number.to_be_bytes().to_vec());
    if value == expected {
        Ok(())
    } else {
        Err(format!(
            "the key has the value {value:?} instead of {expected:?}"
        ))
    }
}

/// Waits until the store has recovered: it may still try to save its groups.
fn settle(store: &Store) -> Result<(), String> {
    for _ in 0..1_000_000 {
        if store.trouble().is_none() {
            return Ok(());
        }
        std::thread::yield_now();
    }
    Err("the store did not recover after its last write".into())
}

/// One run: works while the disk fails, then verifies the running store and the one after a power failure. Returns the
/// number of calls.
fn run(plan: Plan, image: &Image, folder: &Path) -> Result<u64, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (store, disk) = open(image.clone(), plan, folder)?;
    let acknowledged = runtime.block_on(work(&store))?;
    settle(&store)?;
    verify(&store, &acknowledged).map_err(|error| format!("while it runs: {error}"))?;
    let (calls, after) = {
        let disk = disk.0.lock().unwrap();
        (disk.calls, disk.after_power_failure(plan.first))
    };
    drop(store);
    let (store, _) =
        open(after, SOUND, folder).map_err(|error| format!("after a power failure: {error}"))?;
    verify(&store, &acknowledged).map_err(|error| format!("after a power failure: {error}"))?;
    Ok(calls)
}
