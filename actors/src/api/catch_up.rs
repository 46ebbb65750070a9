//! The operations that find the hooks which a provider could not deliver.
