//! `caxton console …`: signs a browser in to the web console.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::{Command, Stdio},
};

use caxton_api::{
    paths,
    types::{ConsoleLink, NewConsoleLink, TrustedRoots},
};
use caxton_pki::{CertificateSummary, pem};
use reqwest::Method;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::json;

use super::App;
use crate::{args::OpenConsole, client::Request, error::CliError, exit::Exit, render::shapes};

/// The file in the home folder through which the browser receives the link.
const PAGE: &str = ".cache/caxton/console.html";

pub(super) async fn open(app: &App, args: OpenConsole) -> Result<Exit, CliError> {
    let client = app.client()?;
    let request =
        Request::new(Method::POST, paths::CONSOLE_LINKS).json(&NewConsoleLink { id: args.id })?;
    let link: ConsoleLink = client.call(request).await?;
    let url = format!("{}{}", client.server().trim_end_matches('/'), link.path.0);
    let shown = json!({ "url": url, "expires_at": link.expires_at });
    app.terminal
        .item_as(&shapes::CONSOLE_LINK, &shown, |_| format!("{url}\n"))?;
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| app.environment.get(name).is_some());
    let browser = app
        .environment
        .get("BROWSER")
        .or_else(|| has_display.then_some("xdg-open"));
    let browser = browser
        .filter(|_| !args.print && app.terminal.format.is_human())
        .zip(app.environment.get("HOME"));
    let started = browser.map(|(browser, home)| start(browser, &Path::new(home).join(PAGE), &url));
    app.terminal.hint(&match started {
        Some(Ok(())) => {
            "  the browser opens this link; it is valid once, for 60 seconds".to_owned()
        }
        Some(Err(error)) => {
            format!("  the browser cannot be started ({error}): open this link within 60 seconds")
        }
        None => "  open this link in a browser within 60 seconds; it is valid once".to_owned(),
    });
    app.terminal.hint("  if the browser warns of the certificate, import the root from: caxton console certificate");
    Ok(Exit::Ok)
}

/// Prints the roots of the cluster, the classical ones first.
pub(super) async fn certificate(app: &App) -> Result<Exit, CliError> {
    let roots: TrustedRoots = app.client()?.call(Request::get(paths::TRUST)).await?;
    let all = CertificateDer::pem_slice_iter(roots.pem.as_bytes()).flatten();
    let (mut classical, post_quantum): (Vec<_>, Vec<_>) = all
        .partition(|root| CertificateSummary::parse(root).is_ok_and(|root| !root.is_post_quantum));
    if classical.is_empty() {
        app.terminal
            .hint("  the node names no root for browsers: its certificate is from `api.tls`");
    }
    // A client that offers ML-DSA, such as Node.js 26, gets the chain of the mesh root. Browsers import the first root of a file.
    classical.extend(post_quantum);
    app.terminal.write(&pem::encode_certificates(&classical))?;
    Ok(Exit::Ok)
}

/// SECURITY: other users can read the arguments of a process, so the browser gets a private file that leads to the link.
fn start(browser: &str, page: &Path, url: &str) -> io::Result<()> {
    fs::create_dir_all(page.parent().unwrap_or(page))?;
    let _absent = fs::remove_file(page);
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(page)?;
    let url = url.replace('"', "%22");
    write!(
        file,
        "<!doctype html><title>Caxton</title><meta http-equiv=\"refresh\" content=\"0;url={url}\">"
    )?;
    // BROWSER may be a list, and may have arguments.
    let mut words = browser
        .split(':')
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .filter(|word| *word != "%s");
    let mut command = Command::new(words.next().unwrap_or("xdg-open"));
    command
        .args(words)
        .arg(page)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // The browser outlives this process.
    command.spawn().map(drop)
}
