//! Limits the searches in payloads, exports and counts of traffic that run concurrently. Each can occupy a core and 64 MiB.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use axum::http::request::Parts;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::front::http::listener::Origin;

/// Shared by the admin port and the control socket. Requests get the permits in the order of their arrival.
static SCANS: Semaphore = Semaphore::const_new(2);

/// The longest wait for a permit. It leaves time for the scan within the 30 seconds that the console waits for a response.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Waits for the turn of a request.
///
/// # Errors
/// `too_many_scans` after [`MAX_WAIT`], or if the client has disconnected during its wait.
pub(super) async fn permit(head: &Parts) -> Result<SemaphorePermit<'static>, ApiError> {
    let probe = head.extensions.get::<Origin>().map(|origin| origin.probe);
    acquire(&SCANS, || probe.is_some_and(|probe| probe.has_disconnected())).await
}

async fn acquire(
    permits: &Semaphore,
    has_disconnected: impl FnOnce() -> bool,
) -> Result<SemaphorePermit<'_>, ApiError> {
    // A request that need not wait is served even if its client has closed its sending side, as `nc` does.
    if let Ok(permit) = permits.try_acquire() {
        return Ok(permit);
    }

    match timeout(MAX_WAIT, permits.acquire()).await {
        Ok(Ok(permit)) if !has_disconnected() => Ok(permit),
        Ok(_) | Err(_) => {
            let message = "other searches in payloads, exports or counts of traffic are still running; retry later";
            Err(ApiError::TooManyScans { message: message.to_owned() })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;
    use crate::front::http::socket::DisconnectProbe;

    #[tokio::test(start_paused = true)]
    async fn scans_wait_in_order_and_for_a_limited_time() {
        let permits = Semaphore::new(1);
        let running = acquire(&permits, || false).await.unwrap();
        let mut second = pin!(acquire(&permits, || false));
        let mut third = pin!(acquire(&permits, || false));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());

        drop(running);
        assert!((&mut third).now_or_never().is_none());
        let _running = second.await.unwrap();
        assert!(matches!(third.await, Err(ApiError::TooManyScans { .. })));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_client_that_disconnects_while_it_waits_passes_its_turn_on() {
        let (client, socket) = UnixStream::pair().unwrap();
        let has_disconnected = || DisconnectProbe::of(&socket).has_disconnected();
        let permits = Semaphore::new(1);
        let running = acquire(&permits, || false).await.unwrap();
        let mut waiting = pin!(acquire(&permits, has_disconnected));
        assert!((&mut waiting).now_or_never().is_none() && !has_disconnected());

        client.shutdown(std::net::Shutdown::Both).unwrap();
        drop(running);
        assert!(waiting.await.is_err());
        assert!(acquire(&permits, has_disconnected).await.is_ok(), "this one does not wait");
    }
}
