//! Reads the state of ordering lanes from the store.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::stored::next_page_start;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::{
    ClaimedKey, DeliveryKey, LaneHeadKey, LaneHeadValue, LaneKey, LaneMemberKey, is_sentinel,
};
use crate::model::ops::Member;
use crate::ports::{KvError, Pair};
use crate::store::{StoreHandle, scan};

/// Heads read at a time.
const CHUNK: usize = 512;

/// Keys read to find the first member: one extra, in case the first key is not a member.
const FIRST_MEMBER_KEYS: usize = 2;

/// The limits of a page of members, whose hooks are read together.
const PAGE_MEMBERS: usize = 256;
const PAGE_HOOK_BYTES: u64 = 8 << 20;

/// Some members of one lane, in order.
pub(crate) struct MemberPage {
    pub(crate) members: Vec<Member>,
    /// The start of the next page, unless this is the last.
    pub(crate) next: Option<Seq>,
}

/// The first page of a lane's members among these seqs.
pub(crate) async fn members_in(
    store: &StoreHandle,
    lane: LaneKey,
    seqs: RangeInclusive<Seq>,
) -> Result<MemberPage, KvError> {
    let keys = lane.members_from(*seqs.start());
    let page = store.scan(scan(Cf::Index, keys, PAGE_MEMBERS + FIRST_MEMBER_KEYS)).await?;
    let found = page.pairs.iter().filter_map(|(key, value)| Member::decode(key, value));

    let mut members = Vec::new();
    let mut bytes = 0;
    for member in found.take_while(|member| member.key.seq <= *seqs.end()) {
        if members.len() == PAGE_MEMBERS || bytes >= PAGE_HOOK_BYTES {
            return Ok(MemberPage { members, next: Some(member.key.seq) });
        }
        bytes += u64::from(member.size);
        members.push(member);
    }
    Ok(MemberPage { members, next: None })
}

/// Those of `rows` that are members of the lane.
pub(crate) async fn members_among(
    store: &StoreHandle,
    LaneKey { tenant, lane }: LaneKey,
    rows: BTreeSet<DeliveryKey>,
) -> Result<Vec<Member>, KvError> {
    let key =
        |DeliveryKey { seq, sink }| LaneMemberKey { tenant, lane, seq, sink }.encode().to_vec();
    let keys: Vec<_> = rows.into_iter().map(key).collect();
    let values = store.multi_get(Cf::Index, keys.clone()).await?;
    Ok(keys.iter().zip(values).filter_map(|(key, value)| Member::decode(key, &value?)).collect())
}

/// The first member of a lane from `watermark` on, synced or not.
pub(crate) async fn first_member(
    store: &StoreHandle,
    lane: LaneKey,
    watermark: Seq,
) -> Result<Option<Member>, KvError> {
    let page = store.scan(scan(Cf::Index, lane.members_from(watermark), FIRST_MEMBER_KEYS)).await?;
    Ok(page.pairs.iter().find_map(|(key, value)| Member::decode(key, value)))
}

/// The keys of the pairs that are not sentinels.
pub(crate) fn non_sentinel_keys(pairs: &[Pair]) -> impl Iterator<Item = &[u8]> {
    let real = pairs.iter().filter(|(key, value)| !is_sentinel(Cf::Index, key, value));
    real.map(|(key, _)| key.as_slice())
}

/// The head row of each lane; `None` for an idle lane.
pub(crate) async fn heads_of(
    store: &StoreHandle,
    lanes: &[LaneKey],
) -> Result<Vec<Option<DeliveryKey>>, KvError> {
    if lanes.is_empty() {
        return Ok(Vec::new());
    }
    let keys = lanes.iter().map(|lane| lane.head().encode().to_vec()).collect();
    let heads = store.multi_get(Cf::Index, keys).await?;
    let row = |head: Option<Vec<u8>>| LaneHeadValue::decode(&head?).map(LaneHeadValue::row);
    Ok(heads.into_iter().map(row).collect())
}

/// Whether each lane has a marker.
pub(crate) async fn are_marked(
    store: &StoreHandle,
    lanes: &[LaneKey],
) -> Result<Vec<bool>, KvError> {
    let keys = lanes.iter().map(|lane| lane.marker().encode().to_vec()).collect();
    Ok(store.multi_get(Cf::Index, keys).await?.iter().map(Option::is_some).collect())
}

/// Finds the lane that a row heads by scanning the tenant's heads. Used when the row is missing or undecodable.
pub(crate) async fn lane_of_head(
    store: &StoreHandle,
    row: ClaimedKey,
) -> Result<Option<LaneKey>, KvError> {
    let mut range = LaneHeadKey::of_tenant(row.tenant);
    loop {
        let page = store.scan(scan(Cf::Index, range.clone(), CHUNK)).await?;
        for (key, value) in &page.pairs {
            if LaneHeadValue::decode(value).map(LaneHeadValue::row) == Some(row.row())
                && let Some(key) = LaneHeadKey::decode(key)
            {
                return Ok(Some(LaneHeadKey::of(key)));
            }
        }

        let Some(next) = next_page_start(&page) else { return Ok(None) };
        range.start = next;
    }
}
