//! The four requests to S3 that every server has: put, get, list, and the delete of one object.
//!
//! `object_store` signs them. Its own client would refuse a whole list for one foreign key, and
//! cannot tell a bucket that throttles from an address at which there is none.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::runtime::Runtime;

use super::credentials::{self, Credentials};
use super::{NoObject, ObjectVisitor, page};
use crate::background;
use crate::backup::envelope::OBJECT_BYTES_MAX;
use crate::backup::http::{CONNECTIONS_MAX, Connector, Variables};
use crate::backup::location::S3;
use crate::mutex::Mutex;

/// A failure that may be permanent is retried at most this often, and for at most `RETRYING_MAX`.
const RETRIES_MAX: u32 = 2;
const RETRYING_MAX: Duration = Duration::from_secs(10);
/// The time for which a tool waits for one request to a bucket that it knows to be there.
const WAITING_MAX: Duration = Duration::from_secs(300);
/// The pause before a retry doubles from `PAUSE_MIN` up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Interval of the lines that say that a tool waits.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);
/// The most characters of a server's error that are shown.
const QUOTED_MAX: usize = 300;

/// What S3's signatures want encoded in a query, and in a path.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// The error after a panic of the library, which panics on any value that does not fit into a
/// request.
const PANICKED: &str = "a request could not be made; check the AWS_ variables, the files that they \
    name, and the service that gives out credentials";
const OTHER_REGION: &str = "the bucket is in another region; add ?region= to the URL";
/// Errors of S3 whose cause is a setting, and what to do about them.
const ADVICE: [(&str, &str); 8] = [
    ("NoSuchBucket", "the bucket does not exist; create it, or correct the URL"),
    ("RequestTimeTooSkewed", "this machine's clock differs from the bucket's; correct it"),
    ("SignatureDoesNotMatch", "the bucket refuses AWS_SECRET_ACCESS_KEY; correct it"),
    ("InvalidAccessKeyId", "the bucket does not know AWS_ACCESS_KEY_ID; correct it"),
    ("ExpiredToken", "the credentials have expired; keep renewed ones in a file"),
    (
        "AccessDenied",
        "access is denied; allow these credentials to put, get, list and delete, and add ?sse= to \
         the URL if the bucket's policy requires encryption",
    ),
    ("AuthorizationHeaderMalformed", OTHER_REGION),
    ("PermanentRedirect", OTHER_REGION),
];

/// A bucket. Any number of threads may call it at once.
#[derive(Debug)]
pub(super) struct Client {
    /// The bucket's URL, without a slash at its end.
    url: String,
    /// The beginning of all keys: nothing, or a path and a slash.
    prefix: String,
    region: String,
    encryption: Vec<(&'static str, String)>,
    credentials: Credentials,
    connector: Connector,
    is_waiting: bool,
    /// Whether a request has succeeded, so that address and credentials are right.
    has_answered: AtomicBool,
    noticed_at: Mutex<Option<Instant>>,
    /// Owns the connections. It has no thread of its own: a thread that waits for an answer runs
    /// it.
    runtime: Option<Runtime>,
}

/// An attempt that has failed.
struct Failure {
    why: String,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The bucket asks for a pause.
    Throttled,
    /// The bucket is away for a moment, or the address is wrong.
    Unreachable,
    Refused,
}

impl Client {
    /// Checks the settings, and makes no connection.
    pub(super) fn new(s3: &S3, is_waiting: bool, variable: Variables<'_>) -> Result<Self, String> {
        let (url, region) = s3.address(variable)?;
        let connector = Connector::new(variable)?;
        let credentials = match s3.uses_machine_role {
            true => Credentials::of_role(&region, &connector, variable)?,
            false => Credentials::find(variable)?,
        };
        let headers = [
            ("x-amz-server-side-encryption", s3.sse.clone()),
            ("x-amz-server-side-encryption-aws-kms-key-id", s3.sse_key.clone()),
        ];
        let given = headers.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self {
            url,
            prefix: s3.prefix.parts().map(|part| format!("{}/", part.as_ref())).collect(),
            region: credentials::check("region", region)?,
            encryption: given.collect(),
            credentials,
            connector,
            is_waiting,
            has_answered: AtomicBool::new(false),
            noticed_at: Mutex::new(None),
            runtime: Some(runtime.map_err(|error| error.to_string())?),
        })
    }

