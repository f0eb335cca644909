//! Confinement of a worker, in two steps: Landlock before it starts a thread, and everything else when its programs are loaded.
//!
//! The list of system calls alone denies files, sockets, signals and other processes, so a worker does not run without it. Landlock
//! is a second layer where the kernel has it.

use std::io;

use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use seccompiler::SeccompAction;

use crate::compile::confine::{Rules, apply_landlock, equals, filter};

/// Memory, the sockets that it has, time, and what a thread needs to finish its start.
const ALLOWED: &[libc::c_long] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_recvfrom,
    libc::SYS_sendto,
    libc::SYS_close,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
    libc::SYS_munmap,
    libc::SYS_mremap,
    libc::SYS_brk,
    libc::SYS_futex,
    libc::SYS_set_robust_list,
    libc::SYS_rseq,
    libc::SYS_sched_yield,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_nanosleep,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_getpid,
    libc::SYS_restart_syscall,
    libc::SYS_exit,
    libc::SYS_exit_group,
];

/// Closes what the node has inherited from its own parent.
#[expect(unsafe_code, reason = "no safe crate closes a range of descriptors")]
pub(super) fn close_inherited() {
    // SAFETY: this is the first thing that the process does, so nothing owns a descriptor above standard error.
    let closed = unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) };
    if closed != 0 {
        // Linux before 5.9.
        for descriptor in 3..1_024 {
            // SAFETY: as above.
            unsafe { libc::close(descriptor) };
        }
    }
}

/// Gives up files and network, for this thread and those that it starts. Returns whether Landlock is enforced.
pub(super) fn begin() -> io::Result<bool> {
    // Without memory the kernel kills a worker before the node. Not every system has the file.
    let _preferred = std::fs::write("/proc/self/oom_score_adj", "500");
    let _named = rustix::thread::set_name(c"caxton-worker");
    // SECURITY: no core dump, and no other process of this user can read the memory.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    Ok(apply_landlock())
}

/// Gives up the rest, for all threads.
pub(super) fn complete() -> io::Result<()> {
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    for resource in [
        Resource::Core,
        Resource::Fsize,
        Resource::Nofile,
        Resource::Nproc,
        Resource::Memlock,
    ] {
        setrlimit(resource, none)?;
    }
    let denied = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let program = rules().and_then(|rules| filter(rules, denied, SeccompAction::Allow));
    let program =
        program.ok_or_else(|| io::Error::other("seccomp does not support this processor"))?;
    seccompiler::apply_filter_all_threads(&program)
        .map_err(|error| io::Error::other(format!("seccomp is not available: {error}")))
}

fn rules() -> Option<Rules> {
    let all = u64::from(u32::MAX);
    let is = |argument, value: i32| equals(argument, all, u64::try_from(value).ok()?);
    let no_code = || equals(2, u64::try_from(libc::PROT_EXEC).ok()?, 0);
    let advice = [libc::MADV_DONTNEED, libc::MADV_FREE, libc::MADV_NOHUGEPAGE];
    let mut rules: Rules = ALLOWED.iter().map(|call| (*call, vec![])).collect();
    rules.extend([
        (libc::SYS_mmap, vec![no_code()?]),
        (libc::SYS_mprotect, vec![no_code()?]),
        (
            libc::SYS_madvise,
            advice
                .map(|one| is(2, one))
                .into_iter()
                .collect::<Option<_>>()?,
        ),
        (libc::SYS_prctl, vec![is(0, libc::PR_SET_NAME)?]),
        // `abort` signals a thread of the same process.
        (
            libc::SYS_tgkill,
            vec![equals(0, all, std::process::id().into())?],
        ),
        // The slow lane lowers the priority of its own threads.
        (libc::SYS_sched_setscheduler, vec![own_idle_priority()?]),
    ]);
    Some(rules)
}

fn own_idle_priority() -> Option<seccompiler::SeccompRule> {
    use seccompiler::{SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, SeccompCondition};
    let idle = u64::try_from(libc::SCHED_IDLE).ok()?;
    let conditions = [(0, 0), (1, idle)].into_iter();
    let conditions = conditions.map(|(at, value)| SeccompCondition::new(at, Dword, Eq, value).ok());
    seccompiler::SeccompRule::new(conditions.collect::<Option<_>>()?).ok()
}
