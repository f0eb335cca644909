//! The addresses of other members: those of `mesh.join`, whose names are resolved each time, and those known when this
//! node last ran.

use std::{net::SocketAddr, path::Path, time::Duration};

use caxton_mesh::address::in_turn;
use futures_util::future::join_all;
use tokio::{net::lookup_host, time::timeout};

use super::files;

/// Saved addresses: as many as a cluster has members.
const REMEMBERED_MAX: usize = 1_024;
/// Timeout of a name lookup. All names are resolved at the same time.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// A name that could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) seed: String,
    pub(crate) reason: String,
}

/// Resolves `HOST:PORT` seeds. Returns their addresses, and the names without one.
pub(crate) async fn look_up(seeds: &[String]) -> (Vec<SocketAddr>, Vec<Missing>) {
    let look_ups = seeds.iter().map(async |seed| {
        let found = timeout(LOOK_UP_TIMEOUT, lookup_host(seed.as_str())).await;
        let addresses = match found {
            Ok(Ok(addresses)) => in_turn(addresses),
            Ok(Err(error)) => return Err(missing(seed, &error.to_string())),
            Err(_elapsed) => return Err(missing(seed, "no name server responds")),
        };
        if addresses.is_empty() {
            Err(missing(seed, "the name has no address"))
        } else {
            Ok(addresses)
        }
    });
    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for looked_up in join_all(look_ups).await {
        match looked_up {
            Ok(addresses) => found.extend(addresses),
            Err(missing) => failed.push(missing),
        }
    }
    (found, failed)
}

fn missing(seed: &str, reason: &str) -> Missing {
    Missing {
        seed: seed.to_owned(),
        reason: reason.to_owned(),
    }
}

/// All known addresses of members, those of `mesh.join` first.
pub(crate) async fn known(seeds: &[String], data: &Path) -> Vec<SocketAddr> {
    let (found, failed) = look_up(seeds).await;
    for Missing { seed, reason } in failed {
        tracing::warn!(seed, reason, "an address of mesh.join cannot be resolved");
    }
    with_remembered(found, data)
}

/// Adds the saved addresses to resolved ones.
pub(crate) fn with_remembered(mut found: Vec<SocketAddr>, data: &Path) -> Vec<SocketAddr> {
    for address in files::seeds(data) {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    found
}

/// The addresses to save for the next start. While some members have no known address, previously saved ones are kept,
/// because theirs may be among them.
pub(super) fn to_remember(
    found: &[SocketAddr],
    is_any_missing: bool,
    data: &Path,
) -> Vec<SocketAddr> {
    let mut addresses = found.to_vec();
    if is_any_missing {
        addresses = with_remembered(addresses, data);
        addresses.truncate(REMEMBERED_MAX);
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unresolved_seed_does_not_hide_the_others() {
        let seeds = ["127.0.0.1:7946", "no-such-name.invalid:7946", "[::1]:7946"];
        let (found, failed) = look_up(&seeds.map(str::to_owned)).await;
        let expected = ["127.0.0.1:7946", "[::1]:7946"].map(|text| text.parse().unwrap());
        assert_eq!(found, expected);
        let failed: Vec<_> = failed.into_iter().map(|missing| missing.seed).collect();
        assert_eq!(failed, ["no-such-name.invalid:7946"]);
    }

    #[test]
    fn address_of_a_member_that_is_down_survives_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let [up, down] = ["127.0.0.9:1", "127.0.0.2:1"].map(|text| text.parse().unwrap());
        files::keep_members(data.path(), &[up, down], &[]).unwrap();
        assert_eq!(to_remember(&[up], true, data.path()), [up, down]);
        assert_eq!(to_remember(&[up], false, data.path()), [up]);
    }

    #[test]
    fn configured_addresses_come_first_without_duplicates() {
        let data = tempfile::tempdir().unwrap();
        let [new, old] = ["127.0.0.9:1", "127.0.0.2:1"].map(|text| text.parse().unwrap());
        files::keep_members(data.path(), &[old, new], &[]).unwrap();
        assert_eq!(with_remembered(vec![new], data.path()), [new, old]);
    }
}
