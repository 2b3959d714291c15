//! Memory that the calls of all roles share.
//!
//! # Invariants
//!
//! * A role never takes more than half of what the other roles leave. So no role can use up the budget.

use std::collections::BTreeMap;

/// The bytes that each role holds. They are at most `BYTES_MAX` in all.
#[derive(Debug, Default)]
pub struct RoleBudget<const BYTES_MAX: usize>(BTreeMap<u32, usize>);

impl<const BYTES_MAX: usize> RoleBudget<BYTES_MAX> {
    /// Returns the bytes of the role with this OID.
    pub fn held(&self, role: u32) -> usize {
        self.0.get(&role).copied().unwrap_or(0)
    }

    /// Adds bytes to those of the role with this OID. Returns false and adds nothing if the role would have too much.
    #[must_use]
    pub fn take(&mut self, role: u32, bytes: usize) -> bool {
        let role_bytes = self.held(role);
        let others = self.0.values().sum::<usize>() - role_bytes;
        let fits = others + 2 * (role_bytes + bytes) <= BYTES_MAX;
        if fits {
            self.0.insert(role, role_bytes + bytes);
        }
        fits
    }

    /// Returns bytes that the role has taken.
    pub fn release(&mut self, role: u32, bytes: usize) {
        match self.0.get_mut(&role) {
            Some(role_bytes) if bytes < *role_bytes => *role_bytes -= bytes,
            _ => drop(self.0.remove(&role)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_leaves_room_for_the_others() {
        let mut budget = RoleBudget::<100>::default();
        assert!(budget.take(1, 50) && !budget.take(1, 1));
        assert!(budget.take(2, 25) && !budget.take(2, 1));
        budget.release(1, 50);
        assert!(budget.take(1, 25));
        budget.release(1, 25);
        budget.release(2, 25);
        assert!(budget.0.is_empty());
    }
}
