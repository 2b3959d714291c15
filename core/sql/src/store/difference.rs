//! The difference between the old and the new rows of the catalog, as records of the audit log.
//!
//! Each row is a set of items (`items.rs`). An item that appears, disappears or differs gives a record. So the records
//! do not depend on the text of the statement, and they include what it changes indirectly.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::items::{Definition, Item, ItemNames};
use super::rows;
use shardforge_base::auth::audit::{AuditRecord, field};
use shardforge_base::auth::privilege::{self, AclItem, Rights};
use shardforge_base::id::TableId;
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_kv::txn::edits::RowEdit;
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::security::{AccessControl, Secured};
use shardforge_planner::catalog::snapshot::Catalog;

/// The old and the new definition of each object that a statement has written.
pub struct Difference(BTreeMap<(TableId, Key), [Option<Definition>; 2]>);

impl Difference {
    /// Pairs the first and the last row of each object. `before` is the catalog before the edits.
    pub async fn of(edits: Vec<RowEdit>, before: &Catalog) -> Result<Self, TxnError> {
        let mut rows = BTreeMap::new();
        for RowEdit { table, key, old, new } in edits {
            rows.entry((table, key)).or_insert([old, None])[1] = new;
        }
        let mut objects = BTreeMap::<_, [Option<Definition>; 2]>::new();
        for ((table, key), rows) in rows.into_iter().filter(|(_, [old, new])| old != new) {
            let decode = async |row: Option<Bytes>| {
                pause_if_spent().await;
                row.and_then(|row| Definition::decode(table, &row))
                    .transpose()
                    .map_err(rows::corrupted)
            };
            let [old, new] = rows;
            let mut old = decode(old).await?;
            let new = decode(new).await?;
            // A built-in schema has no row before its first change.
            if let (None, Some(Definition::Schema(schema))) = (&old, &new) {
                let known = before.schema(schema.database, &schema.name);
                let built_in = known.filter(|known| known.oid < FIRST_USER_OID);
                old = built_in.map(|known| Definition::Schema((*known).clone()));
            }
            for (side, definition) in [old, new].into_iter().enumerate() {
                let Some(definition) = definition.filter(Definition::exists) else { continue };
                let identity = definition.identity().unwrap_or_else(|| key.clone());
                objects.entry((table, identity)).or_default()[side] = Some(definition);
            }
        }
        Ok(Self(objects))
    }

    /// Whether a row refers to an object by its number, so that the records need the new catalog for its name.
    pub fn needs_names(&self) -> bool {
        self.0.values().flatten().flatten().any(Definition::is_attached)
    }

    /// Returns the records, without the event and the session. They are computed one object at a time.
    pub fn records<'a>(
        &'a self,
        names: &'a ItemNames<'a>,
    ) -> impl Iterator<Item = AuditRecord> + 'a {
        self.0.values().flat_map(move |sides| {
            let access_controls = sides.each_ref().map(|side| match side {
                Some(Definition::AccessControl(access_control)) => Some(access_control),
                _ => None, // no other row has privileges
            });
            changes(sides, names).into_iter().chain(grants(access_controls, names))
        })
    }
}

fn record(action: &'static str, object: &str, grantee: &str, detail: &str) -> AuditRecord {
    let [object, grantee, detail] = [object, grantee, detail].map(field);
    AuditRecord { action, object, grantee, detail, ..AuditRecord::default() }
}

/// Compares the items of one object.
fn changes(sides: &[Option<Definition>; 2], names: &ItemNames<'_>) -> Vec<AuditRecord> {
    let stays = sides.iter().all(Option::is_some);
    let [old, new] = sides.each_ref().map(|side| {
        side.as_ref().map(|definition| definition.items(names, stays)).unwrap_or_default()
    });
    let grantee = |item: &Item| item.grantee.map(|role| names.role(role)).unwrap_or_default();
    let mut records = Vec::new();

    // Record the removed items.
    for (_, item) in old.iter().filter(|(part, _)| !new.contains_key(*part)) {
        records.push(record(item.actions.1, &item.object, &grantee(item), ""));
    }

    // Record the new items, and each change of a name, an owner or other facts.
    for (part, item) in &new {
        let Some(was) = old.get(part) else {
            records.push(record(item.actions.0, &item.object, &grantee(item), &item.attributes()));
            continue;
        };
        if was.name != item.name {
            records.push(record("rename", &was.object, "", &item.name));
        }
        if was.grantee != item.grantee {
            records.push(record("change owner", &item.object, &grantee(item), ""));
        }
        if was.facts != item.facts {
            records.push(record("alter", &item.object, &grantee(item), &item.changed_from(was)));
        }
    }
    // A table also gets a new version if only its rows change, as after TRUNCATE of a partition.
    if let (true, [Some(_), Some(Definition::Table(_))], Some(table)) =
        (records.is_empty(), sides, new.values().next())
    {
        records.push(record("alter", &table.object, &grantee(table), "version"));
    }
    records
}

/// Compares the lists of privileges of one object. Returns nothing if the object was dropped.
fn grants<'a>(
    sides: [Option<&'a AccessControl>; 2],
    names: &'a ItemNames<'a>,
) -> impl Iterator<Item = AuditRecord> + 'a {
    let found = sides.iter().flatten().next().and_then(|any| names.protected(any.of));
    let columns: BTreeSet<i16> =
        sides.iter().flatten().flat_map(|side| side.lists.keys().copied()).collect();
    columns.into_iter().flat_map(move |column| {
        let Some((secured, object)) = &found else { return Vec::new() };
        let lists = sides.map(|side| secured.list(side, column));
        if lists[0] == lists[1] {
            return Vec::new();
        }
        list_changes(lists, secured, &names.column(secured.of.1, column, object), names)
    })
}

fn list_changes(
    lists: [Vec<AclItem>; 2],
    secured: &Secured,
    object: &str,
    names: &ItemNames<'_>,
) -> Vec<AuditRecord> {
    let mut held = BTreeMap::<(u32, u32), [(Rights, Rights); 2]>::new();
    for (side, list) in lists.iter().enumerate() {
        for item in list {
            held.entry((item.grantee, item.grantor)).or_default()[side] =
                (item.rights, item.options);
        }
    }
    let mut records = Vec::new();
    for ((grantee, grantor), [old, new]) in held {
        for (action, rights) in [
            ("grant", new.0 & !old.0),
            ("grant option", new.1 & !old.1),
            ("revoke", old.0 & !new.0),
            ("revoke option", old.1 & !new.1 & new.0),
        ] {
            if rights == 0 {
                continue;
            }
            let words: Vec<_> = privilege::each(rights).map(|(.., word)| word).collect();
            let grantor = quote_ident(&names.role(secured.role(grantor)));
            let detail = format!("{} granted by {grantor}", words.join(", "));
            records.push(record(action, object, &names.role(secured.role(grantee)), &detail));
        }
    }
    records
}
