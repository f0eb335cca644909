//! Segments: the text files with the lines, and their names.
//!
//! A segment begins with a header that has its format and the sequence of its first line. Each line is an
//! event, or, when its text was erased, a tombstone with its leaf's hash and the sequence of the retention
//! event that records the erasure. Sequences are counted, not written: a line's position is its number.

use std::{
    fs,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use caxton_files::{Access, DataFile};
use flate2::bufread::GzDecoder;

use crate::{
    event::LINE_BYTES_MAX,
    merkle::{Hash, leaf_hash},
};

/// The start of a segment's file; the number is the version of the format.
const HEADER: &str = "# caxton-audit/1 ";
/// Digits of a sequence in names and headers: all of a `u64`, so that names sort as numbers do.
const DIGITS: usize = 20;
/// The start of a tombstone; an event's line begins with `{`.
const ERASED: &[u8] = b"x ";
/// Files of segments in one folder: at 64 MiB each, the lines of ten years at 1,000 events a second.
pub(crate) const SEGMENTS_MAX: usize = 1 << 22;

/// A line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// An event's line, as it was written. [`Event::from_line`](crate::Event::from_line) parses it.
    Text(Vec<u8>),
    /// The text was erased because it was past its age.
    Erased {
        /// The hash of the line that was here.
        leaf: Hash,
        /// The sequence of the event that records the erasure.
        run: u64,
    },
}

/// A malformed line or segment header.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// The file cannot be read.
    #[error("the segment cannot be read")]
    Read(#[from] io::Error),
    /// The first line is not the header of this segment.
    #[error("the header does not match a segment of format 1 that begins at line `{first}`")]
    Header {
        /// The expected first sequence.
        first: u64,
    },
    /// A line is longer than any.
    #[error("a line is longer than `{LINE_BYTES_MAX}` bytes")]
    TooLong,
    /// A line is neither an event nor a tombstone.
    #[error("a line is neither an event nor a tombstone")]
    NotALine,
    /// The last line has no end.
    #[error("the last line is cut off")]
    Torn,
}

impl Line {
    /// The line that these bytes are, without the end of line.
    ///
    /// # Errors
    /// They begin neither as an event nor are a tombstone.
    pub fn parse(bytes: &[u8]) -> Result<Self, SegmentError> {
        if bytes.starts_with(b"{") {
            return Ok(Self::Text(bytes.to_vec()));
        }
        let erased = bytes
            .strip_prefix(ERASED)
            .and_then(|rest| std::str::from_utf8(rest).ok());
        let made = erased
            .and_then(|rest| rest.split_once(' '))
            .and_then(|(leaf, run)| {
                Some(Self::Erased {
                    leaf: leaf.parse().ok()?,
                    run: run.parse().ok()?,
                })
            });
        made.filter(|line| line.to_bytes() == bytes)
            .ok_or(SegmentError::NotALine)
    }

    /// The bytes, without an end of line.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.clone(),
            Self::Erased { leaf, run } => format!("x {leaf} {run}").into_bytes(),
        }
    }

    /// The leaf's hash. That of a tombstone is only the stored one: it is verified through the root.
    #[must_use]
    pub fn leaf(&self) -> Hash {
        match self {
            Self::Text(text) => leaf_hash(text),
            Self::Erased { leaf, .. } => *leaf,
        }
    }
}

pub(crate) fn file_name(first: u64) -> String {
    format!("segment-{first:0DIGITS$}.log")
}

/// The name of a closed segment after it was compressed.
pub(crate) fn archive_name(first: u64) -> String {
    format!("{}.gz", file_name(first))
}

/// The content of a segment's file.
pub(crate) enum Source {
    Plain(DataFile),
    Archive(Box<GzDecoder<BufReader<DataFile>>>),
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Source(..)")
    }
}

