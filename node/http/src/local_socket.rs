//! A small part of the API on a Unix socket in the data folder, for the user that runs the node and for root. It
//! works even when the node refuses all other requests: no certificate, key, policy or revocation list is checked.
//!
//! SECURITY: only the owner may access folder and socket, and the kernel reports the user of each connection
//! (SO_PEERCRED). That user can read and stop the node's process anyway. The socket serves only routes that read, and
//! the freeze of this node.

use std::{
    fs, io,
    os::{
        fd::AsRawFd as _,
        unix::{
            fs::{DirBuilderExt as _, PermissionsExt as _},
            net,
        },
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    extract::{Request, State},
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use caxton_access::{api_keys::KeyOwner, service_tokens::CredentialBasis};
use caxton_api::{LOCAL_SOCKET, codes};
use caxton_capabilities::Principal;
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::{UnixListener, UnixStream},
    sync::Semaphore,
    time::sleep,
};

use super::{
    extract::{Caller, Method, RequestTrace, UnauthenticatedRequest},
    observe::observe,
    permit::HandlerContext,
    problem::Failure,
    routes::routes,
};
use crate::{app::App, dry_run};

/// Most connections at the same time: people and scripts on this machine.
const CONNECTIONS_MAX: usize = 16;
/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Timeout for the head of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// The detail for requests to other routes.
const ELSEWHERE: &str = "the local socket can only show the state of the node and freeze it; use the API of the node for everything else";

/// The socket; its file is removed when it is dropped.
#[derive(Debug)]
pub(super) struct LocalSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        let _gone_already = fs::remove_file(&self.path);
    }
}

impl LocalSocket {
    /// Binds the socket in a data folder that this process has locked, so an existing file is left over from a crash.
    fn bind(data: &Path) -> io::Result<Self> {
        let path = data.join(LOCAL_SOCKET);
        let (folder, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or(io::ErrorKind::InvalidInput)?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700))?;
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        // The address of a Unix socket is limited to 108 bytes, a path to 4,096: the folder is given by its descriptor.
        let opened = fs::File::open(folder)?;
        let short = Path::new("/proc/self/fd").join(opened.as_raw_fd().to_string());
        let listener = net::UnixListener::bind(short.join(name))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        Ok(Self { listener, path })
    }
}

/// Binds the socket in the data folder. Without one the node works: some file systems have no sockets.
pub(super) fn bind(data: &Path) -> Option<LocalSocket> {
    LocalSocket::bind(data)
        .inspect_err(|error| {
            tracing::warn!(%error, "no local socket: the node can only be managed through its API");
        })
        .ok()
}

/// Serves the socket until the node stops.
pub(super) async fn serve(socket: LocalSocket, app: Arc<App>, context: Arc<HandlerContext>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let accepted = tokio::select! {
            accepted = socket.listener.accept() => accepted,
            () = app.stop.cancelled() => return,
        };
        let stream = match accepted {
            Ok((stream, _unnamed)) => stream,
            Err(error) => {
                tracing::warn!(%error, "accepting a local connection failed");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let uid = stream.peer_cred().map(|peer| peer.uid());
        let Some(uid) = uid.ok().filter(|uid| is_owner(*uid)) else {
            tracing::warn!(
                "local connection refused: only the user of the node and root may connect"
            );
            continue;
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
            continue;
        };
        let stop = app.stop.clone();
        let served = connection(stream, router(&context, uid));
        app.tasks.spawn(async move {
            let _slot = slot;
            stop.run_until_cancelled(served).await;
        });
    }
}

/// Whether this is the user of this process, or root.
fn is_owner(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
}

async fn connection(stream: UnixStream, router: Router) {
    let service = TowerToHyperService::new(router);
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "local connection failed");
    }
}

/// The routes of this socket: reading, and the freeze of this node.
fn router(context: &Arc<HandlerContext>, uid: u32) -> Router {
    let owner = (Arc::clone(context), uid);
    routes(|operation| operation.is_local)
        .fallback(async || Failure::new(codes::NOT_FOUND, ELSEWHERE))
        .method_not_allowed_fallback(async || Failure::new(codes::METHOD_NOT_ALLOWED, ELSEWHERE))
        .layer(from_fn_with_state(owner, as_owner))
        .layer(from_fn_with_state(Arc::clone(context), observe))
        .with_state(Arc::clone(context))
}

/// Authenticates every request as the owner of the node.
async fn as_owner(
    State((context, uid)): State<(Arc<HandlerContext>, u32)>,
    mut request: Request,
    next: Next,
) -> Response {
    let owner = context.owner();
    let caller = Caller {
        principal: Principal::Operator(owner.clone()),
        key_owner: Arc::new(KeyOwner::unrestricted(owner)),
        credential: format!("local:uid-{uid}"),
        basis: CredentialBasis::default(),
        method: Method::Local,
        chain: Arc::default(),
        user: None,
        groups: Arc::default(),
        origin: UnauthenticatedRequest {
            is_console: false,
            is_emergency: false,
            is_dry_run: false,
            operation: format!(
                "{} {}{}",
                request.method(),
                request.uri().path(),
                dry_run::mark(request.uri().query())
            ),
            address: None,
            user_agent: crate::authenticate::user_agent(request.headers()),
            fingerprint: None,
            trace: request.extensions().get().map(|RequestTrace(trace)| *trace),
            forwarded_by: None,
        },
    };
    request.extensions_mut().insert(caller);
    next.run(request).await
}

#[cfg(test)]
mod tests;
