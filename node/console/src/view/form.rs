//! Forms and their fields.

use askama::Template;

use super::Block;

#[derive(Debug, Template)]
#[template(path = "form.html")]
pub(crate) struct Form {
    pub(crate) action: String,
    pub(crate) is_post: bool,
    pub(crate) submit: String,
    pub(crate) class: &'static str,
    /// The id of the section that the response replaces; empty: the whole page.
    pub(crate) target: &'static str,
    pub(crate) fields: Vec<Field>,
}

impl Form {
    /// Fields in a row that select what a page shows.
    pub(crate) fn filter(action: &str, submit: &str, fields: Vec<Field>) -> Self {
        Self {
            is_post: false,
            class: "row",
            ..Self::post(action, submit, fields)
        }
    }

    pub(crate) fn post(action: &str, submit: &str, fields: Vec<Field>) -> Self {
        Self {
            action: action.to_owned(),
            is_post: true,
            submit: submit.to_owned(),
            class: "column",
            target: "",
            fields,
        }
    }
}

impl From<Form> for Block {
    fn from(form: Form) -> Self {
        Self::Form(form)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    /// The type of an input, `select` or `area`.
    pub(crate) kind: &'static str,
    pub(crate) value: String,
    pub(crate) example: &'static str,
    /// The token for password managers; such a field is required.
    pub(crate) purpose: &'static str,
    /// Value and label.
    pub(crate) options: Vec<(&'static str, &'static str)>,
}

impl Field {
    pub(crate) fn text(
        name: &'static str,
        label: &'static str,
        value: &str,
        example: &'static str,
    ) -> Self {
        Self {
            name,
            label,
            kind: "text",
            value: value.to_owned(),
            example,
            ..Self::default()
        }
    }

    pub(crate) fn hidden(name: &'static str, value: &str) -> Self {
        Self {
            kind: "hidden",
            ..Self::text(name, "", value, "")
        }
    }

    pub(crate) fn select(
        name: &'static str,
        label: &'static str,
        value: &str,
        options: Vec<(&'static str, &'static str)>,
    ) -> Self {
        Self {
            kind: "select",
            options,
            ..Self::text(name, label, value, "")
        }
    }

    /// A choice of words, or none of them.
    pub(crate) fn words(
        name: &'static str,
        label: &'static str,
        value: &str,
        words: &[&'static str],
    ) -> Self {
        Self::select(
            name,
            label,
            value,
            [("", "any")]
                .into_iter()
                .chain(words.iter().map(|word| (*word, *word)))
                .collect(),
        )
    }

    pub(crate) fn credential(
        name: &'static str,
        label: &'static str,
        purpose: &'static str,
    ) -> Self {
        let kind = if purpose.ends_with("password") {
            "password"
        } else {
            "text"
        };
        Self {
            name,
            label,
            kind,
            purpose,
            ..Self::default()
        }
    }
}
