//! Agents that move into a ledger or out of it, in many transactions: the parts of one agent can have hundreds of MiB.
//!
//! While it moves, an agent is *staged*: a row of `meta` stands in for its record, so that it is neither started nor taken for
//! the remains of a removed one. Each step can be repeated.
//!
//! Each attempt to move an agent has a higher number than the last. A part of an earlier one is refused: its sender may be a deposed
//! leader, or the network may have delayed it.

use std::ops::Bound;

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, LedgerError},
};
use caxton_capabilities::{AgentId, MessageId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    agent_parts::AgentPart,
    agent_row::{decode_agent, encode_agent},
    handle::StoredLedger,
    ledger::refused,
    queue::WAITING_MAX,
    recent::Order,
    store::SMALL_BYTES,
    tables::{
        IdKey, MessageRow, agent_key, agent_of, dead_key, decode, encode, is_outbox_key,
        message_key, pending_key, split_stamp, stamped,
    },
    transaction::{Applied, Group},
    usage::keys_of,
};

/// The rows of staged agents start with this.
const STAGED: &str = "staged/";

/// The rows with the [`Progress`] of staged agents start with this.
const PROGRESS: &str = "moving/";

/// The attempt of a restore, and of a move that Caxton 0.1 has begun. It replaces any other, also itself.
pub const UNNUMBERED: u64 = 0;

/// Bytes of rows that one transaction deletes or turns into dead letters.
const PART_BYTES: usize = 4 << 20;
const PART_BYTES_MIN: usize = 64 << 10;

/// What a row counts besides its content, which limits their number to 16,384.
pub(super) const ROW_BYTES: usize = 256;

/// An agent that moves.
#[derive(Clone, Debug)]
pub struct StagedAgent {
    /// Its id.
    pub id: AgentId,
    /// When it was staged, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The number of the attempt.
    pub attempt: u64,
    /// Whether it was an agent of this ledger, and is complete.
    pub is_leaving: bool,
    /// Its record; `None` before all its parts were imported.
    pub record: Option<AgentRecord>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// Its rows are being deleted.
    Clearing,
    #[default]
    Arriving,
    Leaving,
}

/// How far a staged agent has come.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Progress {
    attempt: u64,
    phase: Phase,
    /// The dead letters that move with it.
    letters: Vec<IdKey>,
}

/// What becomes of the waiting messages of an agent that leaves a ledger.
#[derive(Clone, Copy, Debug)]
pub(super) enum Remains {
    /// They become dead letters.
    DeadLettered { at_ms: u64 },
    /// They are deleted: another ledger has them, or this one is about to receive them again.
    Deleted,
}

pub(super) fn staged_name(agent: &IdKey) -> String {
    format!("{STAGED}{}", agent_of(agent).uuid())
}

fn progress_name(agent: &IdKey) -> String {
    format!("{PROGRESS}{}", agent_of(agent).uuid())
}

const OTHER_ATTEMPT: &str = "another attempt to move the agent has begun";
const NOT_STAGED: &str = "the agent is not being moved into this ledger";
const EXISTS: &str = "the ledger contains the agent already";

fn conflict(reason: &str) -> LedgerError {
    LedgerError::Unwritable(reason.into())
}

impl StoredLedger {
    /// Imports a part of an agent. The next ones may follow before it is committed, unless it is the first.
    pub fn import(
        &self,
        agent: AgentId,
        attempt: u64,
        part: AgentPart,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let (key, bytes) = (agent_key(agent), SMALL_BYTES + part.bytes());
        let is_first = matches!(part, AgentPart::Begin);
        let import = move |group: &mut Group<'_>| group.import(&key, attempt, &part);
        let (imported, ledger) = (self.submit(bytes, WAITING_MAX, import), self.clone());
        Box::pin(async move {
            if !imported.await? && is_first {
                ledger.clear(key, attempt).await?;
            }
            Ok(())
        })
    }

