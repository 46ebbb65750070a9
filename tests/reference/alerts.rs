//! The page of the alert rules.

use serde_json::Value;

use crate::{check, elements, read, text};

const INTRODUCTION: &str = "\
[Monitoring](../operate/monitoring.md#alerts) shows how to load the rules. A name in braces is a label of the alert.
";

#[test]
fn the_alerts_page_is_current() {
    let file: Value = serde_saphyr::from_str(&read("deploy/monitoring/alerts.yml")).unwrap();
    let mut page = INTRODUCTION.to_owned();
    for group in elements(&file["groups"]) {
        page += &format!("\n## Group {}\n", group["name"].as_str().unwrap());
        page.extend(elements(&group["rules"]).map(alert));
    }
    check("alerts", "Alerts", "[`alerts.yml`](../../deploy/monitoring/alerts.yml)", &page);
}

fn alert(rule: &Value) -> String {
    let name = rule["alert"].as_str().unwrap();
    let field = |section: &str, key: &str| {
        let template = rule[section][key].as_str().unwrap_or_else(|| panic!("{name} has no {key}"));
        text(&template.replace("$labels.", "").replace("{{ ", "`{").replace(" }}", "}`"))
    };
    let delay = rule["for"].as_str().map_or("immediately".to_owned(), |it| format!("after {it}"));
    format!(
        "\n### {name}\n\n{}. Severity: {}. Fires {delay}.\n\n{}\n",
        field("annotations", "summary"),
        field("labels", "severity"),
        field("annotations", "remedy"),
    )
}
