//! The calls of operators, on the peer port or the API port of a node.

use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::node::admin::{CallEvent, OperatorCall, OperatorRequest};
use shardforge_proto::admin::{event_from_wire, request_to_wire};
use shardforge_proto::v1::admin_client::AdminClient;
use shardforge_proto::v1::admin_event::Event;
use shardforge_proto::v1::admin_request::Call;
use shardforge_proto::v1::{AdminRequest, StatusRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use crate::pool::{Authorization, RESPONSE_BYTES_MAX, channel, connection};
use crate::{ClientConfig, ClientError, Connection, Dialer};

/// The pause between two attempts.
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Sends the calls of the commands `init`, `status`, `node`, `cluster` and `shard`.
///
/// On the peer port it needs no login and no healthy node, so it also works before a cluster exists, and without a majority. With TLS, its
/// dialer must present the certificate of the role `postgres`.
pub struct Operator {
    dialer: Dialer,
    addresses: Vec<String>,
    /// Set if the addresses are API ports.
    login: Option<Authorization>,
}

impl Operator {
    /// Creates a client for the peer addresses of some nodes, as `host:port`.
    pub fn new(dialer: Dialer, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { dialer, addresses: addresses.into_iter().map(Into::into).collect(), login: None }
    }

    /// Creates a client for the API addresses of `config`. It logs in, so it needs a majority. It gets no progress
    /// reports, and cannot create a cluster or reserve a number.
    pub fn with_login(config: &ClientConfig) -> Self {
        let login = Some(Authorization::of(config));
        Self { dialer: config.dialer.clone(), addresses: config.addresses.clone(), login }
    }

    /// Performs a call at the first address. Passes its progress reports to `on_progress`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Sql`] if the node refuses it, and [`ClientError::Unavailable`] if it has not reached the node.
    /// [`ClientError::OutcomeUnknown`] after `limit`, or if the connection breaks.
    pub async fn call<C: OperatorCall>(
        &self,
        call: C,
        limit: Duration,
        on_progress: impl FnMut(C::Progress),
    ) -> Result<C::Answer, ClientError> {
        self.call_at(0, call, limit, on_progress).await
    }

    /// As [`Self::call`], but tries the addresses in turn for the time `total` while no answer arrives. So the call must
    /// be harmless if it is performed twice. `attempt` gets the time that is left and the last error, and returns the call
    /// with its limit.
    ///
    /// # Errors
    ///
    /// The first refusal, or else the last error.
    pub async fn call_with_retry<C: OperatorCall>(
        &self,
        total: Duration,
        mut attempt: impl FnMut(Duration, Option<&ClientError>) -> (C, Duration),
        mut on_progress: impl FnMut(C::Progress),
    ) -> Result<C::Answer, ClientError> {
        let began = Instant::now();
        let mut failures = 0;
        let mut last = None;
        loop {
            let (call, limit) = attempt(total.saturating_sub(began.elapsed()), last.as_ref());
            match self.call_at(failures, call, limit, &mut on_progress).await {
                Err(error @ (ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)))
                    if began.elapsed() + RETRY_EVERY < total =>
                {
                    (failures, last) = (failures + 1, Some(error));
                }
                other => return other,
            }
            sleep(RETRY_EVERY).await;
        }
    }

    async fn call_at<C: OperatorCall>(
        &self,
        turn: usize,
        call: C,
        limit: Duration,
        on_progress: impl FnMut(C::Progress),
    ) -> Result<C::Answer, ClientError> {
        let address = self.addresses.get(turn % self.addresses.len().max(1));
        let address = address.map_or("", String::as_str);
        let channel = channel(address, &self.dialer)
            .ok_or_else(|| ClientError::Unavailable(format!("{address} is not host:port")))?;
        let answer = async {
            match self.login.clone() {
                Some(login) => relay::<C>(connection(channel, login), call.into()).await,
                None => receive::<C>(channel, call.into(), on_progress).await,
            }
        };
        match timeout(limit, answer).await {
            Ok(Err(ClientError::Unavailable(reason))) => {
                Err(ClientError::Unavailable(format!("{address} does not answer: {reason}")))
            }
            Ok(answer) => answer,
            Err(_) => Err(ClientError::OutcomeUnknown(format!("{address} did not answer in time"))),
        }
    }
}

async fn receive<C: OperatorCall>(
    channel: Channel,
    request: OperatorRequest,
    mut on_progress: impl FnMut(C::Progress),
) -> Result<C::Answer, ClientError> {
    let call = Some(request_to_wire(&request).map_err(refused)?);
    let mut client = AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut events = client.call(AdminRequest { call }).await?.into_inner();
    loop {
        let message = events.message().await?.ok_or_else(|| unknown("the node has stopped"))?;
        // A newer program may have further progress reports.
        let Some(event) = message.event else { continue };
        match unpacked::<C>(&request, event)? {
            CallEvent::Progress(progress) => on_progress(progress),
            CallEvent::Answer(answer) => return answer.map_err(refused),
        }
    }
}

/// Performs a call with the method of `DatabaseService` that has its messages.
async fn relay<C: OperatorCall>(
    mut api: Connection,
    request: OperatorRequest,
) -> Result<C::Answer, ClientError> {
    let event = match request_to_wire(&request).map_err(refused)? {
        Call::Status(status_request) => {
            let answer =
                api.get_cluster_status(StatusRequest { cluster: Some(status_request) }).await?;
            Event::Status(answer.into_inner().cluster.unwrap_or_default())
        }
        Call::Leave(leave_request) => {
            Event::Leave(api.leave_cluster(leave_request).await?.into_inner())
        }
        Call::Command(command_request) => {
            Event::Command(api.execute_admin_command(command_request).await?.into_inner())
        }
        Call::Init(_) | Call::ReserveNumber(_) | Call::RestoreSuperuser(_) => {
            let message = "this call needs the peer port";
            return Err(refused(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)));
        }
    };
    match unpacked::<C>(&request, event)? {
        CallEvent::Answer(answer) => answer.map_err(refused),
        CallEvent::Progress(_) => Err(unknown("the answer is missing")),
    }
}

fn unpacked<C: OperatorCall>(
    request: &OperatorRequest,
    event: Event,
) -> Result<CallEvent<C::Progress, C::Answer>, ClientError> {
    let event = event_from_wire(request, event)
        .map_err(|error| unknown(&format!("invalid answer: {}", error.message)))?;
    C::unpack(event).ok_or_else(|| unknown("the answer belongs to another call"))
}

fn refused(error: SqlError) -> ClientError {
    ClientError::Sql(Box::new(error.into()))
}

fn unknown(reason: &str) -> ClientError {
    ClientError::OutcomeUnknown(reason.to_owned())
}
