//! The first rows of the replicated state: what a new cluster, or a node of an earlier version, has in its data folder.
//!
//! INVARIANT: they are used once, when the control group is founded. Afterwards the replicated state decides, and an old
//! copy of a data folder brings nothing back.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_access::replica::FIRST_ROW;
use caxton_actors::ports::unix_ms;
use caxton_ca::{CaView, authority_folder};
use caxton_config::{Config, Mode};
use caxton_environment::{Environment, key_files::IdentityError};
use caxton_files::durable;
use caxton_metadata::{Change, ControlParts, ControlState, Role, control_folder};
use caxton_pki::{CertificateSummary, Signer as _};
use caxton_store::Store;

use super::{
    ca::{
        CaServiceError, VOTERS, encode_roster,
        rows::{AGREED, ROSTER, STATE, changed, files, imported},
    },
    files::{Membership, is_member, read_state},
    socket::MeshSocket,
    start::StartClusterError,
    state::{self, SignedState, has_control_group},
    state_transfer::ask_all,
    upgrade::store_rows::{self, clear_former_rows},
};

/// File in the folder of the replicated state on a node that has founded its control group. The node's data folder is not imported again.
const FOUNDED: &str = "founded";
/// How long a starting node waits for members, which may have a later state than its own.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens the replicated state. At the first start of a node that founds its control group, this is with the rows of its
/// data folder.
///
/// # Errors
/// The data folder cannot be read, or the group does not start.
pub async fn open_control(
    parts: ControlParts,
    data: &Path,
    store: &Store,
    socket: Option<&MeshSocket>,
) -> Result<Arc<ControlState>, StartClusterError> {
    let environment = Arc::clone(&parts.environment);
    let founded = control_folder(data).join(FOUNDED);
    let has_joined = is_member(data) && CaView::find(&authority_folder(data))?.is_none();
    if has_joined {
        super::files::keep_joined(data);
    }
    if has_joined && founded.exists() {
        // The group is from the time before this node joined another's cluster.
        forget_control(data);
    }
    let import = if founded.exists() {
        None
    } else {
        rows(data, store, &environment, socket).await?
    };
    let founds = import.is_some();
    if founds {
        // A stopped start or an earlier cluster may have left files, and nothing in them was in use since.
        forget_control(data);
    }
    let again = ControlParts {
        name: Arc::clone(&parts.name),
        folder: parts.folder.clone(),
        log: parts.log.clone(),
        voters: parts.voters,
        can_sign: parts.can_sign,
        environment: Arc::clone(&environment),
    };
    let control = ControlState::open(parts, import).await?;
    let now = environment.now();
    let leads = matches!(*control.role().borrow(), Role::Leader { .. });
    if leads
        && let Some(held) = read_state(data, now)?
        && is_replaced(&control, &held, now)
    {
        tracing::warn!(
            "this node was restored from an old backup: its control group is not used, because other nodes have continued it"
        );
        control.stop().await;
        if let Some(view) = CaView::find(&authority_folder(data))? {
            view.mark_replicated()?;
        }
        forget_control(data);
        return Ok(ControlState::open(again, None).await?);
    }
    if founds {
        // Only now are the former rows not needed any more.
        durable::write(&founded, b"", 0o600).map_err(IdentityError::from)?;
        clear_former_rows(store).await?;
    }
    Ok(control)
}

/// Whether other nodes have continued the CA since this node's control group was saved: `held`, the newest state that it has
/// received, is from them.
pub(super) fn is_replaced(control: &ControlState, held: &SignedState, now: SystemTime) -> bool {
    let row = control.get(STATE);
    let committed = row.and_then(|row| state::own(&row.bytes, now).ok());
    held.rank.has_control_group()
        // Fewer members do not survive the loss of the node with the CA, which this one may be.
        && held.state.members.len() > 2
        && committed.is_some_and(|committed| !committed.rank.has_control_group())
}

/// Deletes this node's part in a control group that it no longer belongs to.
pub(super) fn forget_control(data: &Path) {
    let _none = fs::remove_dir_all(control_folder(data));
}

