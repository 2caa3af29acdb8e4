//! Translates the retention, which Tempo takes from a tenant's overrides or else from the component that compacts.
//!
//! **Always holds:** no tenant's retention is shorter than in Tempo. Where the input allows several readings, the longest
//! counts. Where a retention cannot be read, it is [`RETENTION_LONGEST`], and a key is reported as unsupported.

use serde_json::{Value, json};
use settings::Period;
use settings::limits::RETENTION_MIN;

use crate::conversion::{duration, flag};
use crate::draft::Translator;
use crate::keys::{Keys, Outcome, below, join};
use crate::overrides::{DEFAULTS, Tenants, WILDCARD};
use crate::yaml::{PLACEHOLDER, is_empty};

/// Stands for "for ever", and for a retention that cannot be read.
pub const RETENTION_LONGEST: Period = Period::days(36_500);
/// The end of the flags that replace a component's retention.
pub(crate) const RETENTION_FLAG: &str = "block-retention";
/// The charts' defaults are shorter.
const TEMPO_DEFAULT: Period = Period::days(14);
/// The components that delete blocks in Tempo 2 and in Tempo 3.
const COMPONENTS: [&str; 2] = ["compactor", "backend_worker"];
const RETENTION_KEY: &str = "compaction.block_retention";
const DEFAULT_SETTING: &str = "limits.defaults.retention";

/// The parts of Tempo's configuration that the input refers to, and that could not be read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Unread {
    /// A flag or a template may set the component's retention.
    pub has_retention: bool,
    /// The file of per-tenant overrides, or values that may have any.
    pub has_overrides: bool,
    /// A flag sets the S3 endpoint.
    pub has_endpoint: bool,
}

pub(crate) fn translate(translator: &mut Translator, tenants: &Tenants, unread: Unread) {
    let keys = &mut translator.keys;
    let of_components = of_components(keys);
    let of_defaults = of_entry(keys, DEFAULTS, DEFAULT_SETTING);
    let of_wildcard = tenants.has_wildcard.then(|| of_entry(keys, WILDCARD, DEFAULT_SETTING));
    let mut of_tenants = Vec::new();
    for tenant in &tenants.accepted {
        let setting = format!("limits.tenants.{tenant}.retention");
        of_tenants.push((tenant, of_entry(keys, &join("tenants", tenant), &setting)));
    }
    let of_refused: Vec<_> = tenants
        .refused
        .iter()
        .map(|tenant| of_entry(keys, &join("tenants", tenant), DEFAULT_SETTING))
        .collect();
    let bounds = lower_bounds(keys);

    let is_unknown = unread.has_retention || unread.has_overrides;
    let base = match is_unknown {
        true => RETENTION_LONGEST,
        false => of_components.unwrap_or(TEMPO_DEFAULT).max(bounds.of_components),
    };
    // In Tempo an entry without a retention falls back to the component's, although its author may expect the defaults'.
    let of_omitted = base.max(of_defaults.unwrap_or(base));
    let mut default = match of_wildcard {
        Some(own) => own.unwrap_or(of_omitted),
        None => of_defaults.unwrap_or(base),
    };
    for own in of_refused {
        default = default.max(own.unwrap_or(of_omitted));
    }
    if unread.has_overrides {
        default = RETENTION_LONGEST;
    }
    default = default.max(bounds.of_all);

    set(translator, DEFAULT_SETTING, default);
    for (tenant, own) in of_tenants {
        let retention = own.unwrap_or(of_omitted).max(bounds.of_all);
        if own.is_some() || retention != default {
            set(translator, &format!("limits.tenants.{tenant}.retention"), retention);
        }
    }
    if is_unknown {
        let cause = "A flag, a template or a file that was not read may set a retention";
        translator.note(format!("{cause}, so {RETENTION_LONGEST} stands in for it."));
    } else if of_components.is_none() && default == TEMPO_DEFAULT {
        translator.note(format!(
            "No retention is written, so it is Tempo's own default, {TEMPO_DEFAULT}. The charts' defaults are shorter."
        ));
    }
}

fn set(translator: &mut Translator, setting: &str, retention: Period) {
    let is_set = translator.draft.set(setting, json!(retention.to_string()));
    assert!(is_set, "the settings accept any retention from {RETENTION_MIN} on");
}

/// The longest retention of the components that are configured; `None` if none of them has one.
fn of_components(keys: &mut Keys) -> Option<Period> {
    let mut stated = None;
    let mut has_default = false;
    for component in COMPONENTS {
        let key = join(component, RETENTION_KEY);
        let retention = match read(keys, &key, DEFAULT_SETTING) {
            // Tempo deletes everything at once, but its users write 0 to keep everything.
            Reading::Zero => Some(unreadable(keys, &key, DEFAULT_SETTING)),
            Reading::Stated(retention) => Some(retention),
            Reading::Absent => None,
        };
        let switch = join(component, "disabled");
        if keys.value(&switch).is_some_and(|value| flag(value) != Some(false)) {
            let remark = format!("Tempo then deletes nothing, so the retention is {RETENTION_LONGEST}");
            keys.judge(&switch, Outcome::translated(DEFAULT_SETTING, &remark));
            stated = Some(RETENTION_LONGEST);
        }
        let is_configured = keys.within(component).iter().any(|path| keys.value(path).is_some());
        has_default |= retention.is_none() && is_configured;
        stated = stated.max(retention);
    }
    stated.map(|retention| {
        if has_default {
            retention.max(TEMPO_DEFAULT)
        } else {
            retention
        }
    })
}

