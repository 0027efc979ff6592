//! Servers that answer from constants, as a lower bound. One is plain tonic and shares only etcd's
//! messages. The other uses Quorate's own HTTP server, and syncs writes to disk before it answers.
//! Whatever Quorate needs beyond that is the cost of the database.

mod journal;
pub(crate) mod quorum;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hyper_util::service::TowerToHyperService;
use prost::Message;
use quorate_io_tokio::address::Address;
use quorate_io_tokio::http::Pages;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::Port;
use quorate_io_tokio::transport::IoThreads;
use quorate_io_tokio::transport::bind::bind;
use quorate_io_tokio::transport::listen::{Connections, Http2};
use quorate_proto::etcdserverpb::kv_server::{Kv, KvServer};
use quorate_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader, TxnRequest,
    TxnResponse,
};
use quorate_proto::mvccpb::KeyValue;
use tonic::{Request, Response, Status, async_trait};

use self::journal::{Journal, keep_reply};
use crate::Outcome;
use crate::sizes::{RANGE_KEYS, VALUE_BYTES};

struct Echo {
    value: Bytes,
    journal: Option<Journal>,
}

impl Echo {
    fn new(journal: Option<Journal>) -> Self {
        Self { value: Bytes::from(vec![b'v'; VALUE_BYTES]), journal }
    }

    /// Makes a request durable.
    async fn write(&self, request: &impl Message) {
        if let Some(journal) = &self.journal {
            journal.write(request.encode_to_vec()).await;
        }
    }

    fn record(&self, key: Bytes) -> KeyValue {
        KeyValue {
            key,
            value: self.value.clone(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            lease: 0,
        }
    }
}

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { cluster_id: 1 << 60, member_id: 1 << 61, revision: 2, raft_term: 2 })
}

#[async_trait]
impl Kv for Echo {
    type RangeStreamStream = tokio_stream::Empty<Result<RangeStreamResponse, Status>>;

    async fn range(&self, call: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let request = call.into_inner();
        let keys = if request.range_end.is_empty() { 1 } else { RANGE_KEYS };
        let record = self.record(request.key);
        let kvs = vec![record; keys as usize];
        Ok(Response::new(RangeResponse { header: header(), kvs, more: false, count: keys as i64 }))
    }

    async fn range_stream(
        &self,
        _: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("the floor answers unary calls"))
    }

    async fn put(&self, call: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.write(call.get_ref()).await;
        Ok(Response::new(PutResponse { header: header(), prev_kv: None }))
    }

    async fn delete_range(
        &self,
        call: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.write(call.get_ref()).await;
        Ok(Response::new(DeleteRangeResponse { header: header(), ..Default::default() }))
    }

    async fn txn(&self, call: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.write(call.get_ref()).await;
        let answer = TxnResponse { header: header(), succeeded: true, responses: Vec::new() };
        Ok(Response::new(answer))
    }

    async fn compact(
        &self,
        _: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        Ok(Response::new(CompactionResponse { header: header() }))
    }
}

/// Serves until it is killed: with Quorate's own HTTP server if there is a folder for writes. Logs
/// the same line as the compared servers when it is ready.
pub(crate) fn serve(url: &str, journal_dir: Option<&Path>) -> Outcome<()> {
    let addr: SocketAddr = url.strip_prefix("http://").unwrap_or(url).parse()?;
    crate::block_on(async {
        if let Some(dir) = journal_dir {
            return serve_baseline(Journal::open(dir)?, addr).await;
        }
        let incoming = tonic::transport::server::TcpIncoming::bind(addr)?.with_nodelay(Some(true));
        eprintln!("{}", crate::servers::READY);
        let kv = KvServer::new(Echo::new(None));
        tonic::transport::Server::builder().serve_with_incoming(kv, incoming).await?;
        Ok(())
    })
}

async fn serve_baseline(journal: Journal, addr: SocketAddr) -> Outcome<()> {
    let port = Port::<_, Pages> {
        grpc: Some(TowerToHyperService::new(KvServer::new(Echo::new(Some(journal))))),
        gateway: None,
        etcd: None,
        console: None,
        access: None,
        pages: None,
        http2: Http2::with_streams(u32::MAX),
        traffic: Traffic::default(),
    };
    let place = Address::Port { host: addr.ip().to_string(), port: addr.port() };
    let bound = bind(&place)?;
    let threads = IoThreads::for_clients()?;
    threads.on_each(keep_reply);
    eprintln!("{}", crate::servers::READY);
    Connections::default().accept(bound, Arc::new(port), &threads).await;
    Ok(())
}
