//! The servers of the mirrors, and connections to them.

use std::{path::PathBuf, time::Duration};

use caxton_config::{Config, Secret};
use caxton_databases::{Location, postgres, redis};
use caxton_egress::{CallFailure, Client, FailureKind, Network, NetworkSettings};
use caxton_environment::outbound::{network_settings, read_secret};
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Of a login, and of each batch.
pub(crate) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bounds one exchange with a server. After an error its connection is dropped.
pub(crate) async fn in_time<T, E: Into<CallFailure>>(
    exchange: impl Future<Output = Result<T, E>>,
) -> Result<T, CallFailure> {
    let late = |_| {
        FailureKind::NoReply.because(format!(
            "the server has not answered within {} s",
            EXCHANGE_TIMEOUT.as_secs()
        ))
    };
    timeout(EXCHANGE_TIMEOUT, exchange)
        .await
        .map_err(late)?
        .map_err(Into::into)
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) url: Location,
    password_file: Option<PathBuf>,
    network: NetworkSettings,
}

impl Server {
    fn open(
        config: &Config,
        engine: &str,
        url: &str,
        password_file: Option<&PathBuf>,
    ) -> Result<Self, String> {
        let location = url
            .parse()
            .and_then(|url: Location| url.check_login().map(|()| url));
        let server = Self {
            url: location.map_err(|reason| format!("`mirror.{engine}_url`: {reason}"))?,
            password_file: password_file.cloned(),
            network: network_settings(config)?.for_operator(),
        };
        server
            .password()
            .map_err(|reason| format!("`mirror.{engine}_password_file`: {reason}"))?;
        Ok(server)
    }

    fn password(&self) -> Result<Option<Secret>, String> {
        self.password_file.as_deref().map(read_secret).transpose()
    }

    /// The password is read each time, so that it can be rotated.
    fn login(&self) -> Result<(Client, Option<Secret>), CallFailure> {
        // A connection that is not for HTTP has no task.
        let network = Network::new(
            self.network.clone(),
            TaskTracker::new(),
            CancellationToken::new(),
        );
        Ok((
            Client::new(network),
            self.password()
                .map_err(|reason| FailureKind::NotFound.because(reason))?,
        ))
    }

    pub(crate) async fn postgres(&self) -> Result<postgres::Connection, CallFailure> {
        let (client, password) = self.login()?;
        in_time(postgres::Connection::open(
            &client,
            &self.url,
            password.as_ref().map(|one| one.expose().as_bytes()),
        ))
        .await
    }

    pub(crate) async fn redis(&self) -> Result<redis::Connection, CallFailure> {
        let (client, password) = self.login()?;
        in_time(redis::Connection::open(
            &client,
            &self.url,
            password.as_ref().map(|one| one.expose().as_bytes()),
        ))
        .await
    }
}

/// The settings `mirror`, checked before the node starts.
#[derive(Debug)]
pub struct Servers {
    pub(crate) postgres: Option<Server>,
    pub(crate) redis: Option<Server>,
    /// Only letters, digits and `_`.
    pub(crate) name: String,
    /// That of the audit log.
    pub(crate) retention: caxton_audit::Retention,
}

impl Servers {
    /// Reads files, and contacts no server. `None` without a mirror.
    ///
    /// # Errors
    /// A setting cannot be used; the text names it.
    pub fn open(config: &Config) -> Result<Option<Self>, String> {
        let settings = &config.mirror;
        let open = |engine, url: &Option<String>, file: &Option<PathBuf>| {
            url.as_ref()
                .map(|url| Server::open(config, engine, url, file.as_ref()))
                .transpose()
        };
        let servers = Self {
            postgres: open(
                "postgres",
                &settings.postgres_url,
                &settings.postgres_password_file,
            )?,
            redis: open("redis", &settings.redis_url, &settings.redis_password_file)?,
            name: settings.name.clone(),
            retention: caxton_audit_service::retention(config),
        };
        Ok(Some(servers).filter(|all| all.postgres.is_some() || all.redis.is_some()))
    }
}
