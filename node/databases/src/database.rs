//! The connections of one node to one database, and the calls of agents.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_egress::{CallFailure, Client, FailureKind, SecretValue, Traffic};
use serde_json::json;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{
    location::Engine,
    outcome::{Error, Refusal},
    postgres, redis,
    request::{Request, Work},
    settings::{NamedStatement, Settings},
    wire::Wire,
};

/// Firewalls forget connections that are idle for longer.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A former primary goes on answering reads, so connections follow the server's name after this time.
const AGE_MAX: Duration = Duration::from_secs(300);
/// The server ends a statement at the timeout. Its error arrives within this time, and leaves the connection usable.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
/// Of all statements of [`Database::inspect`].
const INSPECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes the write of a repeated call take effect once: the server stores its result under this key, in the same transaction.
#[derive(Clone, Copy, Debug)]
pub struct Once<'a> {
    /// A UUID.
    pub key: &'a str,
    pub kept_for: Duration,
    /// Whether no earlier attempt can have reached the server, so that PostgreSQL need not look for a result.
    pub is_first: bool,
}

enum Connection {
    Postgres(postgres::Session),
    Redis(redis::Connection),
}

impl Connection {
    const fn wire(&mut self) -> &mut Wire {
        match self {
            Self::Postgres(session) => &mut session.connection.wire,
            Self::Redis(connection) => &mut connection.wire,
        }
    }
}

/// A connection between two calls.
struct Idle {
    connection: Connection,
    opened: Instant,
    since: Instant,
}

impl Idle {
    fn is_usable(&self) -> bool {
        self.since.elapsed() < IDLE_MAX && self.opened.elapsed() < AGE_MAX
    }
}

pub struct Database {
    settings: Settings,
    client: Client,
    password: Option<Arc<SecretValue>>,
    places: Semaphore,
    idle: Mutex<Vec<Idle>>,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Database({})", self.settings.url)
    }
}

