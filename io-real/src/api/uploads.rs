//! The memory of large requests, from their arrival to the end of their calls, and of Arrow batches.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use shardforge_core::api::budget::RoleBudget;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;

type Roles = RoleBudget<{ 32 * limit::CLIENT_MESSAGE_BYTES_MAX }>;

/// The bytes that each role holds.
#[derive(Default)]
pub(super) struct UploadBudget(Mutex<Roles>);

impl UploadBudget {
    /// Returns an empty reservation of the role with this OID.
    pub(super) fn open(self: &Arc<Self>, role: u32) -> Reservation {
        Reservation { budget: Arc::clone(self), role, bytes: AtomicUsize::new(0) }
    }

    fn roles(&self) -> MutexGuard<'_, Roles> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The part of the budget that one request holds until it is dropped.
pub(super) struct Reservation {
    budget: Arc<UploadBudget>,
    role: u32,
    /// Changes only under the lock of the budget.
    bytes: AtomicUsize,
}

impl Reservation {
    /// Returns what the other requests of the role have reserved.
    pub(super) fn others_bytes(&self) -> usize {
        self.budget.roles().held(self.role).saturating_sub(self.bytes.load(Ordering::Relaxed))
    }

    /// Reserves at least so many bytes. Fails with 53200 if the role has too much.
    pub(super) fn grow_to(&self, bytes: usize) -> Result<(), SqlError> {
        self.resize(bytes.max(self.bytes.load(Ordering::Relaxed)))
    }

    /// Reserves exactly so many bytes. Fails with 53200 if the role has too much.
    pub(super) fn resize(&self, bytes: usize) -> Result<(), SqlError> {
        let mut roles = self.budget.roles();
        let held = self.bytes.load(Ordering::Relaxed);
        if bytes <= held {
            roles.release(self.role, held - bytes);
        } else if !roles.take(self.role, bytes - held) {
            let message = "too many large requests of this role are arriving or running";
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message));
        }
        self.bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.roles().release(self.role, self.bytes.load(Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_reservation_is_released() {
        let budget = Arc::<UploadBudget>::default();
        let half = 16 * limit::CLIENT_MESSAGE_BYTES_MAX;
        let [first, second] = [1, 1].map(|role| budget.open(role));
        first.grow_to(half).unwrap();
        assert!(second.grow_to(1).is_err());
        drop(first);
        second.grow_to(half).unwrap();
    }
}
