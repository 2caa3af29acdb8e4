//! JSON objects whose last member is a checksum of the bytes before it. An object without that member is read unchecked.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use twox_hash::XxHash3_64;

const MEMBER: &str = r#","checksum":""#;

fn seal_of(content: &[u8]) -> String {
    format!("{MEMBER}{:016x}\"}}", XxHash3_64::oneshot(content))
}

/// `value` is a struct with at least one field.
pub fn encode(value: &impl Serialize) -> Bytes {
    let mut json = serde_json::to_vec(value).expect("a record has only text keys");
    json.pop();
    json.extend_from_slice(seal_of(&json).as_bytes());
    json.into()
}

/// `None` if the bytes are damaged.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    // An unsealed object may have a member of that name in another place.
    let seal_at = json.len().checked_sub(seal_of(b"").len());
    let seal_at = seal_at.filter(|at| json[*at..].starts_with(MEMBER.as_bytes()));
    let is_intact = seal_at.is_none_or(|at| json[at..] == *seal_of(&json[..at]).as_bytes());
    serde_json::from_slice(json).ok().filter(|_| is_intact)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn no_flipped_bit_changes_the_value() {
        let value = BTreeMap::from([("number".to_owned(), 12_u64)]);
        #[derive(serde::Deserialize)]
        struct Read {
            number: u64,
        }
        let json = encode(&value);
        assert_eq!(decode::<Read>(&json).unwrap().number, 12);
        assert_eq!(decode::<Read>(br#"{"number":12}"#).unwrap().number, 12);
        for bit in 0..json.len() * 8 {
            let mut flipped = json.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<Read>(&flipped).is_none_or(|read| read.number == 12), "{bit}");
        }
    }
}
