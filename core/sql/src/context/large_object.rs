//! Creates, reads, changes and removes large objects for a statement, and checks their privileges.

use bytes::Bytes;

use super::execution::ExecContext;
use crate::store::large_object::{
    CLASS, LargeObject, LargeObjectId, OBJECT_BYTES_MAX, OBJECTS, PAGE_BYTES, PAGES,
};
use crate::store::rows;
use shardforge_base::auth::privilege::{self, AclItem, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, Found, Isolation, Locking, TxnOptions, WriteKind};
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::objects::CommentDescriptor;
use shardforge_planner::catalog::system_table::Descriptor;

/// The work budget counts one page as this many rows.
const PAGE_ROWS: usize = 4;
/// How many OIDs are tried for a new object.
const DRAWS_MAX: usize = 1_000;

fn missing(id: LargeObjectId) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("large object {} does not exist", id.oid))
}

impl ExecContext {
    /// Returns the id of an object in the current database.
    pub fn large_object(&self, oid: u32) -> LargeObjectId {
        LargeObjectId { database: self.facts.database.oid, oid }
    }

    /// Whether `lo_compat_privileges` disables the checks of the functions.
    pub fn trusts_with_large_objects(&self) -> bool {
        self.settings().show("lo_compat_privileges").is_ok_and(|value| value == "on")
    }
}

/// Returns the row of an object. Fails with 42704 if it does not exist.
pub async fn find(
    id: LargeObjectId,
    command: CommandNumber,
    context: &ExecContext,
) -> Result<LargeObject, SqlError> {
    id.find(&context.open.txn, command).await?.ok_or_else(|| missing(id))
}

/// Fails with 42501 unless the current role has all these privileges. A transaction that reads an earlier state needs them
/// both then and now.
pub(super) async fn authorize(
    id: LargeObjectId,
    rights: Rights,
    command: CommandNumber,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let object = find(id, command, context).await?;
    let catalog = context.catalog()?;
    if context.authority(&catalog).is_superuser() || context.trusts_with_large_objects() {
        return Ok(());
    }
    let roles = context.authority(&catalog).roles(Reach::Privileges);
    let permits = |object: LargeObject| {
        let is_owner = roles.contains(&object.owner);
        let applies = |item: &&AclItem| {
            roles.contains(&item.grantee) || is_owner && item.grantee == privilege::OWNER
        };
        object.list.map_or(is_owner, |list| {
            list.iter().filter(applies).fold(rights, |rest, item| rest & !item.rights) == 0
        })
    };
    let mut is_permitted = permits(object);
    if context.open.is_earlier() {
        let txn =
            context.services.source.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        txn.begin_statement().await?;
        is_permitted &= id.find(&txn, CommandNumber::NEWEST).await?.is_some_and(permits);
    }
    if is_permitted {
        Ok(())
    } else {
        Err(context.denied(format!("permission denied for large object {}", id.oid)))
    }
}

/// Returns up to `count` bytes from a position on. Fails with 54000 if they are too many for one value.
pub(super) async fn read(
    id: LargeObjectId,
    start: u64,
    count: u64,
    command: CommandNumber,
    context: &ExecContext,
) -> Result<Vec<u8>, SqlError> {
    let count = count.min(find(id, command, context).await?.size.saturating_sub(start));
    if (limit::REPLY_ROW_BYTES_MAX as u64) < count {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "large object read request is too large",
        ));
    }
    context.tick((count / PAGE_BYTES) as usize).await;

    // Copy the stored pages to their places. Bytes that were never written are zeros.
    let mut bytes = vec![0; count as usize];
    let mut pages = id.pages(start, start + count);
    while let Some(batch) = pages.next(&context.open.txn, command).await? {
        context.tick(PAGE_ROWS * batch.len()).await;
        for page in batch {
            let first = u64::from(LargeObjectId::of_key(&page.key).1) * PAGE_BYTES;
            let from = page.row.get(start.saturating_sub(first) as usize..).unwrap_or_default();
            let to = &mut bytes[first.saturating_sub(start) as usize..];
            let length = from.len().min(to.len());
            to[..length].copy_from_slice(&from[..length]);
        }
    }
    Ok(bytes)
}

