//! The calls from expressions to the crate `pg-catalog`, which is a higher layer.

use std::rc::Rc;

use super::execution::ExecContext;
use shardforge_base::error::SqlError;
use shardforge_value::codec::text::OidNames;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Catalog;
use shardforge_value::functions::Arguments;
use shardforge_value::search::configuration::TextMapping;
use shardforge_value::search::dictionary::TextDictionary;
use shardforge_value::types::DataType;

/// The implementations of [`Catalog`] and [`OidNames`] for a statement. Each field has the name of its method.
pub struct CatalogFunctions {
    pub call: fn(&ExecContext, Arguments<'_>) -> Result<Datum, SqlError>,
    pub name_of: fn(&ExecContext, &DataType, u32) -> Option<String>,
    pub oid_of: fn(&ExecContext, &DataType, &str) -> Result<Datum, SqlError>,
    pub text_mapping: fn(&ExecContext, u32) -> Result<Rc<TextMapping>, SqlError>,
    pub text_dictionary: fn(&ExecContext, u32) -> Result<TextDictionary, SqlError>,
}

impl OidNames for ExecContext {
    fn name_of(&self, ty: &DataType, oid: u32) -> Option<String> {
        (self.services.routines.catalog_functions().name_of)(self, ty, oid)
    }
}

impl Catalog for ExecContext {
    fn call(&self, arguments: Arguments<'_>) -> Result<Datum, SqlError> {
        (self.services.routines.catalog_functions().call)(self, arguments)
    }

    fn text_mapping(&self, oid: u32) -> Result<Rc<TextMapping>, SqlError> {
        (self.services.routines.catalog_functions().text_mapping)(self, oid)
    }

    fn text_dictionary(&self, oid: u32) -> Result<TextDictionary, SqlError> {
        (self.services.routines.catalog_functions().text_dictionary)(self, oid)
    }

    fn oid_of(&self, ty: &DataType, name: &str) -> Result<Datum, SqlError> {
        (self.services.routines.catalog_functions().oid_of)(self, ty, name)
    }
}
