//! Reads the root cause from a stack trace, and the function that has thrown it.
//!
//! | runtime | the root cause is |
//! |---|---|
//! | Java, PHP | the last `Caused by:` that is not below a suppressed exception |
//! | Node.js | the last `[cause]:` |
//! | .NET | the last `--->` before the first frame |
//! | Python | the exception of the first traceback, or of the first member of a group |
//!
//! Invariant: no file, line or number of a closure is read, so code that has moved gives the same.

use crate::message::MESSAGE_BYTES_MAX;
use crate::{Source, beginning};

pub const STACK_TRACE: Source = Source::Event("exception.stacktrace");
const FUNCTION_BYTES_MAX: usize = 200;
/// The frames of a runtime tell nothing about the bug.
const RUNTIMES: [&str; 6] = ["java.", "jdk.", "sun.", "kotlin.", "System.", "runtime."];
const PYTHON_FRAME: &str = "File \"";

/// All that a fingerprint takes from a stack trace. Either may be empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest<'a> {
    pub(crate) function: &'a str,
    /// The type, and after a colon the message.
    pub(crate) cause: &'a str,
}

impl<'a> Digest<'a> {
    /// Reads the result of [`digest`].
    pub(crate) fn read(digest: &'a str) -> Self {
        let (function, cause) = digest.split_once('\n').unwrap_or_default();
        Self { function, cause }
    }
}

/// A [`Digest`] as a text, which is much shorter than the stack trace and repeats more often.
pub(crate) fn digest(stack_trace: &str) -> String {
    let (function, cause) = match stack_trace.contains("Traceback (most recent call last):") {
        true => of_python(stack_trace),
        false => of_others(stack_trace),
    };
    let function = beginning(function, FUNCTION_BYTES_MAX).replace(|c: char| c.is_ascii_digit(), "");
    format!("{function}\n{}", beginning(&cause, MESSAGE_BYTES_MAX))
}

fn of_python(stack_trace: &str) -> (&str, String) {
    let member = stack_trace
        .rmatch_indices("+-+-")
        .last()
        .map(|(at, _)| &stack_trace[at..]);
    let lines = member.unwrap_or(stack_trace).lines().map(|line| {
        let in_group = line.trim_start().strip_prefix('|').filter(|_| member.is_some());
        in_group.map_or(line, |line| line.strip_prefix(' ').unwrap_or(line))
    });
    let is_exception = |line: &&str| line.starts_with(char::is_alphabetic) && !line.contains("Traceback (");
    let is_group = |line: &&str| line.contains("ExceptionGroup: ");
    let mut lines = lines.peekable();
    let mut function = "";
    while let Some(line) = lines.next_if(|line| !is_exception(line) || is_group(line)) {
        if line.trim_start().starts_with(PYTHON_FRAME) {
            function = line.rsplit_once(", in ").unwrap_or_default().1;
        }
    }
    let is_in_message = |line: &&str| !line.contains("above exception") && !line.trim_start().starts_with("+-");
    let cause = message_of(lines.take_while(is_in_message));
    // A failed lookup is mostly handled by raising another exception, and its key is then a value.
    let is_handled = member.is_none() && stack_trace.contains("above exception");
    match is_handled && cause.starts_with("KeyError:") {
        true => (function, "KeyError".to_owned()),
        false => (function, cause),
    }
}

fn of_others(stack_trace: &str) -> (&str, String) {
    let head = stack_trace.split("\n   at ").next().unwrap_or_default();
    let after_last = |text: &str, mark: &str| text.rfind(mark).map(|at| at + mark.len());
    let start = ["\nCaused by: ", "\ncaused by: ", " [cause]: "]
        .into_iter()
        .find_map(|mark| after_last(stack_trace, mark))
        .or_else(|| after_last(head, " ---> "));
    let rest = &stack_trace[start.unwrap_or(0)..];
    let is_in_message = |line: &&str| {
        !["at ", "... ", "--- "]
            .iter()
            .any(|frame| line.trim_start().starts_with(frame))
    };
    let cause = start.map(|_| message_of(rest.lines().take_while(is_in_message)));
    (thrower(rest).unwrap_or_default(), cause.unwrap_or_default())
}

/// The first function that is not the runtime's. Go lists the handler of a panic above it.
fn thrower(stack_trace: &str) -> Option<&str> {
    let after_panic = stack_trace.rsplit_once("\npanic(").map(|(_, frames)| frames);
    let lines = after_panic.unwrap_or(stack_trace).lines().skip(1);
    let calls = lines.filter_map(|line| match after_panic {
        Some(_) => (!line.starts_with('\t')).then_some(line.rsplit_once('(')?.0),
        None => Some(line.trim_start().strip_prefix("at ")?.split_once('(')?.0.trim_end()),
    });
    // Java's module and Go's path come before a slash.
    let mut functions = calls.filter_map(|call| call.rsplit('/').next());
    functions.find(|function| !RUNTIMES.iter().any(|runtime| function.starts_with(runtime)))
}