/// Whether the node can open the authority: it has a passphrase or a provider, or the keys are not encrypted.
///
/// # Errors
/// The authority's folder cannot be read.
pub fn can_sign(config: &Config, data: &Path) -> Result<bool, StartClusterError> {
    let view = CaView::find(&authority_folder(data))?;
    Ok(config.security.ca_passphrase_file.is_some()
        || config.security.ca_provider.is_some()
        || config.node.mode == Mode::Development
        || view.is_some_and(|view| view.is_plain()))
}

/// The rows of a control group that this node founds; none if it is a member of another node's cluster.
async fn rows(
    data: &Path,
    store: &Store,
    environment: &Environment,
    socket: Option<&MeshSocket>,
) -> Result<Option<Vec<(String, Vec<u8>)>>, CaServiceError> {
    let now = environment.now();
    let access = (FIRST_ROW.to_owned(), store_rows::access(store)?);
    let Some(membership) = Membership::read(data, now)? else {
        return Ok(Some(vec![access]));
    };
    // SECURITY: every control node has a copy of the authority, and only its first folder founds a group.
    let view = CaView::find(&authority_folder(data))?;
    let Some(view) = view.filter(|view| !view.is_replicated()) else {
        return Ok(None);
    };
    // SECURITY: an old copy of the node that founded the cluster must not become a second authority.
    let seeds = socket.map(|socket| socket.places(data)).unwrap_or_default();
    let states = fetch_member_states(&membership.state, &seeds).await;
    let mut known = states
        .iter()
        .filter_map(|state| membership.state.verified(state, now).ok());
    if known.any(|state| has_control_group(state.state.version)) {
        tracing::warn!(
            "this node was restored from an old backup: its certificate authority is not used, because the cluster has a newer one"
        );
        // Members may not respond at the next start.
        view.mark_replicated()?;
        return Ok(None);
    }
    let mut rows = authority(&view, &membership, store, unix_ms(now))?;
    rows.push(access);
    if let Some(agreed) = store_rows::agreed(store)? {
        rows.push((AGREED.to_owned(), agreed));
    }
    Ok(Some(rows))
}

/// The rows of an authority in the data folder of the node that founded its cluster.
fn authority(
    view: &CaView,
    founder: &Membership,
    store: &Store,
    now_ms: u64,
) -> Result<Vec<(String, Vec<u8>)>, CaServiceError> {
    let mut roster = store_rows::roster(store)?;
    let leaf = founder.mesh_chain.first();
    let leaf = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok());
    if let Some((leaf, name)) = leaf.zip(founder.name()) {
        let key = founder.keys.mesh.public_key().fingerprint();
        let ends_ms = unix_ms(leaf.not_after);
        roster.found(now_ms, &name, key.as_bytes(), ends_ms, host_names(founder));
    }
    let mut rows = imported(&view.files()?);
    rows.push((ROSTER.to_owned(), encode_roster(&roster)));
    rows.push((STATE.to_owned(), founder.state.bytes.clone()));
    Ok(rows)
}

/// The names in a member's HTTPS certificate, without addresses and `localhost`.
pub(super) fn host_names(member: &Membership) -> Vec<String> {
    let leaf = member.web_chain.first();
    let leaf = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok());
    let hosts = leaf.map(|leaf| leaf.hosts).unwrap_or_default();
    let is_name = |host: &String| host != "localhost" && host.parse::<IpAddr>().is_err();
    hosts.into_iter().filter(is_name).collect()
}

