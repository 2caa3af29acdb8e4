//! Generates the reference of the settings from the declarations in `node/base/settings/src`: names, types and doc comments
//! from their text, defaults from their values.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use serde_json::Value;

use super::{cell, expect_page, repository, sources};

/// A line `name: Type = default,` of a `section!`, with its doc comment.
struct Field {
    name: String,
    kind: String,
    default: String,
    doc: String,
}

/// The text of each source file.
struct Declarations(BTreeMap<PathBuf, String>);

impl Declarations {
    /// The file and fields of a section. Two sections share a name, so the file `near` is searched first.
    fn section<'a>(&'a self, name: &str, near: &'a str) -> Option<(&'a str, Vec<Field>)> {
        let mut files = std::iter::once(near).chain(self.0.values().map(String::as_str));
        let starts = [
            format!("    pub struct {name} {{\n"),
            format!("    pub struct {name}, "),
        ];
        let (file, at) = files.find_map(|file| Some((file, starts.iter().find_map(|start| file.find(start))?)))?;
        let (mut fields, mut doc) = (Vec::new(), Vec::new());
        for line in file[at..]
            .lines()
            .skip(1)
            .take_while(|line| *line != "    }")
            .map(str::trim)
        {
            if let Some(comment) = line.strip_prefix("///") {
                doc.push(comment.trim());
            } else if !line.starts_with(['#', '/'])
                && let Some((name, rest)) = line.split_once(": ")
                && let Some((kind, default)) = rest.split_once(" = ")
            {
                fields.push(Field {
                    name: name.trim_start_matches("r#").to_owned(),
                    kind: kind.to_owned(),
                    default: default.split(" => ").next()?.trim_end_matches(',').to_owned(),
                    doc: std::mem::take(&mut doc).join(" ").replace("[`", "`").replace("`]", "`"),
                });
            }
        }
        (!fields.is_empty()).then_some((file, fields))
    }

    /// The variants of an enumeration, each with its spelling in YAML.
    fn variants(&self, name: &str) -> Option<Vec<(&str, &str)>> {
        let lists = self.0.values().flat_map(|file| file.split("named! {").skip(1));
        let mut lists = lists.filter_map(|list| list.trim_start().strip_prefix(name)?.strip_prefix(" {"));
        let pairs = lists.next()?.split('}').next()?.split(',');
        let pairs = pairs.filter_map(|pair| pair.trim().split_once(" = "));
        Some(pairs.map(|(variant, word)| (variant, word.trim_matches('"'))).collect())
    }

    fn type_name(&self, kind: &str) -> String {
        if let Some(variants) = self.variants(kind) {
            let words: Vec<&str> = variants.iter().map(|(_, word)| *word).collect();
            return format!("`{}`", words.join("`, `"));
        }
        let name = match kind {
            "ByteSize" => "size",
            "Period" => "duration",
            "bool" => "boolean",
            "PathBuf" => "path",
            "SocketAddr" | "ListenAddress" => "address",
            "u8" | "u16" | "u32" | "u64" | "usize" | "f64" => "number",
            _ if kind.ends_with("Patch") || kind.ends_with("Settings") => "section",
            _ => "text",
        };
        name.to_owned()
    }

    /// A default that the printed settings omit, from its expression.
    fn spelled(&self, field: &Field, file: &str) -> Option<String> {
        // This constant stands for "no limit".
        if field.default == "ANY_RANGE" {
            return None;
        }
        let constant = file.split_once(&format!("const {}: ", field.default));
        let constant = constant.and_then(|(_, rest)| rest.split_once(" = ")?.1.split(';').next());
        let expression = constant.unwrap_or(&field.default);
        let Some((function, argument)) = expression.strip_suffix(')').and_then(|call| call.split_once('(')) else {
            return match expression.split_once("::") {
                Some((name, variant)) => Some(
                    self.variants(name)?
                        .iter()
                        .find(|(one, _)| *one == variant)?
                        .1
                        .to_owned(),
                ),
                None => (expression != "None").then(|| expression.replace('_', "")),
            };
        };
        let (before, unit) = match function.rsplit("::").next()? {
            _ if argument.is_empty() || argument.contains('(') => return None,
            "from" | "names" => return Some(argument.replace('"', "")),
            "loopback" => ("127.0.0.1:", ""),
            "kib" => ("", "KiB"),
            "mib" => ("", "MiB"),
            "gib" => ("", "GiB"),
            "mb" => ("", "MB"),
            "ByteSize" => ("", "B"),
            "millis" => ("", "ms"),
            "secs" => ("", "s"),
            "minutes" => ("", "m"),
            "hours" => ("", "h"),
            "days" => ("", "d"),
            _ => return Some(expression.to_owned()),
        };
        Some(format!("{before}{}{unit}", argument.replace('_', "")))
    }

    /// Appends a row for a field, and rows for the fields below it. `printed` is its value in the default settings.
    fn rows(&self, path: &str, field: &Field, file: &str, printed: &Value, page: &mut String) {
        let mut kind = field.kind.as_str();
        let (mut below, mut container) = (path.to_owned(), "");
        while let Some((outer, inner)) = kind.strip_suffix('>').and_then(|kind| kind.split_once('<')) {
            kind = inner.trim_start_matches("String, ");
            let (suffix, name) = match outer {
                "Option" => continue,
                "BTreeMap" => (".NAME", "map of "),
                _ => ("[]", "list of "),
            };
            (below, container) = (below + suffix, name);
        }
        let section = self.section(kind, file);
        let default = match printed {
            Value::Null => self.spelled(field, file),
            Value::Object(_) => None,
            value => Some(value.to_string().replace('"', "").replace(',', ", ")),
        };
        let default = default.filter(|text| !["", "[]"].contains(&text.as_str()));
        let default = default.map(|text| format!("`{text}`")).unwrap_or_default();
        let name = if section.is_some() {
            "section".to_owned()
        } else {
            self.type_name(kind)
        };
        writeln!(
            page,
            "| `{path}` | {container}{name} | {default} | {} |",
            cell(&field.doc)
        )
        .unwrap();
        if let Some((file, fields)) = section {
            self.section_rows(&below, &fields, file, printed, page);
        }
    }

    fn section_rows(&self, path: &str, fields: &[Field], file: &str, printed: &Value, page: &mut String) {
        for key in printed.as_object().into_iter().flat_map(|printed| printed.keys()) {
            assert!(
                fields.iter().any(|field| field.name == *key),
                "{path}.{key} was not found in the source"
            );
        }
        for field in fields {
            self.rows(
                &format!("{path}.{}", field.name),
                field,
                file,
                &printed[&field.name],
                page,
            );
        }
    }
}

