//! The operations on the objects in the node's object stores.
