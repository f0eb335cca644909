//! `caxton agent enroll`, `cert info` and `unenroll`.

use std::time::{Duration, SystemTime};

use caxton_remote::{
    device::{self, EnrollOptions, Identity, KeyStore},
    protocol::EnrollToken,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{DEVICE, Settings, settings::read_text};
use crate::{
    args::{Enroll, KeyStoreFlag, Unenroll},
    commands::{App, confirm::Question},
    error::CliError,
    exit::Exit,
    explain,
    node::{forbid_core_dumps, line_from_stdin},
    values::system_time,
};

fn usage(what: &str) -> CliError {
    CliError::new(&explain::USAGE, Exit::Usage, what)
}

pub(super) fn rfc3339(time: SystemTime) -> String {
    format!("{:.0}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

fn document(identity: &Identity, settings: &Settings) -> Value {
    let (record, certificate) = (&identity.record, &identity.certificate);
    json!({
        "agent": record.agent,
        "spiffe_id": certificate.spiffe.as_ref().map(ToString::to_string),
        "algorithm": certificate.key_algorithm,
        "serial": certificate.serial,
        "fingerprint": certificate.fingerprint.to_string(),
        "expires_at": rfc3339(certificate.not_after),
        "renews_at": rfc3339(SystemTime::UNIX_EPOCH + Duration::from_secs(record.renew_at.min(u32::MAX.into()))),
        "key_fingerprint": certificate.key_fingerprint.to_string(),
        "key_store": record.key.describe(),
        "gateways": identity.gateways(&[]),
        "folder": settings.folder.0.display().to_string(),
    })
}

fn key_store(args: &Enroll, settings: &Settings) -> Result<KeyStore, CliError> {
    let file = settings.passphrase_file.clone();
    match (
        args.key_store,
        args.pkcs11_module.clone().zip(args.pkcs11_label.clone()),
    ) {
        (KeyStoreFlag::Pkcs11, Some((module, token))) => {
            let pin_file = file.ok_or_else(|| {
                usage("a PKCS#11 token needs its PIN").fix("add --passphrase-file FILE")
            })?;
            Ok(KeyStore::Pkcs11 {
                module: std::path::absolute(&module).unwrap_or(module),
                token,
                pin_file,
            })
        }
        _ if args.pkcs11_module.is_some() || args.pkcs11_label.is_some() => {
            Err(usage("the key would not be in the PKCS#11 token")
                .repeat_with("--key-store=pkcs11"))
        }
        (KeyStoreFlag::Keyring, _) if file.is_some() => {
            Err(usage("the keyring needs no passphrase").fix("omit --passphrase-file"))
        }
        (KeyStoreFlag::Keyring, _) => Ok(KeyStore::Keyring),
        _ => Ok(file.map_or(KeyStore::Machine, |file| KeyStore::Passphrase { file })),
    }
}

pub(super) async fn enroll(app: &App, args: Enroll) -> Result<Exit, CliError> {
    forbid_core_dumps();
    let settings = Settings::of(app, &args.device)?;
    if settings.gateways.is_empty() {
        return Err(usage("no gateway is given")
            .fix("add --gateway HOST:PORT, as `caxton enroll-token create` has shown it"));
    }
    let store = key_store(&args, &settings)?;
    let text = args
        .token_file
        .as_deref()
        .map_or_else(|| line_from_stdin("enrolment token"), read_text)?;
    let token = text.parse::<EnrollToken>().map_err(|error| {
        CliError::new(&explain::INPUT, Exit::Usage, "invalid enrolment token").because(&error)
    })?;
    let options = EnrollOptions {
        gateways: settings.gateways.clone(),
        token,
        name: args.name,
        store,
    };
    let identity = device::enroll(&settings.folder, options, system_time()).await?;
    let (agent, key) = (&identity.record.agent, identity.record.key.describe());
    app.terminal
        .item_as(&DEVICE, &document(&identity, &settings), |_| {
            format!("✓ enrolled as {agent}; its ML-DSA-87 key: {key}\n")
        })?;
    app.terminal
        .hint(&format!("next: caxton agent connect{}", settings.flag));
    Ok(Exit::Ok)
}

pub(super) fn show(app: &App, settings: &Settings) -> Result<Exit, CliError> {
    app.terminal
        .item(&DEVICE, &document(&settings.folder.identity()?, settings))?;
    Ok(Exit::Ok)
}

pub(super) async fn unenroll(app: &App, args: &Unenroll) -> Result<Exit, CliError> {
    let settings = Settings::of(app, &args.device)?;
    let identity = settings.folder.identity()?;
    let agent = &identity.record.agent;
    let effect = if args.offline {
        format!("deletes the key of {agent} from this device")
    } else {
        format!("deletes agent {agent} with its mailbox, and its key")
    };
    Question {
        effect: &effect,
        answer: agent.agent.as_str(),
        yes: args.yes,
    }
    .ask(app)?;
    let unenrolled = device::unenroll(
        &settings.folder,
        &identity,
        &settings.gateways,
        settings.passphrase_file.as_deref(),
        args.offline,
    )
    .await;
    let is_removed = unenrolled
        .map_err(|error| CliError::from(error).fix_first("--offline deletes only the key"))?;
    app.terminal.item_as(
        &DEVICE,
        &json!({ "agent": agent, "deleted_in_cluster": is_removed }),
        |_| format!("✓ {agent} is unenrolled\n"),
    )?;
    if !is_removed {
        app.terminal.hint(&format!("the cluster may still have the agent; an operator deletes it with: caxton agent delete {agent}"));
    }
    if matches!(identity.record.key.store, KeyStore::Pkcs11 { .. }) {
        app.terminal.hint(&format!(
            "the key is still in the {}",
            identity.record.key.describe()
        ));
    }
    Ok(Exit::Ok)
}
