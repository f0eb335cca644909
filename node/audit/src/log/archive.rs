//! Closed segments: they are compressed, and know when their lines are due.
//!
//! The times are in the comment of the gzip header, so that a run of retention reads only the segments that have
//! something to erase. They are hints: nothing is erased or deleted before its own line was read.

use std::{
    borrow::Cow,
    io::{self, BufReader, BufWriter, Write as _},
};

use caxton_files::{Access, DataFile};
use flate2::{Compression, GzBuilder, bufread::GzDecoder};

use super::{ExpireError, Upkeep};
use crate::{
    event::{CATEGORIES, Category, EventType, Timestamp},
    segment::{Line, Lines, archive_name, file_name, header, open_file},
};

/// Bytes that are written or compressed at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The oldest and the newest time, in milliseconds, of the lines of a segment that have text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    /// By category, of the lines that are erased at their age.
    oldest: ByCategory,
    /// By category, of all.
    newest: ByCategory,
}

/// A time in milliseconds for each category.
pub(super) type ByCategory = [i64; CATEGORIES];

/// The start of an event's line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    pub(crate) at_ms: i64,
    pub(super) category: Category,
    pub(super) is_erased: bool,
}

/// The time and the type of an event. Both are at the start of its line, and parsing all of it costs ten times as much.
pub(crate) fn stamp(line: &[u8]) -> Option<Stamp> {
    let mut fields = line
        .strip_prefix(br#"{"timestamp":""#)?
        .split(|byte| *byte == b'"');
    let time = std::str::from_utf8(fields.next()?).ok()?;
    let kind = std::str::from_utf8(fields.nth(3)?).ok()?;
    // A later version may have more types.
    let kind = kind.parse::<EventType>().ok();
    Some(Stamp {
        at_ms: Timestamp::try_from(Cow::Borrowed(time)).ok()?.as_millis(),
        category: kind.map_or(Category::Administration, EventType::category),
        is_erased: kind.is_none_or(EventType::is_erased),
    })
}

impl Times {
    pub(super) const NONE: Self = Self {
        oldest: [i64::MAX; CATEGORIES],
        newest: [i64::MIN; CATEGORIES],
    };

    pub(super) fn add(&mut self, sequence: u64, line: &Line) -> Result<(), ExpireError> {
        let Line::Text(bytes) = line else {
            return Ok(());
        };
        let stamp = stamp(bytes).ok_or(ExpireError::Line { sequence })?;
        let place = stamp.category as usize;
        if let Some(oldest) = self.oldest.get_mut(place).filter(|_| stamp.is_erased) {
            *oldest = stamp.at_ms.min(*oldest);
        }
        if let Some(newest) = self.newest.get_mut(place) {
            *newest = stamp.at_ms.max(*newest);
        }
        Ok(())
    }

    /// Whether some text is due, if that is so up to these times.
    pub(super) fn is_any_due(self, due_ms: ByCategory) -> bool {
        self.oldest
            .iter()
            .zip(due_ms)
            .any(|(oldest, due)| *oldest <= due)
    }

    /// Whether all of it is.
    pub(super) fn is_all_due(self, due_ms: ByCategory) -> bool {
        self.newest
            .iter()
            .zip(due_ms)
            .all(|(newest, due)| *newest <= due)
    }

    fn comment(self) -> String {
        let times = self.oldest.iter().chain(&self.newest).map(i64::to_string);
        times.collect::<Vec<_>>().join(" ")
    }

    /// `None` also for the four times of version 0.2, so that such a segment is written again.
    fn parse(comment: &[u8]) -> Option<Self> {
        let times = std::str::from_utf8(comment).ok()?.split(' ');
        let times: Vec<i64> = times.map(|time| time.parse().ok()).collect::<Option<_>>()?;
        let (oldest, newest) = times.split_first_chunk()?;
        Some(Self {
            oldest: *oldest,
            newest: newest.try_into().ok()?,
        })
    }
}

impl Upkeep {
    /// Passes each line of a closed segment to `look`.
    pub(super) fn each_line(
        &mut self,
        first: u64,
        mut look: impl FnMut(u64, Line) -> Result<(), ExpireError>,
    ) -> Result<(), ExpireError> {
        let broken = |sequence| ExpireError::Line { sequence };
        let source = open_file(&self.folder, first)?;
        let mut lines = Lines::open(source, first).map_err(|_not_a_segment| broken(first))?;
        for sequence in first.. {
            if self.is_stopped() {
                return Err(ExpireError::Stopped);
            }
            match lines.next_line().map_err(|_not_a_line| broken(sequence))? {
                Some(line) => look(sequence, line)?,
                None => break,
            }
            self.lines_read += 1;
        }
        Ok(())
    }

    /// The times of a closed segment, which is compressed first if it is not yet.
    pub(super) fn times(&mut self, first: u64) -> Result<Times, ExpireError> {
        if let Some(known) = self.times.get(&first) {
            return Ok(*known);
        }
        let stored = match DataFile::open(&self.folder.join(archive_name(first)), Access::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => {
                let archive = GzDecoder::new(BufReader::with_capacity(512, file?));
                archive
                    .header()
                    .and_then(|header| Times::parse(header.comment()?))
            }
        };
        // After a crash the plain file can remain beside the archive. It is removed only by the code that has read it.
        match stored.filter(|_| !self.folder.join(file_name(first)).exists()) {
            Some(times) => Ok(*self.times.entry(first).or_insert(times)),
            None => self.rewrite(first, |_, line| line),
        }
    }

    /// Replaces a closed segment by an archive of its lines as `change` returns them.
    pub(super) fn rewrite(
        &mut self,
        first: u64,
        change: impl Fn(u64, Line) -> Line,
    ) -> Result<Times, ExpireError> {
        let mut times = Times::NONE;
        self.each_line(first, |sequence, line| {
            times.add(sequence, &change(sequence, line))
        })?;
        let fresh = self.folder.join(format!("{}.new", archive_name(first)));
        let written = self.write_archive(first, times, change, &fresh);
        if written.is_err() {
            // The disk may be full.
            let _left_behind = self.disk.remove(&fresh);
        }
        written?;
        self.times.remove(&first);
        self.disk
            .rename(&fresh, &self.folder.join(archive_name(first)))?;
        self.disk.sync_folder(&self.folder)?;
        self.disk.remove(&self.folder.join(file_name(first)))?;
        self.disk.sync_folder(&self.folder)?;
        self.times.insert(first, times);
        Ok(times)
    }

    fn write_archive(
        &mut self,
        first: u64,
        times: Times,
        change: impl Fn(u64, Line) -> Line,
        path: &std::path::Path,
    ) -> Result<(), ExpireError> {
        let file = BufWriter::with_capacity(CHUNK_BYTES, self.disk.open(path, true)?);
        let archive = GzBuilder::new()
            .comment(times.comment())
            .write(file, Compression::new(3));
        let mut archive = BufWriter::with_capacity(CHUNK_BYTES, archive);
        archive.write_all(header(first).as_bytes())?;
        self.each_line(first, |sequence, line| {
            archive.write_all(&change(sequence, line).to_bytes())?;
            Ok(archive.write_all(b"\n")?)
        })?;
        let file = archive
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .finish()?;
        Ok(file
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .sync()?)
    }
}
