//! The file `node.redb.sums`: the checksums of the database's blocks, saved across restarts.
//!
//! With them a node starts at once after a clean stop, however large its store is, and every page is still compared
//! when it is read. They are used only if they match the database file:
//!
//! - the header of the database, which changes with each commit, is the one that was written last;
//! - the checksums match the digest in their own header;
//! - the database was closed, or the machine has not been restarted since. They are flushed only when the database is
//!   closed, so after a power failure the two files may not match.
//!
//! Otherwise, or without this file, the database is verified completely. So the file can be deleted at any time.

use std::{collections::BTreeSet, fs, io, os::unix::fs::FileExt as _, path::Path};

use caxton_files::{Access, DataFile};

use super::{checksums::checksum, file::FILE_MODE};

/// Checksums in a page, the unit of writing.
pub(super) const SUMS_IN_PAGE: usize = PAGE_BYTES / SUM_BYTES;
const PAGE_BYTES: usize = 4_096;
const SUM_BYTES: usize = size_of::<u32>();
/// The start of the file, with the version of its format.
const MAGIC: &[u8; 16] = b"caxton-sums/1\n\0\0";
/// An id that Linux creates at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Instead of a boot id: the database was closed, and both files were flushed.
const CLOSED: [u8; 16] = [0; 16];

/// The first page, which describes the database and the other pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Head {
    /// Length and checksum of the database's header, as it was last written.
    header: (u32, u32),
    /// Digest of all checksums and their positions.
    digest: u64,
}

impl Head {
    /// Records the data written to the start of the database.
    pub(super) fn written(&mut self, data: &[u8]) {
        self.header = (u32::try_from(data.len()).unwrap_or(0), checksum(data));
    }

    /// Records the new checksum of a block.
    pub(super) fn replace(&mut self, number: usize, old: u32, new: u32) {
        self.digest ^= mixed(number, old) ^ mixed(number, new);
    }

    fn of(blocks: &[u32]) -> u64 {
        let mixed = blocks.iter().enumerate().map(|(at, sum)| mixed(at, *sum));
        mixed.fold(0, |all, one| all ^ one)
    }
}

/// SplitMix64 of a position and its checksum, to detect changes of both. A checksum of 0 means that there is none.
fn mixed(number: usize, sum: u32) -> u64 {
    if sum == 0 {
        return 0;
    }
    let mut mixed = (((number as u64) << 32) | u64::from(sum)).wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The file, open for writing.
#[derive(Debug)]
pub(super) struct SavedChecksums {
    file: DataFile,
    boot: [u8; 16],
}

impl SavedChecksums {
    /// Creates an empty file.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file = DataFile::open(path, Access::Truncate(FILE_MODE))?;
        Ok(Self {
            file,
            boot: boot()?,
        })
    }

    /// Loads the checksums that an earlier process saved; `None` if they do not match `database`.
    pub(super) fn load(
        path: &Path,
        database: &DataFile,
    ) -> io::Result<Option<(Self, Head, Vec<u32>)>> {
        let boot = boot()?;
        let file = DataFile::open(path, Access::Write)?;
        let bytes = file.read_all()?;
        let Some((first, rest)) = bytes.split_at_checked(PAGE_BYTES) else {
            return Ok(None);
        };
        let blocks: Vec<u32> = rest
            .as_chunks::<SUM_BYTES>()
            .0
            .iter()
            .map(|sum| u32::from_le_bytes(*sum))
            .collect();
        let Some((head, of_boot)) = read_head(first) else {
            return Ok(None);
        };
        let (header_bytes, header_sum) = head.header;
        let mut header = vec![0; usize::try_from(header_bytes).unwrap_or(0).min(PAGE_BYTES)];
        database.read_exact_at(&mut header, 0)?;
        let is_of_file = !header.is_empty()
            && checksum(&header) == header_sum
            && Head::of(&blocks) == head.digest
            && (of_boot == CLOSED || of_boot == boot);
        Ok(is_of_file.then_some((Self { file, boot }, head, blocks)))
    }

    /// Writes the `outdated` pages and the header.
    pub(super) fn write(
        &self,
        head: &Head,
        blocks: &[u32],
        outdated: &BTreeSet<usize>,
        is_closed: bool,
    ) -> io::Result<()> {
        for page in outdated {
            let sums = blocks.chunks(SUMS_IN_PAGE).nth(*page).unwrap_or_default();
            let mut bytes: Vec<u8> = sums.iter().flat_map(|sum| sum.to_le_bytes()).collect();
            bytes.resize(PAGE_BYTES, 0);
            self.file
                .write_all_at(&bytes, (page + 1) as u64 * PAGE_BYTES as u64)?;
        }
        let boot = if is_closed { &CLOSED } else { &self.boot };
        if is_closed {
            // The header must not be on the disk before the pages that it describes.
            self.file.sync_data()?;
        }
        self.file.write_all_at(&head_page(head, boot), 0)?;
        if is_closed {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

fn head_page(head: &Head, boot: &[u8; 16]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(boot);
    bytes.extend(head.header.0.to_le_bytes());
    bytes.extend(head.header.1.to_le_bytes());
    bytes.extend(head.digest.to_le_bytes());
    let sum = checksum(&bytes);
    bytes.extend(sum.to_le_bytes());
    bytes.resize(PAGE_BYTES, 0);
    bytes
}

fn read_head(page: &[u8]) -> Option<(Head, [u8; 16])> {
    let (magic, rest) = page.split_first_chunk::<16>()?;
    let (boot, rest) = rest.split_first_chunk::<16>()?;
    let (bytes, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (digest, _) = rest.split_first_chunk()?;
    let head = Head {
        header: (u32::from_le_bytes(*bytes), u32::from_le_bytes(*sum)),
        digest: u64::from_le_bytes(*digest),
    };
    (magic == MAGIC && head_page(&head, boot) == page).then_some((head, *boot))
}

/// The id of the current boot.
fn boot() -> io::Result<[u8; 16]> {
    system_id(BOOT_ID)
}

/// Reads an id that Linux provides in a file.
pub(super) fn system_id(path: &str) -> io::Result<[u8; 16]> {
    let text = fs::read_to_string(path)?;
    let id: uuid::Uuid = text.trim().parse().map_err(io::Error::other)?;
    Ok(*id.as_bytes())
}
