//! Brings a store of an older format, or one that the Elixir implementation has used, up to date.
//!
//! A migration runs on an open database, before any other user has access. It is a list of [`Step`]s. A step makes
//! *passes* over key ranges, converts a page of rows per synced batch, and ends with a batch that records its completion.
//! A step that was interrupted is repeated: it recognizes the rows that it has converted or, if it only counts rows, stores
//! a cursor in each batch.
//!
//! A step never rejects a row. It leaves an undecodable row for dispatch to dead-letter, so a migration that has begun can
//! always finish.

mod adopt;
mod bind;
mod converter;
mod formats;
pub mod import;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use self::converter::Converter;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::{
    META_FORMAT_VERSION, META_UNBOUND_ROWS, SourceKey, decimal_value, migrating_key,
};
use crate::model::ops::STORE_FORMAT;
use crate::model::sink_spec::SinkSpec;
use crate::ports::{Direction, Kv, KvError, Lane, Moment, Scan};
use crate::store::{BootError, after, check_families, format_of, undisturbed};

/// The limits of one page.
pub(crate) const PAGE_ROWS: usize = 500;
const PAGE_BYTES: usize = 4 << 20;

/// The interval between progress lines in the log.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A sentinel that the Elixir implementation writes at every open. [`Step::Adopt`] deletes it, so its presence means that
/// the store has not been adopted since.
const FOREIGN: &[u8] = SourceKey::PREFIX;

/// The sinks of each source in the configuration, by source id.
pub type ConfiguredSinks = BTreeMap<String, Vec<SinkSpec>>;

/// One step of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Converts the store to this format.
    Format(u64),
    /// Binds delivery rows to the current sinks and lanes of their sources.
    Bind,
    /// Converts the remaining conventions of the Elixir implementation, and recounts.
    Adopt,
}

impl Step {
    /// Returns its stable name.
    pub fn name(self) -> String {
        match self {
            Self::Format(to) => format!("format_{to}"),
            Self::Bind => "bind".to_owned(),
            Self::Adopt => "adopt".to_owned(),
        }
    }

    /// Describes its effect.
    pub const fn effect(self) -> &'static str {
        match self {
            Self::Format(to) => formats::effect(to),
            Self::Bind => "bind deliveries to the current sinks and lanes",
            Self::Adopt => "convert early quarantined hooks, and recount",
        }
    }

    fn passes(self) -> Vec<MigrationPass> {
        match self {
            Self::Format(to) => formats::passes(to),
            Self::Bind => bind::passes(),
            Self::Adopt => adopt::passes(),
        }
    }

    /// Returns the key of its cursor, if converting a row twice would count it twice. Such a step has one pass.
    fn cursor_key(self) -> Option<Vec<u8>> {
        if let Self::Format(to @ 4..=6) = self { Some(migrating_key(to)) } else { None }
    }
}

/// Converts one row, given its key and value. It also receives the sentinels in its range.
type Convert = fn(&mut Converter<'_>, &[u8], &[u8]) -> Result<(), KvError>;

/// A key range, and the conversion of its rows.
#[derive(Clone)]
struct MigrationPass {
    cf: Cf,
    keys: Range<Vec<u8>>,
    convert: Convert,
}

impl MigrationPass {
    fn new(cf: Cf, keys: Range<Vec<u8>>, convert: Convert) -> Self {
        Self { cf, keys, convert }
    }
}

/// The work that a store needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The store's format; `None` if it is empty.
    pub format: Option<u64>,
    pub steps: Vec<Step>,
}

impl Plan {
    /// Plans the migration of a store, without changing it.
    ///
    /// # Errors
    /// The store must not be used, or cannot be read.
    pub fn of(store: &dyn Moment) -> Result<Self, BootError> {
        let Some(format) = format_of(store)? else { return Ok(Self::default()) };
        let get = |key: &[u8]| store.get(Cf::Default, key);
        if format < STORE_FORMAT - 1 || get(FOREIGN)?.is_some() {
            check_families(store)?;
            return Ok(Self::foreign(format));
        }

        let mut steps = Vec::new();
        // Earlier releases wrote the stamp and the revisions in binary.
        if get(META_FORMAT_VERSION)? != Some(decimal_value(STORE_FORMAT)) {
            steps.push(Step::Format(STORE_FORMAT));
        }
        if get(META_UNBOUND_ROWS)?.is_some() {
            steps.push(Step::Bind);
        }
        Ok(Self { format: Some(format), steps })
    }

    /// The plan for a store of the Elixir implementation.
    pub fn foreign(format: u64) -> Self {
        let formats = (format + 1..=STORE_FORMAT).map(Step::Format);
        Self { format: Some(format), steps: formats.chain([Step::Bind, Step::Adopt]).collect() }
    }
}

