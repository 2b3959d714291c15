//! The admin service: transports the calls of operators to the node and their events back. Its client is
//! [`Operator`].

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use shardforge_client::{Dialer, Operator, Socket};
use shardforge_core::base::error::{SqlError, SqlState, sqlstate};
use shardforge_core::base::id::ClusterId;
use shardforge_core::node::admin::{
    CallEvent, GetStatus, Init, InitProgress, Initialised, OperatorEvent, OperatorRequest,
};
use shardforge_proto::admin::{event_to_wire, request_from_wire};
use shardforge_proto::api::error::{invalid, status};
use shardforge_proto::v1;
use shardforge_proto::v1::admin_request::Call;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::stream::Remote;
use crate::driver::NodeHandle;
use crate::password::{NewPassword, existing};
use crate::ports::Network;
use crate::security::Security;
use crate::security::certificates::OPERATOR;
use crate::security::tls::PEER_PROTOCOL;

/// Upper bound of the timeout for `init`.
const INIT_TIMEOUT_MAX: Duration = Duration::from_secs(600);
const FOUND_EVERY: Duration = Duration::from_secs(2);
/// Events of a call that the client has not received yet. Further events wait.
const EVENTS_MAX: usize = 16;

type Events = mpsc::Sender<Result<v1::AdminEvent, Status>>;

/// A call of the admin service and the channel for its events.
pub struct AdminCall {
    call: Call,
    request: OperatorRequest,
    events: Events,
    remote: Remote,
}

/// The gRPC service. It forwards calls to the node's thread.
pub(super) struct AdminService {
    calls: mpsc::Sender<AdminCall>,
}

impl AdminService {
    pub(super) fn new(calls: mpsc::Sender<AdminCall>) -> Self {
        Self { calls }
    }
}

#[tonic::async_trait]
impl v1::admin_server::Admin for AdminService {
    type CallStream = ReceiverStream<Result<v1::AdminEvent, Status>>;

    async fn call(
        &self,
        request: Request<v1::AdminRequest>,
    ) -> Result<Response<Self::CallStream>, Status> {
        let remote = Remote::of(&request);
        let unknown =
            || status(invalid("this node's program does not have the call; use that program"));
        let call = request.into_inner().call.ok_or_else(unknown)?;
        let request = request_from_wire(call.clone()).map_err(status)?;
        let (events, stream) = mpsc::channel(EVENTS_MAX);
        let sent = self.calls.send(AdminCall { call, request, events, remote }).await;
        sent.map_err(|_| status(stopping(sqlstate::ADMIN_SHUTDOWN)))?;
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn stopping(state: SqlState) -> SqlError {
    SqlError::new(state, "the node is shutting down")
}

fn failed(what: &str, error: &io::Error) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("{what}: {error}"))
}

/// Performs calls on the node's thread, each in its own task.
pub async fn answer(
    node_handle: Rc<dyn NodeHandle>,
    mut calls: mpsc::Receiver<AdminCall>,
    security: Rc<Security>,
) {
    // The calls of `init` share one file for the new password, so they run one after the other.
    let password_file = Rc::new(tokio::sync::Mutex::new(()));
    while let Some(AdminCall { call, request, events, remote }) = calls.recv().await {
        // Without TLS any local user reaches this port, and must not get a password that way.
        let needs_identity =
            matches!(request, OperatorRequest::RestoreSuperuser(_)) && security.directory.is_some();
        let is_permitted =
            remote.identity.as_ref().map_or(!needs_identity, |identity| identity == OPERATOR);
        // Only the name of the call: its arguments may be secret.
        security.audit.note(
            if is_permitted { "operator" } else { "denied" },
            &remote.identity.unwrap_or_default(),
            &remote.address,
            request.name(),
        );
        if !is_permitted {
            let message = format!("only {OPERATOR} may call this");
            let denial = SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message);
            let _ = events.try_send(Err(status(denial)));
            continue;
        }
        let node_handle = Rc::clone(&node_handle);
        let security = Rc::clone(&security);
        let has_password =
            matches!(request, OperatorRequest::Init(_)) && security.directory.is_some();
        let password_file = Rc::clone(&password_file);
        tokio::task::spawn_local(async move {
            let _turn = if has_password { Some(password_file.lock().await) } else { None };
            let report = async |event| -> Result<(), SqlError> {
                let event = Some(event_to_wire(&call, event)?);
                // Sending fails if the client has disconnected. The call continues, because `init` may still need its
                // password.
                let _ = events.send(Ok(v1::AdminEvent { event })).await;
                Ok(())
            };
            if let Err(error) = perform(&*node_handle, request, &security, report).await {
                // As above.
                let _ = events.send(Err(status(error))).await;
            }
        });
    }
}

