//! Purges rows on a node without the role `dispatch`, where no row is claimed or moved meanwhile.

use std::collections::BTreeSet;

use super::{PurgeChunk, PurgeStep, Rows, choose};
use crate::dispatch::operator::purge_cursor::PurgeCursor;
use crate::model::ids::Seq;
use crate::model::ops::Ops;
use crate::ports::KvError;
use crate::queue::reclaim::Owed;
use crate::store::RowWriter;

/// Removes one chunk of the rows of hooks up to `through`, without an fsync.
pub(crate) async fn purge_without_dispatch(
    writer: &mut RowWriter,
    step: &PurgeStep,
    through: Seq,
) -> Result<PurgeChunk, KvError> {
    let Some(first) = step.states.first().copied() else { return Ok(PurgeChunk::default()) };
    let began = || PurgeCursor::begin(step.tenant, first, through, 0);
    let (mut cursor, store) = (step.cursor.clone().unwrap_or_else(began), writer.store());
    cursor.through = through;
    let (chosen, left) = choose(store, step, &cursor).await?;
    let seqs: BTreeSet<Seq> = chosen.rows().map(|row| row.seq).collect();
    let rows = Rows::read(store, &chosen).await?;
    let owed = Owed::look(store, &seqs).await?;
    let mut ops = Ops::default();
    let markers = chosen.remove(step.tenant, &rows, &mut ops);
    owed.clear(&chosen.rows().collect(), markers, &mut ops);
    writer.apply(ops.finish()).await?;
    owed.recheck(writer).await;
    let next = left.map(|(state, from)| PurgeCursor { state, from, ..cursor });
    Ok(PurgeChunk { purged: chosen.counts(), next })
}
