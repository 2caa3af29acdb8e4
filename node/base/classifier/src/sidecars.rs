//! Makes the spans of an Istio sidecar details of its application.
//!
//! Istio names a sidecar `APP.NAMESPACE`, and the application's SDK says `APP`. The sidecar's spans name the application in an
//! attribute, so they are its own where they adjoin its spans. The application's spans count, because filters and views by its
//! name find those. A sidecar whose application sends no span stays a service.

use crate::Classifier;
use crate::shape::Shape;
use crate::span::CLIENT;
use crate::trees::Trees;
use crate::verdict::Basis;

impl Trees<'_> {
    pub(crate) fn adopt_sidecars(&mut self, classifier: &Classifier) {
        let spans = self.spans;
        self.services = spans.iter().map(|span| span.service).collect();
        let is_sidecar_of = |at: usize, service: u32| {
            let span = &spans[at];
            let names_it = span.facts.mesh_service != 0 && span.facts.mesh_service == classifier.service_text(service);
            names_it && span.service != service && span.ruled.role.is_none()
        };
        let mut has_child = vec![false; spans.len()];
        for parent in (0..spans.len()).filter_map(|at| self.parent(at)) {
            has_child[parent] = true;
        }
        // Outbound: the application's client span counts, or else the callee's request stands for the call.
        for at in (0..spans.len()).filter(|at| spans[*at].kind == CLIENT) {
            if let Some(parent) = self.parent(at)
                && is_sidecar_of(at, self.services[parent])
                && (spans[parent].kind == CLIENT || has_child[at])
            {
                self.adopt(at, self.services[parent]);
            }
        }
        // Inbound.
        for at in (0..spans.len()).rev() {
            if let Some(parent) = self.parent(at)
                && self.services[parent] == spans[parent].service
                && is_sidecar_of(parent, self.services[at])
            {
                self.adopt(parent, self.services[at]);
                self.verdicts[parent].is_wrapper = true;
            }
        }
        for at in 0..spans.len() {
            let parent = self
                .parent(at)
                .filter(|parent| self.services[*parent] == self.services[at]);
            self.local_parents.set(at, parent);
        }
    }

    fn adopt(&mut self, at: usize, service: u32) {
        self.services[at] = service;
        self.shapes[at] = Shape::Step;
        self.verdicts[at].basis = Some(Basis::Sidecar);
    }
}
