//! The macros that declare functions.
//!
//! An attribute `sql` declares one row of `pg_proc`, and the rows of `pg_operator` that call it:
//!
//! ```text
//! #[sql(1258 textcat(TEXT, TEXT) -> TEXT as "||", Immutable)]
//! #[sql(3208 jsonb_each(JSONB) -> RECORD {key: TEXT, value: JSONB}, Immutable)]
//! #[sql(3058 concat(ANY) -> TEXT, Stable, lax, variadic)]
//! ```
//!
//! Its parts are the OID, the name, the types of the parameters and of the result, the columns of the result, the
//! operators, the volatility, and options. A type is a constant of [`oid`]. An option is a method in this file.
//!
//! Stored expressions contain the OIDs, so an OID never changes.

use super::hook::BindHook;
use super::registry::{FunctionDef, Implementation, Volatility};
use crate::types::type_table::oid;

/// Defines Rust functions with their signatures, and the list `FUNCTIONS` of a file.
///
/// Each parameter has a type that implements [`FromArguments`](super::FromArguments). A scalar function returns
/// `Outcome`, a set-returning function `SetOutcome`. rustfmt formats the code only if the macro has parentheses.
macro_rules! functions {
    ($(
        $(#[doc = $doc:literal])*
        $(#[sql $signature:tt])+
        $vis:vis fn $name:ident($($parameter:ident $(($inner:ident))?: $ty:ty),* $(,)?) -> $kind:ident $body:block
    )*) => {
        $(
            $(#[doc = $doc])*
            $vis fn $name($($parameter $(($inner))?: $ty),*) -> $kind $body
        )*

        pub(super) static FUNCTIONS: &[&[$crate::functions::FunctionDef]] = &[$({
            const CODE: $crate::functions::Implementation = implementation!($kind, |function, values, context| {
                let _arguments = &mut $crate::functions::Arguments { function, values, context };
                $name($(_arguments.take::<$ty>()?),*)
            });
            &[$(signature!(CODE, $signature)),+]
        }),*];
    };
}

/// Defines the list `DECLARATIONS` of a file: signatures, each group followed by `=>` and its [`Implementation`].
macro_rules! declarations {
    ($($(#[sql $signature:tt])+ => $implementation:expr;)*) => {
        pub(super) static DECLARATIONS: &[&[$crate::functions::FunctionDef]] =
            &[$(&[$(signature!($implementation, $signature)),+]),*];
    };
}

macro_rules! implementation {
    (Outcome, $code:expr) => {
        $crate::functions::Implementation::Native($code)
    };
    (SetOutcome, $code:expr) => {
        $crate::functions::Implementation::Set($code)
    };
}

macro_rules! signature {
    ($implementation:expr, (
        $oid:literal $name:ident($($arg:ident),*) -> $returns:ident $({$($column:ident: $ty:ident),+})?
        $(as $($operator:literal)+)?, $volatility:ident $(, $option:ident $(($($value:expr),+))?)*
    )) => {
        $crate::functions::FunctionDef::new(
            $oid,
            stringify!($name),
            &[$($crate::types::type_table::oid::$arg),*],
            $crate::types::type_table::oid::$returns,
            $crate::functions::Volatility::$volatility,
            $implementation,
        )
        $(.columns(&[$((stringify!($column), $crate::types::type_table::oid::$ty)),+]))?
        $(.operators(&[$($operator),+]))?
        $(.$option($($($value),+)?))*
    };
}

impl FunctionDef {
    /// Creates a strict function without options.
    pub(super) const fn new(
        oid: u32,
        name: &'static str,
        args: &'static [u32],
        returns: u32,
        volatility: Volatility,
        implementation: Implementation,
    ) -> Self {
        Self {
            oid,
            name,
            args,
            returns,
            volatility,
            implementation,
            sized: is_sized(args),
            strict: true,
            variadic: false,
            internal: false,
            columns: &[],
            operators: &[],
            hook: None,
            names: &[],
            defaults: &[],
        }
    }

    /// The function is also called if an argument is null.
    pub(super) const fn lax(self) -> Self {
        Self { strict: false, ..self }
    }

    /// The last parameter accepts any number of arguments.
    pub(super) const fn variadic(self) -> Self {
        Self { variadic: true, ..self }
    }

    /// Only the binder generates calls of the function.
    pub(super) const fn internal(self) -> Self {
        Self { internal: true, ..self }
    }

    /// The binder changes each call.
    pub(super) const fn bind(self, hook: BindHook) -> Self {
        Self { hook: Some(hook), ..self }
    }

    /// A call can name its arguments.
    pub(super) const fn names(self, names: &'static [&'static str]) -> Self {
        Self { names, ..self }
    }

    /// A call can omit the last arguments. The parameters need names.
    pub(super) const fn defaults(self, defaults: &'static [&'static str]) -> Self {
        Self { defaults, ..self }
    }

    pub(super) const fn columns(self, columns: &'static [(&'static str, u32)]) -> Self {
        Self { columns, ..self }
    }

    pub(super) const fn operators(self, operators: &'static [&'static str]) -> Self {
        Self { operators, ..self }
    }
}

/// Whether a parameter accepts values of variable length.
const fn is_sized(mut args: &[u32]) -> bool {
    use oid::*;
    while let [first, rest @ ..] = args {
        if matches!(*first, TEXT | BPCHAR | VARCHAR | BYTEA | BIT | VARBIT | NUMERIC | XML)
            || matches!(*first, JSON | JSONB | TEXT_ARRAY | RECORD | TSVECTOR | TSQUERY | HSTORE)
            || matches!(
                *first,
                CITEXT | LTREE | LTREE_ARRAY | LQUERY | LQUERY_ARRAY | LTXTQUERY | VECTOR
            )
            || matches!(*first, HALFVEC | SPARSEVEC | PG_SNAPSHOT | TXID_SNAPSHOT)
            || matches!(*first, ANY | ANYARRAY | ANYELEMENT | ANYNONARRAY | ANYENUM)
        {
            return true;
        }
        args = rest;
    }
    false
}
