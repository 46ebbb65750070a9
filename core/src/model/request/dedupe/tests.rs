use proptest::prelude::*;
use serde_json::{Value, from_value, json, to_value};

use super::content::content_digest;
use super::*;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;

fn spec(value: Value) -> Result<DedupeSpec, String> {
    from_value(value).map_err(|error| error.to_string())
}

fn rule(value: Value) -> DedupeRule {
    spec(value).unwrap().build().unwrap()
}

fn headers(all: &[(&'static str, &'static str)]) -> Vec<(Bytes, Bytes)> {
    all.iter().map(|(name, value)| (Bytes::from(*name), Bytes::from(*value))).collect()
}

fn key(value: Value, all: &[(&'static str, &'static str)], body: &str) -> Option<String> {
    let key = rule(value).key(&headers(all), body.as_bytes())?;
    Some(String::from_utf8(key.to_vec()).unwrap())
}

fn at(path: &str, body: &str) -> Option<String> {
    JsonPath::parse(path).unwrap().find(body.as_bytes())
}

#[test]
fn a_preset_is_a_word_or_a_mapping_and_is_remembered_for_three_days() {
    for preset in DedupePreset::ALL {
        let by = DedupeBy::Preset(preset);
        let expected = DedupeSpec { by, ttl_seconds: 259_200 };
        assert_eq!(spec(json!(preset.as_str())), Ok(expected.clone()));
        assert_eq!(spec(json!({"preset": preset.as_str()})), Ok(expected));
    }
    assert_eq!(rule(json!("stripe")).ttl_ms(), 259_200_000);
    assert_eq!(rule(json!({"header": "x-id", "ttl_seconds": 1})).ttl_ms(), 1_000);
}

#[test]
fn a_mapping_has_exactly_one_place_and_is_written_as_it_was_read() {
    for written in [
        json!({"preset": "svix", "ttl_seconds": 7}),
        json!({"header": "X-Id", "ttl_seconds": 259_200}),
        json!({"json": "a.b", "ttl_seconds": 60}),
    ] {
        assert_eq!(to_value(spec(written.clone()).unwrap()).unwrap(), written);
    }
    for wrong in [
        json!({}),
        json!({"ttl_seconds": 5}),
        json!({"header": "x", "json": "a"}),
        json!({"preset": "github", "json": "a"}),
        json!({"preset": "unheard_of"}),
        json!("unheard_of"),
        json!({"header": "x", "ttl": 5}),
        json!(true),
    ] {
        assert!(spec(wrong.clone()).is_err(), "{wrong}");
    }
}

#[test]
fn what_no_key_can_be_found_by_is_refused_by_its_key() {
    let refused = |value| spec(value).unwrap().build().unwrap_err().to_string();
    assert_eq!(
        refused(json!({"header": "x", "ttl_seconds": 0})),
        "ttl_seconds must be 1 to 31622400, got 0"
    );
    assert_eq!(
        refused(json!({"header": "x", "ttl_seconds": 31_622_401})),
        "ttl_seconds must be 1 to 31622400, got 31622401"
    );
    assert_eq!(
        refused(json!({"header": "a b"})),
        "header must be the name of a header, got \"a b\""
    );
    assert_eq!(refused(json!({"header": ""})), "header must be the name of a header, got \"\"");
    for path in ["", "..", "a.", ".a", "a..b"] {
        let expected = format!("json must be {PATH_EXPECTED}, got {path:?}");
        assert_eq!(refused(json!({"json": path})), expected);
    }
    let (steps, bytes) = (["a"; 33].join("."), "a".repeat(257));
    assert!(JsonPath::parse(&steps).is_none() && JsonPath::parse(&steps[2..]).is_some());
    assert!(JsonPath::parse(&bytes).is_none() && JsonPath::parse(&bytes[1..]).is_some());
}

#[test]
fn every_preset_knows_where_its_provider_puts_the_key() {
    for (preset, header) in [
        ("github", "X-GitHub-Delivery"),
        ("standard_webhooks", "webhook-id"),
        ("svix", "Svix-Id"),
        ("svix", "Webhook-Id"),
        ("shopify", "X-Shopify-Webhook-Id"),
        ("shopify", "shopify-webhook-id"),
    ] {
        let found = key(json!(preset), &[("x-other", "no"), (header, "evt-1")], "{}");
        assert_eq!(found.as_deref(), Some("evt-1"), "{preset}");
    }
    let body = r#"{"object":"event","id":"evt_1"}"#;
    assert_eq!(key(json!("stripe"), &[("id", "no")], body).as_deref(), Some("evt_1"));
}

