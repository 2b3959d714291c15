//! Binder: resolves names and types and converts syntax trees to logical plans.
//!
//! Resolution follows PostgreSQL. The innermost scope is searched first. Literals and parameters without a
//! type get the type that their context requires. Operators and functions are chosen among their overloads.
//! Errors have PostgreSQL's text, SQLSTATE and position.
//!
//! * A bound expression contains no names, and all types are determined.
//! * Columns of an outer query are parameters of the subquery (see [`crate::plan::Subquery`]).

mod aggregate;
mod apply;
mod arguments;
mod assign;
mod assign_part;
mod binder;
mod call;
mod cast_call;
mod coerce;
mod collated;
mod collated_call;
mod collation;
mod comparable;
mod computed_field;
mod conflict;
mod constant;
mod default_call;
mod defined;
pub mod deparse;
mod dml;
mod domain;
mod expr;
mod extension_operator;
mod family;
mod form;
mod form_json;
mod form_table;
mod form_xml;
mod from;
mod grouping;
mod hook;
mod hypothetical;
mod inlining;
mod insert;
mod join_condition;
mod json_cast;
mod literal;
mod local;
mod members;
mod merge;
mod misspelling;
mod names;
mod operator;
mod operator_class;
mod output;
mod parent_row;
mod pattern;
mod polymorphic;
mod predicate;
mod print;
mod query;
mod registry;
mod repeats;
mod reserved;
mod resolution;
mod routine;
mod routine_body;
mod row;
mod row_identity;
mod scope;
mod security;
mod select;
mod sets;
mod special;
mod statement;
mod stored;
mod subscript;
mod system_column;
mod table;
mod table_function;
mod target;
mod transition;
mod traversal;
mod types;
mod updatable;
mod view;
mod window;
mod with;

pub(crate) use binder::SLOT_BASE;
pub use collation::{
    check_collatable, column_collation, key_collation, named_collation, takes_default_collation,
    variable_rules,
};
pub use default_call::{DEFAULT_CALL, bind_column_default, bind_parameter_default};
pub use defined::{bind_function, find_function};
pub use extension_operator::{repeats_function, repeats_operator};
pub use members::MemberUses;
pub use names::{Names, Relation, ViewColumn};
pub use operator_class::named_class;
pub use polymorphic::{check_determined, is_generic};
pub use print::{
    PrintedExpression, printed_body, printed_expression, printed_policy, printed_view,
};
pub use resolution::{Definer, LiteralReader};
pub use routine_body::{BodyReferences, body_references, define_statement};
pub use statement::{
    BoundChange, BoundConflict, BoundConflictUpdate, BoundJoin, BoundModify, BoundRoot,
    BoundStatement, bind,
};
pub use stored::bind_default;
pub use stored::{
    StoredKind, bind_conversion, bind_index, bind_stored, bind_written, define, define_into,
};
pub use types::{
    resolve as resolve_type, resolve_reference, restricted, restricted_row, rules_in, rules_of,
    with_precision,
};
pub use updatable::{check_updatable, updatable_columns, view_as_table};
pub use view::{ViewQuery, named_columns, renames_columns, view_query};
