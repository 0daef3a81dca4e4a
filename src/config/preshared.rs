//! The value of `preshared_key_file`: one file, or two alternatives while a key is added, rotated
//! or removed.

use std::path::PathBuf;

use toml::de::DeValue;

use super::error::ValueError;
use super::section::{Section, string};
use super::values;

pub(super) const KEY: &str = "preshared_key_file";
/// The list entry that stands for no preshared key. Outside a list, "none" is an ordinary file
/// name.
const NONE: &str = "none";

/// The preshared keys that a section allows, as file names or as the keys in those files. An entry
/// of `None` stands for using no preshared key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Preshared<T> {
    /// The key that a handshake tries first.
    pub(super) first: Option<T>,
    /// The alternative during a rotation. `None` if there is no rotation, and `Some(None)` if the
    /// alternative is to use no preshared key.
    pub(super) second: Option<Option<T>>,
}

impl Preshared<PathBuf> {
    pub(super) fn read(section: &mut Section<'_>) -> Option<Self> {
        let files = section.read(KEY, Self::parse)?;
        if files.second.is_some() {
            let warning = ValueError::new("both entries are accepted");
            section
                .warn(KEY, warning.hint("once all machines have this list, remove the old entry"));
        }
        Some(files)
    }

    fn parse(value: &DeValue<'_>) -> Result<Self, ValueError> {
        let Some(list) = value.as_array() else {
            return Ok(Self { first: Some(string(value, values::key_file)?), second: None });
        };

        let mut entries = Vec::new();
        for entry in list.iter() {
            entries.push(string(entry.get_ref(), |text| match text {
                NONE => Ok(None),
                file => values::key_file(file).map(Some),
            })?);
        }

        match &entries[..] {
            [only] => Ok(Self { first: only.clone(), second: None }),
            [old, new] if old != new => Ok(Self { first: old.clone(), second: Some(new.clone()) }),
            _ => {
                let allowed = format!(
                    "one file, or a list of the old and the new one, where \"{NONE}\" stands for no key"
                );
                Err(ValueError::new("this list does not have two different entries")
                    .allowed(allowed))
            }
        }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.first.iter().chain(self.second.iter().flatten())
    }

    /// Returns the keys in the files. `read` must report an unreadable file itself, and return
    /// `None` for it.
    pub(super) fn load<K>(&self, read: impl Fn(&PathBuf) -> Option<K>) -> Preshared<K> {
        let second = self.second.as_ref().map(|file| file.as_ref().and_then(&read));
        Preshared { first: self.first.as_ref().and_then(&read), second }
    }
}
