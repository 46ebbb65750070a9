//! `ankusa ctl search`, and the lookup of a hook by a short id, an event id or an idempotency key.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Instant;

use ankusa_actors::history::{CoveredNodes, HistoryEntry, Outcome, Unreadable};
use ankusa_actors::model::dedupe::event_id;
use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId};
use ankusa_actors::model::input::format_instant;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use futures_util::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use super::super::output::shell_word;
use super::super::{print_error, print_remark, print_result};
use super::client::NodeClient;
use super::export::{Page, ScanProgress, page};
use super::jobs::RequestFailed;
use super::named::{ListedField, SelectedNames};
use super::render::{error_response, field, printable};
use super::reply::Reply;
use super::time::TimeArg;
use super::untyped::{UntypedCall, given_parameters};
use super::{gaps, other_nodes};

/// The most hooks that the node returns in one page.
const PAGE_HOOKS: usize = 1_000;
/// The most hooks that are listed for an ambiguous id.
const CANDIDATES: usize = 10;

/// The titles of the table's columns, and their fields.
const COLUMNS: [(&str, &str); 9] = [
    ("id", "id"),
    ("received_at", "received_at"),
    ("node", "node"),
    ("tenant", "tenant_id"),
    ("source", "source_id"),
    ("subpath", "subpath"),
    ("type", "event_type"),
    ("event_id", "dedupe_key"),
    ("outcome", "outcome"),
];

const NOT_IN_HISTORY: &str = "Rejected, quarantined and discarded requests are not in history: see `ankusa ctl status` and \
                              `ankusa ctl quarantine list`.";

const BEFORE_HISTORY: &str =
    "`ankusa ctl hook ID` and `ankusa ctl dlq list` find stored hooks that are older than history.";

#[derive(Debug, Args)]
pub(super) struct HookSelection {
    /// Select hooks received at or after this time: RFC 3339, Unix milliseconds, or an age such as 2h
    #[arg(long, visible_alias = "from", value_name = "TIME")]
    since: Option<TimeArg>,
    /// Select hooks received at or before this time
    #[arg(long, visible_alias = "to", value_name = "TIME")]
    until: Option<TimeArg>,
    /// Select this source's hooks
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Select this tenant's hooks
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Select hooks for this sink, as `ctl sinks` shows it. --outcome and --status then refer to it
    #[arg(long, value_name = "ID")]
    sink: Option<String>,
    #[command(flatten)]
    criteria: SearchCriteria,
    /// Select by payload, with a sink's filter such as '{json.customer: cus_9}'. Reads stored and archived hooks
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
}

/// The options of a search that no replay job has.
#[derive(Debug, Args)]
pub(super) struct SearchCriteria {
    /// Select hooks of this event type. The source needs the key event_type
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Select by hook id, 6 or more characters of its start or end, the provider's event id or the idempotency key
    #[arg(long, value_name = "ID")]
    key: Option<String>,
    /// Select hooks with this outcome
    #[arg(long, ignore_case = true)]
    #[arg(value_parser = PossibleValuesParser::new(Outcome::ALL.map(Outcome::as_str)).map(|typed| typed.to_ascii_lowercase()))]
    outcome: Option<String>,
    /// Select hooks with an attempt that got this response status, such as 503 or 5xx
    #[arg(long, value_name = "STATUS")]
    status: Option<String>,
    /// Select hooks whose body has this text, in any case. Reads stored and archived hooks
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    text: Option<String>,
}

impl SearchCriteria {
    /// Returns the query parameters.
    pub(super) fn parameters(&self) -> Vec<(&'static str, String)> {
        given_parameters([
            ("event_type", self.event_type.clone()),
            ("key", self.key.clone()),
            ("outcome", self.outcome.clone()),
            ("status", self.status.clone()),
            ("text", self.text.clone()),
        ])
    }

    pub(super) fn add_to<'a>(&'a self, named: SelectedNames<'a>) -> SelectedNames<'a> {
        named.with(ListedField::EVENT_TYPE, self.event_type.as_deref())
    }
}

impl HookSelection {
    const fn reads_payloads(&self) -> bool {
        self.filter.is_some() || self.criteria.text.is_some()
    }

