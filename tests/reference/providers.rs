//! The page of the providers' defaults, from their tables.

use crate::{check, read};

const INTRODUCTION: &str = "\
[Configuration](configuration.md#providers) has the rules for these defaults, and `ankusa print-config` shows their effect on your file.
[Provider blocks](provider-blocks.md) shows the values that you supply.

Each table has keys of a source, and up to four of its own:

| Key | Meaning |
| --- | --- |
| `http_sink` | The defaults of each HTTP sink |
| `worker` | The defaults of the one HTTP sink that is the provider's handler |
| `required` | The keys that you must write, because the source would otherwise accept the hooks of the provider's other customers |
| `is_generic` | The table is for providers that are not listed |
";

#[test]
fn the_page_of_the_defaults_is_current() {
    let tables = read("src/config/load/defaults/tables.yml");
    let (_, tables) = tables.split_once("\nevery_provider:\n").unwrap();
    let (common, providers) = tables.split_once("\nproviders:\n").unwrap();

    let mut page = format!("{INTRODUCTION}\n## Every provider\n{}", block(common.lines(), "  "));
    page += "\n## Providers\n\nEach table overrides the one above.\n";
    let mut lines = providers.lines();
    while let Some(line) = lines.next() {
        if !line.starts_with("   ") {
            let name = line.trim().trim_end_matches(':');
            page += &format!("\n### {name}\n{}", block(lines.clone(), "    "));
        }
    }

    assert!(page.contains("\ndedupe: github\n"), "{page}");
    check("provider-defaults", "Provider defaults", "the providers' tables", &page);
}

/// Returns a block of YAML with the first lines that have this indentation.
fn block<'a>(lines: impl Iterator<Item = &'a str>, indentation: &str) -> String {
    let keys: Vec<_> = lines.map_while(|line| line.strip_prefix(indentation)).collect();
    format!("\n```yaml\n{}\n```\n", keys.join("\n"))
}
