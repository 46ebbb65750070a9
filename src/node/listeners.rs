//! The children of `front`: the reloader, the prober, the listeners, the gauge sampler and the notifier.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::node::LivenessReport;
use ankusa_actors::claim_check::{ClaimReaderArgs, ClaimReaderHandle, ClaimStores};
use ankusa_actors::health::LivenessStatus;
use ankusa_actors::node::{Handles, NodeSettings};
use ankusa_actors::notify::{NotifierArgs, NotifySetup};
use ankusa_actors::ports::{BlobStores, Clock, Cpu};
use ankusa_actors::supervision::{ChildSpec, Shutdown, Slot};
use ankusa_actors::tree::Front;
use tokio::sync::watch;

use super::SetupError;
use super::boot::VERSION;
use super::boot::probing::Prober;
use super::limits::ConnectionLimits;
use super::notified_file::NotifiedFile;
use super::reloader::Reloader;
use super::sockets::Sockets;
use crate::config::{Config, HttpConfig, TlsConfig};
use crate::front::api::admin::{AdminServer, AdminServerArgs};
use crate::front::api::auth::Authorizer;
use crate::front::api::control::{ControlServer, ControlServerArgs};
use crate::front::api::reload::LiveConfig;
use crate::front::api::route_guard::{RoutesApi, listener_routes};
use crate::front::api::router::{Api, Control, admin_routes};
use crate::front::api::sources::SourcesApi;
use crate::front::api::spool::Spool;
use crate::front::claims::{self, Gateway};
use crate::front::gauges::{Gauges, GaugesArgs};
use crate::front::http::body::BodyMemory;
use crate::front::http::http2::Http2Limits;
use crate::front::http::listener::{Acceptor, Limits, Terms};
use crate::front::http::series::ListenerSeries;
use crate::front::http::tls::Tls;
use crate::front::ingest::{IngestHandler, IngestListener, IngestListenerArgs};
use crate::front::pull::{PullActors, PullServer};
use crate::front::starting::{self, BootPhase, EarlyListener, HealthDetail};
use crate::sources::SourceRules;
use crate::telemetry::metrics::Metrics;

/// Time that the admin port and the control socket wait for requests in progress at a stop.
const DRAIN_ADMIN: Duration = Duration::from_secs(1);

/// Time that a listener gets in addition to its drain before it is killed.
const STOP_EXTRA: Duration = Duration::from_secs(5);

/// Time that a reload in progress gets at a stop.
const STOP_RELOADER: Duration = Duration::from_secs(1);

/// The inputs from which the children of `front` are built each time it starts.
pub(super) struct FrontParts {
    /// The configuration at boot, fitted to the host. Read only the keys that need a restart from it.
    pub(super) config: Config,
    pub(super) connections: ConnectionLimits,
    pub(super) reloadable: Reloadable,
    pub(super) settings: NodeSettings,
    pub(super) rules: Arc<SourceRules>,
    pub(super) sockets: Sockets,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) certificates: Certificates,
    pub(super) stop: Arc<watch::Sender<bool>>,
    pub(super) stores: BlobStores,
    pub(super) claims: ClaimStores,
    pub(super) cpu: Arc<dyn Cpu>,
    /// Raised to end [`crate::front::starting::serve`], which drops its receiver when the sockets are free.
    pub(super) handover: watch::Sender<bool>,
    /// Published by the ingest listener, for the hooks that have arrived during the boot.
    pub(super) ingest_handler: watch::Sender<Option<Arc<IngestHandler>>>,
    /// `None` on a node without a store.
    pub(super) prober: Option<Prober>,
}

/// The state of `front` that a reload changes. It outlives the children.
pub(super) struct Reloadable {
    file: Option<PathBuf>,
    active: watch::Sender<Arc<Config>>,
    pub(super) live: LiveConfig,
    /// Shared by the admin port and the routes port.
    authorizer: Authorizer,
    claim_authorizer: Authorizer,
    notify: watch::Sender<NotifySetup>,
}

