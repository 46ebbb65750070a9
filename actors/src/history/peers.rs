//! The part of a fleet's hooks that a search or a replay on one node covers.
//!
//! The hooks of a running peer are not a gap, because the same command on that peer finds them. Hooks that no running node has
//! are a gap, and its reason names the remedy.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::coverage::lost_gap;
use super::{Coverage, SearchScope, Unreadable};
use crate::archive::InheritedArchive;
use crate::fleet::{Fleet, Member};
use crate::model::fleet::Rescue;
use crate::ports::KvError;

/// With `intake.peers`: the nodes whose hooks a search, an export or a new archive job covers. Use that of the last page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CoveredNodes {
    /// The node that has responded.
    pub node: String,
    /// The peers that are gone, and whose archived hooks this node has. A search of history finds those hooks only with
    /// `inherited_only`.
    pub inherited: Vec<String>,
    /// The other peers, each with the running node that has its hooks.
    pub elsewhere: BTreeMap<String, String>,
    /// The silent or stopped peers that are not retired, each with the time of its last status in Unix milliseconds. One that is only
    /// cut off may have accepted hooks since then. Absent if there is none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub silent_since: BTreeMap<String, u64>,
}

/// Hooks of a peer that no running node has.
struct PeerGap {
    from_ms: u64,
    to_ms: u64,
    reason: String,
}

impl Coverage {
    /// Returns the covered nodes, and adds the gaps of the peers within `times` to `gaps`. Returns `None` without `intake.peers`.
    pub(crate) async fn of_fleet(
        &self,
        scope: SearchScope,
        times: RangeInclusive<u64>,
        gaps: &mut Vec<Unreadable>,
    ) -> Result<Option<CoveredNodes>, KvError> {
        let Some(fleet) = &self.fleet else { return Ok(None) };
        let Some(own) = fleet.own() else { return Ok(None) };
        let mut inherited = InheritedArchive::read_all(&self.store).await?;
        inherited.retain(|_, archive| archive.release.is_none());
        let other_heir = fleet.heir().filter(|heir| !heir.is_self);

        let mut elsewhere = BTreeMap::new();
        let mut silent_since = BTreeMap::new();
        let mut peer_gaps = Vec::new();
        for (node, peer) in fleet.peers_by_name() {
            let may_be_cut_off = peer.is_silent() || peer.has_left_unconfirmed();
            if may_be_cut_off && peer.written_ms <= *times.end() {
                silent_since.insert(node.to_owned(), peer.written_ms);
            }

            let archive = inherited.get(node);
            let may_run = peer.may_be_alive() && archive.is_none();

            if peer.is_alive() || may_run {
                inherited.remove(node);
                elsewhere.insert(node.to_owned(), node.to_owned());
            } else if scope == SearchScope::Unfinished {
                peer_gaps.extend(self.queue_gap(peer));
            } else if let Some(heir) = other_heir.filter(|_| peer.is_gone() && archive.is_none()) {
                elsewhere.insert(node.to_owned(), heir.node.clone());
            } else {
                peer_gaps.extend(self.archive_gaps(own, peer, archive));
            }
        }

        if scope != SearchScope::Unfinished {
            peer_gaps.extend(self.unverified_gaps(fleet, &inherited));
        }

        let clip = |gap: &PeerGap| lost_gap(&times, gap.from_ms, gap.to_ms, &gap.reason);
        let mut peer_gaps: Vec<_> = peer_gaps.iter().filter_map(clip).collect();
        self.mark_expired(scope, &mut peer_gaps);
        gaps.extend(peer_gaps);
        gaps.sort_by_key(|gap| (gap.from, gap.to));

        if scope == SearchScope::Unfinished {
            inherited.clear();
        }
        let inherited = inherited.into_keys().collect();
        Ok(Some(CoveredNodes { node: own.node.clone(), inherited, elsewhere, silent_since }))
    }

    /// The latest time at which a peer that does not run may have accepted a hook. A silent one may only be cut off.
    fn last_hook_ms(&self, peer: &Member) -> u64 {
        let is_known = peer.written_ms > 0;
        match &peer.rescue {
            _ if is_known && peer.is_stopped => peer.written_ms,
            Some(rescue) if is_known && rescue.is_retired => {
                peer.written_ms.saturating_add(rescue.silent_ms)
            }
            Some(_) | None => self.now_ms,
        }
    }

