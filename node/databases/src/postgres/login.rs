//! The start of a connection: TLS, and authentication.

use bytes::{Buf as _, BufMut as _};
use caxton_egress::{CallFailure, Client, FailureKind, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{
    connection::{Connection, put_text, refusal},
    scram::{Scram, end_point},
};
use crate::{location::Location, outcome::Error, wire::Wire};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const PROTOCOL_VERSION: u32 = 3 << 16;
/// Of each message of the login.
const BYTES_MAX: usize = 4_096;

fn denied(reason: &str) -> Error {
    FailureKind::Denied.because(reason).into()
}

/// SECURITY: exactly one byte is read before TLS, so nothing that was sent in plain text can pass for the server's.
async fn secured(client: &Client, mut stream: Stream, host: &str) -> Result<Stream, Error> {
    stream.write_all(&SSL_REQUEST).await?;
    match stream.read_u8().await? {
        b'S' => client.secure(stream, host).await.map_err(|failure| {
            let remedy = "the node treats each `sslmode` with TLS as `verify-full`, so it verifies the certificate and its name";
            failure.kind.because(format!("{failure}; {remedy}")).into()
        }),
        b'N' => Err(denied(
            "the server does not offer TLS: turn it on there, or add `?sslmode=disable` to the URL",
        )),
        _ => Err(Error::malformed()),
    }
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// The server cannot be reached, is not trusted, or refuses the login.
    pub async fn open(
        client: &Client,
        url: &Location,
        password: Option<&[u8]>,
    ) -> Result<Self, CallFailure> {
        let mut stream = client.connect(&url.host, url.port).await?;
        if url.is_tls {
            stream = secured(client, stream, &url.host)
                .await
                .map_err(Error::of_login)?;
        }
        let certificate = stream.peer_certificate().filter(|_| url.is_bound);
        let binding = certificate
            .map(end_point)
            .transpose()
            .map_err(Error::of_login)?;
        let mut connection = Self::new(Wire::new(stream));
        connection
            .log_in(url, password, binding)
            .await
            .map_err(Error::of_login)?;
        connection.wire.traffic = (0, 0);
        Ok(connection)
    }

    async fn log_in(
        &mut self,
        url: &Location,
        password: Option<&[u8]>,
        binding: Option<Vec<u8>>,
    ) -> Result<(), Error> {
        let settings = [
            ("user", url.user.as_str()),
            ("database", url.database.as_str()),
            ("application_name", "caxton"),
            ("client_encoding", "UTF8"),
        ];
        self.put(None, |output| {
            output.put_u32(PROTOCOL_VERSION);
            for text in settings
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .flat_map(<[&str; 2]>::from)
            {
                put_text(output, text);
            }
            output.put_u8(0);
        });
        let password =
            || password.ok_or_else(|| denied("the server asks for a password, and none is set"));
        let scram = Scram::new(binding)?;
        match self.authentication().await? {
            (10, mechanisms)
                if mechanisms
                    .split(|byte| *byte == 0)
                    .any(|name| name == scram.mechanism().as_bytes()) =>
            {
                self.scram(scram, password()?).await?
            }
            _ if url.is_bound => {
                return Err(denied(
                    "the server logs in without channel binding, which the URL requires",
                ));
            }
            (0, _) => {}
            (3, _) if url.is_tls => {
                let password = password()?;
                self.put(Some(b'p'), |output| {
                    output.extend(password.iter().chain(&[0]))
                });
                self.expect(0).await?;
            }
            _ => {
                return Err(denied(
                    "the server asks for a way to log in that the node does not have: use `scram-sha-256` in pg_hba.conf",
                ));
            }
        }
        while self.login_message().await?.0 != b'Z' {}
        Ok(())
    }

    async fn scram(&mut self, scram: Scram, password: &[u8]) -> Result<(), Error> {
        let first = scram.first();
        self.put(Some(b'p'), |output| {
            put_text(output, scram.mechanism());
            output.put_u32(u32::try_from(first.len()).unwrap_or_default());
            output.put_slice(first.as_bytes());
        });
        let (challenge, password) = (
            self.expect(11).await?,
            zeroize::Zeroizing::new(password.to_vec()),
        );
        let proof = tokio::task::spawn_blocking(move || scram.proof(&challenge, &password));
        let (last, expected) = proof
            .await
            .map_err(|error| Error::Broken(error.to_string()))??;
        self.put(Some(b'p'), |output| output.put_slice(last.as_bytes()));
        if self.expect(12).await? != expected.as_bytes() {
            return Err(denied(
                "the server has not proved that it knows the password",
            ));
        }
        self.expect(0).await.map(drop)
    }

    async fn login_message(&mut self) -> Result<(u8, bytes::Bytes), Error> {
        match self.message(BYTES_MAX).await? {
            (b'E', body) => Err(Error::Refused(refusal(&body).0)),
            message => Ok(message),
        }
    }

    /// The kind and the data of the next request for authentication.
    async fn authentication(&mut self) -> Result<(u32, Vec<u8>), Error> {
        match self.login_message().await? {
            (b'R', mut body) if body.len() >= 4 => Ok((body.get_u32(), body.into())),
            _ => Err(Error::malformed()),
        }
    }

    async fn expect(&mut self, wanted: u32) -> Result<Vec<u8>, Error> {
        let (kind, data) = self.authentication().await?;
        (kind == wanted)
            .then_some(data)
            .ok_or_else(Error::malformed)
    }
}