/// Repeats `init` until this node belongs to a cluster. The core refuses it unless all members are empty.
pub(crate) async fn found(node_handle: Rc<dyn NodeHandle>, security: Rc<Security>) {
    loop {
        tokio::time::sleep(FOUND_EVERY).await;
        let status = crate::driver::call(&*node_handle, GetStatus, |_| ()).await;
        if !matches!(status, Some(Ok(status)) if status.cluster_id == ClusterId::default()) {
            return;
        }
        let init = Init { timeout: INIT_TIMEOUT_MAX, ..Init::default() };
        tracing::info!("the cluster is created when all members run with empty directories");
        if let Err(error) = perform(&*node_handle, init.into(), &security, async |_| Ok(())).await {
            tracing::error!("cannot create the cluster: {}", error.message);
        }
    }
}

/// Performs a call, and passes its events to `report`.
async fn perform(
    node_handle: &dyn NodeHandle,
    mut request: OperatorRequest,
    security: &Security,
    report: impl AsyncFn(OperatorEvent) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let mut password = match &mut request {
        OperatorRequest::Init(init) => prepare_init(init, security)?,
        _ => None, // the other calls need nothing from the shell
    };
    let mut answers = node_handle.ask(request);
    loop {
        let event = answers.recv().await;
        let mut event = event.ok_or_else(|| stopping(sqlstate::STATEMENT_COMPLETION_UNKNOWN))?;
        if let OperatorEvent::Init(event) = &mut event {
            complete_init(event, &mut password, security)?;
        }
        let is_answer = event.is_answer();
        report(event).await?;
        if is_answer {
            return Ok(());
        }
    }
}

/// Returns a random id for a new cluster.
pub fn draw_cluster_id(entropy: fn(&mut [u8])) -> ClusterId {
    let mut id = [0; 16];
    entropy(&mut id);
    ClusterId(u128::from_be_bytes(id))
}

/// Draws a missing cluster id and, unless the node is insecure, the superuser's password.
fn prepare_init(init: &mut Init, security: &Security) -> Result<Option<NewPassword>, SqlError> {
    if init.cluster_id == ClusterId::default() {
        init.cluster_id = draw_cluster_id(security.entropy);
    }
    init.timeout = init.timeout.min(INIT_TIMEOUT_MAX);
    let Some(directory) = &security.directory else { return Ok(None) };
    let password = NewPassword::prepare(directory)
        .map_err(|error| failed("cannot write the password", &error))?;
    init.superuser = Some(password.verifier());
    Ok(Some(password))
}

/// Keeps the password as soon as the cluster exists, and adds its file to the answer.
fn complete_init(
    event: &mut CallEvent<InitProgress, Initialised>,
    password: &mut Option<NewPassword>,
    security: &Security,
) -> Result<(), SqlError> {
    match event {
        CallEvent::Progress(InitProgress::Created) => {
            if let Some(password) = password.take() {
                password
                    .keep()
                    .map_err(|error| failed("cannot rename the password file", &error))?;
            }
        }
        CallEvent::Answer(Ok(created)) => {
            let file = security.directory.as_deref().and_then(existing);
            created.password_file = file.map(|file| file.display().to_string());
            created.sql_addr.clone_from(&security.sql_addr);
        }
        CallEvent::Progress(InitProgress::Waiting(_)) | CallEvent::Answer(Err(_)) => {}
    }
    Ok(())
}

/// Returns the client for some peer addresses. It connects through a network, with its certificates.
pub fn operator<N: Network>(
    network: N,
    addresses: impl IntoIterator<Item = impl Into<String>>,
) -> Operator {
    let dialer: Dialer = Arc::new(move |address| Box::pin(dial(network.clone(), address)));
    Operator::new(dialer, addresses)
}

async fn dial<N: Network>(network: N, address: String) -> io::Result<Box<dyn Socket>> {
    let stream = Box::new(network.connect(address.clone()).await?);
    let Some(tls) = network.tls() else { return Ok(stream) };
    let secured = tls.connect(stream, &address, PEER_PROTOCOL).await;
    Ok(Box::new(secured.map_err(|error| io::Error::other(error.to_string()))?.0))
}
