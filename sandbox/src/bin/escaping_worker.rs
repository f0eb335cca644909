//! A worker for this crate's tests, whose programs can run native code: a log line that names an attempt is replaced by its
//! result. It is not part of the product.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixDatagram;
use std::process::{Command, ExitCode};

use rustix::process::{Pid, test_kill_process};

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    if arguments.next().as_deref() == Some("--unconfined") {
        // Shows that an attempt succeeds in an ordinary process.
        let result = attempt(&arguments.next().unwrap_or_default());
        return ExitCode::from(u8::from(write!(io::stdout(), "{result}").is_err()));
    }
    caxton_sandbox::run_worker(Some(attempt))
}

fn attempt(line: &str) -> String {
    let number = |text: &str| text.parse::<usize>().unwrap_or_default();
    let words: Vec<&str> = line.split(' ').collect();
    let result = match words.as_slice() {
        ["read", path] => fs::read(path).map(drop),
        ["create", path] => fs::write(path, "escaped"),
        ["udp"] => std::net::UdpSocket::bind("127.0.0.1:0").map(drop),
        ["tcp"] => std::net::TcpListener::bind("127.0.0.1:0").map(drop),
        ["unix"] => UnixDatagram::unbound().map(drop),
        ["spawn"] => Command::new("/bin/true").status().map(drop),
        ["thread"] => std::thread::Builder::new().spawn(|| ()).map(drop),
        ["signal", process] => signal(number(process)),
        ["proc-mem", process, address] => File::open(format!("/proc/{process}/mem"))
            .and_then(|memory| memory.read_exact_at(&mut [0], number(address) as u64)),
        ["vm-read", process, address] => read_memory(number(process), number(address)),
        ["map-code"] => map_code(),
        ["address"] => return (line.as_ptr().addr()).to_string(),
        ["environment"] => return std::env::vars_os().count().to_string(),
        ["forge"] => io::stdout().write_all(b"\xff\xff\xff\x7f\n"),
        ["hang"] => loop {
            std::thread::park();
        },
        ["allocate", mib] => {
            return std::hint::black_box(vec![1_u8; number(mib) << 20])
                .len()
                .to_string();
        }
        _ => return line.to_owned(),
    };
    match result {
        Ok(()) => "done".to_owned(),
        Err(error) => format!("{:?}", error.kind()),
    }
}

/// Sends the signal 0, which the kernel checks as any other.
fn signal(process: usize) -> io::Result<()> {
    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    Ok(test_kill_process(
        process.ok_or(io::ErrorKind::InvalidInput)?,
    )?)
}

#[expect(
    unsafe_code,
    reason = "no safe crate reads the memory of another process"
)]
fn read_memory(process: usize, address: usize) -> io::Result<()> {
    let mut byte = 0_u8;
    let [local, remote] = [
        (&raw mut byte).cast(),
        std::ptr::without_provenance_mut(address),
    ]
    .map(|iov_base| libc::iovec {
        iov_base,
        iov_len: 1,
    });
    let process = i32::try_from(process).map_err(io::Error::other)?;
    // SAFETY: the kernel writes at most one byte, to `byte`.
    let read =
        unsafe { libc::process_vm_readv(process, &raw const local, 1, &raw const remote, 1, 0) };
    (read == 1)
        .then_some(())
        .ok_or_else(io::Error::last_os_error)
}

#[expect(unsafe_code, reason = "no safe crate maps executable memory")]
fn map_code() -> io::Result<()> {
    let (access, flags) = (
        libc::PROT_READ | libc::PROT_EXEC,
        libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
    );
    // SAFETY: a new mapping at an address of the kernel's choice, which is never used.
    let mapped = unsafe { libc::mmap(std::ptr::null_mut(), 4_096, access, flags, -1, 0) };
    (mapped != libc::MAP_FAILED)
        .then_some(())
        .ok_or_else(io::Error::last_os_error)
}