/// Replaces the authority in the replicated state of a single node, if the node has founded another cluster since: one
/// without a cluster can do so, and a development node does when its authority is not valid any more.
pub(super) async fn replace_former(
    control: &ControlState,
    data: &Path,
    store: &Store,
    environment: &Environment,
) -> Result<(), CaServiceError> {
    let now = environment.now();
    if control.list(VOTERS).len() > 1 {
        return Ok(());
    }
    let Some(membership) = Membership::read(data, now)? else {
        return Ok(());
    };
    let Some(view) = CaView::find(&authority_folder(data))? else {
        return Ok(());
    };
    let row = control.get(STATE);
    let former = row.as_ref().map(|row| state::own(&row.bytes, now));
    let former = former
        .transpose()
        .map_err(|_damaged| CaServiceError::State)?;
    let roots = membership.state.bundle.mesh_roots();
    let is_same = former.is_some_and(|former| {
        let mut kept = former.bundle.mesh_roots().iter();
        kept.any(|root| roots.contains(root))
    });
    if is_same || !view.has_root(roots) {
        return Ok(());
    }
    let rows = authority(&view, &membership, store, unix_ms(now))?;
    let written = rows
        .iter()
        .map(|(name, _)| name.clone())
        .collect::<Vec<_>>();
    let mut writes = changed(&files(control), &view.files()?);
    writes.retain(|(name, row)| row.is_none() && !written.contains(name));
    writes.push((AGREED.to_owned(), None));
    writes.extend(rows.into_iter().map(|(name, row)| (name, Some(row))));
    let revision = row.map_or(0, |row| row.revision);
    let conditions = vec![(STATE.to_owned(), revision)];
    control.commit(Change { conditions, writes }).await?;
    tracing::warn!("the replicated state now has the new certificate authority of this node");
    Ok(())
}

/// The states of other members, for a node that starts: they are newer if it was restored from a backup.
pub(super) async fn fetch_member_states(own: &SignedState, seeds: &[SocketAddr]) -> Vec<Vec<u8>> {
    let mut states = Vec::new();
    if !seeds.is_empty() {
        let collect = |state| {
            states.push(state);
            true
        };
        let _late = tokio::time::timeout(MEMBERS_TIMEOUT, ask_all(own, seeds, collect)).await;
    }
    states
}

#[cfg(test)]
mod tests {
    use caxton_ca::{CaFolder, Protection, Terms};
    use caxton_store::Options;

    use super::*;
    use crate::{
        files::{has_joined, write_state},
        founding::{Founder, found_with},
        state::{CONTEXT, State, assemble, group_version},
        testing::{NODE, control},
    };

    #[tokio::test]
    async fn member_without_token_and_ca_has_joined() {
        for has_ca in [true, false] {
            let data = tempfile::tempdir().unwrap();
            let (data, environment) = (data.path(), Arc::new(Environment::new()));
            let (now, day) = (environment.now(), Duration::from_secs(86_400));
            let founder = Founder::new(data, "acme.example", NODE);
            found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
            if !has_ca {
                fs::remove_dir_all(authority_folder(data)).unwrap();
            }
            let store = Store::open(data, Options::default(), environment.clone()).unwrap();
            control(data, &store, &environment).await.stop().await;
            assert_eq!(has_joined(data), !has_ca);
        }
    }

    #[tokio::test]
    async fn old_copy_of_the_only_ca_leads_no_group_once_others_have_continued_it() {
        let data = tempfile::tempdir().unwrap();
        let (data, environment) = (data.path(), Arc::new(Environment::new()));
        let (now, day) = (environment.now(), Duration::from_secs(86_400));
        let founder = Founder::new(data, "acme.example", NODE);
        found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        let store = Store::open(data, Options::default(), environment.clone()).unwrap();
        let leads =
            |control: &ControlState| matches!(*control.role().borrow(), Role::Leader { .. });
        let copy = control(data, &store, &environment).await;
        assert!(leads(&copy));
        copy.stop().await;
        let held = read_state(data, now).unwrap().unwrap();
        let state = State {
            version: group_version(held.state.version),
            members: ["node-1", "node-2", "node-3"].map(str::to_owned).to_vec(),
            ..held.state
        };
        let folder = authority_folder(data);
        let ca = CaFolder::open(&folder, None).unwrap();
        let bytes = assemble(&state, |body| ca.sign_statement(CONTEXT, body).ok()).unwrap();
        drop(ca);
        write_state(data, &state::own(&bytes, now).unwrap()).unwrap();
        let again = control(data, &store, &environment).await;
        assert!(!leads(&again));
        assert!(CaView::read(&folder).unwrap().is_replicated());
        again.stop().await;
    }
}
