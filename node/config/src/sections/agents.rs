//! The settings of agents: their messages, programs, store and external calls.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use super::{GIB, KIB, MIB, Mode, hours, mins, ms, secs};
use crate::{
    console,
    external::{AllowedAddresses, list},
    units::{InvalidValue, parse_count, shown},
    values::{Given, bytes, count, duration, path, word},
};

/// The maximum number of agents on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentsMax {
    /// As many as memory and address space allow, calculated at start.
    Auto,
    /// This many.
    Count(usize),
}

fn agents_max(given: Given<'_>) -> Result<AgentsMax, InvalidValue> {
    if given.text == "auto" {
        return Ok(AgentsMax::Auto);
    }
    if parse_count(given.text).is_err() {
        let what = format!("is not `auto` or a number: `{}`", shown(given.text));
        return Err(InvalidValue::new(
            what,
            "write `auto` or a number, as in `1000`",
        ));
    }
    count(1, 1_000_000)(given).map(AgentsMax::Count)
}

section! {
    /// Messages between agents.
    pub struct Messages in "messages." {
        /// The largest message, content and texts together.
        bytes_max: usize = "8MiB", bytes(KIB, 64 * MIB);
        /// Messages that wait for one agent; further ones are answered `refuse` with `busy`.
        mailbox_max: usize = "1024", count(1, 65_536);
        /// Bytes of all messages of one tenant in flight on this node; never below `bytes_max`.
        tenant_in_flight_bytes_max: usize = "64MiB", bytes(MIB, 16 * GIB);
        /// Delivery attempts before a message becomes a dead letter.
        attempts_max: u32 = "4", count(1, 100);
        /// The pause before the second attempt; each further one is twice as long.
        backoff_first: Duration = "100ms", duration(ms(1), mins(1));
        /// The longest pause between two attempts; never below `backoff_first`.
        backoff_max: Duration = "10s", duration(ms(1), hours(1));
        /// Open conversations of one agent under its protocols; a further one closes the oldest without a deadline.
        conversation_max: usize = "1024", count(1, 1_000_000);
    }
}

section! {
    /// The agents of a node and their supervision.
    pub struct Agents in "agents." {
        /// The maximum number of agents.
        max: AgentsMax = "auto", agents_max;
        /// Whether the first agent of an unknown tenant creates it.
        create_tenants: bool = "true", word;
        /// The largest limit `memory_bytes` that an agent may have.
        memory_bytes_max: usize = "256MiB", bytes(64 * MIB, 4 * GIB);
        /// Versions of an agent's program that are kept for a rollback.
        versions_kept: usize = "20", count(1, 1_000);
        /// Crashes within `restart_period` after which an agent is restarted; one more stops it.
        restart_intensity: u32 = "5", count(0, 1_000);
        /// The time in which crashes are counted.
        restart_period: Duration = "10s", duration(secs(1), hours(1));
        /// The priority of a reaction after its first 2 ms.
        long_reaction_priority: LongReactionPriority = "auto", word;
    }
}

words! {
    /// The priority of long reactions among the threads of the machine.
    enum LongReactionPriority {
        /// `idle` on a production node, and `normal` on a development node, which shares its machine with other work.
        Auto = "auto",
        /// They get only processor time that nothing else wants, and never delay a short reaction.
        Idle = "idle",
        /// They share the cores with other threads.
        Normal = "normal",
    }
}

impl LongReactionPriority {
    /// Whether it is idle priority on a node in this mode.
    #[must_use]
    pub fn is_idle(self, mode: Mode) -> bool {
        self == Self::Idle || (self == Self::Auto && mode == Mode::Production)
    }
}

section! {
    /// Compilation of programs, in a separate process.
    pub struct Compile in "compile." {
        /// CPU time of one compilation; never above `wall_max`.
        cpu_max: Duration = "45s", duration(secs(1), mins(10));
        /// Wall-clock time of one compilation. Far above `cpu_max`, because on a busy node the compiler gets only a part of a core.
        wall_max: Duration = "5m", duration(secs(1), hours(1));
        /// Address space of the compiling process, in bytes.
        address_space_max: u64 = "4GiB", bytes(256 * MIB, 64 * GIB);
        /// Concurrent compilations.
        at_once: usize = "1", count(1, 64);
        /// Queued compilations; further ones are rejected.
        queue_max: usize = "16", count(0, 1_024);
        /// Disk space for compiled programs; the least recently loaded are deleted first.
        cache_bytes_max: u64 = "2GiB", bytes(64 * MIB, 1024 * GIB);
    }
}

section! {
    /// The store on disk.
    pub struct Store in "store." {
        /// Page cache of the store.
        cache_bytes: usize = "32MiB", bytes(MIB, 16 * GIB);
        /// Size of one agent's keys and values.
        kv_bytes_max_per_agent: u64 = "256MiB", bytes(64 * KIB, 64 * GIB);
        /// How long message ids are remembered, so that duplicates are not delivered.
        dedupe_window: Duration = "24h", duration(mins(1), hours(24 * 30));
    }
}

section! {
    /// Connections of agents to servers outside the cluster.
    pub struct Egress in "egress." {
        /// Addresses that are not public, and that they may still connect to.
        allow_private: Vec<AllowedAddresses> = "", list;
        /// Empty: those of the system.
        name_servers: Vec<SocketAddr> = "", list;
        /// CA certificates besides those of the system.
        ca_file: Option<PathBuf> = "", path;
        /// The proxy for HTTPS to public servers.
        proxy: Option<String> = "", console::proxy_url;
        /// File with `USER:PASSWORD` for it.
        proxy_credentials_file: Option<PathBuf> = "", console::credentials_file;
        /// Calls at a time.
        calls_max: usize = "4096", count(1, 65_536);
        /// Calls of one tenant at a time.
        tenant_calls_max: usize = "1024", count(1, 65_536);
    }
}

words! {
    /// Where programs run.
    enum Isolation {
        /// In the node's process.
        None = "none",
        /// In a worker process for each tenant.
        Process = "process",
    }
}

section! {
    /// The worker processes of `isolation: process`.
    pub struct Workers in "workers." {
        /// The control group in which each worker gets its own.
        cgroup: Option<PathBuf> = "", path;
        /// The memory limit of that group.
        memory_bytes_max: u64 = "4GiB", bytes(32 * MIB, 1024 * GIB);
    }
}
