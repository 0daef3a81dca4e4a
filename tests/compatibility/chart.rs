//! The Helm chart accepts the values of earlier versions. This needs no Helm: it applies the schema
//! itself.

use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};
use serde_json::{Value, json};

use crate::entries;
use crate::support::process::{need, succeed};

const VALUES: &str = include_str!("chart_values.txt");
const DEFAULTS: &str = include_str!("../../config/kubernetes/chart/values.yaml");
const SCHEMA: &str = include_str!("../../config/kubernetes/chart/values.schema.json");

#[test]
#[ignore = "needs jq: scripts/test.sh runs it"]
fn values_of_earlier_versions_are_accepted() {
    let defaults = Yaml::load_from_str(DEFAULTS).expect("YAML");
    let schema: Value = serde_json::from_str(SCHEMA).expect("JSON");
    let lines = entries(VALUES);
    for &(file, version, line) in &lines {
        let (path, value) = line.split_once(" = ").expect("a key and its value");
        let default = path.split('.').try_fold(&defaults[0], |it, key| it.as_mapping_get(key));
        assert!(default.is_some() || file == "none", "{file} lacks {path} of version {version}");
        let value = serde_json::from_str(value).expect("JSON");
        let values = path.rsplit('.').fold(value, |value: Value, key| json!({ key: value }));
        assert!(accepts(&schema, &schema, &values), "the schema refuses {line} of {version}");
    }
    assert!(!lines.is_empty());
}

/// Returns true if a value satisfies a part of the schema `root`. Panics on a keyword that it
/// cannot check.
fn accepts(root: &Value, schema: &Value, value: &Value) -> bool {
    let Some(keywords) = schema.as_object() else { return *schema != false };
    let fields = || value.as_object().into_iter().flatten();
    keywords.iter().all(|(keyword, rule)| match keyword.as_str() {
        "$ref" => {
            let target = rule.as_str().and_then(|it| root.pointer(it.strip_prefix('#')?));
            accepts(root, target.expect("a definition"), value)
        }
        "type" => rule == type_of(value) || has(rule, &json!(type_of(value))),
        "enum" => has(rule, value),
        "maxLength" => value.as_str().is_none_or(|it| Some(it.len() as u64) <= rule.as_u64()),
        "pattern" => !value.is_string() || is_match(rule, value),
        "items" => value.as_array().into_iter().flatten().all(|it| accepts(root, rule, it)),
        "properties" => fields().all(|(key, it)| accepts(root, &rule[key], it)),
        "additionalProperties" => fields()
            .filter(|(key, _)| schema["properties"].get(key).is_none())
            .all(|(_, it)| accepts(root, rule, it)),
        // Helm adds the defaults before it checks for required keys.
        "required" | "$schema" | "definitions" | "description" => true,
        _ => panic!("add the schema's keyword {keyword} to this function"),
    })
}

fn has(list: &Value, item: &Value) -> bool {
    list.as_array().is_some_and(|list| list.contains(item))
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Returns true if a string matches a regular expression.
fn is_match(pattern: &Value, text: &Value) -> bool {
    let filter = format!("{text} | test({pattern})");
    succeed(Command::new(need("jq")).args(["--null-input", &filter])) == "true\n"
}
