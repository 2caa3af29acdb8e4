//! Adds what to do to the YAML reader's messages, for the mistakes that new users make. Pure.

const RETENTION: &str = "to keep traces for 30 days, set limits.defaults.retention: 30d";

/// The reader's `message` about `field`, with a remedy if one is known.
pub(crate) fn explained(field: &str, message: &str) -> String {
    let remedy = if field.starts_with("limits.delete_tenants") {
        Some("set a tenant id and the current time, such as delete_tenants: {shop: 2027-01-09T14:30:00Z}")
    } else if message.starts_with("expected mapping start") {
        Some(for_value_of_section(field))
    } else if message.starts_with("unknown field") {
        for_unknown_field(field)
    } else if message.starts_with("invalid socket address") {
        Some("use an IP address and a port, such as 0.0.0.0:3200")
    } else if message.starts_with("expected sequence start") {
        Some("use a list, such as [a, b]")
    } else if message.starts_with("expected string scalar") {
        Some("put the value in single quotes, as in '{ status = error }'")
    } else {
        None
    };
    let message = message.replacen("expected mapping start", "expected a section with fields", 1);
    match remedy {
        Some(remedy) => format!("{message}; {remedy}"),
        None => message,
    }
}

fn for_value_of_section(field: &str) -> &'static str {
    match field {
        "retention" => RETENTION,
        "storage" => "set storage: {type: S3, s3: {bucket: NAME}}",
        "log" => "set log: {level: debug}",
        "memory" => "to limit a node's memory, limit its container or its systemd unit",
        _ => "docs/reference/settings.md lists them",
    }
}

fn for_unknown_field(field: &str) -> Option<&'static str> {
    Some(match field {
        "limits.retention" | "storage.retention" | "compaction.block_retention" => RETENTION,
        "storage.bucket" => "the bucket is storage.s3.bucket, storage.gcs.bucket or storage.azure.container",
        "multitenancy_enabled" => "set tenancy.multitenancy_enabled",
        "server" | "distributor" | "ingester" | "compactor" | "storage.trace" => {
            "Tempo's settings are not read: `vivace translate tempo FILE` translates them"
        }
        "apiVersion" => "a TracingCluster is for kubectl apply, and is no settings file",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_common_mistake_gets_its_remedy() {
        for (text, remedy) in [
            ("retention: 30d", "limits.defaults.retention: 30d"),
            ("limits: {retention: 30d}", "limits.defaults.retention: 30d"),
            ("listen: {http: 3200}", "0.0.0.0:3200"),
            ("cluster: {join: node1}", "use a list"),
            ("limits: {defaults: {keep: [{ status = error }]}}", "single quotes"),
            ("limits: {delete_tenants: [shop]}", "and the current time"),
            ("limits: {delete_tenants: {shop: true}}", "and the current time"),
            ("limits: {delete_tenants: {shop: 2027-01-09}}", "and the current time"),
            (
                "limits: {delete_tenants: {shop: 2027-01-09T14:30:00}}",
                "and the current time",
            ),
            ("multitenancy_enabled: true", "set tenancy.multitenancy_enabled"),
        ] {
            let message = crate::parse(text).unwrap_err().to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }
}
