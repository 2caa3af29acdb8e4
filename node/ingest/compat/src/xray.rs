//! AWS X-Ray: the daemon's datagrams, and the calls that SDKs make through its TCP port.
//!
//! [`segment`] maps segment documents to spans. X-Ray's query API is not implemented: its console cannot be pointed elsewhere.

mod outline;
mod segment;

use serde::Deserialize;
use serde::de::{SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use wire::json::repaired;

pub use self::segment::{from_document, parse_trace_id};
use crate::{ConvertedRequest, Error, Result};

/// X-Ray itself accepts up to 64 KB.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The daemon sends 50 documents per request.
const DOCUMENTS_MAX: usize = 10_000;
/// SDKs apply the rule of this name to every request.
const RULE: &str = "Default";
/// SDKs request their quota at this interval. A quota stays valid for several intervals.
const TARGET_INTERVAL_SECONDS: u64 = 10;
const QUOTA_SECONDS: u64 = 300;

/// A datagram: a header line, then one segment document.
pub fn from_datagram(datagram: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    #[derive(Deserialize)]
    struct Header {
        format: String,
        version: u32,
    }
    let is_header = |line: &str| {
        serde_json::from_str(line)
            .is_ok_and(|header: Header| header.format.eq_ignore_ascii_case("json") && header.version == 1)
    };
    match repaired(datagram).split_once('\n') {
        Some((header, document)) if is_header(header) => segment::convert(document, bytes_max),
        _ => Err(Error::malformed(
            r#"the first line is not {"format":"json","version":1}"#,
        )),
    }
}

/// The body of `POST /TraceSegments`. An invalid document is left out and listed for `UnprocessedTraceSegments`.
pub fn from_request(body: &[u8], bytes_max: usize) -> Result<(ConvertedRequest, Vec<Value>)> {
    #[derive(Deserialize)]
    struct Request<'a> {
        #[serde(rename = "TraceSegmentDocuments", borrow)]
        documents: &'a RawValue,
    }
    #[derive(Deserialize)]
    struct Named {
        id: String,
    }
    wire::json::check_encoding(body).map_err(|reason| Error::malformed(reason.to_string()))?;
    let body = repaired(body);
    let list = serde_json::from_str::<Request<'_>>(&body)?.documents;
    let documents = serde::Deserializer::deserialize_seq(list, Documents)?;
    let (mut all, mut unprocessed) = (ConvertedRequest::default(), Vec::new());
    for document in documents {
        let document = repaired(document.as_bytes());
        match segment::convert(&document, bytes_max.saturating_sub(all.request.len())) {
            Ok(converted) => {
                all.request.extend(converted.request);
                all.skipped.extend(converted.skipped);
            }
            Err(Error::TooLarge { .. }) => return Err(Error::TooLarge { limit: bytes_max }),
            Err(error) => {
                let id = serde_json::from_str::<Named>(&document)
                    .ok()
                    .map(|named| named.id)
                    .filter(|id| id.len() <= 16);
                unprocessed.push(json!({"Id": id, "ErrorCode": "InvalidSegment", "Message": error.to_string()}));
                all.skipped.push(("invalid_segment", 1));
            }
        }
    }
    Ok((all, unprocessed))
}

struct Documents;

impl<'de> Visitor<'de> for Documents {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a list of at most {DOCUMENTS_MAX} documents")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<String>, A::Error> {
        let mut documents = Vec::new();
        while let Some(document) = list.next_element::<&RawValue>()? {
            if documents.len() == DOCUMENTS_MAX {
                return Err(serde::de::Error::invalid_length(DOCUMENTS_MAX + 1, &self));
            }
            // An element that is no string is judged as a document, and so fails alone.
            documents.push(serde_json::from_str(document.get()).unwrap_or_else(|_| document.get().to_owned()));
        }
        Ok(documents)
    }
}

/// The only sampling rule of a node.
#[derive(Debug, Clone, Copy)]
pub struct Sampling {
    pub rate: f64,
    /// Requests per second of each SDK. X-Ray divides its reservoir among all of them.
    pub reservoir: u32,
}

impl Sampling {
    /// The response to `POST /GetSamplingRules`.
    pub fn rules(self) -> Value {
        let rule = json!({
            "RuleName": RULE, "RuleARN": format!("arn:aws:xray:::sampling-rule/{RULE}"), "Priority": 10_000, "Version": 1,
            "FixedRate": self.rate, "ReservoirSize": self.reservoir, "Attributes": {},
            "ResourceARN": "*", "ServiceName": "*", "ServiceType": "*", "Host": "*", "HTTPMethod": "*", "URLPath": "*",
        });
        json!({"SamplingRuleRecords": [{"SamplingRule": rule, "CreatedAt": 0, "ModifiedAt": 0}]})
    }

    /// The response to `POST /SamplingTargets`. It carries the rate, so SDKs follow a change without fetching the rule
    /// again.
    pub fn targets(self, now_unix_seconds: u64) -> Value {
        let target = json!({
            "RuleName": RULE, "FixedRate": self.rate, "ReservoirQuota": self.reservoir,
            "ReservoirQuotaTTL": now_unix_seconds + QUOTA_SECONDS, "Interval": TARGET_INTERVAL_SECONDS,
        });
        json!({"SamplingTargetDocuments": [target], "LastRuleModification": 1, "UnprocessedStatistics": []})
    }
}
