//! Reads the pages of a server's list of tools. A tool that cannot be used is left out alone, with the reason. Pure.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::description::Description;
use crate::mask::Masker;

/// Tools of one server, and bytes of one description with its schema.
const TOOLS_MAX: usize = 256;
const DESCRIPTION_BYTES_MAX: usize = 64 << 10;
/// The longest name of a tool: with that of its server it must fit into a right.
const NAME_BYTES_MAX: usize = 63;
const SHOWN_NAME_CHARS_MAX: usize = 128;

/// The tools of a server, by name.
#[derive(Debug, Default)]
pub struct ToolList {
    pub tools: BTreeMap<String, Description>,
    /// With the reason.
    pub left_out: BTreeMap<String, String>,
}

impl ToolList {
    pub(super) fn add(&mut self, mut tool: Value, masker: &Masker) {
        masker.json(&mut tool);
        let text = |name: &str| {
            tool.get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let (name, description) = (text("name"), text("description"));
        let schema = tool
            .get_mut("inputSchema")
            .map(Value::take)
            .filter(Value::is_object);
        let input_schema = schema.unwrap_or_else(|| json!({ "type": "object" }));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte);
        let reason = if self.tools.contains_key(&name) {
            return;
        } else if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            format!("its name must have 1 to {NAME_BYTES_MAX} ASCII letters, digits and `_-./`")
        } else if description.len() + input_schema.to_string().len() > DESCRIPTION_BYTES_MAX {
            format!("its description and schema have more than {DESCRIPTION_BYTES_MAX} bytes")
        } else if self.tools.len() >= TOOLS_MAX {
            format!("the server lists more than {TOOLS_MAX} tools")
        } else {
            self.tools.insert(
                name.clone(),
                Description {
                    name,
                    description,
                    input_schema,
                },
            );
            return;
        };
        if self.left_out.len() < TOOLS_MAX {
            self.left_out
                .insert(name.chars().take(SHOWN_NAME_CHARS_MAX).collect(), reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_tools_do_not_cost_the_others() {
        let mut list = ToolList::default();
        let odd = [
            json!({ "name": "bare", "inputSchema": null, "annotations": 7 }),
            json!({ "name": "with space" }),
            json!({ "name": "wordy", "description": "a".repeat(DESCRIPTION_BYTES_MAX) }),
            json!("no object"),
        ];
        for tool in odd
            .into_iter()
            .chain((0..TOOLS_MAX).map(|number| json!({ "name": format!("t{number}") })))
        {
            list.add(tool, &Masker::default());
        }
        assert_eq!(
            (list.tools.len(), &list.tools["bare"].input_schema),
            (TOOLS_MAX, &json!({ "type": "object" }))
        );
        assert_eq!(
            Vec::from_iter(list.left_out.keys()),
            ["", "t255", "with space", "wordy"]
        );
    }
}
