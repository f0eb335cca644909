//! An encrypted file: a header, and sectors of 512 bytes that are each encrypted by themselves.
//!
//! ```text
//! content: 476 | tag: 16 | salt: 14 | id of the data key: u32 LE | bytes of content in use: u16 LE
//! ```
//!
//! Each write has a new salt, and so a new AES key; the nonce is the number of the sector. So a sector cannot be moved, and no
//! counter has to survive a crash or a restored snapshot. A sector of zeroes was never written, and contains zeroes.

use std::{error::Error, fs::File, io, os::unix::fs::FileExt as _};

use aws_lc_rs::{
    aead::{Aad, LessSafeKey, Nonce},
    hmac,
};

use super::keyring::{DataKey, DataKeys, Keyring, cipher, random};

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;
/// The content of a sector.
pub(super) const CONTENT_BYTES: usize = 476;
const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 14;
/// Sectors that are read or written at once: 256 KiB of memory, and about 0.2 ms.
pub(super) const RUN_SECTORS: usize = 512;

const SECTOR: u64 = SECTOR_BYTES as u64;
const CONTENT: u64 = CONTENT_BYTES as u64;

/// The start of the header, which the id of the file follows.
const MAGIC: &[u8; 19] = b"caxton-encrypted/1\n";

type Sector = [u8; SECTOR_BYTES];

/// Content that fails its authentication.
#[derive(Debug, thiserror::Error)]
enum Damaged {
    #[error(
        "encrypted content at byte {0} is damaged, or was encrypted with a key of another node"
    )]
    Content(u64),
    #[error(
        "encrypted content at byte {0} needs data key {1}, which `encryption.keys` does not have: that file is from another time or node, or the content is damaged"
    )]
    Key(u64, u32),
}

/// The position of the damaged content in an encrypted file, if that is the cause of the error.
#[must_use]
pub fn damaged_at(error: &io::Error) -> Option<u64> {
    let cause: &(dyn Error + 'static) = error.get_ref()?;
    let (Damaged::Content(at) | Damaged::Key(at, _)) = cause.downcast_ref::<Damaged>()?;
    Some(*at)
}

fn damaged(number: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        Damaged::Content(number * CONTENT),
    )
}

fn without_key(number: u64, key: u32) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        Damaged::Key(number * CONTENT, key),
    )
}

/// Whether these are the first bytes of an encrypted file. Some may be wrong: a damaged header must not pass as plain content.
pub(crate) fn has_header(start: &[u8]) -> bool {
    let same = start.iter().zip(MAGIC).filter(|(is, must)| is == must);
    same.count() + 2 >= MAGIC.len() && start.len() >= SECTOR_BYTES
}

/// The header of a file; `None` if it is not encrypted.
pub(crate) fn header(file: &File) -> io::Result<Option<Sector>> {
    let mut header = [0; SECTOR_BYTES];
    match file.read_exact_at(&mut header, 0) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| has_header(&header).then_some(header)),
    }
}

/// Whether a file is empty, or a power failure has left zeroes instead of its header.
pub(super) fn is_new(file: &File) -> io::Result<bool> {
    let (mut header, len) = ([0; SECTOR_BYTES], file.metadata()?.len());
    if len != SECTOR {
        return Ok(len == 0);
    }
    file.read_exact_at(&mut header, 0)?;
    Ok(header == [0; SECTOR_BYTES])
}

/// What follows the tag of a sector. It is not encrypted, but authenticated.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Trailer {
    salt: [u8; SALT_BYTES],
    key: u32,
    used: u16,
}

impl Trailer {
    fn of(sector: &Sector) -> Self {
        let [rest @ .., a, b, c, d, low, high] = sector;
        Self {
            salt: rest.last_chunk().copied().unwrap_or_default(),
            key: u32::from_le_bytes([*a, *b, *c, *d]),
            used: u16::from_le_bytes([*low, *high]),
        }
    }

    fn bytes(&self) -> [u8; SALT_BYTES + 6] {
        let (mut bytes, key) = ([0; SALT_BYTES + 6], self.key.to_le_bytes());
        let values = self.salt.into_iter().chain(key);
        for (byte, value) in bytes.iter_mut().zip(values.chain(self.used.to_le_bytes())) {
            *byte = value;
        }
        bytes
    }
}

/// The AES key of the sector that was read last, with its trailer: neighbours were usually written together.
type LastKey = Option<(Trailer, LessSafeKey)>;

/// The encryption of one file.
#[derive(Debug)]
pub(super) struct Sectors {
    keys: DataKeys,
    id: [u8; 16],
    /// The length of the content.
    len: u64,
}

