//! The offline verifier: whether a folder, or an export, is what its log signed and what others saw of it.
//!
//! It needs the files and the log's public key; an older checkpoint and witnesses' keys detect more. It
//! trusts only what a signature covers. The lines are read once, in limited memory. To report *what* was
//! changed it uses the stored tree, which proves nothing but often still shows the original.
//!
//! Two things cannot be detected from the folder alone: a rollback to an older checkpoint, without a newer
//! one kept elsewhere; and a log rewritten with its own key, without a witness or an older checkpoint that
//! contradicts it.

mod export;
mod lines;
mod report;
mod runs;

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

pub use export::{VerifyExportError, verify_export};
pub use report::{Finding, Integrity, Report, What};

use crate::{
    base::Base,
    checkpoint::{CheckpointError, SignedCheckpoint},
    cosigned::COSIGNED_BYTES_MAX,
    key::VerifierKey,
    log::{CHECKPOINTS, CHECKPOINTS_BYTES_MAX, COSIGNED, TREE, records},
    merkle::Hash,
};
use lines::Lines;

/// The keys and checkpoints that a log is verified against.
#[derive(Clone, Debug)]
pub struct Terms<'a> {
    /// The log's public key; its name is the log's.
    pub key: &'a VerifierKey,
    /// A checkpoint kept from earlier, as a note.
    pub older: Option<&'a [u8]>,
    /// The keys of witnesses.
    pub witnesses: &'a [VerifierKey],
    /// The number of witnesses that must have cosigned.
    pub witnesses_needed: usize,
    /// A process is appending to the log, so lines after the last checkpoint are ignored.
    pub growing: bool,
}

impl<'a> Terms<'a> {
    /// Terms with only the log's key.
    #[must_use]
    pub fn new(key: &'a VerifierKey) -> Self {
        Self {
            key,
            older: None,
            witnesses: &[],
            witnesses_needed: 0,
            growing: false,
        }
    }
}

/// A size and the root that was signed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    pub(crate) size: u64,
    pub(crate) root: Hash,
}

impl From<&SignedCheckpoint> for Point {
    fn from(signed: &SignedCheckpoint) -> Self {
        Self {
            size: signed.checkpoint().size,
            root: signed.checkpoint().root,
        }
    }
}

/// Verifies a whole log.
///
/// # Errors
/// When the folder or one of its files cannot be read at all, which proves nothing about the log.
pub fn verify(folder: &Path, terms: &Terms<'_>) -> io::Result<Report> {
    let mut report = Report::default();
    // First, or a log that grows could show a cosigned checkpoint newer than its own.
    let cosigned = read(&folder.join(COSIGNED), COSIGNED_BYTES_MAX)?;
    let checkpoints = read(&folder.join(CHECKPOINTS), 2 * CHECKPOINTS_BYTES_MAX)?;
    let mut points = signed_points(&checkpoints, terms, &mut report);
    let newest = points.iter().map(|point| point.size).max();
    if newest.is_none() {
        report.add(
            What::Checkpoint,
            None,
            "no checkpoint is signed by this log's key",
        );
        return Ok(report);
    }
    let base = match Base::read(folder) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            report.add(What::Deleted, None, &error.to_string());
            return Ok(report);
        }
        base => base?,
    };
    let mut kept = cosigned_notes(&cosigned, terms, &mut report);
    kept.retain(|note| note.checkpoint().size >= base.first);
    let older = terms.older;
    kept.extend(older.and_then(|note| open(note, terms, "the older checkpoint", &mut report)));
    refuse_expired(kept.iter().map(Point::from), &base, &mut report);
    let beyond = kept.iter().map(|note| note.checkpoint().size).max();
    if beyond > newest {
        let detail = format!(
            "an older checkpoint covers `{}` lines, the log's last one `{}`",
            beyond.unwrap_or(0),
            newest.unwrap_or(0)
        );
        report.add(What::RolledBack, newest, &detail);
    }
    points.extend(kept.iter().map(Point::from));
    count_witnesses(terms, &kept, &mut report);
    points.sort_unstable();
    points.dedup();
    for pair in points.windows(2) {
        if let [a, b] = pair
            && a.size == b.size
        {
            report.add(
                What::Forked,
                Some(a.size),
                "two checkpoints of the same size have different roots",
            );
        }
    }
    points.retain(|point| point.size >= base.first && Some(point.size) <= newest);
    if points.is_empty() {
        report.add(
            What::Deleted,
            newest,
            "the log begins after its last checkpoint",
        );
        return Ok(report);
    }
    if report
        .findings
        .iter()
        .all(|finding| finding.what != What::Forked)
    {
        Lines::open(
            folder,
            File::open(folder.join(TREE)).ok(),
            &points,
            terms.growing,
            &mut report,
        )
        .run(&base)?;
    }
    Ok(report)
}

