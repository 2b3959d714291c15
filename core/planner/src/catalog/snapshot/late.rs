//! Finds the objects that other transactions have created after a snapshot.
//!
//! As in PostgreSQL, a statement can use such an object. The system views do not list it.

use super::{Catalog, Relation};

impl Catalog {
    /// Returns the catalog in which objects are searched that this one lacks. AS OF SYSTEM TIME has none.
    pub(super) fn later(&self) -> Option<&Self> {
        self.present.as_deref().filter(|_| self.then.is_none())
    }

    /// Returns a relation by its database, schema and name.
    pub(super) fn named(&self, name: (u32, &str, &str)) -> Option<&Relation> {
        let first = self.names.after(|own| (own.0, &*own.1, &*own.2) < name).next();
        match first.map(|(_, own)| own) {
            Some(own) if (own.database(), own.schema(), own.name()) == name => Some(own),
            Some(_) | None => {
                self.later()?.named(name).filter(|new| self.relations.get(&new.oid()).is_none())
            }
        }
    }

    /// Returns the catalog that contains the relation with an OID, if one does.
    pub(in crate::catalog) fn holder_of(&self, oid: u32) -> &Self {
        self.later().filter(|_| self.relations.get(&oid).is_none()).unwrap_or(self)
    }
}