    /// Stages an agent of this ledger, which accepts no messages for it from then on.
    pub fn stage(
        &self,
        agent: AgentId,
        attempt: u64,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let agent = agent_key(agent);
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.stage(&agent, attempt)
        })
    }

    /// Notes the dead letters that leave with a staged agent, so that they are discarded with it.
    pub fn stage_letters(
        &self,
        agent: AgentId,
        letters: Vec<MessageId>,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let (agent, bytes) = (agent_key(agent), SMALL_BYTES + 16 * letters.len());
        self.submit(bytes, WAITING_MAX, move |group| {
            group.require_staged(&agent)?;
            let mut progress = group.progress(&agent)?;
            progress
                .letters
                .extend(letters.iter().copied().map(message_key));
            group.put_progress(&agent, &progress)
        })
    }

    /// Makes a staged agent a regular one, with this record. Returns the sequence of this change.
    pub fn promote(&self, record: &AgentRecord) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let agent = agent_key(record.id);
        match encode_agent(record) {
            Ok(row) => self.submit(SMALL_BYTES + row.len(), WAITING_MAX, move |group| {
                group.promote(&agent, &row)
            }),
            Err(error) => refused(error),
        }
    }

    /// Deletes a staged agent with its keys and messages, unless another attempt has begun.
    ///
    /// # Errors
    /// It is still staged, and a part of it may be deleted.
    pub async fn discard(&self, agent: AgentId, attempt: u64) -> Result<(), LedgerError> {
        let agent = agent_key(agent);
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            let progress = group.progress(&agent)?;
            if progress.attempt == attempt && group.is_staged(&agent)? {
                group.begin_clearing(&agent, attempt, &progress.letters)?;
            }
            Ok(())
        })
        .await?;
        self.clear(agent, attempt).await?;
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            if group.is_clearing(&agent, attempt)? {
                group.unstage(&agent)?;
            }
            Ok(())
        })
        .await
    }

    /// Deletes the keys and messages of a staged agent, for as long as this attempt has no new ones.
    async fn clear(&self, agent: IdKey, attempt: u64) -> Result<(), LedgerError> {
        let part = move |group: &mut Group<'_>| {
            Ok(!group.is_clearing(&agent, attempt)?
                || group.delete_part(&agent, Remains::Deleted)?)
        };
        while !self.submit(PART_BYTES, WAITING_MAX, part).await? {}
        Ok(())
    }

    /// The agents that move into this ledger or out of it.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn staged(&self) -> Result<Vec<StagedAgent>, LedgerError> {
        self.read(|reader| {
            let names = (
                Bound::Included(STAGED.to_owned()),
                Bound::Excluded(format!("{STAGED}~")),
            );
            // Both kinds of rows at one moment.
            let meta = reader.select(|tables| tables.meta.clone())?;
            let rows = meta.excerpt(names, Order::Ascending, usize::MAX);
            let mut staged = Vec::new();
            for row in rows.rows()? {
                let (name, row) = row?;
                let (since_ms, row) = split_stamp("meta", row.value())?;
                let id = name.strip_prefix(STAGED).and_then(|id| id.parse().ok());
                let record = (!row.is_empty()).then(|| decode_agent(row)).transpose()?;
                let Some(id) = id.map(AgentId::from_uuid) else {
                    continue;
                };
                let progress = meta.get(&progress_name(&agent_key(id)))?;
                let progress = progress.map(|row| decode::<Progress>("meta", row.value()));
                let progress = progress.transpose()?;
                // Caxton 0.1 has moved agents only out of the ledgers of nodes.
                let is_leaving = (progress.as_ref()).map_or(self.partition().is_none(), |known| {
                    known.phase == Phase::Leaving
                });
                staged.push(StagedAgent {
                    id,
                    since_ms,
                    attempt: progress.map_or(UNNUMBERED, |known| known.attempt),
                    is_leaving: is_leaving && record.is_some(),
                    record,
                });
            }
            Ok(staged)
        })
    }

    /// Finishes the removals that a crash or the loss of a partition's leader has interrupted: the messages of agents without a
    /// record become dead letters, and their keys are deleted. Returns the number of these agents.
    ///
    /// # Errors
    /// The ledger has failed.
    pub async fn finish_removals(&self, at_ms: u64) -> Result<usize, LedgerError> {
        let orphans = self.submit(SMALL_BYTES, WAITING_MAX, |group| group.orphans());
        let orphans = orphans.await?;
        for orphan in &orphans {
            self.remove_in_parts(agent_of(orphan), Remains::DeadLettered { at_ms })
                .await?;
        }
        Ok(orphans.len())
    }

    /// Removes the record of an agent, and then its keys and messages. Returns the sequence of the first change.
    pub(super) fn remove_in_parts(
        &self,
        agent: AgentId,
        remains: Remains,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let (agent, ledger) = (agent_key(agent), self.clone());
        let removed = self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            let erasure = group.erasure_row(&agent, None)?;
            group.put_erasure(erasure)?;
            if let Some(record) = group.record_of(&agent)? {
                group.mark_removed(&record.address)?;
            }
            group.put_agent_row(&agent, None)?;
            group.removed_now.push(agent);
            let is_done = group.delete_part(&agent, remains)?;
            Ok((group.take_sequence(), is_done))
        });
        Box::pin(async move {
            let (sequence, mut is_done) = removed.await?;
            while !is_done {
                // The agent is removed. After a failure the next leader or the next start deletes the rest.
                is_done = ledger.delete_part(agent, remains).await.unwrap_or(true);
            }
            Ok(sequence)
        })
    }

    fn delete_part(
        &self,
        agent: IdKey,
        remains: Remains,
    ) -> BoxFuture<'static, Result<bool, LedgerError>> {
        self.submit(PART_BYTES, WAITING_MAX, move |group| {
            group.delete_part(&agent, remains)
        })
    }
}

