//! Binds and serves the ports of other tracing systems' protocols, which are closed unless configured.
//!
//! The TCP ports share TLS and the connection limits with the OTLP and query ports.

use std::sync::Arc;

use anyhow::anyhow;
use futures::FutureExt as _;
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use model::TenantId;
use settings::receivers::{Port, XraySettings};
use settings::{NodeSettings, Role};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::gate::{SENDING, gated};
use crate::api::compat::{self as query_api, System};
use crate::api::{Api, ApiBody};
use crate::receiver::cors::Cors;
use crate::receiver::datagram::{self, UdpListener};
use crate::receiver::sampling::Sampling;
use crate::receiver::{Receiver, jaeger, xray, zipkin};
use context::NodeContext;
use net::tls::ClientTls;
use net::{ConnectionLimits, LingeringBody, Listener, serve};

#[derive(Debug)]
pub(super) struct OptionalPorts {
    tcp: Vec<(Port, Listener)>,
    udp: Vec<(Port, UdpListener)>,
    sampling: Arc<Sampling>,
    /// The tenant of Jaeger's datagrams.
    jaeger_tenant: TenantId,
    xray_tenant: TenantId,
    xray: XraySettings,
}

/// The handlers behind the TCP ports.
struct Services {
    receiver: Arc<Receiver>,
    api: Arc<Api>,
    sampling: Arc<Sampling>,
    zipkin_cors: Cors,
    xray: XraySettings,
}

impl OptionalPorts {
    /// Replaces each port 0 in `settings` with the port that was bound.
    pub(super) async fn bind(settings: &mut NodeSettings, tls: Option<&Arc<ClientTls>>) -> anyhow::Result<Self> {
        let (mut tcp, mut udp) = (Vec::new(), Vec::new());
        for (port, address) in settings.optional_ports_mut() {
            let wanted = *address;
            let failed = |error| anyhow!("{}: cannot listen on {wanted}: {error}", port.field());
            if port.is_udp() {
                let listener = UdpListener::bind(wanted).await.map_err(failed)?;
                *address = listener.address();
                udp.push((port, listener));
            } else {
                let listener = Listener::bind(wanted).await.map_err(failed)?;
                *address = listener.address();
                tcp.push((port, listener.with_tls(tls.cloned())));
            }
        }
        let jaeger = settings.receivers.jaeger.clone().unwrap_or_default();
        let xray = settings.receivers.xray.clone().unwrap_or_default();
        Ok(Self {
            tcp,
            udp,
            jaeger_tenant: fixed_tenant(settings, jaeger.tenant.as_deref())?,
            xray_tenant: fixed_tenant(settings, xray.tenant.as_deref())?,
            xray,
            sampling: Arc::new(Sampling::load(jaeger.sampling)?),
        })
    }

    pub(super) fn spawn(
        self,
        context: &NodeContext,
        receiver: &Arc<Receiver>,
        api: &Arc<Api>,
        limits: &ConnectionLimits,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) {
        for (port, listener) in self.udp {
            let transport = port.transport().unwrap_or_default();
            let (tenant, convert): (_, compat::Converter) = match port {
                Port::XrayUdp => (self.xray_tenant.clone(), compat::xray::from_datagram),
                _ => (self.jaeger_tenant.clone(), compat::jaeger::from_datagram),
            };
            tasks.spawn(datagram::serve(
                Arc::clone(receiver),
                listener,
                transport,
                tenant,
                convert,
                stop.clone(),
            ));
        }
        tasks.spawn(Arc::clone(&self.sampling).watch(Arc::clone(&api.notices), stop.clone()));
        let zipkin = api.settings.receivers.zipkin.clone().unwrap_or_default();
        let services = Arc::new(Services {
            receiver: Arc::clone(receiver),
            api: Arc::clone(api),
            sampling: self.sampling,
            xray: self.xray,
            zipkin_cors: Cors::of_setting("receivers.zipkin.allowed_origins", &zipkin.allowed_origins),
        });
        for (port, listener) in self.tcp {
            let roles: &[Role] = match port {
                Port::Zipkin => &[Role::Write, Role::Read],
                Port::JaegerQuery | Port::JaegerQueryGrpc => &[Role::Read],
                _ => SENDING,
            };
            let (listener, services) = (gated(listener, context, port.name(), roles), Arc::clone(&services));
            let service = move |request| Arc::clone(&services).handle(port, request).boxed();
            tasks.spawn(serve(listener, limits.clone(), service, stop.clone(), tasks.clone()));
        }
    }
}

impl Services {
    async fn handle(self: Arc<Self>, port: Port, request: Request<LingeringBody>) -> Response<ApiBody> {
        let Self {
            receiver,
            api,
            sampling,
            zipkin_cors,
            xray,
        } = &*self;
        let response = match port {
            Port::Zipkin if matches!(*request.method(), Method::GET | Method::HEAD) => {
                return query_api::serve_own_port(Arc::clone(api), System::Zipkin, port.name(), request).await;
            }
            Port::JaegerQuery | Port::JaegerQueryGrpc => {
                return query_api::serve_own_port(Arc::clone(api), System::Jaeger, port.name(), request).await;
            }
            Port::Zipkin => zipkin::serve(receiver, zipkin_cors, request).await,
            Port::JaegerGrpc | Port::JaegerHttp => jaeger::serve(receiver, sampling, port, request).await,
            Port::JaegerSampling => sampling.serve(receiver, port, request).await,
            Port::XrayTcp => xray::serve(receiver, xray, request).await,
            Port::JaegerCompact | Port::JaegerBinary | Port::XrayUdp => {
                unreachable!("{port:?} has no TCP listener")
            }
        };
        response.map(|body| body.map_err(|never| match never {}).boxed_unsync())
    }
}

/// The tenant of a protocol that cannot name one. Without multitenancy the setting has no effect.
fn fixed_tenant(settings: &NodeSettings, named: Option<&str>) -> anyhow::Result<TenantId> {
    let named = named.filter(|_| settings.tenancy.multitenancy_enabled);
    Ok(TenantId::new(named.unwrap_or(TenantId::SINGLE))?)
}
