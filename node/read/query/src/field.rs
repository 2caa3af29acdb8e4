//! Fields: the attributes and intrinsics that a query can name.
//!
//! A [`Field`] is an attribute in a [`Scope`] (or unscoped: then the first scope that has it wins) or an [`Intrinsic`],
//! read from the span itself, with `parent.` from its parent, or with `root.` from its trace's root. Reading fields from chunks is in `engine`.
//!
//! Invariant: parsing normalises an intrinsic to one spelling ([`Field::intrinsic`]), that of Tempo's responses.
//! Series, groups and attributes are labelled with it, also by other nodes, which receive the query as text.

pub(crate) mod source;

use std::sync::Arc;

use model::Scope;

use self::source::{Computed, Source, StepName, StepValue, Template, TreeValue, VerdictValue};
use crate::source::ColumnRef;

/// The lookup order for an unscoped `.x`; the first scope that has it shadows the rest.
pub const PRECEDENCE: [Scope; 5] = [
    Scope::Span,
    Scope::Resource,
    Scope::Event,
    Scope::Link,
    Scope::Instrumentation,
];

/// The scope as written before the dot.
pub fn scope_word(scope: Scope) -> &'static str {
    scope.word()
}

/// Reverse of [`scope_word`].
pub fn scope_from_word(word: &str) -> Option<Scope> {
    PRECEDENCE.into_iter().find(|scope| scope_word(*scope) == word)
}

/// Whether a span can have many instances of the scope, each with its own attributes.
pub(crate) fn scope_repeats(scope: Scope) -> bool {
    matches!(scope, Scope::Event | Scope::Link)
}

/// Static type of a field or expression, as far as it follows from the query text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// Depends on the data (attributes).
    Unknown,
    Nil,
    Int,
    Float,
    String,
    Bool,
    /// Nanoseconds.
    Duration,
    /// ok, error or unset.
    Status,
    Kind,
}

impl Type {
    /// Whether values of this type take part in arithmetic and order with the other numeric types.
    pub fn is_numeric(self) -> bool {
        matches!(self, Type::Int | Type::Float | Type::Duration)
    }
}

#[derive(PartialEq)]
enum Presence {
    Required,
    Optional,
}

macro_rules! intrinsics {
    ($($(#[$doc:meta])* $name:ident $bare:expr, $scoped:expr, $ty:ident, $presence:ident, $source:expr;)*) => {
        /// A built-in field of every span or trace.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Intrinsic { $($(#[$doc])* $name,)* }

        impl Intrinsic {
            /// All intrinsics, in the order they are listed to clients.
            pub const ALL: &'static [Intrinsic] = &[$(Intrinsic::$name,)*];

            /// The spelling without a scope, where there is one.
            pub fn bare(self) -> Option<&'static str> {
                match self { $(Intrinsic::$name => $bare,)* }
            }

            /// The spelling with a scope, where there is one.
            pub fn scoped(self) -> Option<&'static str> {
                match self { $(Intrinsic::$name => $scoped,)* }
            }

            pub fn ty(self) -> Type {
                match self { $(Intrinsic::$name => Type::$ty,)* }
            }

            /// Whether the intrinsic can be absent, so that comparing it with nil is meaningful.
            pub(crate) fn may_be_nil(self) -> bool {
                Presence::Optional == match self { $(Intrinsic::$name => Presence::$presence,)* }
            }

            pub(crate) fn source(self) -> Source {
                match self { $(Intrinsic::$name => $source,)* }
            }
        }
    };
}

