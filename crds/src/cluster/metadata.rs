//! Labels and annotations for all objects of a cluster.

use std::collections::BTreeMap;

use crate::section::section;

section! {
    /// Labels and annotations. A key that the operator or another field sets on an object keeps that value.
    #[non_exhaustive]
    pub struct CommonMetadata {
        /// Labels. Default: none. Change: rolling restart; live for objects other than pods.
        #[schemars(extend("maxProperties" = 32))]
        labels: BTreeMap<String, String> = BTreeMap::new(),
        /// Annotations. Default: none. Change: rolling restart; live for objects other than pods.
        #[schemars(extend("maxProperties" = 32))]
        annotations: BTreeMap<String, String> = BTreeMap::new(),
    }
}
