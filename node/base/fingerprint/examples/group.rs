//! Prints the group of each exception on standard input, for `scoring/score.py` and for counting instructions.
//!
//! An exception is its type, its message and its stack trace, each ended by a zero byte, as is each group. The argument is the version
//! of the grouping. Without it, the program lists the versions.

use std::io::{self, Write as _};

use fingerprint::{ErrorTexts, GroupingVersion, STACK_TRACE};

fn main() -> io::Result<()> {
    let mut output = io::BufWriter::new(io::stdout());
    let number = |version: &GroupingVersion| (*version as u64).to_string();
    let Some(wanted) = std::env::args().nth(1) else {
        return writeln!(output, "{}", GroupingVersion::ALL.each_ref().map(number).join(" "));
    };
    let version = GroupingVersion::ALL
        .into_iter()
        .find(|version| number(version) == wanted);
    let version = version.ok_or_else(|| io::Error::other(format!("the grouping has no version {wanted}")))?;
    let input = io::read_to_string(io::stdin())?;
    for [exception_type, exception_message, stack_trace] in Vec::from_iter(input.split('\0')).as_chunks().0 {
        let stack_trace = STACK_TRACE.extract(stack_trace.as_bytes());
        let texts = ErrorTexts {
            exception_type,
            exception_message,
            stack_trace: &String::from_utf8_lossy(&stack_trace),
            version,
            ..ErrorTexts::default()
        };
        write!(output, "{}\0", texts.fingerprint())?;
    }
    output.flush()
}
