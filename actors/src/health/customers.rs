//! The findings about runtime sources, which a reload cannot change, and whose secrets often belong to a customer.

use std::collections::BTreeSet;

use super::dependencies::Dependency;
use super::findings::{Finding, Severity};
use super::words::shell_word;
use super::{Health, Kind};
use crate::model::ids::DEFAULT_TENANT;

/// Many tenants fail if they are at least this many, and one in `MANY_ONE_IN` of all. The cause is then probably the operator's,
/// such as a proxy that changes requests.
const MANY_TENANTS: usize = 3;
const MANY_ONE_IN: usize = 10;

const RELOAD: &str = "run `ankusa ctl reload`";

/// Returns the tenant and the name of a runtime source. No other id has a dot.
pub(super) fn runtime_source(source_id: &str) -> Option<(&str, &str)> {
    source_id.split_once('.')
}

/// Returns the tenant of a runtime source, unless that is the operator's own.
fn customer_of(source_id: &str) -> Option<&str> {
    runtime_source(source_id).map(|(tenant, _)| tenant).filter(|tenant| *tenant != DEFAULT_TENANT)
}

/// Returns the customer whose wrong secret a finding is about.
fn with_wrong_secret(finding: &Finding) -> Option<&str> {
    let is_of_secret =
        finding.dependency == Dependency::Secret && finding.kind != Kind::KeysFailing;
    customer_of(&finding.key.source_id).filter(|_| is_of_secret)
}

impl Health {
    /// Makes the wrong secret of one customer a warning, because only that customer knows the right one.
    pub(super) fn calm_customers(&self, open: &mut [Finding]) {
        let critical = open.iter().filter(|finding| finding.severity == Severity::Critical);
        let failing = BTreeSet::from_iter(critical.filter_map(with_wrong_secret)).len();
        let are_many = failing >= MANY_TENANTS && {
            let all = self.sources.iter().filter_map(|source| customer_of(&source.source_id));
            failing * MANY_ONE_IN >= BTreeSet::from_iter(all).len()
        };

        for finding in open {
            let Some(tenant) = with_wrong_secret(finding).map(str::to_owned) else { continue };
            finding.note("Owner", format!("the tenant {tenant}"));
            if !are_many {
                finding.severity = Severity::Warning;
            }
        }
    }

    /// Puts the command that applies a repair into the step. `{apply}` follows a change of the source, and `{apply_sink}` one of a
    /// key that the sink's destination has, if it [refers to one](super::SinkStatus::destination_name).
    pub(super) fn name_way_to_apply(&self, finding: &mut Finding, has_destination: bool) {
        let step = finding.step();
        if !step.contains("{apply") {
            return;
        }

        let of_source = self.way_to_apply(&finding.key.source_id);
        let of_sink = if has_destination { RELOAD } else { &of_source };
        finding.next(step.replace("{apply}", &of_source).replace("{apply_sink}", of_sink));
    }

    fn way_to_apply(&self, source_id: &str) -> String {
        let Some((tenant, name)) = runtime_source(source_id) else { return RELOAD.to_owned() };
        let verb = match self.source(source_id) {
            Some(_) => "patch",
            // A patch needs a source that exists and is readable.
            None if self.has_source_store => "put",
            None => return RELOAD.to_owned(),
        };
        format!("run `ankusa ctl sources {verb} {} {} FILE`", shell_word(tenant), shell_word(name))
    }
}