/// The result of a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrated {
    pub plan: Plan,
    /// Deliveries from a 0.3 node that have no sink, because their source does not exist.
    pub unbound: u64,
    /// Counters that the recount corrected.
    pub counters_corrected: u64,
}

/// Whether the Elixir implementation has opened a store since its last migration.
pub fn is_foreign(kv: &dyn Kv) -> bool {
    matches!(kv.get(Cf::Default, FOREIGN), Ok(Some(_)))
}

/// Migrates an open store that nothing else uses. Writes nothing if the store is up to date or empty.
///
/// # Errors
/// The store was rejected and is unchanged, or a read or write failed. After a failed write, reopen the database and call
/// this again.
pub async fn run(kv: &dyn Kv, sinks: &Arc<ConfiguredSinks>) -> Result<Migrated, BootError> {
    let plan = undisturbed(kv, |store| Ok(Plan::of(store))).await??;
    let mut done = Migrated { plan: plan.clone(), ..Migrated::default() };

    for step in plan.steps {
        info!(step = step.name(), "migrating the store: {}", step.effect());
        if crate::canary::STAMP_FIRST.is_on()
            && let Step::Format(to) = step
        {
            write(kv, formats::stamp(to)).await?;
        }
        for pass in step.passes() {
            done.unbound += run_pass(kv, step, pass, sinks).await?;
        }

        // Until this batch is durable, a restart repeats the step.
        let last_batch = match step {
            Step::Format(to) => formats::stamp(to),
            Step::Bind => bind::finish(done.unbound),
            Step::Adopt => {
                let recount = undisturbed(kv, adopt::finish).await?;
                done.counters_corrected = recount.counters_corrected;
                recount.batch
            }
        };
        write(kv, last_batch).await?;
    }

    if done.unbound > 0 {
        warn!(
            deliveries = done.unbound,
            "deliveries from an Elixir 0.3 node belong to sources that do not exist, and become dead letters; add the \
             sources, restart the node, and replay them"
        );
    }
    Ok(done)
}

/// Converts the rows of a pass, and returns the number of unbound deliveries among them.
async fn run_pass(
    kv: &dyn Kv,
    step: Step,
    mut pass: MigrationPass,
    sinks: &Arc<ConfiguredSinks>,
) -> Result<u64, KvError> {
    // An interrupted step that counts rows continues after the last one that it has counted.
    if let Some(key) = step.cursor_key()
        && let Some(last) = kv.get(Cf::Default, &key)?
    {
        pass.keys.start = after(&last).max(pass.keys.start);
    }

    let mut rows = 0;
    let mut unbound = 0;
    let mut logged = Instant::now();
    loop {
        let rest = pass.clone();
        let sinks = Arc::clone(sinks);
        let page = undisturbed(kv, move |store| convert_page(store, step, rest, &sinks)).await?;
        write(kv, page.batch).await?;
        unbound += page.unbound;
        let Some(next) = page.next else { return Ok(unbound) };
        pass.keys.start = next;

        rows += page.rows;
        if logged.elapsed() >= LOG_EVERY {
            info!(step = step.name(), rows, "still migrating the store");
            logged = Instant::now();
        }
    }
}

struct ConvertedPage {
    batch: Batch,
    rows: usize,
    unbound: u64,
    /// The key at which the next page starts.
    next: Option<Vec<u8>>,
}

/// Converts the first page of `pass`.
fn convert_page(
    store: &dyn Moment,
    step: Step,
    pass: MigrationPass,
    sinks: &ConfiguredSinks,
) -> Result<ConvertedPage, KvError> {
    let MigrationPass { cf, keys, convert } = pass;
    let page = store.scan(Scan {
        cf,
        range: keys,
        direction: Direction::Forward,
        max_rows: PAGE_ROWS,
        max_bytes: PAGE_BYTES,
    })?;
    let mut converter = Converter::new(store, sinks);
    for (key, value) in &page.pairs {
        convert(&mut converter, key, value)?;
    }

    let mut batch = converter.ops.finish();
    let mut next = None;
    if let Some((last_key, _)) = page.pairs.last() {
        // The cursor is in the page's batch, so that no row is counted twice.
        if let Some(cursor_key) = step.cursor_key() {
            batch.put(Cf::Default, &cursor_key, last_key);
        }
        if page.more {
            next = Some(after(last_key));
        }
    }
    Ok(ConvertedPage { batch, rows: page.pairs.len(), unbound: converter.unbound, next })
}

/// Applies and syncs a batch, unless it is empty.
///
/// # Errors
/// The batch may or may not be durable.
pub async fn write(kv: &dyn Kv, batch: Batch) -> Result<(), KvError> {
    if batch.is_empty() {
        return Ok(());
    }
    kv.apply(batch, Lane::Background).await?;
    kv.sync().await
}