    pub(super) fn list(
        &self,
        folder: Option<&str>,
        visit: ObjectVisitor<'_>,
    ) -> Result<(), String> {
        let folder = folder.map(|it| format!("{it}/")).unwrap_or_default();
        self.each_key(&folder, "", &mut |path, bytes, stored_ms| {
            // Web consoles of S3 create keys that end in a slash to show an empty folder.
            if !path.is_empty() && !path.ends_with('/') {
                visit(path, bytes, stored_ms);
            }
        })
    }

    pub(super) fn folders(&self, note: &mut dyn FnMut(&str)) -> Result<(), String> {
        self.each_key("", "&delimiter=%2F", &mut |path, _, _| {
            if let Some((name, _)) = path.split_once('/').filter(|it| !it.0.is_empty()) {
                note(name);
            }
        })
    }

    fn each_key(
        &self,
        folder: &str,
        options: &str,
        visit: ObjectVisitor<'_>,
    ) -> Result<(), String> {
        let encode = |text: &str| utf8_percent_encode(text, QUERY).to_string();
        let prefix = encode(&format!("{}{folder}", self.prefix));
        let first = format!("{}?list-type=2&prefix={prefix}{options}", self.url);
        let mut url = first.clone();
        loop {
            let page = self.wait(self.send(Request::get(&url), Bytes::new()))?;
            let page = page.ok_or("the server has no such bucket; correct the URL")?;
            let token = page::parse(&page, &mut |key, bytes, stored_ms| {
                if let Some(path) = key.strip_prefix(&self.prefix) {
                    visit(path, bytes, stored_ms);
                }
            })?;
            let Some(token) = token else { return Ok(()) };
            let next = format!("{first}&continuation-token={}", encode(&token));
            if std::mem::replace(&mut url, next) == url {
                return Err("the server sends the same page of its list again and again".into());
            }
        }
    }

    pub(super) fn get(&self, path: &str) -> Result<Result<Bytes, NoObject>, String> {
        Ok(match self.wait(self.send(Request::get(self.url_of(path)), Bytes::new()))? {
            None => Err(NoObject::Missing),
            Some(object) if object.len() > OBJECT_BYTES_MAX => Err(NoObject::TooLarge),
            Some(object) => Ok(object),
        })
    }

    pub(super) fn put(&self, path: &str, object: Vec<u8>) -> Result<(), String> {
        // Object Lock requires a checksum. Some servers refuse the newer kinds; all know this one.
        let mut request = Request::put(self.url_of(path))
            .header("content-md5", BASE64_STANDARD.encode(Md5::digest(&object)))
            .header(CONTENT_LENGTH, object.len());
        for (name, value) in &self.encryption {
            request = request.header(*name, value);
        }
        let answer = self.wait(self.send(request, object.into()))?;
        answer.map(drop).ok_or_else(|| "the server has no such bucket; correct the URL".into())
    }

    /// Deletes the objects one by one, because not every server supports deleting many in one
    /// request.
    pub(super) fn delete(&self, paths: Vec<String>) -> Result<(), String> {
        let delete = |path: String| self.send(Request::delete(self.url_of(&path)), Bytes::new());
        let answers = stream::iter(paths).map(delete).buffer_unordered(CONNECTIONS_MAX);
        self.wait(answers.try_for_each(async |_| Ok(())))
    }

    fn url_of(&self, path: &str) -> String {
        format!("{}/{}", self.url, utf8_percent_encode(&format!("{}{path}", self.prefix), PATH))
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let runtime = self.runtime.as_ref().expect("only dropping takes it");
        background::catch("backup-request", || runtime.block_on(call)).unwrap_or_else(|| {
            std::thread::sleep(background::RESTART_PAUSE);
            Err(PANICKED.into())
        })
    }

