//! Which commands an agent may send. Pure.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_egress::{CallFailure, FailureKind};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::call::KEY_PREFIX;
use crate::settings::Settings;

/// Lua passes at most 8,000 values to a function.
const WORDS_MAX: usize = 7_000;

/// The commands for data that only read. `KEYS` is not among them, because it blocks the server.
const READS: &str = "BITCOUNT BITPOS EXISTS EXPIRETIME GEODIST GEOHASH GEOPOS GEOSEARCH GET GETBIT GETRANGE HEXISTS HGET HGETALL HKEYS \
    HLEN HMGET HRANDFIELD HSCAN HSTRLEN HVALS LINDEX LLEN LPOS LRANGE MGET PFCOUNT PING PTTL SCAN SCARD SDIFF SINTER SINTERCARD \
    SISMEMBER SMEMBERS SMISMEMBER SRANDMEMBER SSCAN STRLEN SUNION TTL TYPE XLEN XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER \
    ZLEXCOUNT ZMSCORE ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION";
/// Those that write. `COPY` and `MOVE` are not among them, because they reach other databases of the server.
const WRITES: &str = "APPEND DECR DECRBY DEL EXPIRE EXPIREAT GEOADD GETDEL GETEX GETSET HDEL HINCRBY HINCRBYFLOAT HMSET HSET HSETNX INCR \
    INCRBY INCRBYFLOAT LINSERT LMOVE LMPOP LPOP LPUSH LPUSHX LREM LSET LTRIM MSET MSETNX PERSIST PEXPIRE PEXPIREAT PFADD PFMERGE PSETEX \
    RENAME RENAMENX RPOP RPUSH RPUSHX SADD SDIFFSTORE SET SETBIT SETEX SETNX SETRANGE SINTERSTORE SMOVE SPOP SREM SUNIONSTORE UNLINK \
    XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XREADGROUP XTRIM ZADD ZINCRBY ZINTERSTORE ZMPOP ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYLEX \
    ZREMRANGEBYRANK ZREMRANGEBYSCORE ZUNIONSTORE";
/// These change or occupy a connection, or cannot run in a script. The server refuses any others of that kind there.
const NEVER: &str = "ACL AUTH CLIENT CONFIG DISCARD EVAL EVALSHA EXEC FCALL FUNCTION HELLO MONITOR MULTI PSUBSCRIBE QUIT RESET SCRIPT SELECT \
    SSUBSCRIBE SUBSCRIBE UNWATCH WATCH";

#[derive(Debug)]
pub(crate) struct Command {
    /// In upper case.
    pub(crate) name: String,
    pub(crate) arguments: Vec<Vec<u8>>,
}

fn is_among(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

impl Command {
    pub(super) fn only_reads(&self) -> bool {
        is_among(READS, &self.name)
    }
}

/// Checks a name in an operator's list.
pub(crate) fn check_listed(name: &str, read_only: bool) -> Result<(), String> {
    let is_plain =
        |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    if !(1..=48).contains(&name.len()) || !name.bytes().all(is_plain) {
        Err("a command is one word, such as `GET` or `JSON.SET`".to_owned())
    } else if is_among(NEVER, name) {
        Err(format!(
            "`{name}` cannot be permitted: it concerns the connection, which agents share, or runs a script"
        ))
    } else if read_only && !is_among(READS, name) {
        Err(format!(
            "the database is read-only, and `{name}` is not known to only read: list the commands without making it read-only"
        ))
    } else {
        Ok(())
    }
}

fn word(value: &RawValue) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }
    let json = value.get();
    match json.bytes().next()? {
        b'"' => serde_json::from_str(json).map(String::into_bytes).ok(),
        b'{' => STANDARD
            .decode(serde_json::from_str::<Binary>(json).ok()?.base64)
            .ok(),
        b'-' | b'0'..=b'9' => Some(json.into()),
        _ => None,
    }
}

pub(crate) fn permitted(settings: &Settings, words: &[&RawValue]) -> Result<Command, CallFailure> {
    let invalid = || {
        FailureKind::Invalid.because(format!(
            "a command has 1 to {WORDS_MAX} words, each a text, a number or bytes"
        ))
    };
    let (name, arguments) = words
        .split_first()
        .filter(|_| words.len() <= WORDS_MAX)
        .ok_or_else(invalid)?;
    let command = Command {
        name: String::from_utf8_lossy(&word(name).ok_or_else(invalid)?).to_ascii_uppercase(),
        arguments: arguments
            .iter()
            .copied()
            .map(word)
            .collect::<Option<_>>()
            .ok_or_else(invalid)?,
    };
    if check_listed(&command.name, false).is_err() && !is_among(NEVER, &command.name) {
        return Err(FailureKind::Invalid
            .because("the first word is the name of the command: pass each argument on its own"));
    }
    // SECURITY: these keys have the results of other agents' calls.
    if command
        .arguments
        .iter()
        .any(|word| word.starts_with(KEY_PREFIX.as_bytes()))
    {
        return Err(FailureKind::Denied.because(format!(
            "words that begin with `{KEY_PREFIX}` are reserved for the node"
        )));
    }
    let is_listed = if settings.commands.is_empty() {
        command.only_reads() || is_among(WRITES, &command.name)
    } else {
        settings.commands.contains(&command.name)
    };
    if !is_listed {
        Err(FailureKind::Denied.because(format!(
            "`{}` is not among the commands that the database permits",
            command.name
        )))
    } else if settings.read_only && !command.only_reads() {
        Err(FailureKind::Denied.because(format!(
            "the database is read-only for agents, and `{}` writes",
            command.name
        )))
    } else {
        Ok(command)
    }
}
