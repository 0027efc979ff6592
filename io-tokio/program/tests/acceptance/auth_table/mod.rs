//! One of the two servers, and the language of the scenarios.

mod calls;
mod scenarios;
mod streams;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_io_tokio::grpc::AsBytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::LeaderKey;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status, Streaming};

use crate::support::api::Api;
use crate::support::{let_pass, wait_for, wire};

/// Time without a message that proves silence.
const SILENCE: Duration = Duration::from_millis(500);

/// One of the two servers, with the tokens of the users who have logged in.
pub(crate) struct Side {
    server: SocketAddr,
    api: Api,
    /// The callers' tokens, by the name used in the scenario.
    pub(crate) tokens: BTreeMap<String, String>,
    /// Path of the last call.
    pub(crate) asked: Cell<&'static str>,
    /// Leadership won by the last successful campaign.
    seat: Option<LeaderKey>,
    /// The last learner added.
    learner: u64,
}

/// The answers of both servers to a row. `pause SECONDS` lets time pass, and `until TEXT: ROW`
/// repeats a row until each answer contains that text.
pub(crate) fn answer_both(sides: &mut [Side; 2], mut row: &str) -> [String; 2] {
    if let Some(time) = pause_in(row) {
        let_pass(time);
        return [String::new(), String::new()];
    }
    if let Some((text, rest)) = row.strip_prefix("until ").and_then(|it| it.split_once(": ")) {
        row = rest;
        sides.iter_mut().for_each(|side| wait_for(row, || side.answer(row).contains(text)));
    }
    sides.each_mut().map(|side| side.answer(row))
}

fn pause_in(row: &str) -> Option<Duration> {
    Some(Duration::from_secs(row.strip_prefix("pause ")?.parse().expect("seconds")))
}

/// The result of a call as text.
pub(crate) type CallResult = Result<String, Status>;

impl Side {
    pub(crate) fn new(server: SocketAddr) -> Self {
        let api = Api::new(server);
        let tokens = BTreeMap::new();
        let asked = Cell::new("");
        Self { server, api, tokens, asked, seat: None, learner: 1 }
    }

