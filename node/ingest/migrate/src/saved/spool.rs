//! A queue of byte strings that is filled and then read once. Beyond its share of memory it spills to a temporary file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};

pub(super) struct Spool {
    held: Vec<Vec<u8>>,
    /// The memory that is left for `held`.
    free_bytes: usize,
    may_spill: bool,
    /// The later records, each after its length. The file has no name, so it ends with the process.
    file: Option<BufWriter<File>>,
    spilled_count: usize,
}

impl Spool {
    pub(super) fn new(held_bytes_max: usize, may_spill: bool) -> Self {
        Self {
            held: Vec::new(),
            free_bytes: held_bytes_max,
            may_spill,
            file: None,
            spilled_count: 0,
        }
    }

    /// Errors: memory is full, and no file may or can be written. The earlier records stay.
    pub(super) fn push(&mut self, mut record: Vec<u8>) -> io::Result<()> {
        let bytes = size_of::<Vec<u8>>() + record.len();
        let file = match &mut self.file {
            Some(file) => file,
            None if bytes <= self.free_bytes => {
                self.free_bytes -= bytes;
                record.shrink_to_fit();
                self.held.push(record);
                return Ok(());
            }
            None if self.may_spill => self.file.insert(BufWriter::new(tempfile::tempfile().map_err(of_file)?)),
            None => return Err(io::Error::other("one resource has too many spans")),
        };
        let written = file.write_all(&record.len().to_le_bytes());
        written.and_then(|()| file.write_all(&record)).map_err(of_file)?;
        self.spilled_count += 1;
        Ok(())
    }

    /// The records in the order in which they were pushed.
    pub(super) fn into_records(self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let spilled = self.file.into_iter().flat_map(move |file| {
            let mut file = rewound(file);
            (0..self.spilled_count).map(move |_| match &mut file {
                Ok(file) => read_record(file).map_err(of_file),
                Err(error) => Err(of_file(error)),
            })
        });
        self.held.into_iter().map(Ok).chain(spilled)
    }
}

fn rewound(file: BufWriter<File>) -> io::Result<BufReader<File>> {
    let mut file = file.into_inner()?;
    file.rewind()?;
    Ok(BufReader::new(file))
}

fn read_record(file: &mut BufReader<File>) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    file.read_exact(&mut length)?;
    let mut record = vec![0; usize::from_le_bytes(length)];
    file.read_exact(&mut record)?;
    Ok(record)
}

fn of_file(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "the spans of a large resource need a temporary file: {error}; set TMPDIR to a folder with room"
    ))
}
