//! A client of the socket of `caxton agent connect`, with one request at a time.

use std::{io, time::Duration};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    time::timeout,
};

use super::Settings;
use crate::{error::CliError, exit::Exit, explain};

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Local {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
}

impl Local {
    pub(super) async fn connect(socket: &std::path::Path) -> io::Result<Self> {
        let (reader, writer) = UnixStream::connect(socket).await?.into_split();
        Ok(Self {
            lines: BufReader::new(reader).lines(),
            writer,
        })
    }

    pub(super) async fn write(&mut self, request: &Value) -> io::Result<()> {
        self.writer
            .write_all(format!("{request}\n").as_bytes())
            .await
    }

    /// The next line, without its `ref`.
    ///
    /// # Cancel safety
    /// Safe: no line is lost.
    pub(super) async fn read(&mut self) -> io::Result<Value> {
        let line = self
            .lines
            .next_line()
            .await?
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut fields: serde_json::Map<String, Value> = serde_json::from_str(&line)?;
        fields.remove("ref");
        Ok(fields.into())
    }

    pub(super) async fn ask(&mut self, request: &Value) -> io::Result<Value> {
        self.write(request).await?;
        self.read().await
    }
}

/// The status of the service.
pub(super) async fn status(settings: &Settings) -> Result<Value, CliError> {
    let ask = async {
        Local::connect(&settings.socket)
            .await?
            .ask(&json!({ "type": "status" }))
            .await
    };
    let mut status = timeout(STATUS_TIMEOUT, ask)
        .await
        .unwrap_or_else(|late| Err(late.into()))
        .map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                    "`caxton agent connect` does not run".to_owned()
                }
                _ => format!("`{}` does not answer: {error}", settings.socket.display()),
            };
            CliError::new(
                &explain::DEVICE,
                Exit::Unreachable,
                "this device is not connected",
            )
            .why(why)
            .command(format!("caxton agent connect{}", settings.flag))
        })?;
    status
        .as_object_mut()
        .and_then(|fields| fields.remove("type"));
    Ok(status)
}