// The variant, its spellings without and with a scope, its type, its presence and its source. The order affects only listings.
intrinsics! {
    /// End minus start; 0 when the end is before the start.
    Duration Some("duration"), Some("span:duration"), Duration, Required, Source::Column(ColumnRef::Duration);
    /// The operation's name.
    Name Some("name"), Some("span:name"), String, Required, Source::Column(ColumnRef::Name);
    /// Status code.
    Status Some("status"), Some("span:status"), Status, Required, Source::Column(ColumnRef::Status);
    StatusMessage Some("statusMessage"), Some("span:statusMessage"), String, Required, Source::Column(ColumnRef::StatusMessage);
    Kind Some("kind"), Some("span:kind"), Kind, Required, Source::Column(ColumnRef::Kind);
    /// Number of direct children in the trace.
    ChildCount None, Some("span:childCount"), Int, Required, Source::Computed(Computed::InTree(TreeValue::ChildCount));
    /// Span id, 16 hex digits.
    SpanId None, Some("span:id"), String, Required, Source::Column(ColumnRef::SpanId);
    /// Parent's span id, 16 hex digits; missing on roots.
    ParentId None, Some("span:parentID"), String, Optional, Source::Computed(Computed::ParentId);
    /// Span id of the parent if that span is in the trace, otherwise nil.
    Parent Some("parent"), None, String, Optional, Source::Computed(Computed::InTree(TreeValue::Parent));
    /// The left bound in the nested set model, assigned when a depth-first traversal enters the span.
    NestedSetLeft Some("nestedSetLeft"), None, Int, Required, Source::Computed(Computed::InTree(TreeValue::NestedSetLeft));
    /// The right bound in the nested set model, assigned when the traversal leaves the span.
    NestedSetRight Some("nestedSetRight"), None, Int, Required, Source::Computed(Computed::InTree(TreeValue::NestedSetRight));
    /// `nestedSetLeft` of the parent; -1 for roots, 0 when the parent is not in the trace.
    NestedSetParent Some("nestedSetParent"), None, Int, Required, Source::Computed(Computed::InTree(TreeValue::NestedSetParent));
    /// Name of the trace's root span.
    RootName Some("rootName"), Some("trace:rootName"), String, Required, Source::Computed(Computed::RootName);
    /// `service.name` of the trace's root span.
    RootService Some("rootServiceName"), Some("trace:rootService"), String, Required, Source::Computed(Computed::RootService);
    /// Last end minus first start.
    TraceDuration Some("traceDuration"), Some("trace:duration"), Duration, Required, Source::Computed(Computed::TraceDuration);
    /// Trace id, 32 hex digits.
    TraceId None, Some("trace:id"), String, Required, Source::Computed(Computed::TraceId);
    /// Name of any event.
    EventName None, Some("event:name"), String, Optional, Source::Column(ColumnRef::EventName);
    /// Time of any event minus start of the span.
    EventTimeSinceStart None, Some("event:timeSinceStart"), Duration, Optional, Source::Column(ColumnRef::EventTimeSinceStart);
    /// Trace id of any link.
    LinkTraceId None, Some("link:traceID"), String, Optional, Source::Column(ColumnRef::LinkTraceId);
    /// Span id of any link.
    LinkSpanId None, Some("link:spanID"), String, Optional, Source::Column(ColumnRef::LinkSpanId);
    InstrumentationName None, Some("instrumentation:name"), String, Required, Source::Column(ColumnRef::InstrumentationName);
    InstrumentationVersion None, Some("instrumentation:version"), String, Required, Source::Column(ColumnRef::InstrumentationVersion);
    /// Whether the span has not ended.
    Running None, Some("span:running"), Bool, Required, Source::Column(ColumnRef::Unfinished);
    /// Time from the end of any linked span to the start of this one; 0 if they overlap.
    LinkWait None, Some("link:wait"), Duration, Optional, Source::Column(ColumnRef::LinkWait);
    /// The model of a call to a language model. This and the next five are nil in all other spans.
    LlmModel None, Some("llm:model"), String, Optional, Source::Step(StepValue::Name(StepName::Model));
    LlmProvider None, Some("llm:provider"), String, Optional, Source::Step(StepValue::Name(StepName::Provider));
    LlmInputTokens None, Some("llm:inputTokens"), Int, Optional, Source::Step(StepValue::Tokens(0));
    LlmOutputTokens None, Some("llm:outputTokens"), Int, Optional, Source::Step(StepValue::Tokens(1));
    /// The input tokens that the provider read from its cache.
    LlmCachedTokens None, Some("llm:cachedTokens"), Int, Optional, Source::Step(StepValue::Tokens(2));
    /// The tokens at the query's [`crate::prices`]; nil if the model has none.
    LlmCost None, Some("llm:cost"), Float, Optional, Source::Cost;
    /// The tool that the span executes.
    LlmTool None, Some("llm:tool"), String, Optional, Source::Step(StepValue::Name(StepName::Tool));
    /// The conversation of the span, or of its nearest ancestor that names one.
    LlmConversation None, Some("llm:conversation"), Unknown, Optional, Source::Inherited;
    /// The user, inherited likewise.
    LlmUser None, Some("llm:user"), Unknown, Optional, Source::Inherited;
    /// The input tokens of a model call that the provider wrote to its cache.
    LlmCacheWriteTokens None, Some("llm:cacheWriteTokens"), Int, Optional, Source::Step(StepValue::Tokens(model::llm::CACHE_WRITE));
    /// `request`, `call`, `health_check` or `detail`. This and the next eight are verdicts of the classifier.
    Role None, Some("span:role"), String, Required, Source::Verdict(VerdictValue::Role);
    Failed None, Some("span:failed"), Bool, Required, Source::Verdict(VerdictValue::Failed);
    /// The reason why the span counts as failed; nil if it does not.
    Failure None, Some("span:failure"), String, Optional, Source::Verdict(VerdictValue::Failure);
    /// The name under which a request is counted.
    Operation None, Some("span:operation"), String, Required, Source::Verdict(VerdictValue::Operation);
    /// The same with `{id}` for its ids.
    OperationPattern None, Some("span:operationPattern"), String, Required, Source::Verdict(VerdictValue::OperationPattern);
    /// `root` or `orphan` for a request that no other is known to have caused.
    Entry None, Some("span:entry"), String, Optional, Source::Verdict(VerdictValue::Entry);
    /// The other end of the call that is counted at the span.
    Peer None, Some("span:peer"), String, Optional, Source::Verdict(VerdictValue::Peer);
    PeerType None, Some("span:peerType"), String, Optional, Source::Verdict(VerdictValue::PeerType);
    /// `trace` if a failure began at the span; `service` if it came from a callee and its service saw it here first.
    ErrorOrigin None, Some("span:errorOrigin"), String, Optional, Source::ErrorOrigin;
    /// The type and message of an error, without its values.
    Error None, Some("span:error"), String, Optional, Source::Template(Template::Error);
    /// A database statement without its literals.
    Statement None, Some("span:statement"), String, Optional, Source::Template(Template::Statement);
    /// A hash of that, 16 hex digits.
    StatementId None, Some("span:statementID"), String, Optional, Source::Template(Template::StatementId);
    /// Time from the end of the parent to the start of this span; 0 if they overlap, and nil if the parent is not in the trace.
    Wait None, Some("span:wait"), Duration, Optional, Source::Computed(Computed::InTree(TreeValue::Wait));
}

