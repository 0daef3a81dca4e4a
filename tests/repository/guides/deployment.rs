//! Checks that the examples for Kubernetes agree with each other, and the alerts in
//! `config/prometheus`.
//!
//! scripts/kubernetes.sh runs the examples in real clusters.

use std::fs;
use std::path::Path;
use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};
use serde_json::{Value, json};

use super::blocks;

const PAGES: [&str; 5] = [
    include_str!("../../../config/docs/kubernetes/README.md"),
    include_str!("../../../config/kubernetes/chart/README.md"),
    include_str!("../../../config/docs/kubernetes/gitops.md"),
    include_str!("../../../config/docs/kubernetes/operations.md"),
    include_str!("../../../config/docs/kubernetes/setups.md"),
];

fn load(text: &str) -> Yaml<'_> {
    Yaml::load_from_str(text).expect("YAML").remove(0)
}

/// The operator cannot run in the test clusters, so its resource must equal the values that do.
#[test]
fn operator_resource_has_the_spec_of_the_stack_values() {
    let values = load(include_str!("../../../config/kubernetes/stack-sidecar.yaml"));
    // Nothing guards the resource, so its empty image has a type that the API server refuses.
    let resource = include_str!("../../../config/kubernetes/prometheus-operator.yaml");
    let (before, after) = resource.split_once("&image []").expect("a list in place of the image");
    let resource = format!("{before}&image \"\"{after}");
    let resource = load(&resource);
    let mut spec = resource["spec"].as_mapping().expect("a mapping").clone();
    spec.retain(|key, _| key.as_str() != Some("clusterLabel"));
    // That field holds the guard, a template for Helm.
    let mut expected = values["alertmanager"]["alertmanagerSpec"].as_mapping().unwrap().clone();
    expected.retain(|key, _| key.as_str() != Some("additionalConfig"));
    assert_eq!(spec, expected);
}

/// Returns the launcher's `--wait` in the command of a container.
fn launcher_wait(container: &Yaml<'_>) -> i64 {
    let mut words = container["command"].as_sequence().expect("a command").iter();
    let seconds = words.find_map(|word| word.as_str()?.strip_prefix("--wait="));
    seconds.expect("--wait").parse().expect("seconds")
}

/// Returns the earliest second at which a liveness probe kills a container, with the defaults of
/// Kubernetes.
fn earliest_kill(probe: &Yaml<'_>) -> i64 {
    let get =
        |key, default| probe.as_mapping_get(key).and_then(Yaml::as_integer).unwrap_or(default);
    get("initialDelaySeconds", 0) + (get("failureThreshold", 3) - 1) * get("periodSeconds", 10)
}

#[test]
fn launcher_awaits_a_late_sidecar_within_the_liveness_probe() {
    /// The seconds that Alertmanager itself may take to start.
    const START: i64 = 30;
    let stack = load(include_str!("../../../config/kubernetes/stack-sidecar.yaml"));
    let chart = load(include_str!("../../../config/kubernetes/alertmanager-chart.yaml"));
    let manifest = include_str!("../../../config/pod/kubernetes/alertmanager.yaml");
    let statefulset = Yaml::load_from_str(manifest).expect("YAML").pop().expect("a document");

    // The first test covers the resource of the operator.
    let (of_operator, of_chart) = (load("failureThreshold: 10"), load("{}"));
    for (container, default_probe) in [
        (&stack["alertmanager"]["alertmanagerSpec"]["containers"][0], Some(&of_operator)),
        (&chart, Some(&of_chart)),
        (&statefulset["spec"]["template"]["spec"]["containers"][0], None),
    ] {
        let wait = launcher_wait(container);
        assert_eq!(wait, 60, "the guides state this wait");
        if let Some(probe) = container.as_mapping_get("livenessProbe").or(default_probe) {
            assert!(wait + START <= earliest_kill(probe), "{probe:?}");
        }
    }
}

