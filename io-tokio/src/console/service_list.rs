//! Fetches the list of instances from `quorate discover`, which alone knows what DNS serves.
//!
//! Invariants
//! - One request runs at a time, and all viewers share its result, also if it is an error.
//! - Only the configured server is asked, for one fixed page. Nothing of a viewer's request reaches
//!   it, and no redirect is followed.

use std::fmt::Display;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Collected, Empty, LengthLimitError, Limited};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::address::Url;
use crate::transport::Dialer;

/// With `all`, the page includes the instances that DNS leaves out.
const PAGE: &str = "/services?all";
/// Timeout for the whole list.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a result is reused.
const FRESH: Duration = Duration::from_secs(1);
/// Largest list: about 70,000 instances.
const LIST_BYTES_MAX: usize = 16 << 20;

/// The list as JSON, or a message for the viewer.
type FetchResult = Result<Bytes, String>;

/// The list of one `quorate discover`.
pub(crate) struct ServiceList {
    url: Url,
    dialer: Dialer,
    last: Mutex<Option<(Instant, FetchResult)>>,
}

impl ServiceList {
    pub(crate) fn new(url: Url, dialer: Dialer) -> Self {
        Self { url, dialer, last: Mutex::default() }
    }

    pub(super) async fn get(&self) -> FetchResult {
        let mut last = self.last.lock().await;
        if let Some((_, fetched)) = last.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return fetched.clone();
        }
        let late = |_| Err(self.unreadable(format!("no answer within {ANSWER_MAX:?}")));
        let fetched = timeout(ANSWER_MAX, self.fetch()).await.unwrap_or_else(late);
        *last = Some((Instant::now(), fetched.clone()));
        fetched
    }

    async fn fetch(&self) -> FetchResult {
        let request = Request::get(PAGE).body(Empty::<Bytes>::new()).expect("the path is valid");
        let page = self.dialer.request(&self.url, request).await;
        let page = page.map_err(|reason| self.unreadable(reason))?;
        if page.status() != StatusCode::OK {
            return Err(self.unreadable(format!("it answered HTTP {}", page.status())));
        }
        let list = Limited::new(page.into_body(), LIST_BYTES_MAX).collect().await;
        match list.map(Collected::to_bytes) {
            // The browser parses the list, so that its size costs the member no time.
            Ok(list) if list.starts_with(b"{") => Ok(list),
            Ok(_) => Err(self.unreadable("the answer is not a list of services")),
            Err(error) if error.is::<LengthLimitError>() => Err(format!(
                "The list of services is larger than {} MiB. Use quorate ctl services.",
                LIST_BYTES_MAX >> 20
            )),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    fn unreadable(&self, reason: impl Display) -> String {
        format!(
            "Cannot read the services from {}: {reason}. Check that quorate discover runs, and \
             that --console-discover-url names its --listen-http.",
            self.url
        )
    }
}