impl Intrinsic {
    /// The intrinsic spelled `word` without a scope.
    pub fn from_bare(word: &str) -> Option<Intrinsic> {
        Intrinsic::ALL.iter().copied().find(|i| i.bare() == Some(word))
    }

    /// The intrinsic spelled `word` with a scope (`span:name`).
    pub fn from_scoped(word: &str) -> Option<Intrinsic> {
        Intrinsic::ALL.iter().copied().find(|i| i.scoped() == Some(word))
    }

    /// The span attributes that an `llm:` intrinsic takes its value from, by precedence; none for the others.
    pub fn attribute_keys(self) -> &'static [&'static str] {
        use conventions::llm;
        match self {
            Intrinsic::LlmModel => llm::Field::Model.keys(),
            Intrinsic::LlmProvider => llm::Field::Provider.keys(),
            Intrinsic::LlmInputTokens => llm::Field::InputTokens.keys(),
            Intrinsic::LlmOutputTokens => llm::Field::OutputTokens.keys(),
            Intrinsic::LlmCachedTokens => llm::Field::CachedTokens.keys(),
            Intrinsic::LlmCacheWriteTokens => llm::Field::CacheWriteTokens.keys(),
            Intrinsic::LlmTool => llm::Field::Tool.keys(),
            Intrinsic::LlmConversation => llm::Field::Conversation.keys(),
            Intrinsic::LlmUser => llm::Field::User.keys(),
            _ => &[],
        }
    }

    /// Whether the intrinsic's scope is `llm:`.
    pub fn is_llm(self) -> bool {
        self.reads_step() || self.is_inherited()
    }

    /// Whether the value is a part of the span's [`classifier::SpanClassification`].
    pub(crate) fn is_classified(self) -> bool {
        matches!(self.source(), Source::Verdict(_) | Source::ErrorOrigin)
    }

    /// Whether the value is a [`fingerprint`].
    pub(crate) fn is_templated(self) -> bool {
        matches!(self.source(), Source::Template(_))
    }

    /// Whether a span without a value takes that of its parent.
    pub(crate) fn is_inherited(self) -> bool {
        self.source() == Source::Inherited
    }

    /// Whether the value is that of the span's [`model::llm::Step`].
    pub(crate) fn reads_step(self) -> bool {
        matches!(self.source(), Source::Step(_) | Source::Cost)
    }

    /// Whether a span's value depends on other spans of its trace.
    pub(crate) fn needs_whole_trace(self) -> bool {
        self.source().needs_whole_trace()
    }

    /// Whether search results have a dedicated field for the intrinsic, so that it is not repeated as an attribute.
    pub(crate) fn has_own_result_field(self) -> bool {
        use Intrinsic::*;
        matches!(
            self,
            Name | Duration | TraceDuration | RootName | RootService | TraceId | SpanId
        )
    }
}

