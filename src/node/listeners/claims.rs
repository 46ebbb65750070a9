//! The children of the role `claim_check`.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::claim_check::{ClaimReaderArgs, ClaimReaderHandle};
use ankusa_actors::supervision::{ChildSpec, Shutdown, Slot};

use super::{FrontParts, STOP_EXTRA};
use crate::front::api::admin::{AdminServer, AdminServerArgs};
use crate::front::claims::{Gateway, routes};
use crate::front::http::listener::Terms;

impl FrontParts {
    /// The reader starts first and stops last, so that requests in progress finish at a stop.
    pub(super) fn claim_gateway(&self, admin: &Admin) -> Option<[ChildSpec; 2]> {
        let socket = Arc::clone(self.sockets.claims.as_ref()?);
        let (reader, reader_child) = ClaimReaderHandle::with_child(ClaimReaderArgs {
            stores: self.claims.clone(),
            cpu: Arc::clone(&self.cpu),
            events: Arc::clone(&self.metrics) as _,
        });
        let drain = Duration::from_millis(self.config.shutdown.drain_ms);
        let args = AdminServerArgs {
            socket,
            terms: Terms {
                limits: self.claim_limits(),
                tls: self.certificates.claims.clone(),
                series: Arc::clone(self.metrics.claim_listener.as_ref()?),
            },
            drain,
            routes: routes(Gateway {
                admin: admin.clone(),
                authorizer: self.reloadable.claim_authorizer.clone(),
                reader,
                stores: self.claims.clone(),
                clock: Arc::clone(&self.clock),
                metrics: Arc::clone(&self.metrics),
                max_concurrent_reads: self.config.claim_check.max_concurrent_reads,
                logged_s: 0.into(),
            }),
            stopping: admin.handles.stopping.clone(),
        };
        let (shutdown, make) =
            (Shutdown::Stop(drain + STOP_EXTRA), move || (AdminServer, args.clone()));
        Some([reader_child, ChildSpec::new("claim_check", shutdown, &Slot::default(), make)])
    }
}