impl Database {
    /// It connects at the first call.
    #[must_use]
    pub fn new(settings: Settings, client: Client, password: Option<Arc<SecretValue>>) -> Self {
        Self {
            places: Semaphore::new(usize::try_from(settings.connections_max).unwrap_or(1)),
            idle: Mutex::default(),
            settings,
            client,
            password,
        }
    }

    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    #[must_use]
    pub fn has_password(&self, password: Option<&Arc<SecretValue>>) -> bool {
        self.password.as_ref().map(Arc::as_ptr) == password.map(Arc::as_ptr)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections that have been idle for a minute, or are old.
    pub fn close_unused(&self) {
        self.idle().retain(Idle::is_usable);
    }

    async fn connect(&self) -> Result<Connection, CallFailure> {
        let (url, password) = (
            &self.settings.url,
            self.password.as_deref().map(SecretValue::expose),
        );
        Ok(match url.engine {
            Engine::Postgres => {
                let connection = postgres::Connection::open(&self.client, url, password).await?;
                Connection::Postgres(postgres::Session::begin(connection, &self.settings).await?)
            }
            Engine::Redis => {
                Connection::Redis(redis::Connection::open(&self.client, url, password).await?)
            }
        })
    }

    async fn attempt(
        &self,
        (mut connection, opened): (Connection, Instant),
        work: &Work,
        once: Once<'_>,
        bytes_max: usize,
        traffic: &Traffic,
    ) -> Result<String, Error> {
        let result = match (&mut connection, work) {
            (Connection::Postgres(session), Work::Transaction(statements)) => {
                session
                    .run(&self.settings, statements, once, bytes_max)
                    .await
            }
            (Connection::Postgres(session), Work::Named(statement)) => {
                session
                    .run(
                        &self.settings,
                        std::slice::from_ref(statement),
                        once,
                        bytes_max,
                    )
                    .await
            }
            (Connection::Redis(connection), Work::Commands(commands)) => {
                connection.run(commands, once, bytes_max).await
            }
            _ => Err(FailureKind::Invalid
                .because("the request is for another engine")
                .into()),
        };
        let (sent, received) = std::mem::take(&mut connection.wire().traffic);
        traffic.add(sent, received);
        // INVARIANT: a connection returns only after a whole exchange. A cancelled call drops its own, and the server rolls back.
        if self.is_outdated(&result) {
            // The others lead to the same server.
            self.idle().clear();
        } else if matches!(result, Ok(_) | Err(Error::Refused(_))) {
            connection.wire().shrink();
            let since = Instant::now();
            self.idle().push(Idle {
                connection,
                opened,
                since,
            });
        }
        result
    }

    /// Whether the server has restarted, or may no longer be the primary.
    fn is_outdated(&self, result: &Result<String, Error>) -> bool {
        match result {
            Err(Error::Broken(_)) => true,
            Err(Error::Refused(refusal)) => refusal.is_of_server() && !self.settings.read_only,
            Ok(_) | Err(Error::Failed(_)) => false,
        }
    }

    async fn results(
        &self,
        work: &Work,
        mut once: Once<'_>,
        bytes_max: usize,
        traffic: &Traffic,
    ) -> Result<String, Error> {
        let _place = self.places.acquire().await;
        let idle = self.idle().pop().filter(Idle::is_usable);
        if let Some(Idle {
            connection, opened, ..
        }) = idle
        {
            let result = self
                .attempt((connection, opened), work, once, bytes_max, traffic)
                .await;
            if !self.is_outdated(&result) {
                return result;
            }
            once.is_first = false;
        }
        self.attempt(
            (Box::pin(self.connect()).await?, Instant::now()),
            work,
            once,
            bytes_max,
            traffic,
        )
        .await
    }

    /// Performs a call. Returns its result in the form of a tool's, and the code of the server's refusal if that is the result.
    ///
    /// # Errors
    /// The server cannot be reached, or a bound is exceeded.
    pub async fn call(
        &self,
        request: &Request,
        once: Once<'_>,
        bytes_max: usize,
        traffic: &Traffic,
    ) -> Result<(String, Option<String>), CallFailure> {
        let time = self.settings.timeout();
        let results = timeout(
            time + TIMEOUT_MARGIN,
            self.results(&request.0, once, bytes_max, traffic),
        );
        let late = |_| {
            let reason = format!(
                "the database has not answered within {} ms, which is its timeout",
                time.as_millis()
            );
            FailureKind::NoReply.because(reason)
        };
        match (results.await.map_err(late)?, &request.0) {
            (Ok(results), Work::Named(_)) => {
                // A model reads the text.
                let one = results
                    .get(1..results.len().saturating_sub(1))
                    .unwrap_or("null");
                let result = format!(
                    r#"{{"content":[{{"type":"text","text":{}}}],"isError":false,"structuredContent":{one}}}"#,
                    json!(one)
                );
                Ok((result, None))
            }
            (Ok(results), _) => Ok((
                format!(
                    r#"{{"content":[],"isError":false,"structuredContent":{{"results":{results}}}}}"#
                ),
                None,
            )),
            (Err(Error::Refused(Refusal { code, message })), _) => {
                let result = json!({"content": [{"type": "text", "text": message}], "isError": true, "structuredContent": {"code": code}});
                Ok((result.to_string(), Some(code)))
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Logs in, and has the server check the named statements. Returns the settings with the types of their parameters, and the
    /// reason if agents could only read.
    ///
    /// # Errors
    /// The server cannot be used, or refuses a statement.
    pub async fn inspect(&self) -> Result<(Settings, Option<String>), CallFailure> {
        let late = |_| {
            FailureKind::NoReply.because(format!(
                "the server has not answered within {} s: the URL's scheme must be that of the server, and for Redis without TLS it is `redis`",
                INSPECT_TIMEOUT.as_secs()
            ))
        };
        let work = async {
            let mut settings = self.settings.clone();
            let obstacle = match self.connect().await? {
                Connection::Postgres(mut session) => {
                    for (name, statement) in &mut settings.statements {
                        infer_types(&mut session, statement)
                            .await
                            .map_err(|failure| {
                                failure
                                    .kind
                                    .because(format!("statement `{name}`: {failure}"))
                            })?;
                    }
                    session.obstacle()
                }
                Connection::Redis(mut connection) => {
                    for name in &settings.commands {
                        connection.refuse_unknown(name).await?;
                    }
                    connection.obstacle().await?
                }
            };
            Ok((settings, obstacle.filter(|_| !self.settings.read_only)))
        };
        timeout(INSPECT_TIMEOUT, work).await.map_err(late)?
    }
}

async fn infer_types(
    session: &mut postgres::Session,
    statement: &mut NamedStatement,
) -> Result<(), CallFailure> {
    let types = session.parameter_types(&statement.sql).await?;
    if types.len() != statement.parameters.len() {
        let reason = format!(
            "the number of its parameters is {}, and {} are named",
            types.len(),
            statement.parameters.len()
        );
        return Err(FailureKind::Invalid.because(reason));
    }
    for (parameter, type_name) in statement.parameters.iter_mut().zip(types) {
        parameter.type_name = type_name;
    }
    Ok(())
}
