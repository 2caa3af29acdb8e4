//! Turns damaged page headers into errors where the `parquet` crate would panic.
//!
//! Tempo writes a checksum of each page's content, which the crate verifies, but headers have none. Content that is invalid
//! in spite of its checksum can still cause a panic.

use parquet::basic::Encoding;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::{ParquetError, Result};

pub(super) struct CheckedPages<R> {
    pages: R,
    has_byte_arrays: bool,
    has_dictionary: bool,
}

impl<R> CheckedPages<R> {
    pub(super) fn new(pages: R, has_byte_arrays: bool) -> Self {
        Self {
            pages,
            has_byte_arrays,
            has_dictionary: false,
        }
    }
}

impl<R: PageReader> PageReader for CheckedPages<R> {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let Some(mut page) = self.pages.get_next_page()? else {
            return Ok(None);
        };
        let is_dictionary = page.is_dictionary_page();
        self.has_dictionary |= is_dictionary;
        let needs_dictionary = matches!(page.encoding(), Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY);
        // The decoder allocates by the count in the header.
        let is_too_short = is_dictionary && page.num_values() as usize > page.buffer().len();
        if is_too_short || (needs_dictionary && !self.has_dictionary) {
            return Err(ParquetError::General("the dictionary is missing or damaged".to_owned()));
        }
        if self.has_byte_arrays && (is_dictionary || page.encoding() == Encoding::PLAIN) {
            // The decoder checks a value's length, but not that four bytes are left for the length. The appended length
            // is too large, which turns that panic into an error.
            let (Page::DataPage { buf, .. } | Page::DataPageV2 { buf, .. } | Page::DictionaryPage { buf, .. }) =
                &mut page;
            *buf = [&buf[..], &[0xff; 4]].concat().into();
        }
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }
}

impl<R: PageReader> Iterator for CheckedPages<R> {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.get_next_page().transpose()
    }
}
