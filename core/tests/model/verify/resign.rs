//! Signing a stored hook again: each verifier accepts its signer's output, and nothing unverified is signed.

use ankusa_core::model::envelope::{Envelope, VerificationTerm};
use ankusa_core::model::ids::HookId;
use ankusa_core::model::source::SourceSpec;
use ankusa_core::model::verify::{
    Judge, Reason, Request, Resigner, Target, TestHook, Verifier, VerifyType,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

const THEN_MS: u64 = 1_700_000_000_000;
const NOW_MS: u64 = THEN_MS + 30 * 86_400_000;
const URL: &str = "http://worker.example:8080/in";

/// Both are valid as text, hex and base64.
const OLD: &str = "00112233445566778899aabb";
const NEW: &str = "ffeeddccbbaa998877665544";

fn source(verify: &Value) -> SourceSpec {
    from_value(json!({"verify": verify})).unwrap()
}

fn verifier(verify: &Value) -> Verifier {
    source(verify).protocol().unwrap().verifier
}

fn signer(verify: &Value) -> Resigner {
    let source = source(verify);
    Resigner::new(&source.verify).unwrap()
}

fn with(verify: &Value, key: &str, value: impl Into<Value>) -> Value {
    let mut verify = verify.clone();
    verify[key] = value.into();
    verify
}

fn pair(name: &str, value: &str) -> (Bytes, Bytes) {
    (name.to_owned().into(), value.to_owned().into())
}

/// Returns a hook that a source with this block accepted at `THEN_MS`.
fn accepted(verify: &Value) -> Envelope {
    let hook = TestHook::new("POST", "/webhooks/a".to_owned(), "m1", None);
    let hook = hook.sign(&verifier(verify), THEN_MS).unwrap();
    Envelope {
        headers: hook.headers.iter().map(|(name, value)| pair(name, value)).collect(),
        query: hook.query.clone(),
        verification: Some(signer(verify).passed()),
        ..Envelope::new(HookId::v7(THEN_MS, 0), "a", hook.text())
    }
}

/// Returns the requests that a handler at `URL` gets at `NOW_MS`, with only the headers that signing needs or adds.
fn sent_by(signer: &Resigner, hook: &Envelope) -> Result<Vec<Envelope>, &'static str> {
    let target = Target { method: "PUT", url: URL, path: "/in", query: hook.query.as_deref() };
    let requests = signer.sign(hook, target, NOW_MS)?.into_iter().map(|proof| {
        let mut request = Envelope { method: "PUT".into(), path: "/in".into(), ..hook.clone() };
        request.query = proof.query.or(request.query);
        request.headers.retain(|(name, _)| name.starts_with(b"content-"));
        request
            .headers
            .extend(proof.headers.into_iter().map(|(name, it)| (name.to_owned().into(), it)));
        request
    });
    Ok(requests.collect())
}

fn sent(verify: &Value, hook: &Envelope) -> Envelope {
    sent_by(&signer(verify), hook).unwrap().remove(0)
}

/// Checks a request as a handler at `URL` with this block does.
fn check(verify: &Value, request: &Envelope) -> Result<(), Reason> {
    let verify = with(verify, "url", verify.get("url").map(|_| URL));
    let judge = Judge { now_unix_s: (NOW_MS / 1_000).cast_signed(), max_inflated_bytes: 1 << 20 };
    verifier(&verify).check(&Request::of_stored(request), &judge)
}