impl Read for Source {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.read(out),
            Self::Archive(archive) => archive.read(out).map_err(|error| {
                let is_of_disk = error.raw_os_error().is_some()
                    || caxton_files::encryption::damaged_at(&error).is_some();
                if is_of_disk {
                    error
                } else {
                    io::Error::other(DamagedArchive)
                }
            }),
        }
    }
}

/// The bytes of an archive are not those that were written.
#[derive(Debug, thiserror::Error)]
#[error("the compressed segment is damaged")]
pub(crate) struct DamagedArchive;

/// Opens a segment. Its archive counts if there is one, because text is erased there first.
pub(crate) fn open_file(folder: &Path, first: u64) -> io::Result<BufReader<Source>> {
    let open = |name: String| DataFile::open(&folder.join(name), Access::Read);
    let archive = || {
        let file = BufReader::with_capacity(64 << 10, open(archive_name(first))?);
        Ok(Source::Archive(Box::new(GzDecoder::new(file))))
    };
    let is_missing = |opened: &io::Result<Source>| matches!(opened, Err(error) if error.kind() == io::ErrorKind::NotFound);
    let mut opened = archive();
    if is_missing(&opened) {
        opened = open(file_name(first)).map(Source::Plain);
    }
    // It may have been compressed between the two.
    if is_missing(&opened) {
        opened = archive();
    }
    Ok(BufReader::with_capacity(64 << 10, opened?))
}

pub(crate) fn header(first: u64) -> String {
    format!("{HEADER}{first:0DIGITS$}\n")
}

fn first_of(name: &str) -> Option<u64> {
    let name = name.strip_suffix(".gz").unwrap_or(name);
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    digits
        .parse()
        .ok()
        .filter(|first| file_name(*first) == name)
}

/// The first sequences of the segments in a folder, in order.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<u64>> {
    let mut firsts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let Some(first) = entry?.file_name().to_str().and_then(first_of) else {
            continue;
        };
        if firsts.len() == SEGMENTS_MAX {
            return Err(io::Error::other("more segments than a log has"));
        }
        firsts.push(first);
    }
    firsts.sort_unstable();
    firsts.dedup();
    Ok(firsts)
}

/// The lines of one segment, one at a time.
#[derive(Debug)]
pub struct Lines<R> {
    source: R,
    taken: u64,
}

impl<R: BufRead> Lines<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// It is not that of a segment that begins at `first`.
    pub fn open(mut source: R, first: u64) -> Result<Self, SegmentError> {
        let expected = header(first);
        let mut found = vec![0; expected.len()];
        match source.read_exact(&mut found) {
            Ok(()) if found == expected.as_bytes() => Ok(Self {
                source,
                taken: as_u64(found.len()),
            }),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
            Ok(()) | Err(_) => Err(SegmentError::Header { first }),
        }
    }

    /// The size of the header and the lines so far, line ends included.
    #[must_use]
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// The next line; `None` at the end.
    ///
    /// # Errors
    /// When the line is malformed or not terminated.
    pub fn next_line(&mut self) -> Result<Option<Line>, SegmentError> {
        let Some(bytes) = self.next_bytes()? else {
            return Ok(None);
        };
        Line::parse(&bytes).map(Some)
    }

    /// The bytes of the next line, whatever they are.
    pub(crate) fn next_bytes(&mut self) -> Result<Option<Vec<u8>>, SegmentError> {
        let mut bytes = Vec::new();
        let bound = as_u64(LINE_BYTES_MAX) + 1;
        let read = self
            .source
            .by_ref()
            .take(bound)
            .read_until(b'\n', &mut bytes)?;
        if read == 0 {
            return Ok(None);
        }
        if bytes.pop() != Some(b'\n') {
            return Err(if read > LINE_BYTES_MAX {
                SegmentError::TooLong
            } else {
                SegmentError::Torn
            });
        }
        self.taken += as_u64(read);
        Ok(Some(bytes))
    }
}

pub(crate) fn as_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