#[test]
fn each_sidecar_has_the_same_startup_probe_and_is_never_restarted_by_it() {
    let stack = load(include_str!("../../../config/kubernetes/stack-sidecar.yaml"));
    let chart = load(include_str!("../../../config/kubernetes/alertmanager-chart.yaml"));
    let manifest = include_str!("../../../config/pod/kubernetes/alertmanager.yaml");
    let statefulset = Yaml::load_from_str(manifest).expect("YAML").pop().expect("a document");

    // The first test covers the resource of the operator.
    let probe = &stack["alertmanager"]["alertmanagerSpec"]["containers"][1]["startupProbe"];
    assert_eq!(probe["exec"], load("command: [/hushwire, has-all-silences]"));
    assert!(earliest_kill(probe) > 10 * 365 * 24 * 3600, "{probe:?}");
    assert_eq!(chart["extraContainers"][0]["startupProbe"], *probe);
    assert_eq!(statefulset["spec"]["template"]["spec"]["containers"][1]["startupProbe"], *probe);
}

#[test]
fn chart_and_examples_have_the_version_of_the_binary() {
    let version = env!("CARGO_PKG_VERSION");
    let chart = load(include_str!("../../../config/kubernetes/chart/Chart.yaml"));
    assert_eq!([chart["version"].as_str(), chart["appVersion"].as_str()], [Some(version); 2]);
    for example in [
        include_str!("../../../config/kubernetes/stack-sidecar.yaml"),
        include_str!("../../../config/kubernetes/alertmanager-chart.yaml"),
        include_str!("../../../config/pod/kubernetes/alertmanager.yaml"),
    ] {
        let image =
            format!("image: &image \"\" # such as registry.example.org/hushwire:{version}\n");
        assert!(example.contains(&image), "{example}");
    }
}

#[test]
fn pages_name_the_files_of_this_release() {
    for page in PAGES {
        let mut names = page.split("hushwire").filter_map(|rest| rest.strip_prefix(['-', ':']));
        let is_version = |it: &str| it.starts_with(|c: char| c.is_ascii_digit());
        let stale = names.find(|it| is_version(it) && !it.starts_with(env!("CARGO_PKG_VERSION")));
        assert_eq!(stale, None);
    }
}

/// Without `--version`, Helm takes the latest chart. The stand-ins of scripts/kubernetes.sh have
/// only one version.
#[test]
fn commands_pin_the_version_of_the_community_charts() {
    let text = PAGES.concat().replace("\\\n", " ");
    let is_command =
        |line: &&str| line.starts_with("helm ") && line.contains(" prometheus-community/");
    let commands: Vec<_> = text.lines().filter(is_command).collect();
    assert!(!commands.is_empty());
    for command in commands {
        assert!(command.contains(" --version "), "{command}");
    }
}

/// scripts/kubernetes.sh finds its commands by name. Helm shows the chart's own page, which has no
/// names.
#[test]
fn every_shell_block_has_a_name() {
    let text = PAGES.iter().filter(|page| page.contains("<!--")).copied().collect::<String>();
    let blocks: Vec<_> = text.match_indices("```sh\n").map(|(at, _)| text.split_at(at)).collect();
    assert!(!blocks.is_empty());
    for (before, block) in blocks {
        assert!(before.trim_end().ends_with("-->"), "no name for {:?}", block.lines().nth(1));
    }
}

/// Alertmanager's distroless image has no other tool.
#[test]
fn commands_run_only_amtool_in_the_container_of_alertmanager() {
    let text = PAGES.concat().replace("\\\n", " ");
    let commands: Vec<_> = text.split("-c alertmanager -- ").skip(1).collect();
    assert!(!commands.is_empty());
    for command in commands {
        assert_eq!(command.split_whitespace().next(), Some("amtool"));
    }
}

/// Returns the entries of all lists with this key, at any depth.
fn entries<'a>(node: &'a Yaml<'a>, list: &str) -> Vec<&'a Yaml<'a>> {
    let own = node.as_mapping_get(list).and_then(Yaml::as_sequence).into_iter().flatten();
    let values = node.as_mapping().into_iter().flat_map(|mapping| mapping.values());
    let children = values.chain(node.as_sequence().into_iter().flatten());
    own.chain(children.flat_map(|child| entries(child, list))).collect()
}

