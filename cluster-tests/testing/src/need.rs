//! Everything that a test can need from the machine.

use std::{
    env,
    ffi::OsString,
    path::PathBuf,
    process::{Command, Stdio},
};

/// Tests start commands with an empty environment, so a program must be in one of these folders.
const SYSTEM_PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin";
/// The folders of shared libraries on Debian, Fedora and Arch.
const LIBRARY_FOLDERS: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib64",
    "/usr/lib",
];
/// `cryptography` verifies ML-DSA certificates from version 50 on.
const HAS_CRYPTOGRAPHY: &str =
    r#"python3 -c 'import cryptography as c; assert int(c.__version__.split(".")[0]) >= 50'"#;
/// Debian keeps the server's programs off the path.
const HAS_POSTGRES: &str = "ls /usr/lib/postgresql/*/bin/initdb || command -v initdb";

/// A tool, a privilege or a feature of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Need::source` describes each")]
pub enum Need {
    Conntrack,
    Cryptography,
    Curl,
    Faketime,
    Gzip,
    Ip,
    Iperf3,
    Iptables,
    Kryoptic,
    MkfsExt4,
    Moto,
    Nft,
    OpenSsl,
    Ping,
    Pkcs11Tool,
    Postgres,
    Python,
    Redis,
    Script,
    Setsid,
    SoftHsm,
    SystemdAnalyze,
    Tar,

    Keyring,
    Landlock,
    LoopDevices,
    MemoryCgroup,
    Mounts,
    NetworkNamespaces,
    Root,
    Tun,
}

/// Where a need comes from, and how to find it.
enum Source {
    /// A program, and its Debian package.
    Program(&'static str, &'static str),
    /// A shared library, and its Debian package.
    Library(&'static str, &'static str),
    /// A variable with the path of a file, and what that file is.
    Variable(&'static str, &'static str),
    /// A command of the shell that succeeds with the user's `PATH`, and the software that it uses.
    Software(&'static str, &'static str),
    /// A command of the shell that succeeds if the system permits this, and what it permits.
    System(&'static str, &'static str),
    /// A feature of the kernel that only the product can try; the test then calls [`crate::skip`].
    Kernel(&'static str),
}

impl Need {
    const fn source(self) -> Source {
        use Source::{Kernel, Library, Program, Software, System, Variable};
        match self {
            Self::Conntrack => Program("conntrack", "conntrack"),
            Self::Cryptography => Software(HAS_CRYPTOGRAPHY, "pip install 'cryptography>=50'"),
            Self::Curl => Program("curl", "curl"),
            Self::Faketime => Library("faketime/libfaketimeMT.so.1", "libfaketime"),
            Self::Gzip => Program("gzip", "gzip"),
            Self::Ip => Program("ip", "iproute2"),
            Self::Iperf3 => Program("iperf3", "iperf3"),
            Self::Iptables => Program("iptables", "iptables"),
            Self::Kryoptic => Variable(
                "CAXTON_KRYOPTIC",
                "libkryoptic_pkcs11.so (.ci/run tools builds it)",
            ),
            Self::MkfsExt4 => Program("mkfs.ext4", "e2fsprogs"),
            Self::Moto => Software(
                "python3 -c 'import flask, flask_cors, moto'",
                "pip install moto flask flask-cors 'cryptography>=50'",
            ),
            Self::Nft => Program("nft", "nftables"),
            Self::OpenSsl => Program("openssl", "openssl"),
            Self::Ping => Program("ping", "iputils-ping"),
            Self::Pkcs11Tool => Program("pkcs11-tool", "opensc"),
            Self::Postgres => Software(HAS_POSTGRES, "apt-get install postgresql"),
            Self::Python => Program("python3", "python3"),
            Self::Redis => Program("redis-server", "redis-server"),
            Self::Script => Program("script", "bsdutils"),
            Self::Setsid => Program("setsid", "util-linux"),
            Self::SoftHsm => Library("softhsm/libsofthsm2.so", "softhsm2"),
            Self::SystemdAnalyze => Program("systemd-analyze", "systemd"),
            Self::Tar => Program("tar", "tar"),

            Self::Keyring => Kernel("keyrings"),
            Self::Landlock => Kernel("Landlock"),
            Self::LoopDevices => System("losetup --find", "root with loop devices"),
            Self::MemoryCgroup => Kernel("a writable control group with a memory limit"),
            Self::Mounts => System("unshare --mount true", "root with the right to mount"),
            Self::NetworkNamespaces => {
                System("unshare --net --mount true", "root with network namespaces")
            }
            Self::Root => System("test $(id -u) = 0", "root"),
            Self::Tun => System("test -w /dev/net/tun", "TUN devices"),
        }
    }

    /// The file of a program or library, if it is installed.
    #[must_use]
    pub fn path(self) -> Option<PathBuf> {
        let candidates: Vec<PathBuf> = match self.source() {
            Source::Program(name, _) => env::split_paths(SYSTEM_PATH)
                .map(|folder| folder.join(name))
                .collect(),
            Source::Library(name, _) => LIBRARY_FOLDERS
                .map(|folder| PathBuf::from(folder).join(name))
                .into(),
            Source::Variable(name, _) => env::var_os(name).map(PathBuf::from).into_iter().collect(),
            Source::Software(..) | Source::System(..) | Source::Kernel(_) => Vec::new(),
        };
        candidates.into_iter().find(|path| path.is_file())
    }

    pub(crate) fn is_met(self) -> bool {
        match self.source() {
            Source::Program(..) | Source::Library(..) | Source::Variable(..) => {
                self.path().is_some()
            }
            Source::Software(probe, _) => succeeds(probe, env::var_os("PATH").unwrap_or_default()),
            Source::System(probe, _) => succeeds(probe, SYSTEM_PATH.into()),
            Source::Kernel(_) => true,
        }
    }

    /// Whether it can be installed, unlike a privilege or a feature of the kernel.
    pub(crate) const fn is_tool(self) -> bool {
        !matches!(self.source(), Source::System(..) | Source::Kernel(_))
    }

    /// What is missing, and how to get it.
    pub(crate) fn describe(self) -> String {
        match self.source() {
            Source::Program(name, package) | Source::Library(name, package) => {
                format!("`{name}` (apt-get install {package})")
            }
            Source::Variable(name, file) => format!("the path of {file} in {name}"),
            Source::Software(_, remedy) => format!("{self:?} ({remedy})"),
            Source::System(_, what) | Source::Kernel(what) => what.to_owned(),
        }
    }
}

fn succeeds(line: &str, path: OsString) -> bool {
    Command::new("/bin/sh")
        .args(["-c", line])
        .env("PATH", path)
        .stdin(Stdio::null())
        .output()
        .is_ok_and(|output| output.status.success())
}
