//! The composition root: starts the parts of a node in order, and stops them in reverse.

use std::{
    collections::{BTreeMap, HashSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    thread::available_parallelism,
    time::Duration,
};

use caxton_access::{
    first_operator,
    issuer::TokenIssuer,
    local_freeze::LocalFreeze,
    manifests::Manifests,
    replica::AccessReplica,
    service::{AccessService, RevocationLists},
};
use caxton_actors::{
    agent::RetryPolicy,
    gateway::{AdmissionLimits, QUEUE_MAX},
    ports::unix_ms,
    supervision::Intensity,
    tree::TreeParts,
};
use caxton_audit::EventType;
use caxton_audit_service::{Audit, StartAuditError, observer, runs::RunEvents};
use caxton_backups::{Backups, Schedule};
use caxton_cluster::{
    authority,
    checks::{self, Phase},
    context::MemberContext,
    drain::Drain,
    import::{can_sign, open_control},
    lanes::Lanes,
    start::{Cluster, ClusterParts},
};
use caxton_config::{Config, Mode, Secret, live::Settings};
use caxton_devices::{Devices, DevicesParts, WithDevices};
use caxton_environment::Environment;
use caxton_http::{
    self,
    app::{About, App, AppParts, ReloadRequest},
    outbound::Outbound,
    report,
};
use caxton_metadata::{ControlParts, ControlState, control_folder};
use caxton_mirror::{Mirror, Servers, Source};
use caxton_partitions::{
    Folder,
    assembly::{Assembly, AssemblyParts, MemberParts, assemble},
};
use caxton_runtime::{
    external::{External, ExternalParts},
    garbage,
    host::ProgramHost,
    programs::Wasm,
    refusals::RefusalLog,
};
use caxton_store::history::{Queue, logs::Logs, traces::TraceRing};
use tokio::sync::{mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    drafts::remove_drafts,
    encryption,
    ephemeral::Scratch,
    gateway,
    naming::named,
    open_store::open_store,
    partition_runtime::PartitionRuntime,
    parts::{
        StartNodeError, access_error, agents_max, compiler, data_folder, engine, guard_upgrade,
        history, identity, listen, mesh_socket, prepare_clock, store_options, workers,
    },
    ready::{Ready, ready},
};

/// How long a stop waits to commit what agents have used of their budgets.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// A running node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) app: Arc<App>,
    /// Requests of the API to reload the configuration.
    pub(crate) reloads: mpsc::Receiver<ReloadRequest>,
    phase: watch::Sender<Phase>,
    control: Arc<ControlState>,
    /// `None` if the node accepts no remote agents.
    gateway: Option<Arc<caxton_remote::gateway::Gateway>>,
    /// INVARIANT: the last field, so that its folder is removed after everything that writes there is dropped.
    _scratch: Option<Scratch>,
}

