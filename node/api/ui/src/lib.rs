//! The web UI: its files, the document, and their security headers.
//!
//! Plain ES modules, styles and one document in `page/`, embedded: there is no build step. They are sent without their
//! comments ([`slim`]). Files are served under `ui/REVISION/`, where the revision is a hash of all of them, so that a browser
//! may cache each for ever. Not here: routes and HTTP, which are in `ports`.
//!
//! Each screen has a folder in `page/`. `core/` has URL state, the API client and formatting; `components/` has the widgets
//! that several screens use. `start.js` is the entry point.
//!
//! In debug builds `VIVACE_UI_DIR=node/api/ui/page` reads the files from disk at each request.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};

/// A file of the page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub content_type: &'static str,
    pub bytes: Cow<'static, [u8]>,
}

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        /// Every file except the document, by name.
        const FILES: &[(&str, &str)] = &[$(($name, include_str!(concat!("../page/", $name)))),+];
    };
}

files![
    "agents/agents.js",
    "agents/chat.js",
    "agents/conventions.js",
    "agents/conversation.js",
    "agents/duplicates.js",
    "agents/messages.js",
    "agents/model_calls.js",
    "agents/running_totals.js",
    "agents/steps.js",
    "compare/compare.js",
    "compare/span_pairs.js",
    "compare/volatile.js",
    "components/agents_link.js",
    "components/canvas.js",
    "components/changes.js",
    "components/clipboard.js",
    "components/cluster_picker.js",
    "components/colour.js",
    "components/dialog.js",
    "components/download.js",
    "components/empty_state.js",
    "components/environment_picker.js",
    "components/error_view.js",
    "components/external_links.js",
    "components/incident_card.js",
    "components/line_chart.js",
    "components/panel.js",
    "components/plot.js",
    "components/query_input.js",
    "components/refresh.js",
    "components/sign_in_form.js",
    "components/tables.js",
    "components/ticks.js",
    "components/virtual_list.js",
    "core/api_client.js",
    "core/clusters.js",
    "core/comparison.js",
    "core/conventions.js",
    "core/counts.js",
    "core/dom.js",
    "core/environment.js",
    "core/errors.js",
    "core/format.js",
    "core/incidents.js",
    "core/json.js",
    "core/links.js",
    "core/lists.js",
    "core/metrics.js",
    "core/previews.js",
    "core/reading.js",
    "core/requests.js",
    "core/running.js",
    "core/scope.js",
    "core/settings.js",
    "core/shell.js",
    "core/sign_in.js",
    "core/thinning.js",
    "core/time_range.js",
    "core/token.js",
    "core/traceql.js",
    "core/url_state.js",
    "core/visit.js",
    "endpoint/call_tree.js",
    "endpoint/endpoint.js",
    "errors/errors.js",
    "errors/group.js",
    "icon.svg",
    "incidents/analysis.js",
    "incidents/incidents.js",
    "incidents/record.js",
    "instrumentation/instrumentation.js",
    "map/calls.js",
    "map/layout.js",
    "map/map.js",
    "map/namespaces.js",
    "map/vertex.js",
    "map/waits.js",
    "overview/charts.js",
    "overview/error_groups.js",
    "overview/last_week.js",
    "overview/live_screen.js",
    "overview/overview.js",
    "overview/requests_table.js",
    "overview/running_now.js",
    "overview/schedule.js",
    "overview/screen_counts.js",
    "overview/trace_lists.js",
    "page.css",
    "peer/peer.js",
    "saved/archive.js",
    "saved/bar.js",
    "saved/records.js",
    "saved/saved.js",
    "search/breakdown.js",
    "search/builder.js",
    "search/column_chooser.js",
    "search/columns.js",
    "search/compared_values.js",
    "search/differences.js",
    "search/distribution.js",
    "search/facets.js",
    "search/filters.js",
    "search/hints.js",
    "search/listing.js",
    "search/match_plot.js",
    "search/matched.js",
    "search/metrics_query.js",
    "search/no_match.js",
    "search/results.js",
    "search/scatter_plot.js",
    "search/search.js",
    "search/series.js",
    "search/slowest_spans.js",
    "service/neighbours.js",
    "service/pods.js",
    "service/rollouts.js",
    "service/service.js",
    "service/statements.js",
    "start.js",
    "status/status.js",
    "theme.js",
    "trace/attribute_value.js",
    "trace/baseline.js",
    "trace/critical_path.js",
    "trace/details.js",
    "trace/events.js",
    "trace/file.js",
    "trace/find.js",
    "trace/flame.js",
    "trace/late_spans.js",
    "trace/link_subject.js",
    "trace/linked.js",
    "trace/linked_traces.js",
    "trace/minimap.js",
    "trace/spans.js",
    "trace/statistics.js",
    "trace/timeline.js",
    "trace/trace.js",
    "trace/tree.js",
    "trace/value_reader.js",
    "trace/view_state.js",
    "trace/viewer.js",
    "usage/curves.js",
    "usage/usage.js",
    "versions/compared.js",
    "versions/versions.js",
];