    pub(super) fn named(&self) -> SelectedNames<'_> {
        let named = SelectedNames::of_hooks(
            self.source.as_deref(),
            self.tenant.as_deref(),
            self.sink.as_deref(),
        );
        self.criteria.add_to(named.during(self.since, self.until))
    }

    /// Returns the query parameters.
    pub(super) fn parameters(&self) -> Result<Vec<(&'static str, String)>, String> {
        if let Some(since) = self.since
            && let Some(until) = self.until
            && until.0 < since.0
        {
            return Err("--until is earlier than --since".to_owned());
        }

        let mut parameters = given_parameters([
            ("since", self.since.map(|time| time.to_string())),
            ("until", self.until.map(|time| time.to_string())),
            ("source_id", self.source.clone()),
            ("tenant_id", self.tenant.clone()),
            ("sink", self.sink.clone()),
            ("filter", self.filter.clone()),
        ]);
        parameters.extend(self.criteria.parameters());
        Ok(parameters)
    }
}

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// Any id of the hook, like --key
    #[arg(conflicts_with = "key")]
    id: Option<String>,
    #[command(flatten)]
    pub(super) selection: HookSelection,
    /// Maximum number of hooks to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// List every match. Without it, a search for an id stops at its first matches
    #[arg(long, conflicts_with = "limit")]
    all: bool,
}

/// The point at which a search stops, unless it reaches its limit earlier.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchExtent {
    FirstPage,
    FirstMatch,
    End,
}

struct HistorySearch {
    parameters: Vec<(&'static str, String)>,
    limit: usize,
    extent: SearchExtent,
}

pub(super) type FoundHook = Reply<HistoryEntry>;

/// The reason that the search of a node ended early.
enum SearchFailure {
    /// The node's error response, which was printed as JSON.
    Printed,
    Message(String),
}

impl From<String> for SearchFailure {
    fn from(why: String) -> Self {
        Self::Message(why)
    }
}

/// The responses of one node.
#[derive(Default)]
struct NodePages {
    own: Vec<Page<FoundHook>>,
    inherited: Vec<Page<FoundHook>>,
}

/// The facts that a node reports about all of its hooks.
struct NodeFacts {
    /// The start of a line about the node.
    prefix: String,
    /// The beginning of its history.
    oldest_at: Option<u64>,
    discarding_sources: Value,
}

/// An element of `errors` in `--json`.
#[derive(Serialize)]
struct NodeError {
    /// `None` if it was printed.
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

/// The merged result of all nodes.
#[derive(Default)]
struct SearchResult {
    /// By id, which sorts by time.
    hooks: BTreeMap<String, FoundHook>,
    /// Whether the search stopped before the oldest hook.
    more: bool,
    unreadable: Vec<Reply<Unreadable>>,
    /// The gaps in the part of the range that the search has reached.
    missing: Vec<Reply<Unreadable>>,
    undecided: gaps::UndecidedHooks,
    /// The warnings about the filter.
    warnings: BTreeSet<String>,
    /// One for each node that responded.
    nodes: Vec<NodeFacts>,
    /// One for each of those that has peers.
    covered: Vec<CoveredNodes>,
    errors: Vec<NodeError>,
    /// The node's time of the first page.
    searched_at: Option<u64>,
}

impl HistorySearch {
    /// Searches the nodes concurrently, and merges their results. `json` prints the error response of a single node, and
    /// hides the progress.
    async fn run(&self, nodes: &[NodeClient], json: bool) -> SearchResult {
        let is_fleet = nodes.len() > 1;
        let began = if json { None } else { Some(Instant::now()) };
        let search = async |node: &NodeClient| {
            let mut pages = NodePages::default();
            let mut result = self.follow(node, json && !is_fleet, began, &mut pages.own).await;
            if result.is_ok()
                && let Some(search) = self.of_inherited(&pages.own)
            {
                result = search.follow(node, json && !is_fleet, began, &mut pages.inherited).await;
            }
            (pages, result)
        };
        let results = join_all(nodes.iter().map(search)).await;

        // The pages before an error count too.
        let mut matches = SearchResult::default();
        for (node, (mut pages, result)) in nodes.iter().zip(results) {
            let name = is_fleet.then(|| node.to_string());
            matches.add_facts(name.as_deref(), &mut pages.own);
            matches.add_hooks(name.as_deref(), pages.own);
            matches.add_hooks(name.as_deref(), pages.inherited);
            match result {
                Ok(()) => {}
                Err(SearchFailure::Printed) => {
                    matches.errors.push(NodeError { error: None, node: name });
                }
                Err(SearchFailure::Message(why)) => {
                    matches.errors.push(NodeError { error: Some(why), node: name });
                }
            }
        }

        matches.keep_newest(self.limit);
        matches
    }