impl Sectors {
    /// Writes the header of a new file. It is flushed, so that content never reaches the disk without it.
    pub(super) fn create(file: &File, keys: DataKeys) -> io::Result<Self> {
        let id = random()?;
        let mut header = [MAGIC.as_slice(), &id].concat();
        header.resize(SECTOR_BYTES, 0);
        file.write_all_at(&header, 0)?;
        file.sync_data()?;
        Ok(Self { keys, id, len: 0 })
    }

    /// `None` if the file is not encrypted.
    pub(super) fn open(file: &File, keys: DataKeys) -> io::Result<Option<Self>> {
        let Some(header) = header(file)? else {
            return Ok(None);
        };
        let id = header.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk);
        let (id, len) = (*id.ok_or_else(|| damaged(0))?, stored_len(file)?);
        Ok(Some(Self { keys, id, len }))
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    fn cipher(&self, key: &DataKey, salt: &[u8]) -> io::Result<LessSafeKey> {
        cipher(&hmac::sign(&key.deriving, &[&self.id, salt].concat()))
    }

    /// Replaces the start of a sector by its content.
    fn decrypt(
        &self,
        keys: &Keyring,
        last: &mut LastKey,
        number: u64,
        sector: &mut Sector,
    ) -> io::Result<()> {
        let trailer = Trailer::of(sector);
        if trailer.key == 0 && *sector == [0; SECTOR_BYTES] {
            return Ok(());
        }
        let (_, cipher) = match last {
            Some(last) if (last.0.key, last.0.salt) == (trailer.key, trailer.salt) => last,
            _ => {
                let key = keys
                    .find(trailer.key)
                    .ok_or_else(|| without_key(number, trailer.key))?;
                last.insert((trailer, self.cipher(key, &trailer.salt)?))
            }
        };
        let (encrypted, _) = sector.split_at_mut(CONTENT_BYTES + TAG_BYTES);
        let opened = cipher.open_in_place(nonce(number), Aad::from(trailer.bytes()), encrypted);
        opened.map(drop).map_err(|_forged| damaged(number))
    }

    /// Encrypts sectors with their numbers under the current key, for a file whose content has `len` bytes.
    fn encrypt<'a>(
        &self,
        len: u64,
        sectors: impl Iterator<Item = (u64, &'a mut Sector)>,
    ) -> io::Result<()> {
        let (keys, salt) = (self.keys.get(), random()?);
        let (cipher, key) = (self.cipher(&keys.current, &salt)?, keys.current.id);
        for (number, sector) in sectors {
            let used = len.saturating_sub(number * CONTENT).min(CONTENT);
            let used = u16::try_from(used).unwrap_or(u16::MAX);
            let trailer = Trailer { salt, key, used }.bytes();
            let (content, rest) = sector.split_at_mut(CONTENT_BYTES);
            let tag = cipher.seal_in_place_separate_tag(nonce(number), Aad::from(trailer), content);
            let (tag_place, trailer_place) = rest.split_at_mut(TAG_BYTES);
            tag_place.copy_from_slice(tag.map_err(io::Error::other)?.as_ref());
            trailer_place.copy_from_slice(&trailer);
        }
        Ok(())
    }

    /// Reads some content. Damage is an error only if no content precedes it.
    pub(super) fn read_at(&self, file: &File, out: &mut [u8], offset: u64) -> io::Result<usize> {
        // Another process may have appended.
        let is_known = offset.saturating_add(out.len() as u64) <= self.len;
        let len = if is_known {
            self.len
        } else {
            stored_len(file)?
        };
        let wanted = out.len().min(size(len.saturating_sub(offset)));
        if wanted == 0 {
            return Ok(0);
        }
        let (first, mut skip) = (offset / CONTENT, size(offset % CONTENT));
        let count = (skip + wanted).div_ceil(CONTENT_BYTES).min(RUN_SECTORS);
        let mut run = vec![[0; SECTOR_BYTES]; count];
        file.read_exact_at(run.as_flattened_mut(), place(first))?;
        let (keys, mut last, mut done) = (self.keys.get(), None, 0);
        for (number, sector) in (first..).zip(&mut run) {
            match self.decrypt(&keys, &mut last, number, sector) {
                Ok(()) => {}
                Err(_) if done > 0 => break,
                // Another process may have written the sector while it was read.
                Err(_) => *sector = self.load(file, number)?,
            }
            let content = sector.get(skip..CONTENT_BYTES).unwrap_or_default();
            done += copy(content, out.get_mut(done..wanted).unwrap_or_default());
            skip = 0;
        }
        Ok(done)
    }

    /// A sector, decrypted. Zeroes if it is behind the end.
    fn load(&self, file: &File, number: u64) -> io::Result<Sector> {
        let mut sector = [0; SECTOR_BYTES];
        match file.read_exact_at(&mut sector, place(number)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok([0; SECTOR_BYTES]),
            read => read
                .and_then(|()| self.decrypt(&self.keys.get(), &mut None, number, &mut sector))
                .map(|()| sector),
        }
    }

