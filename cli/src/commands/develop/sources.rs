//! The source files of a project, and when they change.
//!
//! Events of the system only wake; changes are found by comparing the files. So it does not matter how an editor writes a
//! file, and a build that writes the same file again is no change.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    future::pending,
    hash::{DefaultHasher, Hasher as _},
    io,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::{self, Path, PathBuf},
    time::Duration,
};

use rustix::fs::{
    fstat,
    inotify::{self, CreateFlags, WatchFlags},
};
use tokio::{
    io::unix::AsyncFd,
    time::{Instant, timeout},
};

use crate::{error::CliError, exit::Exit, explain};

/// Folders that compilers and package managers write.
const GENERATED: &[&str] = &["target", "node_modules", "__pycache__"];
/// Where CMake, Python's packaging and the C template write. A file of this name is a script.
const BUILD_FOLDER: &str = "build";
/// More files than a project of one agent has: about 10 MB of memory, and 50 ms for a comparison.
const FILES_MAX: usize = 20_000;
/// Files above this size are compared by their times only.
const READ_BYTES_MAX: u64 = 4 << 20;
/// An editor or a version control system that writes several files leaves shorter pauses.
const QUIET: Duration = Duration::from_millis(50);
/// Maximum wait for such a pause.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// Comparisons without an event: some network file systems send none.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// The same if the system watches only some of the folders, because it has reached its limit.
const COMPARE_UNWATCHED_EVERY: Duration = Duration::from_millis(500);
/// A file that changes during as many builds in a row is written by the build. Fewer may be an author who saves often.
const REWRITES_MAX: u32 = 10;

/// What a file looked like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stamp {
    inode: u64,
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// A file with a hash of its contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SourceFile {
    stamp: Stamp,
    hash: u64,
}

/// The source files below a folder.
#[derive(Debug)]
pub(super) struct Sources {
    folder: PathBuf,
    /// Files that are sources wherever they are and whatever their names.
    named: Vec<PathBuf>,
    /// Device and inode of the files to which the command's own output goes.
    outputs: Vec<(u64, u64)>,
    /// The events of the system; `None` if it provides none.
    events: Option<AsyncFd<OwnedFd>>,
    is_watched: bool,
    files: BTreeMap<PathBuf, SourceFile>,
    /// In how many builds in a row a file has changed.
    rewrites: BTreeMap<PathBuf, u32>,
}

