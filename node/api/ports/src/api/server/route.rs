//! The declaration of a route, and the matching of its pattern. Handwritten, because tag names may contain slashes,
//! percent signs and any other character, encoded once or twice.

use std::sync::Arc;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Response, Uri};
use settings::Role;

use crate::api::answer::EncodedAnswer;
use crate::api::answer::response::ApiBody;
use crate::api::params::{Params, TempoQuery, percent_decode};
use crate::api::run::Api;
use crate::api::run::previews::Previews;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::client_identity::Client;

/// An endpoint of the query port.
pub(crate) struct Route {
    /// The path, and the label in metrics. A `{name}` matches one segment; `{tagName}` and `{file}` may have slashes.
    pub(crate) pattern: &'static str,
    /// The roles of which a caller needs one. Empty for routes that load balancers and browsers request without a
    /// credential.
    pub(super) roles: &'static [Role],
    get: Option<Get>,
    post: Option<Post>,
    is_for_views: bool,
    pub(super) covers_all_tenants: bool,
    /// `None` if the route has no parameters that it accepts and ignores.
    pub(super) tempo_query: Option<TempoQuery>,
}

type Get = for<'a> fn(&'a Arc<Api>, Routed<'a>) -> Replying<'a>;
type Post = for<'a> fn(&'a Arc<Api>, Routed<'a>, LingeringBody) -> Replying<'a>;
type Replying<'a> = BoxFuture<'a, Result<Reply, ApiError>>;

pub(super) enum Handler {
    Get(Get),
    Post(Post),
}

/// An authorized request, without its body.
#[derive(Clone, Copy)]
pub(super) struct Routed<'a> {
    pub(super) uri: &'a Uri,
    pub(super) headers: &'a HeaderMap,
    /// The whole query string, of which `uri` may have only the start.
    pub(super) query: Option<&'a str>,
    /// The decoded text for each `{name}` of the pattern.
    pub(super) arguments: &'a [String],
    pub(super) client: &'a Client,
    /// `None` unless the client asks for previews.
    pub(super) previews: Option<&'a Previews>,
}

impl Routed<'_> {
    pub(super) fn params(self) -> Result<Params, ApiError> {
        Params::parse(self.query)
    }
}

pub(super) enum Reply {
    /// Still gets the size limit and compression.
    Answer(EncodedAnswer),
    /// Is sent as it is.
    Response(Response<ApiBody>),
}

/// The reply of a handler that does not wait.
pub(super) fn now<'a>(answer: Result<EncodedAnswer, ApiError>) -> Replying<'a> {
    Box::pin(std::future::ready(answer.map(Reply::Answer)))
}

pub(super) fn later<'a>(answer: impl Future<Output = Result<EncodedAnswer, ApiError>> + Send + 'a) -> Replying<'a> {
    Box::pin(answer.map_ok(Reply::Answer))
}

impl Route {
    /// A route for GET and HEAD. It also answers a POST, whose body it does not read.
    pub(super) const fn get(pattern: &'static str, roles: &'static [Role], handler: Get) -> Self {
        Self {
            get: Some(handler),
            ..Self::without_handler(pattern, roles)
        }
    }

    /// A route that takes its query in the body.
    pub(super) const fn post(pattern: &'static str, roles: &'static [Role], handler: Post) -> Self {
        Self::without_handler(pattern, roles).or_post(handler)
    }

    const fn without_handler(pattern: &'static str, roles: &'static [Role]) -> Self {
        Self {
            pattern,
            roles,
            get: None,
            post: None,
            is_for_views: false,
            covers_all_tenants: false,
            tempo_query: None,
        }
    }

    pub(super) const fn or_post(mut self, handler: Post) -> Self {
        self.post = Some(handler);
        self
    }

    /// Admits readers with a view: the handler applies the view, or reads no spans.
    pub(super) const fn for_views(mut self) -> Self {
        self.is_for_views = true;
        self
    }

    /// A request that names no tenant reads all of them, and needs a grant for that.
    pub(super) const fn for_all_tenants(mut self) -> Self {
        self.covers_all_tenants = true;
        self
    }

    /// The response names the parameters that have no effect on this kind of query.
    pub(super) const fn naming_ignored(mut self, kind: TempoQuery) -> Self {
        self.tempo_query = Some(kind);
        self
    }

    /// A view limits the role `read` alone, so a route with that role refuses it without [`Route::for_views`].
    pub(super) fn serves_views(&self) -> bool {
        self.is_for_views || !self.roles.contains(&Role::Read)
    }

    pub(super) fn handler(&self, method: &Method) -> Result<Handler, ApiError> {
        match (method, self.get, self.post) {
            (&Method::POST, _, Some(post)) => Ok(Handler::Post(post)),
            (&Method::GET | &Method::HEAD | &Method::POST, Some(get), _) => Ok(Handler::Get(get)),
            (_, Some(_), _) => Err(ApiError::new(Kind::WrongMethod, "use GET")),
            (_, None, _) => Err(ApiError::new(Kind::WrongMethod, "use POST")),
        }
    }

    /// The decoded text for each `{name}` of the pattern; `None` if the raw path does not match.
    pub(super) fn arguments(&self, mut path: &str) -> Option<Vec<String>> {
        let (mut pattern, mut arguments) = (self.pattern, Vec::new());
        while let Some((literal, rest)) = pattern.split_once('{') {
            let (name, after) = rest.split_once('}')?;
            path = path.strip_prefix(literal)?;
            let end = match name {
                "tagName" | "file" => path.strip_suffix(after)?.len(),
                _ => path.find('/').unwrap_or(path.len()),
            };
            let text = &path[..end];
            arguments.push(match name {
                "tagName" => tag_name(text)?,
                "file" => percent_decode(text)?,
                _ => percent_decode(text).filter(|segment| !segment.is_empty())?,
            });
            (pattern, path) = (after, &path[end..]);
        }
        (pattern == path).then_some(arguments)
    }
}

/// Grafana encodes the name twice, other clients once; a name that decodes again was encoded twice.
fn tag_name(text: &str) -> Option<String> {
    let once = percent_decode(text)?;
    let name = percent_decode(&once).unwrap_or(once);
    (!name.is_empty()).then_some(name)
}
