//! Lists, stores, reads and deletes the backups in a folder or in S3. Other files there are never touched.

use std::{
    fs::{self, File},
    io::{self, Seek as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_aws::{AwsError, Bucket};
use caxton_config::{BackupLocation, Config};
use caxton_files::durable;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::names::{BackupName, PREFIX, SUFFIX, newest};

const FOLDER_TIMEOUT: Duration = Duration::from_secs(60);

/// Backups cannot be stored or found.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    S3(#[from] AwsError),
    #[error("`backup.s3.region` and `backup.s3.credentials_file` are not set")]
    NoS3,
    #[error("{0}")]
    Location(&'static str),
    #[error("it contains no scheduled backup")]
    Empty,
    #[error("it contains backups of several clusters, or the newest is partial; name one of these: {}", .0.join(", "))]
    Ambiguous(Vec<String>),
}

#[derive(Debug)]
pub(crate) enum Storage {
    Folder(PathBuf),
    /// The prefix is empty, or ends with a slash.
    S3(Box<Bucket>, String),
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// A network file system can stall for ever. Later work then waits for the same thread, and takes no other.
async fn in_folder<T: Send + 'static>(
    time: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    static THREAD: Semaphore = Semaphore::const_new(1);
    let done = timeout(time, async {
        let thread = THREAD.acquire().await;
        blocking(move || {
            let _until_done = thread;
            work()
        })
        .await
    });
    let stalled = format!("the folder has not answered within {} s", time.as_secs());
    (done.await).map_err(|_late| io::Error::new(io::ErrorKind::TimedOut, stalled))?
}

fn file_names(folder: &Path) -> io::Result<Vec<String>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(folder)?.map(name).collect()
}

fn choose(names: &[String]) -> Result<BackupName, StorageError> {
    let names = names.iter().filter_map(|name| BackupName::parse(name));
    newest(names.collect()).map_err(|several| match several.as_slice() {
        [] => StorageError::Empty,
        several => StorageError::Ambiguous(several.iter().map(ToString::to_string).collect()),
    })
}

/// The folder is not created: a missing one may be a file system that is not mounted.
fn copy_into(folder: &Path, name: &BackupName, mut file: &File) -> io::Result<()> {
    let is_draft = |other: &&String| {
        let other = other.strip_prefix('.').and_then(BackupName::parse);
        other.is_some_and(|other| other.is_of_same_cluster(name))
    };
    // A node that was killed has left these.
    for earlier in file_names(folder)?.iter().filter(is_draft) {
        fs::remove_file(folder.join(earlier))?;
    }
    let draft = folder.join(format!(".{name}"));
    let mut copy = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&draft)?;
    file.rewind()?;
    let copied = io::copy(&mut file, &mut copy).and_then(|_bytes| copy.sync_all());
    if let Err(error) = copied.and_then(|()| fs::rename(&draft, folder.join(name.to_string()))) {
        let _removed_next_time = fs::remove_file(&draft);
        return Err(error);
    }
    durable::sync_folder(folder).map_err(|error| error.source)
}

impl Storage {
    pub(crate) fn open(config: &Config, location: &BackupLocation) -> Result<Self, StorageError> {
        Ok(match location {
            BackupLocation::Folder(folder) => Self::Folder(folder.clone()),
            BackupLocation::S3 { bucket, prefix } => {
                let separator = if prefix.is_empty() { "" } else { "/" };
                Self::S3(
                    Box::new(open_bucket(config, bucket)?),
                    format!("{prefix}{separator}"),
                )
            }
        })
    }

    pub(crate) async fn list(&self) -> Result<Vec<BackupName>, StorageError> {
        let names = match self {
            Self::Folder(folder) => {
                let folder = folder.clone();
                in_folder(FOLDER_TIMEOUT, move || file_names(&folder)).await?
            }
            Self::S3(bucket, prefix) => names_in(bucket, prefix).await?,
        };
        Ok(names
            .iter()
            .filter_map(|name| BackupName::parse(name))
            .collect())
    }

    /// Whether a backup is there. An object cannot lose a part of its `bytes`, but a file can.
    pub(crate) async fn has(&self, name: &str, bytes: u64) -> Result<bool, StorageError> {
        let is_listed = (self.list().await?.iter()).any(|listed| listed.to_string() == name);
        match self {
            Self::Folder(folder) if is_listed => {
                let file = folder.join(name);
                Ok(in_folder(FOLDER_TIMEOUT, move || fs::metadata(file))
                    .await?
                    .len()
                    == bytes)
            }
            _ => Ok(is_listed),
        }
    }

    pub(crate) async fn store(&self, name: &BackupName, file: File) -> Result<(), StorageError> {
        match self {
            Self::Folder(folder) => {
                let (folder, name) = (folder.clone(), name.clone());
                // A second more for each MiB.
                let time = FOLDER_TIMEOUT + Duration::from_secs(file.metadata()?.len() >> 20);
                in_folder(time, move || copy_into(&folder, &name, &file)).await?;
            }
            Self::S3(bucket, prefix) => {
                bucket
                    .put(&format!("{prefix}{name}"), Arc::new(file))
                    .await?
            }
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, name: &BackupName) -> Result<(), StorageError> {
        match self {
            Self::Folder(folder) => {
                let file = folder.join(name.to_string());
                in_folder(FOLDER_TIMEOUT, move || fs::remove_file(file)).await?;
            }
            Self::S3(bucket, prefix) => bucket.delete(&format!("{prefix}{name}")).await?,
        }
        Ok(())
    }
}

fn open_bucket(config: &Config, name: &str) -> Result<Bucket, StorageError> {
    Ok(Bucket::open(
        config,
        config.s3.as_ref().ok_or(StorageError::NoS3)?,
        name,
    )?)
}

async fn names_in(bucket: &Bucket, prefix: &str) -> Result<Vec<String>, AwsError> {
    let keys = bucket.list(&format!("{prefix}{PREFIX}")).await?;
    Ok(keys
        .iter()
        .filter_map(|key| key.strip_prefix(prefix))
        .map(str::to_owned)
        .collect())
}

/// The newest scheduled backup in a folder.
pub fn open_in_folder(folder: &Path) -> Result<(PathBuf, File), StorageError> {
    let path = folder.join(choose(&file_names(folder)?)?.to_string());
    let file = File::open(&path)?;
    Ok((path, file))
}

/// Downloads the object of a URL that ends with `.backup`, or else the newest scheduled backup below it. Returns its URL.
/// Blocks, and MUST NOT run in a task.
pub fn open_in_s3(config: &Config, url: &str, file: &mut File) -> Result<String, StorageError> {
    let location = BackupLocation::parse_s3(url).map_err(StorageError::Location)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let Storage::S3(bucket, prefix) = Storage::open(config, &location)? else {
        return Err(StorageError::NoS3);
    };
    let (key, url) = if url.ends_with(SUFFIX) {
        (prefix.trim_end_matches('/').to_owned(), url.to_owned())
    } else {
        let name = choose(&runtime.block_on(names_in(&bucket, &prefix))?)?;
        (format!("{prefix}{name}"), format!("{location}/{name}"))
    };
    runtime.block_on(bucket.get(&key, file))?;
    file.rewind()?;
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stalled_folder_fails_and_occupies_one_thread() {
        let (release, stalled) = std::sync::mpsc::channel::<()>();
        let brief = Duration::from_millis(10);
        let first = in_folder(brief, move || Ok(stalled.recv())).await;
        assert_eq!(first.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(in_folder(brief, || Ok(())).await.is_err());
        drop(release);
        in_folder(FOLDER_TIMEOUT, || Ok(())).await.unwrap();
    }
}
