//! The operations that send hooks again.
