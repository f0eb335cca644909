//! PostgreSQL and Redis on loopback, which a test can kill, stall and fill.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::{fs::chown, process::CommandExt as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::operator::until;
use tempfile::TempDir;

/// Of the user `app`. It has what needs quotes elsewhere.
pub(crate) const PASSWORD: &str = "p@ss w:rd=,é-0123";
/// PostgreSQL does not run as root.
const UNPRIVILEGED_ID: u32 = 65_534;
const POSTGRES_PATH: &str = "PATH=$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -n 1):$PATH";
const CERTIFICATES: &str = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    $new -subj /CN=db -keyout db.key -out db.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$HOST";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Engine {
    Postgres,
    Redis,
}

/// It has the user `app`, and accepts TLS; Redis at another port.
pub(crate) struct DatabaseServer {
    engine: Engine,
    folder: TempDir,
    pub(crate) address: SocketAddr,
    pub(crate) tls_address: SocketAddr,
    process: Option<Child>,
}

pub(crate) struct Pooler {
    process: Child,
    pub(crate) url: String,
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        let _ended = self.kill();
    }
}

impl DatabaseServer {
    fn new(engine: Engine) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        // No other socket has this address, so its ports stay free while the server is down.
        let mut random = [0; 3];
        aws_lc_rs::rand::fill(&mut random)
            .ok()
            .context("no random numbers")?;
        let host = Ipv4Addr::new(127, random[0] | 128, random[1], random[2] % 254 + 1);
        let listeners = [TcpListener::bind((host, 0))?, TcpListener::bind((host, 0))?];
        let (address, second) = (listeners[0].local_addr()?, listeners[1].local_addr()?);
        if rustix::process::geteuid().is_root() {
            chown(folder.path(), Some(UNPRIVILEGED_ID), Some(UNPRIVILEGED_ID))?;
        }
        let tls_address = if engine == Engine::Redis {
            second
        } else {
            address
        };
        let server = Self {
            engine,
            folder,
            address,
            tls_address,
            process: None,
        };
        server.output(CERTIFICATES, &[])?;
        Ok(server)
    }

    /// With the database `shop`, which `app` owns.
    pub(crate) async fn postgres() -> Result<Self> {
        let mut server = Self::new(Engine::Postgres)?;
        server.output("initdb --no-sync --wal-segsize 1 -U admin -E UTF8 --locale C --auth-host scram-sha-256 --auth-local trust data", &[])?;
        server.start().await?;
        let user = format!("CREATE USER app PASSWORD '{PASSWORD}'");
        server.output("psql -h $PWD -p $PORT -U admin -d postgres -c \"$1\" -c 'CREATE DATABASE shop OWNER app'", &[&user])?;
        Ok(server)
    }

    pub(crate) async fn redis() -> Result<Self> {
        let mut server = Self::new(Engine::Redis)?;
        let (host, port, tls_port) = (
            server.address.ip(),
            server.address.port(),
            server.tls_address.port(),
        );
        let settings = format!(
            "bind {host}\nport {port}\ntls-port {tls_port}\ntls-cert-file db.pem\ntls-key-file db.key\ntls-auth-clients no\n\
             save \"\"\nappendonly yes\nappendfsync always\nunixsocket admin.sock\nprotected-mode no\nuser app on \">{PASSWORD}\" ~* &* +@all\n"
        );
        fs::write(server.folder.path().join("redis.conf"), settings)?;
        server.start().await?;
        Ok(server)
    }

    fn shell(&self, script: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-ec", &format!("{POSTGRES_PATH}\n{script}"), "sh"])
            .args(arguments);
        command
            .env("HOST", self.address.ip().to_string())
            .env("PORT", self.address.port().to_string());
        command
            .env("HOME", self.folder.path())
            .env("PGCLIENTENCODING", "UTF8")
            .current_dir(&self.folder)
            .stdin(Stdio::null());
        if rustix::process::geteuid().is_root() {
            command.uid(UNPRIVILEGED_ID).gid(UNPRIVILEGED_ID);
        }
        command
    }

    fn output(&self, script: &str, arguments: &[&str]) -> Result<String> {
        let output = self.shell(script, arguments).output()?;
        ensure!(
            output.status.success(),
            "{script} {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
    }

    pub(crate) async fn start(&mut self) -> Result<()> {
        let (line, probe) = match self.engine {
            Engine::Postgres => (
                "rm -f data/postmaster.pid .s.PGSQL.*; exec postgres -D data -h $HOST -p $PORT -k $PWD -c fsync=off -c shared_buffers=16MB \
                 -c dynamic_shared_memory_type=mmap -c ssl=on -c ssl_cert_file=$PWD/db.pem -c ssl_key_file=$PWD/db.key >/dev/null 2>&1",
                "pg_isready -h $PWD -p $PORT -U admin -d postgres",
            ),
            Engine::Redis => (
                "exec redis-server redis.conf >/dev/null",
                "test \"$(redis-cli -s admin.sock PING)\" = PONG",
            ),
        };
        self.process = Some(self.shell(line, &[]).spawn()?);
        until("the database server", async || {
            Ok(self.output(probe, &[]).ok().map(drop))
        })
        .await
    }

    /// Starts PgBouncer in transaction mode, which uses this many connections in turn.
    pub(crate) async fn pooler(&self, connections: usize) -> Result<Pooler> {
        let (host, port) = (self.address.ip(), self.address.port());
        let own = TcpListener::bind((host, 0))?.local_addr()?.port();
        let settings = format!(
            "[databases]\nshop = host={host} port={port}\n[pgbouncer]\nlisten_addr = {host}\nlisten_port = {own}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = users.txt\npool_mode = transaction\ndefault_pool_size = {connections}\n\
             min_pool_size = {connections}\nserver_round_robin = 1\nquery_wait_timeout = 8\n"
        );
        fs::write(self.folder.path().join("pooler.ini"), settings)?;
        fs::write(
            self.folder.path().join("users.txt"),
            format!("\"app\" \"{PASSWORD}\"\n"),
        )?;
        let line = "PATH=$PATH:/usr/sbin; exec pgbouncer pooler.ini >/dev/null 2>&1";
        let pooler = Pooler {
            process: self.shell(line, &[]).spawn()?,
            url: format!("postgres://app@{host}:{own}/shop?sslmode=disable"),
        };
        until("the pooler", async || {
            Ok(self.sql_at(&pooler.url, "SELECT 1").ok().map(drop))
        })
        .await?;
        Ok(pooler)
    }

    /// Runs statements as `app`.
    pub(crate) fn sql_at(&self, url: &str, statements: &str) -> Result<String> {
        self.output(
            "PGPASSWORD=$1 psql -XAtq -v ON_ERROR_STOP=1 \"$2\" -c \"$3\"",
            &[PASSWORD, url, statements],
        )
    }

    /// The file with the CA of its certificate.
    pub(crate) fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Without TLS.
    pub(crate) fn url(&self) -> String {
        match self.engine {
            Engine::Postgres => format!("postgres://app@{}/shop?sslmode=disable", self.address),
            Engine::Redis => format!("redis://app@{}", self.address),
        }
    }

    /// Runs statements in `shop` as its administrator, and returns the rows.
    pub(crate) fn sql(&self, statements: &str) -> Result<String> {
        self.sql_in("shop", statements)
    }

    pub(crate) fn sql_in(&self, database: &str, statements: &str) -> Result<String> {
        self.output(
            "psql -XAtq -v ON_ERROR_STOP=1 -h $PWD -p $PORT -U admin -d $2 -c \"$1\"",
            &[statements, database],
        )
    }

    pub(crate) fn command(&self, words: &[&str]) -> Result<String> {
        self.output("redis-cli -s admin.sock \"$@\"", words)
    }

    /// Runs a command with the id of each of its processes. PostgreSQL starts each in a session of its own.
    fn for_each_process(&self, command: &str) -> Result<()> {
        let id = self.process.as_ref().context("the server is down")?.id();
        let line = format!(
            "{command} {id}; for child in $(cat /proc/{id}/task/{id}/children); do {command} $child || true; done"
        );
        self.output(&line, &[]).map(drop)
    }

    /// Sends the signal with this name, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        self.for_each_process(&format!("kill -{name}"))
    }

    pub(crate) fn kill(&mut self) -> Result<()> {
        self.signal("STOP")?;
        let mut process = self.process.take().context("the server is down")?;
        let id = process.id();
        self.output(
            &format!("kill -KILL $(cat /proc/{id}/task/{id}/children) {id} || true"),
            &[],
        )?;
        process.wait()?;
        Ok(())
    }

    /// While it is full, Redis stores nothing, and PostgreSQL no table beyond 2 MiB.
    pub(crate) fn set_full(&self, is_full: bool) -> Result<()> {
        match self.engine {
            Engine::Postgres => self.for_each_process(&format!(
                "prlimit --fsize={}: --pid",
                if is_full { "2097152" } else { "unlimited" }
            )),
            Engine::Redis => self
                .command(&[
                    "CONFIG",
                    "SET",
                    "maxmemory",
                    if is_full { "1" } else { "0" },
                ])
                .map(drop),
        }
    }
}
