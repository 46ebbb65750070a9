//! Filters and event types: their spellings in YAML, and the configurations that could lose a hook.

use ankusa_node::config::{Config, Environment};
use serde_json::json;

const HTTP: &str = "type: http, url: 'https://worker.test/', allow_unsigned: true";
const FILTER: &str = "filter: {json.a: b}";

/// Returns the configuration with its warnings, or the errors.
fn load(text: &str) -> Result<(Config, String), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let environment = Environment::from_iter([("LIMIT", "5")]);
    let loaded = Config::load_with_warnings(file.path(), &environment);
    let (config, mut warnings) = loaded.map_err(|errors| errors.to_string())?;
    warnings.extend(config.warnings());
    Ok((config, warnings.join("\n")))
}

fn with_filter(filter: &str) -> String {
    format!(
        "sources: {{a: {{event_type: GitHub, unmatched: discard, sinks: [{{{HTTP}, filter: {filter}}}]}}}}"
    )
}

#[test]
fn a_source_without_sinks_needs_an_empty_list_and_the_archive() {
    const LACKS_SINKS: Result<&str, &str> = Err("must hold at least one sink, or be []");
    const ONLY_ARCHIVED: Result<&str, &str> =
        Ok("is empty, so this source's hooks are only archived");
    const NO_ARCHIVE: Result<&str, &str> = Err("is empty and this node does not archive");
    for (node, source, expected) in [
        ("", "sinks: []", ONLY_ARCHIVED),
        ("", "provider: slack, verify: {secret: s}, sinks: []", ONLY_ARCHIVED),
        ("node: {roles: [dispatch]}", "sinks: []", ONLY_ARCHIVED),
        ("", "", LACKS_SINKS),
        ("", "sinks: ", LACKS_SINKS),
        ("", "sinks: [null]", LACKS_SINKS),
        ("archive: false", "", LACKS_SINKS),
        ("archive: false", "sinks: []", NO_ARCHIVE),
        ("node: {roles: [edge, dispatch]}", "sinks: []", NO_ARCHIVE),
        ("wal: {type: none}", "sinks: []", Err("is empty and wal.type none has no archive")),
        ("", "unmatched: discard, sinks: []", Err("is empty, so `unmatched: discard`")),
    ] {
        let text = format!("{node}\nsources: {{a: {{{source}}}}}");
        let lines = match (load(&text), expected) {
            (Ok((_, lines)), Ok(_)) | (Err(lines), Err(_)) => lines,
            (loaded, _) => panic!("{text}: {:?}", loaded.map(|(_, warnings)| warnings)),
        };
        let about_sinks: Vec<_> =
            lines.lines().filter_map(|line| line.strip_prefix("sources.a.sinks: ")).collect();
        let (Ok(start) | Err(start)) = expected;
        assert!(matches!(about_sinks[..], [line] if line.starts_with(start)), "{text}: {lines}");
    }
}

#[test]
fn a_source_that_could_lose_an_unmatched_hook_is_refused() {
    let (filtered, plain) = (format!("{{{HTTP}, {FILTER}}}"), format!("{{{HTTP}}}"));
    let (with_plain, with_log) =
        (format!("{filtered}, {plain}"), format!("{filtered}, {{type: log}}"));
    for (node, keys, sinks, is_refused) in [
        ("archive: false", "", &filtered, true),
        ("archive: false", "unmatched: archive,", &filtered, true),
        ("archive: false", "unmatched: discard,", &filtered, false),
        ("archive: false", "", &with_plain, false),
        ("archive: false", "", &with_log, true),
        ("", "", &filtered, false),
        ("node: {roles: [edge, dispatch]}", "", &filtered, true),
        ("node: {roles: [dispatch]}", "", &filtered, false),
        ("wal: {type: none}", "", &with_log, true),
        ("wal: {type: none}", "unmatched: discard,", &with_log, false),
        ("wal: {type: none}", "", &with_plain, false),
    ] {
        let text = format!("{node}\nsources: {{a: {{{keys} sinks: [{sinks}]}}}}");
        let errors = load(&text).err();
        assert_eq!(errors.is_some(), is_refused, "{text}: {errors:?}");
        assert!(errors.is_none_or(|it| it.starts_with("sources.a.unmatched: ")), "{text}");
    }
    let node = "storage: {type: local}\nbackup: {enabled: true}";
    let (_, warnings) = load(&format!("{node}\nsources: {{a: {{sinks: [{filtered}]}}}}")).unwrap();
    assert!(warnings.contains("sources.a.unmatched: hooks that no sink selects"), "{warnings}");
}

#[test]
fn an_unquoted_value_keeps_its_spelling() {
    let (config, _) =
        load(&with_filter("{json.a: [7, 007, 1.10, +1555, 1e3, no, True, '${LIMIT}']}")).unwrap();
    let expected = json!({"json.a": [7, "007", "1.10", "+1555", "1e3", "no", true, "5"]});
    assert_eq!(config.sources["a"].sinks[0].filter(), Some(&expected));
    load(&with_filter("{json.a: {gt: 1.5, lt: '${LIMIT}', exists: yes}}")).unwrap();
}

#[test]
fn a_mistake_is_reported_at_its_key() {
    let at = "sources.a.sinks[0].filter";
    for (text, start) in [
        (with_filter("null"), format!("{at} must be a mapping")),
        (with_filter("[{event_type: push}]"), format!("{at} must be a mapping")),
        (with_filter("{all: [{event: push}]}"), format!("{at}.all[0].event: unknown field")),
        (with_filter("{header.Cookie: a}"), format!("{at}.header.Cookie: cannot read")),
        (with_filter("{}").replace("GitHub", "githb"), "sources.a.event_type: must be".to_owned()),
        (
            format!("lifecycle: {{sinks: [{{type: log, {FILTER}}}]}}"),
            "lifecycle.sinks[0].filter: ".to_owned(),
        ),
    ] {
        let errors = load(&text).unwrap_err();
        assert!(errors.starts_with(&start) && errors.lines().count() == 1, "{text}: {errors}");
    }
    let (_, warnings) = load(&with_filter("{event_type: 'issues.*'}")).unwrap();
    assert!(
        warnings.contains(&format!("{at}.event_type: \"issues.*\" is compared literally")),
        "{warnings}"
    );
}
