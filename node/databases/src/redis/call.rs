//! The commands of an agent's call.
//!
//! One command that only reads is sent as it is. All others run in a script, which no other client interrupts, and which stores their
//! results under the call's key. A repeated call gets those.

use super::{commands::Command, connection::Connection};
use crate::{database::Once, outcome::Error};

/// `ARGV` has the seconds for which the results are kept, and then each command behind its number of words. Redis undoes nothing, so
/// the results are also stored if a command after the first has failed.
///
/// Lua rounds an integer beyond 2⁵³, so such a counter is read again as a text.
const SCRIPT: &str = "local kept = KEYS[1] and redis.call('GET', KEYS[1])
if kept then return cmsgpack.unpack(kept) end
local results, at = {}, 2
while at <= #ARGV do
  local words = tonumber(ARGV[at])
  local result = redis.pcall(unpack(ARGV, at + 1, at + words))
  local is_first, name = at == 2, ARGV[at + 1]
  if type(result) == 'number' and math.abs(result) >= 2^53 then
    is_first = false
    if name == 'HINCRBY' then result = redis.pcall('HGET', ARGV[at + 2], ARGV[at + 3])
    elseif name:find('^[ID][NE]CR') then result = redis.pcall('GET', ARGV[at + 2])
    else result = {err = 'ROUNDED ' .. name .. ' has taken effect, but its reply is too large an integer for a script of Redis'} end
  end
  results[#results + 1] = result
  if type(result) == 'table' and result.err then
    if is_first then return results end
    break
  end
  at = at + words + 1
end
if KEYS[1] then redis.call('SET', KEYS[1], cmsgpack.pack(results), 'EX', ARGV[1]) end
return results";
pub(super) const KEY_PREFIX: &str = "caxton:call:";
/// Fails unless the user may use the keys of results.
const PROBE: &str = "redis.call('GET', KEYS[1]) return redis.call('SET', KEYS[1], '', 'PX', 1)";

fn words(command: &Command) -> impl Iterator<Item = &[u8]> {
    std::iter::once(command.name.as_bytes()).chain(command.arguments.iter().map(Vec::as_slice))
}

impl Connection {
    /// Returns the replies as a JSON array.
    pub(crate) async fn run(
        &mut self,
        commands: &[Command],
        once: Once<'_>,
        bytes_max: usize,
    ) -> Result<String, Error> {
        if let [command] = commands
            && command.only_reads()
        {
            self.queue(&words(command).collect::<Vec<_>>());
            return Ok(format!("[{}]", self.reply(bytes_max).await?));
        }
        let (key, seconds) = (
            format!("{KEY_PREFIX}{}", once.key),
            once.kept_for.as_secs().to_string(),
        );
        let keys: &[&str] = if commands.iter().all(Command::only_reads) {
            &["0"]
        } else {
            &["1", &key]
        };
        let counts: Vec<_> = commands
            .iter()
            .map(|command| (command.arguments.len() + 1).to_string())
            .collect();
        let mut all: Vec<&[u8]> = ["EVAL", SCRIPT]
            .iter()
            .chain(keys)
            .map(|word| word.as_bytes())
            .collect();
        all.push(seconds.as_bytes());
        for (command, count) in commands.iter().zip(&counts) {
            all.push(count.as_bytes());
            all.extend(words(command));
        }
        self.queue(&all);
        self.reply(bytes_max).await
    }

    /// Fails if the server says that it has no such command.
    pub(crate) async fn refuse_unknown(&mut self, name: &str) -> Result<(), Error> {
        self.queue(&["COMMAND", "INFO", name].map(str::as_bytes));
        match self.reply(1 << 20).await {
            Ok(reply) if reply == "[null]" => Err(caxton_egress::FailureKind::Invalid
                .because(format!("the server has no command `{name}`"))
                .into()),
            Ok(_) | Err(Error::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Why this connection cannot write.
    pub(crate) async fn obstacle(&mut self) -> Result<Option<String>, Error> {
        self.queue(&["EVAL", PROBE, "1", &format!("{KEY_PREFIX}probe")].map(str::as_bytes));
        match self.reply(1 << 16).await {
            Ok(_) => Ok(None),
            Err(Error::Refused(refusal)) => Ok(Some(format!(
                "writes need `EVAL`, and `GET` and `SET` on the keys `{KEY_PREFIX}*`: {}",
                refusal.message
            ))),
            Err(error) => Err(error),
        }
    }
}
