//! Everything that a test can need from the machine.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
};

use crate::trials;

/// Tests start commands with an empty environment, so a program must be in one of these folders.
const SYSTEM_PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin";
/// The folders of shared libraries on Debian, Fedora and Arch.
const LIBRARY_FOLDERS: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib64",
    "/usr/lib",
];
const PIP_KMS: &str = "pip install moto flask flask-cors 'cryptography>=50'";

/// A tool, a privilege or a feature of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`Need::source` describes each")]
pub enum Need {
    Conntrack,
    Cryptography,
    Curl,
    ExternalMu,
    Faketime,
    Gzip,
    Ip,
    Iperf3,
    Iptables,
    Kms,
    Kryoptic,
    MkfsExt4,
    Moto,
    Nft,
    OpenSsl,
    PgBouncer,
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
    Nat,
    NetworkNamespaces,
    PacketQueues,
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
            Self::Cryptography => Software(trials::CRYPTOGRAPHY, "pip install 'cryptography>=50'"),
            Self::Curl => Program("curl", "curl"),
            Self::ExternalMu => Software(trials::EXTERNAL_MU, PIP_KMS),
            Self::Faketime => Library("faketime/libfaketimeMT.so.1", "libfaketime"),
            Self::Gzip => Program("gzip", "gzip"),
            Self::Ip => Program("ip", "iproute2"),
            Self::Iperf3 => Program("iperf3", "iperf3"),
            Self::Iptables => Program("iptables", "iptables"),
            Self::Kms => Software(trials::KMS, PIP_KMS),
            Self::Kryoptic => Variable(
                "CAXTON_KRYOPTIC",
                "libkryoptic_pkcs11.so (.ci/run tools builds it)",
            ),
            Self::MkfsExt4 => Program("mkfs.ext4", "e2fsprogs"),
            Self::Moto => Software(trials::MOTO, "pip install moto flask flask-cors"),
            Self::Nft => Program("nft", "nftables"),
            Self::OpenSsl => Program("openssl", "openssl"),
            Self::PgBouncer => Software(
                "PATH=$PATH:/usr/sbin pgbouncer --version",
                "apt-get install pgbouncer",
            ),
            Self::Ping => Program("ping", "iputils-ping"),
            Self::Pkcs11Tool => Program("pkcs11-tool", "opensc"),
            Self::Postgres => Software(trials::POSTGRES, "apt-get install postgresql"),
            Self::Python => Program("python3", "python3"),
            Self::Redis => Program("redis-server", "redis-server"),
            Self::Script => Program("script", "bsdutils"),
            Self::Setsid => Program("setsid", "util-linux"),
            Self::SoftHsm => Library("softhsm/libsofthsm2.so", "softhsm2"),
            Self::SystemdAnalyze => Program("systemd-analyze", "systemd"),
            Self::Tar => Program("tar", "tar"),

            Self::Keyring => Kernel("keyrings"),
            Self::Landlock => Kernel("Landlock"),
            Self::LoopDevices => System(trials::LOOP_DEVICES, "root with loop devices"),
            Self::MemoryCgroup => Kernel("a writable control group with a memory limit"),
            Self::Mounts => System(trials::MOUNTS, "root with the right to mount"),
            Self::Nat => System(trials::NAT, "root with address translation in nftables"),
            Self::NetworkNamespaces => System(
                trials::NETWORK_NAMESPACES,
                "root with network namespaces, bridges and nftables",
            ),
            Self::PacketQueues => {
                System(trials::PACKET_QUEUES, "root with packet queues in iptables")
            }
            Self::Root => System("test $(id -u) = 0", "root"),
            Self::Tun => System(trials::TUN, "root with TUN devices"),
        }
    }

    /// A command of the shell that tries a program or library, whose path is in `FILE`; and the feature that it tries. The
    /// others have what the tests use in every version.
    const fn feature(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::Curl => ("curl --http2 --tlsv1.3 --version", "HTTP/2 and TLS 1.3"),
            Self::Faketime => (trials::FAKETIME, "an effect on `date`"),
            Self::Iperf3 => ("iperf3 --bidir --version", "--bidir"),
            Self::OpenSsl => (trials::OPENSSL, "`req -CAkey`"),
            Self::Python => ("python3 -c 'from hmac import digest'", "`hmac.digest`"),
            Self::Redis => (trials::REDIS, "TLS, users and `redis-cli`"),
            Self::Script => (
                "script --quiet --return --command true /dev/null",
                "a pseudoterminal",
            ),
            Self::Setsid => ("setsid --wait true", "--wait"),
            _ => return None,
        })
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

    /// Tries each need once in a test program: some trials take a second.
    pub(crate) fn is_met(self) -> bool {
        static TRIED: Mutex<BTreeMap<Need, bool>> = Mutex::new(BTreeMap::new());
        let mut tried = TRIED.lock().unwrap_or_else(PoisonError::into_inner);
        *tried.entry(self).or_insert_with(|| self.works())
    }

    fn works(self) -> bool {
        let succeeds = |line: &str, path: OsString| {
            Command::new("/bin/sh")
                .args(["-c", line])
                .env("PATH", path)
                .envs(self.path().map(|file| ("FILE", file)))
                .stdin(Stdio::null())
                .output()
                .is_ok_and(|output| output.status.success())
        };
        match self.source() {
            Source::Program(..) | Source::Library(..) | Source::Variable(..) => {
                let has_feature = |(trial, _)| succeeds(trial, SYSTEM_PATH.into());
                self.path().is_some() && self.feature().is_none_or(has_feature)
            }
            Source::Software(trial, _) => succeeds(trial, env::var_os("PATH").unwrap_or_default()),
            Source::System(trial, _) => succeeds(trial, SYSTEM_PATH.into()),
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
                let feature = self.feature().map(|(_, what)| format!(" with {what}"));
                let feature = feature.unwrap_or_default();
                format!("`{name}`{feature} (apt-get install {package})")
            }
            Source::Variable(name, file) => format!("the path of {file} in {name}"),
            Source::Software(_, remedy) => format!("{self:?} ({remedy})"),
            Source::System(_, what) | Source::Kernel(what) => what.to_owned(),
        }
    }
}
