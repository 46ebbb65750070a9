//! Destroys clients in the background, without letting the exit of the process tear down what their threads use.

use std::ffi::{c_int, c_void};
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The time limit for the clients to close at exit.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The number of clients that are being destroyed.
static CLOSING: AtomicUsize = AtomicUsize::new(0);

/// A client that is dropped on a thread of its own. Destroying one waits for its threads, which may be resolving a name.
pub struct DetachedClient<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DetachedClient<T> {
    pub(crate) const fn new(client: T) -> Self {
        Self(Some(client))
    }
}

impl<T: Send + 'static> Deref for DetachedClient<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().unwrap_or_else(|| unreachable!("only drop takes the client"))
    }
}

impl<T: Send + 'static> Drop for DetachedClient<T> {
    fn drop(&mut self) {
        CLOSING.fetch_add(1, Ordering::SeqCst);
        let client = self.0.take();
        let closing = std::thread::Builder::new().name("kafka-close".to_owned()).spawn(|| {
            drop(client);
            CLOSING.fetch_sub(1, Ordering::SeqCst);
        });
        // If the thread cannot start, the client has been dropped here.
        if closing.is_err() {
            CLOSING.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// Waits until the dropped clients are destroyed. Call it before the process exits.
pub fn wait_for_closing() {
    let began = Instant::now();
    while CLOSING.load(Ordering::SeqCst) > 0 && began.elapsed() < CLOSE_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Stops OpenSSL from freeing its global state at exit, which would crash a client that has not closed in time. Must be
/// called before the first client is created.
#[allow(unsafe_code, reason = "calls OpenSSL's C interface")]
pub(super) fn keep_openssl_at_exit() {
    const OPENSSL_INIT_NO_ATEXIT: u64 = 0x0008_0000;
    unsafe extern "C" {
        fn OPENSSL_init_crypto(options: u64, settings: *const c_void) -> c_int;
    }
    // SAFETY: the settings may be null, and any thread may call this repeatedly.
    unsafe { OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, std::ptr::null()) };
}
