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
    /// Compressed with zstd as a patch of a released program, which contains almost the same code.
    Patch {
        released: &'static [u8],
        patch: &'static [u8],
    },
}

/// The compilers and hashes of the programs.
const MANIFEST: &str = include_str!("../../../sandbox/demos/wasm/manifest.toml");
/// The same for [`RELEASED`].
const RELEASED_MANIFEST: &str = include_str!("../../../sandbox/demos/wasm/released/manifest.toml");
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

static RELEASED_SCRIPT: &[u8] = embed!("released/script.wasm.zst");
static RELEASED_JS: &[u8] = embed!("released/counter-js.wasm.zst");
static RELEASED_PYTHON: &[u8] = embed!("released/counter-python.wasm.zst");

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
        Packed::Patch {
            released: RELEASED_SCRIPT,
            patch: embed!("script.patch.zst")
        },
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
        Packed::Patch {
            released: RELEASED_JS,
            patch: embed!("counter-js.patch.zst")
        },
        AGENT,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
    demo!(
        "counter-python",
        Packed::Patch {
            released: RELEASED_PYTHON,
            patch: embed!("counter-python.patch.zst")
        },
        AGENT,
        CONTRACTS,
        &["word-count"],
        ONE_CHUNK
    ),
];

/// Demos whose programs have changed since their first release, as they were then. Command lines of that release sign them.
static RELEASED: &[(&str, Packed)] = &[
    ("echo", plain!("released/echo.wasm")),
    ("tally", plain!("released/tally.wasm")),
    ("ping", plain!("released/ping.wasm")),
    ("pong", plain!("released/pong.wasm")),
    ("dispatcher", plain!("released/dispatcher.wasm")),
    ("counter-rust", plain!("released/counter-rust.wasm")),
    ("counter-c", plain!("released/counter-c.wasm")),
    ("script", Packed::Compressed(RELEASED_SCRIPT)),
    ("counter-js", Packed::Compressed(RELEASED_JS)),
    ("counter-python", Packed::Compressed(RELEASED_PYTHON)),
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

    /// Finds the sample agent of this program, which may be that of an earlier release.
    pub fn of(program: Digest) -> Option<&'static Self> {
        DEMOS
            .iter()
            .find(|demo| demo.digest() == Some(program) || demo.released_digest() == Some(program))
    }

    /// The hash of its program, from the manifest.
    pub fn digest(&self) -> Option<Digest> {
        digest_in(MANIFEST, self.name)
    }

    /// The hash of its program in its first release, if that was another one.
    pub fn released_digest(&self) -> Option<Digest> {
        digest_in(RELEASED_MANIFEST, self.name)
    }

    /// The hash of the program that a deployer signed as this demo: the current one, unless it is that of the first release.
    pub(crate) fn signed_digest(&self, signed: Option<Digest>) -> Option<Digest> {
        let released = self.released_digest();
        released
            .filter(|digest| Some(*digest) == signed)
            .or_else(|| self.digest())
    }

    /// Its program with this hash. Unpacking the largest takes some 100 ms: not for an async thread.
    pub(crate) fn program(&self, digest: Option<Digest>) -> std::io::Result<Vec<u8>> {
        let is_released = digest.is_some() && digest == self.released_digest();
        let mut released = RELEASED.iter().filter(|_| is_released);
        let released = released.find(|(name, _)| *name == self.name);
        released.map_or(self.packed, |(_, packed)| *packed).unpack()
    }
}

fn digest_in(manifest: &str, name: &str) -> Option<Digest> {
    let section = manifest.split(&format!("[{name}]\n")).nth(1)?;
    let line = section
        .lines()
        .find_map(|line| line.strip_prefix("sha256 = \""))?;
    Digest::from_hex(line.strip_suffix('"')?)
}

impl Packed {
    fn unpack(self) -> std::io::Result<Vec<u8>> {
        match self {
            Self::Plain(bytes) => Ok(bytes.to_vec()),
            Self::Compressed(bytes) => decompress(bytes, &[]),
            Self::Patch { released, patch } => decompress(patch, &decompress(released, &[])?),
        }
    }
}

/// `base` is the file that `bytes` are a patch of, or empty.
fn decompress(bytes: &[u8], base: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut unpacked = Vec::new();
    zstd::Decoder::with_ref_prefix(bytes, base)?
        .take(UNPACKED_MAX)
        .read_to_end(&mut unpacked)?;
    Ok(unpacked)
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
            let hash: [u8; 32] = Sha256::digest(demo.program(demo.digest()).unwrap()).into();
            assert_eq!(demo.digest(), Some(Digest(hash)), "{}", demo.name);
        }
    }

    /// A change of the SDK can change the bytes of a demo, even by moving a line.
    #[test]
    fn demos_that_the_last_release_signs_are_still_embedded() {
        for hash in [
            "f4d240aae064392b2534c8ddc625dc888e2900499f9c125197148defccbe66a5", // echo
            "b22014551b338ee2de76fdb7f59932dcb8f47613f582aa4b17781ace760167f0", // tally
            "548e269a734db504801f9df21cd87275eb5dc08ef5aa8ade750b0d88aa66a835", // ping
            "22ce6d32dc282a2755a41209648f2d607ea5ad3ca2de4ee06c1453f69aca25db", // pong
            "e13ff289e0449c7a4bc01814bd455673c387331836440e3eab0128a8c1bd9402", // counter-rust
            "876ff8a305aa528b299e3cad79688e2996f58cf784f2b8ca6dbcc745b040d299", // dispatcher
            "0d538c4bca5f49717ac40cd1fd56f5b37f5f5eb215c9644cc925f993a99ab6dd", // relay
            "5a0063fb6e4713c85dd589fb6f2af8c1a42dab63b757995033a75db17aab637a", // script
            "8670e8161685fe41ddac8392642e25c83234593fa02dd689470a09f2e5567e50", // assistant
            "0c700fdb2a3e47d38c681a7d63861bd1b36ef79455f776f4ddae6e1ed938605e", // counter-c
            "97a0cb36f2c66b5e50bdae4a76b44ac4d5a4be7dde616831428c1af0e0db2080", // counter-js
            "bd3fd1d6228ca82d4708242534aa0ad4f71fb0e055d366b3804d431cc89a96f2", // counter-python
        ] {
            assert!(
                Digest::from_hex(hash).and_then(Demo::of).is_some(),
                "{hash}"
            );
        }
    }

    #[test]
    fn released_demos_match_their_manifest() {
        for (name, _) in RELEASED {
            let demo = Demo::find(name).unwrap();
            let hash: [u8; 32] =
                Sha256::digest(demo.program(demo.released_digest()).unwrap()).into();
            assert_eq!(demo.released_digest(), Some(Digest(hash)), "{name}");
            assert_eq!(Demo::of(Digest(hash)).unwrap().name, *name);
            // As command lines of the first release and of this one sign it.
            assert_eq!(demo.signed_digest(Some(Digest(hash))), Some(Digest(hash)));
            for signed in [None, demo.digest(), Some(Digest([7; 32]))] {
                assert_eq!(demo.signed_digest(signed), demo.digest(), "{name}");
                assert_ne!(demo.signed_digest(signed), Some(Digest(hash)), "{name}");
            }
        }
        assert_eq!(Demo::find("relay").unwrap().released_digest(), None);
    }
}
