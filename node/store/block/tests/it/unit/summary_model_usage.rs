//! Tests of `block::summary::model_usage`.

use block::summary::Service;
use block::summary::model_usage::{Caveats, ModelUsage, Usage};
use model::ByteReader;
use model::llm::Call;
use proptest::prelude::*;
use std::sync::Arc;

proptest! {
    #[test]
    fn usage_reads_back_whole_or_not_at_all(
        calls in prop::collection::vec(("[ab]?", "[mn]", 0..3_u8, 0..9_u32, any::<[Option<u32>; 3]>()), 0..20),
        cut in any::<prop::sample::Index>(),
    ) {
        let (mut usage, mut bytes) = (ModelUsage::default(), Vec::new());
        for (service, model, status, interval, tokens) in calls {
            let call = Call { model: model.into(), provider: None, tokens, cache_write: tokens[1], response: None };
            let group = (Service::Named(service.as_bytes().into()), Arc::clone(&call.model), status);
            usage.add(group, [(interval, Usage(call.tally()))]);
        }
        usage.forget_services(&|name| name == b"a");
        usage.write(&mut bytes);
        prop_assert_eq!(ModelUsage::read(&mut ByteReader::new(&bytes[..cut.index(bytes.len())])), None);
        let caveats = Caveats { has_former_counts: cut.index(2) == 0, crosses_services: cut.index(3) == 1 };
        usage.write_extension(caveats, &mut bytes);
        let from = &mut ByteReader::new(&bytes);
        let mut read = ModelUsage::read(from).unwrap();
        prop_assert_eq!((read.read_extension(from), read), (Some(caveats), usage));
    }
}