impl Reloadable {
    pub(super) fn new(config: &Config, file: Option<PathBuf>, notify: NotifySetup) -> Self {
        let active = watch::Sender::new(Arc::new(config.clone()));
        let live = LiveConfig { reloader: Slot::default(), active: active.subscribe() };

        let authorizer = Authorizer::default();
        authorizer.configure(&config.admin);
        let claim_authorizer = Authorizer::default();
        claim_authorizer.configure_claims(&config.claim_check.auth);

        Self {
            file,
            active,
            live,
            authorizer,
            claim_authorizer,
            notify: watch::Sender::new(notify),
        }
    }
}

/// The TLS state of the listeners, which outlives them.
pub(crate) struct Certificates {
    ingest: Option<Arc<Tls>>,
    admin: Option<Arc<Tls>>,
    /// Uses the admin port's certificate files.
    routes: Option<Arc<Tls>>,
    claims: Option<Arc<Tls>>,
    pull: Option<Arc<Tls>>,
}

impl Certificates {
    pub(crate) fn open(config: &Config, metrics: &Metrics) -> Result<Self, SetupError> {
        let listeners = &metrics.listeners;
        let ingest =
            Tls::open(&config.http.tls, config.http.http2.enabled, Arc::clone(&listeners.ingest));
        let admin = http1_tls("admin", &config.admin.tls, Some(&listeners.admin));

        Ok(Self {
            routes: http1_tls("admin", &config.admin.tls, listeners.routes.as_ref())?,
            claims: http1_tls(
                "claim_check",
                &config.claim_check.tls,
                metrics.claim_listener.as_ref(),
            )?,
            ingest: ingest.map_err(|source| SetupError::Tls { section: "http", source })?,
            admin: admin?,
            pull: pull_tls(config, metrics)?,
        })
    }
}

pub(crate) fn pull_tls(config: &Config, metrics: &Metrics) -> Result<Option<Arc<Tls>>, SetupError> {
    let Some(pull) = &config.pull else { return Ok(None) };
    http1_tls("pull", &pull.tls, metrics.pull_port.listener.as_ref())
}

/// Loads the `tls` block of `section`, for a listener without HTTP/2. `series` is `None` if the node lacks that listener.
fn http1_tls(
    section: &'static str,
    tls: &TlsConfig,
    series: Option<&Arc<ListenerSeries>>,
) -> Result<Option<Arc<Tls>>, SetupError> {
    let Some(series) = series else { return Ok(None) };
    Tls::open(tls, false, Arc::clone(series)).map_err(|source| SetupError::Tls { section, source })
}

/// The limits of a listener without HTTP/2.
pub(crate) const fn http1_limits(http: &HttpConfig, max_connections: usize) -> Limits {
    Limits {
        header_timeout: Duration::from_millis(http.header_timeout_ms),
        idle_timeout: Duration::from_millis(http.idle_timeout_ms),
        max_connections,
        max_headers: http.max_headers,
        max_header_bytes: http.max_header_bytes,
        http2: None,
    }
}

impl FrontParts {
    /// Builds the children in their start order. They stop in reverse.
    pub(super) fn children(&self, handles: &Handles) -> Front {
        let admin = &handles.admin;

        // The control socket is the first listener, so the listeners of the boot must release the sockets before it starts.
        let handover = self.handover.clone();
        let control = self.control(admin).after(move || {
            handover.send_replace(true);
            let handover = handover.clone();
            async move { handover.closed().await }
        });

        let mut before = vec![self.reloader(handles), control, self.gauges(handles)];
        before.extend(self.prober.as_ref().map(|prober| prober.child(&handles.reports)));
        before.extend(self.admin(admin));
        before.extend(self.routes(admin));
        before.extend(self.claim_gateway(handles).into_iter().flatten());
        // It stops after ingest has drained, so consumers can still receive the last hooks.
        before.extend(self.pull(handles));

        // The batchers start between these two lists, so they run as long as the ingest port does.
        let mut after = Vec::from_iter(self.ingest(handles));
        after.push(self.notifier(handles));
        Front { before, after }
    }

