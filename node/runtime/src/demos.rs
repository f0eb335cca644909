//! The sample agents inside the binary.

use std::io::Read as _;

use caxton_actors::ports::Digest;

/// A sample agent.
#[derive(Debug)]
pub struct Demo {
    /// Its name, after `demo:`.
    pub name: &'static str,
    /// Protocols that it declares.
    pub protocols: &'static [&'static str],
    /// Services that it offers.
    pub services: &'static [&'static str],
    /// Limits that it needs beyond the defaults.
    pub limits: &'static [(&'static str, u64)],
    /// Interfaces that it imports. A deployer signs them without asking a node.
    pub imports: &'static [&'static str],
    packed: Packed,
}

/// A program inside the binary.
#[derive(Clone, Copy, Debug)]
enum Packed {
    Plain(&'static [u8]),
    /// Compressed with zstd.
    Compressed(&'static [u8]),
}

/// The compilers and hashes of the programs.
const MANIFEST: &str = include_str!("../../../sandbox/demos/wasm/manifest.toml");
/// Largest demo once unpacked.
const UNPACKED_MAX: u64 = 64 << 20;

macro_rules! embed {
    ($file:literal) => {
        include_bytes!(concat!("../../../sandbox/demos/wasm/", $file))
    };
}

macro_rules! plain {
    ($file:literal) => {
        Packed::Plain(embed!($file))
    };
}

macro_rules! demo {
    ($name:literal, $packed:expr, $imports:expr, $protocols:expr, $services:expr, $limits:expr) => {
        Demo {
            name: $name,
            protocols: $protocols,
            services: $services,
            limits: $limits,
            imports: $imports,
            packed: $packed,
        }
    };
}

/// The world `agent`.
const AGENT: &[&str] = &[
    "caxton:agent/kv@0.1.0",
    "caxton:agent/log@0.1.0",
    "caxton:agent/messaging@0.1.0",
    "caxton:agent/secrets@0.1.0",
    "caxton:agent/tools@0.1.0",
    "caxton:agent/types@0.1.0",
];
/// The part of it that the C compiler keeps, because the program calls no function of the others.
const TYPES: &[&str] = &["caxton:agent/types@0.1.0"];
/// The world `calling-agent` without `authority`, and environment variables.
const RELAY: &[&str] = &[
    "caxton:agent/calls@0.1.0",
    "caxton:agent/kv@0.1.0",
    "caxton:agent/log@0.1.0",
    "caxton:agent/messaging@0.1.0",
    "caxton:agent/secrets@0.1.0",
    "caxton:agent/timers@0.1.0",
    "caxton:agent/tools@0.1.0",
    "caxton:agent/topics@0.1.0",
    "caxton:agent/types@0.1.0",
    "wasi:cli/environment@0.2.12",
];
/// The world `durable-agent` without `authority`, and environment variables, random numbers and `wasi:http`.
const SCRIPT: &[&str] = &[
    "caxton:agent/calls@0.1.0",
    "caxton:agent/http@0.1.0",
    "caxton:agent/kv@0.1.0",
    "caxton:agent/log@0.1.0",
    "caxton:agent/messaging@0.1.0",
    "caxton:agent/models@0.1.0",
    "caxton:agent/parts@0.1.0",
    "caxton:agent/secrets@0.1.0",
    "caxton:agent/tasks@0.1.0",
    "caxton:agent/timers@0.1.0",
    "caxton:agent/tools@0.1.0",
    "caxton:agent/topics@0.1.0",
    "caxton:agent/types@0.1.0",
    "wasi:cli/environment@0.2.12",
    "wasi:clocks/monotonic-clock@0.2.12",
    "wasi:http/outgoing-handler@0.2.12",
    "wasi:http/types@0.2.12",
    "wasi:io/error@0.2.12",
    "wasi:io/poll@0.2.12",
    "wasi:io/streams@0.2.12",
    "wasi:random/random@0.2.12",
];
/// The world `agent`, and models, parts and environment variables.
const ASSISTANT: &[&str] = &[
    "caxton:agent/kv@0.1.0",
    "caxton:agent/log@0.1.0",
    "caxton:agent/messaging@0.1.0",
    "caxton:agent/models@0.1.0",
    "caxton:agent/parts@0.1.0",
    "caxton:agent/secrets@0.1.0",
    "caxton:agent/tools@0.1.0",
    "caxton:agent/types@0.1.0",
    "wasi:cli/environment@0.2.12",
];

/// A dispatcher holds a whole text: 8 MiB of content, once in the message and once in its keys.
const WHOLE_TEXT: &[(&str, u64)] = &[
    ("message_bytes", 9 << 20),
    ("copy_bytes", 32 << 20),
    ("outgoing_bytes", 32 << 20),
    ("kv_write_bytes", 32 << 20),
    ("memory_bytes", 192 << 20),
    ("host_calls", 100_000),
    ("cpu", 10_000),
    ("wall", 30_000),
];
/// A counter holds a chunk and its counts, which may be larger than the chunk.
const ONE_CHUNK: &[(&str, u64)] = &[
    ("message_bytes", 1 << 20),
    ("copy_bytes", 4 << 20),
    ("outgoing_bytes", 4 << 20),
    ("cpu", 5_000),
    ("wall", 30_000),
];
/// Protocols of agents that distribute or accept work.
const CONTRACTS: &[&str] = &["request", "contract-net"];

/// All sample agents.
pub(crate) static DEMOS: &[Demo] = &[
    demo!("echo", plain!("echo.wasm"), AGENT, &[], &[], &[]),
    demo!("tally", plain!("tally.wasm"), AGENT, &[], &[], &[]),
    demo!("ping", plain!("ping.wasm"), AGENT, &[], &[], &[]),
    demo!("pong", plain!("pong.wasm"), AGENT, &[], &["pong"], &[]),
    demo!("relay", plain!("relay.wasm"), RELAY, &[], &[], &[]),
    demo!(
        "script",
        Packed::Compressed(embed!("script.wasm.zst")),
        SCRIPT,
        &[],
        &[],
        &[]
    ),
    demo!(
        "assistant",
        plain!("assistant.wasm"),
        ASSISTANT,
        &[],
        &[],
        &[]
    ),
    demo!("chat", plain!("chat.wasm"), ASSISTANT, &[], &[], &[]),
    demo!(
        "dispatcher",
        plain!("dispatcher.wasm"),
        AGENT,
        CONTRACTS,
        &[],
        WHOLE_TEXT
    ),
    demo!(
        "counter-rust",
        plain!("counter-rust.wasm"),
        AGENT,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
    demo!(
        "counter-c",
        plain!("counter-c.wasm"),
        TYPES,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
    demo!(
        "counter-js",
        Packed::Compressed(embed!("counter-js.wasm.zst")),
        AGENT,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
    demo!(
        "counter-python",
        Packed::Compressed(embed!("counter-python.wasm.zst")),
        AGENT,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
];

impl Demo {
    /// Finds a sample agent by its name.
    pub fn find(name: &str) -> Option<&'static Self> {
        DEMOS.iter().find(|demo| demo.name == name)
    }

    /// The names of all demos.
    pub fn names() -> impl Iterator<Item = &'static str> {
        DEMOS.iter().map(|demo| demo.name)
    }

    /// Finds the sample agent of this program.
    pub fn of(program: Digest) -> Option<&'static Self> {
        DEMOS.iter().find(|demo| demo.digest() == Some(program))
    }

    /// The hash of its program, from the manifest.
    pub fn digest(&self) -> Option<Digest> {
        let section = MANIFEST.split(&format!("[{}]\n", self.name)).nth(1)?;
        let line = section
            .lines()
            .find_map(|line| line.strip_prefix("sha256 = \""))?;
        Digest::from_hex(line.strip_suffix('"')?)
    }

    /// Its program. Unpacking the largest takes some 100 ms: not for an async thread.
    pub(crate) fn program(&self) -> std::io::Result<Vec<u8>> {
        match self.packed {
            Packed::Plain(bytes) => Ok(bytes.to_vec()),
            Packed::Compressed(bytes) => {
                let mut unpacked = Vec::new();
                zstd::Decoder::new(bytes)?
                    .take(UNPACKED_MAX)
                    .read_to_end(&mut unpacked)?;
                Ok(unpacked)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sha2::{Digest as _, Sha256};

    #[test]
    fn demos_match_their_manifest() {
        for demo in DEMOS {
            let limits = demo.limits.iter().map(|(name, value)| (*name, *value));
            caxton_sandbox::Limits::checked(limits).unwrap();
            let hash: [u8; 32] = Sha256::digest(demo.program().unwrap()).into();
            assert_eq!(demo.digest(), Some(Digest(hash)), "{}", demo.name);
        }
    }
}
