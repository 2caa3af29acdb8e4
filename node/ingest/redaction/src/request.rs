//! Edits an OTLP request: applies the rules, and sets the resource attributes that a grant fixes.
//!
//! Most attributes of a request repeat. Those that no rule has changed are remembered, so each costs one hash and one comparison.
//! The default rules alone need not even that for most ([`screen`]).

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hasher as _};

use hashbrown::DefaultHashBuilder;
use model::Value;
use model::otlp::edit::{self, Edit, Editor, Message, Place, edit_fields, string_value};
use model::otlp::read_key_value;
use model::ownership::{self, FIXED_KEYS_FIELD, VIEW_KEYS_FIELD};
use model::proto::{Fields, Malformed, write_bytes};
use model::value::field;

use crate::Redactor;
use crate::hash::hash;
use crate::named::attributes::{self, SecretKey};
use crate::named::{self, RuleSet, Secret, screen};
use crate::rule::{Action, redact_found};

/// Maximum bytes of the joined keys of all values inside maps, for each byte of a request. Rules are matched against
/// these, so a long key above many members would cost their product.
const JOINED_KEYS_RATIO_MAX: usize = 32;
/// Maximum members of the lists and maps that are hashed in one request, as many as ingest accepts. A member of two
/// bytes takes fifty times that while it is hashed.
const HASHED_MEMBERS_MAX: usize = 2_000_000;
/// Maximum bytes that a grant adds to the resources of one request, each of which may be sent as two bytes.
const ADDED_BYTES_MAX: usize = 64 << 20;

/// Why a request cannot be edited. It must not be stored then, because it may hold anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error("the request is not valid OTLP: {0}")]
    Malformed(#[from] Malformed),
    #[error(
        "the keys of nested values, each joined with those above it, have more than {JOINED_KEYS_RATIO_MAX} times the \
         bytes of the request: use shorter keys"
    )]
    JoinedKeys,
    #[error("the request has more than {HASHED_MEMBERS_MAX} values to hash: send smaller batches")]
    HashedMembers,
    #[error("the grant adds more than {ADDED_BYTES_MAX} bytes to the request's resources: send smaller batches")]
    AddedBytes,
}

/// One application of a rule.
#[derive(Debug, Clone, Copy)]
pub struct Hit<'p> {
    /// The rule's position.
    pub rule: usize,
    pub place: &'p Place,
    /// The text with its matches redacted; `None` for a rule that takes a whole attribute.
    pub result: Option<&'p [u8]>,
}

/// A direct-mapped cache whose keys are slices of the request.
struct Memo<'a, T> {
    slots: Vec<Option<(&'a [u8], T)>>,
    hasher: DefaultHashBuilder,
}

impl<'a, T: Clone> Memo<'a, T> {
    /// Small requests get a small table, because clearing it is a part of their cost.
    fn new(request: &[u8], slots_max: usize) -> Self {
        Self {
            slots: vec![None; (request.len() / 64).clamp(1, slots_max).next_power_of_two()],
            hasher: DefaultHashBuilder::default(),
        }
    }

    fn slot(&mut self, key: &[u8]) -> &mut Option<(&'a [u8], T)> {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        let at = hasher.finish() as usize & (self.slots.len() - 1);
        &mut self.slots[at]
    }

    fn get(&mut self, key: &[u8]) -> Option<&T> {
        self.slot(key)
            .as_ref()
            .filter(|(known, _)| *known == key)
            .map(|(_, value)| value)
    }

    fn insert(&mut self, key: &'a [u8], value: T) {
        *self.slot(key) = Some((key, value));
    }
}

