//! Runs the alert rules and the dashboard, of this release and of earlier ones, in a real Prometheus that scrapes a loaded node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::common::load::Load;
use crate::common::{TestNode, until};

/// Metrics that need a broker, TLS, a claim or a failure. They are looked up in `docs/reference/metrics.md`, which is
/// generated from the code.
const NOT_ON_THIS_NODE: [&str; 15] = [
    "ankusa_fleet_",
    "ankusa_key_fetches_",
    "ankusa_filter_",
    "ankusa_source_expect",
    "ankusa_source_last_accepted_",
    "ankusa_catch_up_",
    "ankusa_intake_",
    "ankusa_sink_batch_",
    "ankusa_dispatch_config_errors_",
    "ankusa_dispatch_dead_lettered_",
    "ankusa_claim_",
    "ankusa_tls_",
    "ankusa_direct_",
    "ankusa_pull_",
    "ankusa_instance_",
];

/// The commits of the releases whose files users may still have loaded.
const RELEASES: [&str; 4] = ["97b1fa59", "e324e27b", "13f83275", "27dcef0a"];

/// The label names of each metric.
type Labels = BTreeMap<String, BTreeSet<String>>;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

pub struct MonitoringFiles {
    pub rules: PathBuf,
    dashboard: PathBuf,
}

impl MonitoringFiles {
    fn below(root: &Path) -> Self {
        let directory = root.join("deploy/monitoring");
        Self { rules: directory.join("alerts.yml"), dashboard: directory.join("dashboard.json") }
    }

    /// Returns today's files, and then those of [`RELEASES`], which it unpacks into the node's directory.
    pub fn of_each_release(node: &TestNode) -> Vec<Self> {
        let mut all = vec![Self::below(&path(""))];
        for commit in RELEASES {
            let archive = path(&format!("tests/fixtures/interfaces-{commit}.tar.gz"));
            let root = node.path(commit);
            std::fs::create_dir_all(&root).unwrap();
            let tar = Command::new("tar").arg("xzf").arg(archive).current_dir(&root).status();
            assert!(tar.unwrap().success());
            all.push(Self::below(&root));
        }
        all
    }
}

struct Prometheus {
    child: Child,
    /// Never started; it provides a directory and a free port.
    home: TestNode,
}

