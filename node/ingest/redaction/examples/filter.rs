//! Applies the default rules to the OTLP requests on standard input, for `scoring/score.py` and for counting instructions.
//!
//! Each request follows its length in four big-endian bytes, in the input and in the output. This file also builds in 0.6.

use std::io::{self, Read as _, Write as _};

use redaction::{Keys, Redactor};

fn main() -> io::Result<()> {
    let rules = settings::redaction::with_defaults(&[], &[]);
    let redactor = Redactor::new(&rules, Keys::default()).map_err(io::Error::other)?;
    let (mut input, mut output) = (io::stdin().lock(), io::BufWriter::new(io::stdout()));
    let (mut length, mut request) = ([0; 4], Vec::new());
    while input.read(&mut length[..1])? == 1 {
        input.read_exact(&mut length[1..])?;
        request.resize(u32::from_be_bytes(length) as usize, 0);
        input.read_exact(&mut request)?;
        let edited = redactor.request(&request, |_| {}).map_err(io::Error::other)?;
        let stored = edited.as_deref().unwrap_or(&request);
        output.write_all(&u32::try_from(stored.len()).map_err(io::Error::other)?.to_be_bytes())?;
        output.write_all(stored)?;
    }
    output.flush()
}
