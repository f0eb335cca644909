//! The extended protocol of PostgreSQL, version 3.0. Statements are queued, and sent together.
//!
//! Only the messages of the usual drivers are used, and each batch ends with `Sync`, because poolers count those.
//!
//! SECURITY: a value is never part of a statement's text, and the server refuses a text with a second statement.

use std::{sync::Arc, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use caxton_egress::FailureKind;

use crate::{
    outcome::{Error, Refusal},
    wire::Wire,
};

/// What a message without rows may have in any case, such as an error that quotes a value.
const CONTROL_BYTES_MAX: usize = 1 << 20;
/// What a row or a column costs in memory besides its bytes.
const ITEM_BYTES: usize = 32;

/// The result of one statement.
#[derive(Debug, Default)]
pub struct Rows {
    /// Names, with the ids of their types.
    pub(super) columns: Vec<(String, u32)>,
    /// As the server has sent them.
    pub(super) rows: Vec<Bytes>,
    /// The rows that it has returned or changed.
    pub count: u64,
    /// Whether its command tag reports changed rows.
    pub(super) is_change: bool,
    /// The ids of the types of a described statement's parameters.
    pub(super) parameter_types: Vec<u32>,
}

impl Rows {
    /// The values of each row, as text.
    pub fn iter(&self) -> impl Iterator<Item = impl Iterator<Item = Option<&[u8]>>> {
        self.rows.iter().map(|row| {
            let mut rest = row.get(2..).unwrap_or_default();
            std::iter::from_fn(move || {
                let Ok(length) = usize::try_from(rest.try_get_i32().ok()?) else {
                    return Some(None);
                };
                let (value, behind) = rest.split_at_checked(length)?;
                rest = behind;
                Some(Some(value))
            })
        })
    }

    /// What it costs in memory.
    pub(super) fn bytes(&self) -> usize {
        let rows = self.rows.iter().map(Bytes::len);
        let columns = self.columns.iter().map(|(name, _)| name.len());
        rows.chain(columns).map(|bytes| bytes + ITEM_BYTES).sum()
    }

    /// A value of the first row, unless it is null.
    #[must_use]
    pub fn text(&self, column: usize) -> Option<&str> {
        str::from_utf8(self.iter().next()?.nth(column)??).ok()
    }
}

pub struct Connection {
    pub(crate) wire: Wire,
    /// Batches that were sent and whose replies will be discarded.
    unread: usize,
    /// The statement with which each batch begins, and whether the open batch has it.
    prelude: Option<(Arc<str>, bool)>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connection")
    }
}

pub(super) fn put_text(output: &mut BytesMut, text: &str) {
    output.put_slice(text.as_bytes());
    output.put_u8(0);
}

/// A length in a message. The limits of a call are far below the 2 GiB that it can state.
fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

fn take_text(body: &mut &[u8]) -> Result<String, Error> {
    let end = body
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(Error::malformed)?;
    let text = String::from_utf8_lossy(body.get(..end).unwrap_or_default()).into_owned();
    body.advance(end + 1);
    Ok(text)
}

/// The fields of an `ErrorResponse`, and whether the server ends the connection after it.
pub(super) fn refusal(mut body: &[u8]) -> (Refusal, bool) {
    let (mut code, mut message, mut is_fatal) = (String::new(), String::new(), false);
    while let (Ok(field), Ok(text)) = (body.try_get_u8(), take_text(&mut body)) {
        match field {
            b'C' => code = text,
            b'M' => message.insert_str(0, &text),
            b'D' | b'H' => message.extend([". ", &text]),
            b'V' => is_fatal = text != "ERROR",
            _ => {}
        }
    }
    (Refusal::new(&code, &message), is_fatal)
}

fn columns(mut body: &[u8]) -> Result<Vec<(String, u32)>, Error> {
    let count = body.try_get_u16().map_err(|_short| Error::malformed())?;
    let column = |_| {
        let name = take_text(&mut body)?;
        let (fields, behind) = body.split_at_checked(18).ok_or_else(Error::malformed)?;
        body = behind;
        Ok((name, fields.get(6..).unwrap_or_default().get_u32()))
    };
    (0..count).map(column).collect()
}

impl Connection {
    pub(super) const fn new(wire: Wire) -> Self {
        Self {
            wire,
            unread: 0,
            prelude: None,
        }
    }

    /// Makes each batch a transaction with this `statement_timeout` and UTF-8. Behind a pooler, a setting of the session would go to other
    /// clients, and be missing from the next transaction.
    pub fn set_timeout(&mut self, timeout: Duration) {
        let sql = format!(
            "SELECT set_config('statement_timeout', '{}', true), set_config('client_encoding', 'UTF8', true)",
            timeout.as_millis()
        );
        self.prelude = Some((sql.into(), false));
    }

    /// Queues a message. That of the startup has no tag.
    pub(super) fn put(&mut self, tag: Option<u8>, fill: impl FnOnce(&mut BytesMut)) {
        let output = &mut self.wire.output;
        output.extend(tag);
        let start = output.len();
        output.put_i32(0);
        fill(output);
        let bytes = length(output.len() - start).to_be_bytes();
        if let Some(field) = output.get_mut(start..start + 4) {
            field.copy_from_slice(&bytes);
        }
    }

    /// The tag and the body of the next message.
    pub(super) async fn message(&mut self, bytes_max: usize) -> Result<(u8, Bytes), Error> {
        let mut head = self.wire.take(5).await?;
        let (tag, bytes) = (head.get_u8(), head.get_u32() as usize);
        let bytes = bytes.checked_sub(4).ok_or_else(Error::malformed)?;
        // A stored result is a third larger than its JSON.
        if bytes
            > bytes_max
                .saturating_add(bytes_max / 2)
                .max(CONTROL_BYTES_MAX)
        {
            return Err(if b"DEN".contains(&tag) {
                Error::too_large(bytes_max)
            } else {
                Error::malformed()
            });
        }
        Ok((tag, self.wire.take(bytes).await?))
    }

