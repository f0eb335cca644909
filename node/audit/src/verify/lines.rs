//! Checks the lines of a folder against the signed roots.
//!
//! Each line is hashed into the tree, whose root must match at each checkpoint. The first line whose hash
//! differs from the stored one is compared together with those that follow: if the next root matches, the
//! stored tree is wrong; if not, the way in which lines and stored hashes match again shows what was changed.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

use caxton_files::encryption::damaged_at;

use super::{
    Point,
    report::{Finding, Report, What},
    runs::Runs,
};
use crate::{
    base::Base,
    merkle::{Frontier, HASH_BYTES, Hash, leaf_hash, stored_count, stored_index},
    segment::{DamagedArchive, Line, SegmentError, as_u64, file_name},
    walk::{Walk, WalkError},
};

/// Lines that are compared to find where lines and stored hashes match again.
const WINDOW: usize = 64;
/// Matching lines that are needed to accept that place.
const AGREE: usize = 8;

/// A line as it was met, whatever it is.
struct Met {
    leaf: Hash,
    line: Option<Line>,
}

pub(crate) struct Lines<'a> {
    folder: &'a Path,
    tree: Option<BufReader<File>>,
    /// Whether the stored tree was as the lines make it, so far.
    tree_agrees: bool,
    points: &'a [Point],
    growing: bool,
    report: &'a mut Report,
    frontier: Frontier,
    runs: Runs,
    ahead: VecDeque<Met>,
    /// The likely cause of the first difference. It is reported when the next root is wrong.
    suspicion: Option<Finding>,
}

impl<'a> Lines<'a> {
    pub(crate) fn open(
        folder: &'a Path,
        tree: Option<File>,
        points: &'a [Point],
        growing: bool,
        report: &'a mut Report,
    ) -> Self {
        let tree = tree.map(BufReader::new);
        Self {
            folder,
            tree,
            tree_agrees: true,
            points,
            growing,
            report,
            frontier: Frontier::default(),
            runs: Runs::default(),
            ahead: VecDeque::new(),
            suspicion: None,
        }
    }

    /// Reads all lines, unless those before a checkpoint are not those that were signed.
    pub(crate) fn run(mut self, base: &Base) -> io::Result<()> {
        let mut walk = match Walk::open(self.folder, base.first) {
            Ok(walk) if walk.position() == base.first => walk,
            Ok(_) => {
                return self.stop(
                    WalkError::Gap {
                        sequence: base.first,
                    },
                    base.first,
                );
            }
            Err(error) => return self.stop(error, base.first),
        };
        (self.frontier, self.runs) = (base.frontier(), Runs::after(base, self.report));
        if let Some(tree) = &mut self.tree {
            tree.seek(SeekFrom::Start(
                stored_count(base.first) * as_u64(HASH_BYTES),
            ))?;
        }
        let mut stopped = None;
        let mut wrong = None;
        for point in self.points {
            while self.frontier.size() < point.size {
                let met = self.met(&mut walk, &mut stopped);
                let Some(met) = met else {
                    return self.ended(stopped, point, wrong);
                };
                self.take(&met, &mut walk, &mut stopped);
            }
            if self.frontier.root() != point.root {
                if let Some(finding) = self
                    .suspicion
                    .take()
                    .filter(|finding| finding.what != What::Tree)
                {
                    self.report.push(finding);
                    return Ok(());
                }
                wrong = wrong.or(Some(point));
                continue;
            }
            if let Some(other) = wrong.take() {
                let detail = "a later checkpoint contradicts the checkpoint of this size";
                self.report.add(What::Forked, Some(other.size), detail);
            }
            self.report.lines = point.size;
            self.report.root = Some(point.root);
        }
        if let Some(point) = wrong {
            let finding = self.altered(point);
            self.report.push(finding);
            return Ok(());
        }
        self.runs
            .end(self.growing.then_some(self.frontier.size()), self.report);
        if let Some(error) = stopped.filter(|_| !self.growing) {
            let size = self.frontier.size();
            return self.stop(error, size);
        }
        self.rest(&mut walk)
    }

    fn met(&mut self, walk: &mut Walk, stopped: &mut Option<WalkError>) -> Option<Met> {
        if let Some(met) = self.ahead.pop_front() {
            return Some(met);
        }
        if stopped.is_some() {
            return None;
        }
        match walk.next_bytes() {
            Ok(bytes) => bytes.map(|bytes| {
                let line = Line::parse(&bytes).ok();
                let leaf = line.as_ref().map_or_else(|| leaf_hash(&bytes), Line::leaf);
                Met { leaf, line }
            }),
            Err(error) => {
                *stopped = Some(error);
                None
            }
        }
    }

