//! What a device reports about itself. Its owner controls all of it.

use std::{
    fs,
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use aws_lc_rs::digest;
use caxton_capabilities::hex::hex;
use caxton_files::durable;
use serde::Deserialize;
use tokio::{process::Command, time::timeout};

use super::DeviceError;
use crate::protocol::Posture;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// The fields of a posture file, which a tool for device management can write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reported {
    os: Option<String>,
    version: Option<String>,
    disk_encrypted: Option<bool>,
    screen_lock: Option<bool>,
}

#[derive(Clone, Debug)]
pub struct PostureSource {
    found: Posture,
    file: Option<PathBuf>,
}

impl PostureSource {
    /// Examines the machine, and the disk that has `folder`.
    pub async fn examine(folder: &Path, file: Option<PathBuf>) -> Self {
        let client = tokio::task::spawn_blocking(own_hash);
        let found = Posture {
            os: "Linux".to_owned(),
            version: release(&fs::read_to_string("/etc/os-release").unwrap_or_default()),
            disk_encrypted: block_device(folder).is_some_and(|device| is_encrypted(&device, 8)),
            screen_lock: has_screen_lock().await,
            client: client.await.ok().flatten().unwrap_or_default(),
        };
        Self { found, file }
    }

    /// The same, with the one setting that can change while the process runs.
    pub(super) async fn refreshed(mut self) -> Self {
        self.found.screen_lock = has_screen_lock().await;
        self
    }

    /// The posture now. The file is read each time.
    pub fn read(&self) -> Result<Posture, DeviceError> {
        let Some(file) = &self.file else {
            return Ok(self.found.clone());
        };
        let invalid = |reason: &dyn std::fmt::Display| {
            DeviceError::Invalid(format!("posture file `{}`: {reason}", file.display()))
        };
        let reported: Reported = serde_json::from_str(&durable::read_text(file, 4 << 10)?)
            .map_err(|error| invalid(&error))?;
        let found = self.found.clone();
        let posture = Posture {
            os: reported.os.unwrap_or(found.os),
            version: reported.version.unwrap_or(found.version),
            disk_encrypted: reported.disk_encrypted.unwrap_or(found.disk_encrypted),
            screen_lock: reported.screen_lock.unwrap_or(found.screen_lock),
            client: found.client,
        };
        posture.check().map_err(|error| invalid(&error))?;
        Ok(posture)
    }

    /// The posture now, or a noncompliant one with the texts of `last` and the reason why the file is invalid.
    ///
    /// SECURITY: a file that cannot be read may have said that the device is not compliant. Detected texts could satisfy a
    /// `permit` that the file's did not, and empty ones could evade a `forbid`.
    pub(super) fn or_weakest(&self, last: &Posture) -> (Posture, Option<String>) {
        match self.read() {
            Ok(posture) => (posture, None),
            Err(error) => (
                Posture {
                    disk_encrypted: false,
                    screen_lock: false,
                    ..last.clone()
                },
                Some(DeviceError::chain(&error)),
            ),
        }
    }
}

/// The id and the version in os-release(5), such as `debian 12`.
fn release(text: &str) -> String {
    let value = |key: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(key))
            .map(|value| value.trim().trim_matches(['"', '\'']))
    };
    let words: Vec<&str> = [value("ID="), value("VERSION_ID=")]
        .into_iter()
        .flatten()
        .collect();
    words
        .join(" ")
        .chars()
        .filter(|letter| letter.is_ascii_graphic() || *letter == ' ')
        .take(128)
        .collect()
}

fn own_hash() -> Option<String> {
    let (mut file, mut hash, mut buffer) = (
        fs::File::open("/proc/self/exe").ok()?,
        digest::Context::new(&digest::SHA256),
        vec![0; 1 << 16],
    );
    loop {
        match file.read(&mut buffer).ok()? {
            0 => return Some(hex(hash.finish().as_ref())),
            length => hash.update(buffer.get(..length)?),
        }
    }
}

