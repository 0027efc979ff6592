//! The calls of `etcdserverpb.KV`: writes go to the core, reads to `read_scheduling.rs`.

use futures_util::{StreamExt as _, stream};
use quorate_core::Request as Write;
use quorate_core::auth::permission_check;
use quorate_core::usage::Demand;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_server::Kv;
use tonic::{Request, Response, Status};

use super::audit::CallSuccess;
use super::read_scheduling::{ReadRequest as _, answers, chunk_bytes_aim};
use super::reply_memory::ResponseBody;
use super::trace::{self, CallSummary, Trace};
use super::{Answer, Answers, ServiceContext, answer_of, ask, reads, span};
use crate::metrics::Waits;

#[tonic::async_trait]
impl Kv for ServiceContext {
    type RangeStreamStream = Answers<pb::RangeStreamResponse>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        self.answer_range(request).await
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Answer<Self::RangeStreamStream> {
        let _span = self.inner_span("range_streaming", &request, span::of_range);
        let (mut call, request) = self.admit_call("RangeStream", request, Demand::of_range).await?;
        let beginning = async {
            reads::check_range_stream(&request)?;
            let view =
                request.authenticated_view(self, &call.credentials, &mut Waits::default()).await?;
            self.metrics.ranges.add(1);
            let chunks = reads::chunks(&view, &request, chunk_bytes_aim(self))?;
            let reservation = self.replies.reservation(true)?;
            Ok((reads::revision(&view), chunks, reservation, self.reader(&call.credentials).await?))
        };
        let begun: Result<_, Status> = beginning.await;
        let (revision, chunks, reservation, who) = begun.inspect_err(|it| call.fail(it))?;
        call.succeed(CallSuccess { revision: revision.get(), succeeded: None });
        let context = self.clone();
        let messages = answers(self.clone(), chunks, reservation).map(move |message| {
            context.check_still(&who, |auth_store, who| {
                permission_check::check_range(auth_store, who, &request)
            })?;
            message.inspect(|chunk| call.count_response_bytes(chunk.len()))
        });
        let mut answer: Response<Self::RangeStreamStream> =
            Response::new(Box::pin(stream::empty()));
        answer.extensions_mut().insert(ResponseBody::stream(self.replies.clone(), messages));
        Ok(answer)
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        self.answer_put(request).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        self.answer_delete_range(request).await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        self.answer_txn(request).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Answer<pb::CompactionResponse> {
        let _span = self.inner_span("compact", &request, span::of_compact);
        ask!(self, Compact, request)
    }
}

/// The most frequent calls, as inherent methods: `async_trait` would box each future once more.
impl ServiceContext {
    pub(super) async fn answer_range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Answer<pb::RangeResponse> {
        let _span = self.inner_span("range", &request, span::of_range);
        let (mut call, request) = self.admit_call("Range", request, Demand::of_range).await?;
        reads::check_range(&request).inspect_err(|status| call.fail(status))?;
        let mut trace = Trace::of_read("range", "/etcdserverpb.KV/Range", "read-only range ");
        let answer = self.answer_read(&call.credentials, &request, &mut trace).await;
        let took = call.end_traced(self, &trace, &answer, |answer, bytes| {
            trace::of_range(&request, answer, bytes)
        });
        self.metrics.work.note_range(answer.is_ok(), took);
        answer
    }

    pub(super) async fn answer_put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Answer<pb::PutResponse> {
        let _span = self.inner_span("put", &request, span::of_put);
        let (mut call, put) = self.admit_call("Put", request, Demand::of_put).await?;
        let mut trace = Trace::of_write("put", "/etcdserverpb.KV/Put");
        let key = put.key.clone();
        let value_bytes = put.value.len();
        let answer = self.timed_request(&call.credentials, Write::Put(put), &mut trace.waits).await;
        let answer = answer.and_then(|it| answer_of!(Put, it));
        call.end_traced(self, &trace, &answer, |_, bytes| CallSummary {
            request: format!("key:\"{}\" value_size:{value_bytes}", key.escape_ascii()),
            request_bytes: key.len() + value_bytes,
            response_bytes: bytes,
            ..CallSummary::default()
        });
        answer
    }

    pub(super) async fn answer_delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        let _span = self.inner_span("delete_range", &request, span::of_delete);
        let (mut call, delete) = self.admit_call("DeleteRange", request, Demand::of_delete).await?;
        let mut trace = Trace::of_write("delete_range", "/etcdserverpb.KV/DeleteRange");
        let key = delete.key.clone();
        let end = delete.range_end.clone();
        let delete = Write::DeleteRange(delete);
        let answer: Answer<pb::DeleteRangeResponse> =
            self.write(&call.credentials, delete, &mut trace.waits).await;
        call.end_traced(self, &trace, &answer, |answer, bytes| CallSummary {
            request: format!("key:\"{}\" range_end:\"{}\"", key.escape_ascii(), end.escape_ascii()),
            request_bytes: key.len() + end.len(),
            response_count: answer.map_or(0, |answer| answer.deleted),
            response_bytes: bytes,
            ..CallSummary::default()
        });
        answer
    }

    pub(super) async fn answer_txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Answer<pb::TxnResponse> {
        let _span = self.inner_span("txn", &request, span::of_txn);
        let (mut call, request) = self.admit_call("Txn", request, Demand::of_txn).await?;
        let parts = trace::parts(&request);
        let method = "/etcdserverpb.KV/Txn";
        let (trace, answer) = if reads::is_read_only(&request) {
            let mut trace = Trace::of_read("txn", method, "read-only txn ");
            reads::check_txn(&request, self.limits.txn_ops_max).inspect_err(|it| call.fail(it))?;
            let answer = self.answer_read(&call.credentials, &request, &mut trace).await;
            (trace, answer)
        } else {
            let mut trace = Trace::of_write("txn", method);
            let answer = self.write(&call.credentials, Write::Txn(request), &mut trace.waits).await;
            (trace, answer)
        };
        answer.iter().for_each(|answer| call.record_txn_branches(answer));
        call.end_traced(self, &trace, &answer, |_, bytes| trace::of_txn(parts, bytes));
        answer
    }
}