    fn take(&mut self, met: &Met, walk: &mut Walk, stopped: &mut Option<WalkError>) {
        let sequence = self.frontier.size();
        if self.tree_agrees
            && self.suspicion.is_none()
            && self.stored_leaf(sequence) != Some(met.leaf)
        {
            while self.ahead.len() < WINDOW {
                // New lines are appended to those already read ahead.
                let held = std::mem::take(&mut self.ahead);
                let more = self.met(walk, stopped);
                self.ahead = held;
                let Some(more) = more else { break };
                self.ahead.push_back(more);
            }
            self.suspicion = Some(self.suspect(sequence, met.leaf));
        }
        match &met.line {
            Some(line) => self.runs.line(sequence, line, self.report),
            None => {
                self.suspicion = self.suspicion.take().or_else(|| {
                    Some(self.finding(What::Edited, sequence, "neither an event nor a tombstone"))
                })
            }
        }
        let mut nodes = Vec::new();
        self.frontier.push(met.leaf, |node| nodes.push(node));
        for node in nodes {
            self.compare(sequence, node);
        }
    }

    /// Reads the tree beside the lines, node for node.
    fn compare(&mut self, sequence: u64, node: Hash) {
        let mut there = [0; HASH_BYTES];
        let read = self.tree.as_mut().map(|tree| tree.read_exact(&mut there));
        if self.tree_agrees && (!matches!(read, Some(Ok(()))) || there != node.0) {
            self.tree_agrees = false;
            if self.suspicion.is_none() {
                self.suspicion = Some(self.finding(
                    What::Tree,
                    sequence,
                    "the stored tree does not match the lines",
                ));
            }
        }
    }

    /// The stored hash of a line, without losing the place in the tree.
    fn stored_leaf(&mut self, sequence: u64) -> Option<Hash> {
        let tree = self.tree.as_mut()?;
        let here = tree.stream_position().ok()?;
        let at = stored_index(0, sequence).checked_mul(as_u64(HASH_BYTES))?;
        let ahead = i64::try_from(at)
            .ok()?
            .checked_sub(i64::try_from(here).ok()?)?;
        let mut node = [0; HASH_BYTES];
        tree.seek_relative(ahead).ok()?;
        let read = tree.read_exact(&mut node);
        tree.seek(SeekFrom::Start(here)).ok()?;
        read.ok().map(|()| Hash(node))
    }

    /// What was changed, if the lines are wrong: `found` lines replace `lost` stored ones.
    fn suspect(&mut self, sequence: u64, leaf: Hash) -> Finding {
        let found: Vec<Hash> = std::iter::once(leaf)
            .chain(self.ahead.iter().map(|met| met.leaf))
            .collect();
        let size = self.points.last().map_or(0, |point| point.size);
        let until = size.min(sequence.saturating_add(as_u64(WINDOW)));
        let stored: Vec<Hash> = (sequence..until)
            .map_while(|at| self.stored_leaf(at))
            .collect();
        if stored.is_empty() {
            return self.finding(
                What::Tree,
                sequence,
                "the stored tree does not match the lines",
            );
        }
        let (more_found, more_stored) = (found.len() > WINDOW, until < size);
        // Lines that only changed places agree with the stored ones between them, so that is looked for first.
        let moved =
            (2..=found.len().min(stored.len())).find(|count| same_lines(&found, &stored, *count));
        if let Some(count) = moved {
            let detail = format!("`{count}` lines are in a different order");
            return self.finding(What::Reordered, sequence, &detail);
        }
        for total in 1..WINDOW {
            for came in 0..=total {
                let lost = total - came;
                let (Some(ours), Some(theirs)) = (found.get(came..), stored.get(lost..)) else {
                    continue;
                };
                let same = ours.iter().zip(theirs).take_while(|(a, b)| a == b).count();
                let ended =
                    same == ours.len() && same == theirs.len() && !more_found && !more_stored;
                if same >= AGREE || ended {
                    let (what, detail) = name(came, lost);
                    return self.finding(what, sequence, &detail);
                }
            }
        }
        self.finding(
            What::Altered,
            sequence,
            "from here on, lines do not match what was signed",
        )
    }

    fn finding(&self, what: What, sequence: u64, detail: &str) -> Finding {
        let segment = Walk::segment_of(self.folder, sequence).map(file_name);
        Finding {
            what,
            sequence: Some(sequence),
            segment,
            detail: detail.to_owned(),
        }
    }

