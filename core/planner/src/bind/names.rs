//! Interface through which the binder reads the catalog.

use std::rc::Rc;

use crate::catalog::authorize::Requirement;
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::lookup::CatalogScope;
use crate::catalog::objects::TypeRules;
use crate::catalog::objects::ViewDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use crate::plan::RowCheck;
use shardforge_base::error::SqlError;
use shardforge_parser::NamePrecedence;
use shardforge_parser::ast::Name;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::types::DataType;

/// A column of a system view.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ViewColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// The OID of its domain.
    pub domain: Option<u32>,
}

/// The relation that a name refers to.
#[derive(Clone, Debug)]
pub enum Relation {
    /// A stored table.
    Table(Rc<TableDescriptor>),
    /// A system view.
    View {
        /// Its schema.
        schema: String,
        /// Its name.
        name: String,
        /// Its number, or 0 if it has none.
        oid: u32,
        /// Its columns.
        columns: Vec<ViewColumn>,
    },
    /// A view that a user has defined.
    UserView(Rc<ViewDescriptor>),
    /// A sequence, with its OID.
    Sequence(u32),
    /// A relation without rows, such as an index or a sequence. Contains its kind for the message `"t_pkey"
    /// is an index`, and its number.
    Other(&'static str, u32),
}

/// The catalog for one database, at one version and with one search path.
pub trait Names {
    /// Returns a relation by its name. Searches `schema`, or without it the schemas of the search path in
    /// order.
    fn relation(&self, schema: Option<&str>, name: &str) -> Option<Relation>;
    /// Returns a relation by its number.
    fn relation_by_oid(&self, _oid: u32) -> Option<Relation> {
        None
    }

    /// Returns a user-defined type by its name. Searches as [`Names::relation`].
    fn user_type(&self, _schema: Option<&str>, _name: &str) -> Option<DataType> {
        None
    }

    /// Returns the time zone for the literals of dates and times, if they must be read now and not when the statement runs.
    fn literal_zone(&self) -> Option<&shardforge_value::types::datetime::Zone> {
        None
    }

    /// Returns the styles in which the session reads literals, if there is a session.
    fn style(&self) -> Option<TextStyle> {
        None
    }

    /// Whether the schema exists.
    fn has_schema(&self, schema: &str) -> bool;
    /// Returns the name of the database.
    fn database(&self) -> &str;
    /// Returns the catalog for routines, domains and row types.
    fn scope(&self) -> Option<CatalogScope<'_>> {
        None
    }

    /// Returns the resolutions of the routine's body that contains the statement, if it has any.
    fn resolutions(&self) -> Option<&crate::catalog::stored::Resolutions> {
        None
    }
    /// Returns the collation of the arguments of the routine that contains the statement, unless it is the default.
    fn parameter_collation(&self) -> Option<u32> {
        None
    }

    /// Records that the statement calls a routine.
    fn note_routine(&self, _routine: &RoutineDescriptor) {}

    /// Records that the statement calls the built-in function with a name.
    fn note_function(&self, _name: &str) {}

    /// Reports the name that CALL passes for its next output parameter.
    fn note_output(&self, _argument: &[shardforge_parser::ast::Name]) {}
    /// Finds the variable of a routine with which a name begins: its parameter, the number of parts that it takes, and
    /// its precedence.
    fn variable(&self, _names: &[Name]) -> Option<(usize, usize, NamePrecedence)> {
        None
    }
    /// Returns the rules of the variable or declared parameter at a position.
    fn parameter_rules(&self, _at: usize) -> TypeRules {
        TypeRules::default()
    }

    /// Notes an operation that must be authorized before the plan runs.
    fn require(&self, _requirement: Requirement) {}

    /// Authorizes USAGE on the schema of an object that a client has named. A statement is authorized before it runs.
    ///
    /// # Errors
    ///
    /// 42501 for a definition whose role lacks the privilege.
    fn use_schema(&self, _schema: &str) -> Result<(), SqlError> {
        Ok(())
    }

    /// Authorizes EXECUTE on a built-in function, in the same way.
    ///
    /// # Errors
    ///
    /// 42501 for a definition whose role lacks the privilege.
    fn use_function(&self, _oid: u32) -> Result<(), SqlError> {
        Ok(())
    }

    /// The role whose policies apply. The plan is then only valid for it.
    fn current_role(&self) -> u32 {
        0
    }

    /// Notes that policies apply, with the condition for rows that are changed, if any.
    fn note_policies(&self, _check: Option<RowCheck>) {}

    /// Notes that the statement changes a table through a view with `security_barrier`.
    fn note_barrier(&self, _table: u32) {}
}

/// The names of stored definitions. They refer to relations only by their numbers.
impl Names for CatalogScope<'_> {
    fn relation(&self, _: Option<&str>, _: &str) -> Option<Relation> {
        None
    }

    fn relation_by_oid(&self, oid: u32) -> Option<Relation> {
        let table = self.catalog.table_by_oid(oid).cloned().map(Relation::Table);
        table.or_else(|| self.catalog.view_by_oid(oid).cloned().map(Relation::UserView))
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.catalog.has_schema(self.database, schema)
    }

    fn database(&self) -> &str {
        ""
    }

    fn scope(&self) -> Option<CatalogScope<'_>> {
        Some(*self)
    }
}

impl Relation {
    pub(super) fn oid(&self) -> u32 {
        match self {
            Self::Table(table) => table.oid,
            Self::UserView(view) => view.oid,
            Self::View { oid, .. } | Self::Sequence(oid) | Self::Other(_, oid) => *oid,
        }
    }
}

impl crate::catalog::system_views::SystemRelation {
    /// Returns it as the binder needs it.
    pub fn for_binder(&self) -> Relation {
        let column = |((name, ty), &domain): (&(&str, DataType), _)| ViewColumn {
            name: (*name).to_owned(),
            ty: ty.clone(),
            domain,
        };
        Relation::View {
            schema: self.schema.to_owned(),
            name: self.name.to_owned(),
            oid: self.oid,
            columns: self.columns.iter().zip(&self.domains).map(column).collect(),
        }
    }
}
