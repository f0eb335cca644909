//! Starts this node's part in the cluster: opens the certificate authority if the node leads, and the mesh.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use caxton_access::replica::AccessReplica;
use caxton_actors::ports::LedgerError;
use caxton_audit_service::Audit;
use caxton_ca::{CaError, CaView, Passphrase, PassphraseError, authority_folder};
use caxton_config::{Config, Mode};
use caxton_environment::{Environment, key_files::IdentityError};
use caxton_mesh::{Mesh, MeshConfig, OpenMeshError, PeerName, Trust, Wire, join::JoinHandler};
use caxton_metadata::{ControlState, OpenControlError, Role};
use caxton_store::Store;
use jiff::Timestamp;
use tokio::sync::watch;

use super::{
    authority::MemberCa,
    ca::{Ca, CaPlacement, CaServiceError, last_neighbour_token, rows::STATE},
    contact::{
        Contact,
        observer::{ContactObserver, ContactTask},
    },
    cosign::witness::{MemberWitness, OpenWitnessError},
    expiry::Expiry,
    files,
    handler_slot::HandlerSlot,
    import::{fetch_member_states, replace_former},
    join::NeighbourToken,
    join_service::{JoinService, authorities},
    member_service::Calls,
    own_certificates,
    own_lists::{Refreshed, refreshed},
    readiness::FailingChecks,
    socket::MeshSocket,
    state::SignedState,
    state_sync::StateSync,
    state_transfer,
};
use crate::{identity::Identity, lanes::LaneSlot};

/// How long the start of a new member waits for the rows that the cluster agrees on.
const FIRST_ROWS: Duration = Duration::from_secs(5);

