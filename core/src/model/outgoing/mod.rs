//! The requests and messages that the node sends, and the meaning of their responses.

pub mod egress;
pub mod failure_cause;
pub mod forward;
pub mod http_answer;
pub mod idempotency;
pub mod lifecycle;
pub mod message;
pub mod phash2;
pub mod public_host;
pub mod standard_webhooks;
pub mod token_response;
pub mod transform;