/// Locks the row of an object, and returns it, or `None` if the object does not exist.
///
/// Under READ COMMITTED it fails with [`TxnError::Changed`] if a new snapshot still does not include the locked version.
async fn lock(id: LargeObjectId, context: &ExecContext) -> Result<Option<Found>, SqlError> {
    let open = &context.open;
    let keys = [(id.key(), id.hash())];
    let mode = LockMode::Exclusive;
    let wait = context.facts.wait;
    if open.isolation != Isolation::ReadCommitted {
        return Ok(open
            .txn
            .read_routed(OBJECTS, &keys, Locking { mode, wait }, CommandNumber::NEWEST)
            .await?
            .pop()
            .flatten());
    }
    let found = open.txn.get_routed(OBJECTS, &keys, mode, wait).await?.pop().flatten();
    let is_newer = |stored_row: &Found| {
        !stored_row.is_own() && Some(open.txn.read_timestamp()) < stored_row.version
    };

    // Another transaction may have changed or removed the object after the snapshot. Take a new one, so that the pages match the row.
    if found.as_ref().is_none_or(is_newer) {
        open.begin_statement(&context.services).await?;
        open.catalog().await?;
    }
    if found.as_ref().is_some_and(is_newer) { Err(TxnError::Changed.into()) } else { Ok(found) }
}

/// Creates an empty object for the current role. With `oid` 0, it chooses an unused OID. Fails with 23505 if a given OID is in use.
pub(super) async fn create(oid: u32, context: &ExecContext) -> Result<LargeObjectId, SqlError> {
    context.require_role()?;
    let txn = &context.open.txn;
    let services = &context.services;
    let owner = context.facts.user.oid;

    // Lock the owner, so that it cannot be dropped before the commit. Then check that it still exists.
    if FIRST_USER_OID <= owner {
        txn.lock_object(owner, LockMode::KeyShared, context.facts.wait).await?;
        // The committed catalog lacks a role that this transaction has created.
        let is_own_role = !txn.own_writes(&Span::point(context.facts.user.key())).is_empty();
        if !is_own_role
            && services
                .catalog
                .refresh(&services.source)
                .await?
                .security
                .roles
                .get(&owner)
                .is_none()
        {
            return Err(SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("role {owner} was concurrently dropped"),
            ));
        }
    }

    // Draw OIDs until one is unused. A requested OID has only one attempt.
    for draw in 0..DRAWS_MAX {
        context.begin_wait().await;
        let random = services.random() as u32;
        let drawn = services
            .common
            .numbers
            .large_object(&services.source, &context.facts.user, random, 0 < draw)
            .await?;
        let id = context.large_object(if oid == 0 { drawn } else { oid });
        if id.find(txn, CommandNumber::NEWEST).await?.is_none()
            && Box::pin(lock(id, context)).await?.is_none()
        {
            let row = LargeObject { owner, ..LargeObject::default() }.encode();
            txn.write(vec![id.write(OBJECTS, id.key(), WriteKind::InsertLocked(row), None)])
                .await?;
            return Ok(id);
        } else if oid != 0 {
            let message = "duplicate key value violates unique constraint \"pg_largeobject_metadata_oid_index\"";
            return Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, message)
                .detail(format!("Key (oid)=({oid}) already exists.")));
        }
    }
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the database has too many large objects"))
}

/// An object whose row the transaction has locked.
pub struct LockedLargeObject<'a> {
    pub id: LargeObjectId,
    pub object: LargeObject,
    seen: Option<Timestamp>,
    context: &'a ExecContext,
}

impl<'a> LockedLargeObject<'a> {
    /// Locks an object. Fails with 42704 if it does not exist.
    pub async fn new(id: LargeObjectId, context: &'a ExecContext) -> Result<Self, SqlError> {
        let found = Box::pin(lock(id, context)).await?.ok_or_else(|| missing(id))?;
        Ok(Self { id, object: LargeObject::decode(&found)?, seen: found.version, context })
    }

    /// Locks an object of the current role. Fails with 42501 if the role lacks the privileges of the owner, unless `is_trusted` is set.
    pub async fn owned(
        oid: u32,
        is_trusted: bool,
        context: &'a ExecContext,
    ) -> Result<Self, SqlError> {
        let id = context.large_object(oid);
        let catalog = context.catalog()?;
        let check = |object: &LargeObject| match is_trusted
            || context.authority(&catalog).reaches(object.owner, Reach::Privileges)
        {
            true => Ok(()),
            false => Err(context.denied(format!("must be owner of large object {oid}"))),
        };
        // The first check keeps other roles from taking the lock. The owner may change before the lock is granted.
        check(&find(id, CommandNumber::NEWEST, context).await?)?;
        let locked = Self::new(id, context).await?;
        check(&locked.object).map(|()| locked)
    }

