//! Reads zip and tar archives from front to back, so that a pipe, an upload or an object needs no temporary file.

use std::io::{self, BufRead, Read};

use anyhow::{Context as _, Result, bail, ensure};
use flate2::CrcReader;
use flate2::bufread::DeflateDecoder;

use super::{Inflating, Reader, array, is_auxiliary, message};

const ZIP_MEMBER: [u8; 4] = *b"PK\x03\x04";
const ZIP_DESCRIPTOR: [u8; 4] = *b"PK\x07\x08";
const ZIP_DIRECTORY: [u8; 4] = *b"PK\x01\x02";
const TAR_BLOCK_BYTES: usize = 512;

impl Reader<'_> {
    /// Follows the local headers (APPNOTE 4.3.7).
    pub(super) fn zip(&mut self, input: &mut dyn BufRead, depth: u32) -> Result<()> {
        let mut signature = array(input)?;
        while signature == ZIP_MEMBER {
            let header: [u8; 26] = array(input)?;
            let number = |at: usize, bytes: usize| little_endian(&header[at..at + bytes]);
            let (flags, method, mut checksum) = (number(2, 2), number(4, 2), number(10, 4));
            let name = String::from_utf8_lossy(&message(input, number(22, 2))?).into_owned();
            message(input, number(24, 2))?;
            let (is_encrypted, has_descriptor) = (flags & 1 != 0, flags & 8 != 0);
            ensure!(!is_encrypted, "the zip archive is encrypted: unpack it first");
            let is_sized = number(14, 4) != u64::from(u32::MAX) && (!has_descriptor || number(14, 4) > 0);
            let member: Box<dyn Read + '_> = match method {
                0 if is_sized || name.ends_with('/') => Box::new((&mut *input).take(number(14, 4))),
                8 => Box::new(DeflateDecoder::new(&mut *input)),
                _ => bail!("this kind of zip archive is not supported: unpack it first"),
            };
            let mut member = CrcReader::new(member);
            let budget = self.inflatable;
            let decoder = &mut member;
            self.member(&name, &mut Inflating { decoder, budget }, depth)?;
            let found = u64::from(member.crc().sum());
            drop(member);
            if has_descriptor {
                let first: [u8; 4] = array(input)?;
                checksum = little_endian(&if first == ZIP_DESCRIPTOR { array(input)? } else { first });
                array::<8>(input)?;
            }
            ensure!(
                found == checksum,
                "the checksum of {name:?} in the zip archive is wrong"
            );
            signature = array(input)?;
            // With ZIP64 the descriptor's two sizes are twice as long.
            if has_descriptor && signature != ZIP_MEMBER && signature != ZIP_DIRECTORY {
                array::<4>(input)?;
                signature = array(input)?;
            }
        }
        ensure!(signature == ZIP_DIRECTORY, "the zip archive is damaged");
        Ok(())
    }

    /// Extended headers are skipped: they only lengthen names, and the library would hold one of any size in memory.
    pub(super) fn tar(&mut self, input: &mut dyn BufRead, depth: u32) -> Result<()> {
        for entry in tar::Archive::new(&mut *input).entries()?.raw(true) {
            let mut entry = entry.context("cannot read the tar archive")?;
            if entry.header().entry_type().is_file() {
                let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                self.member(&name, &mut entry, depth)?;
            }
        }
        // Two empty blocks end an archive. The library stops at the first, and also where the input ends between members.
        array::<TAR_BLOCK_BYTES>(input)?;
        // A decompressor verifies its checksum at the end.
        io::copy(input, &mut io::sink())?;
        Ok(())
    }

    /// Reads a member to its end. A problem in its contents costs that member alone.
    fn member(&mut self, name: &str, contents: &mut dyn Read, depth: u32) -> Result<()> {
        if !is_auxiliary(name) {
            let outer = std::mem::replace(&mut self.member, format!("{name}: "));
            if let Err(error) = self.layer(contents, depth + 1) {
                self.problem(&format!("{error:#}"))?;
            }
            self.member = outer;
        }
        io::copy(contents, &mut io::sink())?;
        Ok(())
    }
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}
