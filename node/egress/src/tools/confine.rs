//! Confines the process of a tool's command, and then replaces it with the command.
//!
//! Landlock limits its files, and seccomp what Landlock does not cover. It runs as the node's user, so without either it does not
//! run at all.

use std::{
    collections::BTreeMap, convert::Infallible, io, os::unix::process::CommandExt as _, path::Path,
};

use landlock::{
    ABI, Access as _, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError,
    RulesetStatus, Scope, path_beneath_rules,
};
use rustix::process::{
    Resource, Rlimit, Signal, getppid, set_parent_process_death_signal, setrlimit,
};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use super::command::Command;

/// What programs need to start.
const SYSTEM: [&str; 12] = [
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/share",
    "/bin",
    "/lib",
    "/lib64",
    "/etc/ld.so.cache",
    "/dev/urandom",
];
const SETTINGS: [&str; 5] = [
    "/etc/localtime",
    "/etc/mime.types",
    "/etc/ssl/certs",
    "/etc/ssl/openssl.cnf",
    "/etc/pki/ca-trust",
];
const NAME_SERVICE: [&str; 4] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/etc/gai.conf",
];

/// Calls that reach other processes or the kernel, leave the process group, or change files without opening them.
const DENIED: &[libc::c_long] = &[
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_pidfd_getfd,
    libc::SYS_pidfd_send_signal,
    libc::SYS_rt_sigqueueinfo,
    libc::SYS_rt_tgsigqueueinfo,
    libc::SYS_tkill,
    libc::SYS_setsid,
    libc::SYS_setpgid,
    libc::SYS_setpriority,
    libc::SYS_ioprio_set,
    libc::SYS_sched_setattr,
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_mount,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_userfaultfd,
    libc::SYS_io_uring_setup,
    libc::SYS_keyctl,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_truncate,
    libc::SYS_fchmodat,
    // `fchmodat2`, on all processors.
    452,
    libc::SYS_fchownat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chmod,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chown,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lchown,
];

/// Becomes the command that `encoded` describes. Returns only the reason why it cannot.
#[must_use]
pub fn run_confined(encoded: &str) -> io::Error {
    let Err(error) = run(encoded);
    error
}

fn run(encoded: &str) -> io::Result<Infallible> {
    let command: Command = serde_json::from_str(encoded)?;
    let (program, arguments) = command
        .words
        .split_first()
        .ok_or(io::ErrorKind::InvalidInput)?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let limit = |resource, max| {
        setrlimit(
            resource,
            Rlimit {
                current: Some(max),
                maximum: Some(max),
            },
        )
    };
    limit(Resource::Core, 0)?;
    limit(Resource::Data, command.memory_bytes_max)?;
    // Without memory the kernel ends the command before the node. Not every system has the file.
    let _preferred = std::fs::write("/proc/self/oom_score_adj", "900");
    if let Some(folder) = command.write.iter().find(|folder| !folder.exists()) {
        return Err(io::Error::other(format!(
            "`{}` in `write` does not exist",
            folder.display()
        )));
    }
    std::env::set_current_dir(command.write.first().map_or(Path::new("/"), |path| path))?;
    drop_capabilities()?;
    if restrict_files(&command, program).map_err(io::Error::other)? == RulesetStatus::NotEnforced {
        return Err(io::Error::other(
            "the kernel has no Landlock, which commands of tools need (Linux 5.13)",
        ));
    }
    let filter = filter(command.has_network)
        .ok_or_else(|| io::Error::other("seccomp does not support this processor"))?;
    seccompiler::apply_filter(&filter).map_err(io::Error::other)?;
    let error = std::process::Command::new(program).args(arguments).exec();
    let advice =
        "its interpreter and libraries must be below the system's folders or those in `read`";
    Err(io::Error::other(format!(
        "cannot run `{program}`: {error}; {advice}"
    )))
}

/// The command of a node that runs as root gets none of its privileges; `no_new_privs` keeps them away after `exec`.
fn drop_capabilities() -> io::Result<()> {
    use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};
    let none = CapabilitySet::empty();
    // The systemd unit forbids the call, and leaves no capability.
    if capabilities(None)?.permitted == none {
        return Ok(());
    }
    Ok(set_capabilities(
        None,
        CapabilitySets {
            effective: none,
            permitted: none,
            inheritable: none,
        },
    )?)
}

fn restrict_files(command: &Command, program: &str) -> Result<RulesetStatus, RulesetError> {
    let abi = ABI::V6;
    let names = NAME_SERVICE.into_iter().filter(|_| command.has_network);
    let system = SYSTEM
        .into_iter()
        .chain(SETTINGS)
        .chain(names)
        .chain([program, "/proc/self"]);
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(abi))?
        .scope(Scope::from_all(abi))?
        .create()?
        .add_rules(path_beneath_rules(system, AccessFs::from_read(abi)))?
        .add_rules(path_beneath_rules(&command.read, AccessFs::from_read(abi)))?
        .add_rules(path_beneath_rules(&command.write, AccessFs::from_all(abi)))?
        .add_rules(path_beneath_rules(["/dev/null"], AccessFs::from_all(abi)))?
        .restrict_self()?;
    Ok(status.ruleset)
}

fn filter(has_network: bool) -> Option<BpfProgram> {
    use SeccompCmpOp::{Eq, Ge, MaskedEq, Ne};
    let rule = |conditions: &[(u8, SeccompCmpOp, i32)]| {
        let conditions = conditions.iter().map(|(at, operator, value)| {
            SeccompCondition::new(
                *at,
                SeccompCmpArgLen::Dword,
                operator.clone(),
                value.cast_unsigned().into(),
            )
            .ok()
        });
        SeccompRule::new(conditions.collect::<Option<_>>()?).ok()
    };
    let node = getppid()?.as_raw_nonzero().get();
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> =
        DENIED.iter().map(|call| (*call, Vec::new())).collect();
    // SECURITY: never Unix sockets, since the node's own one trusts this user.
    let sockets = if has_network {
        vec![rule(&[(0, Ne, libc::AF_INET), (0, Ne, libc::AF_INET6)])?]
    } else {
        Vec::new()
    };
    rules.insert(libc::SYS_socket, sockets);
    // One of a pair of datagram sockets could send to any address.
    let is_of_type = |kind| rule(&[(1, MaskedEq(0xf), kind)]);
    rules.insert(
        libc::SYS_socketpair,
        vec![is_of_type(libc::SOCK_DGRAM)?, is_of_type(libc::SOCK_RAW)?],
    );
    // Landlock covers signals only from Linux 6.12 on. Negative ids are groups.
    rules.insert(
        libc::SYS_kill,
        vec![rule(&[(0, Eq, node)])?, rule(&[(0, Ge, i32::MIN)])?],
    );
    rules.insert(libc::SYS_tgkill, vec![rule(&[(0, Eq, node)])?]);
    for call in [
        libc::SYS_prlimit64,
        libc::SYS_sched_setaffinity,
        libc::SYS_sched_setscheduler,
    ] {
        rules.insert(call, vec![rule(&[(0, Ne, 0)])?]);
    }
    let denied = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let filter = SeccompFilter::new(
        rules,
        SeccompAction::Allow,
        denied,
        std::env::consts::ARCH.try_into().ok()?,
    );
    filter.ok()?.try_into().ok()
}