    /// Serves the ingest port during the boot. The task outlives the boot, to finish the hooks that it holds.
    pub(super) fn hold_hooks(&self, phase: watch::Receiver<BootPhase>) -> io::Result<()> {
        let Some(socket) = &self.sockets.ingest else { return Ok(()) };
        let listener = EarlyListener {
            acceptor: socket.acceptor()?,
            terms: self.ingest_terms(),
            proxies: self.config.http.proxy_protocol_peers(),
            liveness: self.early_liveness(),
            detail: HealthDetail::Instance,
        };

        // A held hook first waits for the node, and only then is its body read.
        let drain =
            Duration::from_millis(self.config.http.body_timeout_ms) + starting::HOLD + STOP_EXTRA;
        tokio::spawn(starting::serve_ingest(
            listener,
            phase,
            self.handover.subscribe(),
            self.ingest_handler.subscribe(),
            drain,
        ));
        Ok(())
    }

    /// The other sockets that serve health checks during the boot. The control socket is among them only if a restore or a
    /// recovery may follow: otherwise `ctl` waits for the node.
    pub(super) fn early_listeners(&self, with_control: bool) -> io::Result<Vec<EarlyListener>> {
        let listener = |acceptor, terms, detail| EarlyListener {
            acceptor,
            terms,
            proxies: Arc::default(),
            liveness: self.early_liveness(),
            detail,
        };

        let mut listeners = Vec::new();
        if let Some(socket) = &self.sockets.admin {
            listeners.push(listener(Acceptor::tcp(socket)?, self.admin_terms(), HealthDetail::All));
        }
        if let (Some(socket), Some(terms)) = (&self.sockets.claims, self.claim_terms()) {
            listeners.push(listener(Acceptor::tcp(socket)?, terms, HealthDetail::Status));
        }
        if let (Some(socket), Some(terms)) = (&self.sockets.pull, self.pull_terms()) {
            listeners.push(listener(Acceptor::tcp(socket)?, terms, HealthDetail::Status));
        }
        if with_control {
            let acceptor = Acceptor::unix(&self.sockets.control)?;
            listeners.push(listener(acceptor, self.control_terms(), HealthDetail::All));
        }
        Ok(listeners)
    }

    fn early_liveness(&self) -> LivenessReport {
        LivenessReport {
            status: LivenessStatus::Ok,
            instance: self.settings.instance.clone(),
            version: VERSION,
            roles: self.settings.roles.names(),
        }
    }

    /// Only the ingest port supports HTTP/2.
    fn ingest_terms(&self) -> Terms {
        let mut limits = http1_limits(&self.config.http, self.connections.ingest);
        let http2 = &self.config.http.http2;
        if http2.enabled {
            limits.http2 = Some(Http2Limits {
                max_streams: http2.max_streams,
                stream_window_bytes: http2.stream_window_bytes,
                connection_window_bytes: http2.connection_window_bytes,
                max_frame_bytes: http2.max_frame_bytes,
                max_resets: http2.max_resets,
            });
        }

        Terms {
            limits,
            tls: self.certificates.ingest.clone(),
            series: Arc::clone(&self.metrics.listeners.ingest),
        }
    }

    fn control_terms(&self) -> Terms {
        Terms {
            limits: http1_limits(&self.config.http, self.connections.operator),
            tls: None,
            series: Arc::clone(&self.metrics.listeners.control),
        }
    }

    fn admin_terms(&self) -> Terms {
        Terms {
            limits: http1_limits(&self.config.http, self.connections.operator),
            tls: self.certificates.admin.clone(),
            series: Arc::clone(&self.metrics.listeners.admin),
        }
    }

    fn routes_terms(&self) -> Option<Terms> {
        Some(Terms {
            limits: http1_limits(&self.config.http, self.connections.operator),
            tls: self.certificates.routes.clone(),
            series: Arc::clone(self.metrics.listeners.routes.as_ref()?),
        })
    }

    fn claim_terms(&self) -> Option<Terms> {
        Some(Terms {
            limits: http1_limits(&self.config.http, self.connections.claims),
            tls: self.certificates.claims.clone(),
            series: Arc::clone(self.metrics.claim_listener.as_ref()?),
        })
    }

