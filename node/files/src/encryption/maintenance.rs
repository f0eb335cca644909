//! Encrypts the plain files of a data folder, and rotates its data key, while the files are used.
//!
//! Every step can be interrupted. A plain file is replaced by its complete copy in one rename. A new key is in the keyring before
//! its first use, a sector changes its key in one write, and an old key is deleted only a whole rotation later.

use std::{
    fs::{self, File, OpenOptions},
    io,
    ops::ControlFlow,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{
    KEYRING_FILE, Vault,
    keyring::{DataKey, Keyring},
    protected,
    sectors::stored_bytes,
    shared::SharedFile,
    vault::{count_files, identity, lock, seconds},
};
use crate::{
    FileError,
    durable::{self, at},
    full_disk::{RESERVE_BYTES, has_less},
};

/// Added to the name of a plain file for its encrypted copy.
const COPY_SUFFIX: &str = ".encrypting";
/// Steps between two flushes: 8 MiB, so that flushes of the log do not wait behind gigabytes.
const FLUSH_EVERY: u32 = 32;
/// Zeroes that are written at once.
static ZEROES: [u8; 256 << 10] = [0; 256 << 10];

/// Called before each step; `Break` interrupts the work.
type Step<'a> = &'a mut dyn FnMut() -> ControlFlow<()>;

/// What a maintenance has completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// Plain files that were encrypted.
    pub encrypted_files: usize,
    /// Whether all files now use a new data key.
    pub has_rotated: bool,
}

impl Vault {
    /// Encrypts plain files, and rotates the data key if it is older than `rotate_after` or the key-encryption key has changed.
    /// `step` is called about each millisecond. Only for the process that holds the store's lock, one call at a time. Blocks.
    ///
    /// # Errors
    /// A file cannot be written, or `step` has interrupted the work. All files can be used, and the next call continues.
    pub fn maintain(
        &self,
        now: SystemTime,
        rotate_after: Duration,
        step: &mut dyn FnMut() -> ControlFlow<()>,
    ) -> Result<Maintained, FileError> {
        let done = self
            .renew_keyring(seconds(now), rotate_after, step)
            .and_then(|()| self.convert_files(step));
        let plain_files = count_files(&self.folder, false);
        let mut pending = lock(&self.pending);
        pending.plain_files = plain_files.unwrap_or(pending.plain_files);
        let error = done.as_ref().err();
        pending.trouble = error.map(|error| format!("{error}: {}", error.source));
        done
    }

    fn renew_keyring(
        &self,
        now: u64,
        rotate_after: Duration,
        step: Step<'_>,
    ) -> Result<(), FileError> {
        let mut keyring = Keyring::clone(&self.keys.get());
        // A key from the future was created by a wrong clock, and would otherwise be used for too long.
        let is_old = now.abs_diff(keyring.current.created) >= rotate_after.as_secs();
        let (has_new_kek, is_damaged) = {
            let pending = lock(&self.pending);
            (pending.needs_previous_kek, pending.is_keyring_damaged)
        };
        if has_new_kek || (is_old && !keyring.is_rotating) {
            let next = DataKey::generate(keyring.current.id.saturating_add(1), now);
            let next = next.map_err(at(&self.folder))?;
            let previous = std::mem::replace(&mut keyring.current, next);
            keyring.earlier.push(previous);
            keyring.is_rotating = true;
        } else if !is_damaged && super::is_encrypted(&self.folder) {
            return Ok(());
        }
        self.save(keyring, step)
    }

    /// Writes a keyring, and then uses it.
    fn save(&self, keyring: Keyring, step: Step<'_>) -> Result<(), FileError> {
        let path = self.folder.join(KEYRING_FILE);
        let draft =
            durable::Draft::write(&path, &keyring.wrap(&self.kek).map_err(at(&path))?, 0o600)?;
        proceed(step).map_err(at(&path))?;
        draft.publish()?;
        self.keys.set(keyring);
        let mut pending = lock(&self.pending);
        (pending.needs_previous_kek, pending.is_keyring_damaged) = (false, false);
        Ok(())
    }

