//! `ankusa ctl traffic`: counts from history, or without options the node's samples of the last hour.

use std::collections::BTreeSet;
use std::process::ExitCode;

use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::api::history_traffic::{GetHistoryTraffic, HistoryTraffic, TrafficQuery};
use ankusa_actors::api::traffic::GetTraffic;
use ankusa_actors::history::traffic::{CountedUnit, TrafficField, TrafficGrouping, TrafficRow};
use ankusa_actors::model::input::format_instant;
use clap::Args;
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use jiff::tz::TimeZone;

use super::super::{print_error, print_result};
use super::call::{ApiCall, JOB_TIMEOUT};
use super::client::NodeClient;
use super::columns::fitted;
use super::confirm::counted;
use super::error::CtlError;
use super::gaps;
use super::render::{NOTHING, OutputShape, age, printable};
use super::scan::{in_turn, must_respond};
use super::search::HookSelection;

/// The label in every field of the row that sums up the remaining groups.
const REST: &str = "(rest)";

const FIGURE_HEADINGS: [&str; 8] = [
    "FIRST TRY",
    "RETRIED",
    "WAITING",
    "UNDELIVERED",
    "OTHER",
    "HANDLER P50",
    "HANDLER P95",
    "DELAY P95",
];

#[derive(Debug, Args)]
pub(super) struct TrafficArgs {
    /// Print a row for each value of these fields: any of hour, day, source, type, tenant, sink and status, separated by commas.
    /// Hours and days are those of this machine's time zone, or of TZ
    #[arg(long, value_name = "FIELDS", value_delimiter = ',')]
    by: Vec<TrafficField>,
    #[command(flatten)]
    pub(super) selection: HookSelection,
}

/// Exits 1 if hooks could not be read, or if it counts none and a gap may hide some.
pub(super) async fn run(
    node: &NodeClient,
    args: &TrafficArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let criteria = args.selection.criteria()?;
    if args.by.is_empty() && criteria == HookCriteria::default() {
        return ApiCall::<GetTraffic>::new().show(node, OutputShape::Rows("intervals"), json).await;
    }
    if criteria.reads_payloads() {
        return Err("traffic is counted from history, which has no bodies for --text or --filter; use `ankusa ctl search`".into());
    }

    let by = args.by.iter().map(|field| field.as_str()).collect::<Vec<_>>().join(",");
    let by = Some(by).filter(|by| !by.is_empty());
    let query = TrafficQuery { criteria, by, time_zone: local_time_zone()? };
    let grouping = query.grouping().map_err(|_| "this machine's time zone is unknown; set TZ")?;

    must_respond(node).await?;
    let call = ApiCall::<GetHistoryTraffic>::new().query(&query).timeout(JOB_TIMEOUT);
    let traffic = in_turn(|| call.fetch(node)).await?;
    let printed = print_result(&if json {
        format!("{}\n", traffic.json)
    } else {
        table(&traffic, &grouping) + &summary(&traffic, &grouping.time_zone)
    });
    report_uncounted(&traffic);

    let has_gap = traffic.missing.iter().any(|gap| gap.may_hide_match(false, false));
    let is_inconclusive = traffic.total.count == 0 && has_gap;
    Ok(if traffic.unreadable.is_empty() && !is_inconclusive { printed } else { ExitCode::FAILURE })
}

/// A zone without a name, such as a copy in `/etc/localtime`, is sent as its current offset. `None` leaves the node with UTC.
///
/// # Errors
/// `TZ` names no zone.
fn local_time_zone() -> Result<Option<String>, String> {
    let zone = match (TimeZone::try_system(), std::env::var("TZ")) {
        (Ok(zone), _) => zone,
        (Err(_), Ok(name)) => {
            return Err(format!(
                "TZ={name:?} is not a time zone; write one such as Europe/Berlin or UTC"
            ));
        }
        (Err(_), Err(_)) => return Ok(None),
    };
    let text = |zone: &TimeZone| DateTimePrinter::new().time_zone_to_string(zone).ok();
    Ok(text(&zone).or_else(|| text(&TimeZone::fixed(zone.to_offset(Timestamp::now())))))
}

