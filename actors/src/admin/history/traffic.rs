//! `GET /v1/history/traffic`.

use super::HistoryGaps;
use crate::admin::Admin;
use crate::api::ApiError;
use crate::api::history_traffic::{HistoryTraffic, TrafficQuery};
use crate::history::traffic::{CountedTraffic, MAX_ROWS, TrafficCount};

impl Admin {
    /// Counts the selected hooks of history. Dropping the future ends the work.
    ///
    /// # Errors
    /// The request is invalid or has too many rows, or the store cannot be read.
    pub async fn history_traffic(
        &self,
        request: &TrafficQuery,
        now_ms: u64,
    ) -> Result<HistoryTraffic, ApiError> {
        let query = request.selection(now_ms)?;
        let grouping = request.grouping()?;
        let unit = grouping.unit();

        let mut count = TrafficCount::new(query.clone(), grouping);
        while !count.is_done() {
            count =
                self.read_history(|view, store| count.step(view, store).map(|()| count)).await?;
        }
        let CountedTraffic { total, rows, mut unreadable } = count.finish().ok_or_else(|| {
            let why = format!(
                "the result has more than {MAX_ROWS} rows; use fewer fields, or select fewer hooks"
            );
            ApiError::invalid_because("by", why)
        })?;
        for range in &mut unreadable {
            range.to = range.to.min(now_ms).max(range.from);
        }

        // Read after the count, so that they include the history that has expired meanwhile.
        let oldest_at = self.history_start().await?;
        let HistoryGaps { missing, fleet } = self.history_gaps(&query).await?;
        let is_before_history = |since_ms| oldest_at.is_none_or(|oldest_ms| since_ms < oldest_ms);

        Ok(HistoryTraffic {
            since: query.since_ms,
            until: query.until_ms,
            counted_at: now_ms,
            time_zone: request.time_zone().to_owned(),
            unit,
            rows,
            total,
            begins_before_history: query.since_ms.is_some_and(is_before_history),
            oldest_at,
            unreadable,
            missing,
            fleet,
        })
    }
}
