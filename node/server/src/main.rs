//! The entry point of `vivace`: parses the command line, then runs a command or a node.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

use std::io::Write as _;
use std::sync::Arc;

use access::exposure::Exposure;
use anyhow::Context as _;
use clap::Parser as _;
use commands::cli::{Cli, Command, ServeArgs};
use commands::output::{EscapingWriter, Output, eprint_line};
use context::NodeContext;
use datastore::Node;
use object_store_client::folder_move::FolderMove;
use ports::app::{App, stop_on_signal};
use process::clock::SystemClock;
use telemetry::output::{STDERR, STDOUT};

#[cfg(feature = "jemalloc")]
mod allocator;

fn main() {
    telemetry::set_revision(server::REVISION);
    process::open_files::raise_limit();
    let outcome = run(Cli::parse().command);
    if let Err(error) = outcome {
        // Print only the message: supervisors show a node's last line, which must not be an "Error:" prefix or a
        // RUST_BACKTRACE stack.
        eprint_line(&error);
        std::process::exit(commands::query::exit_status(&error));
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    let unescaped = &mut Output(std::io::stdout());
    let out = &mut EscapingWriter(Output(std::io::stdout()));
    match command {
        Command::Version => Ok(writeln!(out, "vivace {} ({})", telemetry::VERSION, server::REVISION)?),
        Command::Completions { shell } => Ok(unescaped.write_all(&Cli::completions(shell))?),
        Command::Schema => Ok(unescaped.write_all(settings::json_schema().as_bytes())?),
        Command::Token(args) => commands::token::command(args, out, &mut std::io::stderr()),
        Command::Admin(args) => runtime()?.block_on(commands::admin::command(args, out)),
        // `Output` would hide that the reader has left, and following would never end.
        Command::Query(args) if args.follow => {
            runtime()?.block_on(commands::query::command(args, &mut std::io::stdout()))
        }
        Command::Query(args) => runtime()?.block_on(commands::query::command(args, unescaped)),
        Command::Saved(command) if command.follows() => {
            runtime()?.block_on(commands::saved::saved(command, &mut std::io::stdout()))
        }
        Command::Saved(command) => runtime()?.block_on(commands::saved::saved(command, unescaped)),
        Command::Archive(command) => runtime()?.block_on(commands::saved::archive(command, out)),
        Command::Errors(args) => runtime()?.block_on(commands::errors::command(args, out)),
        Command::Incidents(args) => runtime()?.block_on(commands::incidents::command(args, out)),
        Command::Notify(args) => runtime()?.block_on(commands::incidents::notify(args, out)),
        Command::Calltree(args) => runtime()?.block_on(commands::survey::call_tree(args, out)),
        Command::Classification(command) => runtime()?.block_on(commands::survey::classification(command, out)),
        Command::Instrumentation(args) => runtime()?.block_on(commands::survey::instrumentation(args, out)),
        Command::Changes(args) => std::process::exit(runtime()?.block_on(commands::changes::command(args, out))),
        Command::Compare(args) => std::process::exit(runtime()?.block_on(commands::compare::command(args, out))),
        Command::Catalog(args) => runtime()?.block_on(commands::rebuild::command(args, out)),
        Command::Fsck(args) => runtime()?.block_on(commands::fsck::command(args, out)),
        Command::Salvage(args) => runtime()?.block_on(commands::salvage::command(args, out)),
        Command::Import(args) => runtime()?.block_on(commands::import_export::import(args, out)),
        Command::Translate(command) => {
            let report = &mut EscapingWriter(Output(std::io::stderr()));
            std::process::exit(commands::translate::command(command, unescaped, report)?)
        }
        Command::Export(args) => runtime()?.block_on(commands::import_export::export(args, out)),
        Command::Backup(args) => runtime()?.block_on(commands::backup::command(args, out)),
        Command::CopyBlocks(args) => runtime()?.block_on(commands::copy_blocks::command(args, out)),
        Command::Redact(args) => runtime()?.block_on(commands::redact::command(args, out)),
        Command::Retention(args) => runtime()?.block_on(commands::retention::command(args, out)),
        Command::Usage(args) => runtime()?.block_on(commands::usage::command(args, out)),
        Command::Purge(args) => std::process::exit(runtime()?.block_on(commands::purge::command(args, out))?),
        Command::Load(args) => runtime()?.block_on(commands::load::command(args, out)),
        Command::Serve(args) => {
            let settings = valid(args.settings());
            if args.check_config {
                if let Some(exposure) = Exposure::of(&settings, settings.access.as_ref()) {
                    eprintln!("{exposure}");
                }
                for warning in context::warnings::warnings(&settings) {
                    eprintln!("warning: {warning}");
                }
                for warning in commands::incidents::receiver_warnings(&settings) {
                    eprintln!("warning: {warning}");
                }
                return Ok(writeln!(out, "settings are valid")?);
            }
            tune_allocator();
            let (runtime, background_runtime) = (runtime()?, process::cpu::background_runtime()?);
            let job_runtime = process::cpu::job_runtime()?;
            let (background, jobs) = (background_runtime.handle().clone(), job_runtime.handle().clone());
            exit(runtime.block_on(standalone(settings, &args, background, jobs)))
        }
        Command::Scanner(args) => {
            let (settings, runtime) = (valid(args.settings()), runtime()?);
            tune_allocator();
            exit(runtime.block_on(async { commands::scanner::command(settings, stop_on_signal()?).await }))
        }
    }
}

/// Ends the process if the settings are refused.
fn valid(settings: Result<settings::NodeSettings, settings::SettingsError>) -> settings::NodeSettings {
    settings.unwrap_or_else(|error| {
        // One line per problem, without an "Error:" prefix on the first.
        eprintln!("{error}");
        std::process::exit(2)
    })
}

fn tune_allocator() {
    #[cfg(feature = "jemalloc")]
    {
        allocator::tune_for(process::memory::available());
        telemetry::memory::set_allocator(allocator::stats);
    }
}

/// Ends a node or a scanner. Its runtimes end with the process: the thread of a cancelled query may still wait for a read, and
/// would panic if the timers were shut down under it.
fn exit(outcome: anyhow::Result<()>) -> ! {
    if let Err(error) = &outcome {
        // Supervisors show the last line, and a store's answer may have several. The exit status remains if it is lost.
        let _ = writeln!(&*STDERR, "{}", format!("{error:#}").replace('\n', " "));
    }
    telemetry::output::flush();
    std::process::exit(outcome.is_err().into())
}

async fn standalone(
    settings: settings::NodeSettings,
    args: &ServeArgs,
    background_runtime: tokio::runtime::Handle,
    job_runtime: tokio::runtime::Handle,
) -> anyhow::Result<()> {
    let out = &mut &*STDOUT;
    telemetry::output::queue_panics();
    let repeats = telemetry::logging::install(&settings.log)?;
    tracing::info!(version = telemetry::VERSION, config = ?args.config, "starting");
    let stop = stop_on_signal()?;
    let mut context = NodeContext::new(settings, Arc::new(SystemClock::new()));
    context.background_runtime = Some(background_runtime);
    context.job_runtime = Some(job_runtime);
    context.are_rules_checked = args.rules_checked;
    let flags = args.clone();
    context.apply_flags = Arc::new(move |settings| flags.apply_flags(settings));
    context::reload::note_emptied(args.config.as_deref(), &context);
    let objects = object_store_client::open(&context.settings)?;
    if let Some(folder) = &context.settings.storage.move_from {
        let moving = FolderMove::new(
            folder,
            Arc::clone(&objects),
            object_store_client::prefix(&context.settings),
        );
        // Every step can be repeated, so a stop need not wait.
        let Some(moved) = stop.run_until_cancelled(moving.finish()).await else {
            return Ok(());
        };
        moved.context("storage.move_from: the blocks have not moved into the object store")?;
    }
    if !Node::is_known(&context.settings) {
        let Some(checked) = stop
            .run_until_cancelled(Node::check_new(&context.settings, &objects))
            .await
        else {
            return Ok(());
        };
        checked?;
    }
    if context.settings.storage.probe {
        let (objects, prefix) = (Arc::clone(&objects), object_store_client::prefix(&context.settings));
        // A random name, not the process id: in containers every process has the id 1, and nodes start together.
        let name = format!("{:016x}", rand::random::<u64>());
        let probe = async move { object_store_client::probe(&*objects, &prefix, &name).await };
        if Node::is_known(&context.settings) {
            // Start anyway: the log's data exists nowhere else, and spans can be acknowledged without the store.
            tokio::spawn(async move {
                if let Err(error) = probe.await {
                    tracing::error!("{error:#}; starting anyway: blocks wait in the log until it can be used");
                }
            });
        } else {
            probe.await?;
        }
    }
    let app = App::bind(context.clone(), Some(repeats)).await?;
    // Opening can be cancelled: it may wait for others to admit the node, or for a long log to be read, and nothing was
    // acknowledged yet.
    let node = tokio::select! {
        node = Node::open(context.clone(), objects) => node?,
        () = stop.cancelled() => {
            tracing::info!("stopped while the node was opening");
            return Ok(());
        }
    };
    let endpoint = context.settings.self_tracing.endpoint.as_deref();
    let installed = endpoint.map(|endpoint| self_tracing::install(endpoint, "vivace", &node.id().to_string()));
    let _self_tracing = installed.transpose().context("self_tracing")?;
    if let Some(address) = node.admin_address() {
        writeln!(out, "listening admin {address}")?;
    }
    if let Some(address) = node.peer_address() {
        writeln!(out, "listening peer {address}")?;
    }
    tokio::spawn(object_store_client::watch::watch(
        Arc::clone(&context.settings),
        Arc::clone(&context.notices),
        Arc::clone(&context.metrics),
        stop.clone(),
    ));
    if let Some(path) = &args.config {
        // Ends with the stop token. It is not awaited, because its file may be on a hung mount.
        tokio::spawn(context::reload::watch(path.clone(), context, stop.clone()));
    }
    app.run(node.backend(), stop, out).await
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}
