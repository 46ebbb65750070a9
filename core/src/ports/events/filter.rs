//! Events of the sources that have filters. Each counts one hook that was acknowledged and is not a duplicate.

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum FilterEvent<'a> {
    /// The sink with this id gets the hook.
    Selected { source_id: &'a str, sink: &'a str },
    /// A durable sink gets the hook, and not only because its filter is undecided.
    Matched { source_id: &'a str },
    /// No durable sink gets the hook. It is archived, or else discarded.
    Unmatched { source_id: &'a str, is_discarded: bool },
    /// A sink's delivery becomes a dead letter, because its filter cannot parse the body.
    Undecided { source_id: &'a str },
    /// The result of a sink's filter depends on a path that does not fit the body, or else on a body that cannot be parsed.
    Problem { source_id: &'a str, sink: &'a str, is_mismatch: bool },
}
