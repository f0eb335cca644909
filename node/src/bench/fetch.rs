//! HTTP requests of agents, beside the same requests on bare sockets, to a server in this process.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use caxton_access::{
    service::Author,
    state::{Access, Binding, ChangeRecord, SecretRow},
};
use caxton_actors::{envelope::Delivery, registry::Deployment};
use caxton_capabilities::{Address, Classification, Principal};
use futures_util::future::try_join_all;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    BenchError,
    figure::{Figure, Times},
    rig::{Rig, address},
};

/// Requests between two measurements of the limit.
const TURN: usize = 100;
const AT_ONCE: usize = 1_000;
/// How long the server takes for each of those.
const SLOW: Duration = Duration::from_millis(100);
const BODY_BYTES: usize = 1_024;

/// Reads the head of a request or a response, and returns its first line; `None` at the end.
async fn head(stream: &mut BufReader<TcpStream>) -> io::Result<Option<String>> {
    let (mut first, mut line) = (String::new(), String::new());
    stream.read_line(&mut first).await?;
    while stream.read_line(&mut line).await? > "\r\n".len() {}
    Ok((!first.is_empty()).then_some(first))
}

async fn answer(stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {BODY_BYTES}\r\n\r\n{}\n",
        "x".repeat(BODY_BYTES - 1)
    );
    let mut stream = BufReader::new(stream);
    while let Some(request) = head(&mut stream).await? {
        if request.contains("/slow") {
            sleep(SLOW).await;
        }
        stream.write_all(response.as_bytes()).await?;
    }
    Ok(())
}

pub(super) fn serve(tasks: &mut JoinSet<()>) -> io::Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener: TcpListener = socket.listen(4_096)?;
    let address = listener.local_addr()?;
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(answer(stream));
        }
    });
    Ok(address)
}

