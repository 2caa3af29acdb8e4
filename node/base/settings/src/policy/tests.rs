//! Tests that no single slip in the limits deletes a trace sooner or redacts less, and that a written value does.

use super::*;

const FILE: &str = "\
limits:
  defaults:
    retention: 30d
    retention_bytes_max: 1GB
    thin_after: 2d
    keep: ['{ status = error }']
    keep_percent: 5
    redact: [{attribute: token}]
    erase: ['{ span.pin != nil }']
  tenants:
    shop:
      retention: 90d
      retention_bytes_max: 9GB
      thin_after: 9d
      keep: ['{ duration > 1s }']
      keep_percent: 20
      redact: [{attribute: password}]
      erase: ['{ span.card != nil }']
    brief:
      retention: 3d
      thin_after: 1d
";

fn written(text: &str) -> Option<WrittenLimits> {
    let limits = crate::parse(text).ok()?.limits;
    Some(WrittenLimits {
        limits,
        emptied: EmptyLimitNames::of(text),
    })
}

/// The file with one name emptied, misspelt or given a wrong value, with one tenant lost, and without any setting.
fn slips(file: &str) -> Vec<String> {
    let lines: Vec<&str> = file.lines().collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut slips = vec![String::new(), "# limits:\n".to_owned()];
    for (at, line) in lines.iter().enumerate() {
        let (name, value) = line.split_once(':').unwrap();
        let end = at
            + 1
            + lines[at + 1..]
                .iter()
                .take_while(|below| indent(below) > indent(line))
                .count();
        let with = |new: String, rest: usize| [&lines[..at], &[&new], &lines[rest..]].concat().join("\n");
        slips.extend(["", " ~", " ''", " 9x"].map(|value| with(format!("{name}:{value}"), end)));
        slips.push(with(format!("{name}s:{value}"), at + 1));
        if ["tenants", "shop", "brief"].contains(&name.trim()) {
            slips.push(with(String::new(), end));
        }
    }
    slips
}

fn protects_as_much(new: &Limits, old: &Limits) -> bool {
    let thins_no_more = new.thins_after().is_none_or(|after| {
        let keeps_as_much =
            new.sample_percent() >= old.sample_percent() && old.keep.iter().all(|rule| new.keep.contains(rule));
        after >= old.retention || (old.thins_after().is_some_and(|old| after >= old) && keeps_as_much)
    });
    let budget = |limits: &Limits| limits.retention_bytes_max.map_or(u64::MAX, |max| max.0);
    new.retention >= old.retention
        && budget(new) >= budget(old)
        && thins_no_more
        && old.redact.iter().all(|rule| new.redact.contains(rule))
}

#[test]
fn after_one_slip_no_trace_goes_sooner_and_no_rule_is_lost() {
    let fields = FILE.lines().filter(|line| !line.ends_with(':'));
    let files = fields.map(|field| FILE.replace(&format!("{field}\n"), ""));
    let mut harmful_without_policies = 0;
    for file in files.chain([FILE.to_owned()]) {
        let before = written(&file).unwrap();
        let stored = before.policies(&Policies::new(), |_| false);
        assert_eq!(before.in_effect(&stored), (before.limits.clone(), vec![]));
        for slip in slips(&file) {
            // A refused file changes nothing.
            let Some(after) = written(&slip) else { continue };
            // Without its queries an erasure has nothing left to do.
            let stored = after.policies(&stored, |_| true);
            let ((limits, _), lost) = (after.in_effect(&stored), after.lost_erasures(&stored));
            for tenant in ["shop", "brief", "other"] {
                let old = before.limits.of(tenant);
                assert!(protects_as_much(&limits.of(tenant), &old), "{tenant}:\n{file}\n{slip}");
                let is_lost = lost.contains(&None) || lost.contains(&Some(tenant.to_owned()));
                assert!(
                    is_lost || limits.erase_rules(tenant) == old.erase,
                    "{tenant}:\n{file}\n{slip}"
                );
                harmful_without_policies += usize::from(!protects_as_much(&after.limits.of(tenant), &old));
            }
        }
    }
    assert!(harmful_without_policies > 100, "{harmful_without_policies}");
}