    /// History lacks the hooks of a peer that is gone. Returns the search for them, if the node of `pages` has any.
    fn of_inherited(&self, pages: &[Page<FoundHook>]) -> Option<Self> {
        let has_inherited = !pages.last()?.fleet.as_ref()?.inherited.is_empty();
        let has_match = pages.iter().any(|page| !page.hooks.is_empty());
        let is_enough = has_match && self.extent != SearchExtent::End;
        if !has_inherited || is_enough || is_scan(&self.parameters) {
            return None;
        }

        let mut parameters = self.parameters.clone();
        parameters.push(("inherited_only", "true".to_owned()));
        Some(Self { parameters, ..*self })
    }

    /// Follows the cursors, because the node examines a bounded number of rows per request.
    async fn follow(
        &self,
        node: &NodeClient,
        json: bool,
        began: Option<Instant>,
        pages: &mut Vec<Page<FoundHook>>,
    ) -> Result<(), SearchFailure> {
        // A frozen node accepts connections, and would delay the result by the long timeout.
        UntypedCall::get("/health").send(node).await?;

        let mut found = 0;
        let mut cursor = None::<String>;
        loop {
            let progress = ScanProgress { began, found, cursor: cursor.as_deref() };
            let target = self.target((self.limit - found).min(PAGE_HOOKS), progress.cursor);
            let (status, body) = page(node, &target, progress).await?;
            if !status.is_success() {
                let error: Value = serde_json::from_slice(&body).unwrap_or_default();
                if json {
                    print_remark(&format!("{error}\n"));
                    return Err(SearchFailure::Printed);
                }
                return Err(error_response(status, &error).into());
            }

            let page: Page<FoundHook> = serde_json::from_slice(&body)
                .map_err(|error| format!("cannot read the node's response: {error}"))?;
            found += page.hooks.len();
            cursor = page.next_cursor.clone();
            pages.push(page);

            let is_enough = match self.extent {
                SearchExtent::FirstPage => true,
                SearchExtent::FirstMatch => found > 0,
                SearchExtent::End => found >= self.limit,
            };
            if is_enough || cursor.is_none() {
                return Ok(());
            }
        }
    }