    fn convert_files(&self, step: Step<'_>) -> Result<Maintained, FileError> {
        let mut keyring = Keyring::clone(&self.keys.get());
        let (mut done, mut failure) = (Maintained::default(), None);
        let paths = protected::list(&self.folder).map_err(at(&self.folder))?;
        let is_copy = |path: &Path| path.to_string_lossy().ends_with(COPY_SUFFIX);
        for path in paths.iter().filter(|path| is_copy(path)) {
            // Left by a process that was killed. If it stays, the next copy of its file reports that.
            let _gone = fs::remove_file(path);
        }
        for path in paths.iter().filter(|path| !is_copy(path)) {
            match self.convert(path, keyring.is_rotating, step) {
                Ok(was_plain) => done.encrypted_files += usize::from(was_plain),
                // Its owner has removed or replaced it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                    return Err(at(path)(error));
                }
                // One file that is too large for the disk must not leave the others readable.
                Err(error) => failure = failure.or(Some(at(path)(error))),
            }
        }
        failure.map_or(Ok(()), Err)?;
        if keyring.is_rotating {
            // The previous key stays: a file that was renamed during this pass still has it.
            keyring.earlier = keyring.earlier.pop().into_iter().collect();
            keyring.is_rotating = false;
            self.save(keyring, step)?;
            done.has_rotated = true;
        }
        Ok(done)
    }

    /// Returns whether the file was plain.
    fn convert(&self, path: &Path, is_rotating: bool, step: Step<'_>) -> io::Result<bool> {
        let open = || OpenOptions::new().read(true).write(true).open(path);
        let file = match self.share(open) {
            // A file with a damaged header is reported by whoever needs it.
            Err(error) if super::damaged_at(&error).is_some() => return Ok(false),
            file => file?,
        };
        if !file.is_plain()? {
            if is_rotating {
                // Flushes use a descriptor of their own, because a failure is reported only once to each.
                rotate(&file, &open()?, step)?;
            }
            return Ok(false);
        }
        // The file may be a link to another disk, where its copy belongs too.
        let path = &fs::canonicalize(path)?;
        if has_less(
            path,
            RESERVE_BYTES.saturating_add(stored_bytes(file.len()?)),
        ) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut draft = path.to_owned().into_os_string();
        draft.push(COPY_SUFFIX);
        let _usually_none = fs::remove_file(&draft);
        let replaced = self.replace(&file, path, Path::new(&draft), step);
        let plain = replaced.inspect_err(|_| {
            file.abandon_copy();
            let _gone = fs::remove_file(&draft);
        })?;
        // The rename must be durable before the plain content is destroyed.
        file.flush(File::sync_data)?;
        overwrite(&plain, step)?;
        Ok(true)
    }

    /// Replaces a plain file by an encrypted copy, and returns the plain one.
    fn replace(
        &self,
        file: &Arc<SharedFile>,
        path: &Path,
        draft: &Path,
        step: Step<'_>,
    ) -> io::Result<Arc<File>> {
        let (before, mut options) = (file.file().metadata()?, OpenOptions::new());
        options.read(true).write(true).create_new(true);
        let copy = Arc::new(options.mode(before.mode() & 0o777).open(draft)?);
        file.begin_copy(Arc::clone(&copy))?;
        in_steps(&copy, step, || file.copy_more())?;
        proceed(step)?;
        let (mut open, after) = (self.open_files(), copy.metadata()?);
        if identity(&fs::metadata(path)?) != identity(&before) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let plain = file.finish_copy(durable::parent(path), || fs::rename(draft, path))?;
        open.remove(&identity(&before));
        open.insert(identity(&after), Arc::downgrade(file));
        Ok(plain)
    }
}

fn rotate(file: &SharedFile, flushed: &File, step: Step<'_>) -> io::Result<()> {
    let mut first = 0;
    in_steps(flushed, step, || {
        let next = file.rotate(first)?;
        first = next.unwrap_or(first);
        Ok(next.is_some())
    })
}

/// Overwrites a file that has no name any more. Disks and file systems that write elsewhere keep the content nevertheless.
fn overwrite(plain: &File, step: Step<'_>) -> io::Result<()> {
    let (found, mut at) = (plain.metadata()?, 0);
    // A backup may be a hard link to it.
    if found.nlink() > 0 {
        return Ok(());
    }
    in_steps(plain, step, || {
        let left = usize::try_from(found.len() - at).unwrap_or(usize::MAX);
        let zeroes = ZEROES.get(..left).unwrap_or(&ZEROES);
        plain.write_all_at(zeroes, at)?;
        at += zeroes.len() as u64;
        Ok(at < found.len())
    })
}

/// Repeats `work` while it returns `true`, and flushes the file that it writes.
fn in_steps(
    written: &File,
    step: Step<'_>,
    mut work: impl FnMut() -> io::Result<bool>,
) -> io::Result<()> {
    loop {
        for _ in 0..FLUSH_EVERY {
            proceed(step)?;
            if !work()? {
                return written.sync_data();
            }
        }
        written.sync_data()?;
    }
}

fn proceed(step: Step<'_>) -> io::Result<()> {
    match step() {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(io::ErrorKind::Interrupted.into()),
    }
}
