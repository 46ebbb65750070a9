//! The input of `ankusa send --to`: nothing panics, each hook and each error has a line of the input, and no hook has a subpath
//! that leaves the handler's URL. A line's scheme is built and used.
#![no_main]

use ankusa_actors::model::subpath::{SUBPATH_HEADER, Subpath};
use ankusa_actors::model::verify::{Resigner, Target};
use libfuzzer_sys::fuzz_target;

#[allow(dead_code, reason = "the command reads the other fields")]
#[path = "../../src/cli/send/recorded.rs"]
mod recorded;

use recorded::{HookReader, RecordedHook};

fn sign(RecordedHook { mut envelope, as_provider, .. }: RecordedHook) {
    let Some(member) = as_provider else { return };
    let signer = Resigner::from_instructions(&member.scheme.to_string(), "c2VjcmV0", &mut envelope);
    if let Ok(Some(signer)) = signer {
        let target = Target { method: "POST", url: "http://a/", path: "/", query: None };
        let _ = signer.sign(&envelope, target, 0);
    }
}

fuzz_target!(|bytes: &[u8]| {
    let _ = recorded::is_recorded(bytes);
    let Ok(reader) = HookReader::new(bytes) else { return };
    let lines = 1..=bytes.split(|byte| *byte == b'\n').count() as u64;

    for read in reader {
        let hook = match read {
            Ok(hook) => hook,
            Err(error) => {
                let line =
                    error.split([' ', ',', ':']).nth(1).and_then(|number| number.parse().ok());
                assert!(line.is_some_and(|line| lines.contains(&line)), "{error}");
                return;
            }
        };
        assert!(lines.contains(&hook.line));
        if let Some(subpath) = hook.envelope.header(SUBPATH_HEADER) {
            assert!(Subpath::parse(&String::from_utf8_lossy(subpath)).is_ok());
        }
        sign(hook);
    }
});