/// Generates every block whose proof has its own header or parameter, and no time in the body.
fn blocks() -> impl Strategy<Value = Value> {
    let presets = VerifyType::ALL.into_iter().filter_map(|kind| {
        let url = kind.preset()?.descriptor.signed.covers_url().then_some("https://node.example/a");
        let mut block = json!({"type": kind, "secret": OLD, "url": url});
        block.as_object_mut()?.retain(|_, value| !value.is_null());
        (kind != VerifyType::Linear && source(&block).protocol().is_ok()).then_some(block)
    });
    let tokens = [
        json!({"type": "bearer", "secret": OLD}),
        json!({"type": "bearer", "secret": OLD, "token_header": "X-Token"}),
        json!({"type": "bearer", "secret": format!("+&%41{OLD}"), "token_query": "a"}),
        json!({"type": "basic", "secret": format!("me:{OLD}!")}),
        json!({"type": "jwt", "secret": OLD, "issuer": "a"}),
    ];
    let one_of = |values: Value| prop::sample::select(from_value::<Vec<Value>>(values).unwrap());
    let generic = (
        one_of(json!([
            {"sig_prefix": "v=", "timestamp_header": "X-Time"},
            {"parse": "space_versions", "version": "v1,", "timestamp_header": "X-Time"},
            {"parse": "csv_pairs", "sig_key": "s", "timestamp_pair": "t"},
            {"parse": "csv_pairs", "sig_key": "s", "separator": ";", "timestamp_header": "X-Time"},
        ])),
        one_of(json!(["{ts}.{body}", "{method}{path}?{query}{header:X-Id}{body}{ts}"])),
        one_of(json!(["seconds", "milliseconds", "rfc3339"])),
        one_of(json!(["sha1", "sha256", "sha512"])),
        one_of(json!(["hex", "base64"])),
        one_of(json!(["raw", "hex", "base64", "whsec_base64"])),
    );
    let generic = generic.prop_map(|(form, signed, time, hash, encoding, decode)| {
        let block = json!({"type": "hmac", "secret": OLD, "signature_header": "X-Sig", "signed": signed,
            "timestamp_format": time, "hash": hash, "encoding": encoding, "secret_decode": decode});
        form.as_object().unwrap().iter().fold(block, |block, (key, it)| with(&block, key, it.clone()))
    });
    prop_oneof![prop::sample::select(presets.chain(tokens).collect::<Vec<_>>()), generic]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_024))]

    #[test]
    fn each_verifier_accepts_its_signers_output_a_month_and_a_rotation_later(
        old in blocks(),
        // Stream decompresses a body that starts with 0x1f.
        body in prop::collection::vec(0x20..=u8::MAX, 0..200),
        query in prop::option::of("[a-c=&%3A+]{1,20}"),
        is_form: bool,
    ) {
        let mut hook = Envelope { body: body.into(), query, ..accepted(&old) };
        if is_form {
            hook.headers.insert(0, pair("content-type", "application/x-www-form-urlencoded"));
        }
        let secret = old["secret"].as_str().unwrap().replace(OLD, NEW);
        let new = with(&old, "secret", secret.as_str());
        prop_assert_eq!(check(&new, &sent(&new, &hook)), Ok(()));
        prop_assert_eq!(check(&old, &sent(&new, &hook)), Err(Reason::NoMatch));

        let instructions = signer(&old).instructions(&hook, &[]);
        let proof = signer(&old).header().and_then(|name| hook.header(name));
        prop_assert!(!instructions.contains(OLD) && proof.is_none_or(|it| !instructions.contains(&hex::encode(it))));
        let mut pulled = Envelope { headers: Vec::new(), verification: None, ..hook };
        let of_listen = Resigner::from_instructions(&instructions, &secret, &mut pulled).unwrap().unwrap();
        prop_assert_eq!(check(&new, &sent_by(&of_listen, &pulled).unwrap()[0]), Ok(()));
    }

    #[test]
    fn an_unverified_hook_is_signed_only_if_the_current_settings_accept_it(block in blocks()) {
        let other = with(&block, "secret", block["secret"].as_str().unwrap().replace(OLD, NEW));
        for verification in [Some(flagged(&block)), Some(Verifier::None.passed()), Some("?".into()), None] {
            let hook = Envelope { verification, ..accepted(&block) };
            prop_assert_eq!(check(&block, &sent(&block, &hook)), Ok(()));
            prop_assert_ne!(signer(&block).instructions(&hook, &[]), "null");

            prop_assert_eq!(sent_by(&signer(&other), &hook), Err("the hook was not verified"));
            prop_assert_eq!(signer(&other).instructions(&hook, &[]), "null");
        }
    }
}

/// Returns the result of a hook that was accepted despite a failure.
fn flagged(verify: &Value) -> Bytes {
    let failed = verifier(verify).verification(Err(Reason::NoMatch));
    VerificationTerm { flagged: true, ..failed }.encode().into()
}

fn is_signed_when_flagged(verify: &Value, signer: &Resigner, hook: Envelope) -> bool {
    sent_by(signer, &Envelope { verification: Some(flagged(verify)), ..hook }).is_ok()
}

