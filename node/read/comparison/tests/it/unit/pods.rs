//! Tests of `comparison::pods`.

use comparison::pods::{KEYS, Pod};
use query::value::Static;

#[test]
fn workload_and_release_are_read_from_names() {
    for (key, value, expected) in [
        (
            "k8s.pod.name",
            "cart-primary-7c9f8b6d54-x2x9k",
            ("cart-primary", "7c9f8b6d54"),
        ),
        ("host.name", "cart-7c9f8b6d5-x2x9k", ("cart", "7c9f8b6d5")),
        ("k8s.replicaset.name", "cart-7c9f8b6d54", ("cart", "7c9f8b6d54")),
        ("k8s.pod.name", "node-exporter-x2x9k", ("", "")),
        ("k8s.pod.name", "postgres-0", ("", "")),
        ("k8s.deployment.name", "cart", ("cart", "")),
        ("service.version", "1.2", ("", "1.2")),
        ("container.image.tags", "main-41", ("", "main-41")),
    ] {
        let pod = Pod::of(&KEYS.map(|known| if known == key { Static::str(value) } else { Static::Nil }));
        assert_eq!((&*pod.workload, pod.release()), expected, "{key}");
    }
}