/// Argo CD compares a custom resource's list as a whole, so a default inside it keeps the
/// Application out of sync.
#[test]
fn lists_spell_out_what_the_api_server_would_add() {
    let config = Path::new(env!("CARGO_MANIFEST_DIR")).join("config");
    for (file, list, field) in [
        ("kubernetes/alertmanager-chart.yaml", "ports", "protocol"),
        ("kubernetes/prometheus-operator.yaml", "ports", "protocol"),
        ("kubernetes/stack-sidecar.yaml", "ports", "protocol"),
        ("pod/kubernetes/alertmanager.yaml", "ports", "protocol"),
        ("kubernetes/chart/templates/monitoring.yaml", "relabelings", "action"),
    ] {
        let text = fs::read_to_string(config.join(file)).unwrap();
        // A template is YAML without the lines that Helm evaluates.
        let text: String = text.split_inclusive('\n').filter(|line| !line.contains("{{")).collect();
        let documents = Yaml::load_from_str(&text).expect(file);
        let found: Vec<_> = documents.iter().flat_map(|it| entries(it, list)).collect();
        assert!(!found.is_empty(), "{file} has no {list}");
        for entry in found {
            assert!(entry.contains_mapping_key(field), "{file}: no {field} in {entry:?}");
        }
    }
}

/// The cluster autoscaler splits the annotation at its commas, and trims nothing.
#[test]
fn autoscaler_may_evict_our_local_volumes_and_no_others() {
    const ANNOTATION: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    let stack = load(include_str!("../../../config/kubernetes/stack-sidecar.yaml"));
    let chart = load(include_str!("../../../config/kubernetes/alertmanager-chart.yaml"));
    let manifest = include_str!("../../../config/pod/kubernetes/alertmanager.yaml");
    let statefulset = Yaml::load_from_str(manifest).expect("YAML").pop().expect("a document");

    // The first two tests cover the other files for the operator.
    let (spec, pod) =
        (&stack["alertmanager"]["alertmanagerSpec"], &statefulset["spec"]["template"]);
    for (annotations, volumes) in [
        (&spec["podMetadata"]["annotations"], entries(spec, "volumes")),
        (&chart["podAnnotations"], entries(&chart, "extraVolumes")),
        (&pod["metadata"]["annotations"], entries(pod, "volumes")),
    ] {
        let local = volumes
            .iter()
            .filter(|it| it.contains_mapping_key("hostPath") || it.contains_mapping_key("emptyDir"))
            .filter_map(|it| it["name"].as_str());
        let ours: Vec<_> = local.filter(|name| name.starts_with("hushwire-")).collect();
        assert_eq!(annotations[ANNOTATION].as_str(), Some(ours.join(",").as_str()));
    }
}

/// A symbolic link breaks in a copy of the chart, and Flux drops it.
#[test]
fn chart_has_copies_of_the_alerts_and_the_dashboard() {
    let config = Path::new(env!("CARGO_MANIFEST_DIR")).join("config");
    for name in ["alerts.yml", "dashboard.json"] {
        let copy = config.join("kubernetes/chart/files").join(name);
        assert!(!copy.is_symlink(), "{} is a link", copy.display());
        assert!(
            fs::read(copy).unwrap() == fs::read(config.join("prometheus").join(name)).unwrap(),
            "run: cp config/prometheus/{name} config/kubernetes/chart/files/"
        );
    }
}

#[test]
#[ignore = "needs promtool: scripts/test.sh runs it"]
fn alerts_fire_for_their_reasons_alone() {
    test_with_promtool(Path::new("tests/repository/alerts.yml"));
}

#[test]
fn scrape_configuration_labels_the_cluster_in_both_jobs() {
    let text = blocks::block("block:prometheus-scrape");
    let jobs = &load(&text)["scrape_configs"];
    let label = |job: usize| jobs[job]["static_configs"][0]["labels"]["hushwire_config"].as_str();
    assert!(label(0).is_some());
    assert_eq!(label(0), label(1));
}

