//! `caxton message send --stream`: prints the parts of a reply, and resumes the stream of a run when its connection is lost.

use std::{io::Write as _, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_api::{
    paths,
    types::{Message, ReplyEvent, Reset, Sent},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{WAIT_LONGER, content, is_negative};
use crate::{
    args::SendArgs,
    client::{Client, Request},
    commands::App,
    error::CliError,
    exit::Exit,
    explain,
    render::shapes,
};

/// Printed parts that are kept for resets and for the comparison with the reply. Neither a reply nor the parts of a run are longer.
const PRINTED_BYTES_MAX: usize = 64 << 20;
/// The usual advice, to run the command again, would send a second message.
const LAGGED: &str = "the agent continues with this message; give it a journal, which stores the parts for slow readers";
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

/// The text of the valid parts, and the text on standard output. They differ after a reset: printed text cannot be removed.
#[derive(Default)]
struct Transcript {
    printed: Vec<u8>,
    /// The end of each valid part in `printed`.
    ends: Vec<usize>,
}

impl Transcript {
    fn valid_bytes(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Adds a part. Returns what is not printed yet, or `None` if it contradicts the printed text.
    fn add<'a>(&mut self, part: &'a [u8]) -> Option<&'a [u8]> {
        let valid = self.valid_bytes();
        let dropped = self.printed.get(valid..).unwrap_or_default();
        let (repeated, new) = part.split_at(part.len().min(dropped.len()));
        if !dropped.starts_with(repeated) {
            return None;
        }
        if valid < PRINTED_BYTES_MAX {
            self.printed.extend(new);
            self.ends.push(valid + part.len());
        }
        Some(new)
    }
}

struct Reply<'a> {
    app: &'a App,
    transcript: Transcript,
    /// The id of the request.
    run: Option<String>,
    /// Of the last event, if that is of a run.
    last_id: Option<String>,
}

/// Sends the request, prints the parts, and returns the reply without the text that they had.
pub(super) async fn receive(
    app: &App,
    client: &Client,
    args: &SendArgs,
    request: Request,
) -> Result<Sent, CliError> {
    let deadline = Instant::now() + args.timeout;
    let mut reply = Reply {
        app,
        transcript: Transcript::default(),
        run: None,
        last_id: None,
    };
    let mut result = reply.read(client, request.clone()).await;
    while let (Err(error), Some(run), Some(_)) = (&result, &reply.run, &reply.last_id)
        && is_interruption(error)
        && Instant::now() + RECONNECT_PAUSE < deadline
    {
        sleep(RECONNECT_PAUSE).await;
        // A repeated request also receives a reply that follows the run. A signature is valid only once.
        let request = if args.idempotency_key.is_some() && !args.sign {
            request.clone()
        } else {
            Request::get(paths::fill(paths::RUN_STREAM, &[run.as_str()]))
        };
        let request = request.header_if("last-event-id", reply.last_id.clone());
        let late = CliError::new(
            &explain::NO_ANSWER,
            Exit::TimedOut,
            "the run has not ended in time",
        );
        let late = late
            .fix(WAIT_LONGER)
            .command(format!("caxton run wait {run}"));
        // A new client chooses among the context's servers again.
        let client = app.client()?;
        result = timeout_at(deadline, reply.read(&client, request))
            .await
            .unwrap_or(Err(late));
    }
    reply.finish(result?)
}

fn is_interruption(error: &CliError) -> bool {
    error.code == explain::STREAM_ENDED.code
        || error.exit == Exit::Unreachable
        || matches!(error.status, Some(429 | 502..=504))
}

impl Reply<'_> {
    async fn read(&mut self, client: &Client, request: Request) -> Result<Sent, CliError> {
        let mut events = client.stream(request).await?;
        while let Some(event) = events.next().await? {
            // The lost parts are not stored, so the stream cannot resume.
            if let Err(error) = event.refuse_lagged() {
                self.last_id = None;
                return Err(error.fix(LAGGED));
            }
            // An unknown event of a newer node has none of the fields.
            let ReplyEvent {
                part,
                reset,
                sent,
                problem,
            } = serde_json::from_str(&event.data).unwrap_or_default();
            if let Some(result) = sent.map(Ok).or(problem.map(Err)) {
                return result.map_err(CliError::from);
            }
            self.last_id = event.id.filter(|id| id.contains('-'));
            if let Some(reset) = reset {
                self.reset(reset)?;
            }
            if let Some(part) = part {
                self.print(&part)?;
                self.run = self.run.take().or(part.in_reply_to);
            }
        }
        Err(CliError::new(
            &explain::STREAM_ENDED,
            Exit::Failed,
            "the node closed the stream before the reply",
        ))
    }

    fn reset(&mut self, reset: Reset) -> Result<(), CliError> {
        self.transcript.ends.truncate(reset.keep);
        if self.app.terminal.format.is_human() {
            return Ok(());
        }
        self.app.terminal.item(&shapes::RESET, &reset)
    }

    fn print(&mut self, part: &Message) -> Result<(), CliError> {
        if !self.app.terminal.format.is_human() {
            return self.app.terminal.item(&shapes::PART, part);
        }
        let bytes = content(part)?;
        loop {
            match self.transcript.add(&bytes) {
                Some([]) => return Ok(()),
                Some(new) => return self.app.terminal.raw(new),
                None => self.start_again()?,
            }
        }
    }

    /// Prints the valid text on a new line. `--quiet` does not hide the warning.
    fn start_again(&mut self) -> Result<(), CliError> {
        let (terminal, valid) = (&self.app.terminal, self.transcript.valid_bytes());
        self.transcript.printed.truncate(valid);
        terminal.raw(b"\n")?;
        writeln!(
            terminal.err(),
            "warning: the run was repeated with another answer, which replaces the text above"
        )?;
        terminal.raw(&self.transcript.printed)
    }

    fn finish(mut self, mut sent: Sent) -> Result<Sent, CliError> {
        if self.transcript.valid_bytes() < self.transcript.printed.len() {
            self.start_again()?;
        }
        if let (Some(state), None) = (sent.state.take(), &sent.answer) {
            let error = CliError::new(
                &explain::NO_ANSWER,
                Exit::Failed,
                format!("the run has ended as `{state}` without a reply"),
            );
            return Err(error.command(format!("caxton run show {}", sent.message)));
        }
        // A program that streams an answer also replies with all of it, for senders that receive no parts.
        let printed = self.transcript.printed.as_slice();
        if let Some(answer) = sent
            .answer
            .as_mut()
            .filter(|answer| !is_negative(&answer.performative))
            && let Some(rest) = content(answer)?
                .strip_prefix(printed)
                .filter(|_| !printed.is_empty())
        {
            (answer.content, answer.content_base64) = (None, Some(BASE64_STANDARD.encode(rest)));
        }
        Ok(sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_repeated_after_a_reset_is_not_printed_again() {
        let mut transcript = Transcript::default();
        for part in [b"ab", b"cd"] {
            assert_eq!(transcript.add(part).unwrap(), part);
        }
        transcript.ends.truncate(1);
        assert_eq!(transcript.add(b"x"), None);
        assert_eq!(transcript.add(b"c").unwrap(), b"");
        assert_eq!(transcript.add(b"de").unwrap(), b"e");
        assert_eq!(transcript.printed, b"abcde");
    }
}