    /// Writes all of `data`. After an error each sector has its old or its new content.
    pub(super) fn write_at(
        &mut self,
        file: &File,
        mut data: &[u8],
        mut offset: u64,
    ) -> io::Result<()> {
        while !data.is_empty() {
            let (first, skip) = (offset / CONTENT, size(offset % CONTENT));
            let (part, rest) = data.split_at(data.len().min(RUN_SECTORS * CONTENT_BYTES - skip));
            let end = offset + part.len() as u64;
            let mut run = vec![[0; SECTOR_BYTES]; (skip + part.len()).div_ceil(CONTENT_BYTES)];
            let (mut left, mut from) = (part, skip);
            for (number, sector) in (first..).zip(&mut run) {
                if from > 0 || (left.len() < CONTENT_BYTES && end < self.len) {
                    *sector = self.load(file, number)?;
                }
                let content = sector.get_mut(from..CONTENT_BYTES).unwrap_or_default();
                (left, from) = (left.split_at(copy(left, content)).1, 0);
            }
            self.store(file, first, &mut run, self.len.max(end))?;
            (data, offset) = (rest, end);
        }
        Ok(())
    }

    fn store(&mut self, file: &File, first: u64, run: &mut [Sector], len: u64) -> io::Result<()> {
        self.encrypt(len, (first..).zip(run.iter_mut()))?;
        let written = file.write_all_at(run.as_flattened(), place(first));
        self.len = match written {
            Ok(()) => len,
            Err(_) => stored_len(file).unwrap_or(self.len),
        };
        written
    }

    /// Cuts the content off, or extends it with zeroes.
    pub(super) fn set_len(&mut self, file: &File, len: u64) -> io::Result<()> {
        let (count, before) = (len.div_ceil(CONTENT), self.len);
        if let Some(last) = count.checked_sub(1) {
            let mut sector = self.load(file, last)?;
            let behind = sector.get_mut(size(len - last * CONTENT)..);
            behind.unwrap_or_default().fill(0);
            self.store(file, last, &mut [sector], len)?;
        }
        let cut = file.set_len(place(count));
        self.len = if cut.is_ok() { len } else { before.max(len) };
        cut
    }

    /// Encrypts a run of sectors from `first` on with the current key. Returns the next sector; `None` at the end.
    pub(super) fn rotate(&self, file: &File, first: u64) -> io::Result<Option<u64>> {
        let count = size(self.len.div_ceil(CONTENT).saturating_sub(first)).min(RUN_SECTORS);
        let mut run = vec![[0; SECTOR_BYTES]; count];
        file.read_exact_at(run.as_flattened_mut(), place(first))?;
        let (keys, mut last, mut outdated) = (self.keys.get(), None, Vec::new());
        for (number, sector) in (first..).zip(&mut run) {
            let (key, mut content) = (Trailer::of(sector).key, *sector);
            // A damaged sector stays as it is: whoever needs its content reports it.
            if ![0, keys.current.id].contains(&key)
                && self.decrypt(&keys, &mut last, number, &mut content).is_ok()
            {
                *sector = content;
                outdated.push((number, sector));
            }
        }
        if !outdated.is_empty() {
            self.encrypt(self.len, outdated.into_iter())?;
            file.write_all_at(run.as_flattened(), place(first))?;
        }
        Ok((count == RUN_SECTORS).then_some(first + RUN_SECTORS as u64))
    }
}

/// The length of the content, as the last sector states it.
fn stored_len(file: &File) -> io::Result<u64> {
    let Some(last) = (file.metadata()?.len() / SECTOR).checked_sub(2) else {
        return Ok(0);
    };
    let mut sector = [0; SECTOR_BYTES];
    file.read_exact_at(&mut sector, place(last))?;
    let used = match u64::from(Trailer::of(&sector).used) {
        0 => CONTENT,
        used => used.min(CONTENT),
    };
    Ok(last * CONTENT + used)
}

/// The disk space for content of this length.
pub(super) const fn stored_bytes(len: u64) -> u64 {
    place(len.div_ceil(CONTENT))
}

/// The position of a sector in its file, behind the header.
const fn place(number: u64) -> u64 {
    number.saturating_add(1).saturating_mul(SECTOR)
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; 12];
    copy(&number.to_le_bytes(), &mut nonce);
    Nonce::assume_unique_for_key(nonce)
}

/// Copies as much as fits, and returns how much.
fn copy(from: &[u8], to: &mut [u8]) -> usize {
    let count = from.len().min(to.len());
    (to.split_at_mut(count).0).copy_from_slice(from.split_at(count).0);
    count
}

fn size(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
