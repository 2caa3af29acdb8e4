//! Generates the manual's page on the command line from the help texts. `UPDATE_EXPECT=1` rewrites the page.

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/cli.md");
const INTRODUCTION: &str = "# Command line\n\nThe commands of `vivace`, generated from their `--help`. A flag takes \
    precedence over its environment variable. The kubectl plugin has [its own page](../kubernetes/kubectl-plugin.md).\n\n\
    Every `TIME` is `now`, an age such as `90m` or `7d`, RFC 3339 such as `2026-01-31T12:00:00Z`, or a Unix time.\n";

fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "\\<").replace('\n', " ")
}

fn row(arg: &Arg) -> String {
    let mut meaning = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let takes_value = arg.get_action().takes_values();
    let choices = arg.get_possible_values();
    let choices: Vec<_> = choices.iter().map(clap::builder::PossibleValue::get_name).collect();
    if takes_value && !choices.is_empty() {
        meaning = format!("{meaning} [one of: {}]", choices.join(", "));
    }
    if let Some(default) = arg.get_default_values().first().filter(|_| takes_value) {
        meaning = format!("{meaning} [default: {}]", default.display());
    }
    if let Some(aliases) = arg.get_visible_aliases().filter(|aliases| !aliases.is_empty()) {
        meaning = format!("{meaning} [also: --{}]", aliases.join(", --"));
    }
    let variable = arg.get_env().map(|name| format!("`{}` ", name.display()));
    let (name, meaning) = (arg.to_string().replace('|', "\\|"), cell(meaning.trim()));
    format!("| `{name}` | {meaning} | {}|\n", variable.unwrap_or_default())
}

fn section(command: &Command, parent: &Command, path: &str) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let (level, about) = ("#".repeat(path.split(' ').count()), cell(about.trim_end_matches('.')));
    let is_inherited = |arg: &Arg| arg.is_global_set() && parent.get_arguments().any(|above| above == arg);
    let args = command.get_arguments();
    let args = args.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help" && !is_inherited(arg));
    let mut table: String = args.map(row).collect();
    if !table.is_empty() {
        table.insert_str(0, "\n| argument | meaning | environment |\n|---|---|---|\n");
    }
    format!("\n{level} {path}\n\n{about}.\n{table}{}", subsections(command, path))
}

fn subsections(parent: &Command, path: &str) -> String {
    let commands = parent.get_subcommands().filter(|command| command.get_name() != "help");
    let sections = commands.map(|command| section(command, parent, &format!("{path} {}", command.get_name())));
    sections.collect()
}

#[test]
fn the_manual_has_every_command_and_flag() {
    let mut cli = Cli::command();
    cli.build();
    let page = INTRODUCTION.to_owned() + &subsections(&cli, "vivace");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(PAGE).unwrap() == page;
    assert!(is_current, "docs/reference/cli.md is out of date: set UPDATE_EXPECT=1");
}
