//! A silence, as Alertmanager's API lists it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An element of `/api/v2/silences`. The times are in RFC 3339.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Silence {
    pub(crate) id: String,
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) starts_at: String,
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
