//! The sink of a delivery row, and its place in a list of sinks whose [past](super::sink_lineage) is unknown.

use crate::model::delivery::DeliveryRow;
use crate::model::sink_spec::LOG_MODULE;

/// The sink that a row was created for, as stored when its hook was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowSink<'a> {
    pub index: u16,
    pub module: Option<&'a str>,
    pub name: Option<&'a str>,
    /// A digest of the sink's destination and rules. The rows of earlier releases have none.
    pub digest: Option<u16>,
}

/// A [`RowSink`] that outlives its row.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnedRowSink {
    pub index: u16,
    pub module: Option<String>,
    pub name: Option<String>,
    pub digest: Option<u16>,
}

impl OwnedRowSink {
    /// Reads the sink of `row`, whose key contains `index`.
    pub fn of(index: u16, row: &DeliveryRow) -> Self {
        let name = row.sink_name.clone();
        Self { index, module: row.module.clone(), name, digest: row.sink_digest }
    }

    pub fn as_row(&self) -> RowSink<'_> {
        let Self { index, module, name, digest } = self;
        RowSink { index: *index, module: module.as_deref(), name: name.as_deref(), digest: *digest }
    }
}

/// A sink that a row might bind to.
struct CurrentSink<'a, T> {
    index: usize,
    module: &'a str,
    name: Option<&'a str>,
    value: T,
}

impl<'a> RowSink<'a> {
    /// Reads the sink of `row`, whose key contains `index`.
    pub fn of(index: u16, row: &'a DeliveryRow) -> Self {
        let module = row.module.as_deref();
        Self { index, module, name: row.sink_name.as_deref(), digest: row.sink_digest }
    }

    /// Whether the row can bind to a sink of this module.
    pub fn allows(self, module: &str) -> bool {
        self.module == Some(module) || (self.name.is_some() && module != LOG_MODULE)
    }

    /// Selects the row's sink from `sinks`, each given as its module, its name and the value to return for it.
    ///
    /// A row with a name binds only to the sink with that name, of any type but `log`, which would discard it. A row without one binds to the sink at its index,
    /// or to the only sink of its module if that index now has another module. It ignores the names of the sinks, so naming
    /// a sink does not strand its backlog.
    ///
    /// # Errors
    /// The dead-letter reason, if there is no such sink.
    pub fn bind<'s, T>(
        self,
        source_id: &str,
        sinks: impl Iterator<Item = (&'s str, Option<&'s str>, T)> + Clone,
    ) -> Result<T, String> {
        let Self { index, module, name, .. } = self;
        let Some(module) = module else {
            return Err(format!("sink gone: sink {index} was stored without a module"));
        };
        let mut sinks = sinks.enumerate().map(|(index, (module, name, value))| CurrentSink {
            index,
            module,
            name,
            value,
        });

        if let Some(name) = name {
            return match sinks.find(|sink| sink.name == Some(name) && self.allows(sink.module)) {
                Some(sink) => Ok(sink.value),
                None => {
                    Err(format!("sink gone: source {source_id:?} has no {module} named {name:?}"))
                }
            };
        }

        let mut candidates = sinks.filter(|sink| sink.module == module);
        if let Some(sink) = candidates.clone().find(|sink| sink.index == usize::from(index)) {
            return Ok(sink.value);
        }
        match (candidates.next(), candidates.next()) {
            (Some(only), None) => Ok(only.value),
            (None, _) => Err(format!("sink gone: source {source_id:?} has no {module}")),
            (Some(_), Some(_)) => Err(format!(
                "sink gone: source {source_id:?} has several {module} and none of them is sink {index}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_row_binds_only_to_its_name_and_an_unnamed_row_ignores_names() {
        let sinks = [
            ("A", Some("billing"), 0),
            ("A", Some("mail"), 1),
            (LOG_MODULE, Some("audit"), 2),
            ("B", Some("retyped"), 3),
        ];
        let bind = |name| {
            RowSink { index: 0, module: Some("A"), name, digest: None }.bind("s", sinks.into_iter())
        };
        assert_eq!(bind(Some("mail")), Ok(1));
        assert_eq!(bind(Some("retyped")), Ok(3));
        assert_eq!(bind(None), Ok(0));
        for gone in ["removed", "audit"] {
            let reason = format!(r#"sink gone: source "s" has no A named "{gone}""#);
            assert_eq!(bind(Some(gone)), Err(reason));
        }
    }
}