    /// Writes the row.
    pub async fn store(self) -> Result<(), SqlError> {
        self.write_row(WriteKind::Put(self.object.encode())).await
    }

    async fn write_row(&self, kind: WriteKind) -> Result<(), SqlError> {
        let write = self.id.write(OBJECTS, self.id.key(), kind, self.seen);
        Ok(self.context.open.txn.write(vec![write]).await?)
    }

    async fn write_page(&self, key: Key, page: Bytes) -> Result<(), SqlError> {
        self.context.tick(PAGE_ROWS).await;
        let kind = if page.is_empty() { WriteKind::Delete } else { WriteKind::Put(page) };
        Ok(self.context.open.txn.write(vec![self.id.write(PAGES, key, kind, None)]).await?)
    }

    /// Replaces the bytes from a position on. Fails with 22023 if they end beyond the maximum size.
    pub(super) async fn write(
        mut self,
        mut position: u64,
        mut bytes: &[u8],
    ) -> Result<(), SqlError> {
        if OBJECT_BYTES_MAX < position + bytes.len() as u64 {
            let message = format!("invalid large object write request size: {}", bytes.len());
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        while !bytes.is_empty() {
            let offset = position % PAGE_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min((PAGE_BYTES - offset) as usize));
            let first = position - offset;
            let mut page = Vec::new();
            // A page that is replaced only in part keeps its other bytes.
            if part.len() < PAGE_BYTES as usize && first < self.object.size {
                page =
                    Box::pin(read(self.id, first, PAGE_BYTES, CommandNumber::NEWEST, self.context))
                        .await?;
            }
            page.resize(page.len().max(offset as usize + part.len()), 0);
            page[offset as usize..][..part.len()].copy_from_slice(part);
            self.write_page(self.id.page_key(first), page.into()).await?;
            position += part.len() as u64;
            bytes = rest;
            self.object.size = self.object.size.max(position);
        }
        self.store().await
    }

    /// Sets the size, and removes the bytes beyond it. The caller must store the row.
    pub(super) async fn resize(&mut self, size: u64) -> Result<(), SqlError> {
        let mut pages = self.id.pages(size, self.object.size);
        let last = self.id.page_key(size);
        while let Some(batch) = pages.next(&self.context.open.txn, CommandNumber::NEWEST).await? {
            for Found { key, row, .. } in batch {
                let kept =
                    if key == last { row.len().min((size % PAGE_BYTES) as usize) } else { 0 };
                // The key and the bytes are copied, because a slice would keep the whole batch in memory until the commit.
                self.write_page(key.0.to_vec().into(), Bytes::copy_from_slice(&row[..kept]))
                    .await?;
            }
        }
        self.object.size = size;
        Ok(())
    }

    /// Sets the comment, or removes it if the text is empty. The caller must store the row.
    pub async fn set_comment(&mut self, text: String) -> Result<(), SqlError> {
        let open = &self.context.open;
        let wait = self.context.facts.wait;
        let table = CommentDescriptor::TABLE;
        open.change_catalog()?;
        self.object.has_comment = !text.is_empty();
        // A large object can have the same OID as a table or another object. So its comment is stored under the OID of the database.
        let row = CommentDescriptor {
            class: CLASS,
            object: self.id.database,
            part: self.id.oid,
            text,
            author: self.context.facts.user.oid,
        };
        match self.object.has_comment {
            true => rows::put(&open.txn, table, row.key(), row.encode(), wait).await?,
            false => _ = rows::remove(&open.txn, table, row.key(), wait).await?,
        }
        open.catalog_changed();
        open.catalog().await.map(drop)
    }

    /// Removes the object with its pages and its comment.
    pub async fn remove(mut self) -> Result<(), SqlError> {
        if self.object.has_comment {
            Box::pin(self.set_comment(String::new())).await?;
        }
        self.resize(0).await?;
        self.write_row(WriteKind::Delete).await
    }
}
