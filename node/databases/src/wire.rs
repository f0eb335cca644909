//! The buffers of one connection.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes, BytesMut};
use caxton_egress::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

const READ_BYTES: usize = 16 << 10;
/// An idle connection keeps no larger buffer.
const KEPT_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Wire {
    stream: Stream,
    pub(crate) input: BytesMut,
    pub(crate) output: BytesMut,
    /// Whether one of the buffers has exceeded [`KEPT_BYTES_MAX`].
    has_grown: bool,
    /// Bytes sent and received since they were last taken.
    pub(crate) traffic: (usize, usize),
}

impl Wire {
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
            has_grown: false,
            traffic: (0, 0),
        }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_grown |= self.output.len() > KEPT_BYTES_MAX;
        while !self.output.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.output.advance(written);
            self.traffic.0 += written;
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    pub(crate) async fn send(&mut self) -> io::Result<()> {
        poll_fn(|context| self.poll_send(context)).await
    }

    /// Reads more bytes, and sends the output meanwhile: a server stops reading while its replies are unread.
    pub(crate) async fn receive(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        let read = poll_fn(|context| {
            // A server that has ended the connection has often sent the reason before.
            let sent = self.poll_send(context);
            match (
                pin!(self.stream.read_buf(&mut self.input)).poll(context),
                sent,
            ) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
                (read, _) => read,
            }
        });
        match read.await? {
            0 => return Err(io::Error::other("the server has closed it")),
            read => self.traffic.1 += read,
        }
        self.has_grown |= self.input.len() > KEPT_BYTES_MAX;
        Ok(())
    }

    /// Waits until the input has this many bytes. The caller has bounded them.
    pub(crate) async fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.input.len() < bytes {
            self.receive().await?;
        }
        Ok(())
    }

    pub(crate) async fn take(&mut self, bytes: usize) -> io::Result<Bytes> {
        self.fill(bytes).await?;
        Ok(self.input.split_to(bytes).freeze())
    }

    pub(crate) fn shrink(&mut self) {
        if std::mem::take(&mut self.has_grown) {
            (self.input, self.output) = (self.input.as_ref().into(), self.output.as_ref().into());
        }
    }
}