#[test]
fn a_flagged_hook_that_was_stale_at_its_arrival_is_not_signed() {
    let block = json!({"type": "stripe", "secret": OLD});
    for (age_ms, is_signed) in [(300_000, true), (301_000, false)] {
        let hook = Envelope { received_at_ms: THEN_MS + age_ms, ..accepted(&block) };
        assert_eq!(is_signed_when_flagged(&block, &signer(&block), hook), is_signed);
    }
}

#[test]
fn a_flagged_hook_is_not_signed_if_ingest_would_reject_its_valid_signature() {
    let block = json!({"type": "twitter", "secret": OLD, "signed_body": "inflated"});
    for (text, body_limit, is_signed) in
        [("{}", 2, true), ("{}", 1, false), ("crc-token", 9, false)]
    {
        let mut hook = TestHook::new("POST", "/webhooks/a".to_owned(), "m1", None);
        hook.set_body(text.to_owned());
        let hook = hook.sign(&verifier(&block), THEN_MS).unwrap();
        let mut headers: Vec<_> =
            hook.headers.iter().map(|(name, value)| pair(name, value)).collect();
        headers.push(pair("content-encoding", "gzip"));

        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        std::io::Write::write_all(&mut gzip, text.as_bytes()).unwrap();
        let hook = Envelope { headers, body: gzip.finish().unwrap().into(), ..accepted(&block) };
        let signer = signer(&block).with_body_limit(body_limit);
        assert_eq!(is_signed_when_flagged(&block, &signer, hook), is_signed, "{text} {body_limit}");
    }
}

#[test]
fn after_a_change_of_scheme_a_hook_is_signed_only_if_the_new_scheme_verifies_it() {
    let generic = json!({"type": "hmac", "secret": OLD, "signature_header": "x-hub-signature-256", "sig_prefix": "sha256="});
    let mut hook = accepted(&generic);
    hook.headers.push(pair("x-role", "admin"));
    let github = json!({"type": "github", "secret": OLD});
    assert_eq!(check(&github, &sent(&github, &hook)), Ok(()));
    for other in
        [with(&github, "type", "bearer"), with(&generic, "signed", "{header:x-role}{body}")]
    {
        assert_eq!(
            sent_by(&signer(&other), &hook),
            Err("the hook was verified with other settings")
        );
    }
}

#[test]
fn the_stored_coverage_has_fixed_bytes_that_readers_skip() {
    let block =
        json!({"type": "hmac", "secret": OLD, "signature_header": "s", "signed": "{path}{body}"});
    let golden: &[u8] = b"t\0\0\0\x07w\x0a__struct__w\x1aElixir.Ankusa.Verificationw\x07flaggedw\x05false\
        w\x08providerw\x1bElixir.Ankusa.Verifier.Hmacw\x06reasonw\x03nilw\x06schemem\0\0\0\x06customw\x06statusw\x02ok\
        m\0\0\0\x06coversm\0\0\0\x0c{path}{body}";
    assert_eq!(signer(&block).passed(), golden);
    assert_eq!(VerificationTerm::decode(golden), Ok(verifier(&block).verification(Ok(()))));
}

#[test]
fn a_repeated_header_and_an_alias_get_the_value_that_was_verified() {
    let svix = json!({"type": "svix", "secret": OLD});
    let mut hook = accepted(&svix);
    hook.headers
        .extend(["svix-id", "webhook-id", "webhook-signature"].map(|name| pair(name, "added")));
    let request = sent(&svix, &hook);
    assert_eq!(["svix-id", "webhook-id"].map(|name| request.header(name).unwrap()), ["m1"; 2]);
    assert_eq!(check(&with(&svix, "type", "standard_webhooks"), &request), Ok(()));
}

#[test]
fn a_proof_in_the_body_does_not_become_a_signature_of_the_body() {
    for kind in ["adyen", "mailgun", "microsoft_graph"] {
        let block = json!({"type": kind, "secret": OLD});
        let hook = Envelope { headers: Vec::new(), ..accepted(&block) };
        assert_eq!(sent(&block, &hook).headers, [], "{kind}");
    }
}