    fn pull_terms(&self) -> Option<Terms> {
        Some(Terms {
            limits: http1_limits(&self.config.http, self.connections.pull),
            tls: self.certificates.pull.clone(),
            series: Arc::clone(self.metrics.pull_port.listener.as_ref()?),
        })
    }

    fn api(&self, admin: &Admin, authorizer: Authorizer) -> Api {
        Api {
            admin: admin.clone(),
            metrics: Arc::clone(&self.metrics),
            sources: SourcesApi {
                rules: Arc::clone(&self.rules),
                config: self.reloadable.live.clone(),
                file: self.reloadable.file.clone(),
            },
            authorizer,
        }
    }

    fn reloader(&self, handles: &Handles) -> ChildSpec {
        let Reloadable { file, active, live, authorizer, claim_authorizer, notify } =
            &self.reloadable;
        let reloader = Reloader {
            file: file.clone(),
            active: active.clone(),
            rules: Arc::clone(&self.rules),
            notify: notify.clone(),
            authorizer: authorizer.clone(),
            claim_authorizer: claim_authorizer.clone(),
            admin: handles.admin.clone(),
            reports: handles.reports.clone(),
            audit: handles.admin.audit.clone(),
            sources: handles.admin.sources.table().clone(),
            metrics: Arc::clone(&self.metrics),
        };
        let shutdown = Shutdown::Stop(STOP_RELOADER);
        ChildSpec::new("reloader", shutdown, &live.reloader, move || (reloader.clone(), ()))
    }

    fn control(&self, admin: &Admin) -> ChildSpec {
        let args = ControlServerArgs {
            socket: Arc::clone(&self.sockets.control),
            path: self.sockets.control_path.clone(),
            terms: self.control_terms(),
            drain: DRAIN_ADMIN,
            control: Control {
                // The file mode is the authentication.
                api: self.api(admin, Authorizer::default()),
                allow_crash: self.config.control.allow_crash,
                stop: Arc::clone(&self.stop),
                stores: self.stores.clone(),
                spool: Spool {
                    folder: self.config.instance_dir(),
                    leave_bytes: self.config.store.resume_free_bytes,
                },
            },
        };
        let shutdown = Shutdown::Stop(DRAIN_ADMIN + STOP_EXTRA);
        ChildSpec::new("control", shutdown, &Slot::default(), move || (ControlServer, args.clone()))
    }

    fn gauges(&self, handles: &Handles) -> ChildSpec {
        let args = GaugesArgs {
            interval: Duration::from_millis(self.config.admin.gauge_interval_ms),
            data_dir: self.config.instance_dir(),
            clock: Arc::clone(&self.clock),
            admin: handles.admin.clone(),
            reports: handles.reports.clone(),
            metrics: Arc::clone(&self.metrics),
        };
        let shutdown = Shutdown::Stop(STOP_EXTRA);
        ChildSpec::new("gauges", shutdown, &Slot::default(), move || (Gauges, args.clone()))
    }

    /// It runs also without URLs, because a reload can add them.
    fn notifier(&self, handles: &Handles) -> ChildSpec {
        let args = NotifierArgs {
            health: handles.health.clone(),
            reports: handles.reports.clone(),
            stopping: handles.stopping.clone(),
            setup: self.reloadable.notify.subscribe(),
            file: Arc::new(NotifiedFile::new(self.config.instance_dir())),
        };
        args.child()
    }

    fn admin(&self, admin: &Admin) -> Option<ChildSpec> {
        let args = AdminServerArgs {
            socket: Arc::clone(self.sockets.admin.as_ref()?),
            terms: self.admin_terms(),
            drain: DRAIN_ADMIN,
            routes: admin_routes(self.api(admin, self.reloadable.authorizer.clone())),
            stopping: admin.stopping.clone(),
        };
        Some(router_child("admin", args))
    }

