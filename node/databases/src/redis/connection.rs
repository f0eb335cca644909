//! RESP2, the protocol of Redis. Commands are queued, and sent together.
//!
//! SECURITY: each word has its length before it, so no value can become a command.

use std::fmt::Write as _;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{BufMut as _, Bytes};
use caxton_egress::{CallFailure, Client};
use serde_json::{Value, json};

use crate::{
    location::Location,
    outcome::{Error, Refusal},
    wire::Wire,
};

/// Of a status or an error.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Arrays inside each other. The JSON parsers of programs recurse.
const DEPTH_MAX: usize = 32;

pub struct Connection {
    pub(crate) wire: Wire,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connection")
    }
}

fn push_bytes(json: &mut String, bytes: &[u8]) {
    let value = str::from_utf8(bytes).map_or_else(
        |_binary| json!({"base64": STANDARD.encode(bytes)}),
        Value::from,
    );
    let _infallible = write!(json, "{value}");
}

fn number(text: &[u8]) -> Result<i64, Error> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(Error::malformed)
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// The server cannot be reached, is not trusted, or refuses the login.
    pub async fn open(
        client: &Client,
        url: &Location,
        password: Option<&[u8]>,
    ) -> Result<Self, CallFailure> {
        let mut stream = client.connect(&url.host, url.port).await?;
        if url.is_tls {
            stream = client.secure(stream, &url.host).await?;
        }
        let mut connection = Self {
            wire: Wire::new(stream),
        };
        let user = if url.user.is_empty() {
            "default"
        } else {
            &url.user
        };
        let login = password.map(|password| vec![b"AUTH".as_slice(), user.as_bytes(), password]);
        let selection =
            (!url.database.is_empty()).then(|| vec![b"SELECT".as_slice(), url.database.as_bytes()]);
        // `HELLO` fails without a login, and every user may send it.
        for command in login
            .into_iter()
            .chain(selection)
            .chain([vec![b"HELLO".as_slice(), b"2"]])
        {
            connection.queue(&command);
            connection
                .reply(LINE_BYTES_MAX)
                .await
                .map_err(Error::of_login)?;
        }
        connection.wire.traffic = (0, 0);
        Ok(connection)
    }

    pub fn queue(&mut self, words: &[&[u8]]) {
        let output = &mut self.wire.output;
        let _infallible = write!(output, "*{}\r\n", words.len());
        for word in words {
            let _infallible = write!(output, "${}\r\n", word.len());
            output.put_slice(word);
            output.put_slice(b"\r\n");
        }
    }

    /// The next line without its end.
    async fn line(&mut self) -> Result<Bytes, Error> {
        let mut searched = 0;
        loop {
            if let Some(end) = self
                .wire
                .input
                .iter()
                .skip(searched)
                .position(|byte| *byte == b'\n')
            {
                let line = self.wire.take(searched + end + 1).await?;
                return Ok(line.slice(..line.len().saturating_sub(2)));
            }
            searched = self.wire.input.len();
            if searched > LINE_BYTES_MAX {
                return Err(Error::malformed());
            }
            self.wire.receive().await?;
        }
    }

    /// Sends the queued commands, and returns the next reply as JSON. Bytes that are not UTF-8 are `{"base64": …}`.
    ///
    /// # Errors
    /// The reply is or contains an error, or exceeds `bytes_max`.
    pub async fn reply(&mut self, bytes_max: usize) -> Result<String, Error> {
        // For each open array, the number of elements that are still to come.
        let (mut json, mut open, mut refused) = (String::new(), Vec::new(), None);
        loop {
            let line = self.line().await?;
            match line.split_first().ok_or_else(Error::malformed)? {
                (b'+', status) => push_bytes(&mut json, status),
                (b'-', error) => {
                    let message = String::from_utf8_lossy(error);
                    refused.get_or_insert_with(|| {
                        Refusal::new(message.split(' ').next().unwrap_or_default(), &message)
                    });
                }
                (b':', digits) => json.push_str(&number(digits)?.to_string()),
                (b'$' | b'*', b"-1") => json.push_str("null"),
                (b'$', digits) => {
                    let bytes =
                        usize::try_from(number(digits)?).map_err(|_negative| Error::malformed())?;
                    if bytes > bytes_max.saturating_sub(json.len()) {
                        return Err(Error::too_large(bytes_max));
                    }
                    push_bytes(&mut json, &self.wire.take(bytes + 2).await?.slice(..bytes));
                }
                (b'*', b"0") => json.push_str("[]"),
                (b'*', digits) if open.len() < DEPTH_MAX => {
                    open.push(number(digits)?);
                    json.push('[');
                    continue;
                }
                _ => return Err(Error::malformed()),
            }
            while open.pop_if(|left| *left <= 1).is_some() {
                json.push(']');
            }
            if json.len() > bytes_max {
                return Err(Error::too_large(bytes_max));
            }
            let Some(left) = open.last_mut() else {
                return refused.map_or(Ok(json), |refusal| Err(Error::Refused(refusal)));
            };
            *left -= 1;
            json.push(',');
        }
    }
}