#[test]
fn of_a_repeated_header_the_first_value_counts_and_an_empty_one_is_none() {
    let by_header = || json!({"header": "X-Id"});
    let both = [("x-id", "first"), ("X-ID", "second")];
    assert_eq!(key(by_header(), &both, "").as_deref(), Some("first"));
    assert_eq!(key(by_header(), &[("x-id", ""), ("x-id", "second")], ""), None);
    assert_eq!(key(by_header(), &[("x-idd", "first")], ""), None);
}

#[test]
fn a_key_of_more_than_200_bytes_is_its_digest() {
    let by_header = rule(json!({"header": "x-id"}));
    let key = |length: usize| {
        let headers = [(Bytes::from("x-id"), Bytes::from("k".repeat(length)))];
        by_header.key(&headers, b"").unwrap()
    };
    assert_eq!(key(200), Bytes::from("k".repeat(200)));
    let digest = format!("sha256:{}", sha256_hex("k".repeat(201).as_bytes()));
    assert_eq!(key(201), Bytes::from(digest));
}

#[test]
fn a_text_is_taken_as_it_is_and_a_whole_number_in_decimal() {
    assert_eq!(at("id", r#"{"id":"evt_1"}"#).as_deref(), Some("evt_1"));
    assert_eq!(at("id", r#" { "id" : "a\u0041\n\"" } "#).as_deref(), Some("aA\n\""));
    assert_eq!(at("id", r#"{"\u0069d":"escaped"}"#).as_deref(), Some("escaped"));
    assert_eq!(at("id", r#"{"id":"007"}"#).as_deref(), Some("007"));
    for (number, expected) in [
        ("0", "0"),
        ("-0", "0"),
        ("7", "7"),
        ("-9223372036854775809", "-9223372036854775809"),
        ("36893488147419103232", "36893488147419103232"),
    ] {
        let found = at("id", &format!(r#"{{"id":{number}}}"#));
        assert_eq!(found.as_deref(), Some(expected), "{number}");
    }
    for other in ["\"\"", "1.0", "1e3", "-1E+2", "true", "null", "{}", "[1]", "{\"id\":1}"] {
        assert_eq!(at("id", &format!(r#"{{"id":{other}}}"#)), None, "{other}");
    }
}

#[test]
fn a_path_finds_only_the_value_that_it_names() {
    let body = r#"{"a":{"x":[{"c":9}],"b":{"c":"found","d":1}},"b":{"c":"no"},"a.b.c":"no"}"#;
    assert_eq!(at("a.b.c", body).as_deref(), Some("found"));
    for nowhere in ["a", "a.b", "a.b.c.d", "a.x.c", "a.x.1.c", "c", "A.b.c"] {
        assert_eq!(at(nowhere, body), None, "{nowhere}");
    }
    for body in ["[]", "[{\"a\":1}]", "\"a\"", "1", "null", "true", "1.5", "-1"] {
        assert_eq!(at("a", body), None, "{body}");
    }
}

#[test]
fn of_two_members_with_one_name_the_last_one_counts() {
    assert_eq!(at("a.b", r#"{"a":{"b":1},"a":{"b":2}}"#).as_deref(), Some("2"));
    assert_eq!(at("a.b", r#"{"a":{"b":1,"b":2}}"#).as_deref(), Some("2"));
    assert_eq!(at("a.b", r#"{"a":{"b":1},"a":{"c":2}}"#), None);
    assert_eq!(at("a.b", r#"{"a":{"b":1},"a":7}"#), None);
}

#[test]
fn a_body_that_is_not_one_json_value_has_no_key() {
    for body in [
        "",
        "{",
        r#"{"a":1"#,
        r#"{"a":1}}"#,
        r#"{"a":1} {"a":1}"#,
        r#"{"a":01}"#,
        r#"{"a":1,}"#,
        "\u{feff}{\"a\":1}",
        r#"{"a":"\ud800"}"#,
    ] {
        assert_eq!(at("a", body), None, "{body}");
    }
    let broken: &[u8] = b"{\"a\":\"\xff\"}";
    assert_eq!(JsonPath::parse("a").unwrap().find(broken), None);
    // Invalid UTF-8 in a string outside the path is ignored.
    let elsewhere: &[u8] = b"{\"\xff\":\"\xff\",\"a\":1}";
    assert_eq!(JsonPath::parse("a").unwrap().find(elsewhere).as_deref(), Some("1"));
}

#[test]
fn a_body_nested_deeper_than_any_stack_is_walked_without_one() {
    let deep = format!(r#"{{"x":{}{},"a":1}}"#, "[".repeat(200_000), "]".repeat(200_000));
    assert_eq!(at("a", &deep).as_deref(), Some("1"));
}

/// JSON with few distinct names, so that paths often match.
fn arb_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,6}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            proptest::collection::btree_map("[abc]", inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

/// The reference implementation, which uses the full tree.
fn by_tree(path: &str, json: &Value) -> Option<String> {
    let end = path.split('.').try_fold(json, |at, name| at.as_object()?.get(name))?;
    let text = match end {
        Value::String(text) => text.clone(),
        Value::Number(number) if !number.is_f64() => number.to_string(),
        Value::Number(_) | Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
            return None;
        }
    };
    Some(text).filter(|text| !text.is_empty())
}

proptest! {
    #[test]
    fn the_walk_finds_what_the_whole_tree_has(
        json in arb_json(),
        path in "[abc](\\.[abc]){0,3}",
        pretty: bool,
    ) {
        let text = if pretty { serde_json::to_vec_pretty(&json) } else { serde_json::to_vec(&json) };
        let found = JsonPath::parse(&path).unwrap().find(&text.unwrap());
        prop_assert_eq!(found, by_tree(&path, &json));
    }

    #[test]
    fn any_bytes_have_a_key_or_none(
        body: Vec<u8>,
        path in "[a.\"]{0,8}",
    ) {
        if let Some(path) = JsonPath::parse(&path) {
            path.find(&body);
        }
    }

    #[test]
    fn a_key_is_never_empty_nor_longer_than_200_bytes(value in ".{0,300}") {
        let body = json!({"id": value}).to_string();
        let key = rule(json!("stripe")).key(&[], body.as_bytes());
        prop_assert_eq!(key.is_none(), value.is_empty());
        prop_assert!(key.is_none_or(|key| (1..=MAX_KEY_BYTES).contains(&key.len())));
    }
}

#[test]
fn a_retry_has_the_content_of_its_original_and_another_event_does_not() {
    for (first, second, is_same) in [
        (
            r#"{"id":1,"a":2,"pending_webhooks":2}"#,
            r#"{"a": 2, "id": 1, "pending_webhooks": 1}"#,
            true,
        ),
        (r#"[{"id":1,"attemptNumber":0}]"#, r#"[{"id":1,"attemptNumber":1}]"#, true),
        (r#"{"meta":{"sent_at":1}}"#, r#"{"meta":{"sent_at":2},"webhookTimestamp":3}"#, true),
        ("id=1&a=2", "a=2&id=1&retry_count=1", true),
        (r#"{"id":1,"data":{"n":1}}"#, r#"{"id":1,"data":{"n":2}}"#, false),
        ("id=1&state=new", "id=1&state=paid", false),
        (r#"{"payment_attempt":{"status":1}}"#, r#"{"payment_attempt":{"status":2}}"#, false),
        (r#"{"retries":[{"status":1}]}"#, r#"{"retries":[{"status":2}]}"#, false),
        ("attempt%5Bstatus%5D=1", "attempt%5Bstatus%5D=2", false),
        ("meta%5Bts%5D=1", "meta%5Bts%5D=2", true),
        ("one", "two", false),
        (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, false),
        (r#"{"a":"1"}"#, r#"{"a":1}"#, false),
        (r#"{"a":"\u00e9"}"#, r#"{"\u0061":"é"}"#, true),
        ("[1,2]", "[2,1]", false),
        ("--a1\r\npaid\r\n--a1--", "--b22\r\npaid\r\n--b22--", true),
        ("--a1\r\npaid\r\n--a1--", "--a1\r\nsent\r\n--a1--", false),
    ] {
        assert_eq!(
            content_digest(first.as_bytes()) == content_digest(second.as_bytes()),
            is_same,
            "{second}"
        );
    }
    for (kind, path, is_compared) in
        [("stripe", "id", false), ("stripe", "data.object.id", true), ("shopify", "id", true)]
    {
        let rule = rule_for(json!({"verify": {"type": kind}, "dedupe": {"json": path}}));
        assert_eq!(rule.retry_content(b"{}").is_some(), is_compared, "{kind} {path}");
    }
}

fn rule_of(kind: &str, dedupe: &str) -> DedupeRule {
    let dedupe = if dedupe == kind { json!(kind) } else { json!({"json": dedupe}) };
    rule_for(json!({"verify": {"type": kind}, "dedupe": dedupe}))
}

fn rule_for(source: Value) -> DedupeRule {
    let source: SourceSpec = from_value(source).unwrap();
    source.effective_dedupe().unwrap().build().unwrap().for_source(&source)
}

/// Returns the key and the aliases of a hook with the id `e`.
fn completed(
    rule: &DedupeRule,
    all: &[(&'static str, &'static str)],
    query: Option<&str>,
    body: &str,
) -> (Bytes, KeyAliases) {
    let mut hook = Envelope {
        headers: headers(all),
        query: query.map(str::to_owned),
        dedupe_key: Some("e".into()),
        ..Envelope::new(HookId::v7(1, 1), "s", body.to_owned())
    };
    let aliases = rule.complete_key(&mut hook);
    (hook.dedupe_key.unwrap(), aliases)
}

#[test]
fn the_copies_of_an_event_have_different_endpoints_and_a_retry_has_its_own() {
    for (kind, dedupe, body) in [
        ("stripe", "stripe", r#"{"api_version":"COPY","pending_webhooks":TRY}"#),
        ("github", "github", r#"{"installation":{"id":COPY}}"#),
        ("paddle", "event_id", r#"{"notification_id":"ntf_COPY"}"#),
        ("slack", "event_id", r#"{"api_app_id":"ACOPY"}"#),
        ("hmac", "action.id", r#"{"model":{"id":"COPY","name":"TRY"}}"#),
        ("hmac", "action.id", r#"{"model":{"id":"m"},"webhook":{"id":"COPY","failures":TRY}}"#),
        ("hmac", "id", r#"{"subscription_id":"COPY","attempt_number":TRY}"#),
        ("basic", "eventId", r#"{"source":"eventHooks/COPY","eventTime":"TRY"}"#),
        ("jwt", "message.messageId", r#"{"subscription":"COPY","deliveryAttempt":TRY}"#),
    ] {
        let rule = rule_of(kind, dedupe);
        let endpoint = |copy, attempt| {
            rule.endpoint(
                None,
                None,
                None,
                body.replace("COPY", copy).replace("TRY", attempt).as_bytes(),
            )
        };
        assert_ne!(endpoint("1", "1"), endpoint("2", "1"), "{body}");
        assert_eq!(endpoint("1", "1"), endpoint("1", "2"), "{body}");
    }

    let endpoint = |query: &str| rule(json!("svix")).endpoint(None, None, Some(query), b"{}");
    assert_ne!(endpoint("app=1"), endpoint("app=2"));
    assert_eq!(endpoint("app=1&b=2&attempt=1"), endpoint("b=2&app=1&attempt=2"));
    assert_ne!(endpoint("retry_queue=a"), endpoint("retry_queue=b"));
    assert_eq!(endpoint(""), None);
}

#[test]
fn a_known_event_id_gets_only_the_suffix_of_its_endpoint() {
    let stripe = rule_of("stripe", "stripe");
    let body = r#"{"api_version":"2024-04-10"}"#;
    let (key, aliases) = completed(&stripe, &[], Some("version=new"), body);
    assert_eq!(key, "e@fff9cc0ad17e531e");
    assert_eq!(aliases, KeyAliases { keys: vec!["e".into()], is_exact: false });
    assert_eq!(event_id(&key), b"e");
    assert_eq!(event_id(b"mail@a-long-name.test"), b"mail@a-long-name.test");

    let exact = KeyAliases { keys: Vec::new(), is_exact: true };
    assert_eq!(completed(&stripe, &[], None, r#"{"n":1}"#), ("e".into(), exact));

    let plain = completed(&stripe.per_endpoint(false), &[], Some("version=new"), body);
    assert_eq!(plain, ("e".into(), KeyAliases { keys: vec![key], is_exact: false }));
}

#[test]
fn any_other_id_gets_the_digest_of_its_endpoint_its_type_and_its_content() {
    let order = rule_for(json!({"dedupe": {"json": "n"}, "event_type": {"header": "X-Kind"}}));
    let paid = r#"{"event":"paid","total":1.5,"items":[-1,true,null],"attempt":1}"#;
    let keys = [
        completed(&order, &[], None, paid),
        completed(&order, &[], None, &paid.replace("paid", "shipped")),
        completed(&order, &[], Some("app=2"), paid),
        completed(&order, &[("X-Shopify-Topic", "orders/paid")], None, paid),
        completed(&order, &[("x-kind", "a")], None, paid),
        completed(&order, &[("x-kind", "b")], None, paid),
        completed(&order, &[], None, "event=paid&retry=1"),
        completed(&order, &[], None, "--a\r\npaid\r\n--a--"),
    ];
    // Stored keys and idempotency keys have these digests.
    let expected = [
        "e@79a34f35db0a0707",
        "e@c8cd40650f40fef2",
        "e@d71e2edf4fe5b46e",
        "e@4d47cfb036ba38c3",
        "e@2d446503015618da",
        "e@b9dd1457e55be69f",
        "e@530357d6ede46f4e",
        "e@6b17321d8e03375f",
    ];
    assert_eq!(keys.clone().map(|(key, _)| key), expected);
    assert!(keys.iter().all(|(_, aliases)| aliases.keys.contains(&"e".into())));
    assert!(keys[4].1.keys.contains(&keys[0].0), "the key from before `event_type` was written");

    let retry = paid.replace(r#""attempt":1"#, r#""attempt":2"#);
    assert_eq!(completed(&order, &[], None, &retry), keys[0]);
}

#[test]
fn the_digest_of_a_body_gets_a_suffix_only_for_an_endpoint_or_a_type() {
    let by_body = rule(json!({"json": "."}));
    assert_eq!(completed(&by_body, &[], None, "{}").0, "e");
    assert_ne!(completed(&by_body, &[("x-shopify-topic", "orders/paid")], None, "{}").0, "e");
}

#[test]
fn a_generic_scheme_has_an_event_id_only_with_its_providers_header() {
    for (header, is_event_id) in [("X-Vercel-Signature", true), ("x-wc-webhook-signature", false)] {
        let verify = json!({"type": "hmac", "signature_header": header});
        let rule = rule_for(json!({"verify": verify, "dedupe": {"json": "id"}}));
        assert_eq!(completed(&rule, &[], None, "{}").0 == "e", is_event_id, "{header}");
    }
}

#[test]
fn a_query_does_not_let_a_captured_mailgun_token_pass_again() {
    let rule = rule_for(json!({"verify": {"type": "mailgun"}}));
    assert_eq!(completed(&rule, &[], Some("again"), "other=body").0, "e");
}

#[test]
fn a_key_with_its_suffix_is_bounded() {
    let mut hook = Envelope::new(HookId::v7(1, 1), "s", "{}");
    hook.dedupe_key = Some("k".repeat(MAX_KEY_BYTES).into());
    rule(json!({"header": "x-id"})).complete_key(&mut hook);
    assert!(hook.dedupe_key.unwrap().len() <= MAX_KEY_BYTES);
}

#[test]
fn a_header_names_the_endpoint_and_determines_the_start_of_its_digest() {
    for (kind, dedupe, name) in
        [("github", "github", "X-GitHub-Hook-ID"), ("square", "event_id", "square-subscription-id")]
    {
        let rule = rule_of(kind, dedupe);
        let key = |webhook, query| completed(&rule, &[(name, webhook)], query, "{}").0;
        assert_eq!(key("1", None), "e@6b86b27398fc1c14");
        assert_eq!(key("2", None), "e@d4735e3a98fc1c14");
        assert_eq!(key("1", Some("a")), "e@6b86b273ca1bbdca");
    }
    assert_eq!(endpoint_prefix(b"1"), "6b86b273");
}