impl Prometheus {
    fn start(target_port: u16, files: &[MonitoringFiles]) -> Self {
        let home = TestNode::new(json!({}));
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": Vec::from_iter(files.iter().map(|files| &files.rules)),
            "scrape_configs": [{"job_name": "ankusa", "static_configs": [{"targets": [format!("127.0.0.1:{target_port}")]}]}],
        });
        std::fs::write(home.path("prometheus.yml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--log.level=error",
        ]);
        command.arg(format!("--web.listen-address=127.0.0.1:{}", home.admin_port));
        let child = command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        let child = child.current_dir(home.path("")).stdout(Stdio::null()).spawn();
        Self { child: child.expect("scripts/setup.sh --test installs Prometheus"), home }
    }

    /// Returns the response, or `None` while Prometheus starts.
    async fn get(&self, route: &str, parameters: &[(&str, &str)]) -> Option<Value> {
        let url = format!("http://127.0.0.1:{}/api/v1/{route}", self.home.admin_port);
        let url = url::Url::parse_with_params(&url, parameters).unwrap();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
        serde_json::from_slice(&client.get(url).send().await.ok()?.bytes().await.ok()?).ok()
    }

    async fn query(&self, query: &str) -> Vec<Value> {
        let response =
            until("Prometheus responds", async || self.get("query", &[("query", query)]).await)
                .await;
        assert_eq!(response["status"], "success", "{query}: {response}");
        response["data"]["result"].as_array().unwrap().clone()
    }

    async fn labels(&self) -> Labels {
        let of_alerts = ["alertname", "alertstate", "job", "instance"].map(str::to_owned);
        let mut labels = Labels::from([("ALERTS".to_owned(), of_alerts.into())]);
        for series in self.query(r#"{job="ankusa"}"#).await {
            let metric = series["metric"].as_object().unwrap();
            let name = metric["__name__"].as_str().unwrap().to_owned();
            labels.entry(name).or_default().extend(metric.keys().cloned());
        }
        let page = read("docs/reference/metrics.md");
        for row in page.lines().filter_map(|line| line.strip_prefix("| `")) {
            let mut words = row.split('`').next().unwrap().split(['{', ',', '}']);
            let name = words.next().unwrap();
            if NOT_ON_THIS_NODE.iter().any(|prefix| name.starts_with(prefix)) {
                let (suffix, le) =
                    if row.contains("| histogram |") { ("_bucket", "le") } else { ("", "") };
                let names = words.chain(["job", "instance", le]).map(str::to_owned);
                labels.entry(format!("{name}{suffix}")).or_default().extend(names);
            }
        }
        labels
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn is_name_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns the names that directly follow `marker` in a template.
fn names_after<'a>(text: &'a str, marker: &'a str) -> Vec<&'a str> {
    text.split(marker).skip(1).filter_map(|rest| rest.split(|c| !is_name_part(c)).next()).collect()
}

/// Asserts that every metric of `query` exists, that a label in a selector belongs to its metric, and that every other
/// label, including those in `shown`, belongs to one of the metrics.
fn assert_names_exist(query: &str, shown: &[&str], known: &Labels) {
    let code: String = query.split('"').step_by(2).collect();
    let (mut metrics, mut grouped) = (Vec::new(), shown.to_vec());
    let (mut in_selector, mut in_grouping) = (false, false);
    for token in code.split_inclusive(|c| !is_name_part(c)) {
        let name = token.trim_end_matches(|c| !is_name_part(c));
        let is_keyword =
            ["and", "or", "unless", "offset", "bool", "sum", "max", "min"].contains(&name);
        if ["by", "on", "without", "ignoring", "group_left"].contains(&name) {
            in_grouping = true;
        } else if name.starts_with(char::is_alphabetic) && !is_keyword && !token.ends_with('(') {
            if in_selector {
                let labels: &&BTreeSet<String> = metrics.last().unwrap();
                assert!(labels.contains(name), "no label {name}: {query}");
            } else if in_grouping {
                grouped.push(name);
            } else {
                metrics
                    .push(known.get(name).unwrap_or_else(|| panic!("no metric {name}: {query}")));
            }
        }
        in_selector = token.ends_with('{') || (in_selector && !token.ends_with('}'));
        in_grouping &= !token.ends_with(')');
    }
    assert!(!metrics.is_empty(), "{query}");
    // Only some scrapers add these labels.
    for name in grouped.into_iter().filter(|it| !["cluster", "namespace"].contains(it)) {
        assert!(metrics.iter().any(|labels| labels.contains(name)), "no label {name}: {query}");
    }
}

/// Runs the query of each rule in `file`, and returns the rules.
async fn check_rules(prometheus: &Prometheus, file: &Path, known: &Labels) -> Vec<Value> {
    let groups = prometheus.get("rules", &[]).await.unwrap()["data"]["groups"].take();
    let groups = groups.as_array().unwrap().iter().filter(|group| group["file"] == json!(file));
    let rules: Vec<Value> =
        groups.flat_map(|group| group["rules"].as_array().unwrap()).cloned().collect();
    assert_eq!(rules.len(), std::fs::read_to_string(file).unwrap().matches("- alert:").count());

    for rule in &rules {
        let query = rule["query"].as_str().unwrap();
        prometheus.query(query).await;
        let annotations = rule["annotations"].to_string();
        assert_names_exist(query, &names_after(&annotations, "$labels."), known);
    }
    rules
}

fn assert_documented_and_tested(rules: &[Value]) {
    let page = read("docs/reference/alerts.md");
    let tests = read("deploy/monitoring/alerts_test.yml");
    for rule in rules {
        let name = rule["name"].as_str().unwrap();
        assert_eq!(
            rule["annotations"]["runbook"],
            format!("docs/reference/alerts.md#{}", name.to_lowercase())
        );
        assert!(page.contains(&format!("## {name}\n")), "{name} has no heading in the manual");
        let remedy = rule["annotations"]["remedy"].as_str().unwrap_or_default();
        assert!(remedy.ends_with('.') && !remedy.contains("{{"), "{name} needs a plain remedy");
        let sample = format!("labels: 'ALERTS{{alertname=\"{name}\",");
        let samples: Vec<&str> = tests.lines().filter(|line| line.contains(&sample)).collect();
        assert!(!samples.is_empty(), "{name} has no unit test");
        for label in names_after(&rule["annotations"].to_string(), "$labels.") {
            let pair = format!(" {label}=");
            assert!(samples.iter().all(|it| it.contains(&pair)), "{name} has no label {label}");
        }
    }
}

async fn check_dashboard(prometheus: &Prometheus, file: &Path, known: &Labels) {
    let dashboard: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let variable = dashboard["templating"]["list"][1]["query"].as_str().unwrap();
    let (selector, label) =
        variable.strip_prefix("label_values(").unwrap().rsplit_once(", ").unwrap();
    assert_names_exist(selector, &[label.trim_end_matches(')')], known);
    let panels = dashboard["panels"].as_array().unwrap();
    let targets: Vec<&Value> =
        panels.iter().filter_map(|it| it["targets"].as_array()).flatten().collect();
    assert!(!targets.is_empty());
    for target in targets {
        let query = target["expr"].as_str().unwrap();
        let query = query.replace("$__rate_interval", "1m").replace("$instance", ".+");
        assert_names_exist(
            &query,
            &names_after(target["legendFormat"].as_str().unwrap(), "{{"),
            known,
        );
        let has_data = !prometheus.query(&query).await.is_empty();
        assert!(
            has_data || NOT_ON_THIS_NODE.iter().any(|it| query.contains(it)),
            "no data: {query}"
        );
    }
}

#[tokio::test]
async fn every_query_of_the_rules_and_the_dashboard_works_on_a_loaded_node() {
    let mut node = TestNode::new(json!({
        "storage": {"type": "local"},
        "backup": {"enabled": true},
        "lifecycle": {"sinks": [{"type": "log"}]},
        "log": {"level": "warning"},
        "sources": {
            "demo": {"sinks": [{"type": "log"}]},
            "signed": {"verify": {"type": "github", "secret": "a-secret"}, "sinks": [{"type": "log"}]},
        },
    }));
    let releases = MonitoringFiles::of_each_release(&node);
    let prometheus = Prometheus::start(node.admin_port, &releases);
    node.boot().await;
    assert_eq!(node.post("/webhooks/signed", b"{}").await.status, 401);
    let load = Load::start(node.http_port, "/webhooks/demo", 1, 1);
    for query in [
        "rate(ankusa_delivery_latency_seconds_count[1m]) > 0",
        "count_over_time(ankusa_sink_backlog[1m]) > 2",
        "rate(ankusa_blob_store_operations_total[1m])",
        "rate(process_cpu_seconds_total[1m]) > 0",
        "process_resident_memory_bytes > 1e6 and process_open_fds < process_max_fds",
        r#"ankusa_build_info{exported_instance="default"} == 1"#,
        "ankusa_dispatch_attempt_duration_seconds_bucket{le=~'60(.0)?'}",
    ] {
        until(query, async || prometheus.query(query).await.pop()).await;
    }
    load.stop().await;
    let known = prometheus.labels().await;

    for (index, files) in releases.iter().enumerate() {
        check_dashboard(&prometheus, &files.dashboard, &known).await;
        let rules = check_rules(&prometheus, &files.rules, &known).await;
        if index == 0 {
            assert_documented_and_tested(&rules);
        }
    }
}