impl Sources {
    /// Reads the files in `folder`, and the `named` ones, as they are now. Must be called in a runtime.
    ///
    /// # Errors
    /// The folder cannot be read, or it has too many files.
    pub(super) fn open(folder: &Path, named: &[PathBuf]) -> Result<Self, CliError> {
        let outputs = [fstat(io::stdout()), fstat(io::stderr())];
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK);
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; an owned descriptor stays open as long as it is registered"
        )]
        let events = events.map_err(io::Error::from).and_then(AsyncFd::new);
        let mut sources = Self {
            folder: folder.to_owned(),
            named: named.iter().flat_map(path::absolute).collect(),
            outputs: (outputs.iter().flatten())
                .map(|file| (file.st_dev, file.st_ino))
                .collect(),
            events: events.ok(),
            is_watched: false,
            files: BTreeMap::new(),
            rewrites: BTreeMap::new(),
        };
        sources.compare()?;
        Ok(sources)
    }

    /// Waits until files have changed since the last call, and returns their paths in the folder. Call it after each build:
    /// changes during the build are returned at once, except those that the build makes each time.
    ///
    /// # Errors
    /// As [`Self::open`].
    ///
    /// # Cancel safety
    /// Changes may be lost.
    pub(super) async fn changed(&mut self) -> Result<BTreeSet<PathBuf>, CliError> {
        self.settle().await;
        let during_build = self.compare()?;
        let changed = self.without_rewrites(during_build);
        if !changed.is_empty() {
            return Ok(changed);
        }
        loop {
            let most = if self.is_watched {
                COMPARE_EVERY
            } else {
                COMPARE_UNWATCHED_EVERY
            };
            // After this time the files are compared without an event.
            let _event = timeout(most, self.event()).await;
            self.settle().await;
            let changed = self.compare()?;
            if !changed.is_empty() {
                self.rewrites.retain(|path, _| !changed.contains(path));
                return Ok(changed);
            }
        }
    }

    /// Removes the files that each of the last builds has changed.
    fn without_rewrites(&mut self, mut changed: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        self.rewrites.retain(|path, _| changed.contains(path));
        for path in &changed {
            *self.rewrites.entry(path.clone()).or_default() += 1;
        }
        changed.retain(|path| {
            let builds = self.rewrites.get(path);
            builds.is_none_or(|builds| *builds < REWRITES_MAX)
        });
        changed
    }

    /// Waits for the end of a series of events.
    async fn settle(&self) {
        let end = Instant::now() + SETTLE_MAX;
        while Instant::now() < end && timeout(QUIET, self.event()).await.is_ok() {}
    }

    /// Waits for events and discards them.
    async fn event(&self) {
        let Some(events) = &self.events else {
            return pending().await;
        };
        let mut buffer = [0_u8; 4_096];
        loop {
            let Ok(mut ready) = events.readable().await else {
                return pending().await;
            };
            let read = ready.try_io(|events| {
                let read = rustix::io::read(events.get_ref(), buffer.as_mut_slice());
                read.map_err(io::Error::from)
            });
            match read {
                Ok(Ok(_bytes)) => return,
                Ok(Err(_closed)) => return pending().await,
                Err(_would_block) => {}
            }
        }
    }

    /// Reads the files again and returns the differences.
    fn compare(&mut self) -> Result<BTreeSet<PathBuf>, CliError> {
        let files = self.scan()?;
        let is_changed = |(path, file): &(&PathBuf, &SourceFile)| {
            let before = self.files.get(*path);
            before.is_none_or(|before| before.hash != file.hash)
        };
        let changed = files.iter().filter(is_changed).map(|(path, _)| path);
        let removed = self.files.keys().filter(|path| !files.contains_key(*path));
        let all = changed.chain(removed).cloned().collect();
        self.files = files;
        Ok(all)
    }

    fn scan(&mut self) -> Result<BTreeMap<PathBuf, SourceFile>, CliError> {
        let mut found = BTreeMap::new();
        let mut folders = vec![PathBuf::new()];
        self.is_watched = true;
        while let Some(folder) = folders.pop() {
            let path = self.folder.join(&folder);
            // Watched before it is read, so that no file is missed.
            self.is_watched &= self.watch(&path);
            let entries = match fs::read_dir(&path) {
                Ok(entries) => entries,
                Err(error) if folder.as_os_str().is_empty() => {
                    let what = format!("`{}` cannot be read", path.display());
                    return Err(CliError::new(&explain::INPUT, Exit::Usage, what).because(&error));
                }
                // Removed in the meantime, or not readable for the compiler either.
                Err(_) => continue,
            };
            for entry in entries.flatten() {
                if is_ignored(&entry.file_name()) {
                    continue;
                }
                let name = folder.join(entry.file_name());
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    if name != Path::new(BUILD_FOLDER) {
                        folders.push(name);
                    }
                } else if let Some(file) = self.read(&name) {
                    found.insert(name, file);
                }
                if found.len() + folders.len() > FILES_MAX {
                    let shown = self.folder.display();
                    let what = format!("`{shown}` has more than {FILES_MAX} source files");
                    return Err(CliError::new(&explain::INPUT, Exit::Usage, what)
                        .fix("keep the project in a folder of its own"));
                }
            }
        }
        for path in &self.named {
            self.is_watched &= path.parent().is_some_and(|folder| self.watch(folder));
            let name = path.strip_prefix(&self.folder).unwrap_or(path);
            found.extend(self.read(name).map(|file| (name.to_owned(), file)));
        }
        Ok(found)
    }

    /// Whether the system sends events for the entries of a folder from now on.
    fn watch(&self, folder: &Path) -> bool {
        let flags = WatchFlags::CREATE
            | WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::ATTRIB
            | WatchFlags::MOVE
            | WatchFlags::DELETE;
        let events = self.events.as_ref();
        events.is_some_and(|events| inotify::add_watch(events.get_ref(), folder, flags).is_ok())
    }

    /// A file with its hash. `None` if it is not a regular file, does not exist any more, or is the output of the command.
    fn read(&self, name: &Path) -> Option<SourceFile> {
        let path = self.folder.join(name);
        let file = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        if self.outputs.contains(&(file.dev(), file.ino())) {
            return None;
        }
        let stamp = Stamp {
            inode: file.ino(),
            length: file.len(),
            modified: (file.mtime(), file.mtime_nsec()),
            changed: (file.ctime(), file.ctime_nsec()),
        };
        if let Some(known) = self.files.get(name).filter(|known| known.stamp == stamp) {
            return Some(*known);
        }
        let mut hasher = DefaultHasher::new();
        if stamp.length > READ_BYTES_MAX {
            hasher.write_u64(stamp.length);
            hasher.write_i64(stamp.modified.0);
            hasher.write_i64(stamp.modified.1);
        } else {
            hasher.write(&fs::read(&path).ok()?);
        }
        let hash = hasher.finish();
        Some(SourceFile { stamp, hash })
    }
}

