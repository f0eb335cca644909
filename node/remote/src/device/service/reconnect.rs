//! Keeps a link: connects with backoff, replaces a silent connection before it gives it up, and renews the certificate.

use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    time::{Duration, UNIX_EPOCH},
};

use quinn::Connection;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Notice, Service,
    watchdog::{Finding, TICK, Watchdog},
};
use crate::{
    device::{Applicant, Credentials, DeviceError, DialCause, Link, dial::Dialled, link::News},
    protocol::{
        CloseCode, Closed, Hello, Posture, RefusalKind, TunnelRequest, Update, locked, random,
    },
    tunnel::datagram,
};

const BACKOFF_FIRST: Duration = Duration::from_millis(100);
/// While no gateway answers; a handshake has waited for 8 s by then.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// After an operator or a policy has ended the session.
const REFUSED_BACKOFF: Duration = Duration::from_secs(10);
/// A link that has lasted this long begins the backoff again.
const STABLE: Duration = Duration::from_secs(10);
/// A delayed connection of this process can replace its own link. If it happens this often within ten minutes, it is another process.
const REPLACED_MAX: usize = 3;
const REPLACED_WINDOW: Duration = Duration::from_secs(600);
/// Between two renewals, and two looks at the screen lock.
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);
const POSTURE_PAUSE: Duration = Duration::from_secs(60);
/// A link that is silent for this long no longer counts as connected, although it may recover.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(4);

/// Why a link is no longer used.
enum End {
    Closed(Closed),
    /// Another gateway has answered while this one was silent.
    Overtaken(Dialled),
    Renewed,
    Stopped,
}

/// Between half of `delay` and all of it.
fn jittered(delay: Duration) -> Duration {
    let [byte] = random();
    delay / 2 + delay / 510 * u32::from(byte)
}

