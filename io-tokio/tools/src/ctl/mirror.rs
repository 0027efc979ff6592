//! `make-mirror`: copies keys to another cluster, and then their changes.

use std::ffi::OsString;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_io_tokio::client::connector::Secure;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchResponse,
};
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

use crate::client::watch::{Follower, Progress};
use crate::client::{Calls as _, Client, Pages, Refusal, Session, prefix_range, text_of};
use crate::command_line::connection_args::ask_identity;
use crate::command_line::{self, Failure};

/// Keys per request of the initial copy.
const COPY_PAGE_KEYS: i64 = 1_000;
/// Interval at which the number of copied keys is printed.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);

/// Operands and flags of `make-mirror`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// copy only keys with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// skip the initial copy, and copy changes from this revision on
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// maximum number of changes per transaction
    #[arg(long, default_value_t = 128)]
    max_txn_ops: u64,
    /// prefix at the destination, in place of --prefix
    #[arg(long, default_value = "")]
    dest_prefix: String,
    /// remove --prefix from keys at the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// file of the client certificate for the destination
    #[arg(long, default_value = "")]
    dest_cert: String,
    /// file of the client's private key for the destination
    #[arg(long, default_value = "")]
    dest_key: String,
    /// file of CA certificates that verify the destination
    #[arg(long, default_value = "")]
    dest_cacert: String,
    /// connect to the destination without TLS, unless an https endpoint or another flag asks for it
    #[arg(long, default_value_t = true)]
    dest_insecure_transport: bool,
    /// user name, or name:password, for the destination; prompts for a missing password
    #[arg(long, default_value = "")]
    dest_user: String,
    /// password for the destination, if --dest-user has none
    #[arg(long, default_value = "")]
    dest_password: String,
    #[arg(value_name = "[options] <destination>")]
    operands: Vec<OsString>,
}

/// Runs `make-mirror` until an error occurs.
pub(super) async fn mirror(args: Arguments, session: &Session) -> Result<(), Failure> {
    let [destination] = args.operands.as_slice() else {
        return Err(Failure::usage("make-mirror takes one destination argument"));
    };
    let destination = destination.to_string_lossy().into_owned();
    let secure = Secure {
        cert: args.dest_cert.clone(),
        key: args.dest_key.clone(),
        cacert: args.dest_cacert.clone(),
        insecure_transport: args.dest_insecure_transport,
        ..Secure::default()
    };
    let identity = ask_identity(&args.dest_user, &args.dest_password, "Destination Password: ")?;
    let reach = &session.globals.reach;
    let connector = reach.connector_secured(&secure)?;
    let to = Client::open(connector, &[destination], identity, reach.limits()).await?;
    let from = session.monitored_client().await?;
    if args.no_dest_prefix && !args.dest_prefix.is_empty() {
        return Err(Failure::usage(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    let mirror = Mirror { args, from, to, copied: AtomicI64::new(0) };
    tokio::select! {
        biased;
        ended = mirror.run() => ended,
        ended = mirror.print_counts() => ended,
    }
}

struct Mirror {
    args: Arguments,
    from: Client,
    to: Client,
    copied: AtomicI64,
}

impl Mirror {
    async fn print_counts(&self) -> Result<(), Failure> {
        loop {
            tokio::time::sleep(COUNT_INTERVAL).await;
            command_line::print(format!("{}\n", self.copied.load(Ordering::Relaxed)).as_bytes())?;
        }
    }

    async fn run(&self) -> Result<(), Failure> {
        let start_revision = match self.args.rev {
            ..=1 => self.copy_all().await? + 1,
            revision => revision,
        };
        let (key, range_end) = prefix_range(self.args.prefix.clone().into_bytes().into());
        let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let mut changes = Follower::new(&self.from, create, Progress::default());
        loop {
            let answer = changes.next().await?;
            if answer.compact_revision != 0 {
                return Err(Failure::new(text_of(Refusal::Compacted)));
            }
            if answer.canceled {
                return Err(Failure::new(answer.cancel_reason));
            }
            self.apply_events(&answer).await?;
        }
    }

    /// Copies all existing keys, and returns their revision.
    async fn copy_all(&self) -> Result<i64, Failure> {
        let range = prefix_range(self.args.prefix.clone().into());
        let mut pages = Pages::new(range, 0, COPY_PAGE_KEYS);
        while let Some(request) = pages.request() {
            let page = self.from.send_until_answered(request).await?;
            for kv in pages.advance(&page) {
                let key = self.destination_key(&kv.key);
                let value = kv.value.clone();
                self.to
                    .send_until_answered(&PutRequest { key, value, ..PutRequest::default() })
                    .await?;
                self.copied.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(pages.revision())
    }

    /// Applies events. Changes of one revision share a transaction, up to `--max-txn-ops`.
    async fn apply_events(&self, answer: &WatchResponse) -> Result<(), Failure> {
        let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let at_once = usize::try_from(self.args.max_txn_ops).unwrap_or(usize::MAX).max(1);
        for events in answer.events.chunk_by(|one, next| revision(one) == revision(next)) {
            for events in events.chunks(at_once) {
                let success = events.iter().map(|event| self.op_for(event)).collect();
                self.to
                    .send_until_answered(&TxnRequest { success, ..TxnRequest::default() })
                    .await?;
                let count = i64::try_from(events.len()).unwrap_or(i64::MAX);
                self.copied.fetch_add(count, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn op_for(&self, event: &Event) -> RequestOp {
        let kv = event.kv.clone().unwrap_or_default();
        let key = self.destination_key(&kv.key);
        let request = if event.r#type == EventType::Delete as i32 {
            Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })
        } else {
            Request::RequestPut(PutRequest { key, value: kv.value, ..Default::default() })
        };
        RequestOp { request: Some(request) }
    }

    /// The key at the destination.
    fn destination_key(&self, key: &Bytes) -> Bytes {
        let Arguments { prefix, dest_prefix, no_dest_prefix, .. } = &self.args;
        if dest_prefix.is_empty() && !no_dest_prefix {
            return key.clone();
        }
        let rest = key.strip_prefix(prefix.as_bytes()).unwrap_or(key);
        [dest_prefix.as_bytes(), rest].concat().into()
    }
}