/// Whether a file or folder is no source: hidden files, backups of editors, programs, and what tools generate.
fn is_ignored(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with(['.', '#'])
        || name.ends_with('~')
        || name.ends_with(".wasm")
        || GENERATED.contains(&&*name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More than a change takes on a busy machine; a test that passes does not wait for it.
    const LONG: Duration = Duration::from_secs(60);

    struct Fixture {
        folder: tempfile::TempDir,
        sources: Sources,
    }

    impl Fixture {
        /// A project with two files, already built once.
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join("src")).unwrap();
            fs::write(folder.path().join("src/lib.rs"), "one").unwrap();
            fs::write(folder.path().join("README.md"), "one").unwrap();
            let sources = Sources::open(folder.path(), &[folder.path().join(".env")]).unwrap();
            Self { folder, sources }
        }

        fn write(&self, name: &str, text: &str) {
            let path = self.folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        async fn changed(&mut self) -> Vec<String> {
            let changed = timeout(LONG, self.sources.changed()).await;
            let changed = changed.unwrap().unwrap().into_iter();
            changed.map(|path| path.display().to_string()).collect()
        }

        /// Whether nothing has changed: only a later change of `README.md` is found.
        async fn has_only(&mut self, text: &str) {
            let readme = self.folder.path().join("README.md");
            let write = async {
                // Usually after the first comparison. The result is the same if it is found by that one.
                tokio::time::sleep(QUIET * 3).await;
                fs::write(&readme, text).unwrap();
            };
            let (changed, ()) = tokio::join!(timeout(LONG, self.sources.changed()), write);
            let changed = changed.unwrap().unwrap();
            assert_eq!(changed, BTreeSet::from([PathBuf::from("README.md")]));
        }
    }

    #[tokio::test]
    async fn saved_files_are_found_however_they_are_written() {
        let mut project = Fixture::new();
        project.write("src/lib.rs", "two");
        assert_eq!(project.changed().await, ["src/lib.rs"]);
        // As editors replace a file.
        project.write("src/.lib.rs.swp", "three");
        let folder = project.folder.path().join("src");
        fs::rename(folder.join(".lib.rs.swp"), folder.join("lib.rs")).unwrap();
        assert_eq!(project.changed().await, ["src/lib.rs"]);
        fs::remove_file(folder.join("lib.rs")).unwrap();
        assert_eq!(project.changed().await, ["src/lib.rs"]);
    }

    #[tokio::test]
    async fn files_saved_together_are_one_change() {
        let mut project = Fixture::new();
        let names: Vec<String> = (10..60).map(|n| format!("new/{n}.rs")).collect();
        for name in &names {
            project.write(name, "text");
        }
        assert_eq!(project.changed().await, names);
    }

    #[tokio::test]
    async fn changes_in_new_folders_are_found() {
        let mut project = Fixture::new();
        project.write("src/deep/er/mod.rs", "one");
        assert_eq!(project.changed().await, ["src/deep/er/mod.rs"]);
        project.write("src/deep/er/mod.rs", "two");
        assert_eq!(project.changed().await, ["src/deep/er/mod.rs"]);
    }

    #[tokio::test]
    async fn named_file_and_build_script_are_sources() {
        let mut project = Fixture::new();
        for name in [".env", "build"] {
            project.write(name, "one");
            assert_eq!(project.changed().await, [name]);
        }
    }

    #[tokio::test]
    async fn generated_and_unchanged_files_are_no_change() {
        let mut project = Fixture::new();
        for name in [
            "target/debug/x.rs",
            "node_modules/x.js",
            "build/test",
            ".venv/x.py",
            ".git/index",
            "src/lib.rs~",
            "my-agent.wasm",
        ] {
            project.write(name, "generated");
        }
        project.write("src/lib.rs", "one");
        project.has_only("two").await;
    }

    #[tokio::test]
    async fn file_that_every_build_changes_is_ignored() {
        let mut project = Fixture::new();
        for build in 1..REWRITES_MAX {
            project.write("stamp.txt", &format!("build {build}"));
            assert_eq!(project.changed().await, ["stamp.txt"]);
        }
        project.write("stamp.txt", "the next build");
        project.has_only("two").await;
        project.write("stamp.txt", "the build after that");
        project.has_only("three").await;
    }
}
