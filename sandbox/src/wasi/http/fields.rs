//! The resource `fields`: headers in their order, with names in any letter case.

use wasmtime::Result;
use wasmtime::component::Resource;

use super::codes::HeaderError;
use super::{Interface, stale};
use crate::state::State;

/// Bytes of all names and values, with [`FIELD_OVERHEAD_BYTES`] for each.
const BYTES_MAX: usize = 32 << 10;
/// As HTTP/2 counts a field (RFC 9113, section 6.5.2).
const FIELD_OVERHEAD_BYTES: usize = 32;
/// Headers of the connection, which belongs to the node.
const FORBIDDEN: [&str; 9] = [
    "connection",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

type Entries = Vec<(String, Vec<u8>)>;
type Changed = (Result<(), HeaderError>,);

#[derive(Clone, Default)]
pub(super) struct Fields {
    pub(super) entries: Entries,
    is_immutable: bool,
}

impl Fields {
    /// The headers of a request or response, which cannot be changed.
    pub(super) fn immutable(headers: &[(String, String)]) -> Self {
        let entries = headers.iter();
        let entries = entries.map(|(name, value)| (name.clone(), value.clone().into_bytes()));
        Self {
            entries: entries.collect(),
            is_immutable: true,
        }
    }

    fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Vec<u8>> {
        let named = self.entries.iter();
        let named = named.filter(|(own, _)| own.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value)
    }

    /// Appends values, after removing those that it has if `replaces`. After an error nothing has changed.
    fn change(
        &mut self,
        name: &str,
        values: Vec<Vec<u8>>,
        replaces: bool,
    ) -> Result<(), HeaderError> {
        if self.is_immutable {
            return Err(HeaderError::Immutable);
        }
        if FORBIDDEN.iter().any(|own| own.eq_ignore_ascii_case(name)) {
            return Err(HeaderError::Forbidden);
        }
        let is_kept = |own: &str| !replaces || !own.eq_ignore_ascii_case(name);
        let size = |name: &str, value: &[u8]| name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        let kept = self.entries.iter().filter(|(own, _)| is_kept(own));
        let kept = kept.map(|(name, value)| size(name, value));
        let bytes: usize = kept
            .chain(values.iter().map(|value| size(name, value)))
            .sum();
        if !is_token(name) || !values.iter().all(|value| is_value(value)) || bytes > BYTES_MAX {
            return Err(HeaderError::InvalidSyntax);
        }
        self.entries.retain(|(own, _)| is_kept(own));
        let added = values.into_iter().map(|value| (name.to_owned(), value));
        self.entries.extend(added);
        Ok(())
    }
}

/// RFC 9110, section 5.6.2.
pub(super) fn is_token(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_plain)
}

fn is_value(value: &[u8]) -> bool {
    str::from_utf8(value).is_ok()
        && !value
            .iter()
            .any(|byte| byte.is_ascii_control() && *byte != b'\t')
}

impl State {
    pub(super) fn add_fields(&mut self, fields: Fields) -> Result<Resource<Fields>> {
        let id = self.http_id()?;
        self.http().fields.insert(id, fields);
        Ok(Resource::new_own(id))
    }

    /// Takes headers that the program has handed over.
    pub(super) fn take_fields(&mut self, handle: &Resource<Fields>) -> Result<Fields> {
        self.http().fields.remove(&handle.rep()).ok_or_else(stale)
    }

    fn fields(&mut self, handle: &Resource<Fields>) -> Result<&mut Fields> {
        self.http().fields.get_mut(&handle.rep()).ok_or_else(stale)
    }
}

pub(super) fn link(types: &mut Interface<'_>) -> Result<()> {
    type This = Resource<Fields>;
    types.resource_with::<Fields>("fields", |state, this| state.take_fields(&this).map(drop))?;
    types.function("[constructor]fields", |state, ()| {
        Ok((state.add_fields(Fields::default())?,))
    })?;
    types.function(
        "[static]fields.from-list",
        |state, (entries,): (Entries,)| {
            let mut fields = Fields::default();
            for (name, value) in entries {
                if let Err(error) = fields.change(&name, vec![value], false) {
                    return Ok((Err(error),));
                }
            }
            Ok((Ok(state.add_fields(fields)?),))
        },
    )?;
    types.function(
        "[method]fields.get",
        |state, (this, name): (This, String)| {
            Ok((state
                .fields(&this)?
                .values(&name)
                .cloned()
                .collect::<Vec<_>>(),))
        },
    )?;
    types.function(
        "[method]fields.has",
        |state, (this, name): (This, String)| {
            Ok((state.fields(&this)?.values(&name).next().is_some(),))
        },
    )?;
    types.function(
        "[method]fields.set",
        |state, (this, name, values): (This, String, Vec<Vec<u8>>)| -> Result<Changed> {
            Ok((state.fields(&this)?.change(&name, values, true),))
        },
    )?;
    types.function(
        "[method]fields.delete",
        |state, (this, name): (This, String)| {
            Ok((state.fields(&this)?.change(&name, Vec::new(), true),))
        },
    )?;
    types.function(
        "[method]fields.append",
        |state, (this, name, value): (This, String, Vec<u8>)| {
            Ok((state.fields(&this)?.change(&name, vec![value], false),))
        },
    )?;
    types.function("[method]fields.entries", |state, (this,): (This,)| {
        Ok((state.fields(&this)?.entries.clone(),))
    })?;
    types.function("[method]fields.clone", |state, (this,): (This,)| {
        let copy = Fields {
            entries: state.fields(&this)?.entries.clone(),
            is_immutable: false,
        };
        Ok((state.add_fields(copy)?,))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_or_oversized_header_changes_nothing() {
        let mut fields = Fields::default();
        assert!(fields.change("Accept", vec![b"a".to_vec()], false).is_ok());
        for (name, value) in [
            ("accept", b"a\r\nhost: b".to_vec()),
            ("accept", vec![b'a'; BYTES_MAX]),
            ("two words", Vec::new()),
            ("HOST", Vec::new()),
        ] {
            assert!(fields.change(name, vec![value], true).is_err(), "{name}");
        }
        assert_eq!(fields.values("ACCEPT").collect::<Vec<_>>(), [b"a"]);
    }
}
