//! Steps of the binder that a declaration can request.

/// A change of a call that depends on the types of its arguments. The binder applies it to the chosen overload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BindHook {
    /// The result is the type of the argument. At run time, a null value has no type.
    TypeOf,
    /// The argument becomes the name of its collation.
    CollationName,
    /// The first argument of type `text` is a query. It becomes an array of its rows.
    QueryRows,
    /// The result is the first value of the argument's enumerated type.
    EnumFirst,
    /// The result is the last value of that type.
    EnumLast,
    /// An array of all values of that type becomes the last argument. Without bounds it is the result.
    EnumRange,
    /// An empty array of the result's type becomes the last argument. The domains of the result's fields are checked.
    PopulateRecord,
    /// An empty array of the argument's type becomes the last argument, so that a null row has fields.
    RowFields,
    /// With a list of columns in FROM, the call becomes one of `json_populate_record`.
    ToRecord,
    /// With a list of columns in FROM, the call becomes one of `json_populate_recordset`.
    ToRecords,
    /// The result has the type of the last argument.
    SameType,
    /// The result is an array of values of that type. If they are arrays, it has one more dimension.
    Stacked,
    /// The arguments for `anyelement` and the result get a common type.
    CommonType,
    /// The last argument is converted to the JSON type of the result, and a key before it to text.
    JsonValue,
    /// The casts to `json` that users have defined apply to the arguments and to their fields.
    JsonCasts,
    /// The second argument is the text of a `jsonpath`. A constant gets its normal spelling.
    JsonPath,
    /// The arguments are cast to text. That is not always their output: it gives `true` for `t`.
    CastToText,
}
