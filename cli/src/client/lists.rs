//! Reads the lists of the REST API, page after page.

use std::collections::BTreeSet;

use caxton_api::types::Page;
use serde::{Deserialize, de::DeserializeOwned};

use super::{Client, Request};
use crate::{error::CliError, exit::Exit, explain};

/// Items requested per page: as many as nodes permit, because each page counts towards the limit of requests.
const PAGE_ITEMS: usize = 1_000;
/// A node that has searched long without a match returns an empty page with a cursor. This many in a row cover 20 million runs.
const EMPTY_PAGES_MAX: usize = 1_000;

/// A list, as a node sends it.
#[derive(Deserialize)]
#[serde(untagged)]
enum Listed<T> {
    Page(Page<T>),
    All(Vec<T>),
}

impl Client {
    /// [`Self::list`] up to the limit of the user, who is told if there are more items.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn list_limited<T: DeserializeOwned>(
        &self,
        request: Request,
        limit: usize,
    ) -> Result<Vec<T>, CliError> {
        let mut items = self.list(request, limit.saturating_add(1)).await?;
        if let Some(terminal) = self.terminal.as_ref().filter(|_| items.len() > limit) {
            terminal.truncated_list();
        }
        items.truncate(limit);
        Ok(items)
    }

    /// Reads a list, page after page, up to `limit` items.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn list<T: DeserializeOwned>(
        &self,
        request: Request,
        limit: usize,
    ) -> Result<Vec<T>, CliError> {
        let (items, missing) = self.list_with_missing(request, limit).await?;
        if let Some(terminal) = &self.terminal {
            terminal.incomplete_list(missing);
        }
        Ok(items)
    }

    /// [`Self::list`], with the nodes that did not answer.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn list_with_missing<T: DeserializeOwned>(
        &self,
        request: Request,
        limit: usize,
    ) -> Result<(Vec<T>, BTreeSet<String>), CliError> {
        let mut items: Vec<T> = Vec::new();
        let mut cursor: Option<String> = None;
        let mut missing = BTreeSet::new();
        let mut empty_pages = 0;
        while items.len() < limit {
            let page = request
                .clone()
                .query("limit", (limit - items.len()).min(PAGE_ITEMS))
                .query_if("cursor", cursor.as_deref());
            match self.call(page).await? {
                Listed::All(all) => {
                    items.extend(all);
                    break;
                }
                Listed::Page(Page {
                    items: more,
                    next,
                    missing_nodes,
                }) => {
                    missing.extend(missing_nodes);
                    empty_pages = if more.is_empty() { empty_pages + 1 } else { 0 };
                    items.extend(more);
                    if next.is_none() {
                        break;
                    }
                    if next == cursor || empty_pages > EMPTY_PAGES_MAX {
                        let what = "the list is incomplete: its pages do not end";
                        return Err(CliError::new(&explain::STREAM_ENDED, Exit::Failed, what)
                            .fix("narrow the list with a filter, or give --limit"));
                    }
                    cursor = next;
                }
            }
        }
        items.truncate(limit);
        Ok((items, missing))
    }
}
