//! The admin service: transports the calls of operators to the node and their events back. Server and client.

use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::ClusterId;
use shardforge_core::node::admin::{
    CallEvent, GetStatus, Init, InitProgress, Initialised, OperatorCall, OperatorEvent,
    OperatorRequest,
};
use shardforge_proto::admin::{event_from_wire, event_to_wire, request_from_wire, request_to_wire};
use shardforge_proto::v1;
use shardforge_proto::v1::admin_client::AdminClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::links::{connect, reason_of};
use super::stream::Remote;
use crate::driver::Door;
use crate::password::{NewPassword, existing};
use crate::ports::Network;
use crate::security::Security;
use crate::security::certificates::OPERATOR;

/// Upper bound of the timeout for `init`.
const INIT_TIMEOUT_MAX: Duration = Duration::from_secs(600);
const FOUND_EVERY: Duration = Duration::from_secs(2);
/// Timeout for connecting to a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Events of a call that the client has not received yet. Further events wait.
const EVENTS_MAX: usize = 16;

type Events = mpsc::Sender<Result<v1::AdminEvent, Status>>;

/// A call of the admin service and the channel for its events.
pub struct AdminCall {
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
        let request = request_from_wire(request.get_ref())
            .map_err(|error| Status::invalid_argument(format!("invalid call: {error}")))?;
        let (events, stream) = mpsc::channel(EVENTS_MAX);
        self.calls.send(AdminCall { request, events, remote }).await.map_err(|_| stopping())?;
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn stopping() -> Status {
    Status::unavailable("the node is shutting down")
}

/// Performs calls on the node's thread, each in its own task.
pub async fn answer(
    door: Rc<dyn Door>,
    mut calls: mpsc::Receiver<AdminCall>,
    security: Rc<Security>,
) {
    while let Some(AdminCall { request, events, remote }) = calls.recv().await {
        let is_permitted = remote.identity.as_ref().is_none_or(|identity| identity == OPERATOR);
        // Only the name of the call: its arguments may be secret.
        security.audit.note(
            if is_permitted { "operator" } else { "denied" },
            &remote.identity.unwrap_or_default(),
            &remote.address,
            request.name(),
        );
        if !is_permitted {
            let _ = events
                .try_send(Err(Status::permission_denied(format!("only {OPERATOR} may call this"))));
            continue;
        }
        let (door, security) = (Rc::clone(&door), Rc::clone(&security));
        tokio::task::spawn_local(async move {
            if let Err(status) = perform(&*door, request, &events, &security).await {
                // Sending fails if the client has disconnected.
                let _ = events.send(Err(status)).await;
            }
        });
    }
}

/// Repeats `init` until this node belongs to a cluster. The core refuses it unless all members are empty.
pub(crate) async fn found(door: Rc<dyn Door>, security: Rc<Security>) {
    loop {
        tokio::time::sleep(FOUND_EVERY).await;
        let status = crate::driver::call(&*door, GetStatus, |_| ()).await;
        if !matches!(status, Some(Ok(status)) if status.cluster_id == ClusterId::default()) {
            return;
        }
        let (init, (events, _)) =
            (Init { timeout: INIT_TIMEOUT_MAX, ..Init::default() }, mpsc::channel(1));
        tracing::info!("the cluster is created when all members run with empty directories");
        if let Err(status) = perform(&*door, init.into(), &events, &security).await {
            tracing::error!("cannot create the cluster: {}", status.message());
        }
    }
}

async fn perform(
    door: &dyn Door,
    mut request: OperatorRequest,
    events: &Events,
    security: &Security,
) -> Result<(), Status> {
    let mut password = match &mut request {
        OperatorRequest::Init(init) => prepare_init(init, security)?,
        _ => None, // the other calls need nothing from the shell
    };
    let mut answers = door.ask(request);
    loop {
        let mut event = answers.recv().await.ok_or_else(stopping)?;
        if let OperatorEvent::Init(event) = &mut event {
            complete_init(event, &mut password, security)?;
        }
        let wire = event_to_wire(&event).map_err(|error| Status::internal(error.to_string()))?;
        // Sending fails if the client has disconnected. The call continues, because `init` may still need its
        // password.
        let _ = events.send(Ok(wire)).await;
        if event.is_answer() {
            return Ok(());
        }
    }
}

/// Draws the cluster id and, unless the node is insecure, the superuser's password.
fn prepare_init(init: &mut Init, security: &Security) -> Result<Option<NewPassword>, Status> {
    let mut id = [0; 16];
    (security.entropy)(&mut id);
    init.cluster_id = ClusterId(u128::from_be_bytes(id));
    init.timeout = init.timeout.min(INIT_TIMEOUT_MAX);
    let Some(directory) = &security.directory else { return Ok(None) };
    let password = NewPassword::prepare(directory)
        .map_err(|error| Status::internal(format!("cannot write the password: {error}")))?;
    init.superuser = Some(password.verifier());
    Ok(Some(password))
}

/// Keeps the password as soon as the cluster exists, and adds its file to the answer.
fn complete_init(
    event: &mut CallEvent<InitProgress, Initialised>,
    password: &mut Option<NewPassword>,
    security: &Security,
) -> Result<(), Status> {
    match event {
        CallEvent::Progress(InitProgress::Created) => {
            if let Some(password) = password.take() {
                password.keep().map_err(|error| {
                    Status::internal(format!("cannot rename the password file: {error}"))
                })?;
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

/// Errors of an admin call, on the client's side.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum AdminError {
    /// The node cannot be reached or is shutting down.
    #[error("{0}")]
    Unreachable(String),
    /// The node refused the request.
    #[error("{0}")]
    Refused(String),
}

impl From<Status> for AdminError {
    fn from(status: Status) -> Self {
        match status.code() {
            tonic::Code::Unavailable | tonic::Code::Cancelled | tonic::Code::Unknown => {
                Self::Unreachable(reason_of(&status))
            }

            _ => Self::Refused(status.message().to_owned()),
        }
    }
}

/// Performs a call on the node at `address` and returns its answer. Passes progress reports to `on_progress`.
///
/// # Errors
///
/// [`AdminError::Unreachable`] after `timeout`, or if the connection fails. [`AdminError::Refused`] if the node
/// refuses the call.
pub async fn call<N: Network, C: OperatorCall>(
    network: N,
    address: &str,
    call: C,
    timeout: Duration,
    on_progress: impl FnMut(C::Progress),
) -> Result<C::Answer, AdminError> {
    let channel =
        connect(network, address, timeout.min(CONNECT_TIMEOUT)).await.map_err(|reason| {
            AdminError::Unreachable(format!("{address} does not answer: {reason}"))
        })?;
    let answer = receive(AdminClient::new(channel), call, on_progress);
    match tokio::time::timeout(timeout, answer).await {
        Ok(answer) => answer,
        Err(_) => Err(AdminError::Unreachable(format!("{address} did not answer in time"))),
    }
}

async fn receive<C: OperatorCall>(
    mut client: AdminClient<tonic::transport::Channel>,
    call: C,
    mut on_progress: impl FnMut(C::Progress),
) -> Result<C::Answer, AdminError> {
    let invalid = |reason: String| AdminError::Refused(format!("invalid answer: {reason}"));
    let request = request_to_wire(&call.into()).map_err(|error| invalid(error.to_string()))?;
    let mut events = client.call(request).await?.into_inner();
    loop {
        let Some(event) = events.message().await? else { return Err(stopping().into()) };
        let event = event_from_wire(&event).map_err(|error| invalid(error.to_string()))?;
        match C::unpack(event) {
            Some(CallEvent::Progress(progress)) => on_progress(progress),
            Some(CallEvent::Answer(Ok(answer))) => return Ok(answer),
            Some(CallEvent::Answer(Err(error))) => {
                return Err(AdminError::Refused(error.into_fields().message));
            }
            None => return Err(invalid("it belongs to another call".into())),
        }
    }
}
