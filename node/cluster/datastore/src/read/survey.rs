//! Runs a survey: scans a part of the window's chunks, and more if that finds too little.

use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::{ScanStats, SurveyAnswer, SurveyQuery};
use comparison::scan::Stride;
use search::distributed::remote_plan::RemotePlan;
use surveys::{SPANS_PER_SCAN, Surveyor};

use super::cutoff::RetentionCutoff;
use super::query_snapshot::QuerySnapshot;
use super::reader::Reader;

/// Each scan reads eight times as much as the one before it.
const SCANS_MAX: usize = 3;

fn marked(cutoff: &RetentionCutoff) -> ScanStats {
    ScanStats {
        missing: Vec::from_iter(cutoff.mark.clone()),
        ..ScanStats::default()
    }
}

impl Reader {
    pub(super) async fn run_survey(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &SurveyQuery,
    ) -> Result<SurveyAnswer, ApiError> {
        let (context, _cancel) = self.shared_context(
            &query.tenants,
            query.view.as_ref().map(|view| Arc::new(view.with_outlines())),
            query.limits,
        );
        let mut survey = query.survey.clone();
        let cutoff = self.shared_cutoff(&query.tenants, survey.window);
        let Some(window) = cutoff.clamp(survey.window) else {
            return Ok(SurveyAnswer {
                found: Surveyor::new(survey).answer(),
                stats: marked(&cutoff),
            });
        };
        survey.window = window;
        survey.stride = Stride::every(search::queries::compare::step(
            &self.stored_blocks(&query.tenants),
            survey.window,
            SPANS_PER_SCAN,
        ));
        let mut scans = 0;
        loop {
            let surveyor = Arc::new(Surveyor::new(survey.clone()));
            let mut stats = marked(&cutoff);
            for spans in snapshot
                .steps(&query.tenants, RemotePlan::Survey(survey.clone()), &context)
                .await?
            {
                stats.add(search::queries::survey::scan(&spans, &surveyor, &context).await?);
            }
            scans += 1;
            if surveyor.has_enough() || scans == SCANS_MAX || !survey.stride.widen([true; 2]) {
                let tenant = query.tenants.first().ok_or(query::Error::Cancelled)?;
                return Ok(SurveyAnswer {
                    found: context.compute(tenant, move |_| Ok(surveyor.answer())).await?,
                    stats,
                });
            }
        }
    }
}
