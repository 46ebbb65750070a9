//! The operations of the route guard.
