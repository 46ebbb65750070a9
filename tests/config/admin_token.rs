//! `ANKUSA_ADMIN_TOKEN` applies unless the file has tokens.

use ankusa_node::config::{Config, Environment};

const TOKEN: &str = "a-token-from-the-environment";

/// Returns the tokens as `name token scopes`, and the warnings about the variable.
fn load(text: &str, token: &str) -> Result<(Vec<String>, String), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let environment: Environment = [("ANKUSA_ADMIN_TOKEN", token)].into_iter().collect();
    let loaded = Config::load_with_warnings(file.path(), &environment);
    let (config, mut warnings) = loaded.map_err(|errors| errors.to_string())?;
    warnings.retain(|warning| warning.starts_with("ANKUSA_ADMIN_TOKEN"));
    let tokens = config.admin.tokens.iter();
    let tokens =
        tokens.map(|it| format!("{} {} {}", it.name, it.token.reveal(), it.scopes.join(",")));
    Ok((tokens.collect(), warnings.join("\n")))
}

#[test]
fn a_port_without_tokens_gets_the_token() {
    let exposed = "# ${ANKUSA_ADMIN_TOKEN} in a comment\nadmin: {ip: 0.0.0.0}";
    let expected = Ok((vec![format!("environment {TOKEN} *")], String::new()));
    assert_eq!(load(exposed, &format!("{TOKEN}\n")), expected);
    assert_eq!(load("admin: {port: 4102}", TOKEN), expected);
    assert!(load(exposed, "short").unwrap_err().contains("ANKUSA_ADMIN_TOKEN"));
    assert!(load(exposed, "").unwrap_err().contains("at least one token"));
}

#[test]
fn a_variable_without_effect_has_a_warning() {
    let own =
        "admin: {ip: 0.0.0.0, tokens: [{name: a, token: a-token-in-the-file, scopes: ['*']}]}";
    for (text, count, reason) in
        [("admin: {ip: 0.0.0.0, enabled: false}", 0, "admin.enabled"), (own, 1, "admin.tokens")]
    {
        let (tokens, warning) = load(text, TOKEN).unwrap();
        assert_eq!(tokens.len(), count, "{text}");
        assert!(warning.contains("is ignored") && warning.contains(reason), "{text}: {warning}");
    }
}

#[test]
fn a_file_that_refers_to_the_variable_decides_its_use() {
    let text = "admin: {ip: 0.0.0.0, tokens: [{name: a, token: '${ANKUSA_ADMIN_TOKEN}', scopes: ['metrics:read']}]}";
    assert_eq!(load(text, TOKEN), Ok((vec![format!("a {TOKEN} metrics:read")], String::new())));
    let elsewhere = "admin: {ip: 0.0.0.0}\n\
                     sources: {a: {verify: {type: bearer, secret: '${ANKUSA_ADMIN_TOKEN}'}, sinks: [{type: log}]}}";
    assert!(load(elsewhere, TOKEN).unwrap_err().contains("at least one token"));
}
