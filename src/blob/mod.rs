//! Object stores ("Ankusa.BlobStore"): one folder an adapter, and what all that speak HTTP share.
//!
//! | | |
//! |---|---|
//! | [`transport`] | one operation: attempts, waits and credentials inside one deadline |
//! | [`exchange`] | one request and its answer |
//! | [`retry`] | what is tried again, and after what wait |
//! | [`breaker`] | endpoints that fail are left alone |
//! | [`pool`] | connections to one endpoint |
//! | [`answer`] | what came back, and the error it means |
//! | [`body`], [`checksum`], [`multipart`] | bytes on their way |
//! | [`write`](mod@write) | deadlines of a write, single or multipart, conditional creates |
//! | [`begun`] | multipart uploads that must be completed or aborted |
//! | [`missing`] | confirmation of a 404 that has no error code |
//! | [`read_back`] | what is in the way of a create |
//! | [`version`] | HEAD, and reads that are conditional on a version |
//! | [`cached`], `refreshing`, [`side`] | expiring credentials, and the client that fetches them |
//! | [`environment`], `credential_file` | variables and files that hold credentials |
//! | [`proxy`] | the HTTP proxy of a store |
//! | [`xml`] | what S3 and Azure write |
//! | [`observed`] | any store, with what is asked of it told |
//! | [`probe`] | whether a store does what its answers say |
//! | [`advice`] | what an operator does about an error |
//! | [`file_source`] | a file as the bytes of an object |
//! | [`local_fs`] | files below a folder of this host |
//! | [`s3`] | S3, and what speaks its language |
//! | [`gcs`] | Google Cloud Storage |
//! | [`azure`] | Azure Blob Storage |
//! | [`oci`] | Object Storage of Oracle's cloud |

pub mod advice;
pub mod answer;
pub mod azure;
mod begun;
pub mod body;
pub mod breaker;
pub mod cached;
pub mod checksum;
mod credential_file;
pub mod environment;
mod exchange;
pub mod file_source;
pub mod gcs;
pub mod local_fs;
mod missing;
pub mod multipart;
pub mod observed;
pub mod oci;
pub mod options;
pub mod pool;
pub mod probe;
pub mod proxy;
mod read_back;
mod refreshing;
pub mod retry;
pub mod s3;
pub mod side;
pub mod spec_error;
pub mod transport;
mod version;
mod write;
pub mod xml;

pub(crate) use begun::uploads_ended;
pub use write::SINGLE_CREATE_MAX_BYTES;