/// Reports a kept checkpoint that covers only deleted lines.
///
/// SECURITY: it cannot be compared, and the holder of the key could delete the lines in which two histories differ.
fn refuse_expired(mut kept: impl Iterator<Item = Point>, base: &Base, report: &mut Report) {
    if let Some(point) = kept.find(|point| point.size < base.first) {
        let detail = format!(
            "the older checkpoint ends before line `{}`, up to which the log was deleted: use a later one",
            base.first
        );
        report.add(What::Expired, Some(point.size), &detail);
    }
}

/// The checkpoints of a file; malformed ones are reported.
fn signed_points(bytes: &[u8], terms: &Terms<'_>, report: &mut Report) -> Vec<Point> {
    let (notes, partial) = records::split(bytes);
    let mut points = Vec::new();
    let mut size = 0;
    for (number, note) in notes.iter().enumerate() {
        match SignedCheckpoint::open(note, terms.key) {
            Ok(signed) => {
                let point = Point::from(&signed);
                if point.size < size {
                    report.add(
                        What::Checkpoint,
                        Some(point.size),
                        "checkpoints are out of order",
                    );
                }
                size = point.size;
                points.push(point);
            }
            Err(error) => report.add(
                what_of(error),
                Some(size),
                &format!("checkpoint {number} of the file: {error}"),
            ),
        }
    }
    if !partial.is_empty() && !terms.growing {
        report.add(
            What::Checkpoint,
            Some(size),
            "the checkpoint file ends with an incomplete checkpoint",
        );
    }
    points
}

fn what_of(error: CheckpointError) -> What {
    match error {
        CheckpointError::NotSigned | CheckpointError::OtherOrigin => What::OtherKey,
        CheckpointError::Note(_) | CheckpointError::Malformed | CheckpointError::BadSignature => {
            What::Checkpoint
        }
    }
}

fn open(
    note: &[u8],
    terms: &Terms<'_>,
    which: &str,
    report: &mut Report,
) -> Option<SignedCheckpoint> {
    let opened = SignedCheckpoint::open(note, terms.key);
    if let Err(error) = &opened {
        report.add(what_of(*error), None, &format!("{which}: {error}"));
    }
    opened.ok()
}

/// The checkpoints that witnesses cosigned; malformed ones are reported.
fn cosigned_notes(bytes: &[u8], terms: &Terms<'_>, report: &mut Report) -> Vec<SignedCheckpoint> {
    let (notes, partial) = records::split(bytes);
    if !partial.is_empty() {
        let detail = "the file of cosigned checkpoints ends with an incomplete one";
        report.add(What::Checkpoint, None, detail);
    }
    let notes = notes.into_iter();
    notes
        .filter_map(|note| open(note, terms, "a cosigned checkpoint", report))
        .collect()
}

/// The size up to which enough witnesses (at least one) have seen the log, by the newest checkpoint that each
/// of them cosigned.
fn count_witnesses(terms: &Terms<'_>, notes: &[SignedCheckpoint], report: &mut Report) {
    // One key under two names is one witness.
    let mut counted: Vec<&[u8; 32]> = Vec::new();
    let mut sizes = Vec::new();
    for witness in terms.witnesses {
        if counted.contains(&witness.as_bytes()) {
            continue;
        }
        counted.push(witness.as_bytes());
        let cosigned = notes
            .iter()
            .filter(|note| note.cosigned_by(witness).is_some());
        let name = witness.name().to_owned();
        match cosigned.map(|note| note.checkpoint().size).max() {
            Some(size) => {
                sizes.push(size);
                report.cosigned_by.push(name);
            }
            None => report.not_cosigned_by.push(name),
        }
    }
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    let needed = terms.witnesses_needed;
    report.cosigned_size = sizes.get(needed.max(1) - 1).copied();
    if sizes.len() < needed {
        let detail = format!(
            "`{}` of `{needed}` witnesses cosigned; missing: {}",
            sizes.len(),
            report.not_cosigned_by.join(", ")
        );
        report.add(What::Witnesses, None, &detail);
    }
}

/// Reads a file up to `bound` bytes; empty when there is no file.
fn read(path: &Path, bound: u64) -> io::Result<Vec<u8>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    BufReader::new(file).take(bound).read_to_end(&mut bytes)?;
    Ok(bytes)
}
