//! Syntax trees of the forms of SQL/JSON and SQL/XML: calls with clauses among their arguments.

use super::{Expr, ExprKind, FunctionCall, Name, ObjectName, TableAlias, TypeName};

/// The kinds of forms, with their arguments. `value AS name` is an [`ExprKind::Named`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FormKind {
    /// An argument of another form, which can have FORMAT JSON.
    JsonInput,
    /// `IS JSON`, with the word for the kind of value.
    IsJson(&'static str),
    Json,
    JsonScalar,
    JsonSerialize,
    /// Keys and values alternate.
    JsonObject,
    JsonObjectAgg,
    JsonArray,
    JsonArrayAgg,
    /// `JSON_ARRAY(query)`: an array with the rows of the query.
    JsonArrayQuery,
    /// These three have the document, the path and the variables.
    JsonExists,
    JsonValue,
    JsonQuery,
    IsDocument,
    XmlConcat,
    /// The name, a row of attributes, and the content.
    XmlElement,
    XmlForest,
    /// These two have a boolean for DOCUMENT, and the value.
    XmlParse,
    XmlSerialize,
    /// The name and an optional text.
    XmlPi,
    /// The value, the version, and the optional word after STANDALONE.
    XmlRoot,
}

impl FormKind {
    /// Returns the form of SQL/JSON with a name. PostgreSQL 15 has no such keywords, so routines can have these names.
    pub fn of_json(name: &ObjectName) -> Option<Self> {
        let [name] = &name.parts[..] else { return None };
        Some(match name.text.strip_prefix("json")? {
            "" => Self::Json,
            "_scalar" => Self::JsonScalar,
            "_serialize" => Self::JsonSerialize,
            "_object" => Self::JsonObject,
            "_objectagg" => Self::JsonObjectAgg,
            "_array" => Self::JsonArray,
            "_arrayagg" => Self::JsonArrayAgg,
            "_exists" => Self::JsonExists,
            "_value" => Self::JsonValue,
            "_query" => Self::JsonQuery,
            _ => return None, // an ordinary function
        })
    }

    /// Whether it is a test with IS, which gives no name to a column.
    pub fn is_test(self) -> bool {
        matches!(self, Self::IsJson(_) | Self::IsDocument)
    }

    /// Returns an expression of this kind.
    pub fn with(self, call: FunctionCall, clauses: FormClauses) -> Expr {
        let position = call.name.position();
        Expr { kind: ExprKind::Form(Box::new(FormCall { kind: self, call, clauses })), position }
    }
}

/// A form in an expression.
#[derive(Clone, Debug, PartialEq)]
pub struct FormCall {
    pub kind: FormKind,
    /// The name, the arguments, and the clauses of an aggregate.
    pub call: FunctionCall,
    pub clauses: FormClauses,
}

/// The clauses of a form or of a [`DocumentColumn`]. `None` stands for a missing one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FormClauses {
    /// The type of the result.
    pub returning: Option<TypeName>,
    /// `FORMAT JSON`, and whether `ENCODING UTF8` follows.
    pub format: Option<bool>,
    /// `ABSENT ON NULL` or `NULL ON NULL`.
    pub skips_nulls: Option<bool>,
    /// `WITH UNIQUE KEYS`
    pub is_unique: bool,
    /// `WRAPPER`: the least number of values that become an array, or 0 for WITHOUT.
    pub wrapper: Option<i32>,
    /// `OMIT QUOTES` or `KEEP QUOTES`.
    pub omits_quotes: Option<bool>,
    /// `ON EMPTY` and `ON ERROR`.
    pub behaviors: [Option<JsonBehavior>; 2],
}

/// The words before ON EMPTY or ON ERROR.
#[derive(Clone, Debug, PartialEq)]
pub enum JsonBehavior {
    Error,
    Null,
    /// `TRUE`, `FALSE` or `UNKNOWN`.
    Truth(Option<bool>),
    /// `EMPTY ARRAY` or `EMPTY OBJECT`, as JSON.
    Empty(&'static str),
    Default(Expr),
}

/// `JSON_TABLE` or `XMLTABLE`.
#[derive(Clone, Debug, PartialEq)]
pub struct DocumentTable {
    pub is_xml: bool,
    /// Whether LATERAL is given. It has no effect.
    pub lateral: bool,
    /// The alias, or else the keyword.
    pub alias: TableAlias,
    pub document: Expr,
    /// The variables or the namespaces, as [`ExprKind::Named`].
    pub passing: Vec<Expr>,
    /// The path of the rows, and then each NESTED path with the index of the path around it.
    pub paths: Vec<(Expr, usize)>,
    /// The name of each path of `JSON_TABLE`, if it has one.
    pub path_names: Vec<Option<Name>>,
    pub columns: Vec<DocumentColumn>,
    /// `ERROR ON ERROR`
    pub raises: bool,
}

/// A column of a [`DocumentTable`]. One without a type is FOR ORDINALITY.
#[derive(Clone, Debug, PartialEq)]
pub struct DocumentColumn {
    pub name: Name,
    /// The index of the path whose rows it reads.
    pub level: usize,
    pub path: Option<Expr>,
    /// `EXISTS`
    pub is_test: bool,
    /// `NOT NULL`
    pub is_required: bool,
    /// The DEFAULT of XMLTABLE is the behavior ON EMPTY.
    pub clauses: FormClauses,
}
