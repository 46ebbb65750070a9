//! Verifies a claim pack, and prints its claims.

use std::io::{self, Write};
use std::path::Path;

use ankusa_actors::model::claim::PackId;
use ankusa_actors::model::claim::pack::Pack;
use bytes::Bytes;
use serde_json::json;

use super::Inspection;

impl<W: Write> Inspection<'_, W> {
    pub(super) fn pack(&mut self, path: &Path, object: &Bytes) -> io::Result<()> {
        let Ok(pack) = Pack::decode(object).map_err(|error| self.fail(path, error)) else {
            return Ok(());
        };
        let claims = &pack.manifest.claims;
        if let Some((named, first)) = id_of(path).zip(claims.first())
            && named != first.claim_id.pack()
        {
            self.fail(
                path,
                format!("wrong_pack: the file contains pack {}", first.claim_id.pack()),
            );
            return Ok(());
        }
        for claim in claims {
            if !self.selects(&claim.id) {
                continue;
            }
            if self.args.body {
                let at = |offset| usize::try_from(offset).unwrap_or(usize::MAX);
                let body = object.get(at(claim.offset)..at(claim.placement().end()));
                self.out.write_all(body.unwrap_or_default())?;
            } else {
                let mut line = json!(claim);
                line["pack"] = json!(path.to_string_lossy());
                writeln!(self.out, "{line}")?;
            }
        }
        let ids = || claims.iter().map(|claim| claim.id.as_str());
        let (hooks, ids) = (Some(claims.len()), ids().min().zip(ids().max()));
        self.summarize(path, "pack", hooks, object.len() as u64, None, ids);
        Ok(())
    }
}

/// Returns the pack id that a file is named after.
pub(super) fn id_of(path: &Path) -> Option<PackId> {
    path.file_name()?.to_str()?.parse().ok()
}
