//! Reads a file of saved traces as a stream, whatever its name: for `vivace import file`, and for a file that is dropped on
//! the web UI.
//!
//! ```text
//! bytes ─► gzip, zstd, zip, tar ─► JSON ─► json (formats by their keys) ─► OTLP messages
//!          (nested, by signature) └► protobuf, bare or with length prefixes ─┘
//! ```
//! Invariants: memory is bounded by the largest span, segment, Jaeger trace or protobuf message, not by the file. Every
//! part that is left out is reported, and so is a file that says itself that it is incomplete. Blocking CPU work.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod archive;
mod console;
mod json;
mod otlp_json;
mod scanner;
mod spool;

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};

use anyhow::{Context as _, Result, bail, ensure};
use encoding_rs_io::DecodeReaderBytesBuilder;
use model::otlp;

use crate::export::PROGRESS_FILE;
use crate::import::TRACE_BYTES_MAX;

const FORMATS: &str = "OTLP as JSON or protobuf, or JSON saved from Grafana, Tempo, Jaeger, Zipkin or X-Ray";
const BUFFER_BYTES: usize = 64 << 10;
/// Enough for a tar header, and for protobuf to show a control character.
const SIGNATURE_BYTES: u64 = 1024;
/// A zip of a tar.gz of the Collector's compressed frames has five layers.
const LAYERS_MAX: u32 = 6;
/// After so many problems the rest of a file is left out.
const PROBLEMS_MAX: u32 = 100;
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
/// The tag of `TracesData.resource_spans`.
const RESOURCE_SPANS: u8 = 0x0a;
const UNSUPPORTED: [(&[u8], &str); 5] = [
    (b"BZh", "bzip2"),
    (b"\xfd7zXZ", "xz"),
    (b"7z\xbc\xaf", "7z"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"Rar!", "rar"),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// An OTLP `TracesData` with spans of any traces.
    Spans(Vec<u8>),
    /// A part of the file that was left out, and why.
    Problem(String),
}

/// Passes the contents of `file` to `each`, until that returns false. At most `inflated_bytes_max` are decompressed.
/// A very large resource of OTLP/JSON spills to a temporary file.
pub fn read(file: &mut dyn Read, inflated_bytes_max: u64, each: &mut dyn FnMut(Item) -> bool) {
    read_file(file, inflated_bytes_max, true, &|| false, each);
}

/// As [`read`], for a node: a resource that would spill ends the reading with a problem. So does `is_cancelled` once it returns
/// true. It is asked for each buffer of each layer.
pub fn read_until(
    file: &mut dyn Read,
    inflated_bytes_max: u64,
    is_cancelled: &dyn Fn() -> bool,
    each: &mut dyn FnMut(Item) -> bool,
) {
    read_file(file, inflated_bytes_max, false, is_cancelled, each);
}

fn read_file(
    file: &mut dyn Read,
    inflated_bytes_max: u64,
    may_spill: bool,
    is_cancelled: &dyn Fn() -> bool,
    each: &mut dyn FnMut(Item) -> bool,
) {
    let inflatable = InflateBudget {
        bytes_max: inflated_bytes_max,
        bytes_left: Cell::new(inflated_bytes_max),
    };
    let mut reader = Reader {
        each,
        is_cancelled,
        inflatable: &inflatable,
        may_spill,
        member: String::new(),
        has_spans: false,
        has_invalid_text: false,
        problems: 0,
        is_stopped: false,
    };
    let read = reader.layer(file, 0).and_then(|()| {
        ensure!(
            reader.has_spans || reader.problems > 0,
            "no spans were found; expected {FORMATS}"
        );
        Ok(())
    });
    if let Err(error) = read
        && !reader.is_stopped
    {
        // An error may quote a member's name or header.
        let text = quoting::terminal::line(&format!("{}{error:#}", reader.member));
        (reader.each)(Item::Problem(text));
    }
}

/// Whether a file in a folder or an archive is none of the user's: an export's progress, or the operating system's.
pub(crate) fn is_auxiliary(path: &str) -> bool {
    path.split(['/', '\\']).any(|name| {
        (name.starts_with('.') && name != "." && name != "..")
            || [PROGRESS_FILE, "__MACOSX", "Thumbs.db", "desktop.ini"].contains(&name)
    })
}

struct Reader<'a> {
    each: &'a mut dyn FnMut(Item) -> bool,
    is_cancelled: &'a dyn Fn() -> bool,
    inflatable: &'a InflateBudget,
    may_spill: bool,
    /// The archive's member that is being read, as a prefix of messages.
    member: String,
    has_spans: bool,
    has_invalid_text: bool,
    problems: u32,
    is_stopped: bool,
}