#[test]
fn a_written_value_or_an_entry_without_the_field_replaces_the_policy() {
    let stored = written(FILE).unwrap().policies(&Policies::new(), |_| false);
    for entry in ["{}", "{retention: 1h, redact: []}"] {
        let after = written(&format!("limits: {{tenants: {{shop: {entry}}}}}")).unwrap();
        assert_eq!(after.in_effect(&stored), (after.limits.clone(), vec![]));
        // A deleted tenant's hour does not outlive its entry.
        let (limits, overridden) = written("{}").unwrap().in_effect(&after.policies(&stored, |_| false));
        assert_eq!((limits, overridden), (LimitSettings::default(), vec![]));
    }
    assert_eq!(written("{}").unwrap().in_effect(&stored).1, [Some("shop".to_owned())]);
}

#[test]
fn an_erasure_that_is_done_or_withdrawn_is_not_lost() {
    let (before, gone) = (written(FILE).unwrap(), written("").unwrap());
    let unfinished = before.policies(&Policies::new(), |_| false);
    assert_eq!(gone.lost_erasures(&unfinished), [None, Some("shop".to_owned())].into());
    assert_eq!(gone.lost_erasures(&before.policies(&unfinished, |_| true)), [].into());
    let withdrawn = written("limits: {defaults: {erase: []}, tenants: {shop: {}}}").unwrap();
    assert_eq!(withdrawn.lost_erasures(&unfinished), [].into());
    assert_eq!(
        gone.lost_erasures(&withdrawn.policies(&unfinished, |_| false)),
        [].into()
    );
}

#[test]
fn a_holder_outlives_its_entry_until_another_is_written() {
    let mut stored = Policies::new();
    for (limits, holder) in [
        ("{tenants: {shop: {}}, tenant_holders: {shop: a}}", Some("a")),
        ("{}", Some("a")),
        ("{tenant_holders: {shop: b}}", Some("b")),
        ("{tenants: {shop: {}}}", None),
    ] {
        stored = written(&format!("limits: {limits}"))
            .unwrap()
            .policies(&stored, |_| false);
        let policy = stored.get(&Some("shop".to_owned()));
        assert_eq!(policy.and_then(|policy| policy.holder.as_deref()), holder, "{limits}");
    }
}

#[test]
fn a_classification_is_lost_by_a_slip_and_not_by_a_written_change() {
    const OWN: &str = "limits: {tenants: {shop: {classification: {failure_codes: [429]}}}}";
    const DEFAULT: &str = "limits: {defaults: {classification: {failure_codes: [429]}}}";
    for (before, after, is_lost) in [
        (OWN, OWN, false),
        (OWN, "limits: {tenants: {shop: {classification: {}}}}", false),
        (OWN, "limits: {tenants: {shop: {}}}", false),
        (OWN, "limits: {tenants: {shop: {classification: }}}", true),
        (OWN, "limits: {tenants: {shop: }}", true),
        (OWN, DEFAULT, true),
        (OWN, "", true),
        (DEFAULT, "limits: {defaults: {}}", false),
        (DEFAULT, "limits: {defaults: {classification: }}", true),
        (
            DEFAULT,
            "limits: {defaults: , tenants: {shop: {classification: {}}}}",
            false,
        ),
        (DEFAULT, "", true),
        ("limits: {tenants: {shop: {retention: 9d}}}", "", false),
    ] {
        let stored = written(before).unwrap().policies(&Policies::new(), |_| true);
        let written = written(after).unwrap();
        let succeeding = written.policies(&stored, |_| true);
        let found = [stored, succeeding].map(|stored| written.has_lost_classification(&stored, "shop"));
        assert_eq!(found, [is_lost; 2], "{before} became {after}");
    }
}
