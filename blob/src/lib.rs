//! Object stores: one directory per adapter, and the modules that the HTTP adapters share.
//!
//! | | |
//! |---|---|
//! | `remote`, `adapter` | the one `Blob` implementation of the HTTP stores, and the trait that each provider implements |
//! | [`transport`] | one operation: attempts, backoff and credentials within one deadline |
//! | [`exchange`] | one request and its response |
//! | [`retry`] | retryable statuses and backoff |
//! | [`breaker`] | circuit breakers for failing buckets |
//! | [`pool`] | connections to one endpoint |
//! | [`answer`] | responses, and their conversion to errors |
//! | [`body`], [`checksum`], [`multipart`] | request bodies, digests and part sizes |
//! | [`write`](mod@write) | deadlines of a write, single or multipart, conditional creates |
//! | [`upload_guard`] | multipart uploads that must be completed or aborted |
//! | [`missing`] | confirmation of a 404 that has no error code |
//! | `pages`, `range` | checks of listing pages and of range responses |
//! | [`read_back`] | comparison with the existing object after a rejected create |
//! | [`version`] | HEAD, and reads that are conditional on a version |
//! | [`cached`], `refreshing`, [`side`] | expiring credentials, and the client that fetches them |
//! | [`environment`], `credential_file` | variables and files that hold credentials |
//! | [`cloud`] | the same credentials for other AWS and Google services |
//! | [`proxy`] | the HTTP proxy of a store |
//! | [`xml`] | the parser for S3 and Azure responses |
//! | [`observed`] | metrics and tracing for any store |
//! | [`probe`] | a test of a store's behaviour, including conditional writes |
//! | [`advice`] | advice for operators about each error |
//! | [`file_source`] | a file as the body of an object |
//! | [`bucket_log`] | the intake log, as objects in any store |
//! | [`local_fs`] | files in a local directory |
//! | [`s3`] | S3 and compatible stores |
//! | [`gcs`] | Google Cloud Storage |
//! | [`azure`] | Azure Blob Storage |
//! | [`oci`] | Oracle Cloud Object Storage |

mod adapter;
pub mod advice;
pub mod answer;
pub mod azure;
pub mod body;
pub mod breaker;
pub mod bucket_log;
pub mod cached;
mod canary;
pub mod checksum;
pub mod cloud;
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
mod pages;
pub mod pool;
pub mod probe;
pub mod proxy;
mod range;
mod read_back;
mod refreshing;
mod remote;
pub mod retry;
pub mod s3;
pub mod side;
pub mod spec_error;
pub mod transport;
mod upload_guard;
mod version;
mod write;
pub mod xml;

pub use upload_guard::uploads_ended;
pub use write::SINGLE_CREATE_MAX_BYTES;