/// The folder in sysfs of the device that is mounted at `path`. The file's own device number does not show it on Btrfs.
fn block_device(path: &Path) -> Option<PathBuf> {
    let (path, mounts) = (
        path.canonicalize().ok()?,
        fs::read_to_string("/proc/self/mounts").ok()?,
    );
    let mounts = mounts
        .lines()
        .filter_map(|line| line.split(' ').next().zip(line.split(' ').nth(1)));
    let (source, _) = mounts
        .filter(|(_, point)| path.starts_with(point))
        .max_by_key(|(_, point)| point.len())?;
    // A service may have a private /dev.
    let device = fs::metadata(source)
        .map(|source| source.rdev())
        .or_else(|_hidden| fs::metadata(&path).map(|folder| folder.dev()))
        .ok()?;
    Some(
        format!(
            "/sys/dev/block/{}:{}",
            rustix::fs::major(device),
            rustix::fs::minor(device)
        )
        .into(),
    )
}

/// Whether a device is one of dm-crypt, or consists only of such.
fn is_encrypted(device: &Path, depth: u8) -> bool {
    let uuid = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if ["CRYPT-LUKS", "CRYPT-PLAIN"]
        .iter()
        .any(|kind| uuid.starts_with(kind))
    {
        return true;
    }
    let parts: Vec<_> = fs::read_dir(device.join("slaves"))
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    depth > 0
        && !parts.is_empty()
        && parts
            .iter()
            .all(|part| is_encrypted(&part.path(), depth - 1))
}

/// Asks the settings of GNOME and KDE.
async fn has_screen_lock() -> bool {
    let gnome = (
        "gsettings",
        &["get", "org.gnome.desktop.screensaver", "lock-enabled"][..],
    );
    let kde = (
        "kreadconfig6",
        &[
            "--file",
            "kscreenlockerrc",
            "--group",
            "Daemon",
            "--key",
            "Autolock",
            "--default",
            "true",
        ][..],
    );
    // Without a desktop these programs answer with their defaults.
    let runtime = PathBuf::from(format!("/run/user/{}", rustix::process::getuid().as_raw()));
    if !runtime.join("wayland-0").exists() && !Path::new("/tmp/.X11-unix/X0").exists() {
        return false;
    }
    for (program, arguments) in [kde, gnome] {
        let output = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        if let Ok(Ok(output)) = timeout(COMMAND_TIMEOUT, output).await
            && output.status.success()
        {
            return output.stdout.trim_ascii() == b"true";
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_is_encrypted_only_if_all_its_disks_are() {
        let root = tempfile::tempdir().unwrap();
        let add = |name: &str, uuid: &str| {
            fs::create_dir_all(root.path().join(name).join("dm")).unwrap();
            fs::write(root.path().join(name).join("dm/uuid"), uuid).unwrap();
            is_encrypted(root.path(), 8)
        };
        assert!(!add("", "LVM-x"));
        assert!(add("slaves/dm-0", "CRYPT-LUKS2-x"));
        assert!(!add("slaves/dm-1", "CRYPT-VERITY-x"));
    }

    #[test]
    fn file_replaces_fields_and_counts_as_noncompliant_while_it_is_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let found = Posture {
            version: release("NAME=\"Debian\"\nVERSION_ID=\"12\"\nID=debian\n"),
            disk_encrypted: true,
            ..Posture::default()
        };
        let source = PostureSource {
            found,
            file: Some(file.path().to_owned()),
        };
        let last = source.found.clone();
        fs::write(file.path(), "\u{feff}{\"screen_lock\": true}\r\n").unwrap();
        assert_eq!(
            (
                &*source.or_weakest(&last).0.device().posture,
                &*source.or_weakest(&last).0.version
            ),
            ("compliant", "debian 12")
        );
        fs::write(file.path(), "{\"screenlock\": true}").unwrap();
        assert!(
            source
                .read()
                .unwrap_err()
                .to_string()
                .contains("screenlock")
        );
        assert!(!source.or_weakest(&last).0.disk_encrypted);
    }

    #[test]
    fn invalid_file_keeps_the_last_reported_os_and_version() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = PostureSource {
            found: Posture {
                os: "Linux".to_owned(),
                version: "debian 12".to_owned(),
                ..Posture::default()
            },
            file: Some(file.path().to_owned()),
        };
        let text = r#"{"os": "Windows", "version": "10", "screen_lock": true}"#;
        fs::write(file.path(), text).unwrap();
        let last = source.read().unwrap();
        fs::write(file.path(), "{").unwrap();
        let (posture, problem) = source.or_weakest(&last);
        assert_eq!((&*posture.os, &*posture.version), ("Windows", "10"));
        assert!(!posture.screen_lock && problem.is_some());
    }
}