/// The lines of an exception, without the code that .NET puts after its type.
fn message_of<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let text = Vec::from_iter(lines).join("\n");
    let (class, message) = text.trim().split_once(':').unwrap_or((text.trim(), ""));
    let class = class.split_whitespace().next().unwrap_or_default();
    match message {
        "" => class.to_owned(),
        _ => format!("{class}:{message}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ErrorTexts;

    fn fingerprint(class: &str, message: &str, stack_trace: &str) -> String {
        ErrorTexts::new([class, "", "", message, "", "", &digest(stack_trace)]).fingerprint()
    }

    #[test]
    fn a_wrapper_has_its_root_cause() {
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 4, in load\n    x()\n";
        let chained = "\n\nThe above exception was the direct cause of the following exception:\n\n";
        for (stack_trace, cause) in [
            (
                "W: no\n\tat a.B.c(B.java:1)\nCaused by: a.Mid: no\n\t... 3 more\nCaused by: a.Sql: row 7 is locked\n\tat d(D.java:2)\n\
                 \tSuppressed: a.Close\n\tCaused by: a.Other",
                "; caused by a.Sql: row # is locked",
            ),
            (
                "W: no\n ---> A.Mid: no\n ---> A.Pg (0x80004005): deadlock\n   at A.B()\n ---> (Inner Exception #1) A.Later: x",
                "; caused by A.Pg: deadlock",
            ),
            (
                "W: no\n    at a (b.js:1:2) {\n  [cause]: Error: refused\n      at c (d.js:3:4)",
                "; caused by Error: refused",
            ),
            (
                &format!("{python}OSError: full{chained}{python}W: no\n"),
                "; caused by OSError: full",
            ),
            (
                &format!("{python}KeyError: 'ann'{chained}{python}W: no\n"),
                "; caused by KeyError",
            ),
            (
                "  + Exception Group Traceback (most recent call last):\n  | ExceptionGroup: no\n  +-+---- 1 ----\n    \
                 | Traceback (most recent call last):\n    |   File \"a.py\", line 4, in load\n    | KeyError: 'price'\n    +----\n",
                "; caused by KeyError: 'price'",
            ),
            (&format!("{python}W: no\n"), ""),
            ("W: no\n\tat a.B.c(B.java:1)", ""),
        ] {
            assert_eq!(
                fingerprint("W", "no", stack_trace),
                format!("W: no{cause}"),
                "{stack_trace}"
            );
        }
    }

    #[test]
    fn a_cause_that_the_message_quotes_is_not_repeated() {
        let stack_trace = "W\n\tat a.B.c(B.java:1)\nCaused by: a.Sql: row 7 is locked";
        assert_eq!(
            fingerprint("W", "no [row 7 is locked]", stack_trace),
            "W: no [row # is locked]"
        );
    }

    #[test]
    fn a_null_pointer_that_names_nothing_has_its_function() {
        for (class, message, stack_trace, function) in [
            (
                "java.lang.NullPointerException",
                "",
                "N\n\tat java.base/java.util.Objects.requireNonNull(Objects.java:9)\n\tat shop.Cart.lambda$add$3(Cart.java:7)",
                "shop.Cart.lambda$add$",
            ),
            (
                "N",
                "Object reference not set",
                "N\n   at Shop.Cart.Add(Item item) in /a.cs:line 7",
                "Shop.Cart.Add",
            ),
            (
                "E",
                "nil pointer dereference",
                "goroutine 1\nsdk.End()\n\t/a.go:1\npanic({0x1, 0x2})\n\t/p.go:2\nacme/shop.(*Cart).Add(0x0)\n\t/c.go:7",
                "shop.(*Cart).Add",
            ),
        ] {
            let expected = format!("{} in {function}", fingerprint(class, message, ""));
            assert_eq!(fingerprint(class, message, stack_trace), expected);
        }
    }

    proptest! {
        #[test]
        fn any_stack_trace_gives_one_short_line(
            any in r"(Traceback \(most recent call last\):|\nCaused by: | ---> |\+-\+-|\npanic\(|at |NullPointerException|[|:(\n\t é]|\PC){0,200}",
        ) {
            let text = fingerprint("NullPointerException", "", &any);
            prop_assert!(text.len() < 2_000 && !text.contains('\n'));
        }
    }
}