const DOCUMENT: &str = include_str!("../page/index.html");

/// The only script that is not a module: the document waits for it.
const BLOCKING_SCRIPT: &str = "theme.js";

/// The modules of home, the map and a service's page, by the start of their paths. `start.js` preloads the other half later.
const FIRST_MODULES: [&str; 9] = [
    "start.js",
    "core/",
    "components/",
    "overview/",
    "map/",
    "service/",
    "saved/bar.js",
    "saved/records.js",
    "trace/spans.js",
];

/// Placeholders in the document: the folder of its files, and the links that preload its modules.
const FOLDER: &str = "{folder}";
const PRELOADS: &str = "<!-- preloads -->";

/// Headers of each answer with the document or a file: only the page's own files and the node's answers are ever loaded, and
/// no text becomes a script or markup.
pub const HEADERS: &[(&str, &str)] = &[
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
];

/// The files as they are sent, in the order of [`FILES`].
static SENT: LazyLock<Vec<(&str, String)>> =
    LazyLock::new(|| FILES.iter().map(|(name, text)| (*name, slim(text))).collect());

/// Strips whole-line comments and indentation, a third of the bytes, from a script or style sheet. Line numbers are kept for
/// the browser's error messages. This would change a multi-line literal, so a test checks that the files have none.
fn slim(text: &str) -> String {
    let mut slim = String::with_capacity(text.len());
    let mut is_comment = false;
    for line in text.lines().map(str::trim) {
        if is_comment {
            if let Some((_, rest)) = line.split_once("*/") {
                is_comment = false;
                slim.push_str(rest.trim_start());
            }
        } else if line.starts_with("/*") && !line.contains("*/") {
            is_comment = true;
        } else if !(line.starts_with("//") || line.starts_with("/*") && line.ends_with("*/")) {
            slim.push_str(line);
        }
        slim.push('\n');
    }
    slim
}

/// Changes when any file does: FNV-1a over names and contents.
pub fn revision() -> &'static str {
    static REVISION: OnceLock<String> = OnceLock::new();
    REVISION.get_or_init(|| {
        let parts = SENT.iter().flat_map(|(name, text)| [name.as_bytes(), text.as_bytes()]);
        let hash = parts.flatten().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
        format!("{hash:016x}")
    })
}

/// The document, which names its files relative to itself.
pub fn document() -> File {
    let modules = FILES
        .iter()
        .filter(|(name, _)| name.ends_with(".js") && *name != BLOCKING_SCRIPT);
    let preloads: Vec<String> = modules
        .map(|(name, _)| {
            let is_first = FIRST_MODULES.iter().any(|start| name.starts_with(start));
            let role = if is_first { "rel=modulepreload" } else { "data-later" };
            format!("<link {role} href=\"{FOLDER}/{name}\">")
        })
        .collect();
    let document = match from_disk("index.html") {
        Some(bytes) => Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()),
        None => Cow::Borrowed(DOCUMENT),
    };
    let text = document
        .replace(PRELOADS, &preloads.join("\n"))
        .replace(FOLDER, &format!("ui/{}", revision()));
    File {
        content_type: "text/html; charset=utf-8",
        bytes: text.into_bytes().into(),
    }
}

