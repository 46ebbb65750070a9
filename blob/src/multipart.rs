//! Splits an object larger than `multipart_threshold_bytes` into parts that are sent separately.

use std::ops::Range;

use super::options::TransportOptions;

/// The maximum number of parts of one upload in flight. For a file-backed body, only these parts are in memory.
pub const PARTS_AT_ONCE: usize = 4;

/// Part sizes are multiples of this many bytes, as GCS requires.
pub(crate) const PART_STEP_BYTES: u64 = 256 << 10;

/// Returns the ranges of the parts in order, or `None` if the object is sent in one request. Parts grow if `parts_max`
/// parts of the configured size are not enough.
pub fn parts(options: &TransportOptions, bytes: u64, parts_max: u64) -> Option<Vec<Range<u64>>> {
    if bytes <= options.multipart_threshold_bytes {
        return None;
    }

    let part_min_bytes =
        bytes.div_ceil(parts_max.max(1)).div_ceil(PART_STEP_BYTES) * PART_STEP_BYTES;
    let part_bytes = options.multipart_part_bytes.max(part_min_bytes).max(1);

    let mut parts = Vec::new();
    let mut start = 0;
    while start < bytes {
        let end = bytes.min(start.saturating_add(part_bytes));
        parts.push(start..end);
        start = end;
    }
    Some(parts)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn an_object_above_the_threshold_is_cut_without_gaps() {
        let options = TransportOptions::default();
        for whole in [0, 1, 8 * MIB] {
            assert_eq!(parts(&options, whole, 10_000), None, "{whole}");
        }
        assert_eq!(
            parts(&options, 8 * MIB + 1, 10_000),
            Some(vec![0..8 * MIB, 8 * MIB..8 * MIB + 1])
        );
        for (bytes, parts_max) in [(100 * MIB + 3, 10_000), (100 * MIB, 3), (81 * MIB, 10)] {
            let cut = parts(&options, bytes, parts_max).unwrap();
            assert!(cut.len() as u64 <= parts_max, "{bytes} {parts_max}");
            assert_eq!((cut[0].start, cut.last().unwrap().end), (0, bytes));
            assert!(cut.windows(2).all(|two| two[0].end == two[1].start));
            let size = cut[0].end;
            assert!(size >= options.multipart_part_bytes && size.is_multiple_of(PART_STEP_BYTES));
            assert!(cut[..cut.len() - 1].iter().all(|part| part.end - part.start == size));
        }
    }
}
