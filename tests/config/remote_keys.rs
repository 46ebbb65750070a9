//! Sources whose keys are fetched, and Mailgun. No test here starts a node, so nothing is fetched.

use ankusa_node::config::{Config, Environment, redacted};
use serde_json::json;

const JWT: &str = "type: jwt, issuer: i, audience: a, jwks_url";

fn parse(text: &str) -> Result<Config, String> {
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let variables = text.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    let environment = Environment::from_iter(variables.map(|(name, _)| (name, secret)));
    Config::parse(text, "test.yml", &environment).map_err(|errors| errors.to_string())
}

fn source(verify: &str) -> Result<Config, String> {
    parse(&format!(
        "egress: {{allow_http: true}}\nsources: {{a: {{verify: {{{verify}}}, sinks: [{{type: log}}]}}}}"
    ))
}

#[test]
fn the_blocks_of_the_manual_have_no_warning() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/provider-blocks.md");
    let page = std::fs::read_to_string(path).unwrap();
    let section = page.split_once("\n## JWT, ").unwrap().1;
    let blocks: Vec<&str> = section.split("```yaml\n").skip(1).collect();
    assert_eq!(blocks.len(), 8);
    for rest in blocks {
        let warnings = parse(rest.split_once("```").unwrap().0).unwrap().warnings().join("\n");
        assert!(!warnings.contains("sources."), "{warnings}");
    }
}

#[test]
fn claims_keep_their_spelling_and_only_the_query_is_redacted() {
    let claims = "claims: {sub: 113774264463038321964, ok: true, 'https://a.test/role': [x, y]}";
    let config = source(&format!("{JWT}: 'https://issuer.test/keys?key=k', {claims}")).unwrap();
    let expected = json!({"type": "jwt", "jwks_url": "https://issuer.test/keys?key=[REDACTED]", "issuer": "i",
        "audience": "a", "claims": {"sub": "113774264463038321964", "ok": "true", "https://a.test/role": ["x", "y"]}});
    assert_eq!(redacted(&config)["sources"]["a"]["verify"], expected);
}

#[test]
fn a_url_must_pass_the_egress_rules() {
    for (verify, key) in [
        (format!("{JWT}: 'https://127.0.0.1:1/keys', claims: {{}}"), "jwks_url"),
        ("type: paypal, webhook_id: A, endpoint: 'https://127.0.0.1:1'".to_owned(), "endpoint"),
    ] {
        let error = source(&verify).unwrap_err();
        assert!(error.contains(&format!("sources.a.verify.{key}: egress denied")), "{error}");
    }
}

#[test]
fn a_token_of_a_public_key_must_name_its_sender() {
    for (issuer, keys, expected) in [
        ("i", "", "is required"),
        ("i", "claims: {}", ""),
        ("i", "body_hash_claim: sha256", ""),
        ("'https://accounts.google.com'", "claims: {}", "must name the sender"),
        ("[i, accounts.google.com]", "claims: {email_verified: true}", "must name the sender"),
        ("'https://accounts.google.com'", "claims: {email: a@b.example}", ""),
    ] {
        let verify = format!(
            "type: jwt, jwks_url: 'https://a.test/', audience: a, issuer: {issuer}, {keys}"
        );
        match source(&verify) {
            Ok(_) => assert_eq!(expected, "", "{verify}"),
            Err(error) => assert!(
                !expected.is_empty() && error.contains(&format!("verify.claims: {expected}")),
                "{error}"
            ),
        }
    }
}

#[test]
fn weak_verification_has_a_warning() {
    for (verify, expected) in [
        (format!("{JWT}: 'http://issuer.test/', claims: {{}}"), "verify.jwks_url: is plain HTTP"),
        (
            "type: paypal, webhook_id: WEBHOOK_ID".to_owned(),
            "verify.webhook_id: is the id of PayPal's simulator",
        ),
    ] {
        let warnings = source(&verify).unwrap().warnings().join("\n");
        assert!(warnings.contains(&format!("sources.a.{expected}")), "{warnings}");
    }
}
