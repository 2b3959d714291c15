//! The size of the catalog, in all and for each role. See `docs/decisions/1162-catalog-quota.md`.
//!
//! Each row is charged to an OID: a role, or an object. The bytes of an object also count for its owner, and follow a new one.

use super::snapshot::Catalog;
use shardforge_base::shared_map::SharedMap;

/// An estimate of the memory that a decoded row needs beyond its length.
const ROW_BYTES: usize = 512;
/// The same for each column, index, constraint or other part.
const PART_BYTES: usize = 192;

/// What a row of the catalog counts for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowCharge {
    /// The OID of a role or of an object.
    account: u32,
    /// The owner of that object, if the row defines it.
    owner: Option<u32>,
    parts: usize,
}

impl RowCharge {
    /// Returns the charge of a row that belongs to a role, or to an object that another row defines.
    pub(super) fn to(account: u32) -> Self {
        Self { account, ..Self::default() }
    }

    /// Returns the charge of the row that defines an object.
    pub(super) fn defining(object: u32, owner: u32, parts: usize) -> Self {
        Self { account: object, owner: Some(owner), parts }
    }
}

/// The sums of the charges of all rows.
#[derive(Clone, Debug, Default)]
pub(super) struct CatalogUsage {
    /// By OID: the bytes, and the owner of an object.
    accounts: SharedMap<u32, (i64, Option<u32>)>,
    total: i64,
}

impl CatalogUsage {
    /// Adds or removes a row of some length.
    pub(super) fn set(&mut self, charge: RowCharge, length: usize, is_added: bool) {
        let size = (length + ROW_BYTES + charge.parts * PART_BYTES) as i64;
        let change = if is_added { size } else { -size };
        let (bytes, old_owner) = self.account(charge.account);
        let new_owner = charge.owner.map_or(old_owner, |owner| is_added.then_some(owner));
        self.store(charge.account, (bytes + change, new_owner));
        for (owner, moved) in [(old_owner, -bytes), (new_owner, bytes + change)] {
            if let Some(owner) = owner {
                self.store(owner, (self.account(owner).0 + moved, None));
            }
        }
        self.total += change;
    }

    fn account(&self, oid: u32) -> (i64, Option<u32>) {
        self.accounts.get(&oid).copied().unwrap_or_default()
    }

    fn store(&mut self, oid: u32, account: (i64, Option<u32>)) {
        self.accounts.set(oid, (account != (0, None)).then_some(account));
    }
}

impl Catalog {
    /// Returns the size of all rows in bytes.
    pub fn total_bytes(&self) -> usize {
        self.usage.total.try_into().unwrap_or(0)
    }

    /// Returns the size of a role's objects, comments and defaults in bytes.
    pub fn bytes_of_role(&self, role: u32) -> usize {
        self.usage.account(role).0.try_into().unwrap_or(0)
    }
}