/// The part of the span (or of its parent) that a [`Field`] reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Name {
    /// An intrinsic, and whether its scope is printed.
    Intrinsic(Intrinsic, Spelling),
    /// An attribute; without a scope, the first of [`PRECEDENCE`] that has the key wins.
    Attribute(Option<Scope>, Arc<str>),
    /// `span.*`: every attribute of a scope. Without one, those of all scopes, and names and status messages.
    Any(Option<Scope>),
    /// `root.x`: an attribute of the trace's root span, whose scope is as in [`Name::Attribute`].
    Root(Option<Scope>, Arc<str>),
    /// `request.span.x`: an attribute of the span, or else of another span of its request in the same service.
    Request(Arc<str>),
}

/// How an intrinsic is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Spelling {
    /// `name`.
    Bare,
    /// `span:name`.
    Scoped,
}

/// An attribute or intrinsic that a query names.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Field {
    /// Read from the span's parent (`parent.`) rather than from the span.
    pub of_parent: bool,
    pub name: Name,
}

/// Distinct fields in their order of mention. A query may name thousands.
pub(crate) type FieldSet = indexmap::IndexSet<Field>;

impl Field {
    /// An intrinsic of the span, spelled as in results: without its scope if it has an unscoped spelling.
    pub fn intrinsic(which: Intrinsic) -> Field {
        let spelling = if which.bare().is_some() {
            Spelling::Bare
        } else {
            Spelling::Scoped
        };
        Field {
            of_parent: false,
            name: Name::Intrinsic(which, spelling),
        }
    }

    /// An attribute of the span.
    pub fn attribute(scope: Option<Scope>, key: &str) -> Field {
        Field {
            of_parent: false,
            name: Name::Attribute(scope, key.into()),
        }
    }

    /// The same field without `parent.`.
    pub(crate) fn own(&self) -> Field {
        Field {
            of_parent: false,
            name: self.name.clone(),
        }
    }

    /// The static type; unknown for attributes.
    pub fn ty(&self) -> Type {
        match &self.name {
            Name::Intrinsic(which, _) => which.ty(),
            Name::Attribute(..) | Name::Any(_) | Name::Root(..) | Name::Request(_) => Type::Unknown,
        }
    }

    /// Whether a span's value depends on other spans of its trace.
    pub fn needs_whole_trace(&self) -> bool {
        self.is_of_other_span() || matches!(self.name, Name::Intrinsic(which, _) if which.needs_whole_trace())
    }

    /// Whether the field begins with `parent.`, `root.` or `request.`.
    pub fn is_of_other_span(&self) -> bool {
        self.of_parent || matches!(self.name, Name::Root(..) | Name::Request(_))
    }

    /// See [`Intrinsic::reads_step`].
    pub(crate) fn reads_step(&self) -> bool {
        matches!(self.name, Name::Intrinsic(which, _) if which.reads_step())
    }

    /// The field's key in results: an attribute name without its scope, or an intrinsic spelled as by
    /// [`Field::intrinsic`].
    pub fn key(&self) -> &str {
        match &self.name {
            Name::Intrinsic(which, _) => which.bare().or(which.scoped()).unwrap_or_default(),
            Name::Attribute(_, key) | Name::Root(_, key) | Name::Request(key) => key,
            Name::Any(_) => "*",
        }
    }

    /// Whether a part of a span can add a value for the field ([`model::parts`]).
    pub(crate) fn is_added_by_parts(&self) -> bool {
        match &self.name {
            Name::Attribute(scope, _) | Name::Any(scope) | Name::Root(scope, _) => {
                !matches!(scope, Some(Scope::Resource | Scope::Instrumentation))
            }
            Name::Request(_) => true,
            Name::Intrinsic(which, _) => which.source().is_added_by_parts(),
        }
    }
}