    fn altered(&self, point: &Point) -> Finding {
        let from = self.report.lines;
        let detail = format!(
            "lines `{from}` to `{}` do not match what was signed, and the stored tree was altered with them",
            point.size
        );
        self.finding(What::Altered, from, &detail)
    }

    /// The lines end before a checkpoint does.
    fn ended(
        mut self,
        stopped: Option<WalkError>,
        point: &Point,
        wrong: Option<&Point>,
    ) -> io::Result<()> {
        if let Some(wrong) = wrong {
            let finding = self.altered(wrong);
            self.report.push(finding);
        }
        let size = self.frontier.size();
        // A tree that was truncated with the lines is not the cause.
        if let Some(finding) = self
            .suspicion
            .take()
            .filter(|finding| finding.what != What::Tree)
        {
            self.report.push(finding);
            return Ok(());
        }
        match stopped {
            None
            | Some(WalkError::Segment {
                source: SegmentError::Torn,
                ..
            }) => {
                let detail = format!(
                    "`{}` of `{}` lines are missing",
                    point.size - size,
                    point.size
                );
                let finding = self.finding(What::Truncated, size, &detail);
                self.report.push(finding);
                Ok(())
            }
            Some(error) => self.stop(error, size),
        }
    }

    /// Reading stopped at a malformed line.
    fn stop(self, error: WalkError, size: u64) -> io::Result<()> {
        let signed = self.points.last().is_some_and(|point| size < point.size);
        let (what, sequence, detail) = match error {
            WalkError::Segment {
                source: SegmentError::Read(source),
                sequence,
                ..
            } if damaged_at(&source).is_some()
                || source
                    .get_ref()
                    .is_some_and(|cause| cause.is::<DamagedArchive>()) =>
            {
                (What::Edited, sequence, source.to_string())
            }
            WalkError::Folder(source)
            | WalkError::Segment {
                source: SegmentError::Read(source),
                ..
            } => return Err(source),
            WalkError::Gap { sequence } => {
                (What::Deleted, sequence, "a segment is missing".to_owned())
            }
            WalkError::Segment {
                source: source @ SegmentError::Header { .. },
                first,
                ..
            } => (What::Header, first, source.to_string()),
            WalkError::Segment {
                sequence, source, ..
            } => {
                let what = if signed { What::Edited } else { What::Unsigned };
                (what, sequence, source.to_string())
            }
        };
        let finding = self.finding(what, sequence, &detail);
        self.report.push(finding);
        Ok(())
    }

    /// Handles the lines after the last checkpoint.
    fn rest(mut self, walk: &mut Walk) -> io::Result<()> {
        let size = self.frontier.size();
        let mut stopped = None;
        if !self.growing {
            let mut lines = as_u64(self.ahead.len());
            self.ahead.clear();
            while self.met(walk, &mut stopped).is_some() {
                lines += 1;
            }
            if lines > 0 {
                let detail = format!("`{lines}` lines follow the last checkpoint");
                let finding = self.finding(What::Unsigned, size, &detail);
                self.report.push(finding);
            }
        }
        if let Some(error) = stopped {
            return self.stop(error, size);
        }
        if let Some(finding) = self.suspicion.take() {
            // The roots are right, so the lines are.
            let detail = "the stored tree does not match the lines".to_owned();
            self.report.push(Finding {
                what: What::Tree,
                detail,
                ..finding
            });
        } else if self.tree.as_ref().is_some_and(|tree| {
            !self.growing && tree_length(tree) != stored_count(size) * as_u64(HASH_BYTES)
        }) {
            let finding = self.finding(
                What::Tree,
                size,
                "the stored tree is longer than the lines allow",
            );
            self.report.push(finding);
        }
        Ok(())
    }
}

fn tree_length(tree: &BufReader<File>) -> u64 {
    tree.get_ref().metadata().map_or(0, |found| found.len())
}

/// Whether the first lines are the stored ones in some order.
fn same_lines(found: &[Hash], stored: &[Hash], count: usize) -> bool {
    let sorted = |hashes: &[Hash]| {
        let mut some: Vec<Hash> = hashes.iter().take(count).copied().collect();
        some.sort_unstable();
        some
    };
    sorted(found) == sorted(stored)
}

/// The word for `came` lines in the place of `lost`.
fn name(came: usize, lost: usize) -> (What, String) {
    match (came, lost) {
        (0, lost) => (What::Deleted, format!("`{lost}` lines were deleted")),
        (came, 0) => (What::Inserted, format!("`{came}` lines were inserted")),
        (came, lost) => (
            What::Edited,
            format!("`{came}` lines replace `{lost}` original lines"),
        ),
    }
}
