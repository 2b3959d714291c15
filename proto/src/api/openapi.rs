//! The OpenAPI 3.1 document of the HTTP API. Its schemas and their descriptions come from `database.proto`.

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use serde_json::{Value, json};

use super::encoding::Encoding;
use crate::bulk::ARROW_STREAM;

/// The encoded `FileDescriptorSet` of `database.proto`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/database.bin"));

/// Method, path, request, response and summary.
#[rustfmt::skip]
const OPERATIONS: [[&str; 5]; 14] = [
    ["post", "login", "", "LoginResponse", "Returns a bearer token"],
    ["post", "query", "QueryRequest", "ResultSet", "Runs a statement"],
    ["post", "stream", "StreamQueryRequest", STREAMED, "Reads a result as a stream, or in pages"],
    ["post", "batch", "BatchRequest", "BatchResponse", "Runs statements in one transaction"],
    ["post", "load", "", "ResultSet", "Loads an Arrow stream or CSV into a table, completely or not at all"],
    ["post", "transactions", "TransactionRequest", "TransactionResponse", "Begins a transaction"],
    ["post", "transactions/{id}/commit", "", "CommitResponse", "Commits a transaction"],
    ["post", "transactions/{id}/rollback", "", "CommitResponse", "Rolls a transaction back"],
    ["post", "transactions/{id}/prepare", "PrepareRequest", "CommitResponse", "Prepares a transaction"],
    ["delete", "queries/{id}", "", "CommitResponse", "Cancels a query"],
    ["get", "status", "", "ClusterStatusResponse", "Returns the state of the cluster"],
    ["get", "topology", "", "TopologyResponse", "Returns the nodes"],
    ["get", "shards", "", "ShardMapResponse", "Returns the shards"],
    ["get", "schema", "", "SchemaResponse", "Returns tables and views"],
];
const STREAMED: &str = "StreamQueryResponse";

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{}", name.trim_start_matches(".shardforge.v1.")) })
}

fn field_schema(field: &FieldDescriptorProto) -> Value {
    let mut schema = match field.r#type() {
        Type::Message if field.type_name().ends_with("Entry") => {
            return json!({ "type": "object", "additionalProperties": { "type": "string" } });
        }
        Type::Message => reference(field.type_name()),
        Type::Bool => json!({ "type": "boolean" }),
        Type::Uint32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
        Type::Uint64 => json!({ "type": "integer", "minimum": 0 }),
        _ => json!({ "type": "string" }), // the messages of HTTP have no other types
    };
    if field.proto3_optional() {
        schema["type"] = json!([schema["type"], "null"]);
    }
    if field.label() == Label::Repeated {
        json!({ "type": "array", "items": schema })
    } else {
        schema
    }
}

/// Adds the comment of the declaration at a path of `descriptor.proto`.
fn described(mut schema: Value, file: &FileDescriptorProto, path: &[i32]) -> Value {
    let mut places = file.source_code_info.iter().flat_map(|info| &info.location);
    if let Some(comment) =
        places.find(|place| place.path == path).and_then(|place| place.leading_comments.as_ref())
    {
        schema["description"] = comment.trim().into();
    }
    schema
}

/// Returns the schemas of all messages that the operations use.
fn schemas(file: &FileDescriptorProto) -> Value {
    let mut wanted: Vec<&str> =
        OPERATIONS.iter().flat_map(|operation| [operation[2], operation[3], "Error"]).collect();
    let mut all = json!({});
    while let Some(name) = wanted.pop() {
        let found = (0..).zip(&file.message_type).find(|(_, message)| message.name() == name);
        let Some((at, message)) = found.filter(|_| all.get(name).is_none()) else { continue };
        wanted
            .extend(message.field.iter().filter_map(|field| field.type_name().rsplit('.').next()));
        let fields = (0..).zip(&message.field).map(|(number, field)| {
            (field.name(), described(field_schema(field), file, &[4, at, 2, number]))
        });
        let schema = match name {
            "Value" | "Parameter" => json!({ "type": ["null", "boolean", "number", "string"] }),
            "Row" | "ParameterSet" => field_schema(&message.field[0]),
            _ => {
                json!({ "type": "object", "additionalProperties": false, "properties": Value::from_iter(fields) })
            }
        };
        all[name] = described(schema, file, &[4, at]);
    }
    all
}

fn content(name: &str) -> Value {
    Value::from_iter(Encoding::ALL.map(|encoding| {
        (encoding.media_type(name == STREAMED), json!({ "schema": reference(name) }))
    }))
}

/// Returns the document as JSON.
pub fn document() -> String {
    let file =
        FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default().file.pop().unwrap_or_default();
    let parameter = |place: &str, name: &str| json!({ "in": place, "name": name, "required": place == "path", "schema": { "type": "string" } });
    let mut paths = json!({});

    // Describe each operation with its request and its responses.
    for [method, path, request, response, summary] in OPERATIONS {
        let mut operation = json!({ "summary": summary, "operationId": path.replace("/{id}", "").replace('/', "_") });
        operation["responses"]["200"] =
            json!({ "description": "Success", "content": content(response) });
        operation["responses"]["default"] =
            json!({ "description": "Failure", "content": content("Error") });
        if !request.is_empty() {
            operation["requestBody"]["content"] = content(request);
        }
        // Add the parameters and the media types that only some paths have.
        match path {
            "query" => {
                operation["responses"]["200"]["content"][Encoding::Json.media_type(true)]["schema"] =
                    reference(STREAMED);
                operation["responses"]["200"]["content"][ARROW_STREAM] = json!({});
            }
            "load" => {
                let names = ["table", "columns", "database", "transaction_id", "query_id"];
                operation["parameters"] = json!(names.map(|name| parameter("query", name)));
                operation["parameters"][0]["required"] = true.into();
                operation["requestBody"] =
                    json!({ "required": true, "content": { ARROW_STREAM: {}, "text/csv": {} } });
            }
            "schema" => {
                operation["parameters"] =
                    json!(["database", "schema", "table"].map(|name| parameter("query", name)))
            }
            _ if path.contains("{id}") => {
                operation["parameters"] = json!([parameter("path", "id")])
            }
            _ => {}
        }
        paths[format!("/v1/{path}")][method] = operation;
    }
    let logins = Value::from_iter(
        ["basic", "bearer"].map(|name| (name, json!({ "type": "http", "scheme": name }))),
    );
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "ShardForge", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "basic": [] }, { "bearer": [] }],
        "paths": paths,
        "components": { "schemas": schemas(&file), "securitySchemes": logins },
    });
    document.to_string()
}
