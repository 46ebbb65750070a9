//! The increase of the node's counters and histograms between two scrapes of `/metrics`.

/// The text of an earlier and a later scrape.
pub(super) struct Scrapes<'a> {
    pub(super) before: &'a str,
    pub(super) after: &'a str,
}

impl Scrapes<'_> {
    /// Formats the increase of a counter for each value of a label.
    pub(super) fn counts(&self, name: &str, label: &str) -> String {
        list(self.increases(name, label))
    }

    /// Returns the increase of a counter, summed over its series.
    pub(super) fn total(&self, name: &str) -> f64 {
        self.increases(name, "instance").iter().fold(0.0, |total, (_, count)| total + count)
    }

    /// Formats the number of new samples in each bucket of a histogram, by the bucket's upper bound.
    pub(super) fn histogram(&self, name: &str) -> String {
        let mut buckets = self.increases(&format!("{name}_bucket"), "le");
        // A scraped bucket includes all lower ones.
        let mut lower = 0.0_f64;
        for (_, count) in &mut buckets {
            let cumulative = *count;
            *count -= lower;
            lower = cumulative;
        }
        list(buckets)
    }

    /// Returns the increase for each value of a label, in the order of the later scrape.
    fn increases(&self, name: &str, label: &str) -> Vec<(String, f64)> {
        let mut sums: Vec<(String, f64)> = Vec::new();
        for (text, sign) in [(self.after, 1.0_f64), (self.before, -1.0)] {
            for (value, count) in text.lines().filter_map(|line| parse(line, name, label)) {
                match sums.iter_mut().find(|(known, _)| *known == value) {
                    Some((_, sum)) => *sum += sign * count,
                    None => sums.push((value, sign * count)),
                }
            }
        }
        sums
    }
}

/// Returns the value of the label and the sample, if the line is a series of this metric.
fn parse(line: &str, name: &str, label: &str) -> Option<(String, f64)> {
    let (labels, sample) = line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} ")?;
    let value = labels.split(',').find_map(|pair| pair.strip_prefix(label)?.strip_prefix('='))?;
    Some((value.trim_matches('"').to_owned(), sample.parse().ok()?))
}

/// Formats the counts that are above zero.
fn list(counts: Vec<(String, f64)>) -> String {
    let counts = counts.into_iter().filter(|(_, count)| *count > 0.0);
    let items: Vec<String> = counts.map(|(value, count)| format!("{value}: {count:.0}")).collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_lists_the_new_samples_of_each_bucket() {
        let scrape = |counts: [u32; 4]| {
            let buckets = ["0.5", "2.5", "10", "+Inf"].into_iter().zip(counts);
            let lines =
                buckets.map(|(le, n)| format!("t_bucket{{instance=\"x\",le=\"{le}\"}} {n}"));
            lines.collect::<Vec<_>>().join("\n")
        };
        let (before, after) = (scrape([1, 2, 2, 2]), scrape([6, 7, 9, 10]));
        let scrapes = Scrapes { before: &before, after: &after };
        assert_eq!(scrapes.histogram("t"), "0.5: 5, 10: 2, +Inf: 1");
        assert_eq!(scrapes.histogram("absent"), "none");
    }

    #[test]
    fn a_counter_is_summed_by_label_and_found_by_its_complete_name() {
        let before = "n{instance=\"x\",s=\"a\",r=\"ok\"} 1\n";
        let after = "# TYPE n counter\nn{instance=\"x\",s=\"a\",r=\"ok\"} 3\n\
                     n{instance=\"x\",s=\"b\",r=\"ok\"} 4\nn{instance=\"x\",s=\"b\",r=\"error\"} 1\n\
                     n_more{instance=\"x\",r=\"ok\"} 9\n";
        let scrapes = Scrapes { before, after };
        assert_eq!(scrapes.counts("n", "r"), "ok: 6, error: 1");
        assert_eq!(scrapes.total("n"), 7.0);
    }
}