struct RequestEditor<'a, 'r> {
    redactor: &'r Redactor,
    on_hit: &'r mut dyn FnMut(Hit<'_>),
    kept_pairs: Memo<'a, ()>,
    /// Keys and names. Values that repeat are in `kept_pairs`.
    kept_texts: Memo<'a, ()>,
    /// The rule for each key outside a map.
    rules_by_key: Memo<'a, Option<usize>>,
    /// The keys outside a map that denote no secret.
    ordinary_keys: Memo<'a, ()>,
    /// Whether the fate of the current attribute depends on its scope, which the memos do not know.
    depends_on_scope: bool,
    /// The secrets in the items of the current array that have not been visited yet, the last one first.
    arguments: Vec<(&'a [u8], Secret)>,
    /// The length of the current attribute's path, if it is a header whose secret stays because `header-credentials` is off.
    kept_header_bytes: Option<usize>,
    joined_key_bytes_left: usize,
    hashed_members_left: usize,
    /// The first limit that was exceeded. The walk takes an error inside a value for a flaw of that value alone.
    exceeded: Option<EditError>,
}

impl Redactor {
    /// The redacted request; `None` if no rule has changed it.
    pub fn request(&self, request: &[u8], mut on_hit: impl FnMut(Hit<'_>)) -> Result<Option<Vec<u8>>, EditError> {
        self.edit(request, &mut on_hit)
    }

    /// Not generic, so that it is compiled in this crate, which every profile optimises.
    fn edit(&self, request: &[u8], on_hit: &mut dyn FnMut(Hit<'_>)) -> Result<Option<Vec<u8>>, EditError> {
        let mut editor = RequestEditor {
            redactor: self,
            on_hit,
            kept_pairs: Memo::new(request, 4_096),
            kept_texts: Memo::new(request, 1_024),
            rules_by_key: Memo::new(request, 1_024),
            ordinary_keys: Memo::new(request, 256),
            depends_on_scope: false,
            arguments: Vec::new(),
            kept_header_bytes: None,
            joined_key_bytes_left: request.len().saturating_mul(JOINED_KEYS_RATIO_MAX),
            hashed_members_left: HASHED_MEMBERS_MAX,
            exceeded: None,
        };
        let edited = edit::edit(Message::Request, request, &mut editor)?;
        editor.exceeded.map_or(Ok(edited), Err)
    }

    fn may_match(&self, text: &[u8]) -> bool {
        text.len() >= self.text_bytes_min && self.patterns.is_match(text)
    }

    /// A value with the hash of each of its scalars, so that a search finds a member of a list.
    fn hashed(&self, value: Value) -> Value {
        let text = match value {
            Value::Empty => return value,
            Value::Array(items) => return Value::Array(items.into_iter().map(|item| self.hashed(item)).collect()),
            Value::KvList(pairs) => {
                return Value::KvList(
                    pairs
                        .into_iter()
                        .map(|(key, item)| (self.text(&key), self.hashed(item)))
                        .collect(),
                );
            }
            Value::String(text) => text.into_bytes(),
            Value::Bytes(bytes) => bytes,
            Value::Bool(flag) => flag.to_string().into_bytes(),
            Value::Int(number) => number.to_string().into_bytes(),
            Value::Double(number) => number.to_string().into_bytes(),
        };
        Value::String(String::from_utf8_lossy(&hash(self.keys.current(), &text)).into_owned())
    }
}

impl<'a> RequestEditor<'a, '_> {
    /// The position of the built-in rule that takes the whole attribute because of its name.
    fn rule_by_name(&mut self, place: &Place, key: &'a [u8], value: &[u8]) -> Option<usize> {
        self.kept_header_bytes = None;
        if place.top_key().is_some() && self.ordinary_keys.get(key).is_some() {
            return None;
        }
        let secret = SecretKey::of(place.path(), key);
        if place.top_key().is_some() && secret.is_none() {
            self.ordinary_keys.insert(key, ());
        }
        let secret = secret.filter(|secret| secret.has_secret(value));
        let covering = secret.map(SecretKey::rules).unwrap_or_default();
        let rule = self
            .redactor
            .rules
            .iter()
            .position(|rule| rule.named.overlaps(covering));
        self.kept_header_bytes = (covering == RuleSet::HEADER && rule.is_none()).then_some(place.path().len());
        rule
    }

    /// The credentials in a text of the request, including those that only its place reveals.
    fn credentials(&mut self, place: &Place, text: &'a [u8]) -> Vec<Secret> {
        let argument = self.arguments.pop_if(|(item, _)| std::ptr::eq(*item, text));
        let is_kept = self.kept_header_bytes == Some(place.path().len());
        if is_kept || !self.redactor.named.overlaps(RuleSet::IN_TEXTS) {
            return Vec::new();
        }
        named::credentials_at(place.path(), text, argument.map(|(_, secret)| secret))
    }

    fn redact(&mut self, place: &Place, text: &[u8], credentials: Vec<Secret>) -> Option<Vec<u8>> {
        let (redactor, mut rules) = (self.redactor, Vec::new());
        if credentials.is_empty() && !redactor.may_match(text) {
            return None;
        }
        let on_hit = |rule| rules.push(rule);
        let redacted = redact_found(&redactor.rules, redactor.keys.current(), text, credentials, on_hit)?;
        let result = Some(redacted.as_slice());
        rules
            .into_iter()
            .for_each(|rule| (self.on_hit)(Hit { rule, place, result }));
        Some(redacted)
    }
}

impl<'a> Editor<'a> for RequestEditor<'a, '_> {
    /// Still malformed, so that ingest empties the attribute, counts it and tells the sender.
    const UNREADABLE: &'static [u8] = &[0];

