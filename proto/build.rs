//! Compiles the protocol buffers with protox, so that no `protoc` is needed.

use std::error::Error;
use std::path::PathBuf;

use prost::Message;

const PUBLIC: &str = "shardforge/v1/database.proto";
const BULK: &str = "shardforge/v1/bulk.proto";
const FILES: [&str; 4] = [BULK, "shardforge/v1/peer.proto", "shardforge/v1/admin.proto", PUBLIC];

/// The messages that HTTP also reads as JSON and MessagePack.
const REQUESTS: &str = "QueryRequest QueryOptions Statement BatchRequest TransactionRequest PrepareRequest StreamQueryRequest";
/// The messages that it also writes so.
const RESPONSES: &str = "ResultSet Column Row Error Progress BatchResponse TransactionResponse CommitResponse LoginResponse \
    StreamQueryResponse TopologyResponse Node ShardMapResponse Shard ClusterStatusResponse NodeStatus ShardStatus ReplicaStatus \
    MoveTarget Alarm ConfiguredKey SchemaResponse Table TableColumn TableSource";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);

    // Store the descriptors of the public API, and a second set with the bulk protocol and without comments.
    std::fs::write(
        out.join("database.bin"),
        protox::compile([PUBLIC], ["proto"])?.encode_to_vec(),
    )?;
    let mut shapes = protox::compile([PUBLIC, BULK], ["proto"])?;
    shapes.file.iter_mut().for_each(|file| file.source_code_info = None);
    std::fs::write(out.join("shapes.bin"), shapes.encode_to_vec())?;
    let mut config = tonic_prost_build::Config::new();
    // `Bytes` shares the received buffer, so messages are not copied.
    config.bytes(["."]).btree_map(["."]).enable_type_names();

    // Derive serde's traits for the messages that the HTTP API uses.
    for (names, attribute) in [
        (REQUESTS, "#[derive(serde::Deserialize)] #[serde(default, deny_unknown_fields)]"),
        (RESPONSES, "#[derive(serde::Serialize)]"),
        ("ParameterSet", "#[derive(serde::Deserialize)]"),
        ("ParameterSet Row", "#[serde(transparent)]"),
    ] {
        for name in names.split(' ') {
            config.message_attribute(format!(".shardforge.v1.{name}"), attribute);
        }
    }
    config.enum_attribute(
        "StreamQueryResponse.result",
        "#[derive(serde::Serialize)] #[serde(rename_all = \"snake_case\")]",
    );
    config.field_attribute("StreamQueryResponse.result", "#[serde(flatten)]");
    for field in ["detail", "hint", "position", "table", "column", "constraint"] {
        config.field_attribute(
            format!("Error.{field}"),
            "#[serde(skip_serializing_if = \"Option::is_none\")]",
        );
    }

    // Generate the messages and the services.
    tonic_prost_build::configure()
        .compile_fds_with_config(protox::compile(FILES, ["proto"])?, config)?;
    Ok(())
}
