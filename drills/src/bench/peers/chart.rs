//! Draws the results as an SVG image: a bar chart per body size, and the rate and memory of the long runs.

use super::contender::Kind;
use super::results::{LongRun, Results, Row, Sample, grouped};

const WIDTH: f64 = 800.0;
const MARGIN: f64 = 20.0;
const LINE_HEIGHT: f64 = 22.0;

/// The left edge of the bars, and the length of the longest in each group.
const BAR_LEFT: f64 = 250.0;
const BAR_LENGTH: f64 = 370.0;

const PLOT_WIDTH: f64 = 300.0;
const PLOT_HEIGHT: f64 = 120.0;

/// The image has its own background, so it stays readable if the page's theme differs from the browser's.
const STYLE: &str = "svg{--page:#fff;--text:#1f2328;--muted:#59636e;--grid:#d1d9e0;--ack:#0969da;--full:#bc4c00;--peer:#8c959f}\
@media(prefers-color-scheme:dark){svg{--page:#0d1117;--text:#f0f6fc;--muted:#9198a1;--grid:#3d444d;--ack:#4493f8;--full:#f0883e;--peer:#656c76}}\
text{font:13px system-ui,-apple-system,'Segoe UI',Helvetica,Arial,sans-serif;fill:var(--text)}\
.title{font-size:15px;font-weight:600}.muted{fill:var(--muted)}.end{text-anchor:end}\
.page{fill:var(--page)}.grid{stroke:var(--grid)}.ack{color:var(--ack)}.full{color:var(--full)}.peer{color:var(--peer)}";

/// The elements so far, and the baseline of the last line.
#[derive(Default)]
struct Canvas {
    elements: Vec<String>,
    y: f64,
}

pub(super) fn svg(results: &Results) -> String {
    let mut canvas = Canvas { y: 8.0, ..Canvas::default() };
    canvas.line("title", "Hooks per second, each synced to disk before its ack");
    let rounds = results.rounds;
    canvas.line("muted", &format!("Medians of {rounds} rounds. Each body size has its own scale."));
    for (kib, rows) in results.by_size() {
        canvas.y += 8.0;
        canvas.line("title", &format!("{kib} KiB"));
        canvas.bars(&rows);
    }
    let runs = &results.long_runs;
    if let Some(run) = runs.first() {
        canvas.y += 16.0;
        canvas.line("title", &format!("Long run, {} KiB", run.kib));
        canvas.y += LINE_HEIGHT;
        canvas.plot(80.0, "Acks per second", runs, |sample| sample.acks_per_second);
        canvas.plot(WIDTH - MARGIN - PLOT_WIDTH, "RSS in MiB", runs, |sample| sample.rss_mib);
        canvas.y += PLOT_HEIGHT + 30.0;
        for run in runs {
            canvas.y += LINE_HEIGHT;
            canvas.rectangle(80.0, 14.0, run.kind);
            canvas.text(100.0, canvas.y, "", &run.label);
        }
    }
    let height = canvas.y + MARGIN;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">\n\
         <title>Ankusa node compared with other durable servers</title>\n<style>{STYLE}</style>\n\
         <rect class=\"page\" width=\"100%\" height=\"100%\" rx=\"6\"/>\n{}\n</svg>",
        canvas.elements.join("\n")
    )
}

impl Canvas {
    fn text(&mut self, x: f64, y: f64, class: &str, text: &str) {
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        self.elements.push(format!(r#"<text x="{x:.1}" y="{y:.1}" class="{class}">{text}</text>"#));
    }

    /// Starts a new line with text at the left margin.
    fn line(&mut self, class: &str, text: &str) {
        self.y += LINE_HEIGHT;
        self.text(MARGIN, self.y, class, text);
    }

    /// Draws a rectangle on the current line.
    fn rectangle(&mut self, x: f64, width: f64, kind: Kind) {
        let (y, class) = (self.y - 12.0, colour(kind));
        self.elements.push(format!(
            r#"<rect x="{x}" y="{y}" width="{width:.1}" height="15" rx="2" class="{class}" fill="currentColor"/>"#
        ));
    }

    fn bars(&mut self, rows: &[&Row]) {
        let highest = rows.iter().map(|row| row.rate()).fold(1.0, f64::max);
        for row in rows {
            self.line("", &row.label);
            let length = row.rate() / highest * BAR_LENGTH;
            self.rectangle(BAR_LEFT, length, row.kind);
            self.text(BAR_LEFT + length + 6.0, self.y, "", &grouped(row.rate()));
            let p99 = grouped(row.median(|turn| turn.p99_ms));
            self.text(WIDTH - MARGIN, self.y, "muted end", &format!("p99 {p99} ms"));
        }
    }

    /// Draws one figure of every run over time, below the current line. Both axes start at zero.
    fn plot(&mut self, left: f64, title: &str, runs: &[LongRun], figure: fn(&Sample) -> f64) {
        let samples = || runs.iter().flat_map(|run| &run.samples);
        let top = round_up(samples().map(figure).fold(1.0, f64::max));
        let end = samples().map(|sample| sample.second).fold(1.0, f64::max);
        let bottom = self.y + 12.0 + PLOT_HEIGHT;
        self.text(left, self.y, "", title);
        for share in [0.0, 0.5, 1.0] {
            let y = bottom - share * PLOT_HEIGHT;
            self.elements.push(format!(r#"<path d="M{left} {y}h{PLOT_WIDTH}" class="grid"/>"#));
            self.text(left - 6.0, y + 4.0, "muted end", &grouped(share * top));
        }
        self.text(left, bottom + 18.0, "muted", "0 s");
        self.text(left + PLOT_WIDTH, bottom + 18.0, "muted end", &format!("{end:.0} s"));
        for run in runs {
            let points = run.samples.iter().map(|sample| {
                let x = left + sample.second / end * PLOT_WIDTH;
                format!("{x:.1},{:.1}", bottom - figure(sample) / top * PLOT_HEIGHT)
            });
            self.elements.push(format!(
                r#"<polyline points="{}" class="{}" fill="none" stroke="currentColor" stroke-width="2"/>"#,
                points.collect::<Vec<_>>().join(" "),
                colour(run.kind)
            ));
        }
    }
}

fn colour(kind: Kind) -> &'static str {
    match kind {
        Kind::Ack => "ack",
        Kind::Full => "full",
        Kind::Floor | Kind::FloorFull | Kind::Redis | Kind::Postgres | Kind::Restate => "peer",
    }
}

/// Rounds up to one significant digit.
fn round_up(value: f64) -> f64 {
    let unit = 10_f64.powf(value.log10().floor());
    (value / unit).ceil() * unit
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::example;
    use super::*;

    #[test]
    fn bar_lengths_are_proportional_to_the_median_rates() {
        let svg = svg(&example());
        let bars = svg.lines().filter(|line| line.contains("currentColor"));
        let lengths: Vec<&str> = bars
            .map(|bar| bar.split_once("width=\"").unwrap().1.split('"').next().unwrap())
            .collect();
        assert_eq!(lengths, ["30.8", "370.0", "308.3"]);
    }
}