impl Service<'_> {
    fn credentials(&self) -> Credentials {
        let identity = self.identity();
        Credentials::new(identity.chain, self.key.clone(), identity.bundle)
    }

    /// All gateways; those that have failed come last, the latest failure at the end.
    fn gateways(&self, failed: &[String]) -> Vec<String> {
        let mut gateways = self.identity().gateways(&self.options.gateways);
        gateways.sort_by_key(|gateway| failed.iter().rposition(|other| other == gateway));
        gateways
    }

    pub(super) async fn keep_link(&self, stop: &CancellationToken) -> Result<(), DeviceError> {
        let (mut next, mut failed, mut replaced, mut backoff) =
            (None, Vec::new(), Vec::new(), BACKOFF_FIRST);
        loop {
            let Some(opened) = stop
                .run_until_cancelled(self.open(next.take(), &mut failed))
                .await
            else {
                return Ok(());
            };
            let error = match opened {
                Ok(link) => {
                    let begun = Instant::now();
                    let end = self.run(link, &failed, stop).await?;
                    self.exchange.reset(None);
                    backoff = if begun.elapsed() > STABLE {
                        BACKOFF_FIRST
                    } else {
                        backoff
                    };
                    match end {
                        End::Closed(closed) => DeviceError::Closed(closed),
                        End::Overtaken(dialled) => {
                            next = Some(dialled);
                            self.show_lost("the gateway does not answer", false);
                            continue;
                        }
                        End::Renewed => {
                            failed.pop();
                            continue;
                        }
                        End::Stopped => return Ok(()),
                    }
                }
                Err(error) => error,
            };
            let Some(least) = stop
                .run_until_cancelled(self.recover(error, &mut replaced))
                .await
            else {
                return Ok(());
            };
            if stop
                .run_until_cancelled(sleep(jittered(backoff.max(least?))))
                .await
                .is_none()
            {
                return Ok(());
            }
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// The least delay before the next attempt, or the error if none can succeed.
    async fn recover(
        &self,
        error: DeviceError,
        replaced: &mut Vec<Instant>,
    ) -> Result<Duration, DeviceError> {
        let code = match &error {
            DeviceError::Closed(closed) => closed.code,
            // For a renewal the gateway also sends its certificates by earlier roots.
            DeviceError::Unreachable(reasons)
                if reasons
                    .iter()
                    .any(|reason| reason.cause == DialCause::OtherCluster) =>
            {
                CloseCode::Certificate
            }
            _ => CloseCode::Unavailable,
        };
        replaced.retain(|at| at.elapsed() < REPLACED_WINDOW);
        replaced.extend((code == CloseCode::Replaced).then(Instant::now));
        if matches!(code, CloseCode::Revoked | CloseCode::NotEnrolled)
            || replaced.len() >= REPLACED_MAX
        {
            return Err(error);
        }
        let is_refused = !matches!(error, DeviceError::Unreachable(_));
        self.show_lost(&error.to_string(), is_refused);
        match code {
            CloseCode::Certificate => self.renew().await.map(|_is_renewed| Duration::ZERO),
            CloseCode::Denied
            | CloseCode::Terminated
            | CloseCode::Replaced
            | CloseCode::Protocol => Ok(REFUSED_BACKOFF),
            _ => Ok(Duration::ZERO),
        }
    }

    fn show_lost(&self, reason: &str, is_refused: bool) {
        let mut status = self.status();
        status.refused = is_refused;
        (
            status.state,
            status.token,
            status.gateway,
            status.node,
            status.websocket,
            status.rtt_us,
        ) = ("connecting", None, None, None, None, None);
        if status.reason.replace(reason.to_owned()).as_deref() != Some(reason) {
            (self.notify)(Notice::Warning(format!("not connected: {reason}")));
        }
    }

    /// Renews the certificate. Returns `false` if that may succeed later.
    async fn renew(&self) -> Result<bool, DeviceError> {
        let (identity, gateways) = (self.identity(), self.gateways(&[]));
        match (Applicant {
            key: &self.key,
            gateways: &gateways,
        })
        .renew(&identity, (self.now)())
        .await
        {
            Ok(renewed) => {
                self.adopt(renewed);
                self.status().renewal_problem = None;
                (self.notify)(Notice::Info("certificate renewed".to_owned()));
                Ok(true)
            }
            Err(
                error @ DeviceError::Refused {
                    kind: RefusalKind::NotEnrolled | RefusalKind::Revoked,
                    ..
                },
            ) => Err(error),
            Err(error) => {
                let problem = format!("the certificate was not renewed: {error}");
                if self
                    .status()
                    .renewal_problem
                    .replace(problem.clone())
                    .as_ref()
                    != Some(&problem)
                {
                    (self.notify)(Notice::Warning(problem));
                }
                Ok(false)
            }
        }
    }

    /// Opens a link, and notes its gateway as the last one to try again.
    async fn open(
        &self,
        dialled: Option<Dialled>,
        failed: &mut Vec<String>,
    ) -> Result<Link, DeviceError> {
        let (credentials, gateways) = (self.credentials(), self.gateways(failed));
        let dialled = match dialled {
            Some(dialled) => dialled,
            None => credentials.dial(&gateways).await?,
        };
        failed.retain(|other| *other != dialled.gateway && gateways.contains(other));
        failed.push(dialled.gateway.clone());
        let posture = self.current_posture();
        let hello = Hello {
            posture,
            resume: self.status().session,
            trust: Some(self.identity().bundle.fingerprint().to_string()),
            tunnel: self.options.tunnel.as_ref().map(|tunnel| TunnelRequest {
                routes: tunnel.routes.iter().map(ToString::to_string).collect(),
            }),
        };
        Ok(credentials.greet(dialled, hello).await?)
    }

    fn current_posture(&self) -> Posture {
        let last = self.status().posture.clone();
        let (posture, problem) = locked(&self.posture).or_weakest(&last);
        let mut status = self.status();
        if let Some(problem) = problem
            .as_ref()
            .filter(|_| problem != status.posture_problem)
        {
            (self.notify)(Notice::Warning(format!(
                "the device is noncompliant: {problem}"
            )));
        }
        (status.posture, status.posture_problem) = (posture.clone(), problem);
        posture
    }

    fn learn(&self, update: Update) {
        let mut identity = self.identity();
        if identity.update(update) {
            self.adopt(identity);
        }
    }

    fn show_connected(&self, link: &Link) -> Result<(), DeviceError> {
        let (welcome, gateway) = (link.welcome.clone(), &link.dialled.gateway);
        let verb = if welcome.resumed {
            "continues"
        } else {
            "opened"
        };
        let text = format!(
            "{} is connected to {} at {gateway}; session {} {verb}",
            welcome.agent, welcome.node, welcome.session
        );
        if let Some((interface, grant)) = self.interface.as_ref().zip(welcome.tunnel.as_ref()) {
            let known = self
                .gateways(&[])
                .into_iter()
                .chain(welcome.update.gateways.clone());
            let gateways: Vec<IpAddr> = known
                .filter_map(|gateway| gateway.parse().ok())
                .chain([link.dialled.connection.remote_address()])
                .map(|gateway: SocketAddr| gateway.ip())
                .collect();
            interface
                .configure(grant, &link.dialled.connection, &gateways)
                .map_err(DeviceError::system(
                    "cannot configure the tunnel's interface",
                ))?;
            let routes = self.options.tunnel.iter().flat_map(|tunnel| &tunnel.routes);
            for route in routes.filter(|route| !grant.routes.contains(&route.to_string())) {
                (self.notify)(Notice::Warning(format!(
                    "{route} is not announced until a policy permits `route` for it"
                )));
            }
        }
        self.learn(welcome.update);
        let mut status = self.status();
        (status.state, status.reason, status.connections) =
            ("connected", None, status.connections + 1);
        (status.session, status.token, status.websocket) = (
            Some(welcome.session),
            Some(welcome.token),
            Some(welcome.websocket),
        );
        (status.gateway, status.node) = (Some(gateway.clone()), Some(welcome.node));
        status.tunnel_address = welcome.tunnel.map(|grant| grant.address);
        let tunnel = status
            .tunnel_address
            .map(|address| format!("; tunnel address {address}"))
            .unwrap_or_default();
        (self.notify)(Notice::Info(text + &tunnel));
        Ok(())
    }

    async fn run(
        &self,
        mut link: Link,
        failed: &[String],
        stop: &CancellationToken,
    ) -> Result<End, DeviceError> {
        self.show_connected(&link)?;
        self.exchange.reset(Some(link.welcome.line_bytes_max));
        let (connection, heartbeat) = (
            link.dialled.connection.clone(),
            Duration::from_millis(link.welcome.heartbeat_ms),
        );
        let tell = |news| match news {
            News::Heartbeat(token) => {
                let mut status = self.status();
                (status.token, status.heartbeats) = (Some(token), status.heartbeats + 1);
            }
            News::Update(update) => self.learn(update),
        };
        let outward = async {
            while let Some(line) = stop.run_until_cancelled(self.exchange.next_line()).await {
                link.requests.write(line).await?;
            }
            // A close would discard a last `done`. The cluster has it once it answers a later request.
            self.exchange.settled(&mut link.requests).await
        };
        let inward = async {
            loop {
                self.exchange.receive(link.events.next().await?);
            }
        };
        let tunnel = async {
            match &self.interface {
                Some(interface) => interface.carry(&connection).await,
                None => std::future::pending().await,
            }
        };
        let late = async {
            stop.cancelled().await;
            sleep(Duration::from_secs(1)).await;
        };
        let closed = |ended: Result<Infallible, Closed>| {
            ended.map_or_else(End::Closed, |never| match never {})
        };
        let end = tokio::select! {
            biased;
            ended = inward => closed(ended),
            written = outward => written.map_or_else(End::Closed, |()| End::Stopped),
            ended = tunnel => closed(ended),
            ended = link.heart.beat(|| self.current_posture(), tell) => closed(ended),
            dialled = self.overtake(&connection, heartbeat, failed) => End::Overtaken(dialled),
            renewed = self.keep_certificate() => renewed.map(|()| End::Renewed)?,
            () = late => End::Stopped,
        };
        if stop.is_cancelled() {
            link.close().await;
            return Ok(End::Stopped);
        }
        Ok(end)
    }

    /// Watches a connection. While it is silent, tries to make another.
    async fn overtake(
        &self,
        connection: &Connection,
        heartbeat: Duration,
        failed: &[String],
    ) -> Dialled {
        let (is_silent, mut silence) = watch::channel(false);
        let watch = async {
            let (begun, mut watchdog) = (Instant::now(), Watchdog::default());
            let mut silent_since = None;
            loop {
                let stats = connection.stats();
                let finding = watchdog.look(
                    begun.elapsed(),
                    stats.udp_rx.datagrams,
                    stats.frame_tx.stream + stats.frame_tx.datagram,
                    heartbeat,
                );
                if finding != Finding::Alive {
                    let _closed = connection.send_datagram(datagram::PROBE);
                }
                is_silent.send_replace(finding == Finding::Silent);
                silent_since =
                    (finding == Finding::Silent).then(|| silent_since.unwrap_or_else(Instant::now));
                let is_lost =
                    silent_since.is_some_and(|since| since.elapsed() >= DISCONNECTED_AFTER);
                let mtu = self
                    .interface
                    .as_ref()
                    .and_then(|interface| interface.follow_mtu(connection).ok());
                {
                    let mut status = self.status();
                    status.refused = false;
                    (status.state, status.reason) = if is_lost {
                        ("connecting", Some("no gateway answers".to_owned()))
                    } else {
                        ("connected", None)
                    };
                    (status.rtt_us, status.tunnel_mtu) =
                        (u64::try_from(stats.path.rtt.as_micros()).ok(), mtu);
                }
                sleep(TICK).await;
            }
        };
        let replace = async {
            loop {
                let _silent = silence.wait_for(|is_silent| *is_silent).await.is_ok();
                let (credentials, gateways) = (self.credentials(), self.gateways(failed));
                tokio::select! {
                    _answered = async { silence.wait_for(|is_silent| !*is_silent).await.is_ok() } => {}
                    dialled = credentials.dial(&gateways) => match dialled {
                        Ok(dialled) => return dialled,
                        Err(_) => sleep(TICK).await,
                    },
                }
            }
        };
        tokio::select! {
            never = watch => never,
            dialled = replace => dialled,
        }
    }

    /// Returns when the certificate was renewed. It also keeps the posture current.
    async fn keep_certificate(&self) -> Result<(), DeviceError> {
        let mut pause = RENEWAL_PAUSE;
        loop {
            let due = UNIX_EPOCH
                + Duration::from_secs(locked(&self.identity).record.renew_at.min(u32::MAX.into()));
            match due.duration_since((self.now)()) {
                Ok(left) => sleep(left.min(POSTURE_PAUSE) + TICK).await,
                Err(_)
                    if timeout(POSTURE_PAUSE, self.renew())
                        .await
                        .unwrap_or(Ok(false))? =>
                {
                    return Ok(());
                }
                Err(_) => {
                    sleep(jittered(pause)).await;
                    pause = (pause * 2).min(10 * POSTURE_PAUSE);
                }
            }
            let source = locked(&self.posture).clone();
            let refreshed = source.refreshed().await;
            *locked(&self.posture) = refreshed;
        }
    }
}
