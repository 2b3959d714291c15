//! `DatabaseService`, with reflection and health.

use std::time::Duration;

use axum::Router;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use shardforge_core::api::message::{ApiCall, ApiEvent, Clearance, Ending};
use shardforge_core::auth::token::Credential;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::node::admin::{GetLayout, GetPulse, ReserveNumber};
use shardforge_core::shard::topology::NodeState;
use shardforge_proto::api::error::{invalid, status};
use shardforge_proto::api::request::{self, Checked};
use shardforge_proto::api::result::ValueStyle::Typed;
use shardforge_proto::api::result::{result_sets, stream_item};
use shardforge_proto::api::{cluster, openapi, schema};
use shardforge_proto::v1;
use shardforge_proto::v1::admin_command_request::Command;
use shardforge_proto::v1::admin_event::Event;
use shardforge_proto::v1::admin_request::Call;
use shardforge_proto::v1::database_service_server::{
    DatabaseService, DatabaseServiceServer, SERVICE_NAME,
};
use tokio::time::{Instant, sleep};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;

use super::gateway::{Caller, Gateway, unanswered};
use super::guard::FREE_BYTES;
use crate::metrics;

/// The shortest interval of a stream of metrics, and that at which a joining node is watched.
const POLL_EVERY: Duration = Duration::from_millis(100);

type Reply<T> = Result<Response<T>, Status>;
type Items<T> = BoxStream<'static, Result<T, Status>>;

pub(super) fn router(gateway: &Gateway) -> Router {
    // `guard` decompresses the requests. The service only announces gzip, and accepts its header.
    let mut database = DatabaseServiceServer::new(Database)
        .accept_compressed(Gzip)
        .max_decoding_message_size(gateway.admission.message_bytes_max);
    if gateway.settings.compression.is_some() {
        database = database.send_compressed(Gzip);
    }
    let (reporter, health) = tonic_health::server::health_reporter();
    let mut serving = gateway.serving.clone();
    serving.mark_changed();
    tokio::spawn(async move {
        while serving.changed().await.is_ok() {
            let state =
                if *serving.borrow() { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in ["", SERVICE_NAME] {
                reporter.set_service_status(service, state).await;
            }
        }
    });
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(openapi::DESCRIPTORS);
        builder.register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let mut routes = Routes::new(database).add_service(health);
    // Python has only the older version.
    if let (Ok(new), Ok(old)) = (reflection().build_v1(), reflection().build_v1alpha()) {
        routes = routes
            .add_service(new.max_decoding_message_size(FREE_BYTES))
            .add_service(old.max_decoding_message_size(FREE_BYTES));
    }
    routes.prepare().into_axum_router()
}

/// Passes a request with its caller to a handler.
async fn answer<Q, A, F: Future<Output = Result<A, SqlError>>>(
    request: Request<Q>,
    handler: impl FnOnce(Caller, Q) -> F,
) -> Reply<A> {
    let (_, mut extensions, message) = request.into_parts();
    let caller =
        extensions.remove().ok_or_else(|| Status::internal("the request has no caller"))?;
    handler(caller, message).await.map(Response::new).map_err(status)
}

/// Returns the messages of a statement. An error is a message and also the status.
fn rows<T: From<v1::StreamQueryResponse> + Send + 'static>(
    caller: &Caller,
    checked: Checked,
) -> Result<Items<T>, SqlError> {
    let items = caller.start(checked)?.flat_map(|event| {
        let failure = if let ApiEvent::Answer(Err(error)) = &event {
            Some(Err(status(error.clone())))
        } else {
            None
        };
        stream::iter([Ok(stream_item(event, Typed).into())].into_iter().chain(failure))
    });
    Ok(items.boxed())
}

async fn results(caller: &Caller, checked: Checked) -> Result<Vec<v1::ResultSet>, SqlError> {
    Ok(result_sets(caller.call(checked).await?.results, Typed))
}

