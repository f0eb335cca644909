//! The programs on a device: their Unix socket, and the standard streams.

use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, PermissionsExt as _},
    path::{self, Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader,
    },
    net::UnixListener,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};

use super::{DeviceError, switchboard::ProgramId};
use crate::protocol::Request;

/// Programs at the same time; further ones wait.
const PROGRAMS_MAX: usize = 256;
/// The gateway has a lower limit, unless `messages.bytes_max` is above 32 MiB.
const LINE_BYTES_MAX: u64 = 64 << 20;
/// Bytes that a program has not read. Then it is disconnected.
const UNREAD_BYTES_MAX: usize = 64 << 20;
const UNREAD_LINES_MAX: usize = 65_536;

/// The lines for one program.
#[derive(Debug)]
pub(super) struct Outlet {
    lines: mpsc::Sender<(Bytes, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

impl Outlet {
    pub(super) fn new() -> (Self, mpsc::Receiver<(Bytes, OwnedSemaphorePermit)>) {
        let (lines, receiver) = mpsc::channel(UNREAD_LINES_MAX);
        (
            Self {
                lines,
                room: Arc::new(Semaphore::new(UNREAD_BYTES_MAX)),
            },
            receiver,
        )
    }

    /// `None` if the program has gone, or does not read. A line of any size fits while no other is unread.
    pub(super) fn send(&self, line: Bytes) -> Option<()> {
        let room = Arc::clone(&self.room)
            .try_acquire_many_owned(line.len().min(UNREAD_BYTES_MAX).try_into().ok()?)
            .ok()?;
        self.lines.try_send((line, room)).ok()
    }
}

#[derive(Debug)]
pub(super) enum Input {
    Joined(ProgramId, Outlet),
    Line(ProgramId, Vec<u8>),
    /// A request to the local endpoint, with the key of the second program.
    Post(ProgramId, ProgramId, Box<Request>),
    /// The program sends nothing more, and may still read.
    Ended(ProgramId),
}

/// Passes the lines of one program in both directions, until its sender is dropped. Returns whether one was an error.
pub(super) async fn serve(
    program: ProgramId,
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    inputs: mpsc::Sender<Input>,
) -> bool {
    let ((sender, mut lines), mut has_failed) = (Outlet::new(), false);
    let read = async {
        inputs.send(Input::Joined(program, sender)).await?;
        let mut reader = BufReader::new(reader);
        loop {
            let mut line = Vec::new();
            let length = (&mut reader)
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut line)
                .await
                .unwrap_or(0) as u64;
            if length == 0 || length == LINE_BYTES_MAX {
                return inputs.send(Input::Ended(program)).await;
            }
            if !line.trim_ascii().is_empty() {
                inputs.send(Input::Line(program, line)).await?;
            }
        }
    };
    let write = async {
        while let Some((line, _room)) = lines.recv().await {
            has_failed |= line.starts_with(br#"{"type":"error""#);
            // The lines of a program that has gone are still read.
            if writer.write_all(&line).await.is_ok() {
                let _gone = writer.flush().await;
            }
        }
    };
    let read = async {
        let _stopping = read.await;
        std::future::pending().await
    };
    tokio::select! {
        () = read => {}
        () = write => {}
    }
    has_failed
}

/// The socket for programs. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct Socket {
    listener: UnixListener,
    path: PathBuf,
    places: Arc<Semaphore>,
}

impl Socket {
    /// SECURITY: every process that can open the socket acts as the agent. Its owner can, and in a setgid folder also the group.
    pub(super) fn bind(path: &Path) -> Result<Self, DeviceError> {
        let failed = || {
            DeviceError::system(format!(
                "cannot listen on `{}`; choose another socket with --socket",
                path.display()
            ))
        };
        let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
        if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
            fs::remove_file(path).map_err(failed())?;
        }
        let folder = path::absolute(path)
            .ok()
            .and_then(|path| fs::metadata(path.parent()?).ok());
        let is_shared = folder.is_some_and(|folder| folder.permissions().mode() & 0o2000 != 0);
        // No client can connect before the socket listens, which is after its mode is set.
        let bind = || {
            let socket = tokio::net::UnixSocket::new_stream()?;
            socket.bind(path)?;
            fs::set_permissions(
                path,
                fs::Permissions::from_mode(if is_shared { 0o660 } else { 0o600 }),
            )?;
            socket.listen(128)
        };
        Ok(Self {
            listener: bind().map_err(failed())?,
            path: path.to_owned(),
            places: Arc::new(Semaphore::new(PROGRAMS_MAX)),
        })
    }

    /// # Cancel safety
    /// Safe: no connection is lost.
    pub(super) async fn accept(&self) -> Option<(tokio::net::UnixStream, OwnedSemaphorePermit)> {
        let place = Arc::clone(&self.places).acquire_owned().await.ok()?;
        self.listener
            .accept()
            .await
            .ok()
            .map(|(stream, _)| (stream, place))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let _removed_already = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_lines_of_a_program_are_bounded() {
        let ((outlet, mut lines), line) = (Outlet::new(), Bytes::from(vec![0; 1 << 20]));
        assert_eq!(
            (0..100).map_while(|_| outlet.send(line.clone())).count(),
            64
        );
        drop(lines.try_recv());
        assert_eq!(outlet.send(line), Some(()));
    }

    #[tokio::test]
    async fn only_a_setgid_folder_shares_the_socket() {
        for (of_folder, expected) in [(0o755, 0o600), (0o2750, 0o660)] {
            let folder = tempfile::tempdir().unwrap();
            fs::set_permissions(&folder, fs::Permissions::from_mode(of_folder)).unwrap();
            let socket = Socket::bind(&folder.path().join("agent.sock")).unwrap();
            assert_eq!(
                fs::metadata(&socket.path).unwrap().permissions().mode() & 0o777,
                expected
            );
        }
    }
}
