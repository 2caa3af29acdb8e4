//! The lines of a message that give its reason. The others have details, code or a stack trace.

use crate::GroupingVersion::{self, V2};
use crate::error::is_informative;

/// Pydantic counts the errors in the first line. The next has the field, and the third the reason.
const COUNT_OF_ERRORS: &str = " validation error";
/// Its input follows this.
const DETAILS: &str = " [type=";
/// Python's gRPC client has the status in its second line, and the server's reason in a line that begins with this.
const GRPC_DETAILS: &str = "details = ";
/// Apple's errors end with the state of the request and of the device.
const APPLE_DETAILS: &str = " UserInfo={";

/// The first line, and the next ones for as long as they only announce the reason.
pub(crate) fn summary(message: &str, version: GroupingVersion) -> String {
    let mut lines = message.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut summary = lines.next().unwrap_or_default().to_owned();
    if let Some(details) = summary.find(APPLE_DETAILS).filter(|_| version >= V2) {
        summary.truncate(details);
        return summary;
    }
    if summary.starts_with("Traceback (") {
        return lines.next_back().map_or(summary, str::to_owned);
    }
    // Prisma prints the call's code or its arguments before the reason.
    if let Some((call, _)) = summary.split_once("` invocation") {
        let reason = lines.next_back().map(|reason| format!("{call}` invocation: {reason}"));
        return reason.unwrap_or(summary);
    }
    if summary.ends_with(['[', '{']) {
        summary.extend(lines.flat_map(|line| [" ", line]));
        return summary;
    }
    let announced = 2 * usize::from(summary.contains(COUNT_OF_ERRORS));
    for (at, line) in lines.take_while(|line| !is_frame(line)).enumerate() {
        let is_reason = version >= V2 && line.starts_with(GRPC_DETAILS);
        if at >= announced && !is_reason && !summary.ends_with(':') && is_informative(&summary) {
            break;
        }
        summary.extend([" ", line.split(DETAILS).next().unwrap_or(line)]);
    }
    summary
}

fn is_frame(line: &str) -> bool {
    line.starts_with("at ") || line.starts_with("File \"")
}
