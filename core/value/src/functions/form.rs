//! The internal functions that compute the forms of SQL/JSON and SQL/XML.

use super::FunctionId;
use crate::expr::Expr;
use crate::types::DataType;

/// Their OIDs. `json_standard.rs` and `xml.rs` describe the arguments.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FormFunction {
    IsJson = 9660,
    JsonUnique = 9661,
    JsonScalar = 9662,
    JsonBuild = 9664,
    JsonQuery = 9666,
    JsonCollect = 9668,
    JsonTable = 9669,
    XmlElement = 9670,
    XmlForest = 9672,
    XmlConcat = 9674,
    XmlPi = 9675,
    XmlRoot = 9676,
    XmlParse = 9677,
    XmlSerialize = 9678,
    IsDocument = 9679,
    XmlTable = 9680,
}

impl FormFunction {
    /// Returns a call.
    pub fn call(self, args: Vec<Expr>, ty: &DataType) -> Expr {
        self.call_as(false, args, ty)
    }

    /// Returns a call of a function that depends on the session for some types. The next OID is its STABLE variant.
    pub fn call_as(self, is_stable: bool, args: Vec<Expr>, ty: &DataType) -> Expr {
        Expr::Call {
            function: FunctionId(self as u32 + u32::from(is_stable)),
            args,
            ty: ty.clone(),
        }
    }

    /// Whether a function is one of these.
    pub fn includes(id: FunctionId) -> bool {
        (Self::IsJson as u32..=Self::XmlTable as u32).contains(&id.0)
    }
}