fn table(traffic: &HistoryTraffic, grouping: &TrafficGrouping) -> String {
    if traffic.rows.is_empty() {
        return String::new();
    }

    let mut headings: Vec<_> =
        grouping.fields.iter().map(|field| field.as_str().to_uppercase()).collect();
    let unit = match traffic.unit {
        CountedUnit::Hooks => "HOOKS",
        CountedUnit::Deliveries => "DELIVERIES",
        CountedUnit::Attempts => "ATTEMPTS",
    };
    headings.extend([unit].into_iter().chain(FIGURE_HEADINGS).map(str::to_owned));

    let mut table = vec![headings];
    for row in &traffic.rows {
        let own = &row.figures;
        let counts =
            [own.count, own.first_try, own.retried, own.waiting, own.undelivered, own.other];
        let times = [own.handler_p50_ms, own.handler_p95_ms, own.delay_p95_ms];

        let names = grouping.fields.iter().map(|field| name(row, *field, &grouping.time_zone));
        let figures = counts.map(|count| count.to_string()).into_iter().chain(times.map(duration));
        table.push(names.chain(figures).collect());
    }
    fitted(&table)
}

fn name(row: &TrafficRow, field: TrafficField, zone: &TimeZone) -> String {
    let group = &row.group;
    let name = match field {
        TrafficField::Hour => period(row, zone, "%F %H:00"),
        TrafficField::Day => period(row, zone, "%F"),
        TrafficField::Source => group.source_id.clone(),
        TrafficField::Type => group.event_type.clone(),
        TrafficField::Tenant => group.tenant_id.clone(),
        TrafficField::Sink => group.sink.clone(),
        TrafficField::Status => group.status.map(|status| status.to_string()),
    };
    printable(name.as_deref().unwrap_or(if row.is_rest { REST } else { NOTHING }))
}

/// Names a row's hour or day, and marks one of which the range has only a part.
fn period(row: &TrafficRow, zone: &TimeZone, format: &str) -> Option<String> {
    let (since, until) = row.since.zip(row.until)?;

    // The offset tells apart the two hours that have one name when the clocks go back.
    let exact = if format.contains("%H") { &format!("{format}%z") } else { format };
    let outside = [since.saturating_sub(1), until.saturating_add(1)];
    let is_part = outside.into_iter().any(|ms| local(ms, zone, exact) == local(since, zone, exact));
    Some(local(since, zone, format) + if is_part { " (part)" } else { "" })
}

fn duration(ms: Option<u64>) -> String {
    match ms {
        Some(ms @ 1_000..60_000) => format!("{:.1}s", ms as f64 / 1e3),
        Some(ms) => age(ms),
        None => NOTHING.to_owned(),
    }
}

fn local(ms: u64, zone: &TimeZone, format: &str) -> String {
    let at = Timestamp::from_millisecond(ms.cast_signed()).unwrap_or(Timestamp::MAX);
    at.to_zoned_datetime(zone.clone()).strftime(format).to_string()
}

/// The first and the last period can be cut by the range, so this line shows it.
fn summary(traffic: &HistoryTraffic, zone: &TimeZone) -> String {
    let bound = |word, ms: Option<u64>| {
        ms.map_or_default(|ms| format!(" {word} {}", local(ms, zone, "%F %H:%M")))
    };
    format!(
        "{}{}{}; time zone {}\n",
        counted(traffic.total.count, "hook"),
        bound("since", traffic.since.or(traffic.oldest_at)),
        bound("until", traffic.until),
        printable(&traffic.time_zone),
    )
}

fn report_uncounted(traffic: &HistoryTraffic) {
    traffic.unreadable.iter().map(gaps::describe_unreadable).for_each(print_error);
    gaps::report(traffic.missing.iter().map(|gap| (String::new(), gap)));

    // An expired gap has named the start of history already.
    if traffic.begins_before_history && !traffic.missing.iter().any(gaps::is_expired) {
        print_error(match traffic.oldest_at.map(format_instant) {
            Some(start) => {
                format!("note: the range begins before the history, which begins at {start}")
            }
            None => "note: the history has no hooks yet".to_owned(),
        });
    }

    let fleet = traffic.fleet.iter();
    let peers = fleet.flat_map(|fleet| fleet.elsewhere.keys().chain(&fleet.inherited));
    let peers: BTreeSet<_> = peers.map(|node| printable(node)).collect();
    if !peers.is_empty() {
        let peers = Vec::from_iter(peers).join(", ");
        print_error(format_args!(
            "note: each node counts its own history, so the hooks of {peers} are not included"
        ));
    }
}