    fn attribute(&mut self, place: &Place, key: &'a [u8], value: &'a [u8]) -> Result<Edit, Malformed> {
        if place.top_key().is_none() {
            match self.joined_key_bytes_left.checked_sub(place.path().len()) {
                Some(left) => self.joined_key_bytes_left = left,
                None => self.exceeded = self.exceeded.or(Some(EditError::JoinedKeys)),
            }
        }
        if self.exceeded.is_some() {
            return Ok(Edit::Remove);
        }
        let rules = &self.redactor.rules;
        let memo_key = place.top_key().filter(|_| place.is_decided_by_key());
        self.depends_on_scope &= place.top_key().is_none();
        let known = memo_key.and_then(|key| self.rules_by_key.get(key).copied());
        let rule = known.unwrap_or_else(|| {
            let rule = rules
                .iter()
                .position(|rule| rule.keys.iter().any(|pattern| place.matches(pattern)));
            let mut patterns = rules.iter().flat_map(|rule| &rule.keys);
            self.depends_on_scope |= patterns.any(|pattern| pattern.has_scope() && place.matches_in_any_scope(pattern));
            if memo_key.is_some() && !self.depends_on_scope {
                self.rules_by_key.insert(key, rule);
            }
            rule
        });
        let by_name = self.rule_by_name(place, key, value);
        let Some(rule) = rule.into_iter().chain(by_name).min() else {
            let mut arguments = attributes::in_arguments(place.path(), value);
            arguments.reverse();
            self.arguments.append(&mut arguments);
            return Ok(Edit::Keep);
        };
        let edit = match &rules[rule].action {
            Action::Drop => Edit::Remove,
            Action::Replace(with) => Edit::Replace(string_value(with.as_bytes())),
            Action::Hash => {
                let Some(left) = self
                    .hashed_members_left
                    .checked_sub(member_count(value, Value::DEPTH_MAX))
                else {
                    self.exceeded = Some(EditError::HashedMembers);
                    return Ok(Edit::Remove);
                };
                self.hashed_members_left = left;
                let mut hashed = Vec::new();
                // A value that is too deep to be read becomes empty.
                let plain = Value::from_any_value(value).unwrap_or(Value::Empty);
                self.redactor.hashed(plain).write_any_value(&mut hashed);
                Edit::Replace(hashed)
            }
        };
        if !matches!(&edit, Edit::Replace(new) if new == value) {
            (self.on_hit)(Hit {
                rule,
                place,
                result: None,
            });
        }
        Ok(edit)
    }

    fn text(&mut self, place: &Place, text: &'a [u8]) -> Option<Vec<u8>> {
        let credentials = self.credentials(place, text);
        if !credentials.is_empty() {
            return self.redact(place, text, credentials);
        }
        let repeats = place.path().is_empty() || place.path().len() == text.len();
        if text.len() < self.redactor.text_bytes_min || repeats && self.kept_texts.get(text).is_some() {
            return None;
        }
        let redacted = self.redact(place, text, Vec::new());
        if repeats && redacted.is_none() {
            self.kept_texts.insert(text, ());
        }
        redacted
    }