async fn connect(server: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

async fn direct(stream: &mut BufReader<TcpStream>, path: &str) -> io::Result<Duration> {
    let begun = Instant::now();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: bench\r\n\r\n").as_bytes())
        .await?;
    head(stream).await?;
    stream.read_line(&mut String::new()).await?;
    Ok(begun.elapsed())
}

/// Deploys a script that may call these servers.
async fn deploy(rig: &Rig, name: &str, servers: &[SocketAddr]) -> Result<Principal, BenchError> {
    let agent = address("bench", name)?;
    let rights = |deployment: &mut Deployment| {
        deployment.rights = servers
            .iter()
            .map(|server| format!("http http://{server}/*"))
            .collect();
        deployment
            .limits
            .insert("external_bytes_per_day".to_owned(), 1 << 40);
        // A thousand of them start at once, also on a machine with few cores.
        deployment.limits.insert("wall".to_owned(), 60_000);
    };
    rig.deploy_with(None, &agent, "script", rights).await?;
    Ok(Principal::Agent(agent))
}

async fn set_secret(rig: &Rig, name: &Address, server: SocketAddr) -> Result<(), BenchError> {
    let (app, failed) = (&rig.node().app, |error: &dyn std::fmt::Display| {
        BenchError::Demo(error.to_string())
    });
    let host = format!("http://{server}")
        .parse()
        .map_err(|error| failed(&error))?;
    let mut row = SecretRow {
        version: 1,
        classification: Classification::Confidential,
        binding: Binding {
            hosts: [host].into(),
            headers: ["authorization".to_owned()].into(),
            ..Binding::default()
        },
        agents: ["fetcher".to_owned()].into(),
        salt: "bench".to_owned(),
        sealed: None,
        aws: None,
        previous: None,
        set: ChangeRecord {
            by: "bench".to_owned(),
            at_ms: 0,
            reason: String::new(),
        },
        changed_ms: 0,
    };
    let value = app.environment.credential("key-").as_bytes().to_vec();
    row.sealed = Some(
        app.external
            .seal(name, &row, value.into())
            .await
            .map_err(|error| failed(&error))?,
    );
    let author = Author {
        operator: app.access.owner(),
        force: false,
    };
    let changed = app
        .access
        .change(author, |access: &mut Access| {
            access.set_secret(name, None, row)
        })
        .await;
    changed.map(drop).map_err(|error| failed(&error))
}

/// Runs a script, whose last line must be a successful request.
async fn run(rig: &Rig, agent: &Principal, script: &Arc<[u8]>) -> Result<Duration, BenchError> {
    match rig
        .client()
        .reply(agent, script, Delivery::AtMostOnce)
        .await?
    {
        (took, reply) if reply.starts_with(b"200 ") => Ok(took),
        (_, reply) => Err(BenchError::Answer(
            String::from_utf8_lossy(&reply).into_owned(),
        )),
    }
}

pub(super) async fn measure(rig: &Rig, time: Duration) -> Result<Vec<Figure>, BenchError> {
    let mut tasks = JoinSet::new();
    let [plain, bound] = [
        serve(&mut tasks).map_err(BenchError::Socket)?,
        serve(&mut tasks).map_err(BenchError::Socket)?,
    ];
    let agent = deploy(rig, "fetcher", &[plain, bound]).await?;
    set_secret(rig, &address("bench", "key")?, bound).await?;
    let script = |value: &str, server| -> Arc<[u8]> {
        format!("header authorization Bearer {value}\nfetch GET http://{server}/")
            .into_bytes()
            .into()
    };
    let scripts = [script("not-a-secret", plain), script("{{key}}", bound)];
    let [mut bare, mut fetched, mut injected] = [(); 3].map(|()| Times::default());
    let (mut stream, until) = (
        connect(plain).await.map_err(BenchError::Socket)?,
        Instant::now() + 2 * time,
    );
    while Instant::now() < until {
        for (script, times) in scripts.iter().zip([&mut fetched, &mut injected]) {
            for _ in 0..TURN {
                times.add(run(rig, &agent, script).await?);
            }
        }
        for _ in 0..TURN {
            bare.add(direct(&mut stream, "/").await.map_err(BenchError::Socket)?);
        }
    }
    let without = fetched.quantile(0.5);
    Ok(vec![
        Figure::of_times("request to an agent that fetches 1 KiB", &mut fetched)
            .beside("the fetch on a bare socket", bare.quantile(0.5)),
        Figure::of_times(
            "the same with a placeholder: inserted, audited, masked",
            &mut injected,
        )
        .beside("without one", without),
        at_once(rig, plain, time).await?,
    ])
}

/// Many agents wait for a slow server at the same time.
async fn at_once(rig: &Rig, server: SocketAddr, time: Duration) -> Result<Figure, BenchError> {
    let mut agents = Vec::with_capacity(AT_ONCE);
    for number in 0..AT_ONCE {
        agents.push(deploy(rig, &format!("waiter-{number}"), &[server]).await?);
    }
    let script: Arc<[u8]> = format!("fetch GET http://{server}/slow")
        .into_bytes()
        .into();
    let ([mut through, mut bare], until) =
        ([(); 2].map(|()| Times::default()), Instant::now() + time);
    while Instant::now() < until {
        let calls = try_join_all(agents.iter().map(|agent| run(rig, agent, &script))).await?;
        calls.into_iter().for_each(|took| through.add(took));
        let call = async |_| {
            let begun = Instant::now();
            direct(&mut connect(server).await?, "/slow")
                .await
                .map(|_| begun.elapsed())
        };
        let calls = try_join_all((0..AT_ONCE).map(call))
            .await
            .map_err(BenchError::Socket)?;
        calls.into_iter().for_each(|took| bare.add(took));
    }
    let name = "1,000 agents fetch at once from a server that takes 100 ms";
    Ok(Figure::of_times(name, &mut through).beside("1,000 bare sockets", bare.quantile(0.5)))
}
