//! Requests about replay jobs, and their responses, as JSON.

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ApiError;
use ankusa_actors::model::replay::{JobChange, JobRequest};
use serde_json::{Value, json};

pub trait JsonJobs {
    /// Returns the job, and whether it is new.
    async fn start_job(&self, request: &Value) -> Result<(Value, bool), ApiError>;

    fn job(&self, id: &str) -> Result<Value, ApiError>;

    #[allow(dead_code)] // Only the `sim` program changes jobs.
    async fn change_job(&self, id: &str, change: &Value) -> Result<Value, ApiError>;
}

impl JsonJobs for Admin {
    async fn start_job(&self, request: &Value) -> Result<(Value, bool), ApiError> {
        let started = self.create_replay(&JobRequest::read(request)?).await?;
        Ok((json!(started.job), started.is_new))
    }

    fn job(&self, id: &str) -> Result<Value, ApiError> {
        Ok(json!(self.replay_job(id)?))
    }

    async fn change_job(&self, id: &str, change: &Value) -> Result<Value, ApiError> {
        Ok(json!(self.update_replay(id, &JobChange::read(change)?).await?))
    }
}