    fn integer(&mut self, place: &Place, integer: i64) -> Option<Vec<u8>> {
        let digits = integer.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1 + usize::from(integer < 0);
        (digits >= self.redactor.text_bytes_min)
            .then(|| self.redact(place, integer.to_string().as_bytes(), Vec::new()))?
    }

    fn was_kept(&mut self, pair: &'a [u8]) -> bool {
        (self.redactor.screens_attributes && screen::is_harmless(pair)) || self.kept_pairs.get(pair).is_some()
    }

    fn note_kept(&mut self, pair: &'a [u8]) {
        if !self.depends_on_scope {
            self.kept_pairs.insert(pair, ());
        }
    }
}

/// The members of the lists and maps in an `AnyValue` message, down to `depth` levels. Malformed parts have none.
fn member_count(value: &[u8], depth: usize) -> usize {
    let Some(depth) = depth.checked_sub(1) else { return 0 };
    let items = contents(value, field::ARRAY).flat_map(|list| contents(list, 1));
    let pairs = contents(value, field::KV_LIST).flat_map(|map| contents(map, 1));
    let in_pair = |pair| contents(pair, 2).map(|value| member_count(value, depth)).sum::<usize>();
    let below = items.map(|item| member_count(item, depth)).chain(pairs.map(in_pair));
    below.map(|count| 1 + count).sum()
}

/// The contents of each length-delimited field with this number.
pub(crate) fn contents(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let mut fields = Fields::new(message);
    let entries = std::iter::from_fn(move || fields.next_field().ok()?);
    entries
        .filter(move |entry| entry.number == number)
        .filter_map(|entry| entry.bytes().ok())
}

/// The request with these attributes in every resource, instead of any that the sender has under their keys. They come first,
/// so that no limit on the number of attributes removes them. Their keys and `view_keys` become the resource's owner keys.
pub fn with_resource(
    request: &[u8],
    fixed: &BTreeMap<String, String>,
    view_keys: &[String],
) -> Result<Vec<u8>, EditError> {
    let mut first = Vec::new();
    for (key, value) in fixed {
        write_bytes(
            &mut first,
            1,
            &model::value::key_value(key.as_bytes(), &Value::String(value.clone())),
        );
    }
    let mut added = first.clone();
    ownership::list_keys(&mut added, fixed.keys(), view_keys);
    if contents(request, 1).count().saturating_mul(added.len()) > ADDED_BYTES_MAX {
        return Err(EditError::AddedBytes);
    }
    let is_fixed = |pair| Ok(str::from_utf8(read_key_value(pair)?.key).is_ok_and(|key| fixed.contains_key(key)));
    let edited = edit_fields(request, |spans| {
        if spans.number != 1 {
            return Ok(Edit::Keep);
        }
        // A resource may come in several pieces, which protobuf merges.
        let mut resource = first.clone();
        let others = edit_fields(spans.bytes()?, |piece| {
            if piece.number != 1 {
                return Ok(Edit::Keep);
            }
            let own = edit_fields(piece.bytes()?, |pair| {
                let is_owner_key = matches!(pair.number, FIXED_KEYS_FIELD | VIEW_KEYS_FIELD);
                Ok(if is_owner_key || (pair.number == 1 && is_fixed(pair.bytes()?)?) {
                    Edit::Remove
                } else {
                    Edit::Keep
                })
            })?;
            resource.extend_from_slice(own.as_deref().unwrap_or(piece.bytes()?));
            Ok(Edit::Remove)
        })?;
        ownership::list_keys(&mut resource, fixed.keys(), view_keys);
        let mut out = Vec::with_capacity(spans.raw.len() + resource.len());
        write_bytes(&mut out, 1, &resource);
        out.extend_from_slice(others.as_deref().unwrap_or(spans.bytes()?));
        Ok(Edit::Replace(out))
    })?;
    Ok(edited.unwrap_or_else(|| request.to_vec()))
}