    fn routes(&self, admin: &Admin) -> Option<ChildSpec> {
        let api =
            RoutesApi { admin: admin.clone(), authorizer: self.reloadable.authorizer.clone() };
        let args = AdminServerArgs {
            socket: Arc::clone(self.sockets.routes.as_ref()?),
            terms: self.routes_terms()?,
            drain: DRAIN_ADMIN,
            routes: listener_routes(api),
            stopping: admin.stopping.clone(),
        };
        Some(router_child("routes_admin", args))
    }

    fn pull(&self, handles: &Handles) -> Option<ChildSpec> {
        let server = PullServer {
            socket: Arc::clone(self.sockets.pull.as_ref()?),
            terms: self.pull_terms()?,
            config: self.reloadable.active.subscribe(),
            actors: PullActors::of(handles),
            clock: Arc::clone(&self.clock),
            cpu: Arc::clone(&self.cpu),
            metrics: Arc::clone(&self.metrics),
        };
        Some(server.child())
    }

    fn ingest(&self, handles: &Handles) -> Option<ChildSpec> {
        let drain = Duration::from_millis(self.config.shutdown.drain_ms);
        let args = IngestListenerArgs {
            socket: self.sockets.ingest.clone()?,
            handler: self.ingest_handler.clone(),
            has_queued_hooks: self.sockets.is_inherited,
            terms: self.ingest_terms(),
            proxies: self.config.http.proxy_protocol_peers(),
            body_timeout: Duration::from_millis(self.config.http.body_timeout_ms),
            body_memory: BodyMemory::new(
                self.config.http.max_body_memory_bytes,
                self.metrics.body_memory.clone(),
            ),
            drain,
            ingest: Arc::clone(&handles.ingest),
            receiver: handles.receiver.clone(),
            ready: handles.health.ready.clone(),
            stopping: handles.stopping.clone(),
        };

        // The connections that are accepted during the drain get one of their own.
        let shutdown = Shutdown::Stop(2 * drain + STOP_EXTRA);
        let child = ChildSpec::new("ingest", shutdown, &Slot::default(), move || {
            (IngestListener, args.clone())
        });

        // In a new log, the gate is open until the first backup. Hooks wait for that as for the rest of the boot.
        let intake = handles.admin.ledger.intake().cloned();
        let handler = self.ingest_handler.clone();
        let wait_for_intake_log = move || {
            let intake = intake.clone();
            let is_first_start = handler.borrow().is_none();
            async move {
                if is_first_start && let Some(intake) = intake {
                    intake.await_gate(starting::HOLD).await;
                }
            }
        };
        Some(child.after(wait_for_intake_log))
    }

    /// Returns the children of the role `claim_check`. The reader starts first and stops last, so that requests in
    /// progress finish at a stop.
    fn claim_gateway(&self, handles: &Handles) -> Option<[ChildSpec; 2]> {
        let socket = Arc::clone(self.sockets.claims.as_ref()?);
        let (reader, reader_child) = ClaimReaderHandle::with_child(ClaimReaderArgs {
            stores: self.claims.clone(),
            cpu: Arc::clone(&self.cpu),
            events: Arc::clone(&self.metrics) as _,
        });

        let args = AdminServerArgs {
            socket,
            terms: self.claim_terms()?,
            drain: Duration::from_millis(self.config.shutdown.drain_ms),
            routes: claims::routes(Gateway {
                ready: handles.health.ready.clone(),
                authorizer: self.reloadable.claim_authorizer.clone(),
                reader,
                stores: self.claims.clone(),
                clock: Arc::clone(&self.clock),
                metrics: Arc::clone(&self.metrics),
                max_concurrent_reads: self.config.claim_check.max_concurrent_reads,
                logged_s: 0.into(),
            }),
            stopping: handles.stopping.clone(),
        };
        Some([reader_child, router_child("claim_check", args)])
    }
}

/// Returns the child for a listener that serves a router on a TCP port.
fn router_child(id: &'static str, args: AdminServerArgs) -> ChildSpec {
    let shutdown = Shutdown::Stop(args.drain + STOP_EXTRA);
    ChildSpec::new(id, shutdown, &Slot::default(), move || (AdminServer, args.clone()))
}