impl Group<'_> {
    pub(super) fn is_staged(&self, agent: &IdKey) -> Applied<bool> {
        Ok(self.meta.get(&staged_name(agent))?.is_some())
    }

    fn require_staged(&self, agent: &IdKey) -> Applied<()> {
        if self.is_staged(agent)? {
            return Ok(());
        }
        Err(conflict(NOT_STAGED).into())
    }

    fn progress(&self, agent: &IdKey) -> Applied<Progress> {
        Ok(self.meta_row(&progress_name(agent))?.unwrap_or_default())
    }

    fn put_progress(&mut self, agent: &IdKey, progress: &Progress) -> Applied<()> {
        self.put_meta(&progress_name(agent), &encode(progress)?)
    }

    fn set_phase(&mut self, agent: &IdKey, attempt: u64, phase: Phase) -> Applied<()> {
        let letters = Vec::new();
        self.put_progress(
            agent,
            &Progress {
                attempt,
                phase,
                letters,
            },
        )
    }

    fn is_clearing(&self, agent: &IdKey, attempt: u64) -> Applied<bool> {
        let progress = self.progress(agent)?;
        Ok((progress.attempt, progress.phase) == (attempt, Phase::Clearing))
    }

    /// Deletes the record of a staged agent, so that it cannot be promoted while it is incomplete, and its dead letters.
    fn begin_clearing(&mut self, agent: &IdKey, attempt: u64, letters: &[IdKey]) -> Applied<()> {
        for id in letters {
            if let Ok(Some(MessageRow::Dead { at_ms, .. })) = self.message(id) {
                self.remove_letter(&dead_key(at_ms, id))?;
                self.forget_moved(id)?;
            }
        }
        self.put_meta(&staged_name(agent), &stamped(self.now_ms, &[]))?;
        self.set_phase(agent, attempt, Phase::Clearing)
    }

    /// Deletes the id of a message that another ledger has. No queue has it, so its request would never expire.
    fn forget_moved(&mut self, id: &IdKey) -> Applied<()> {
        self.messages.remove(id)?;
        self.remove_request(id)
    }

    fn stage(&mut self, agent: &IdKey, attempt: u64) -> Applied<()> {
        let row = self.agents.get(agent)?.ok_or(LedgerError::AgentRemoved)?;
        let (_, record) = split_stamp("agents", row.value())?;
        self.put_meta(&staged_name(agent), &stamped(self.now_ms, record))?;
        self.put_agent_row(agent, None)?;
        self.removed_now.push(*agent);
        self.set_phase(agent, attempt, Phase::Leaving)
    }

    fn unstage(&mut self, agent: &IdKey) -> Applied<()> {
        self.changed |= self.meta.remove(&staged_name(agent))?.is_some();
        self.meta.remove(&progress_name(agent))?;
        Ok(())
    }

    fn promote(&mut self, agent: &IdKey, record: &[u8]) -> Applied<u64> {
        self.require_staged(agent)?;
        self.unstage(agent)?;
        self.removed_now.retain(|removed| removed != agent);
        self.returned_now.push(*agent);
        let sequence = self.take_sequence();
        self.put_agent_row(agent, Some(&stamped(sequence, record)))?;
        Ok(sequence)
    }

    /// Deletes some of the messages, keys and entities of an agent without a record. Returns whether none are left.
    fn delete_part(&mut self, agent: &IdKey, remains: Remains) -> Applied<bool> {
        if self.agents.get(agent)?.is_some() {
            return Ok(true);
        }
        // On a full disk the dead letters of one part must fit into the log.
        let mut room =
            (self.reserve).map_or(PART_BYTES, |bytes| bytes.clamp(PART_BYTES_MIN, PART_BYTES));
        Ok(self.delete_rows(agent, u64::MAX, remains, &mut room)?
            && self.delete_entities(agent, remains, &mut room)?)
    }

    /// Deletes the keys of an agent or entity, and its messages up to `last`, until their bytes have used up `room`. Returns whether none
    /// are left.
    pub(super) fn delete_rows(
        &mut self,
        agent: &IdKey,
        last: u64,
        remains: Remains,
        room: &mut usize,
    ) -> Applied<bool> {
        let (mut waiting, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
        for row in self
            .pending
            .range(pending_key(agent, 0)..=pending_key(agent, last))?
        {
            let (key, body) = row?;
            let envelope: Envelope = decode("pending", body.value())?;
            let attempts = match self.message(&message_key(envelope.id))? {
                Some(MessageRow::Pending { attempts, .. }) => attempts,
                Some(_) | None => 0,
            };
            waiting.push((key, message_key(envelope.id), attempts));
            bytes += ROW_BYTES + body.value().len();
            if bytes >= *room {
                break;
            }
        }
        for row in self.kv.range(keys_of(agent))? {
            if bytes >= *room {
                break;
            }
            keys.push(row?.0);
            bytes += ROW_BYTES;
        }
        self.changed |= bytes > 0;
        for (key, id, attempts) in waiting {
            if let Remains::DeadLettered { at_ms } = remains {
                self.dead_letter_removed(&key, at_ms, attempts)?;
            } else {
                self.remove_pending(&key)?;
                self.forget_moved(&id)?;
            }
        }
        for key in keys {
            self.put_key(&key, None)?;
        }
        *room = room.saturating_sub(bytes);
        let is_done = *room > 0;
        // INVARIANT: last, because an agent with keys is found by it.
        if is_done {
            self.changed |= self.usage.remove(agent)?.is_some();
        }
        Ok(is_done)
    }

    /// Returns `false` if rows of an earlier attempt must still be deleted.
    fn import(&mut self, agent: &IdKey, attempt: u64, part: &AgentPart) -> Applied<bool> {
        self.refuse_on_full_disk()?;
        if self.agents.get(agent)?.is_some() || is_outbox_key(agent) {
            return Err(conflict(EXISTS).into());
        }
        let mut progress = self.progress(agent)?;
        let is_same = progress.attempt == attempt && progress.phase != Phase::Leaving;
        if matches!(part, AgentPart::Begin) {
            if attempt == UNNUMBERED || attempt > progress.attempt {
                self.begin_clearing(agent, attempt, &progress.letters)?;
                if attempt == UNNUMBERED {
                    self.begin_restore(agent)?;
                }
            } else if !is_same {
                return Err(conflict(OTHER_ATTEMPT).into());
            }
            // Nearly always there are none.
            return Ok(self.usage.get(agent)?.is_none()
                && !self.has_pending(agent)?
                && self.entity_totals(agent_of(agent))?.count == 0);
        }
        self.require_staged(agent)?;
        if !is_same {
            return Err(conflict(OTHER_ATTEMPT).into());
        }
        let letters_before = progress.letters.len();
        self.import_part(agent, part, &mut progress.letters)?;
        if attempt == UNNUMBERED
            && let Some(record) = part.to_record()
        {
            self.end_restore(agent, &record.address)?;
        }
        if progress.phase == Phase::Clearing || progress.letters.len() > letters_before {
            progress.phase = Phase::Arriving;
            self.put_progress(agent, &progress)?;
        }
        Ok(true)
    }
}