/// A script, style sheet or image of the page; `None` for any other name.
pub fn file(name: &str) -> Option<File> {
    let content_type = match name.rsplit_once('.')?.1 {
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    let bytes = match from_disk(name) {
        Some(bytes) => bytes.into(),
        None => Cow::Borrowed(SENT.iter().find(|(known, _)| *known == name)?.1.as_bytes()),
    };
    Some(File { content_type, bytes })
}

/// Whether files are read from disk and may change at any time.
pub fn is_from_disk() -> bool {
    DISK_FOLDER.is_some()
}

/// Always `None` in a release build.
static DISK_FOLDER: LazyLock<Option<PathBuf>> = LazyLock::new(|| match cfg!(debug_assertions) {
    true => std::env::var_os("VIVACE_UI_DIR").map(Into::into),
    false => None,
});

/// A file as it is on disk now; only plain names are accepted, which prevents path traversal.
fn from_disk(name: &str) -> Option<Vec<u8>> {
    let is_plain = |segment: &str| segment.starts_with(|first: char| first.is_ascii_alphanumeric());
    let folder = DISK_FOLDER.as_ref().filter(|_| name.split('/').all(is_plain))?;
    std::fs::read(folder.join(name)).ok()
}

#[cfg(test)]
mod tests {
    //! Rules about the files of the page.

    use std::collections::BTreeSet;

    use super::*;

    /// All files as they are sent; compressed a third of it.
    const BYTES_MAX: usize = 550_000;

    fn texts() -> impl Iterator<Item = (&'static str, &'static str)> {
        FILES.iter().copied().chain([("index.html", DOCUMENT)])
    }

    #[test]
    fn every_file_of_the_folder_is_embedded() {
        let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/page"));
        let (mut there, mut paths) = (BTreeSet::new(), vec![root.to_owned()]);
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else {
                there.insert(path.strip_prefix(root).unwrap().display().to_string());
            }
        }
        let embedded: BTreeSet<String> = texts().map(|(name, _)| name.to_owned()).collect();
        assert_eq!(there, embedded);
    }

    #[test]
    fn the_page_is_small() {
        let bytes = SENT.iter().map(|(_, text)| text.len()).sum::<usize>() + DOCUMENT.len();
        assert!(bytes <= BYTES_MAX, "{bytes} bytes are more than {BYTES_MAX}");
    }

    #[test]
    fn comments_are_stripped_and_line_numbers_kept() {
        let text = "/** What\n * for. */\n// Why.\nif (a) {\n  /** @type {X} */ (b).c(); // kept\n  /* gone */\n}\n";
        assert_eq!(slim(text), "\n\n\nif (a) {\n/** @type {X} */ (b).c(); // kept\n\n}\n");
        for (name, text) in FILES.iter().filter(|(name, _)| name.ends_with(".js")) {
            // Indentation would matter in a multi-line template literal. In a pattern a backtick is \x60.
            let open = slim(text).lines().position(|line| line.matches('`').count() % 2 == 1);
            assert_eq!(open, None, "{name}: a template literal spans several lines");
        }
    }

    #[test]
    fn files_open_with_a_comment_and_obey_the_content_security_policy() {
        for (name, text) in texts() {
            if name.ends_with(".js") || name.ends_with(".css") {
                assert!(text.starts_with("/*"), "{name} has no header comment");
            }
            for forbidden in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
                " style=\"",
            ] {
                assert!(!text.contains(forbidden), "{name}: {forbidden}");
            }
            for (at, _) in text.match_indices("://") {
                let rest = &text[at..text.len().min(at + 40)];
                let is_allowed =
                    rest.starts_with("://www.w3.org/2000/svg") || !rest[3..].starts_with(char::is_alphanumeric);
                assert!(is_allowed, "{name} names a host: {rest}");
            }
        }
    }

    #[test]
    fn the_document_names_its_files_under_the_revision() {
        let document = String::from_utf8(document().bytes.into_owned()).unwrap();
        assert!(!document.contains(FOLDER) && !document.contains(PRELOADS), "{document}");
        let folder = format!("\"ui/{}/", revision());
        let named: Vec<&str> = document
            .split(&folder)
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap())
            .collect();
        assert!(named.contains(&"start.js") && named.contains(&"page.css"), "{named:?}");
        assert!(named.iter().all(|name| file(name).is_some()), "{named:?}");
    }

    #[test]
    fn only_files_of_the_page_are_served() {
        for name in [
            "",
            ".",
            "..",
            "../Cargo.toml",
            "start",
            "nothing.js",
            "index.html",
            "/etc/passwd.js",
        ] {
            assert_eq!(file(name), None, "{name}");
        }
        assert_eq!(file("icon.svg").unwrap().content_type, "image/svg+xml");
    }
}
