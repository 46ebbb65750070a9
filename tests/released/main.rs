//! Code that compiled against a release, and so must compile against every later one. Nothing here runs.
//!
//! `programs` are written by hand. Each `api_COMMIT` is generated, and pins only the items that its release added.
//!
//! Never edit those files. If one stops compiling, restore the item that it names.
#![allow(dead_code, unreachable_pub, unused, clippy::all, clippy::restriction)]

#[rustfmt::skip]
mod programs {
    mod config_in_code;
    mod custom_sink;
    mod from_file;
    mod public_paths;
    mod sink_under_test;
    mod verify_only;
}

#[rustfmt::skip]
mod api_be13d78f; // 0.1.0

#[rustfmt::skip]
mod api_678bb6fb; // 0.2.0

#[rustfmt::skip]
mod api_0189cf43; // 0.3.0

#[rustfmt::skip]
mod api_97b1fa59; // 0.4.0

#[rustfmt::skip]
mod api_e324e27b; // 0.5.0

#[rustfmt::skip]
mod api_13f83275; // 0.6.0

/// 0.2.0 moved `model` and `ports` to `ankusa_core`. Their items are pinned under one of the two paths, which is enough while
/// both paths name the same modules. Otherwise these imports are ambiguous.
#[deny(ambiguous_glob_imports)]
mod both_paths {
    use ankusa_actors::*;
    use ankusa_core::*;

    use self::{model as same_model, ports as same_ports};
}
