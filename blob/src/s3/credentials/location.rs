//! The region and endpoint that the environment supplies for keys that are not set.

use super::super::address::endpoint_url;
use super::super::spec::{S3Auth, S3Spec, is_region};
use super::Environment;
use super::profile::Profile;

const ENDPOINT: [&str; 2] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];

/// Returns the region of the workload.
pub(super) fn region_variable(environment: &Environment) -> Option<String> {
    let region = environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
    region.map(|(_, region)| region.trim().to_owned()).filter(|region| is_region(region))
}

/// Returns the name and value of the variable that sets the S3 endpoint.
pub(super) fn endpoint_variable(environment: &Environment) -> Option<(&'static str, String)> {
    environment.first(&ENDPOINT).filter(|_| !ignores_endpoints(environment))
}

fn ignores_endpoints(environment: &Environment) -> bool {
    environment.is_true("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
}

impl S3Spec {
    /// Fills in `endpoint`, and `region` unless `has_region`, from the environment and the AWS profile.
    ///
    /// A store with its own `access_key_id` takes no endpoint from the environment: those keys were written for AWS, and
    /// the variable belongs with the environment's credentials.
    ///
    /// # Errors
    /// The endpoint from the environment is invalid.
    pub fn locate(&mut self, has_region: bool, environment: &Environment) -> Result<(), String> {
        let has_keys = self.access_key_id.is_some();
        let profile = Profile::of(self, environment);
        // The credential chain reports an unreadable profile.
        let reads_profile = !has_keys && self.auth == S3Auth::Auto;
        let mut settings =
            reads_profile.then(|| profile.settings().ok()).flatten().unwrap_or_default();
        let of_profile = settings.remove("region").filter(|region| is_region(region));
        if let Some(region) = region_variable(environment).or(of_profile).filter(|_| !has_region) {
            (self.region, self.region_is_inferred) = (region, true);
        }
        if self.endpoint.is_some() || has_keys || ignores_endpoints(environment) {
            return Ok(());
        }
        let of_profile = settings.remove("endpoint_url").filter(|_| profile.is_selected);
        let of_profile = of_profile.map(|url| ("endpoint_url in the AWS profile", url));
        if let Some((origin, endpoint)) = endpoint_variable(environment).or(of_profile) {
            endpoint_url(&endpoint).map_err(|why| format!("{why} (from {origin})"))?;
            self.endpoint = Some(endpoint);
        }
        Ok(())
    }
}
