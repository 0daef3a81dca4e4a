//! A silence, as Alertmanager's API lists it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize};

/// An element of `/api/v2/silences`. The times are in RFC 3339.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Silence {
    pub(crate) id: String,
    pub(crate) matchers: Vec<Matcher>,
    #[serde(deserialize_with = "clamped_time")]
    pub(crate) starts_at: String,
    #[serde(deserialize_with = "clamped_time")]
    pub(crate) ends_at: String,
    pub(crate) updated_at: String,
    pub(crate) created_by: String,
    pub(crate) comment: String,
    pub(crate) annotations: Option<BTreeMap<String, String>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Matcher {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) is_regex: bool,
    pub(crate) is_equal: bool,
}

/// Deserializes a time, and replaces it with [`Timestamp::MAX`] if it is later.
///
/// That limit is on 9999-12-30, but people write 9999-12-31 for a silence that never ends.
fn clamped_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    let year = text.split_once('-').and_then(|(year, _)| year.parse::<u32>().ok());
    let is_too_late = year >= Some(9999) && text.parse::<Timestamp>().is_err();
    Ok(if is_too_late { Timestamp::MAX.to_string() } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_after_the_last_timestamp_is_clamped() {
        let read = |text: &str| clamped_time(serde_json::Value::from(text)).unwrap();
        for text in ["9999-12-31T23:59:59.000Z", "10000-01-01T04:59:59.000Z"] {
            assert_eq!(read(text).parse::<Timestamp>().unwrap(), Timestamp::MAX);
        }
        for text in ["9999-01-01T00:00:00.000Z", "2020-13-01T00:00:00.000Z", "never"] {
            assert_eq!(read(text), text);
        }
    }
}