async fn join(
    caller: Caller,
    request: v1::JoinClusterRequest,
) -> Result<Items<v1::JoinClusterResponse>, SqlError> {
    caller.ask(ApiCall::Authorize(Clearance::Superuser, "JoinCluster")).await?;
    let node_id =
        if request.node_id == 0 { caller.operate(ReserveNumber).await? } else { request.node_id };
    let until = Instant::now() + Duration::from_secs(request.wait_seconds.into());

    // Poll the topology, and send each new state of the node until it is active.
    // Without `wait_seconds`, send only the first state.
    let states = stream::try_unfold((caller, String::new()), move |(caller, last)| async move {
        while last.is_empty()
            || (request.wait_seconds != 0 && last != NodeState::Active.to_string())
        {
            let topology = caller.operate(GetLayout).await?.topology;
            let state = topology.members().filter(|(id, _)| id.machine_number() == node_id).last();
            let state =
                state.map_or_else(|| "expected".to_owned(), |(_, record)| record.state.to_string());
            if state != last {
                let peers = topology
                    .in_state(NodeState::Active)
                    .map(|id| topology.nodes[&id].member.peer_addr.clone());
                let peer_addresses: Vec<_> = peers.filter(|address| !address.is_empty()).collect();
                if peer_addresses.is_empty() {
                    return Err(SqlError::new(
                        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "this node runs without --peer-addr",
                    ));
                }
                return Ok(Some((
                    v1::JoinClusterResponse { node_id, peer_addresses, state: state.clone() },
                    (caller, state),
                )));
            } else if until <= Instant::now() {
                return Err(SqlError::new(
                    sqlstate::QUERY_CANCELED,
                    format!("node {node_id} is still {state} at the timeout"),
                ));
            }
            sleep(POLL_EVERY).await;
        }
        Ok(None)
    });
    Ok(states.map_err(status).boxed())
}

async fn heartbeat(
    caller: Caller,
    _: v1::HeartbeatRequest,
) -> Result<v1::HeartbeatResponse, SqlError> {
    let ready = *caller.gateway.serving.borrow();
    // A login keeps an idle connection of a pool open.
    if ready
        && caller.link.is_stranger()
        && (caller.credential != Credential::None || caller.origin.identity.is_some())
    {
        caller.ask(ApiCall::Authorize(Clearance::Any, "")).await?;
    }
    let pulse = caller.operate(GetPulse).await?;
    Ok(v1::HeartbeatResponse {
        node_id: pulse.node.machine_number(),
        incarnation: pulse.incarnation.0,
        ready,
        topology_version: pulse.revision,
    })
}

async fn samples(
    caller: Caller,
    request: v1::MetricsRequest,
) -> Result<Items<v1::MetricsResponse>, SqlError> {
    let interval = Duration::from_millis(request.interval_ms.into());
    if !interval.is_zero() && interval < POLL_EVERY {
        return Err(invalid("interval_ms must be 0, or at least 100"));
    }
    let all = stream::try_unfold(
        (caller, request.prefix, Duration::ZERO),
        move |(caller, prefix, pause)| async move {
            sleep(pause).await;
            // The role may lose its privilege during the stream.
            caller.ask(ApiCall::Authorize(Clearance::Monitor, "GetMetrics")).await?;
            Ok(Some((
                cluster::metrics(&metrics::text(&caller.gateway.registry), &prefix),
                (caller, prefix, interval),
            )))
        },
    );
    Ok(all.take(if interval.is_zero() { 1 } else { usize::MAX }).map_err(status).boxed())
}

async fn command(
    caller: Caller,
    request: v1::AdminCommandRequest,
) -> Result<v1::AdminCommandResponse, SqlError> {
    let mut response = v1::AdminCommandResponse::default();
    match request.command {
        Some(Command::Login(_)) => response.login = Some(caller.log_in().await?),
        Some(Command::CancelQuery(cancel)) => {
            _ = caller.ask(ApiCall::Cancel(cancel.query_id)).await?
        }
        command => {
            let answer = caller.relay(Call::Command(v1::AdminCommandRequest { command })).await?;
            let Event::Command(answer) = answer else { return Err(unanswered()) };
            response = answer;
        }
    }
    Ok(response)
}

struct Database;

#[tonic::async_trait]
impl DatabaseService for Database {
    type JoinClusterStream = Items<v1::JoinClusterResponse>;
    type ExecuteQueryStream = Items<v1::QueryResponse>;
    type StreamQueryStream = Items<v1::StreamQueryResponse>;
    type GetMetricsStream = Items<v1::MetricsResponse>;

    async fn join_cluster(
        &self,
        request: Request<v1::JoinClusterRequest>,
    ) -> Reply<Self::JoinClusterStream> {
        answer(request, join).await
    }

    async fn leave_cluster(
        &self,
        request: Request<v1::LeaveClusterRequest>,
    ) -> Reply<v1::LeaveClusterResponse> {
        answer(request, |caller, message| async move {
            let answer = caller.relay(Call::Leave(message)).await?;
            if let Event::Leave(left) = answer { Ok(left) } else { Err(unanswered()) }
        })
        .await
    }

