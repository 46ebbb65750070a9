//! The mapping `tls` of the listeners `http`, `admin`, `claim_check` and `pull`.

pub use ankusa_io::front::http::tls::{ClientAuth, TlsConfig};

use super::Warnings;
use crate::config::Config;
use crate::config::schema::{Kind, MS};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("cert_file", Kind::TextOrNull),
    ("key_file", Kind::TextOrNull),
    ("client_ca_file", Kind::TextOrNull),
    ("client_auth", Kind::Word(&["optional", "required"])),
    ("handshake_timeout_ms", MS),
    ("reload_interval_ms", MS),
];

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let http = &config.http.tls;
    if http.client_ca_file.is_none() && http.client_auth != ClientAuth::Optional {
        warnings.unused(
            &["http.tls.client_auth"],
            "no client certificate is requested without http.tls.client_ca_file",
        );
    }

    let admin = &config.admin.tls;
    if admin.client_ca_file.is_none() && admin.cert_file.is_some() {
        warnings.unused(
            &["admin.tls.client_auth"],
            "no client certificate is requested without admin.tls.client_ca_file",
        );
    }
}
