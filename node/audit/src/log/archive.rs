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
    event::{EventType, Retention, Timestamp},
    segment::{Line, Lines, archive_name, file_name, header, open_file},
};

/// Bytes that are written or compressed at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The oldest and the newest time, in milliseconds, of the lines of a segment that have text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    /// Of those that are kept for 90 days, and for a year.
    oldest: [i64; 2],
    /// The same. Retention events count as the second: they are never erased, but deleted with their segment.
    newest: [i64; 2],
}

/// The time and the class of an event. Both are at the start of its line, and parsing all of it costs ten times as much.
pub(crate) fn stamp(line: &[u8]) -> Option<(i64, Retention)> {
    let mut fields = line
        .strip_prefix(br#"{"timestamp":""#)?
        .split(|byte| *byte == b'"');
    let time = std::str::from_utf8(fields.next()?).ok()?;
    let kind = std::str::from_utf8(fields.nth(3)?).ok()?;
    // A later version may have more types.
    let class = kind.parse().map_or(Retention::Year1, EventType::retention);
    Some((
        Timestamp::try_from(Cow::Borrowed(time)).ok()?.as_millis(),
        class,
    ))
}

impl Times {
    pub(super) const NONE: Self = Self {
        oldest: [i64::MAX; 2],
        newest: [i64::MIN; 2],
    };

    pub(super) fn add(&mut self, sequence: u64, line: &Line) -> Result<(), ExpireError> {
        let Line::Text(bytes) = line else {
            return Ok(());
        };
        let (at_ms, class) = stamp(bytes).ok_or(ExpireError::Line { sequence })?;
        let ([oldest_short, oldest_long], [newest_short, newest_long]) =
            (&mut self.oldest, &mut self.newest);
        let (oldest, newest) = match class {
            Retention::Days90 => (Some(oldest_short), newest_short),
            Retention::Year1 => (Some(oldest_long), newest_long),
            Retention::Kept => (None, newest_long),
        };
        if let Some(oldest) = oldest {
            *oldest = at_ms.min(*oldest);
        }
        *newest = at_ms.max(*newest);
        Ok(())
    }

    /// Whether some text is due, if that is so up to these times.
    pub(super) fn is_any_due(self, due_ms: [i64; 2]) -> bool {
        self.oldest
            .iter()
            .zip(due_ms)
            .any(|(oldest, due)| *oldest <= due)
    }

    /// Whether all of it is.
    pub(super) fn is_all_due(self, due_ms: [i64; 2]) -> bool {
        self.newest
            .iter()
            .zip(due_ms)
            .all(|(newest, due)| *newest <= due)
    }

    fn comment(self) -> String {
        let times = self.oldest.iter().chain(&self.newest).map(i64::to_string);
        times.collect::<Vec<_>>().join(" ")
    }

    fn parse(comment: &[u8]) -> Option<Self> {
        let mut times = std::str::from_utf8(comment)
            .ok()?
            .split(' ')
            .map(str::parse);
        let mut next = || times.next()?.ok();
        Some(Self {
            oldest: [next()?, next()?],
            newest: [next()?, next()?],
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
