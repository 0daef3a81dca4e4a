//! Hashes the settings of a file, so that machines can compare them whatever the file's layout.
//!
//! Machines with different hushwire versions compare this hash. So it covers only what the file
//! says, without our defaults, and its algorithm must never change.

use toml::de::{DeTable, DeValue};

use super::text::{self, plain_value};

/// The lists whose order has no effect. In other lists, such as endpoints, the first entry is
/// preferred.
const UNORDERED_LISTS: [&str; 4] = ["allow", "network", "peer", "strict"];

/// Returns the hash of a valid document.
pub(super) fn compute(document: &DeTable<'_>) -> u64 {
    text::hash(&table(document))
}

/// Returns a table as `{KEY=[VALUE,…],…}`, with sorted keys, and without its empty sections.
fn table(section: &DeTable<'_>) -> String {
    let mut entries = Vec::new();
    for (key, value) in section {
        let key = key.get_ref().as_ref();
        let mut values = values(value.get_ref());
        if UNORDERED_LISTS.contains(&key) {
            values.sort();
        }
        if values != ["{}"] {
            entries.push(format!("{key}=[{}]", values.join(",")));
        }
    }
    entries.sort();
    format!("{{{}}}", entries.join(","))
}

/// Returns a value as a list. Like the parser, this treats a single value as a one-element list,
/// splits a string at commas, and ignores quotes around a number or boolean.
fn values(value: &DeValue<'_>) -> Vec<String> {
    match value {
        DeValue::Array(list) => list.iter().flat_map(|item| values(item.get_ref())).collect(),
        DeValue::Table(inner) => vec![table(inner)],
        DeValue::String(text) => {
            text.split(',').map(plain_value).filter(|part| !part.is_empty()).map(scalar).collect()
        }
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix());
            number.iter().map(i64::to_string).collect()
        }
        DeValue::Boolean(boolean) => vec![boolean.to_string()],
        // No setting has these types.
        DeValue::Float(_) | DeValue::Datetime(_) => Vec::new(),
    }
}

/// Normalizes a quoted boolean or hexadecimal number to the text that [`values`] returns for the
/// same value without quotes.
fn scalar(text: String) -> String {
    let number = text.strip_prefix("0x").and_then(|digits| i64::from_str_radix(digits, 16).ok());
    let boolean = text.to_lowercase().parse::<bool>().ok();
    number
        .map(|number| number.to_string())
        .or(boolean.map(|boolean| boolean.to_string()))
        .unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::own_netns::OWN_NETNS;
    use super::super::parser::parse_for_all;
    use crate::sys::file::decode;

    const FILTER: &str = "[filter]\nallow = [\"tcp/9094\", \"udp/9094\"]\nstrict = 65534\n";
    const ONE: &str = r#"[[peer]]
name = "one"
public_key = "EBEREREREREREREREREREREREREREREREREREREREVE="
endpoint = ["192.0.2.1:51820", "198.51.100.1:51820"]
allowed_ips = ["10.99.0.1/32"]
"#;
    const TWO: &str = r#"[[peer]]
name = "two"
public_key = "ICIiIiIiIiIiIiIiIiIiIiIiIiIiIiIiIiIiIiIiImI="
allowed_ips = ["10.99.0.2/32"]
alertmanager = true
"#;

    fn file() -> String {
        [FILTER, ONE, TWO].concat()
    }

    #[track_caller]
    fn hash(text: &str) -> u64 {
        parse_for_all(text, Path::new("hushwire.toml")).unwrap().settings_hash
    }

    #[test]
    fn hash_is_that_of_other_versions() {
        assert_eq!(hash(&file()), 244_536_187_966_653);
    }

    #[test]
    fn layout_comments_quoting_and_order_make_no_difference() {
        let file = file();
        for other in [
            format!("# Ours.\n\n{}\n\n", file.replace('\n', "  # why\n\t")),
            file.replace(" = ", "=").replace(", ", ",\n  ").replace("\"]", "\",]"),
            file.replace('"', "'").replace("name", "\"name\""),
            file.replace("65534", "\"65534\"").replace("true", "\"True\""),
            file.replace("[\"10.99.0.2/32\"]", "\"10.99.0.2/32\""),
            file.replace("[\"tcp/9094\", \"udp/9094\"]", "\"udp/9094, tcp/9094\""),
            file.replace("name = \"two\"\n", "") + "name = \"two\"\n",
            [TWO, ONE, FILTER].concat(),
            format!("filter = {{strict = 65_534, allow = ['tcp/9094', 'udp/9094']}}\n{ONE}{TWO}"),
            format!("{file}[metrics]\n"),
            format!("{file}{OWN_NETNS}docker:alertmanager\n"),
        ] {
            assert_eq!(hash(&other), hash(&file), "{other}");
        }
    }

    #[test]
    fn one_file_has_one_hash_as_different_editors_save_it() {
        let file = file();
        let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
        for saved in [
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.into_bytes(),
            file.replace('\n', "\r").into_bytes(),
            file.trim_end().into(),
            file.replace('"', "”").replace(' ', "\u{a0}").into_bytes(),
            format!("```toml\n{file}```\n").into_bytes(),
            [b"# Zo\xeb\n", file.as_bytes()].concat(),
        ] {
            assert_eq!(hash(&decode(&saved)), hash(&file), "{saved:?}");
        }
    }

    #[test]
    fn each_setting_and_the_order_of_endpoints_make_a_difference() {
        let file = file();
        let swapped = r#""198.51.100.1:51820", "192.0.2.1:51820""#;
        let mut hashes = [
            file.replace(r#""192.0.2.1:51820", "198.51.100.1:51820""#, swapped),
            file.replace("strict = 65534\n", ""),
            file.replace("65534", "65533"),
            file.replace("\"udp/9094\"", "\"udp/9094\", \"icmp\""),
            file.replace("true", "false"),
            // The same values, in other blocks.
            file.replace("\"one\"", "\"x\"")
                .replace("\"two\"", "\"one\"")
                .replace("\"x\"", "\"two\""),
            format!("{file}allow = []\n"),
            format!("{file}[gossip]\nport = [9094, 9095]\n"),
            format!("{file}[gossip]\nport = [9095, 9094]\n"),
            [FILTER, ONE].concat(),
            file,
        ]
        .map(|text| hash(&text));
        hashes.sort_unstable();
        assert!(hashes.is_sorted_by(|one, next| one < next), "{hashes:?}");
    }
}
