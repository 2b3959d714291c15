//! Roles, ownership, privileges and policies.

pub(crate) mod authorize;
pub(crate) mod authorizer;
pub(crate) mod grant;
pub(crate) mod owned;
pub(crate) mod policy;
pub(crate) mod role;
