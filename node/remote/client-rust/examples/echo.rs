//! Replies to each request with its content. Run `caxton agent connect` first.

use std::process::ExitCode;

use caxton_remote_client::{Error, Outgoing};

fn echo() -> Result<(), Error> {
    let agent = caxton_remote_client::connect()?;
    for message in agent.messages() {
        let message = message?;
        if message.performative == "request" {
            message.reply(
                Outgoing::from(message.content.as_slice()).content_type(&message.content_type),
            )?;
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    echo().map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