/// The cluster could not be started. What had been started was stopped.
#[derive(Debug, thiserror::Error)]
pub enum StartClusterError {
    /// The address is in use, or is not one of this machine.
    #[error("the mesh cannot listen on {address}: {source}; choose another with --mesh-listen")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("other nodes cannot reach {0}: set mesh.advertise, or --advertise ADDRESS:PORT")]
    Nowhere(SocketAddr),
    #[error(transparent)]
    Open(#[from] OpenMeshError),
    /// The CA cannot be opened.
    #[error("{0}")]
    Ca(String),
    /// The authority's folder cannot be used.
    #[error(transparent)]
    Authority(#[from] CaError),
    #[error(
        "the cluster's authority is valid from {from:.0} on, and this machine's clock says {now:.0}: set the clock. If the cluster was founded while the clock was ahead, found it again in an empty data folder"
    )]
    TooEarly { from: Timestamp, now: Timestamp },
    #[error(
        "the keys of the authority in `{0}` are encrypted: put the passphrase into a file that only its owner can read, and set security.ca_passphrase_file to that file"
    )]
    NoPassphrase(PathBuf),
    #[error(
        "the keys of the authority in `{0}` are in a provider: set security.ca_provider, and its settings in the section `keys`"
    )]
    NoProvider(PathBuf),
    #[error("security.ca_passphrase_file: {0}")]
    Passphrase(#[from] PassphraseError),
    #[error(
        "the certificate in `{data}` is for the node `{certified}`, not `{wanted}`: set node.name, or --name {certified}; another name needs a new data folder"
    )]
    OtherName {
        data: PathBuf,
        certified: String,
        wanted: String,
    },
    /// The replicated state cannot be opened.
    #[error(transparent)]
    Control(#[from] OpenControlError),
    /// The rows of an earlier version cannot be read or replaced.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error(transparent)]
    Witness(#[from] OpenWitnessError),
    #[error(transparent)]
    File(#[from] IdentityError),
}

impl From<CaServiceError> for StartClusterError {
    fn from(error: CaServiceError) -> Self {
        match error {
            CaServiceError::Authority(error) => Self::Authority(error),
            CaServiceError::File(error) => Self::File(error),
            other => Self::Ca(other.to_string()),
        }
    }
}

/// This node's part in its cluster.
#[derive(Debug)]
pub struct Cluster {
    pub mesh: Arc<Mesh>,
    /// The cluster's certificate authority, which runs on this node while it leads.
    pub authority: Arc<MemberCa>,
    pub name: String,
    /// Where the node registers to receive messages for its agents.
    pub lanes: LaneSlot,
    /// Where the management API registers to serve requests that other members forward.
    pub api_calls: HandlerSlot,
    /// Where the partitions register to serve other members.
    pub partition_calls: HandlerSlot,
    /// The same for remote agents.
    pub device_calls: HandlerSlot,
    /// The newest cluster state of this node.
    pub(super) state: watch::Receiver<Arc<SignedState>>,
    /// Receives newer states while this node does not lead.
    pub(super) state_sync: Arc<StateSync>,
    /// What the cluster agrees on.
    pub control: Arc<ControlState>,
    pub failing_checks: FailingChecks,
    /// The record of other members' audit logs.
    pub(super) witness: Arc<MemberWitness>,
    /// The last contact to another member.
    pub(super) contact: Arc<Contact>,
    contact_task: ContactTask,
    pub(super) data: PathBuf,
    pub(super) identity: Arc<Identity>,
    /// The edition of the certificates that this node has issued to itself at its start, if it has.
    pub(super) interim_edition: Option<u64>,
    _neighbour_token: Option<NeighbourToken>,
}

/// The services and settings that the cluster needs.
#[derive(Debug)]
pub struct ClusterParts<'a> {
    pub config: &'a Config,
    pub data: &'a Path,
    pub providers: &'a caxton_ca::Providers,
    pub identity: &'a Arc<Identity>,
    pub store: &'a Arc<Store>,
    pub audit: &'a Arc<Audit>,
    pub environment: &'a Arc<Environment>,
    pub control: &'a Arc<ControlState>,
    /// The cluster's name.
    pub cluster: String,
    pub access: &'a Arc<AccessReplica>,
    /// The mesh socket; none on a node without a cluster.
    pub socket: Option<MeshSocket>,
}

/// The error for an authority whose validity begins after `now`; none if that is not the reason.
fn too_early(from: Option<SystemTime>, now: SystemTime) -> Option<StartClusterError> {
    let from = from.filter(|from| *from > now)?;
    let shown = |time| Timestamp::try_from(time).unwrap_or_default();
    Some(StartClusterError::TooEarly {
        from: shown(from),
        now: shown(now),
    })
}

/// Starts the cluster; none if the node has no certificate of one.
pub async fn start(parts: ClusterParts<'_>) -> Result<Option<Cluster>, StartClusterError> {
    let ClusterParts {
        config,
        data,
        providers,
        identity,
        store,
        audit,
        environment,
        control,
        cluster,
        access,
        socket,
    } = parts;
    let (Some(credentials), Some(socket)) = (identity.credentials(), socket) else {
        return Ok(None);
    };
    let seeds = socket.places(data);
    let MeshSocket {
        socket, advertise, ..
    } = socket;
    let certified = credentials.id().name();
    if certified != config.node.name.as_str() {
        return Err(StartClusterError::OtherName {
            data: data.to_owned(),
            certified: certified.to_owned(),
            wanted: config.node.name.to_string(),
        });
    }
    let Some(earlier) = files::read_state(data, environment.now())? else {
        return Ok(None);
    };
    // The file may lack the last commit before a crash.
    let committed = control.get(STATE);
    let committed = committed.and_then(|row| earlier.next(&row.bytes, environment.now()).ok()?);
    let earlier = committed.unwrap_or(earlier);
    let leads = matches!(*control.role().borrow(), Role::Leader { .. });
    let keys = Arc::new(caxton_ca::KeyAccess {
        passphrase: passphrase(config, leads && is_sealed(data)?)?,
        providers: providers.clone(),
    });
    // Only a node whose disk was restored lacks something that members have.
    let is_later = |state: &Vec<u8>| {
        let now = environment.now();
        let offered = earlier.verified(state, now);
        offered.is_ok_and(|offered| earlier.is_behind(&offered, now))
    };
    let (acts, (earlier, running)) = if leads {
        let states = fetch_member_states(&earlier, &seeds).await;
        (!states.iter().any(is_later), (earlier, states.len()))
    } else {
        (
            false,
            catch_up(earlier, &seeds, data, environment.now()).await,
        )
    };
    let is_valid = own_certificates::is_valid(identity, environment.now());
    let Refreshed {
        state: newest,
        is_ca_running,
    } = if acts {
        Refreshed {
            state: earlier,
            is_ca_running: false,
        }
    } else {
        refreshed(
            earlier,
            is_valid,
            &seeds,
            data,
            Arc::clone(&keys),
            environment,
        )
        .await
    };
    let state_sync = Arc::new(StateSync::new(newest, data.to_owned()));
    let placement = CaPlacement {
        cluster: cluster.clone(),
        node: certified.to_owned(),
        hosts: own_certificates::hosts(config, data, advertise, environment)?,
        lifetime: config.security.certificate_lifetime,
        data: data.to_owned(),
        keys,
        provider: config.security.ca_provider,
        control: Arc::clone(control),
        state: Arc::clone(&state_sync),
        audit: Arc::clone(audit),
        environment: Arc::clone(environment),
    };
    let mut interim_edition = None;
    if !is_valid && !acts {
        interim_edition = own_certificates::replace(&placement, identity, is_ca_running).await;
    }
    let credentials = identity.credentials().unwrap_or(credentials);
    let authority = Arc::new(MemberCa::new(placement));
    if acts {
        replace_former(control, data, store, environment).await?;
        open_first(&authority, data, environment).await?;
    } else if leads {
        tracing::warn!("this node was restored from a backup: other members have a later state");
        authority.wait_for_members();
    }
    let state = state_sync.state();
    let first = Arc::clone(&state.borrow());
    let trust = Arc::new(Trust::new(first.bundle.mesh_roots().to_vec()));
    trust.replace_lists(first.bundle.revocations().clone());
    let joining = Arc::new(JoinService::new(
        &authority,
        control,
        config.security.require_protection,
    ));
    let witness = Arc::new(MemberWitness::open(store, audit, environment)?);
    let mesh_handle = Arc::new(OnceLock::new());
    let lanes = LaneSlot::default();
    let [api_calls, partition_calls, device_calls] = <[HandlerSlot; 3]>::default();
    let mesh = Arc::new(Mesh::start(MeshConfig {
        wire: Wire::Udp(socket),
        advertise,
        cluster: cluster.clone(),
        generation: files::next_generation(data, environment.now())?,
        boot: environment.bytes(),
        seed: u64::from_le_bytes(environment.bytes()),
        credentials,
        trust,
        seeds,
        agreed: files::agreed(data),
        service: Arc::new(Calls {
            filter: config.mesh.filter.clone(),
            environment: Arc::clone(environment),
            authority: Some(Arc::clone(&authority)),
            control: Some(Arc::clone(control)),
            state: state.clone(),
            state_sync: Some(Arc::clone(&state_sync)),
            witness: Arc::clone(&witness),
            access: Some(Arc::clone(access)),
            mesh: Arc::clone(&mesh_handle),
            lanes: lanes.clone(),
            api: api_calls.clone(),
            partitions: partition_calls.clone(),
            devices: device_calls.clone(),
        }),
        join_handler: Some(Arc::clone(&joining) as Arc<dyn JoinHandler>),
    })?);
    let _once = mesh_handle.set(Arc::downgrade(&mesh));
    joining.attach(&mesh);
    authority.attach(&mesh);
    let signed = state.clone();
    control.attach(&mesh, move || signed.borrow().state.control.clone());
    let mut left = None;
    let ca = authority.ca();
    if let Some(ca) = &ca {
        super::renew::for_hosts(identity, ca, &mesh, environment.now()).await;
    }
    if config.node.mode == Mode::Development {
        let token = match &ca {
            Some(ca) => Some(ca.neighbour_token().await?),
            None => last_neighbour_token(data),
        };
        if let Some(token) = token {
            left = NeighbourToken::leave(config, mesh.advertised(), &token)?;
        }
    }
    let isolation_max = config.security.isolation_max;
    let contact = Arc::new(Contact::open(data, isolation_max, environment.now()));
    let observer = ContactObserver::new(&contact, &mesh, &state, control, environment);
    let contact_task = observer.start().await;
    let cluster = Cluster {
        mesh,
        authority,
        name: cluster,
        lanes,
        api_calls,
        partition_calls,
        device_calls,
        state,
        state_sync,
        control: Arc::clone(control),
        failing_checks: FailingChecks::default(),
        witness,
        contact,
        contact_task,
        data: data.to_owned(),
        identity: Arc::clone(identity),
        interim_edition,
        _neighbour_token: left,
    };
    cluster.await_rows().await;
    if running > 0 {
        access.catch_up(running).await;
    } else if leads && first.state.members.len() > 1 {
        tracing::warn!(
            "no member has answered: if this node was restored from a backup, it lacks later keys and revocations until one returns"
        );
    }
    Ok(Some(cluster))
}

/// The newest cluster state that running members have, which is saved, and how many have answered.
async fn catch_up(
    held: SignedState,
    seeds: &[SocketAddr],
    data: &Path,
    now: SystemTime,
) -> (SignedState, usize) {
    let rank = held.rank;
    let (newest, running) = state_transfer::newest(held, seeds, now).await;
    if newest.rank != rank
        && let Err(error) = files::write_state(data, &newest)
    {
        tracing::warn!(%error, "the cluster's state could not be saved");
    }
    (newest, running)
}

/// Opens the CA of a node that leads when it starts.
async fn open_first(
    authority: &MemberCa,
    data: &Path,
    environment: &Environment,
) -> Result<(), StartClusterError> {
    let folder = authority_folder(data);
    match authority.open(true).await {
        Ok(()) => Ok(()),
        Err(CaServiceError::NoPassphrase) if !is_sealed(data)? => {
            Err(StartClusterError::NoProvider(folder))
        }
        Err(CaServiceError::NoPassphrase) => Err(StartClusterError::NoPassphrase(folder)),
        Err(error) => {
            let view = CaView::find(&folder)?;
            let from = view.and_then(|view| view.valid_from());
            Err(too_early(from, environment.now()).unwrap_or_else(|| error.into()))
        }
    }
}

fn is_sealed(data: &Path) -> Result<bool, CaError> {
    let view = CaView::find(&authority_folder(data))?;
    Ok(view.is_some_and(|view| view.is_sealed()))
}

/// The passphrase that decrypts the keys of the authority, if this node has one.
fn passphrase(config: &Config, is_needed: bool) -> Result<Option<Passphrase>, StartClusterError> {
    let path = config.security.ca_passphrase_file.as_ref();
    match path.map(|path| Passphrase::from_file(path)).transpose() {
        Ok(passphrase) => Ok(passphrase),
        Err(error) if is_needed => Err(error.into()),
        Err(error) => {
            tracing::warn!(%error, "this node cannot sign for the cluster: check security.ca_passphrase_file");
            Ok(None)
        }
    }
}

impl Cluster {
    /// The address at which other machines reach a socket of this node: that of the mesh, if it listens on all.
    pub fn reachable(&self, mut address: SocketAddr) -> SocketAddr {
        if address.ip().is_unspecified() {
            address.set_ip(self.mesh.advertised().ip());
        }
        address
    }

    /// The newest cluster state, and its changes.
    pub fn state(&self) -> watch::Receiver<Arc<SignedState>> {
        self.state.clone()
    }

    /// The CA, if it runs on this node now.
    pub fn ca(&self) -> Option<Arc<Ca>> {
        self.authority.ca()
    }

    /// The members to which requests for the CA go: the one that leads, or, in a cluster whose CA still has an earlier
    /// version, that one.
    pub fn authorities(&self) -> Vec<PeerName> {
        let view = self.mesh.view().borrow().clone();
        authorities(&self.control, &view.members)
            .map(|member| Arc::clone(&member.name))
            .collect()
    }

    /// Lets a node that has just joined receive what the cluster agrees on before it accepts requests: it would deploy an
    /// agent under a name that another node uses.
    async fn await_rows(&self) {
        let mut revision = self.control.revision();
        let received =
            async { while self.control_nodes() == 0 && revision.changed().await.is_ok() {} };
        if tokio::time::timeout(FIRST_ROWS, received).await.is_err() {
            tracing::warn!("no member has sent the directory of agents yet");
        }
    }

    /// The node that leads the control group, as far as this node knows.
    pub fn leader(&self) -> Option<PeerName> {
        let role = self.control.role();
        let role = role.borrow();
        match &*role {
            Role::Leader { .. } => Some(Arc::clone(self.mesh.name())),
            Role::Follower { leader } => leader.clone(),
        }
    }

    /// How many nodes vote in the control group.
    pub fn control_nodes(&self) -> usize {
        self.control.voters()
    }

    /// Whether the cluster can lose this node: another member of the control group can take over.
    pub fn is_replaceable(&self) -> bool {
        self.ca().is_none() || self.control_nodes() > 2
    }

    /// What stops this node when it expires, the revocation lists first.
    pub fn expiries(&self, now: SystemTime) -> Vec<Expiry> {
        let held = Arc::clone(&self.state.borrow());
        let lists = Expiry::of_lists(held.bundle.revocations(), now);
        lists.into_iter().chain(self.contact.expiry()).collect()
    }

    /// Closes the mesh and all its connections.
    pub async fn stop(&self) {
        self.contact_task.stop();
        self.mesh.stop().await;
        self.lanes.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ca_from_the_future_is_reported_with_both_times() {
        let at = |days: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(days * 86_400);
        assert!(too_early(Some(at(1)), at(2)).is_none());
        let error = too_early(Some(at(2)), at(1)).unwrap().to_string();
        for time in ["1970-01-03T00:00:00Z", "1970-01-02T00:00:00Z"] {
            assert!(error.contains(time), "{error}");
        }
    }
}
