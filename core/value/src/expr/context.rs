//! Context of an evaluation: parameters, session, time and catalog functions.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::codec::style::TextStyle;
use crate::codec::text::{OidNames, RenderOptions};
use crate::datum::Datum;
use crate::functions::Arguments;
use crate::search::configuration::TextMapping;
use crate::search::dictionary::TextDictionary;
use crate::types::DataType;
use crate::types::datetime::{Moment, Zone};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::rng::{SecretRng, SeededRng};

/// Functions that need the catalog or a session. `sql` implements them.
pub trait Catalog: OidNames {
    /// Calls a function that the registry declares without code, such as `format_type`.
    ///
    /// # Errors
    ///
    /// Those of the function; 0A000 if it can wait.
    fn call(&self, arguments: Arguments<'_>) -> Result<Datum, SqlError>;

    /// Converts the name of an object to a value of `regclass` or a similar type.
    ///
    /// # Errors
    ///
    /// An error of class 42 or 3F if there is no such object.
    fn oid_of(&self, ty: &DataType, name: &str) -> Result<Datum, SqlError>;

    /// Returns a text search configuration of a user.
    ///
    /// # Errors
    ///
    /// 42704 if there is none with this OID.
    fn text_mapping(&self, oid: u32) -> Result<Rc<TextMapping>, SqlError>;

    /// Returns a text search dictionary.
    ///
    /// # Errors
    ///
    /// 42704 if there is none with this OID.
    fn text_dictionary(&self, oid: u32) -> Result<TextDictionary, SqlError>;
}

/// The user and the database of the session.
#[derive(Clone, Debug, Default)]
pub struct SessionInfo {
    /// `current_user`.
    pub user: String,
    /// `session_user`.
    pub session_user: String,
    /// `current_database()`.
    pub database: String,
    /// `pg_backend_pid()`.
    pub backend_pid: i32,
    /// The generator of `random()` after `setseed`. Keys and UUIDs never come from it.
    pub seeded: Rc<Cell<Option<SeededRng>>>,
}

/// The values that an expression can read in addition to its row.
#[derive(Clone, Copy)]
pub struct EvalContext<'a> {
    /// Values of the statement's parameters.
    pub params: &'a [Datum],
    /// `now()`: the start of the transaction, in microseconds since 2000-01-01 UTC.
    pub transaction_time: i64,
    /// `statement_timestamp()`.
    pub statement_time: i64,
    /// `clock_timestamp()`: the time of the event that is being processed.
    pub clock_time: i64,
    /// The session's time zone.
    pub zone: &'a Zone,
    /// The session's styles for the text form of values.
    pub style: TextStyle,
    /// Random numbers for `random()` and `gen_random_uuid()`.
    pub rng: Option<&'a RefCell<SecretRng>>,
    /// The session, for functions such as `current_user`.
    pub session: Option<&'a SessionInfo>,
    /// The functions of [`Catalog`].
    pub catalog: Option<&'a dyn Catalog>,
}

impl<'a> EvalContext<'a> {
    /// Creates a context that contains only a time zone.
    pub fn new(zone: &'a Zone) -> Self {
        Self {
            params: &[],
            transaction_time: 0,
            statement_time: 0,
            clock_time: 0,
            zone,
            style: TextStyle::default(),
            rng: None,
            session: None,
            catalog: None,
        }
    }

    /// Returns the settings for the conversion of text to values.
    pub fn moment(&self) -> Moment<'a> {
        Moment { now: self.transaction_time, zone: self.zone, style: self.style }
    }

    /// Returns the settings for the conversion of values to text.
    pub fn render_options(&self) -> RenderOptions<'a> {
        RenderOptions {
            zone: self.zone,
            style: self.style,
            names: self.catalog.map(|catalog| catalog as &dyn OidNames),
        }
    }

    /// Returns the functions of [`Catalog`].
    ///
    /// # Errors
    ///
    /// 0A000 if the context has no catalog.
    pub fn catalog(&self) -> Result<&'a dyn Catalog, SqlError> {
        self.catalog.ok_or_else(|| SqlError::unsupported("a function of the catalog here"))
    }

    /// Returns random bits.
    ///
    /// # Errors
    ///
    /// 0A000 if the context has no random number generator.
    pub fn random_bits(&self) -> Result<u64, SqlError> {
        match self.rng {
            Some(rng) => Ok(rng.borrow_mut().next_u64()),
            None => Err(SqlError::unsupported("a volatile function here")),
        }
    }

    /// Returns the session.
    ///
    /// # Errors
    ///
    /// XX000 if the context has no session.
    pub fn session(&self) -> Result<&'a SessionInfo, SqlError> {
        self.session.ok_or_else(|| {
            SqlError::new(sqlstate::INTERNAL_ERROR, "a session function outside a session")
        })
    }
}
