//! Asks the server whether a parameter takes a list as an array or as JSON. `[]` is `{}` for the first, which is valid JSON too.

use std::collections::HashMap;

use super::{
    connection::{Connection, Rows},
    statement::Statement,
    values::ListForm,
};
use crate::outcome::Error;

/// A domain has the category and the output function of its base type.
const FORM: &str = "SELECT typcategory = 'A', typoutput IN ('pg_catalog.json_out'::regproc, 'pg_catalog.jsonb_out'::regproc) \
    FROM pg_catalog.pg_type WHERE oid = $1";
/// The types that a connection remembers.
const TYPES_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct ListForms(HashMap<u32, ListForm>);

impl ListForms {
    /// The form for each parameter of a statement. An earlier statement may create its table, so the queued ones run first, and their results
    /// are added to `results`.
    pub(super) async fn of(
        &mut self,
        connection: &mut Connection,
        statement: &Statement,
        results: &mut Vec<Rows>,
        bytes_max: usize,
    ) -> Result<Vec<ListForm>, Error> {
        connection.queue_description(&statement.sql);
        results.extend(connection.results(bytes_max).await?);
        let types = results.pop().ok_or_else(Error::malformed)?.parameter_types;
        // The bound of a batch holds for all of them together.
        if results.iter().map(Rows::bytes).sum::<usize>() > bytes_max.saturating_mul(2).max(1 << 20)
        {
            return Err(Error::too_large(bytes_max));
        }
        let mut forms = Vec::new();
        for (id, parameter) in types.into_iter().zip(&statement.parameters) {
            forms.push(match self.0.get(&id) {
                Some(form) => *form,
                None if parameter.is_list() => self.look_up(connection, id).await?,
                None => ListForm::None,
            });
        }
        Ok(forms)
    }

    async fn look_up(&mut self, connection: &mut Connection, id: u32) -> Result<ListForm, Error> {
        connection.queue(FORM, &[Some(&id.to_string())]);
        let found = connection.results(0).await?.pop().unwrap_or_default();
        let form = match (found.text(0), found.text(1)) {
            (Some("t"), _) => ListForm::Array,
            (_, Some("t")) => ListForm::Json,
            _ => ListForm::None,
        };
        if self.0.len() < TYPES_MAX {
            self.0.insert(id, form);
        }
        Ok(form)
    }
}
