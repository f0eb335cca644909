//! Replaces the authority of a development node that is not valid now, because it was created with a wrong clock or
//! years ago. Only this machine trusts it, and its keys are not encrypted, so a new one can take its place.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use caxton_ca::{CaError, CaView, authority_folder};
use caxton_files::durable::{self, at};
use caxton_pki::{CertificateDer, CertificateSummary};

use crate::files;

/// A clock that is wrong by its time zone is off by less than this, until a time server corrects it.
const ZONES: Duration = Duration::from_secs(24 * 60 * 60);

/// Moves the certificates of a development node aside if its authority is not valid now, so that the start creates new
/// ones. Returns a note for the operator; none if nothing was done.
///
/// # Errors
/// The folder cannot be read or moved.
pub fn set_aside(data: &Path, now: SystemTime) -> Result<Option<String>, CaError> {
    // An implausible clock is no reason to replace the authority.
    if caxton_environment::clocks::release::wrong(now).is_some() {
        return Ok(None);
    }
    let is_own = CaView::find(&authority_folder(data))?.is_some_and(|view| view.is_plain());
    let unread =
        |error: caxton_environment::key_files::IdentityError| CaError::Refused(error.to_string());
    let Some(held) = files::read_state(data, now)
        .map_err(unread)?
        .filter(|_| is_own)
    else {
        return Ok(None);
    };
    let parse = |one: &CertificateDer<'_>| CertificateSummary::parse(one).ok();
    // With the authority, other members would be lost. It will be valid soon.
    let has_others = held.state.members.len() > 1;
    let latest = if has_others { now + ZONES } else { now };
    let is_valid = |one: &CertificateSummary| one.not_before <= latest && now <= one.not_after;
    let is_usable =
        |all: &[CertificateDer<'static>]| all.iter().filter_map(parse).any(|one| is_valid(&one));
    // The newest intermediate signs. An expired one can sign nothing, not even revocation lists, and one that was created
    // while the clock was ahead is not valid for a long time.
    let intermediates = held.bundle.intermediates().iter().filter_map(parse);
    let newest = intermediates.max_by_key(|one| one.not_before);
    if is_usable(held.bundle.mesh_roots()) && newest.as_ref().is_some_and(is_valid) {
        return Ok(None);
    }
    let Some(last) = newest else {
        return Ok(None);
    };
    let date = |time| jiff::Timestamp::try_from(time).unwrap_or_default();
    let pki = durable::parent(&authority_folder(data));
    let kept = data.join(format!("pki.until-{}", date(now).as_second()));
    fs::rename(&pki, &kept).map_err(at(&pki))?;
    durable::sync_folder(data)?;
    files::forget_members(data);
    Ok(Some(format!(
        "this node's certificate authority was valid from {:.0} to {:.0} and has been replaced: certificates and join tokens of \
         the old one are void; it is kept in {}",
        date(last.not_before),
        date(last.not_after),
        kept.display()
    )))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use caxton_ca::{CaFolder, Protection, Terms};

    use super::*;
    use crate::{
        founding::{Founder, found_with},
        state::{CONTEXT, assemble},
    };
    use caxton_config::{Flags, expired_certificates, load};

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    fn found_at(data: &Path, now: SystemTime) {
        let founder = Founder::new(data, "dev.caxton", "node-1");
        let terms = Terms::default();
        found_with(founder, &[], Protection::Plain, terms, 90 * DAY, now).unwrap();
    }

    #[test]
    fn development_ca_is_replaced_only_when_it_is_not_valid() {
        let data = tempfile::TempDir::new().unwrap();
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let found = |now| found_at(data.path(), now);
        assert_eq!(set_aside(data.path(), now).unwrap(), None, "there is none");
        // The clock was twenty years ahead at the first start.
        let ahead = now + 7_300 * DAY;
        found(ahead);
        assert_eq!(set_aside(data.path(), ahead + 30 * DAY).unwrap(), None);
        let note = set_aside(data.path(), now).unwrap().unwrap();
        assert!(note.contains("valid from 2047-01-"), "{note}");
        found(now);
        assert_eq!(set_aside(data.path(), now + DAY).unwrap(), None);
        assert_eq!(
            set_aside(data.path(), UNIX_EPOCH).unwrap(),
            None,
            "a clock that cannot be right"
        );
        assert!(
            set_aside(data.path(), now + 1_000 * DAY).unwrap().is_some(),
            "it was off for years"
        );
    }

    #[test]
    fn development_ca_that_was_rotated_with_the_clock_ahead_is_replaced() {
        let data = tempfile::TempDir::new().unwrap();
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        found_at(data.path(), now);
        let mut ca = CaFolder::open(&authority_folder(data.path()), None).unwrap();
        ca.rotate_intermediate(now + 400 * DAY).unwrap();
        let mut state = files::read_state(data.path(), now).unwrap().unwrap().state;
        state.bundle = ca.bundle().unwrap().encode();
        let bytes = assemble(&state, |body| ca.sign_statement(CONTEXT, body).ok()).unwrap();
        fs::write(data.path().join("pki/cluster.state"), bytes).unwrap();
        let note = set_aside(data.path(), now + DAY).unwrap().unwrap();
        assert!(note.contains("valid from 2028-02-"), "{note}");
    }

    #[test]
    fn ca_with_other_members_is_kept_when_the_clock_is_hours_behind() {
        let data = tempfile::TempDir::new().unwrap();
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        found_at(data.path(), now);
        let held = files::read_state(data.path(), now).unwrap().unwrap();
        let ca = CaFolder::open(&authority_folder(data.path()), None).unwrap();
        let mut state = held.state;
        state.members.push("node-2".to_owned());
        let bytes = assemble(&state, |body| ca.sign_statement(CONTEXT, body).ok()).unwrap();
        fs::write(data.path().join("pki/cluster.state"), bytes).unwrap();
        assert_eq!(set_aside(data.path(), now - DAY / 2).unwrap(), None);
        assert!(set_aside(data.path(), now - 3 * DAY).unwrap().is_some());
    }

    #[test]
    fn expired_certificate_in_the_configuration_is_reported_with_its_date() {
        let data = tempfile::TempDir::new().unwrap();
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let founder = Founder::new(data.path(), "dev.caxton", "node-1");
        found_with(
            founder,
            &[],
            Protection::Plain,
            Terms::default(),
            90 * DAY,
            now,
        )
        .unwrap();
        let file = data.path().join("pki/member-1/web.crt.pem");
        let file = file.display().to_string();
        let environment = |name: &str| match name {
            "CAXTON_API_TLS_CERTIFICATE" | "CAXTON_API_TLS_KEY" => Some(file.clone()),
            "HOME" => Some("/nowhere".to_owned()),
            _ => None,
        };
        let config = load(&Flags::default(), &environment).unwrap().config;
        assert_eq!(expired_certificates(&config, now + DAY), []);
        let late = expired_certificates(&config, now + 91 * DAY);
        let note = late.first().map(|problem| problem.message.clone()).unwrap();
        assert!(note.starts_with("`api.tls.certificate`"), "{note}");
        assert!(note.contains("expired on 2027-04-15"), "{note}");
        let early = expired_certificates(&config, UNIX_EPOCH);
        assert!(
            early
                .first()
                .unwrap()
                .message
                .contains("is not valid before")
        );
    }

    #[test]
    fn ca_file_expires_with_its_last_certificate() {
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        // A root is valid for ten years.
        let later = now + 5_000 * DAY;
        let roots = |data: &Path, at| {
            found_at(data, at);
            let ca = CaFolder::open(&authority_folder(data), None).unwrap();
            let file = data.join("roots.pem");
            ca.write_certificates(&file).unwrap();
            fs::read_to_string(file).unwrap()
        };
        let (old, new) = (
            tempfile::TempDir::new().unwrap(),
            tempfile::TempDir::new().unwrap(),
        );
        let expired = roots(old.path(), now);
        let bundle = [expired.as_str(), &roots(new.path(), later)].concat();
        let certificate = new.path().join("pki/member-1/web.crt.pem");
        let file = new.path().join("bundle.pem");
        let environment = |name: &str| match name {
            "CAXTON_API_TLS_CERTIFICATE" | "CAXTON_API_TLS_KEY" => {
                Some(certificate.display().to_string())
            }
            "CAXTON_API_TLS_CA" => Some(file.display().to_string()),
            "HOME" => Some("/nowhere".to_owned()),
            _ => None,
        };
        let config = load(&Flags::default(), &environment).unwrap().config;
        fs::write(&file, bundle).unwrap();
        assert_eq!(expired_certificates(&config, later + DAY), []);
        fs::write(&file, expired).unwrap();
        assert_eq!(expired_certificates(&config, later + DAY).len(), 1);
    }
}
