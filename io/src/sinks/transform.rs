//! Renders an HTTP sink's `transform` off the async workers, within limits that all sinks of the node share.

use std::sync::Arc;

use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HOST};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkSpecError};
use ankusa_actors::model::transform::{Rendered, Transform, TransformError, TransformSpec};
use ankusa_actors::ports::{Delivery, Outcome};

use super::headers::configurable;

/// The maximum number of concurrent renders.
const MAX_RENDERS: usize = 4;

/// The number of bytes by which a rendered body may exceed its hook without being counted. Dispatch counts the hook.
const FREE_GROWTH_BYTES: usize = 64 << 10;

/// The maximum further growth of all rendered bodies in flight, in bytes.
const MAX_GROWTH_BYTES: usize = 256 << 20;

/// The reason of a deferral. It has the prefix of a failed template, so direct mode treats the hook as not sent.
const NO_CAPACITY: &str = "transform: too many large rendered bodies are in flight";

/// The wait after a deferral, in milliseconds.
const DEFERRAL_MS: u64 = 500;

/// The node's capacity for renders and their results.
#[derive(Clone)]
pub(super) struct RenderCapacity {
    renders: Arc<Semaphore>,
    growth_bytes: Arc<Semaphore>,
}

impl Default for RenderCapacity {
    fn default() -> Self {
        Self {
            renders: Arc::new(Semaphore::new(MAX_RENDERS)),
            growth_bytes: Arc::new(Semaphore::new(MAX_GROWTH_BYTES)),
        }
    }
}

/// A rendered request, which counts against [`MAX_GROWTH_BYTES`] for as long as it is in memory.
pub(super) struct CountedRender {
    _memory: OwnedSemaphorePermit,
    pub(super) rendered: Rendered,
}

pub(super) struct Renderer {
    transform: Arc<Transform>,
    capacity: RenderCapacity,
}

impl Renderer {
    /// Returns `None` for a sink without a `transform`.
    ///
    /// # Errors
    /// The first invalid template, or a header that conflicts with the rendered request.
    pub(super) fn of(
        sink: &HttpSinkSpec,
        capacity: &RenderCapacity,
    ) -> Result<Option<Self>, SinkSpecError> {
        let Some(spec) = &sink.transform else { return Ok(None) };
        let transform = Arc::new(Transform::new(spec)?);
        check_headers(sink, spec)?;
        Ok(Some(Self { transform, capacity: capacity.clone() }))
    }

    /// Renders the request of a delivery.
    ///
    /// # Errors
    /// The outcome of the attempt.
    pub(super) async fn render(&self, delivery: &Delivery) -> Result<CountedRender, Outcome> {
        let transform = Arc::clone(&self.transform);
        let hook = Arc::clone(&delivery.envelope);
        let forwarded = delivery.forwarded.clone();

        let permit = Arc::clone(&self.capacity.renders).acquire_owned().await;
        let rendering = tokio::task::spawn_blocking(move || {
            // A render continues after its attempt is dropped, so it owns the permit.
            let _permit = permit;
            transform.render(&hook, &forwarded)
        });
        let rendered = match rendering.await {
            Ok(rendered) => rendered,
            Err(error) if error.is_panic() => Err(TransformError::new("the engine panicked")),
            Err(_cancelled) => return Err(Outcome::Retry("the node is stopping".to_owned())),
        };
        let rendered = rendered.map_err(|error| Outcome::Permanent(error.to_string()))?;

        // Without capacity, the result is dropped and the delivery deferred. Waiting would keep it in memory.
        let growth =
            rendered.body.len().saturating_sub(delivery.envelope.body.len() + FREE_GROWTH_BYTES);
        let memory = Arc::clone(&self.capacity.growth_bytes)
            .try_acquire_many_owned(u32::try_from(growth).unwrap_or(u32::MAX))
            .map_err(|_| Outcome::Deferred { ms: DEFERRAL_MS, reason: NO_CAPACITY.to_owned() })?;
        Ok(CountedRender { _memory: memory, rendered })
    }
}

/// Checks the sink's fixed headers and the templates of its transform, which are sent together.
fn check_headers(sink: &HttpSinkSpec, transform: &TransformSpec) -> Result<(), SinkSpecError> {
    let fixed = sink.headers.keys().map(|name| (name, false));
    let templates = transform.headers.keys().map(|name| (name, true));
    let mut seen = Vec::new();
    for (name, is_template) in fixed.chain(templates) {
        let parent = if is_template { "transform.headers" } else { "headers" };
        let invalid = |problem: &str| SinkSpecError::new(format!("{parent}.{name}"), problem);

        let name = configurable(name).map_err(invalid)?;
        if name == CONTENT_TYPE {
            return Err(invalid("cannot be set here: use transform.content_type"));
        } else if name == CONTENT_ENCODING {
            return Err(invalid("cannot be set: a rendered body is not compressed"));
        } else if name == HOST && is_template {
            return Err(invalid("cannot be a template: a hook must not choose its destination"));
        } else if seen.contains(&name) {
            return Err(invalid("is set twice"));
        }
        seen.push(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ankusa_actors::model::envelope::Envelope;
    use ankusa_actors::model::ids::HookId;
    use ankusa_actors::model::reason::{TRANSFORM, class_name};

    use super::*;

    #[tokio::test]
    async fn a_body_beyond_the_capacity_is_deferred_until_another_is_released() {
        let spec = TransformSpec::new("{{ 'a' * 100000 }}");
        let renderer = Renderer {
            transform: Arc::new(Transform::new(&spec).unwrap()),
            capacity: RenderCapacity {
                growth_bytes: Arc::new(Semaphore::new(50_000)),
                ..RenderCapacity::default()
            },
        };
        let delivery = Delivery::new(Envelope::new(HookId::v7(1, 1), "s", "{}"));
        let first = renderer.render(&delivery).await.unwrap();
        let Err(second) = renderer.render(&delivery).await else { panic!("both were rendered") };
        assert!(matches!(second, Outcome::Deferred { .. }), "{second:?}");
        assert_eq!(class_name(NO_CAPACITY), TRANSFORM);
        drop(first);
        assert!(renderer.render(&delivery).await.is_ok());
    }
}
