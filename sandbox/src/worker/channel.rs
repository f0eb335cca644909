//! Frames on a Unix socket.
//!
//! The runtime watches the socket only for reading. Otherwise each read of the other process would wake this one.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{Interest, unix::AsyncFd};
use tokio::sync::Notify;

use super::wire::{Wire, decode, put_frame};

/// The size that a buffer has between large frames: × 3 sockets = 48 KiB for each worker.
const BUFFER_BYTES: usize = 16 << 10;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[expect(
    unsafe_code,
    reason = "tokio's safe sockets are always watched in both directions"
)]
fn watch(socket: Arc<UnixStream>, interest: Interest) -> io::Result<AsyncFd<Arc<UnixStream>>> {
    // SAFETY: the result shares the ownership of the socket, so its descriptor stays open and the same.
    Ok(unsafe { AsyncFd::register_with_interest(socket, interest) }?)
}

/// The two directions of a socket.
pub(super) fn split(socket: UnixStream) -> io::Result<(Receiver, Sender)> {
    socket.set_nonblocking(true)?;
    let sender = Sender(Arc::new(socket.try_clone()?));
    let receiver = Receiver {
        socket: watch(Arc::new(socket), Interest::READABLE)?,
        buffer: vec![0; BUFFER_BYTES],
        start: 0,
        end: 0,
    };
    Ok((receiver, sender))
}

#[derive(Debug)]
pub(super) struct Receiver {
    socket: AsyncFd<Arc<UnixStream>>,
    buffer: Vec<u8>,
    /// The part of the buffer that was read and not decoded yet.
    start: usize,
    end: usize,
}

impl Receiver {
    /// The next value. `bytes_max` is asked when its length is known.
    pub(super) async fn next<T: Wire>(&mut self, bytes_max: impl Fn() -> usize) -> io::Result<T> {
        // A peer that always has more must not keep this thread from other tasks.
        tokio::task::coop::consume_budget().await;
        loop {
            let unread = self.buffer.get(self.start..self.end).unwrap_or_default();
            let mut needed = 4;
            if let Some((length, rest)) = unread.split_first_chunk() {
                let length = u32::from_le_bytes(*length) as usize;
                if length > bytes_max() {
                    return Err(io::Error::other("a frame is too large"));
                }
                needed += length;
                if let Some(frame) = rest.get(..length) {
                    self.start += needed;
                    return decode(frame);
                }
            }
            self.read(needed).await?;
        }
    }

    /// Reads more, with room for a frame of `needed` bytes.
    async fn read(&mut self, needed: usize) -> io::Result<()> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        self.buffer.resize(needed.max(BUFFER_BYTES), 0);
        self.buffer.shrink_to_fit();
        let free = self.buffer.get_mut(self.end..).unwrap_or_default();
        let mut ready = self.socket.readable().await?;
        match ready.try_io(|socket| (&**socket.get_ref()).read(free)) {
            Ok(Ok(0)) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(Ok(read)) => {
                if read < free.len() {
                    // The socket is empty: this saves the call that would say so.
                    ready.clear_ready();
                }
                self.end += read;
                Ok(())
            }
            Ok(Err(error)) => Err(error),
            Err(_would_block) => Ok(()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Sender(Arc<UnixStream>);

impl Sender {
    pub(super) async fn send(&mut self, value: &(impl Wire + Sync)) -> io::Result<()> {
        let mut frame = Vec::new();
        put_frame(value, &mut frame);
        self.write(&frame).await
    }

    pub(super) async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match (&*self.0).write(bytes) {
                Ok(written) => bytes = bytes.split_at(written).1,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let socket = watch(Arc::clone(&self.0), Interest::WRITABLE)?;
                    drop(socket.writable().await?);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Frames that wait to be sent together. An instance has at most one order or answer here, and its removal.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    frames: Mutex<Vec<u8>>,
    filled: Notify,
}

impl Outbox {
    pub(super) fn push(&self, value: &impl Wire) {
        put_frame(value, &mut lock(&self.frames));
        self.filled.notify_one();
    }

    /// Sends the frames until the socket fails.
    pub(super) async fn send_all(&self, mut sender: Sender) -> io::Error {
        let mut frames = Vec::new();
        loop {
            self.filled.notified().await;
            std::mem::swap(&mut frames, &mut lock(&self.frames));
            if let Err(error) = sender.write(&frames).await {
                return error;
            }
            frames.clear();
            frames.shrink_to(BUFFER_BYTES);
        }
    }
}

/// The next value on a blocking socket, from the node.
pub(super) fn read_frame<T: Wire>(socket: &mut impl io::Read) -> io::Result<T> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_le_bytes(length) as usize];
    socket.read_exact(&mut frame)?;
    decode(&frame)
}

/// Sends a value on a blocking socket.
pub(super) fn write_frame(mut socket: &UnixStream, value: &impl Wire) -> io::Result<()> {
    let mut frame = Vec::new();
    put_frame(value, &mut frame);
    socket.write_all(&frame)
}
