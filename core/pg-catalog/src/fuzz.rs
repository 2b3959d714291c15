//! Body of the fuzz target `sql_text`, which parses, binds and plans any text over a small schema.
//!
//! For any text it checks that:
//!
//! * no function panics;
//! * no error is an internal one, and its position is in the text;
//! * each statement of a script can be parsed on its own;
//! * the plan of the text without literals has the same columns as that of the text itself.

use std::rc::Rc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_parser::ast::Statement;
use shardforge_parser::{NormalizedText, Parsed, TextLiteralKind};
use shardforge_planner::bind::{Names, Relation, ViewColumn};
use shardforge_planner::catalog::descriptor::{
    ColumnDescriptor, IndexColumn, IndexDescriptor, TableDescriptor,
};
use shardforge_planner::optimize::{explain, plan};
use shardforge_planner::plan::Plan;
use shardforge_value::types::DataType;

/// Checks one text. Ignores bytes that are not UTF-8, because a session refuses them earlier.
///
/// # Panics
///
/// If one of the module's checks fails.
pub fn sql_text(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let schema = Schema::new();
    match shardforge_parser::parse(text) {
        Err(error) => check_error(&error, text),
        Ok(script) => {
            for parsed in &script {
                one_statement(text, parsed, &schema);
            }
            if let [parsed] = script.as_slice() {
                without_literals(text, &parsed.statement, &schema);
            }
        }
    }
}

/// Checks that an error is not an internal one, and that its position is in the text or directly after it.
fn check_error(error: &SqlError, text: &str) {
    assert_ne!(error.state, sqlstate::INTERNAL_ERROR, "{error} for {text:?}");
    if let Some(position) = error.position {
        let chars = text.chars().count();
        let inside = (1..=chars + 1).contains(&(position as usize));
        assert!(inside, "{error} at {position} of {chars} characters: {text:?}");
    }
}

fn one_statement(text: &str, parsed: &Parsed, schema: &Schema) {
    let piece = text.get(parsed.range.clone());
    assert!(piece.is_some_and(|piece| !piece.is_empty()), "no text at {:?}", parsed.range);
    let alone = piece.map(shardforge_parser::parse_one);
    assert!(matches!(alone, Some(Ok(Some(_)))), "{piece:?} does not stand alone: {alone:?}");
    match plan(&parsed.statement, &[], schema) {
        Err(error) => check_error(&error, text),
        Ok(plan) => {
            let lines = explain(&plan, true).text();
            assert!(!lines.is_empty(), "nothing to explain in {text:?}");
        }
    }
}

/// Checks that the plan of the text without literals has the same columns. The plan cache uses this plan.
fn without_literals(text: &str, statement: &Statement, schema: &Schema) {
    let mut normal = NormalizedText::default();
    if !shardforge_parser::normalize(text, &mut normal) {
        return;
    }
    let Ok(direct) = plan(statement, &[], schema) else { return };
    let Ok(Some(parsed)) = shardforge_parser::parse_one(normal.statement()) else { return };
    let hints: Vec<_> = normal.literals().iter().map(|literal| hint(literal.kind)).collect();
    let Ok(cached) = plan(&parsed.statement, &hints, schema) else { return };
    if cached.parameters.len() != hints.len() {
        return;
    }
    let columns = |plan: &Plan| {
        plan.fields.iter().map(|f| (f.name.clone(), f.ty.clone())).collect::<Vec<_>>()
    };
    assert_eq!(columns(&direct), columns(&cached), "{text:?} as {:?}", normal.statement());
}

fn hint(kind: TextLiteralKind) -> Option<DataType> {
    match kind {
        TextLiteralKind::Int4 => Some(DataType::Int4),
        TextLiteralKind::Int8 => Some(DataType::Int8),
        TextLiteralKind::Numeric => Some(DataType::NUMERIC),
        TextLiteralKind::String => None,
    }
}

/// Three tables: one with many types, one with a key of two columns, and one without a key.
struct Schema {
    tables: [Rc<TableDescriptor>; 3],
}

impl Schema {
    fn new() -> Self {
        let many = [
            ("a", DataType::Int4),
            ("b", DataType::Int8),
            ("n", DataType::NUMERIC),
            ("f", DataType::Float8),
            ("s", DataType::Text),
            ("v", DataType::Varchar(Some(8))),
            ("t", DataType::Bool),
            ("d", DataType::Date),
            ("ts", DataType::Timestamp),
            ("x", DataType::Bytea),
            ("u", DataType::Uuid),
            ("l", DataType::array_of(DataType::Int4)),
        ];
        let pair = [("a", DataType::Int4), ("b", DataType::Int4), ("c", DataType::Text)];
        let tables = [
            table(16_384, "t", &many, &[&[0], &[4, 1]]),
            table(16_400, "p", &pair, &[&[0, 1]]),
            table(16_410, "h", &pair, &[]),
        ];
        Self { tables }
    }
}

/// Creates a table. The first key is the primary key, and the others are ordinary indexes.
fn table(
    oid: u32,
    name: &str,
    columns: &[(&str, DataType)],
    keys: &[&[u16]],
) -> Rc<TableDescriptor> {
    let column = |(at, (name, ty)): (usize, &(&str, DataType))| ColumnDescriptor {
        nullable: at != 0,
        default: (at == 1).then(|| "1 + 1".into()),
        ..ColumnDescriptor::new(at as u16, name, ty.clone())
    };
    let key = |(at, columns): (usize, &&[u16])| IndexDescriptor {
        options: Default::default(),
        id: IndexId(at as u32),
        oid: oid + 1 + at as u32,
        name: format!("{name}_{at}"),
        unique: at == 0,
        primary: at == 0,
        constraint: at == 0,
        columns: columns
            .iter()
            .map(|column| IndexColumn { column: *column, descending: false, nulls_first: false })
            .collect(),
    };
    Rc::new(TableDescriptor {
        columns: columns.iter().enumerate().map(column).collect(),
        indexes: keys.iter().enumerate().map(key).collect(),
        hidden_rowid: keys.is_empty(),
        shard_key: keys.first().map(|key| key.to_vec()).unwrap_or_default(),
        next_index: keys.len().max(1) as u32,
        ..TableDescriptor::new(oid, 5, "public", name, 10)
    })
}

impl Names for Schema {
    fn relation(&self, schema: Option<&str>, name: &str) -> Option<Relation> {
        if let Some(view) = crate::view(schema.unwrap_or("pg_catalog"), name) {
            let columns = view.columns.iter().map(|(name, ty)| ViewColumn {
                name: (*name).to_owned(),
                ty: ty.clone(),
                domain: None,
            });
            return Some(Relation::View {
                schema: view.schema.to_owned(),
                name: view.name.to_owned(),
                oid: view.oid,
                columns: columns.collect(),
            });
        }
        if schema.is_some_and(|schema| schema != "public") {
            return None;
        }
        let found = self.tables.iter().find(|table| table.name == name);
        found.map(|table| Relation::Table(Rc::clone(table)))
    }

    fn has_schema(&self, schema: &str) -> bool {
        matches!(schema, "public" | "pg_catalog")
    }

    fn database(&self) -> &str {
        "postgres"
    }
}