/// The retention that an entry of the overrides sets itself.
fn of_entry(keys: &mut Keys, entry: &str, setting: &str) -> Option<Period> {
    let key = join(entry, RETENTION_KEY);
    let stated = match read(keys, &key, setting) {
        Reading::Stated(retention) => Some(retention),
        Reading::Zero => {
            keys.judge(&key, Outcome::unnecessary("0 leaves the compactor's retention"));
            None
        }
        Reading::Absent => None,
    };
    let switch = join(entry, "compaction.compaction_disabled");
    let is_disabled = keys.value(&switch).is_some_and(|value| flag(value) != Some(false));
    if is_disabled {
        let remark = format!("Tempo then deletes nothing, so the retention is {RETENTION_LONGEST}");
        keys.judge(&switch, Outcome::translated(setting, &remark));
        return stated.max(Some(RETENTION_LONGEST));
    }
    stated
}

enum Reading {
    Absent,
    Zero,
    Stated(Period),
}

fn read(keys: &mut Keys, key: &str, setting: &str) -> Reading {
    // A placeholder may stand for a whole section, and a mapping may stand where the duration belongs.
    let sections = key.match_indices('.').map(|(end, _)| key[..end].to_owned());
    let mut misshapen = sections.chain(keys.within(key).into_iter().filter(|path| path != key));
    let is_set = |path: &String| below(path, key).is_some() || keys.value(path).is_some_and(|value| !is_empty(value));
    if let Some(path) = misshapen.find(is_set) {
        return Reading::Stated(unreadable(keys, &path, setting));
    }
    let Some(value) = keys.value(key) else {
        return Reading::Absent;
    };
    if duration(value).is_some_and(|duration| duration.is_zero()) {
        return Reading::Zero;
    }
    let Some(retention) = rounded_up(value) else {
        return Reading::Stated(unreadable(keys, key, setting));
    };
    let is_raised = duration(value) < Some(RETENTION_MIN.duration());
    let remark = if is_raised {
        format!("raised to the minimum of {RETENTION_MIN}")
    } else {
        String::new()
    };
    keys.judge(key, Outcome::translated(setting, &remark));
    Reading::Stated(retention)
}

fn unreadable(keys: &mut Keys, key: &str, setting: &str) -> Period {
    let remark = format!("no retention can be read from it, so {RETENTION_LONGEST} stands in: set the real retention");
    keys.judge(
        key,
        Outcome {
            setting: setting.to_owned(),
            ..Outcome::unsupported(&remark)
        },
    );
    RETENTION_LONGEST
}

/// A duration in whole seconds, as the custom resources need it, and at least the minimum.
fn rounded_up(value: &Value) -> Option<Period> {
    let nanos = u64::try_from(duration(value)?.as_nanos()).ok()?;
    let rounded = nanos.checked_next_multiple_of(1_000_000_000)?;
    Some(Period(std::time::Duration::from_nanos(rounded)).max(RETENTION_MIN))
}

struct LowerBounds {
    of_components: Period,
    of_all: Period,
}

/// Reads retentions in other places: that of Tempo 3's scheduler, and misplaced ones, which show their author's intent.
fn lower_bounds(keys: &mut Keys) -> LowerBounds {
    let mut bounds = LowerBounds {
        of_components: RETENTION_MIN,
        of_all: RETENTION_MIN,
    };
    for path in keys.paths() {
        let name = path.rsplit('.').next().unwrap_or_default();
        let value = keys.value(&path).filter(|value| !is_empty(value));
        let is_retention = ["block_retention", "retention"].contains(&name) && !is_read_elsewhere(&path);
        let may_be_retention = path.ends_with(&format!("compaction.{PLACEHOLDER}"))
            || ["tenants", "chart.tempo.structuredConfig"].contains(&path.as_str());
        let Some(value) = value.filter(|_| is_retention || may_be_retention) else {
            continue;
        };
        let retention = match rounded_up(value).filter(|_| is_retention) {
            Some(retention) => {
                keys.judge(
                    &path,
                    Outcome::translated(DEFAULT_SETTING, "as a lower bound, since Tempo may not read it here"),
                );
                retention
            }
            None => unreadable(keys, &path, DEFAULT_SETTING),
        };
        let is_override = below(&path, "tenants").is_some() || path.starts_with("overrides.");
        let bound = if is_override {
            &mut bounds.of_all
        } else {
            &mut bounds.of_components
        };
        *bound = retention.max(*bound);
    }
    bounds
}

fn is_read_elsewhere(path: &str) -> bool {
    let Some(section) = path
        .strip_suffix(RETENTION_KEY)
        .and_then(|start| start.strip_suffix('.'))
    else {
        return false;
    };
    let is_tenant = below(section, "tenants").is_some_and(|tenant| !tenant.is_empty() && !tenant.contains('.'));
    is_tenant || section == DEFAULTS || COMPONENTS.contains(&section)
}
