//! The claim check: large bodies in the object store. [`model::claim`](crate::model::claim) defines its terms and formats.

use crate::model::units::DAY_MS;

mod check_in;
pub(crate) mod leases;
mod read;
mod retention;
mod stores;
pub mod sweeper;

pub(crate) use check_in::TRUSTED_FOR;
pub use check_in::{CheckIn, CheckInStatus};
pub(crate) use check_in::{CheckInError, Upload};
pub use read::{ClaimBytes, ClaimReaderArgs, ClaimReaderHandle, FoundClaim};
pub use stores::{
    ClaimCheckSettings, ClaimStore, ClaimStores, IntegrityCheck, ReadError, ReadSettings,
    StorePlacement,
};
