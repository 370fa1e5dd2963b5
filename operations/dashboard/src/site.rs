//! The state that all requests share, and the choice of a request's store.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use outbox_operations::locks::unless_blocked;

use crate::Options;
use crate::access::Access;
use crate::app::App;
use crate::error::{Problem, ProblemKind};
use crate::stores::Many;

pub(crate) struct Site {
    pub options: Arc<Options>,
    pub access: Access,
    pub content: Content,
}

pub(crate) enum Content {
    One(Arc<App>),
    Many(Arc<Many>),
}

/// The valid name that a request has under `/stores/NAME/`. Such a store need not exist.
#[derive(Clone)]
pub(crate) struct StoreName(pub String);

/// Extracts a request's [`StoreName`], if it has one.
pub(crate) type Named = Option<Extension<StoreName>>;

impl Site {
    pub fn has_many_stores(&self) -> bool {
        matches!(self.content, Content::Many(_))
    }

    /// Returns the address of a request's store, without opening it.
    pub fn address(&self, name: Named) -> Option<String> {
        match &self.content {
            Content::One(app) => Some(app.services.store_name()),
            Content::Many(many) => Some(many.find(&name?.0.0)?.address),
        }
    }

    pub fn redact(&self, text: &str) -> String {
        match &self.content {
            Content::One(app) => app.services.redact(text),
            Content::Many(many) => many.source.redact(text),
        }
    }

    /// Runs the background work until the future is dropped.
    pub async fn run(self: Arc<Self>) -> Infallible {
        match &self.content {
            Content::One(app) => app.run().await,
            Content::Many(many) => many.clone().run().await,
        }
    }
}

/// The middleware that gives a request its store's [`App`]. It must follow the login, because it
/// connects to the store, and shows whether that exists.
pub(crate) async fn with_store(
    State(site): State<Arc<Site>>,
    name: Named,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let in_use;
    let app = match (&site.content, name) {
        (Content::One(app), _) => app,
        (Content::Many(many), Some(Extension(StoreName(name)))) => {
            in_use = many.enter(&name).await?;
            &in_use.app
        }
        (Content::Many(_), None) => {
            return Err(ProblemKind::NotFound.because(
                "This dashboard has several stores. Hint: api/v1/stores lists them, and each has \
                 this route under stores/NAME/api/v1.",
            ));
        }
    };
    request.extensions_mut().insert(app.clone());
    if !request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    Ok(unless_blocked(&*app.admin, next.run(request)).await?)
}