    fn parse(&mut self, sql: &str) {
        self.put(Some(b'P'), |output| {
            output.put_u8(0);
            put_text(output, sql);
            output.put_u16(0);
        });
    }

    /// Queues a statement without a NUL, with at most 65,535 parameters. Unless `rows_max` is 0, the server describes its columns, and stops
    /// it after so many rows.
    pub(super) fn queue_bounded(&mut self, sql: &str, parameters: &[Option<&str>], rows_max: u32) {
        self.parse(sql);
        self.put(Some(b'B'), |output| {
            // The unnamed portal and statement, and values as text.
            output.put_u32(0);
            output.put_u16(u16::try_from(parameters.len()).unwrap_or(u16::MAX));
            for parameter in parameters {
                output.put_i32(parameter.map_or(-1, |text| length(text.len())));
                output.put_slice(parameter.unwrap_or_default().as_bytes());
            }
            output.put_u16(0);
        });
        if rows_max > 0 {
            self.put(Some(b'D'), |output| output.put_slice(b"P\0"));
        }
        self.put(Some(b'E'), |output| {
            output.put_u8(0);
            output.put_u32(rows_max);
        });
    }

    /// Queues a statement without a NUL, with at most 65,535 parameters.
    pub fn queue(&mut self, sql: &str, parameters: &[Option<&str>]) {
        if let Some((prelude, is_queued @ false)) = &mut self.prelude {
            *is_queued = true;
            let prelude = Arc::clone(prelude);
            self.queue_bounded(&prelude, &[], 0);
        }
        self.queue_bounded(sql, parameters, 0);
    }

    /// Queues a question for the types of a statement's parameters. The statement does not run.
    pub(super) fn queue_description(&mut self, sql: &str) {
        self.parse(sql);
        self.put(Some(b'D'), |output| output.put_slice(b"S\0"));
    }

    /// Ends a batch whose results are dropped. The next [`Self::results`] fails if the server has refused it.
    pub(super) fn end_unread(&mut self) {
        self.put(Some(b'S'), |_| {});
        self.unread += 1;
    }

    /// Sends the queued statements, and returns their results. Without `BEGIN` they are one transaction.
    ///
    /// # Errors
    /// The server has refused one and skipped the rest, or the results exceed `bytes_max`.
    pub async fn results(&mut self, bytes_max: usize) -> Result<Vec<Rows>, Error> {
        self.put(Some(b'S'), |_| {});
        let has_prelude =
            (self.prelude.as_mut()).is_some_and(|(_, is_queued)| std::mem::take(is_queued));
        self.discard_unread().await?;
        let all = self.batch(bytes_max).await?;
        Ok(all.into_iter().skip(has_prelude.into()).collect())
    }

    async fn discard_unread(&mut self) -> Result<(), Error> {
        while self.unread > 0 {
            // SECURITY: a connection that could not be reset is not used.
            self.batch(CONTROL_BYTES_MAX)
                .await
                .map_err(|error| match error {
                    Error::Refused(Refusal { message, .. }) => Error::Broken(message),
                    other => other,
                })?;
            self.unread -= 1;
        }
        Ok(())
    }

    /// Reads one batch.
    async fn batch(&mut self, bytes_max: usize) -> Result<Vec<Rows>, Error> {
        let (mut all, mut current, mut refused, mut used) = (Vec::new(), Rows::default(), None, 0);
        loop {
            let (tag, body) = self.message(bytes_max).await?;
            match tag {
                b'T' => current.columns = columns(&body)?,
                // A copy, so that a short row does not keep a whole buffer.
                b'D' => current.rows.push(Bytes::copy_from_slice(&body)),
                b't' => {
                    let (ids, _) = body.get(2..).unwrap_or_default().as_chunks();
                    all.push(Rows {
                        parameter_types: ids.iter().copied().map(u32::from_be_bytes).collect(),
                        ..Rows::default()
                    });
                }
                // Complete, empty, or stopped at its number of rows.
                b'C' | b'I' | b's' => {
                    let words = take_text(&mut &*body).unwrap_or_default();
                    let count = words
                        .rsplit(' ')
                        .next()
                        .and_then(|count| count.parse().ok());
                    current.count = count.unwrap_or(current.rows.len() as u64);
                    let verb = words.split(' ').next().unwrap_or_default();
                    current.is_change = current.count > 0
                        && ["INSERT", "UPDATE", "DELETE", "MERGE"].contains(&verb);
                    all.push(std::mem::take(&mut current));
                }
                b'E' => match refusal(&body) {
                    (refusal, true) => return Err(Error::Broken(refusal.message)),
                    (refusal, false) => refused = Some(refusal),
                },
                b'Z' => return refused.map_or(Ok(all), |refusal| Err(Error::Refused(refusal))),
                b'G' | b'H' | b'W' => {
                    return Err(FailureKind::Invalid
                        .because("`COPY` is not supported")
                        .into());
                }
                // Acknowledgements, notices, notifications and changed settings.
                b'1' | b'2' | b'n' | b'N' | b'A' | b'S' => continue,
                _ => return Err(Error::malformed()),
            }
            used += body.len() + ITEM_BYTES;
            // This bounds the memory. The caller checks the size of the result exactly.
            if used
                > bytes_max
                    .saturating_mul(2)
                    .saturating_add(CONTROL_BYTES_MAX)
            {
                return Err(Error::too_large(bytes_max));
            }
        }
    }
}
