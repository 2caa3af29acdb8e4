//! Imports tenants and times from a snapshot of a backup ([`shard::recovery::backup`]), newest block first, one row group at a time.
//!
//! The spans pass the node's checks like any import. So those that it has already, has erased or would not keep are not stored.

use std::cmp::Reverse;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use block::{Block, Columns, JoiningReader, RangeReader, RowGroup, SectionLocation, SpanRows, StoreReader};
use catalog::{BlockRecord, CatalogView};
use model::table::{Interner, read_owner};
use model::{Clock, SpanTable, TenantId};
use shard::recovery::backup::{Backup, BackupError, Hold};
use wire::assemble::TraceAssembler;
use wire::frame::Blob;
use wire::ingest::Rejection;

use crate::import::{Import, TenantImport, ensure_complete};
use crate::window::{Window, timestamp};

/// The spans to import.
pub struct Source {
    pub backup: Backup,
    /// Empty: all tenants of the snapshot.
    pub tenants: Vec<TenantId>,
    /// The times at which the spans start.
    pub window: Window,
    /// Names this command's hold.
    pub holder: u128,
    pub clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

impl Source {
    fn blocks<'a>(&self, view: &'a CatalogView) -> impl Iterator<Item = &'a Arc<BlockRecord>> {
        view.blocks().filter(|record| {
            let is_of_tenant = self.tenants.is_empty() || self.tenants.contains(&record.tenant);
            is_of_tenant && record.spans > 0 && record.overlaps(self.window.start, self.window.end)
        })
    }

    /// The newest of the snapshots with the most spans in the wanted blocks. After a deletion, that is the last one before it.
    #[boxed::future]
    pub async fn fullest_snapshot(&self, out: &mut (dyn Write + Send)) -> Result<u64> {
        let mut fullest = None;
        let mut most = 0;
        for snapshot in self.backup.snapshots().await? {
            let contents = match self.backup.open(Some(snapshot.number)).await {
                Err(error @ BackupError::UnusableSnapshot { .. }) => {
                    writeln!(out, "{error}")?;
                    continue;
                }
                Err(BackupError::NoSnapshot) => continue,
                contents => contents?,
            };
            let spans = self.blocks(contents.catalog.view()).map(|record| record.spans).sum();
            if spans > 0 && spans >= most {
                fullest = Some(snapshot.number);
                most = spans;
            }
        }
        fullest.with_context(|| {
            format!(
                "no snapshot at {} has spans of these tenants and times",
                self.backup.location
            )
        })
    }

    /// Imports from a snapshot, or from the newest, and reports on `out`. Fails at the end if any span was not imported.
    #[boxed::future]
    pub async fn import(&self, number: Option<u64>, import: &mut Import, out: &mut (dyn Write + Send)) -> Result<()> {
        let is_dry_run = import.destination.is_none();
        let contents = match is_dry_run {
            true => self.backup.open(number).await?,
            false => {
                self.backup
                    .open_held(number, self.holder, self.clock.unix_nanos())
                    .await?
            }
        };
        let snapshot = &contents.snapshot;
        writeln!(
            out,
            "snapshot-{} of {:.0}",
            snapshot.number,
            timestamp(snapshot.taken_unix_nanos)
        )?;
        for loss in &snapshot.unlisted_losses {
            writeln!(out, "not imported: {loss}, and its tenants are unknown")?;
        }
        let hold = Hold {
            snapshot: snapshot.number,
            holder: self.holder,
        };
        let renewing = async {
            loop {
                tokio::time::sleep(Hold::RENEWAL).await;
                hold.renew(&self.backup, self.clock.unix_nanos()).await;
            }
        };
        let problems = tokio::select! {
            problems = self.import_tenants(contents.catalog.view(), import, out) => problems,
            never = renewing, if !is_dry_run => never,
        };
        hold.release(&self.backup).await;
        ensure_complete(problems? + snapshot.unlisted_losses.len() as u64)
    }

    /// Returns the number of problems.
    async fn import_tenants(
        &self,
        view: &CatalogView,
        import: &mut Import,
        out: &mut (dyn Write + Send),
    ) -> Result<u64> {
        let blocks = Vec::from_iter(self.blocks(view));
        let tenants = Vec::from_iter(blocks.chunk_by(|one, next| one.tenant == next.tenant));
        for tenant in &self.tenants {
            let has_blocks = tenants.iter().any(|blocks| blocks[0].tenant == *tenant);
            ensure!(
                has_blocks,
                "the snapshot has no spans of tenant {tenant} in these times"
            );
        }
        ensure!(!tenants.is_empty(), "the snapshot has no spans in these times");
        let mut problems = 0;
        for blocks in &tenants {
            let tenant = blocks[0].tenant.as_str();
            let mut sink = TenantImport::begin(import, Some(tenant), out).await?;
            ensure!(
                tenants.len() == 1 || sink.totals.tenant == tenant,
                "the spans of tenant {tenant} would be stored for tenant {}: enable multitenancy, or import one --tenant at a time",
                sink.totals.tenant
            );
            let mut blocks = blocks.to_vec();
            blocks.sort_by_key(|record| Reverse(record.max_unix_nanos));
            let mut expired = 0;
            for record in blocks {
                match record.max_unix_nanos < sink.totals.oldest_unix_nanos {
                    true => expired += record.spans,
                    false => self.import_block(view, record, &mut sink).await?,
                }
            }
            expired += sink.totals.rejected.get(Rejection::TooOld.label()).unwrap_or(&0);
            if expired > 0 {
                sink.report(&format!(
                    "{expired} spans are past the retention of tenant {tenant}: raise it and run again, or leave them out with --since"
                ))?;
            }
            problems += sink.finish().await?;
        }
        Ok(problems)
    }

    /// A row group that cannot be read is reported, and costs no other.
    async fn import_block(&self, view: &CatalogView, record: &BlockRecord, sink: &mut TenantImport<'_>) -> Result<()> {
        let object = view.object(record.object).context("a block has no object")?;
        let part = format!("{} {} {}", object.path, self.window.start, self.window.end);
        if sink.is_finished(&part) {
            return Ok(());
        }
        let data = self.backup.data();
        let reader = Arc::new(StoreReader::new(Arc::clone(data.inner())));
        let reader: Arc<dyn RangeReader> = Arc::new(JoiningReader::new(reader));
        let location = SectionLocation {
            index: record.index.range(),
            bloom: record.bloom.range(),
        };
        let failure = |error: block::Error| format!("{:#}", anyhow::Error::new(error));
        match Block::open(reader, data.path(&object.path).as_ref(), &location, &record.tenant).await {
            Err(error) => sink.report(&format!("{} spans: {}", record.spans, failure(error)))?,
            Ok(block) => {
                for group in 0..block.index().fences().len() {
                    match block.read_row_group(group, Columns::All, RowGroup::all_spans).await {
                        Ok(rows) => self.push(&rows, sink).await?,
                        Err(error) => sink.report(&format!("row group {group}: {}", failure(error)))?,
                    }
                }
            }
        }
        sink.finish_part(&part).await
    }

    /// Sends the spans that start in the window, with whole traces in each request.
    async fn push(&self, rows: &SpanRows, sink: &mut TenantImport<'_>) -> Result<()> {
        let mut table = SpanTable::new();
        rows.append_to(&mut table)?;
        let starts = self.window.start..self.window.end;
        let wanted = (0..table.len() as u32).filter(|row| starts.contains(&table.start_unix_nanos()[*row as usize]));
        let wanted = Vec::from_iter(wanted);
        // An import's batch takes several requests, so that it is nearly full.
        let request_bytes = sink.batch_bytes() / 4;
        let mut request = TraceAssembler::new(usize::MAX);
        let mut former_trace = None;
        let spans = Vec::from_iter(table.written_spans(&wanted));
        for (row, span) in wanted.iter().map(|row| *row as usize).zip(spans) {
            let trace = Some(table.trace()[row]);
            if std::mem::replace(&mut former_trace, trace) != trace {
                sink.traces += 1;
                if request.bytes() >= request_bytes {
                    let full = std::mem::replace(&mut request, TraceAssembler::new(usize::MAX));
                    sink.push_spans(&full.finish().bytes).await?;
                }
            }
            let resource = owner(table.resources(), table.resource()[row])?;
            request.push(resource, owner(table.scopes(), table.scope()[row])?, &span)?;
        }
        sink.push_spans(&request.finish().bytes).await
    }
}

/// A resource or a scope by its number.
fn owner(owners: &Interner, number: u32) -> Result<Blob<'_>> {
    let (message, schema_url) = read_owner(owners.get(number))?;
    Ok(Blob { message, schema_url })
}