    /// Returns the answer's body; `None` if there is no such object. Every request may be repeated.
    async fn send(
        &self,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<Option<Bytes>, String> {
        let request = request.body(body.into()).map_err(|error| error.to_string())?;
        let start = Instant::now();
        let mut retries = 0;
        let mut pause = PAUSE_MIN;
        loop {
            let keys = self.credentials.get().await?;
            let Failure { why, kind } = match self.attempt(request.clone(), &keys).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let may_pass = match kind {
                Kind::Refused => self.credentials.get().await? != keys,
                Kind::Throttled | Kind::Unreachable => true,
            };
            let is_there = kind == Kind::Throttled || self.has_answered.load(Ordering::Relaxed);
            let waits = self.is_waiting && is_there && kind != Kind::Refused;
            if waits && start.elapsed() < WAITING_MAX {
                self.notify(&why);
            } else if !may_pass || retries >= RETRIES_MAX || start.elapsed() > RETRYING_MAX {
                return Err(why);
            }
            // The pause is randomized, so that readers that were throttled together do not retry
            // together.
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
            retries += 1;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn attempt(
        &self,
        mut request: HttpRequest,
        keys: &AwsCredential,
    ) -> Result<Option<Bytes>, Failure> {
        let signed = AwsAuthorizer::new(keys, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(|error| Failure { why: error.to_string(), kind: Kind::Refused })?;
        let method = request.method().clone();
        let answer = self.connector.exchange(request).await;
        let answer = answer.map_err(|why| Failure { why, kind: Kind::Unreachable })?;
        if answer.status().is_success() {
            self.has_answered.store(true, Ordering::Relaxed);
            return Ok(Some(answer.into_body()));
        }
        let code = element(answer.body(), "Code");
        if answer.status() == StatusCode::NOT_FOUND && code != "NoSuchBucket" {
            return Ok(None);
        }
        Err(Failure::of(&method, &answer, &code))
    }

    fn notify(&self, why: &str) {
        let mut noticed_at = self.noticed_at.lock();
        if noticed_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            *noticed_at = Some(Instant::now());
            let _ = writeln!(std::io::stderr(), "waiting for the bucket: {why}");
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Dropping the runtime normally would wait for DNS lookups, and panic in an asynchronous
        // task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Failure {
    fn of(method: &Method, answer: &Response<Bytes>, code: &str) -> Self {
        let status = answer.status();
        // An HTML page comes from a proxy that cannot reach the address, and is not throttling.
        let content = answer.headers().get(CONTENT_TYPE);
        let is_page = content.is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        let kind = match (status.as_u16(), code) {
            (429, _) | (_, "SlowDown" | "InternalError") => Kind::Throttled,
            (503, _) if !is_page => Kind::Throttled,
            (408 | 500 | 502..=504, _) | (_, "RequestTimeout") => Kind::Unreachable,
            _ => Kind::Refused,
        };
        let why = match ADVICE.iter().find(|(known, _)| code == *known) {
            Some((_, advice)) => (*advice).to_owned(),
            None if status.is_redirection() => format!("{status}; correct the region or endpoint"),
            None if code.is_empty() => format!("the server answers a {method} with {status}"),
            None => {
                let message = element(answer.body(), "Message");
                format!("the server answers a {method} with {status}: {code}: {message}")
            }
        };
        Self { why, kind }
    }
}

/// The text of an element of S3's error, or nothing. Its other elements may repeat secrets.
fn element(body: &[u8], name: &str) -> String {
    let body = String::from_utf8_lossy(body);
    let rest = body.split_once(&format!("<{name}>")).unwrap_or_default().1;
    rest.chars()
        .take_while(|it| *it != '<')
        .filter(|it| !it.is_control())
        .take(QUOTED_MAX)
        .collect()
}
