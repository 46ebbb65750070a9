//! The operations that erase a tenant.