/// Three clusters have the same names, and each has its own file and one broken tunnel.
#[test]
#[ignore = "needs promtool: scripts/test.sh runs it"]
fn dashboard_keeps_clusters_apart() {
    let mut series = Vec::new();
    for (namespace, name, hash) in [("a", "first", "1"), ("a", "second", "2"), ("b", "first", "3")]
    {
        let target = format!("job='hushwire', namespace='{namespace}', hushwire_config='{name}'");
        for (metric, values) in [
            ("hushwire_config_hash", hash),
            ("hushwire_pair_up", "0"),
            ("hushwire_peer_dropped_packets_total", "0+1x5"),
            ("hushwire_peer_gossip_resent_total", "0+1x5"),
        ] {
            series.push(json!({"series": format!("{metric}{{{target}}}"), "values": values}));
        }
    }

    // A fourth cluster has one configuration, in two layouts.
    for text in ["4", "5"] {
        let target = format!("{{job='hushwire', namespace='c', instance='{text}'}}");
        series.push(json!({"series": format!("hushwire_config_hash{target}"), "values": text}));
        series.push(json!({"series": format!("hushwire_settings_hash{target}"), "values": "6"}));
    }

    let expected = [
        ("Configurations", "sum", 1),
        ("Connections down", "sum", 3),
        ("Dropped packets", "count", 3),
        ("Repairs", "count", 3),
    ];
    let checks = expected.map(|(title, aggregation, value)| {
        (format!("{aggregation}({})", query_of(&panel(title))), Some(value))
    });
    test_queries(&series, &checks);
}

#[test]
#[ignore = "needs promtool: scripts/test.sh runs it"]
fn stat_panels_show_the_present_state() {
    let titles = ["Connections down", "Machines without an overlay", "Configurations", "Versions"];
    for (stopped, cut, values) in [
        (&[][..], None, [Some(0), Some(0), Some(1), Some(3)]),
        (&[], Some((1, 2)), [Some(1), Some(0), Some(1), Some(3)]),
        (&[3], None, [Some(2), Some(1), Some(1), Some(2)]),
        (&[1, 2, 3], None, [None, Some(3), None, None]),
    ] {
        let mut series = Vec::new();
        for own in 1..=3 {
            // All is well at the first scrape. A failed one ends the series of its target.
            let mut add = |metric: &str, labels: &str, then: &str| {
                let is_ended = stopped.contains(&own) && metric != "up";
                let values =
                    if is_ended { "1 stale".to_owned() } else { format!("1 {then} {then}") };
                let name = format!("{metric}{{job='hushwire', instance='{own}', {labels}}}");
                series.push(json!({"series": name, "values": values}));
            };
            add("up", "", if stopped.contains(&own) { "0" } else { "1" });
            for metric in ["overlay_attached", "config_hash", "settings_hash"] {
                add(&format!("hushwire_{metric}"), "", "1");
            }
            add("hushwire_build_info", "version='0.17.0'", "1");
            for peer in (1..=3).filter(|peer| *peer != own) {
                let pair = (own.min(peer), own.max(peer));
                let is_down = stopped.contains(&peer) || cut == Some(pair);
                let labels = format!("peer='{peer}', pair='{pair:?}'");
                add("hushwire_pair_up", &labels, if is_down { "0" } else { "1" });
            }
        }

        let queries = titles.map(|title| format!("sum({})", query_of(&panel(title))));
        test_queries(&series, &Vec::from_iter(queries.into_iter().zip(values)));
    }
}

/// Two clusters on hosts and two in Kubernetes have the same names, and three members each.
#[test]
#[ignore = "needs promtool: scripts/test.sh runs it"]
fn stat_panel_counts_the_missing_members_of_each_cluster() {
    // The members that each Alertmanager lists. "stale" is a stopped one, and "closed" has no
    // gossip port.
    const HEALTHY: [&str; 3] = ["3", "3", "3"];
    const ONE_STOPPED: [&str; 3] = ["2", "2", "stale"];
    for (clusters, missing) in [
        ([HEALTHY; 4], Some(0)),
        ([HEALTHY, ["3", "3", "closed"], HEALTHY, HEALTHY], Some(2)),
        ([HEALTHY, HEALTHY, HEALTHY, ["2", "2", "1"]], Some(2)),
        ([ONE_STOPPED; 4], Some(4)),
        // An extra member in one cluster must not hide a missing one in another.
        ([["4"; 3], HEALTHY, ONE_STOPPED, HEALTHY], Some(1)),
        ([["stale"; 3]; 4], None),
    ] {
        let mut series = Vec::new();
        for (cluster, counts) in clusters.into_iter().enumerate() {
            for (member, count) in counts.into_iter().enumerate() {
                let (hushwire, alertmanager) = if cluster < 2 {
                    let host = format!("hushwire_config='{cluster}', instance='m{member}");
                    (format!("{host}:9586'"), format!("{host}:9093'"))
                } else {
                    let pod = format!("namespace='{cluster}', pod='am-{member}'");
                    (
                        format!("{pod}, hushwire_config='hushwire', instance='west-{member}'"),
                        format!("{pod}, instance='10.244.{cluster}.{member}:9093'"),
                    )
                };
                let mut add = |metric: &str, job: &str, labels: &str, values: &str| {
                    let name = format!("{metric}{{job='{job}', {labels}}}");
                    series.push(json!({"series": name, "values": values}));
                };
                add("up", "hushwire", &hushwire, "1 1 1");
                add("hushwire_configured_members", "hushwire", &hushwire, "3 3 3");
                let (metric, values) = match count {
                    "closed" => ("alertmanager_cluster_enabled", "0 0 0".to_owned()),
                    _ => ("alertmanager_cluster_members", format!("3 3 {count}")),
                };
                add(metric, "alertmanager", &alertmanager, &values);
            }
        }
        test_queries(&series, &[(query_of(&panel("Members missing")).to_owned(), missing)]);
    }
}

