//! Caches the dictionaries of string columns by themselves. Thousands of names or statements take longer to decode than a few rows.

use std::sync::Arc;

use block::RowGroup;
use model::column::{Column, Dict};

use super::RowGroupChunk;
use crate::caches::row_groups::DictionaryPart;

impl RowGroupChunk {
    /// Fetches a column of the file, and passes it to `decode` with its dictionary of strings, if it has one.
    pub(super) fn with_dictionary<T>(
        &self,
        number: usize,
        decode: impl Fn(&RowGroup, Option<&Arc<Dict>>) -> block::Result<T>,
    ) -> query::Result<T> {
        let before = self.columns_used();
        if let Some(texts) = self.cached(DictionaryPart(number))? {
            return self.fetch(&[number], |fetched| decode(fetched, Some(&texts)));
        }
        self.fetch(&[number], |fetched| {
            let texts = fetched.distinct_texts(number)?.map(Arc::new);
            if let Some(texts) = &texts {
                self.store_in_cache(DictionaryPart(number), Arc::clone(texts), before);
            }
            decode(fetched, texts.as_ref())
        })
    }

    pub(super) fn texts_at(&self, number: usize, rows: &[u32]) -> query::Result<Column> {
        self.with_dictionary(number, |fetched, texts| match texts {
            Some(texts) => fetched.column_with(number, texts, rows),
            None => fetched.column_at(number, rows),
        })
    }
}