#[test]
fn the_settings_page_lists_every_setting() {
    let declarations = Declarations(sources(&repository().join("node/base/settings/src")));
    let mut printed = serde_json::to_value(settings::NodeSettings::default()).unwrap();
    printed["span_metrics"] = serde_json::to_value(settings::NodeSettings::default().span_metrics).unwrap();
    let mut page = "# Settings\n\nThe keys of a node's settings file (`vivace serve --config FILE`), generated from the \
        code. Every key is optional, and an unknown one is refused. *Absent* says what applies if you leave a key out. Sizes are written as `64MiB`, durations as `90s` or \
        `7d`. [example.yaml](../../node/base/settings/example.yaml) shows them as a file. On Kubernetes, put them into \
        `spec.config`.\n"
        .to_owned();
    let (root, sections) = declarations.section("NodeSettings", "").unwrap();
    for Field { name, kind, doc, .. } in &sections {
        write!(
            page,
            "\n## {name}\n\n{doc}\n\n| key | type | default | meaning |\n|---|---|---|---|\n"
        )
        .unwrap();
        let (file, fields) = declarations
            .section(kind.trim_end_matches('>').rsplit(['<', ':']).next().unwrap(), root)
            .unwrap();
        declarations.section_rows(name, &fields, file, &printed[name], &mut page);
    }
    expect_page("settings.md", &page);
}