    /// No node inherits the archive under a prefix whose status is invalid, as after the removal of its signing key.
    fn unverified_gaps(
        &self,
        fleet: &Fleet,
        inherited: &BTreeMap<String, InheritedArchive>,
    ) -> Vec<PeerGap> {
        let mut gaps = Vec::new();
        for problem in fleet.problems.iter().filter(|problem| !problem.is_of_store) {
            let is_peer = fleet.peers().any(|peer| peer.node == problem.subject);
            let is_catalogued = inherited
                .values()
                .any(|archive| archive.prefix == problem.subject && archive.missing.is_none());
            if !is_peer && !is_catalogued {
                let reason = format!(
                    "cannot {}: {}; if that node has another key, add it to backup.signing_key",
                    problem.step, problem.error
                );
                gaps.push(PeerGap { from_ms: 0, to_ms: self.now_ms, reason });
            }
        }
        gaps
    }

    /// The unfinished deliveries of a peer are only in its own store, and in the copies of that.
    fn queue_gap(&self, peer: &Member) -> Option<PeerGap> {
        let node = &peer.node;
        let outcome = peer.rescue.as_ref().and_then(|rescue| rescue.outcome.as_ref());
        let has_none = match outcome {
            Some(outcome) => outcome.is_finished() && outcome.left() == 0,
            None => peer.is_retired(),
        };
        let reason = format!(
            "{node} is not running; start it, or deliver its hooks with `ankusa drain --node {node} --all`"
        );
        (!has_none).then(|| PeerGap { from_ms: 0, to_ms: self.last_hook_ms(peer), reason })
    }

    /// Returns the gaps of a peer that does not run, and that no other node has inherited.
    fn archive_gaps(
        &self,
        own: &Member,
        peer: &Member,
        archive: Option<&InheritedArchive>,
    ) -> Vec<PeerGap> {
        let node = &peer.node;
        let last_ms = self.last_hook_ms(peer);
        let since = |from_ms, reason| PeerGap { from_ms, to_ms: last_ms.max(from_ms), reason };

        let archive = archive.filter(|archive| archive.revision == peer.archive_revision());
        if self.archive_since_ms.is_none() {
            let reason = format!("{node} is not running, and the archive is off; start that node");
            return vec![since(0, reason)];
        }
        if archive.is_none() && !peer.is_gone() {
            let reason =
                format!("{node} is not running; start it, or repeat the command in a minute");
            return vec![since(0, reason)];
        }

        // The segments that are not catalogued.
        let mut gaps = Vec::new();
        let missing = archive.map_or(Some((0, last_ms)), |archive| archive.missing);
        if let Some((from_ms, to_ms)) = missing {
            let reason = match archive.and_then(|archive| archive.error.as_ref()) {
                Some(error) => format!(
                    "the archive of {node} cannot be read: {error}; `ankusa ctl archive reconcile --node {node}` tries again"
                ),
                None if !own.can_inherit => format!(
                    "{node} is not running, and this node lacks the role storage; use a node that has it"
                ),
                None => format!("the archive of {node} is being catalogued; repeat the command"),
            };
            gaps.push(PeerGap { from_ms, to_ms: to_ms.min(last_ms), reason });
        }

        // The hooks that are in no segment.
        if !peer.is_archived() {
            let had_archived_all = peer.backlog.is_some_and(|backlog| backlog.unarchived == 0);
            let reason = format!(
                "no rescue has archived the last hooks of {node} yet; wait for one, or start that node or its replacement"
            );
            gaps.push(since(if had_archived_all { peer.written_ms } else { 0 }, reason));
        }
        if let Some(from_ms) = peer.only_local_since_ms.filter(|_| !peer.has_stopped_archived()) {
            let reason = format!("they are only on the volume of {node}; start that node");
            gaps.push(since(from_ms, reason));
        }
        if let Some(gap) = peer.rescue.as_ref().and_then(Rescue::known_gap)
            && !peer.has_stopped_archived()
        {
            gaps.push(since(0, format!("the rescue of {node} is incomplete: {gap}")));
        }
        gaps
    }
}
