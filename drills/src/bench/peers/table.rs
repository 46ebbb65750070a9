//! Formats the results as Markdown tables, which are also the text report.

use super::contender::Kind;
use super::results::{Figures, LongRun, Results, Row, Sample, grouped};
use crate::bench::Side;

/// Returns the lines of the text report that precede the bars.
pub(super) fn text(results: &Results) -> Vec<String> {
    let mut lines = results.machine.clone();
    lines.extend(results.settings.iter().map(|(name, settings)| format!("{name}: {settings}")));
    lines.push(format!("medians of {} rounds of {} s", results.rounds, results.seconds));
    lines.extend(medians(results));
    lines.extend(results.rows.iter().filter_map(|row| against_first_binary(results, row)));
    for run in &results.long_runs {
        lines.push(total(run));
        lines.extend(over_time(run));
    }
    lines.extend(quarters(&results.long_runs));
    lines.extend(results.skipped.iter().chain(&results.failures).cloned());
    lines.extend(results.unmeasured().iter().map(|name| format!("not measured: {name}")));
    lines
}

/// Returns the tables for a page: medians, targets, long runs and settings, with a list of any contenders
/// that were skipped or failed.
pub(super) fn markdown(results: &Results) -> Vec<String> {
    let targets = results.bars().into_iter().map(|bar| {
        let side = if bar.side == Side::AtMost { "At most" } else { "At least" };
        let verdict = if bar.pass { "met" } else { "missed" };
        [
            format!("`{}`", bar.name),
            format!("{:.2}", bar.value),
            format!("{side} {:.1}; {verdict}", bar.bar),
        ]
    });
    let settings =
        results.settings.iter().map(|(name, settings)| [format!("`{name}`"), settings.clone()]);
    let missing = results.skipped.iter().chain(&results.failures);
    let tables = [
        medians(results),
        table(["Ratio", "Result", "Target"], targets),
        missing.filter_map(|text| Some(format!("* {}", text.lines().next()?))).collect(),
        quarters(&results.long_runs),
        results.long_runs.iter().map(|run| format!("* {}", total(run))).collect(),
        table(["Contender", "Settings"], settings),
    ];
    let tables: Vec<_> = tables.into_iter().filter(|table| !table.is_empty()).collect();
    tables.join(&String::new())
}

fn medians(results: &Results) -> Vec<String> {
    let head = [
        "Body",
        "Contender",
        "Hooks per second",
        "Range",
        "Against Redis",
        "p50 ms",
        "p99 ms",
        "CPU µs per hook",
        "Peak RSS MiB",
        "Generator µs per hook",
        "Rejected",
    ];
    let rows = results.by_size().into_values().flatten().map(|row| {
        let optional = |figure: fn(&Figures) -> Option<f64>| {
            let median = row.median(|turn| figure(turn).unwrap_or(f64::NAN));
            if median.is_nan() { String::new() } else { grouped(median) }
        };
        let (lowest, highest) = row.range();
        let redis = results.row(Kind::Redis, row.kib);
        let is_short = row.turns.iter().any(|turn| turn.cut_short);
        [
            format!("{} KiB", row.kib),
            format!("{}{}", row.label, if is_short { " (ended at the byte limit)" } else { "" }),
            grouped(row.rate()),
            format!("{} to {}", grouped(lowest), grouped(highest)),
            redis.map(|redis| format!("{:.2}", row.rate() / redis.rate())).unwrap_or_default(),
            format!("{:.1}", row.median(|turn| turn.p50_ms)),
            format!("{:.1}", row.median(|turn| turn.p99_ms)),
            optional(|turn| turn.cpu_us),
            optional(|turn| turn.peak_rss_mib),
            grouped(row.median(|turn| turn.generator_cpu_us)),
            row.turns.iter().map(|turn| turn.rejected).sum::<u64>().to_string(),
        ]
    });
    table(head, rows)
}

fn against_first_binary(results: &Results, row: &Row) -> Option<String> {
    let first = results.row(row.kind, row.kib).filter(|_| row.binary > 0)?;
    let ratio = |figure: fn(&Figures) -> f64| row.median(figure) / first.median(figure);
    Some(format!(
        "{} KiB, {} against the first binary: rate {:.2}, p99 {:.2}, CPU per hook {:.2}",
        row.kib,
        row.label,
        ratio(|turn| turn.per_second),
        ratio(|turn| turn.p99_ms),
        ratio(|turn| turn.cpu_us.unwrap_or(f64::NAN))
    ))
}

fn total(run: &LongRun) -> String {
    format!("Long run, {} KiB, {}: {}", run.kib, run.label, run.figures)
}

fn over_time(run: &LongRun) -> Vec<String> {
    let head =
        ["Second", "Acks per second", "Deliveries per second", "Compaction cores", "RSS MiB"];
    let rows = run.samples.iter().map(|sample| {
        [
            format!("{:.1}", sample.second),
            grouped(sample.acks_per_second),
            grouped(sample.deliveries_per_second),
            format!("{:.2}", sample.compaction_cores),
            grouped(sample.rss_mib),
        ]
    });
    table(head, rows)
}

/// Summarizes each quarter of each long run.
fn quarters(runs: &[LongRun]) -> Vec<String> {
    let head = [
        "Long run",
        "Seconds",
        "Acks per second",
        "Deliveries per second",
        "Compaction cores",
        "Highest RSS MiB",
    ];
    let mut rows = Vec::new();
    for run in runs {
        let mut start = 0.0;
        for samples in run.samples.chunks(run.samples.len().div_ceil(4).max(1)) {
            let mean =
                |of: fn(&Sample) -> f64| samples.iter().map(of).sum::<f64>() / samples.len() as f64;
            let end = samples.last().map_or(start, |sample| sample.second);
            rows.push([
                format!("{}, {} KiB", run.label, run.kib),
                format!("{start:.0} to {end:.0}"),
                grouped(mean(|sample| sample.acks_per_second)),
                grouped(mean(|sample| sample.deliveries_per_second)),
                format!("{:.2}", mean(|sample| sample.compaction_cores)),
                grouped(samples.iter().map(|sample| sample.rss_mib).fold(0.0, f64::max)),
            ]);
            start = end;
        }
    }
    table(head, rows.into_iter())
}

/// Formats a table with aligned columns, or nothing if it has no rows.
fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    /// A longer cell does not widen its column.
    const WIDEST: usize = 60;
    let mut all = vec![head.map(str::to_owned), head.map(|_| "---".to_owned())];
    all.extend(rows);
    if all.len() == 2 {
        return Vec::new();
    }
    let widths: [usize; N] = std::array::from_fn(|column| {
        let lengths = all.iter().map(|row| row[column].chars().count());
        lengths.filter(|length| *length <= WIDEST).max().unwrap_or_default()
    });
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        format!("| {} |", cells.collect::<Vec<_>>().join(" | "))
    };
    all.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::example;
    use super::*;

    #[test]
    fn the_tables_show_medians_ranges_rejections_and_targets() {
        let page = markdown(&example()).join("\n");
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        let node =
            "| 16 KiB | Ankusa: ack | 12,000 | 9,000 to 30,000 | 1.20 | 0.0 | 80.0 | | | 0 | 6 |";
        assert!(page.contains(node), "{page}");
        assert!(
            page.contains("| `ack_p99_16kib_vs_redis` | 2.00 | At most 1.5; missed |"),
            "{page}"
        );
    }
}