    fn target(&self, limit: usize, cursor: Option<&str>) -> String {
        let mut query = Serializer::new(String::new());
        query.extend_pairs(&self.parameters).append_pair("limit", &limit.to_string());
        query.extend_pairs(cursor.map(|cursor| ("cursor", cursor)));
        format!("/v1/history?{}", query.finish())
    }
}

/// Whether a search reads the payloads instead of history.
fn is_scan(parameters: &[(&'static str, String)]) -> bool {
    parameters.iter().any(|(name, _)| matches!(*name, "filter" | "text"))
}

/// Adds the name of its node to the JSON of `item`, if there are several nodes.
fn tagged<T>(mut item: Reply<T>, node: Option<&str>) -> Reply<T> {
    if let (Some(node), Some(fields)) = (node, item.json.as_object_mut()) {
        fields.insert("node".to_owned(), json!(node));
    }
    item
}

/// Returns the start of a line about a node. It is empty if there is only one node.
fn prefix(node: Option<&str>) -> String {
    node.map(|node| format!("{node}: ")).unwrap_or_default()
}

impl SearchResult {
    /// Takes the members that describe the entire search of a node. Only those of the last page count.
    fn add_facts(&mut self, node: Option<&str>, pages: &mut [Page<FoundHook>]) {
        let Some(last) = pages.last_mut() else { return };
        self.nodes.push(NodeFacts {
            prefix: prefix(node),
            oldest_at: last.oldest_at,
            discarding_sources: last.discarding_sources.take(),
        });
        self.missing.extend(last.missing.drain(..).map(|gap| tagged(gap, node)));
        self.covered.extend(last.fleet.take());
    }

    fn add_hooks(&mut self, node: Option<&str>, pages: Vec<Page<FoundHook>>) {
        self.more |= pages.last().is_some_and(|last| last.next_cursor.is_some());
        for page in pages {
            self.searched_at = self.searched_at.or(page.searched_at);
            self.warnings.extend(page.warnings.iter().map(|text| printable(text)));
            self.undecided.add(page.undecided, page.without_history);
            self.unreadable.extend(page.unreadable.into_iter().map(|range| tagged(range, node)));
            for hook in page.hooks {
                // Nodes can share an archive, but only the one that accepted a hook has its outcome.
                let id = hook.id.to_string();
                if self.hooks.get(&id).is_none_or(|known| known.outcome == Outcome::Unknown) {
                    self.hooks.insert(id, tagged(hook, node));
                }
            }
        }
    }

    /// Drops the hooks beyond `limit`. If older hooks are left out, so are the gaps among them.
    fn keep_newest(&mut self, limit: usize) {
        while self.hooks.len() > limit {
            self.hooks.pop_first();
            self.more = true;
        }
        if self.more
            && let Some(oldest) = self.hooks.values().next()
        {
            self.missing.retain(|gap| gap.to >= oldest.id.at_ms());
        }
    }

    fn is_complete(&self) -> bool {
        self.unreadable.is_empty() && self.errors.is_empty()
    }

    fn has_gap(&self, is_scan: bool, needs_all: bool) -> bool {
        self.missing.iter().any(|gap| gap.may_hide_match(is_scan, needs_all))
    }

    /// Prints the ranges and the nodes that could not be searched.
    fn report(&self) {
        for text in &self.warnings {
            print_error(format_args!("warning: {text}"));
        }
        self.undecided.report();

        for range in &self.unreadable {
            let [from, to, why] =
                ["from", "to", "reason"].map(|name| field(name, &range.json[name]));
            print_error(format_args!(
                "{}the result is incomplete: cannot read the hooks from {from} to {to}: {why}",
                prefix(range.json["node"].as_str())
            ));
        }

        for failure in &self.errors {
            if let Some(why) = &failure.error {
                // Connection errors start with the URL.
                let prefix = prefix(failure.node.as_deref());
                print_error(format_args!("{prefix}{}", why.trim_prefix(&prefix)));
            }
        }
    }

    fn report_gaps(&self) {
        gaps::report(self.missing.iter().map(|gap| (prefix(gap.json["node"].as_str()), &**gap)));
        for node in &self.nodes {
            gaps::report_discarding(&node.prefix, &node.discarding_sources);
        }
        other_nodes::report(&self.covered);
    }

    fn table(&self) -> String {
        let has_tenants = self.hooks.values().any(|hook| hook.tenant_id != DEFAULT_TENANT);
        let has_subpaths = self.hooks.values().any(|hook| hook.json.get("subpath").is_some());
        let hooks = self.hooks.values().rev();
        let rows: Vec<_> = hooks.map(|hook| row(hook, has_tenants, has_subpaths)).collect();
        super::table("hooks", &json!({"hooks": rows}))
    }

    /// Explains what an empty result of a search of history does not rule out.
    fn history_limits(&self) -> String {
        let mut text = String::new();
        for NodeFacts { prefix, oldest_at, .. } in &self.nodes {
            text += &match oldest_at {
                Some(at) => format!("{prefix}History begins at {}.\n", format_instant(*at)),
                None => format!("{prefix}History is empty.\n"),
            };
        }
        text + NOT_IN_HISTORY
    }

    /// Returns the standard output of `ctl search`.
    fn output(&self, is_scan: bool, json: bool) -> String {
        let has_printed_error = self.errors.iter().any(|failure| failure.error.is_none());
        if has_printed_error {
            String::new()
        } else if json {
            format!("{}\n", self.to_json())
        } else if !self.hooks.is_empty() {
            self.table()
        } else if !self.is_complete() {
            // An incomplete search must not claim that nothing matches.
            String::new()
        } else if is_scan {
            "No stored or archived hook matches.\n".to_owned()
        } else {
            format!("No hook matches.\n{}\n{BEFORE_HISTORY}\n", self.history_limits())
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "hooks": self.hooks.values().rev().collect::<Vec<_>>(),
            "more": self.more,
            "oldest_at": self.nodes.iter().filter_map(|node| node.oldest_at).max(),
            "unreadable": self.unreadable,
            "missing": self.missing,
            "undecided": self.undecided.all,
            "errors": self.errors,
        })
    }
}

/// Returns the cells of a hook by title. The tenant is shown only if `has_tenants`, and the subpath if `has_subpaths`.
fn row(hook: &FoundHook, has_tenants: bool, has_subpaths: bool) -> Value {
    let mut row = json!({});
    for (title, name) in COLUMNS {
        if let Some(value) = hook.json.get(name)
            && (has_tenants || title != "tenant")
        {
            row[title] = value.clone();
        } else if title == "subpath" && has_subpaths {
            row[title] = Value::Null;
        }
    }

    row["event_id"] = provider_event_id(&hook.json["dedupe_key"]);

    let deliveries = hook.deliveries.iter().map(|delivery| {
        let to = delivery.replayed_to.as_ref().map(|to| format!("→{to}")).unwrap_or_default();
        format!("{}{to}={}", delivery.sink, delivery.outcome.as_str())
    });
    row["deliveries"] = deliveries.collect();
    row
}

/// Returns the provider's part of a dedupe key, which can end with the digest of its endpoint.
pub(super) fn provider_event_id(dedupe_key: &Value) -> Value {
    json!(dedupe_key.as_str().map(|key| String::from_utf8_lossy(event_id(key.as_bytes()))))
}

/// Exits 1 if the search is incomplete, or if it finds nothing and a gap may hide a match.
pub(super) async fn run(
    nodes: &[NodeClient],
    args: &SearchArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let mut parameters = args.selection.parameters()?;
    parameters.extend(args.id.clone().map(|id| ("key", id)));
    let is_lookup = !args.all && parameters.iter().any(|(name, _)| *name == "key");
    let extent = if is_lookup { SearchExtent::FirstMatch } else { SearchExtent::End };
    let limit =
        if args.all { usize::MAX } else { usize::try_from(args.limit).unwrap_or(usize::MAX) };
    let matches = HistorySearch { parameters, limit, extent }.run(nodes, json).await;

    let is_complete = matches.is_complete();
    let is_scan = args.selection.reads_payloads();
    let printed = print_result(&matches.output(is_scan, json));
    if matches.more && !json && is_complete {
        print_error(if is_lookup {
            "the search has stopped at the first match; --all checks whether another hook has this id too"
        } else {
            "older hooks may match too; --all lists them"
        });
    }
    if let Some(word) = &args.id
        && matches.hooks.is_empty()
        && !is_scan
        && !json
    {
        let word = shell_word(printable(word));
        print_error(format_args!(
            "Only ids were searched. For the bodies: ankusa ctl search --text {word}"
        ));
    }
    matches.report();
    matches.report_gaps();

    // The queue can have such hooks after their history has expired.
    let is_unfinished =
        matches!(args.selection.criteria.outcome.as_deref(), Some("dead" | "retrying" | "pending"));
    let is_inconclusive = matches.hooks.is_empty() && matches.has_gap(is_scan, is_unfinished);
    Ok(if is_complete && !is_inconclusive { printed } else { ExitCode::FAILURE })
}

pub(super) struct MatchingHooks {
    /// Oldest first.
    pub(super) hooks: Vec<FoundHook>,
    /// Hooks that may match were left out.
    pub(super) is_partial: bool,
    /// The node's time at the start of the search.
    pub(super) searched_at: Option<u64>,
}

/// Returns up to `limit` matches, and reports the hooks that were left out although they may match.
pub(super) async fn matching(
    node: &NodeClient,
    parameters: Vec<(&'static str, String)>,
    limit: usize,
) -> Result<MatchingHooks, String> {
    let is_scan = is_scan(&parameters);
    let search = HistorySearch { parameters, limit, extent: SearchExtent::End };
    let matches = search.run(std::slice::from_ref(node), false).await;
    if let Some(failure) = matches.errors.first() {
        return Err(printable(failure.error.as_deref().unwrap_or_default()));
    }

    matches.report();
    matches.report_gaps();
    // The node has each undecided hook, even if its history is expired.
    let is_partial =
        matches.has_gap(is_scan, true) || !matches.is_complete() || matches.undecided.all > 0;
    let hooks = matches.hooks.into_values().collect();
    Ok(MatchingHooks { hooks, is_partial, searched_at: matches.searched_at })
}

/// Returns the id of the one hook that `typed` names, after the nodes did not find it as a hook id. `None` leaves their
/// response in effect. `must_be_unique` searches all of history instead of stopping at the first match.
pub(super) async fn identify(
    nodes: &[NodeClient],
    typed: &str,
    must_be_unique: bool,
) -> Result<Option<String>, Unidentified> {
    // A provider's event id can have the form of a hook id. More often it is a hook id, which does not justify a scan.
    let as_id = HookId::parse_typed(typed);
    let extent = if as_id.is_some() {
        SearchExtent::FirstPage
    } else if must_be_unique {
        SearchExtent::End
    } else {
        SearchExtent::FirstMatch
    };
    let parameters = vec![("key", typed.to_owned())];
    let matches = HistorySearch { parameters, limit: CANDIDATES, extent }.run(nodes, false).await;

    // It is a hook id after all, unless history has it only as another kind of id.
    if let Some(id) = as_id
        && (matches.hooks.is_empty() || matches.hooks.contains_key(id.as_str()))
    {
        return Ok(None);
    }

    matches.report();
    if matches.hooks.is_empty() {
        matches.report_gaps();
    }
    let typed = printable(typed);
    let is_complete = matches.is_complete();
    let ambiguous = |message| Unidentified { error: "ambiguous_id", message };
    match matches.hooks.len() {
        0 if !is_complete => Ok(None),
        0 => Err(Unidentified {
            error: "hook_not_found",
            message: format!("no hook has the id {typed}.\n{}", matches.history_limits()),
        }),
        1 if must_be_unique && !is_complete => {
            Err(ambiguous(format!("{typed} may name another hook too; use the full id")))
        }
        1 => Ok(matches.hooks.into_keys().next()),
        _ => Err(ambiguous(format!(
            "{typed} names several hooks; use the id of one:\n{}",
            matches.table().trim_end()
        ))),
    }
}

/// An error of [`identify`], with the fields of a node's error.
#[derive(serde::Serialize)]
pub(super) struct Unidentified {
    error: &'static str,
    message: String,
}

impl Unidentified {
    /// With `json`, also prints the error as a node would send it.
    pub(super) fn report(self, json: bool) -> RequestFailed {
        if json {
            print_remark(&format!("{}\n", json!(self)));
        }
        let Self { error, message } = self;
        RequestFailed { code: Some(error.to_owned()), text: format!("{error}: {message}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_before_history_is_a_gap_only_after_a_loss() {
        for lost in [false, true] {
            let gap = json!({"from": 0, "to": 6, "reason": "", "lost": lost});
            let missing = vec![serde_json::from_value(gap).unwrap()];
            assert_eq!(
                SearchResult { missing, ..SearchResult::default() }.has_gap(false, false),
                lost
            );
        }
    }

    #[test]
    fn expired_history_is_a_gap_only_if_its_hooks_remain_and_are_needed() {
        for remain in [false, true] {
            let gap = json!({"from": 1, "to": 6, "reason": "", "retained_since": 7, "hooks_remain": remain});
            let missing = vec![serde_json::from_value(gap).unwrap()];
            let matches = SearchResult { missing, ..SearchResult::default() };
            assert_eq!([false, true].map(|it| matches.has_gap(false, it)), [false, remain]);
        }
    }

    #[test]
    fn an_outcome_is_read_in_lower_case() {
        let command = SearchCriteria::augment_args(clap::Command::new("search"));
        let matches = command.try_get_matches_from(["search", "--outcome", "DEAD"]).unwrap();
        assert_eq!(matches.get_one::<String>("outcome").unwrap(), "dead");
    }
}