/// Grafana shows the last value of a range however old it is, and paints "No data" in the colour
/// of the first threshold.
#[test]
fn no_stat_panel_is_green_without_current_data() {
    let stats = Vec::from_iter(panels().into_iter().filter(|panel| panel["type"] == "stat"));
    assert!(!stats.is_empty());
    for panel in stats {
        assert_eq!(panel["targets"][0]["instant"], true, "{}", panel["title"]);
        let defaults = &panel["fieldConfig"]["defaults"];
        let color = match defaults["color"]["mode"].as_str() {
            Some("fixed") => &defaults["color"]["fixedColor"],
            _ => &defaults["thresholds"]["steps"][0]["color"],
        };
        assert!(color.as_str().is_some_and(|it| !it.contains("green")), "{}", panel["title"]);
    }
}

fn panels() -> Vec<Value> {
    let text = include_str!("../../../config/prometheus/dashboard.json");
    let text = text.replace("$job", "hushwire").replace("$__rate_interval", "5m");
    let dashboard: Value = serde_json::from_str(&text).expect("JSON");
    dashboard["panels"].as_array().expect("panels").clone()
}

fn panel(title: &str) -> Value {
    panels().into_iter().find(|panel| panel["title"] == title).expect(title)
}

fn query_of(panel: &Value) -> &str {
    panel["targets"][0]["expr"].as_str().expect("a query")
}

/// Checks each query's single value, or that it has none, at the third sample of the series.
fn test_queries(series: &[Value], expected: &[(String, Option<u32>)]) {
    let checks = Vec::from_iter(expected.iter().map(|(query, value)| {
        let samples = Vec::from_iter(value.map(|value| json!({"labels": "{}", "value": value})));
        json!({"expr": query, "eval_time": "2m", "exp_samples": samples})
    }));
    let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": checks});
    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/config/prometheus/alerts.yml");
    fs::write(&file, json!({"rule_files": [rules], "tests": [test]}).to_string()).unwrap();
    test_with_promtool(file.path());
}

fn test_with_promtool(file: &Path) {
    let mut promtool = Command::new("promtool");
    promtool.args(["test", "rules"]).arg(file).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = promtool.output().expect("promtool is there: apt-get install prometheus");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_alert_links_to_its_runbook() {
    let runbook = include_str!("../../../config/docs/monitoring.md");
    let documents = Yaml::load_from_str(include_str!("../../../config/prometheus/alerts.yml"));
    let rules = documents.expect("YAML")[0]["groups"][0]["rules"].clone();
    let rules = rules.as_sequence().expect("rules");
    assert!(!rules.is_empty());
    for rule in rules.iter().filter(|rule| !rule.contains_mapping_key("record")) {
        let name = rule["alert"].as_str().expect("a name");
        let link = rule["annotations"]["runbook_url"].as_str().expect("a link");
        assert!(link.ends_with(&format!("/docs/monitoring.md#{}", name.to_lowercase())), "{link}");
        assert!(runbook.contains(&format!("\n### {name}\n")), "{name} has no runbook");
    }
}