#[test]
fn a_rotation_starts_with_the_secret_of_the_provider_or_lists_all() {
    for (kind, expected) in
        [("stripe", vec![[true, true]]), ("paddle", vec![[false, true], [true, false]])]
    {
        let old = json!({"type": kind, "secret": OLD});
        let requests =
            sent_by(&signer(&with(&old, "secret", [NEW, OLD])), &accepted(&old)).unwrap();
        let accepting =
            |request| [NEW, OLD].map(|it| check(&with(&old, "secret", it), request).is_ok());
        assert_eq!(requests.iter().map(accepting).collect::<Vec<_>>(), expected, "{kind}");
    }
}

#[test]
fn a_generic_header_keeps_the_form_that_the_provider_sent() {
    let block = json!({"type": "hmac", "secret": OLD, "signature_header": "s", "parse": "csv_pairs", "sig_key": "v1",
        "timestamp_pair": "t", "signed": "{ts}.{body}"});
    for (encoding, original) in [("hex", "A".repeat(64)), ("base64", "_".repeat(43))] {
        let block = with(&block, "encoding", encoding);
        let header = |hook: &Envelope| {
            String::from_utf8(sent(&block, hook).header("s").unwrap().to_vec()).unwrap()
        };
        let mut hook = accepted(&block);
        let usual = header(&hook);
        let (time, signature) = usual.split_once(",v1=").unwrap();
        let signature = match encoding {
            "hex" => signature.to_uppercase(),
            _ => signature.replace('+', "-").replace('/', "_").replace('=', ""),
        };
        hook.headers = vec![pair("s", &format!("v1={original}, t=1, key=7"))];
        assert_eq!(header(&hook), format!("v1={signature}, {time}, key=7"));
    }
}

#[test]
fn a_token_for_one_body_keeps_its_claims_and_gets_new_times() {
    let block = json!({"type": "jwt", "secret": OLD, "token_header": "t", "body_hash_claim": "h"});
    let claims_of = |hook: &Envelope| -> Value {
        let part = hook.header("t").unwrap().split(|byte| *byte == b'.').nth(1).unwrap();
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
    };
    let mut hook = accepted(&block);
    let claims = with(&claims_of(&hook), "iss", "key-7");
    let parts =
        [&json!({"alg": "HS512"}), &claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()));
    hook.headers = vec![pair("t", &format!("{}.c2ln", parts.join(".")))];
    let request = sent(&block, &hook);
    assert_eq!(check(&block, &request), Ok(()));
    assert_eq!(claims_of(&request), with(&claims, "exp", NOW_MS / 1_000 + 300));
}

#[test]
fn a_signature_with_a_private_key_is_sent_as_it_came() {
    let key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    let block = json!({"type": "discord", "public_key": key});
    let hook = Envelope {
        headers: vec![pair("X-Signature-Timestamp", "1"), pair("X-Signature-Ed25519", "ab")],
        verification: Some(verifier(&block).passed()),
        ..Envelope::new(HookId::v7(THEN_MS, 0), "a", "{}")
    };
    assert_eq!(sent(&block, &hook).headers, hook.headers);
    assert!(signer(&block).limitation().unwrap().contains("the original signature"));
}

#[test]
fn the_evidence_of_a_token_has_fixed_bytes_and_fits_only_its_hook() {
    let id = HookId::parse("01890eb6-ac96-7000-8000-000000000000").unwrap();
    for (block, golden) in [
        (
            json!({"type": "basic", "secret": "a:bc"}),
            "09f67ce504d93832c5b369637fa644eb783945994f760d905f4ab31a69fbd704",
        ),
        (
            json!({"type": "bearer", "secret": "a+b", "token_query": "t"}),
            "140bcbdbdcb74aa45609142d8ae99a68250fce467915841c929d8bcd780da962",
        ),
    ] {
        let Verifier::Bearer(bearer) = verifier(&block) else { panic!("{block}") };
        let headers = bearer.evidence(&Request::of_stored(&accepted(&block)), id);
        assert_eq!(headers[0], pair("x-ankusa-token-evidence", golden));
        for held_id in [id, HookId::v7(THEN_MS, 0)] {
            let held = Envelope { headers: headers.clone(), ..Envelope::new(held_id, "a", "") };
            assert_eq!(bearer.has_evidence(&held), held_id == id);
        }
    }
}

