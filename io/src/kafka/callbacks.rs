//! The callbacks of librdkafka that the Rust bindings cannot set.
//!
//! * The egress guard replaces `connect(2)`, because librdkafka resolves names itself and follows the addresses that brokers
//!   advertise. It therefore sees exactly the address that is used.
//! * The throttles of a quota are recorded. A broker confirms a request that exceeds the quota, reports a time, and reads
//!   nothing more from the connection for that long. librdkafka does not wait by itself.
#![allow(unsafe_code, reason = "calls librdkafka's C interface")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use rdkafka::bindings::{
    rd_kafka_brokers_add, rd_kafka_conf, rd_kafka_conf_set_connect_cb,
    rd_kafka_conf_set_throttle_cb, rd_kafka_t,
};
use rdkafka::client::Client;

use super::{KafkaContext, KafkaFailure};

/// Returns the reason if an address is denied. It must not block.
pub(crate) type AddressGuard = Box<dyn Fn(IpAddr) -> Result<(), String> + Send + Sync>;

/// Installs the guard of the client's context, and then adds the bootstrap `brokers`. The client must have been created
/// without any, so that it has not connected yet.
pub(super) fn install_guard(
    client: &Client<KafkaContext>,
    brokers: &str,
) -> Result<(), KafkaFailure> {
    let brokers = CString::new(brokers).map_err(KafkaFailure::local)?;
    let native = client.native_ptr();
    // SAFETY: `native` is valid while `client` is borrowed, and its configuration is ordinary heap memory. Only the threads
    // of brokers read the callback, and they are started by the second call.
    let added = unsafe {
        rd_kafka_conf_set_connect_cb(rd_kafka_conf(native).cast_mut(), Some(connect));
        rd_kafka_brokers_add(native, brokers.as_ptr())
    };
    if added > 0 { Ok(()) } else { Err(KafkaFailure::local("no broker address is valid")) }
}

/// Makes a new client report throttles to its context.
pub(super) fn record_throttles(client: &Client<KafkaContext>) {
    let native = client.native_ptr();
    // SAFETY: `native` is valid while `client` is borrowed, and its configuration is ordinary heap memory. The call stores
    // one aligned pointer. A broker's thread only tests it for null, and then skips the report.
    unsafe { rd_kafka_conf_set_throttle_cb(rd_kafka_conf(native).cast_mut(), Some(throttled)) };
}

/// Runs on the polling thread, before the delivery reports of the same response.
unsafe extern "C" fn throttled(
    _client: *mut rd_kafka_t,
    _broker: *const c_char,
    _broker_id: i32,
    throttle_ms: c_int,
    opaque: *mut c_void,
) {
    // SAFETY: the bindings set the opaque pointer to the client's context, which outlives the client's threads.
    let context = unsafe { &*opaque.cast::<KafkaContext>() };
    if let Ok(ms @ 1..) = u64::try_from(throttle_ms) {
        context.throttle(Duration::from_millis(ms));
    }
}

/// Starts a non-blocking connect, and returns 0 or an error number.
unsafe extern "C" fn connect(
    socket: c_int,
    address: *const libc::sockaddr,
    length: c_int,
    _broker: *const c_char,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: the bindings set the opaque pointer to the client's context, which outlives the client's threads.
    let context = unsafe { &*opaque.cast::<KafkaContext>() };
    // SAFETY: librdkafka passes a complete address of the family that it specifies.
    let ip = unsafe { ip_of(address) };

    let (Some(guard), Some(ip)) = (&context.guard, ip) else { return libc::EAFNOSUPPORT };
    if let Err(denied) = guard(ip) {
        context.causes().denied = Some(denied);
        return libc::EACCES;
    }

    // SAFETY: the arguments are those that librdkafka would pass itself.
    if unsafe { libc::connect(socket, address, length.cast_unsigned()) } == 0 {
        return 0;
    }
    match io::Error::last_os_error().raw_os_error() {
        Some(libc::EINPROGRESS) => 0,
        error => error.unwrap_or(libc::EIO),
    }
}

/// # Safety
/// `address` must point to a complete socket address.
unsafe fn ip_of(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: the family determines the type of the address.
    unsafe {
        match c_int::from((*address).sa_family) {
            libc::AF_INET => {
                let v4 = address.cast::<libc::sockaddr_in>().read_unaligned();
                Some(Ipv4Addr::from(v4.sin_addr.s_addr.to_ne_bytes()).into())
            }
            libc::AF_INET6 => {
                let v6 = address.cast::<libc::sockaddr_in6>().read_unaligned();
                Some(Ipv6Addr::from(v6.sin6_addr.s6_addr).into())
            }
            _other => None,
        }
    }
}
