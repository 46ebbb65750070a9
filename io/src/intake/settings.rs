//! Reads the settings of the intake topic from what the brokers report.

use std::str::FromStr;

use ankusa_actors::ports::TopicSettings;

pub(super) struct Partition {
    pub(super) id: i32,
    /// Negative if there is none.
    pub(super) leader: i32,
    pub(super) replicas: u32,
}

pub(super) fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Returns the settings, with a safe value for each one that the brokers do not report, and the names of those.
pub(super) fn topic_settings<'a>(
    partitions: &[Partition],
    value: impl Fn(&str) -> Option<&'a str>,
) -> (TopicSettings, Vec<&'static str>) {
    let mut reported = ReportedSettings { value, unreported: Vec::new() };
    let settings = TopicSettings {
        partitions: count(partitions.len()),
        replicas: partitions.iter().map(|partition| partition.replicas).min().unwrap_or(0),
        min_insync_replicas: reported.get("min.insync.replicas", 2),
        unclean_leader_election: reported.get("unclean.leader.election.enable", false),
        // A negative limit is unlimited.
        retention_ms: u64::try_from(reported.get("retention.ms", -1_i64)).ok(),
        retention_bytes: u64::try_from(reported.get("retention.bytes", -1_i64)).ok(),
        is_compacted: reported.get("cleanup.policy", String::new()).contains("compact"),
        max_message_bytes: reported.get("max.message.bytes", u64::MAX),
    };
    (settings, reported.unreported)
}

struct ReportedSettings<F> {
    /// Looks up a setting by name.
    value: F,
    unreported: Vec<&'static str>,
}

impl<'a, F: Fn(&str) -> Option<&'a str>> ReportedSettings<F> {
    /// Returns `safe` for a setting that is missing or invalid, and records its name.
    fn get<T: FromStr>(&mut self, name: &'static str, safe: T) -> T {
        if let Some(text) = (self.value)(name)
            && let Ok(value) = text.parse()
        {
            return value;
        }
        self.unreported.push(name);
        safe
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ankusa_actors::intake::IntakeSettings;
    use ankusa_actors::intake::recovery::topic_problems;

    use super::*;

    #[test]
    fn an_unreported_setting_is_named_and_the_others_are_still_checked() {
        let reported = BTreeMap::from([
            ("retention.ms", "604800000"),
            ("retention.bytes", "-1"),
            ("cleanup.policy", "compact,delete"),
            ("max.message.bytes", "10485760"),
        ]);
        let partitions = [Partition { id: 0, leader: 1, replicas: 3 }];
        let (topic, unreported) = topic_settings(&partitions, |name| reported.get(name).copied());
        assert_eq!(unreported, ["min.insync.replicas", "unclean.leader.election.enable"]);
        let problems = topic_problems(&topic, &IntakeSettings::new("node-a"));
        assert!(
            matches!(&problems[..], [one] if one.starts_with("cleanup.policy")),
            "{problems:?}"
        );
    }
}
