//! Prepared statements and portals.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Weak;

use crate::declared::SharedCursor;
use crate::early::EarlyBackoff;
use crate::run::describe;
use shardforge_base::error::{ErrorCause, SqlError};
use shardforge_execute::cursor::Cursor;
use shardforge_execute::planned::Planned;
use shardforge_parser::ast::{Runner, Statement};
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::plan::Field;
use shardforge_sql::context::objects::{KeptMemory, PortalLine, PreparedLine};
use shardforge_sql::context::telemetry::StatementCounters;
use shardforge_sql::context::wire::Formats;
use shardforge_sql::protocol::FieldDescription;
use shardforge_value::codec::style::TextStyle;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// How a prepared statement is executed.
#[derive(Clone, Debug)]
pub(crate) enum Work {
    /// The text is empty.
    Empty,
    /// With a plan. It is kept while the catalog stays the same.
    Planned(RefCell<Option<Rc<Planned>>>),
    /// Directly, without a plan.
    Utility,
}

/// A prepared statement.
#[derive(Debug)]
pub(crate) struct Prepared {
    /// Its text.
    pub(crate) text: Rc<str>,
    /// The syntax tree; `None` if the text is empty.
    pub(crate) statement: Option<Rc<Statement>>,
    /// How it is executed.
    pub(crate) work: Work,
    /// The types of its parameters.
    pub(crate) parameters: Vec<DataType>,
    /// Set if its parameters stand for literals: the type of each, unless that depends on the catalog.
    pub(crate) literals: Option<Vec<Option<DataType>>>,
    /// The domains and precisions of the parameters that the client has declared.
    pub(crate) rules: Vec<TypeRules>,
    /// The time zone and the styles with which it was prepared, if it has a name. They give its literals their meaning.
    pub(crate) settings: Option<(Rc<Zone>, TextStyle)>,
    /// The columns of its result, if it has one.
    pub(crate) fields: Option<Rc<[Field]>>,
    /// Its row of `pg_stat_statements`, for the role that has run it last.
    pub(crate) counters: RefCell<Weak<StatementCounters>>,
    /// Its line in `pg_prepared_statements`, if it has a name.
    pub(crate) line: Option<Rc<PreparedLine>>,
    /// Its share of the session's memory, if it has a name.
    pub(crate) memory: RefCell<Option<KeptMemory>>,
    pub(crate) backoff: EarlyBackoff,
}

impl Prepared {
    /// Creates a statement that has not been planned yet.
    pub(crate) fn raw(text: Rc<str>, statement: Rc<Statement>) -> Self {
        let work = match statement.properties().runner {
            Runner::Plan => Work::Planned(RefCell::new(None)),
            Runner::Block | Runner::Session | Runner::Utility | Runner::Schema => Work::Utility,
        };
        let parameters = Vec::new();
        let fields = None;
        Self {
            text,
            statement: Some(statement),
            work,
            parameters,
            literals: None,
            rules: Vec::new(),
            settings: None,
            fields,
            line: None,
            memory: RefCell::default(),
            backoff: Default::default(),
            counters: RefCell::default(),
        }
    }

    /// Whether a new plan has the same result columns, and gives the literals the same types.
    pub(crate) fn fits(&self, plan: &Planned) -> bool {
        (self.literals.is_none() || self.parameters == plan.parameters)
            && self.fields.as_ref().zip(plan.fields.as_ref()).is_none_or(|(known, new)| {
                same_types(known, new)
                    && known.iter().zip(&**new).all(|(old, new)| old.name == new.name)
            })
    }

    /// Returns the columns as described to the client.
    pub(crate) fn described(&self, formats: &Formats) -> Option<Rc<[FieldDescription]>> {
        let fields = self.fields.as_ref()?;
        if *formats == Formats::All(0)
            && let Work::Planned(slot) = &self.work
            && let Some(plan) = slot.borrow().as_ref()
            && plan.fields.as_ref().is_some_and(|known| Rc::ptr_eq(known, fields))
        {
            return Some(Rc::clone(plan.described.get_or_init(|| describe(fields, formats))));
        }
        Some(describe(fields, formats))
    }
}

/// Whether a statement has not begun because its plan does not fit.
pub(crate) fn is_result_changed(error: &SqlError) -> bool {
    error.cause == Some(ErrorCause::ResultChanged)
}

/// Whether the columns of two results have the same types.
fn same_types(left: &[Field], right: &[Field]) -> bool {
    // A client has only the OID of a composite type, and each value has its own fields.
    let is_same = |left: &DataType, right: &DataType| match left.innermost() {
        DataType::Row(row) if row.oid != 0 => left.oid() == right.oid(),
        _ => left == right,
    };
    left.len() == right.len()
        && left.iter().zip(right).all(|(left, right)| is_same(&left.ty, &right.ty))
}

/// A statement with values for its parameters.
pub(crate) struct Portal {
    pub(crate) prepared: Rc<Prepared>,
    pub(crate) parameters: Rc<[Datum]>,
    pub(crate) formats: Formats,
    pub(crate) state: PortalState,
    /// The number of savepoints when it was created.
    pub(crate) depth: usize,
    /// The rows that it has sent before it was suspended.
    pub(crate) sent_rows: u64,
    /// Its share of the session's memory, if it has a name.
    pub(crate) memory: Option<KeptMemory>,
    /// Its line of `pg_cursors`, if it has a name. An SQL cursor has its own line.
    pub(crate) line: Option<Rc<PortalLine>>,
}

/// The progress of a portal.
pub(crate) enum PortalState {
    /// Not started.
    Fresh,
    /// There may be further rows.
    Running(Box<Cursor>),
    /// An SQL cursor.
    Declared(Rc<SharedCursor>),
    /// Completed.
    Done,
}
