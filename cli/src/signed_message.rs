//! Messages signed by their sender, for agents that accept only signed ones. The key is the deployer key.

use aws_lc_rs::rand;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_api::types::SendMessage;
use caxton_capabilities::{Address, Moment, SignedMessage};
use jiff::Timestamp;

use crate::{
    client::Client,
    deployer::{Signer, invalid},
    error::CliError,
    exit::Exit,
    explain,
};

/// Signs a message and sends it. If the node does not know the key, it is registered first.
///
/// # Errors
/// As [`signed`] and `send`.
pub(crate) async fn send<T>(
    client: &Client,
    message: &SendMessage,
    send: impl AsyncFn(&SendMessage) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let message = signed(client, message).await?;
    signer(client)?
        .known(client, async || send(&message).await)
        .await
}

fn signer(client: &Client) -> Result<Signer, CliError> {
    Signer::of(client)?.ok_or_else(|| {
        let what = "no signing key: this connection uses no context";
        CliError::new(&explain::INPUT, Exit::Usage, what).command("caxton context add --help")
    })
}

/// Signs a message as the caller. The signature is valid for five minutes and for one delivery.
///
/// # Errors
/// There is no key and none can be created, or the message is not valid.
pub async fn signed(client: &Client, message: &SendMessage) -> Result<SendMessage, CliError> {
    let signer = signer(client)?;
    let sender = signer.caller(client).await?;
    let receiver = Address::parse_actor(&message.to);
    let receiver = receiver.map_err(|error| invalid("the receiver", &error))?;
    let content = match (&message.content, &message.content_base64) {
        (Some(text), _) => text.clone().into_bytes(),
        (None, Some(encoded)) => {
            (BASE64_STANDARD.decode(encoded)).map_err(|error| invalid("the content", &error))?
        }
        (None, None) => Vec::new(),
    };
    let signed_message = SignedMessage {
        sender: &sender,
        receiver: &receiver,
        performative: message.performative.as_deref().unwrap_or("request"),
        conversation: message.conversation.as_deref(),
        content_type: message.content_type.as_deref().unwrap_or("text/plain"),
        content: &content,
    };
    let failed = |what: &str| CliError::new(&explain::INTERNAL, Exit::Failed, what);
    let seconds = u64::try_from(Timestamp::now().as_second()).unwrap_or_default();
    let at = Moment::from_seconds(seconds);
    let at = at.ok_or_else(|| failed("the system clock is out of range"))?;
    let mut nonce = [0; 16];
    rand::fill(&mut nonce).map_err(|_error| failed("the system provides no random bytes"))?;
    let signature = signed_message.sign(signer.key(), at, nonce);
    let signature = signature.map_err(|error| invalid("the key", &error))?;
    Ok(SendMessage {
        signature: Some(signature.to_text()),
        ..message.clone()
    })
}