    async fn heartbeat(
        &self,
        request: Request<v1::HeartbeatRequest>,
    ) -> Reply<v1::HeartbeatResponse> {
        answer(request, heartbeat).await
    }

    async fn get_cluster_topology(
        &self,
        request: Request<v1::TopologyRequest>,
    ) -> Reply<v1::TopologyResponse> {
        answer(request, |caller, _| async move {
            Ok(cluster::topology(&*caller.operate(GetLayout).await?))
        })
        .await
    }

    async fn execute_query(
        &self,
        request: Request<v1::QueryRequest>,
    ) -> Reply<Self::ExecuteQueryStream> {
        answer(request, |caller, message| async move { rows(&caller, request::query(message)) })
            .await
    }

    async fn execute_batch(&self, request: Request<v1::BatchRequest>) -> Reply<v1::BatchResponse> {
        answer(request, |caller, message| async move {
            Ok(v1::BatchResponse { results: results(&caller, request::batch(message)).await? })
        })
        .await
    }

    async fn stream_query(
        &self,
        request: Request<v1::StreamQueryRequest>,
    ) -> Reply<Self::StreamQueryStream> {
        answer(request, |caller, message| async move { rows(&caller, request::page(message)) })
            .await
    }

    async fn begin_transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Reply<v1::TransactionResponse> {
        answer(request, |caller, message| async move { caller.begin(message, Typed).await }).await
    }

    async fn execute_transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Reply<v1::TransactionResponse> {
        answer(request, |caller, message| async move {
            let call = (
                ApiCall::Run(request::statements(message.statements)?),
                request::new_transaction(message.options)?,
            );
            Ok(v1::TransactionResponse {
                transaction_id: String::new(),
                results: results(&caller, Ok(call)).await?,
            })
        })
        .await
    }

    async fn prepare_transaction(
        &self,
        request: Request<v1::PrepareRequest>,
    ) -> Reply<v1::PrepareResponse> {
        answer(request, |caller, message| async move {
            caller
                .call(request::end(message.transaction_id, Ending::Prepare(message.prepared_name)))
                .await?;
            Ok(v1::PrepareResponse {})
        })
        .await
    }

    async fn commit_transaction(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Reply<v1::CommitResponse> {
        answer(request, |caller, message| async move {
            caller.call(request::finish(message, true)).await.map(|_| v1::CommitResponse {})
        })
        .await
    }

    async fn rollback_transaction(
        &self,
        request: Request<v1::RollbackRequest>,
    ) -> Reply<v1::RollbackResponse> {
        answer(request, |caller, message| async move {
            let v1::RollbackRequest { transaction_id, prepared_name, database } = message;
            let named = v1::CommitRequest { transaction_id, prepared_name, database };
            caller.call(request::finish(named, false)).await.map(|_| v1::RollbackResponse {})
        })
        .await
    }

    async fn get_cluster_status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Reply<v1::StatusResponse> {
        answer(request, |caller, message| async move {
            let answer = caller.relay(Call::Status(message.cluster.unwrap_or_default())).await?;
            let Event::Status(cluster) = answer else { return Err(unanswered()) };
            Ok(v1::StatusResponse { cluster: Some(cluster) })
        })
        .await
    }

    async fn get_metrics(
        &self,
        request: Request<v1::MetricsRequest>,
    ) -> Reply<Self::GetMetricsStream> {
        answer(request, samples).await
    }

    async fn execute_admin_command(
        &self,
        request: Request<v1::AdminCommandRequest>,
    ) -> Reply<v1::AdminCommandResponse> {
        answer(request, command).await
    }

    async fn get_schema(&self, request: Request<v1::SchemaRequest>) -> Reply<v1::SchemaResponse> {
        answer(request, |caller, message| async move {
            Ok(schema::response(&caller.call(schema::call(message)).await?))
        })
        .await
    }

    async fn update_schema(
        &self,
        request: Request<v1::UpdateSchemaRequest>,
    ) -> Reply<v1::UpdateSchemaResponse> {
        answer(request, |caller, message| async move {
            Ok(v1::UpdateSchemaResponse {
                results: results(&caller, request::migration(message)).await?,
            })
        })
        .await
    }

    async fn get_shard_map(
        &self,
        request: Request<v1::ShardMapRequest>,
    ) -> Reply<v1::ShardMapResponse> {
        answer(request, |caller, _| async move {
            Ok(cluster::shard_map(&*caller.operate(GetLayout).await?))
        })
        .await
    }
}