    /// Executes a row. Returns the complete answer, except for values that differ between any two
    /// servers.
    pub(crate) fn answer(&mut self, row: &str) -> String {
        if row == "setup" {
            return self.set_up();
        }
        let (who, what) = row.split_once("> ").expect("who> what");
        let said = match what.split_once(' ') {
            Some(("json", call)) => return self.answer_json(who, call),
            _ => {
                let words: Vec<&str> = what.split_whitespace().map(unquote).collect();
                self.ask(who, &words)
            }
        };
        match said {
            Ok(text) => format!("OK {}", without_headers(&text)),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }

    /// Creates root, alice with a role and bob without one, and logs them in. Creates two keys to
    /// which neither alice nor bob has access.
    fn set_up(&mut self) -> String {
        const BEFORE: &str = include_str!("setup.in");
        for row in BEFORE.lines() {
            let said = self.answer(row);
            assert!(said.starts_with("OK"), "{row}: {said}");
        }
        String::new()
    }

    /// Metadata or headers with the credentials of `who`.
    fn shown(&self, who: &str) -> Option<(&'static str, String)> {
        let token = |name: &str| self.tokens.get(name).cloned().unwrap_or_default();
        Some(match who.split_once('-') {
            Some(("", "")) | None if who == "-" => return None,
            None if who == "wrong" => ("token", "nonsense".to_owned()),
            None => ("token", token(who)),
            Some(("bearer", name)) => ("authorization", format!("Bearer {}", token(name))),
            Some(("authorization", name)) => ("authorization", token(name)),
            Some(("shouting", name)) => ("token", token(name).to_uppercase()),
            Some(_) => panic!("who is {who}?"),
        })
    }

    fn call<T>(&self, who: &str, path: &'static str, message: T) -> Request<T> {
        self.asked.set(path);
        let mut call = Request::new(message);
        if let Some((name, token)) = self.shown(who) {
            call.metadata_mut().insert(name, token.parse().expect("letters and numbers"));
        }
        call
    }

    async fn grpc(&self) -> Result<Grpc<tonic::transport::Channel>, Status> {
        let mut grpc = Grpc::new(self.api.channel());
        grpc.ready().await.map_err(|error| Status::unknown(error.to_string()))?;
        Ok(grpc)
    }

    /// A unary call whose answer is compared whole.
    fn describe<A: Message + Default + Debug>(
        &self,
        who: &str,
        path: &'static str,
        request: &impl Message,
    ) -> CallResult {
        self.unary::<A>(who, path, request).map(|answer| format!("{answer:?}"))
    }

    /// A unary call.
    fn unary<A: Message + Default>(
        &self,
        who: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let call = self.call(who, path, Bytes::from(request.encode_to_vec()));
        let answer = self.api.wait(async {
            self.grpc().await?.unary(call, PathAndQuery::from_static(path), AsBytes).await
        });
        let answer = A::decode(answer?.into_inner());
        answer.map_err(|error| Status::data_loss(error.to_string()))
    }

    /// The first answer of a streaming call to one request.
    fn streamed<A: Message + Default>(
        &self,
        who: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Option<A>, Status> {
        let call = self.call(who, path, Bytes::from(request.encode_to_vec()));
        let answer = self.api.wait(async {
            let path = PathAndQuery::from_static(path);
            self.grpc()
                .await?
                .server_streaming(call, path, AsBytes)
                .await?
                .into_inner()
                .message()
                .await
        })?;
        decode(answer)
    }

    /// The first answer to a message on a stream that stays open.
    fn first<A: Message + Default>(
        &self,
        who: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Option<A>, Status> {
        let (sender, messages) = tokio::sync::mpsc::channel(1);
        sender.try_send(Bytes::from(request.encode_to_vec())).expect("room for one");
        let answer = self.api.wait(async {
            let mut answers = self.stream(who, path, messages).await?;
            answers.message().await
        })?;
        decode(answer)
    }

    /// Sends messages of a watch one by one, each after the answer to the previous one. A canceled
    /// watch answers nothing more: the rest is sent at once, and must be followed by silence.
    fn watch_answers(
        &self,
        who: &str,
        requests: &[pb::WatchRequest],
    ) -> Result<Vec<pb::WatchResponse>, Status> {
        let (sender, messages) = tokio::sync::mpsc::channel(requests.len());
        let (first, others) = requests.split_first().expect("one at least");
        sender.try_send(Bytes::from(first.encode_to_vec())).expect("room for all");
        self.api.wait(async {
            let mut stream = self.stream(who, "/etcdserverpb.Watch/Watch", messages).await?;
            let mut answers = Vec::from_iter(decode(stream.message().await?)?);
            for request in others {
                // Fails if the call has ended.
                let _ = sender.try_send(Bytes::from(request.encode_to_vec()));
                if answers.last().is_some_and(|last: &pb::WatchResponse| !last.canceled) {
                    answers.extend(decode(stream.message().await?)?);
                }
            }
            let more = tokio::time::timeout(SILENCE, stream.message()).await;
            answers.extend(decode(more.unwrap_or(Ok(None))?)?);
            Ok(answers)
        })
    }

    async fn stream(
        &self,
        who: &str,
        path: &'static str,
        messages: tokio::sync::mpsc::Receiver<Bytes>,
    ) -> Result<Streaming<Bytes>, Status> {
        let call = self.call(who, path, tokio_stream::wrappers::ReceiverStream::new(messages));
        let path = PathAndQuery::from_static(path);
        Ok(self.grpc().await?.streaming(call, path, AsBytes).await?.into_inner())
    }

    /// Logs in, and stores the token under the user's name or another one.
    fn log_in(&mut self, who: &str, name: &str, password: &str, under: &str) -> CallResult {
        let name = name.to_owned();
        let password = password.to_owned();
        let ask = pb::AuthenticateRequest { name, password };
        let answer: pb::AuthenticateResponse =
            self.unary(who, "/etcdserverpb.Auth/Authenticate", &ask)?;
        let (letters, index) = answer.token.split_once('.').unwrap_or_default();
        let is_index = index.parse::<u64>().is_ok();
        let shape =
            format!("{} letters, {}", letters.len(), if is_index { "an index" } else { "" });
        self.tokens.insert(under.to_owned(), answer.token.clone());
        let header = answer.header;
        Ok(format!("{:?}: {shape}", pb::AuthenticateResponse { header, token: String::new() }))
    }

    fn answer_json(&self, who: &str, call: &str) -> String {
        let (path, body) = call.split_once(' ').expect("path and body");
        let header = match self.shown(who) {
            None => String::new(),
            Some((_, token)) => format!("authorization: {token}\r\n"),
        };
        let request = format!("POST /v3/{path}");
        let (code, body) = wire::ask(self.server, &request, &header, body.as_bytes());
        let mut json: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        if let Some(header) = json.get_mut("header").and_then(|header| header.as_object_mut()) {
            header.retain(|name, _| name == "revision");
        }
        if let Some(token) = json.get_mut("token") {
            *token = serde_json::Value::from("a token");
        }
        format!("{code} {json}")
    }
}

fn decode<A: Message + Default>(answer: Option<Bytes>) -> Result<Option<A>, Status> {
    let answer = answer.map(A::decode).transpose();
    answer.map_err(|error| Status::data_loss(error.to_string()))
}

/// Decodes words that need quoting, such as empty ones.
fn unquote(word: &str) -> &str {
    match word {
        "\"\"" => "",
        "\\0" => "\0",
        "shared\\0" => "shared\0",
        _ => word,
    }
}

/// Removes the server's IDs from headers; only the revision is compared.
fn without_headers(text: &str) -> String {
    let mut rest = text;
    let mut kept = String::new();
    while let Some((before, header)) = rest.split_once("ResponseHeader { ") {
        let (header, after) = header.split_once(" }").expect("a whole header");
        let revision = header.split(", ").find(|field| field.starts_with("revision"));
        kept = kept + before + "@" + revision.unwrap_or_default();
        rest = after;
    }
    kept + rest
}
