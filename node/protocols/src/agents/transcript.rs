//! Turns the parts of a reply into text that only grows. Pure.
//!
//! A run that is repeated after a crash withdraws its last parts, which a client of OpenAI's protocol has already shown. The
//! stream can continue only if the new parts repeat them.

/// The new parts contradict what the client has received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Diverged;

#[derive(Debug, Default)]
pub(super) struct Transcript {
    /// All that the client has received.
    shown: String,
    /// The end of each valid part in it.
    ends: Vec<usize>,
}

impl Transcript {
    fn valid(&self) -> usize {
        self.ends.last().copied().unwrap_or_default()
    }

    /// Returns what is new of a part.
    pub(super) fn push<'a>(&mut self, part: &'a str) -> Result<&'a str, Diverged> {
        let withdrawn = self.shown.get(self.valid()..).ok_or(Diverged)?;
        let new = part
            .strip_prefix(withdrawn)
            .or_else(|| withdrawn.starts_with(part).then_some(""));
        let new = new.ok_or(Diverged)?;
        self.ends.push(self.valid() + part.len());
        self.shown += new;
        Ok(new)
    }

    pub(super) fn reset(&mut self, keep: usize) {
        self.ends.truncate(keep);
    }

    /// Returns what is new of the reply. Many agents repeat their parts in it, or their last ones after a call of a tool.
    pub(super) fn finish<'a>(&self, reply: &'a str) -> Result<&'a str, Diverged> {
        if let Some(rest) = reply.strip_prefix(&self.shown) {
            return Ok(rest);
        }
        if self.valid() < self.shown.len() {
            return Err(Diverged);
        }
        let is_repeated =
            self.shown.ends_with(reply) && self.ends.contains(&(self.shown.len() - reply.len()));
        Ok(if is_repeated { "" } else { reply })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A number is a reset, and the last item is the reply.
    fn shown(items: &str) -> Result<String, Diverged> {
        let (parts, reply) = items.rsplit_once('|').unwrap_or(("", items));
        let (mut transcript, mut all) = (Transcript::default(), String::new());
        for part in parts.split('|') {
            match part.parse() {
                Ok(keep) => transcript.reset(keep),
                Err(_) => all += transcript.push(part)?,
            }
        }
        Ok(all + transcript.finish(reply)?)
    }

    #[test]
    fn client_receives_each_text_once() {
        for (items, expected) in [
            ("ab", "ab"),
            ("a|b|ab", "ab"),
            ("a|b|abc", "abc"),
            ("a|b|", "ab"),
            ("a|b|done", "abdone"),
            ("wait.|b|c|bc", "wait.bc"),
            ("to|do|o", "todoo"),
            ("a|bä|c|1|b|äcd|abäcd", "abäcd"),
            ("a|b|0|abc", "abc"),
        ] {
            assert_eq!(shown(items).as_deref(), Ok(expected), "{items}");
        }
    }

    #[test]
    fn repetition_with_another_text_is_detected() {
        for items in ["a|b|1|x|ax", "a|bb|1|b|ab", "ä|0|ö|ö", "a|b|1|done"] {
            assert_eq!(shown(items), Err(Diverged), "{items}");
        }
    }
}
