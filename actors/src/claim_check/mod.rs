//! The claim check: large bodies in the object store. [`model::claim`](crate::model::claim) defines its terms and formats.

mod read;
mod stores;

pub use read::{ClaimBytes, ClaimReaderArgs, ClaimReaderHandle, FoundClaim};
pub use stores::{
    ClaimCheckSettings, ClaimStore, ClaimStores, IntegrityCheck, Location, ReadError, ReadSettings,
    StorePlacement,
};