impl Reader<'_> {
    fn layer(&mut self, input: &mut dyn Read, depth: u32) -> Result<()> {
        ensure!(depth <= LAYERS_MAX, "archives are nested more than {LAYERS_MAX} deep");
        let (mut head, is_cancelled) = (Vec::new(), self.is_cancelled);
        let input = &mut Cancellable { input, is_cancelled };
        (&mut *input).take(SIGNATURE_BYTES).read_to_end(&mut head)?;
        let mut input = BufReader::with_capacity(BUFFER_BYTES, head.as_slice().chain(input));
        if let Some((_, name)) = UNSUPPORTED.iter().find(|(signature, _)| head.starts_with(signature)) {
            bail!("{name} is not supported: unpack the file, or use gzip, zstd or zip");
        }
        let is_binary = |byte: &u8| *byte < 0x1a && !byte.is_ascii_whitespace();
        match head.as_slice() {
            [0x1f, 0x8b, ..] => self.inflated(&mut flate2::bufread::MultiGzDecoder::new(input), depth),
            // The second is a skippable frame, with which pzstd begins.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
                decoder.window_log_max(self.inflatable.bytes_left.get().max(1).ilog2().clamp(23, 27))?;
                self.inflated(&mut decoder, depth)
            }
            [b'P', b'K', 3, 4, ..] => self.zip(&mut input, depth),
            _ if head.get(257..262) == Some(b"ustar") && head[..257].contains(&0) => self.tar(&mut input, depth),
            [0..=4, _, _, _, frame @ ..] if frame.starts_with(&[RESOURCE_SPANS]) || frame.starts_with(ZSTD) => {
                self.frames(&mut input, depth)
            }
            // The tag is also a line feed, with which text may begin.
            [RESOURCE_SPANS, ..] if head.iter().any(is_binary) => self.bare_protobuf(&mut input),
            _ => {
                wire::json::check_encoding(&head)?;
                let mut text = DecodeReaderBytesBuilder::new();
                let text = text.utf8_passthru(true).strip_bom(true).build(input);
                json::read(&mut BufReader::with_capacity(BUFFER_BYTES, text), self)
            }
        }
    }

    fn inflated(&mut self, decoder: &mut dyn Read, depth: u32) -> Result<()> {
        let budget = self.inflatable;
        self.layer(&mut Inflating { decoder, budget }, depth + 1)
    }

    /// Messages after their length as four big-endian bytes, as `vivace export` and the Collector's file exporter write
    /// them. The latter may compress each, and then JSON too.
    fn frames(&mut self, input: &mut dyn BufRead, depth: u32) -> Result<()> {
        while !input.fill_buf()?.is_empty() {
            let length = u32::from_be_bytes(array(input)?);
            let frame = message(input, length.into())?;
            match frame.starts_with(ZSTD) {
                true => self.layer(&mut frame.as_slice(), depth + 1)?,
                false => self.protobuf(frame)?,
            }
        }
        Ok(())
    }

    /// One `TracesData`, read resource by resource.
    fn bare_protobuf(&mut self, input: &mut dyn BufRead) -> Result<()> {
        while !input.fill_buf()?.is_empty() {
            ensure!(
                array(input)? == [RESOURCE_SPANS],
                "invalid protobuf; expected {FORMATS}"
            );
            let mut length = 0;
            for shift in (0..64).step_by(7) {
                let [byte] = array(input)?;
                length |= u64::from(byte & 0x7f) << shift;
                if byte < 0x80 {
                    break;
                }
            }
            let mut traces = Vec::new();
            model::proto::write_bytes(&mut traces, 1, &message(input, length)?);
            self.protobuf(traces)?;
        }
        Ok(())
    }

    /// A node refuses a whole request for one malformed message, so such a message is not passed on.
    fn protobuf(&mut self, message: Vec<u8>) -> Result<()> {
        let check = |span| otlp::read_span(span, |_| Ok::<_, model::proto::Malformed>(())).map(drop);
        let checked = otlp::spans(&message).try_for_each(|span| check(span?));
        match checked {
            Ok(()) => self.spans(message),
            Err(error) => self.problem(&format!("invalid OTLP protobuf: {error}")),
        }
    }

    fn spans(&mut self, message: Vec<u8>) -> Result<()> {
        if otlp::spans(&message).next().is_none() {
            return Ok(());
        }
        self.has_spans = true;
        self.emit(Item::Spans(message))
    }

    fn problem(&mut self, text: &str) -> Result<()> {
        self.problems += 1;
        ensure!(
            self.problems <= PROBLEMS_MAX,
            "the rest is left out after {PROBLEMS_MAX} problems"
        );
        // Parts of the text come from the file, and it is shown on a terminal.
        let text = self.member.chars().chain(text.chars());
        self.emit(Item::Problem(quoting::terminal::line(&String::from_iter(
            text.take(500),
        ))))
    }

    fn emit(&mut self, item: Item) -> Result<()> {
        self.is_stopped = self.is_stopped || !(self.each)(item);
        ensure!(!self.is_stopped, "stopped");
        Ok(())
    }
}

struct Cancellable<'a> {
    input: &'a mut dyn Read,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl Read for Cancellable<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("reading was cancelled"));
        }
        self.input.read(buffer)
    }
}

/// The bytes that all layers of a file together may decompress.
struct InflateBudget {
    bytes_max: u64,
    bytes_left: Cell<u64>,
}

/// Counts decompressed bytes against the limit.
struct Inflating<'a> {
    decoder: &'a mut dyn Read,
    budget: &'a InflateBudget,
}

impl Read for Inflating<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let damaged = |error| io::Error::other(format!("cannot decompress: {error}"));
        let length = self.decoder.read(buffer).map_err(damaged)?;
        let InflateBudget { bytes_max, bytes_left } = self.budget;
        let too_large = || {
            io::Error::other(format!(
                "the file is too large when decompressed: more than {bytes_max} bytes"
            ))
        };
        bytes_left.set(bytes_left.get().checked_sub(length as u64).ok_or_else(too_large)?);
        Ok(length)
    }
}

fn array<const N: usize>(input: &mut dyn BufRead) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).context("the file is cut short")?;
    Ok(bytes)
}

/// Nothing is allocated because of the claimed length.
fn message(input: &mut dyn BufRead, length: u64) -> Result<Vec<u8>> {
    ensure!(
        length <= TRACE_BYTES_MAX as u64,
        "a message is larger than {TRACE_BYTES_MAX} bytes"
    );
    let mut bytes = Vec::new();
    input.take(length).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 == length, "the file is cut short");
    Ok(bytes)
}
