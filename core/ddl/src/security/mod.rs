//! Roles, ownership, privileges and policies.

pub(crate) mod authorize;
pub(crate) mod grant;
pub(crate) mod owned;
pub(crate) mod permit;
pub(crate) mod policy;
pub(crate) mod role;
