//! The programs on a device: their Unix socket, and the standard streams.

use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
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

/// Programs at the same time; further ones wait.
const PROGRAMS_MAX: usize = 256;
/// The gateway has a lower limit, unless `messages.bytes_max` is above 32 MiB.
const LINE_BYTES_MAX: u64 = 64 << 20;
/// Lines that a program has not read. Then it is disconnected.
const UNREAD_MAX: usize = 65_536;

#[derive(Debug)]
pub(super) enum Input {
    Joined(ProgramId, mpsc::Sender<Bytes>),
    Line(ProgramId, Vec<u8>),
    /// The program sends nothing more, and may still read.
    Ended(ProgramId),
}

/// Passes the lines of one program in both directions, until its sender is dropped.
pub(super) async fn serve(
    program: ProgramId,
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    inputs: mpsc::Sender<Input>,
) {
    let (sender, mut lines) = mpsc::channel::<Bytes>(UNREAD_MAX);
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
        while let Some(line) = lines.recv().await {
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
}

/// The socket for programs. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct Socket {
    listener: UnixListener,
    path: PathBuf,
    places: Arc<Semaphore>,
}

impl Socket {
    /// SECURITY: every process that can open the socket acts as the agent. Its owner and group can; the folder decides who reaches it.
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
        // No client can connect before the socket listens, which is after its mode is set.
        let bind = || {
            let socket = tokio::net::UnixSocket::new_stream()?;
            socket.bind(path)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o660))?;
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
