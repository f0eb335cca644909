//! `caxton operator password`: the password and the one-time codes with which an operator signs in to the console.

use std::io::Read as _;

use caxton_api::{
    paths,
    types::{NewPassword, SecondFactor, SecretText},
};
use qrcodegen::{QrCode, QrCodeEcc};
use reqwest::Method;
use zeroize::Zeroizing;

use super::{App, files, report_done};
use crate::{
    args::SetPassword,
    client::Request,
    error::CliError,
    exit::Exit,
    explain,
    node::{secret_file, text},
    render::{hidden, input, shapes},
};

/// More than 128 characters in any encoding.
const BYTES_MAX: usize = 4_096;
/// The light margin that a reader of QR codes needs, in modules.
const MARGIN: i32 = 4;

pub(super) async fn run(app: &App, args: &SetPassword) -> Result<(), CliError> {
    let (client, name) = (app.client()?, &args.name);
    if args.delete || args.unlock {
        let (path, done) = if args.delete {
            (paths::OPERATOR_PASSWORD, "deleted")
        } else {
            (paths::OPERATOR_PASSWORD_LOCK, "unlocked")
        };
        let answer = client
            .call_or_empty(Request::new(Method::DELETE, paths::fill(path, &[name])))
            .await?;
        return report_done(
            app,
            &shapes::OPERATOR,
            &answer,
            &format!("the password of {name} is {done}"),
        );
    }
    let body = NewPassword {
        password: password(app, args)?,
    };
    let request =
        Request::new(Method::PUT, paths::fill(paths::OPERATOR_PASSWORD, &[name])).json(&body)?;
    let factor: SecondFactor = client.call(request).await?;
    let picture = app
        .terminal
        .has_colours()
        .then(|| qr_code(&factor.uri.0))
        .flatten()
        .unwrap_or_default();
    app.terminal.item_as(&shapes::SECOND_FACTOR, &factor, |_| {
        format!(
            "✓ {name} has a new password\n{picture}secret  {}\nuri     {}\n",
            factor.secret.0, factor.uri.0
        )
    })?;
    app.terminal.hint("  add the secret to an authenticator app now: it is not shown again, and signing in needs its codes");
    Ok(())
}

fn password(app: &App, args: &SetPassword) -> Result<SecretText, CliError> {
    let invalid = |what: &str| CliError::new(&explain::INPUT, Exit::Usage, what.to_owned());
    let bytes = match &args.password_file {
        Some(path) if path.as_os_str() == "-" => {
            let mut bytes = Zeroizing::new(Vec::with_capacity(BYTES_MAX));
            let read = input::Stdin.take(BYTES_MAX as u64).read_to_end(&mut bytes);
            read.map_err(|error| invalid("standard input cannot be read").because(&error))?;
            bytes
        }
        Some(path) => {
            if let Ok(Err(exposed)) = secret_file::check(path) {
                return Err(invalid(&exposed.to_string()));
            }
            Zeroizing::new(files::read(path, BYTES_MAX)?)
        }
        None if app.terminal.can_ask() => {
            let first = hidden::ask(&mut app.terminal.err(), "New password:")?;
            if first != hidden::ask(&mut app.terminal.err(), "Repeat the password:")? {
                return Err(invalid("the two passwords differ").fix("run the command again"));
            }
            first
        }
        None => {
            return Err(invalid("the password is missing")
                .fix("give --password-file, or run the command on a terminal"));
        }
    };
    let value = text::secret_value(&bytes);
    // A browser's field cannot hold a line break.
    let line = str::from_utf8(&value)
        .ok()
        .filter(|line| !line.contains(char::is_control));
    Ok(SecretText(
        line.ok_or_else(|| invalid("the password must be one line of text"))?
            .to_owned(),
    ))
}

/// Two rows of modules in each line, black on white whatever the colours of the terminal are.
fn qr_code(text: &str) -> Option<String> {
    let code = QrCode::encode_text(text, QrCodeEcc::Low).ok()?;
    let range = || -MARGIN..code.size() + MARGIN;
    let line = |y| {
        let cells = range().map(
            |x| match (code.get_module(x, y), code.get_module(x, y + 1)) {
                (true, true) => '█',
                (true, false) => '▀',
                (false, true) => '▄',
                (false, false) => ' ',
            },
        );
        format!("\u{1b}[30;107m{}\u{1b}[0m\n", String::from_iter(cells))
    };
    Some(range().step_by(2).map(line).collect())
}