#[test]
fn a_right_token_in_the_wrong_parameter_leaves_evidence() {
    let block = json!({"type": "bearer", "secret": OLD, "token_query": "token"});
    let Verifier::Bearer(mistyped) = verifier(&with(&block, "token_query", "tok")) else {
        panic!()
    };
    let mut hook = accepted(&block);
    hook.headers = mistyped.evidence(&Request::of_stored(&hook), hook.id);
    assert!(mistyped.has_evidence(&hook));
}

#[test]
fn a_new_token_has_no_claim_that_the_sender_may_have_lacked() {
    let block = |role: Value| json!({"type": "jwt", "secret": OLD, "claims": {"role": role}});
    let stored = |block: &Value| Envelope { headers: Vec::new(), ..accepted(block) };
    let (guest, either) = (block(json!("guest")), block(json!(["admin", "guest"])));
    let bound = with(&either, "body_hash_claim", "h");
    assert!(signer(&guest).passed().ends_with(br#"[["role",["guest"]]]"#));
    for (then, now, cause) in [
        (&guest, &block(json!("admin")), "the hook was verified with other settings"),
        (&either, &either, "the claims of its token are unknown"),
        (&bound, &bound, "its token was not stored"),
    ] {
        assert_eq!(sent_by(&signer(now), &stored(then)), Err(cause));
    }
}

#[test]
fn a_hint_selects_the_secret_of_a_token_that_is_not_stored() {
    let id = HookId::parse("01890eb6-ac96-7000-8000-000000000000").unwrap();
    let judge = Judge { now_unix_s: (THEN_MS / 1_000).cast_signed(), max_inflated_bytes: 0 };
    for kind in ["bearer", "jwt"] {
        let new = json!({"type": kind, "secret": NEW});
        let (both, hook) = (with(&new, "secret", [NEW, OLD]), accepted(&new));
        let hint =
            signer(&both).hint(id, |it| it.check(&Request::of_stored(&hook), &judge).is_ok());
        assert_eq!(hint, Some(pair("x-ankusa-token-evidence", "f950")));
        let stored = Envelope { id, headers: hint.into_iter().collect(), ..hook };
        assert_eq!(check(&new, &sent(&both, &stored)), Ok(()), "{kind}");
    }
}

#[test]
fn each_signed_time_is_renewed_in_its_form_and_keeps_its_age() {
    let plain = json!({"type": "hmac", "secret": NEW, "signature_header": "x-sig"});
    let unchecked = |name| with(&plain, "signed", format!("{{header:{name}}}{{body}}"));
    let checked = json!({"type": "hmac", "secret": NEW, "signature_header": "x-sig",
        "timestamp_header": "x-time", "timestamp_format": "rfc3339", "signed": "{ts}{header:x-event-time}{body}"});

    for (verify, name, on_arrival, expected) in [
        (
            unchecked("Date"),
            "date",
            "Tue, 14 Nov 2023 22:13:10 GMT",
            "Thu, 14 Dec 2023 22:13:10 GMT",
        ),
        (unchecked("x-sent-at"), "x-sent-at", "1699999999500", "1702591999500"),
        (checked.clone(), "x-time", "2023-11-14T23:13:10.25+01:00", "2023-12-14T23:13:20.00+01:00"),
        // A stale hook, an id, and the time of the event.
        (
            unchecked("date"),
            "date",
            "Mon, 13 Nov 2023 22:13:10 GMT",
            "Mon, 13 Nov 2023 22:13:10 GMT",
        ),
        (unchecked("x-id"), "x-id", "1700000000", "1700000000"),
        (checked, "x-event-time", "1700000000", "1700000000"),
    ] {
        let mut hook = accepted(&verify);
        hook.headers.insert(0, pair(name, on_arrival));
        let request = sent(&verify, &hook);

        let value =
            request.headers.iter().find(|(sent, _)| sent.eq_ignore_ascii_case(name.as_bytes()));
        assert_eq!(value.unwrap().1, expected, "{name}");
        let judge = Judge { now_unix_s: (NOW_MS / 1_000).cast_signed(), max_inflated_bytes: 0 };
        assert_eq!(
            verifier(&verify).check(&Request::of_stored(&request), &judge),
            Ok(()),
            "{name}"
        );
    }

    let test_hook = accepted(&unchecked("date"));
    assert_eq!(test_hook.header("date").unwrap(), "Tue, 14 Nov 2023 22:13:20 GMT");
}