impl Node {
    /// Starts store, sockets, sandbox, identity, actors and management API. Reports ready last.
    pub(crate) async fn start(
        config: Config,
        join_token: Option<Secret>,
    ) -> Result<(Self, Ready), StartNodeError> {
        let begun = Environment::instant();
        let environment = Arc::new(Environment::new());
        let mut notes = config.warnings.clone();
        for warning in &notes {
            tracing::warn!(warning, "a setting needs attention");
        }
        let providers =
            caxton_keys::Providers::open(&config).map_err(encryption::EncryptionError::from)?;
        // The name of a member is in its files. That of a development node chooses its folder instead.
        let is_production = config.node.mode == Mode::Production;
        if is_production {
            crate::parts::prepare_production(&config, &mut notes)?;
        }
        let early = is_production
            .then(|| encryption::unlock(&config.encryption, &providers, &config.node.data));
        let early = early.transpose()?;
        let config = named(config, environment.now());
        drop(early);
        let folder = data_folder(&config, &environment)?;
        let scratch = config.node.ephemeral.then(|| Scratch::new(&folder));
        guard_upgrade(&config, &providers, &folder, &environment).await?;
        let vault = encryption::begin(&config.encryption, &providers, &folder, environment.now())?;
        caxton_cluster::clock_watch::restore(&folder, &environment);

        let store = open_store(&folder, store_options(&config), &environment).await?;
        let store = Arc::new(store);
        caxton_cluster::upgrade::record(&folder);
        remove_drafts(&folder);
        let orphans = store.finish_removals(unix_ms(environment.now())).await;
        if let Ok(agents @ 1..) = orphans {
            tracing::warn!(agents, "removed remaining data of deleted agents");
        }

        // Everything that can fail because of this machine or its settings comes before the node joins or creates a
        // cluster: a failed start must not leave a member that never ran.
        let (listener, address) = listen(&config, &mut notes).await?;
        let socket = mesh_socket(&config, &folder, &mut notes).await?;
        let device_socket = socket
            .as_ref()
            .map(|_| gateway::bind(&config, &mut notes))
            .transpose()?
            .flatten();
        let (operator, api_key, founding) = first_operator(&folder, &environment)?;
        let (agents_max, agents_max_reason) = agents_max(&config);
        let cores = available_parallelism().map_or(1, usize::from);
        let engine = engine(&config, agents_max, cores)?;
        let compiler = compiler(&config, &folder)?;
        let wasm = Arc::new(Wasm::new(
            engine,
            compiler,
            Arc::clone(&store),
            config.limits.clone(),
            config.agents.memory_bytes_max,
            workers(&config)?,
        ));
        wasm.check_limits(&BTreeMap::new())?;
        let external_parts = ExternalParts::open(&config, &providers, &folder)?;
        let outbound = Outbound::open(&config).map_err(StartNodeError::Outbound)?;
        let schedule = Schedule::open(&config, &folder).map_err(StartNodeError::Backups)?;
        if schedule.is_some() && socket.is_none() {
            let reason = "`backup.to` needs a cluster, also of one node: see `caxton cluster init`";
            return Err(StartNodeError::Backups(reason.to_owned()));
        }
        let mirror = Servers::open(&config).map_err(StartNodeError::Mirror)?;
        config
            .audit_export
            .iter()
            .try_for_each(caxton_audit_service::check_export)?;

        prepare_clock(&config, &folder, &store, &environment, &mut notes).await?;
        let (identity, cluster) = identity(
            &config,
            &folder,
            &environment,
            socket.as_ref(),
            join_token.as_ref(),
        )
        .await?;
        let owner = caxton_audit_service::Owner {
            id: &identity.spiffe_id,
            retention: caxton_audit_service::retention(&config),
        };
        let audit = Audit::start(&folder, &owner, &environment).await?;
        audit
            .record(observer::configured(&audit, &config.summary, "start"))
            .await
            .map_err(StartAuditError::First)?;
        encryption::audit_uses(&providers, &audit);
        let targets = &config.audit_export;
        let exporters = (targets.iter())
            .map(|to| audit.exporter(&folder, to, targets.len() == 1))
            .collect::<Result<Vec<_>, _>>()?;
        let issuer = Arc::new(TokenIssuer::open(
            &folder,
            &identity.spiffe_id,
            &environment,
        )?);
        let control_parts = ControlParts {
            name: config.node.name.as_str().into(),
            folder: control_folder(&folder),
            log: store.log(),
            voters: config.cluster.voters,
            can_sign: can_sign(&config, &folder)?,
            environment: Arc::clone(&environment),
        };
        let control = open_control(control_parts, &folder, &store, socket.as_ref()).await?;
        let former = caxton_cluster::upgrade::former_access(&folder, environment.now());
        let former = former.map_err(access_error)?;
        let replica = AccessReplica::open(&folder, &control, &audit, &environment, former).await;
        let replica = replica.map_err(access_error)?;
        let cluster = caxton_cluster::start::start(ClusterParts {
            config: &config,
            data: &folder,
            providers: &providers,
            identity: &identity,
            store: &store,
            audit: &audit,
            environment: &environment,
            control: &control,
            cluster,
            access: &replica,
            socket,
        })
        .await?
        .map(Arc::new);

        let access_parts = caxton_access::service::AccessParts {
            owner: operator.clone(),
            founding,
            issuers: issuer.issuers().map_err(StartNodeError::Access)?.into(),
            replica,
            lists: cluster
                .as_ref()
                .map(|cluster| Arc::clone(&cluster.authority) as Arc<dyn RevocationLists>),
            environment: Arc::clone(&environment),
            contact: cluster
                .as_deref()
                .map(Cluster::contact_deadline)
                .unwrap_or_default(),
            local_freeze: LocalFreeze::open(&folder),
        };
        let access = AccessService::open(access_parts)
            .await
            .map_err(access_error)?;
        let is_required = config.security.require_signed_deployment;
        let manifests = Arc::new(Manifests::new(Arc::clone(&access), is_required));

        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let mut reachable = address;
        if address.ip().is_unspecified() {
            let advertised = cluster
                .as_ref()
                .map(|cluster| cluster.mesh.advertised().ip());
            reachable.set_ip(advertised.unwrap_or(Ipv4Addr::LOCALHOST.into()));
        }
        let external = External::new(
            external_parts,
            &config,
            reachable,
            (
                Arc::clone(&access),
                Arc::clone(&audit),
                Arc::clone(&control),
            ),
            Arc::clone(&environment),
            (tasks.clone(), stop.clone()),
        );

        store.sealing().attach(external.tenant_keys());
        external.open_tenant_keys().await;

        let drain = Arc::new(Drain::open(&folder));
        let traces = TraceRing::new(config.trace.hops_max);
        let traces = Arc::new(traces.with_contents(config.trace.content_bytes));
        let kept = Arc::<Queue>::default();
        let logs = Arc::new(Logs::kept(Arc::clone(&kept)));
        let history = if config.node.ephemeral {
            None
        } else {
            Some(history(
                &config, &folder, &store, &control, &kept, &traces, &logs,
            )?)
        };
        let member = cluster.as_ref().map(|cluster| {
            let (lanes, options) = (Lanes::new(&cluster.mesh), store_options(&config));
            tasks.spawn(Arc::clone(&lanes).follow(stop.clone()));
            MemberParts {
                own: config.node.name.clone(),
                labels: config.node.labels.0.clone(),
                options,
                program_bytes_max: config.api.program_bytes_max,
                control: Arc::clone(&control),
                state: cluster.state(),
                gateways: lanes,
                drain: Arc::clone(&drain),
                environment: Arc::clone(&environment),
                issuer: Arc::clone(&issuer),
                store: Arc::clone(&store),
                disk: Arc::new(Folder::new(&folder, options, store.meter())),
                runtime: Arc::new(PartitionRuntime {
                    wasm: Arc::clone(&wasm),
                    external: Arc::clone(&external),
                }),
            }
        });
        let tree = TreeParts {
            trust: access.trust(),
            authority: issuer,
            ledger: store.ledger(),
            certificates: identity.clone(),
            ids: environment.clone(),
            clock: environment.clone(),
            hops: traces.clone(),
            denials: audit.clone(),
            refusals: Arc::new(RefusalLog {
                logs: logs.clone(),
                clock: environment.clone(),
            }),
            admission: AdmissionLimits {
                message_bytes_max: config.messages.bytes_max,
                mailbox_max: config.messages.mailbox_max,
                queue_max: QUEUE_MAX,
                tenant_bytes_max: config.messages.tenant_in_flight_bytes_max,
                // Calls can double that, and an instance of JavaScript takes the room of two or three others.
                entity_instances_max: (agents_max / 8).max(2),
            },
            retry: RetryPolicy {
                attempts_max: config.messages.attempts_max,
                first: config.messages.backoff_first,
                longest: config.messages.backoff_max,
            },
            conversations_max: config.messages.conversation_max,
            versions_kept: config.agents.versions_kept,
            agent_intensity: Intensity {
                restarts: config.agents.restart_intensity,
                period: config.agents.restart_period,
            },
            seed: u64::from_le_bytes(environment.bytes()),
            grace: config.shutdown_grace,
        };
        let parts = AssemblyParts {
            tree,
            trust: access.clone(),
            member,
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        let mut devices = None;
        let Assembly { tree, partitions } = assemble(parts, |gateway| {
            gateway.observe_runs(RunEvents(Arc::clone(&audit)));
            let limits = Arc::clone(&wasm);
            gateway.limit_receivers(move |version| {
                (!version.is_remote()).then(|| limits.message_bytes(&version.limits))
            });
            devices = cluster.as_ref().map(|cluster| {
                Devices::new(DevicesParts {
                    own: config.node.name.clone(),
                    settings: config.remote.clone(),
                    address: device_socket.as_ref().and_then(|socket| {
                        gateway::advertised(&config, socket, cluster.mesh.advertised())
                    }),
                    api_address: address,
                    cluster: Arc::clone(cluster),
                    access: Arc::clone(&access),
                    audit: Arc::clone(&audit),
                    drain: Arc::clone(&drain),
                    environment: Arc::clone(&environment),
                    messages: gateway.clone(),
                    tasks: tasks.clone(),
                    stop: stop.clone(),
                })
            });
            let programs = ProgramHost {
                wasm: wasm.clone(),
                gateway: gateway.clone(),
                logs: logs.clone(),
                environment: environment.clone(),
                manifests: Arc::clone(&manifests),
                external: Arc::clone(&external),
            };
            Arc::new(WithDevices {
                programs: Arc::new(programs),
                devices: devices.clone(),
            })
        })
        .await?;
        if let Some((cluster, partitions)) = cluster.as_ref().zip(partitions.as_ref()) {
            cluster.partition_calls.register(partitions);
            let directory = Arc::clone(&partitions.directory);
            cluster.lanes.register(tree.gateway.clone(), directory);
        }

        let backups = schedule
            .zip(partitions.clone())
            .map(|(schedule, partitions)| {
                Arc::new(Backups {
                    schedule,
                    partitions,
                    control: Arc::clone(&control),
                    audit: Arc::clone(&audit),
                    environment: Arc::clone(&environment),
                })
            });

        let mirror = mirror.map(|servers| {
            let source = Source {
                control: Arc::clone(&control),
                access: Arc::clone(&access),
                store: Arc::clone(&store),
                partitions: partitions.clone(),
                devices: devices.clone(),
            };
            Mirror::new(servers, source, Arc::clone(&audit))
        });

        let (phase, phase_now) = watch::channel(Phase::Starting);
        let about = About {
            name: config.node.name.clone(),
            spiffe_id: identity.spiffe_id.clone(),
            development: config.node.mode == Mode::Development,
            address,
            started: environment.now(),
            data: folder.display().to_string(),
            persistent: !config.node.ephemeral,
            agents_max: u64::try_from(agents_max).unwrap_or(u64::MAX),
            agents_max_reason: agents_max_reason.clone(),
            ca_files: checks::ca_files(&config),
        };
        let (reload, reloads) = mpsc::channel(1);
        let app = Arc::new(App::from(AppParts {
            config: Arc::new(Settings::new(config)),
            tree,
            store,
            vault,
            providers,
            wasm,
            audit,
            traces,
            logs,
            kept,
            history,
            access,
            manifests,
            external,
            outbound,
            environment,
            phase: phase_now,
            identity,
            cluster,
            partitions,
            backups,
            mirror,
            devices,
            drain,
            about,
            freed: Arc::default(),
            erasure_rounds: caxton_http::app::ErasureRounds::default(),
            reloads: reload,
            stop,
            tasks,
        }));
        let gateway = gateway::start(&app, device_socket)?;
        let serving = caxton_http::serve(Arc::clone(&app), listener);
        app.tasks.spawn(serving);
        let partitions = app.partitions.clone();
        app.tasks.spawn(garbage::collect(
            Arc::clone(&app.wasm),
            move || {
                partitions
                    .as_ref()
                    .map_or_else(|| Some(HashSet::new()), |all| all.service.used_programs())
            },
            Arc::clone(&app.freed),
            app.stop.clone(),
        ));
        for exporter in exporters {
            app.tasks.spawn(exporter.run(app.stop.clone()));
        }
        if let Some(vault) = app.vault.clone() {
            app.tasks
                .spawn(encryption::maintain(Arc::clone(&app), vault));
        }
        spawn_maintenance(&app);
        phase.send_replace(Phase::Ready);

        notes.extend(report::failures(&app));
        let ready = ready(&app, notes, operator, api_key, begun);
        Ok((
            Self {
                app,
                reloads,
                phase,
                control,
                gateway,
                _scratch: scratch,
            },
            ready,
        ))
    }

    /// Stops in reverse order, within `grace`. Returns what was lost.
    pub(crate) async fn stop(self, grace: Duration) -> Vec<String> {
        let deadline = tokio::time::Instant::now() + grace;
        self.phase.send_replace(Phase::Draining);
        let app = &self.app;
        if let Some(gateway) = &self.gateway {
            gateway.stop().await;
        }
        if let Some(partitions) = &app.partitions {
            // While the gateway still accepts messages: they follow their partitions to other nodes.
            let _late = tokio::time::timeout(grace / 2, partitions.service.retire()).await;
        }
        app.tree.gateway.drain();
        // Messages in progress are finished, until the deadline. Durable ones that wait are left to the next start.
        while app.tree.gateway.under_way() > 0 && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let left = app.tree.gateway.under_way();
        // Clients whose messages are left to the next start would otherwise wait until the deadline.
        let _late = tokio::time::timeout_at(deadline, app.tree.gateway.end_waits()).await;
        if let Some(partitions) = &app.partitions {
            let _late = tokio::time::timeout_at(deadline, partitions.service.stop()).await;
        }
        let _late =
            tokio::time::timeout(USAGE_TIMEOUT.min(grace / 4), app.external.usage.commit()).await;
        app.stop.cancel();
        let _late = tokio::time::timeout_at(deadline, self.control.stop()).await;
        if let Some(cluster) = &app.cluster {
            cluster.stop().await;
        }
        app.tasks.close();
        let _late = tokio::time::timeout_at(deadline, app.tasks.wait()).await;
        let rest = deadline.saturating_duration_since(tokio::time::Instant::now());
        let report = app.tree.stop(rest.max(Duration::from_millis(200))).await;
        app.store.close();
        let stopped = EventType::NodeStopped;
        app.audit.append(app.audit.event(stopped, "stop", "node"));
        app.audit.close().await;
        if let Some(history) = &app.history {
            history.close();
        }
        app.wasm.stop();
        let mut lost = report.killed;
        if left > 0 {
            lost.push(format!(
                "{left} messages in progress; durable ones are delivered after the next start"
            ));
        }
        lost
    }
}

/// Starts the periodic tasks of a running node for its clock, its audit log and its cluster.
fn spawn_maintenance(app: &App) {
    let (audit, cluster, stop) = (&app.audit, &app.cluster, &app.stop);
    let view = cluster.as_ref().map(|cluster| cluster.mesh.view());
    app.tasks.spawn(observer::observe(
        Arc::clone(audit),
        app.tree.clone(),
        view,
        stop.clone(),
    ));
    app.tasks
        .spawn(caxton_audit_service::runs::record_left_events(
            Arc::clone(audit),
            app.tree.gateway.clone(),
            stop.clone(),
        ));
    app.tasks.spawn(caxton_cluster::clock_watch::watch(
        PathBuf::from(&app.about.data),
        Arc::clone(&app.environment),
        Arc::clone(audit),
        cluster.clone(),
        stop.clone(),
    ));
    app.tasks.spawn(caxton_access::service::follow(
        Arc::clone(&app.access),
        stop.clone(),
    ));
    let external = Arc::clone(&app.external);
    app.tasks.spawn(
        stop.clone()
            .run_until_cancelled_owned(async move { external.run().await }),
    );
    let providers = app.providers.clone();
    app.tasks.spawn(
        stop.clone()
            .run_until_cancelled_owned(async move { providers.watch().await }),
    );
    if let Some(backups) = app.backups.clone() {
        app.tasks.spawn(
            stop.clone()
                .run_until_cancelled_owned(async move { backups.run().await }),
        );
    }
    if let Some(mirror) = app.mirror.clone() {
        app.tasks.spawn(
            stop.clone()
                .run_until_cancelled_owned(async move { mirror.run().await }),
        );
    }
    let Some(cluster) = cluster else { return };
    app.tasks
        .spawn(authority::run(Arc::clone(&cluster.authority), stop.clone()));
    app.tasks.spawn(caxton_cluster::cosign::request::ask(
        Arc::clone(audit),
        Arc::clone(cluster),
        stop.clone(),
    ));
    let context = MemberContext {
        cluster: Arc::clone(cluster),
        identity: Arc::clone(&app.identity),
        audit: Arc::clone(audit),
        environment: Arc::clone(&app.environment),
        gateway: app.tree.gateway.clone(),
        drain: Arc::clone(&app.drain),
        settings: app.config.mesh.clone(),
        name: app.about.name.clone(),
        api_address: app.about.address,
        has_own_api_certificate: app.config.api.tls.is_some(),
        stop: stop.clone(),
    };
    app.tasks
        .spawn(caxton_cluster::api_addresses::run(context.clone()));
    app.tasks.spawn(caxton_cluster::maintenance::run(context));
}

/// Tells systemd that the process is ready, if it started it.
pub fn notify_ready() {
    notify_systemd(&[sd_notify::NotifyState::Ready]);
}

/// Notifies systemd, if it started the node.
pub(crate) fn notify_systemd(state: &[sd_notify::NotifyState<'_>]) {
    let _no_systemd = sd_notify::notify(state);
}
