//! Reads the rows that relate a store to its intake log.

use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::intake::{
    BadIntakeRow, FIRST_INCARNATION, IntakeMeta, LogState, Producer, Unlogged,
};
use crate::model::keys::meta::{
    META_INTAKE_BACK_FILL, META_INTAKE_REPLAY_END, META_INTAKE_UNLOGGED,
};
use crate::model::keys::{META_INCARNATION, META_INCARNATION_PENDING, read_u64};
use crate::model::lifecycle::Incarnations;
use crate::ports::KvError;
use crate::store::StoreHandle;

/// # Errors
/// A read failed, or a row is malformed.
pub fn read_meta(store: &StoreHandle) -> Result<IntakeMeta, KvError> {
    let [node, partition, offset, watermark] =
        IntakeMeta::KEYS.map(|key| store.get(Cf::Default, key));
    let values = [node?, partition?, offset?, watermark?];
    IntakeMeta::decode(values.each_ref().map(Option::as_deref)).map_err(corrupt)
}

/// Returns the default for a store that no recovery of this release has seen.
pub(crate) fn read_log_state(store: &StoreHandle) -> Result<LogState, KvError> {
    let [state, writer] = LogState::KEYS.map(|key| store.get(Cf::Default, key));
    let state = LogState::decode([state?.as_deref(), writer?.as_deref()]).map_err(corrupt)?;
    state.with_back_fill(store.get(Cf::Default, META_INTAKE_BACK_FILL)?.as_deref()).map_err(corrupt)
}

pub(crate) fn read_unlogged(store: &StoreHandle) -> Result<Unlogged, KvError> {
    Unlogged::decode(store.get(Cf::Default, META_INTAKE_UNLOGGED)?.as_deref()).map_err(corrupt)
}

/// Returns the position at which the running node's part of a recovery ends, if there is one.
///
/// # Errors
/// The read failed.
pub(crate) fn replay_end(store: &StoreHandle) -> Result<Option<u64>, KvError> {
    Ok(store.get(Cf::Default, META_INTAKE_REPLAY_END)?.map(|end| read_u64(&end).unwrap_or(0)))
}

fn corrupt(error: BadIntakeRow) -> KvError {
    KvError { class: FailureClass::Corruption, op: "get", detail: error.to_string() }
}

/// Returns the identity of `node` in the store's current incarnation.
///
/// # Errors
/// A read failed.
pub(crate) fn read_producer(store: &StoreHandle, node: &str) -> Result<Producer, KvError> {
    Ok(Producer::new(node, &read_incarnation(store)?))
}

pub(crate) fn read_incarnation(store: &StoreHandle) -> Result<String, KvError> {
    // One batch moves the pending id into the history, so reads in this order cannot miss both.
    if let Some(pending) = store.get(Cf::Default, META_INCARNATION_PENDING)? {
        return Ok(String::from_utf8_lossy(&pending).into_owned());
    }
    // A malformed history does not stop the node. At worst, the store counts as restored once more.
    let history = Incarnations::decode(store.get(Cf::Default, META_INCARNATION)?.as_deref());
    Ok(history.unwrap_or_default().of(u64::MAX).unwrap_or(FIRST_INCARNATION).to_owned())
}
