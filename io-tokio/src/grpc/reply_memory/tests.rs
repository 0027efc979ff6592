use futures_util::FutureExt as _;
use http_body_util::{BodyExt as _, Full};
use quorate_proto::etcdserverpb as pb;

use super::*;

fn request(bytes: usize) -> pb::PutRequest {
    pb::PutRequest { value: vec![7; bytes].into(), ..<_>::default() }
}

fn http<T>(answer: tonic::Response<T>) -> Response<Body> {
    let (_, _, extensions) = answer.into_parts();
    let mut http = Response::new(Body::empty());
    *http.extensions_mut() = extensions;
    http
}

#[tokio::test]
async fn pieces_are_one_message_in_slices() {
    let replies = Replies::default();
    let mut reservation = replies.reservation(false).unwrap();
    let mut pieces = Pieces::default();
    let part = request(3 * SLICE_BYTES);
    assert!(reservation.grow(part.encoded_len()).await);
    pieces.push(part.encode_to_vec());
    let first = pb::PutRequest { lease: 5, ..<_>::default() };
    let answer = pieces.answer(&first, reservation, pb::PutRequest::default()).unwrap();
    let mut body = attach_body(http(answer)).into_body();
    let mut bytes = Vec::new();
    let trailers = loop {
        match body.frame().await.unwrap().unwrap().into_data() {
            Ok(data) => {
                assert!(data.len() <= SLICE_BYTES);
                bytes.extend(data);
            }
            Err(frame) => break frame.into_trailers().unwrap(),
        }
    };
    assert_eq!(trailers["grpc-status"], "0");
    assert!(body.frame().await.is_none());
    assert_eq!(bytes[0], 0);
    assert_eq!(bytes[1..5], ((bytes.len() - PREFIX_BYTES) as u32).to_be_bytes());
    let message = pb::PutRequest::decode(&bytes[PREFIX_BYTES..]).unwrap();
    assert_eq!(message, pb::PutRequest { lease: 5, ..part });
    assert!(replies.0.budget.available_permits() < REPLY_BYTES_MAX);
    drop(body);
    assert_eq!(replies.0.budget.available_permits(), REPLY_BYTES_MAX);
}

#[tokio::test]
async fn only_the_first_in_line_waits_for_room() {
    let replies = Replies::default();
    let mut all = replies.reservation(false).unwrap();
    assert!(all.grow(REPLY_BYTES_MAX).await);
    assert!(all.grow(1).await, "who has all needs no more");
    assert!(!replies.reservation(false).unwrap().grow(1).await);
    let mut first =
        Box::pin(replies.in_turn(async || Ok(replies.reservation(true)?.grow(9).await)));
    assert!(first.as_mut().now_or_never().is_none());
    let mut second = Box::pin(replies.in_turn(async || Ok(2)));
    assert!(second.as_mut().now_or_never().is_none());
    all.shrink_to(REPLY_BYTES_MAX - 9);
    assert!(first.await.unwrap());
    assert_eq!(second.await.unwrap(), 2);
}

/// A caller that left the queue takes no place in it.
#[tokio::test]
async fn a_full_line_refuses() {
    let replies = Replies::default();
    let turn = replies.0.memory_queue.enter(ConnectionNumber::here(), None).await.unwrap();
    let in_turn = || ConnectionNumber::next().scope(replies.in_turn(async || Ok(())));
    let mut waiting: Vec<_> = (0..RANGES_WAITING_MAX).map(|_| Box::pin(in_turn())).collect();
    assert!(waiting.iter_mut().all(|one| one.as_mut().now_or_never().is_none()));
    let refused = replies.in_turn(async || Ok(())).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: too many requests");
    waiting.pop();
    assert!(replies.in_turn(async || Ok(())).now_or_never().is_none());
    drop((waiting, turn));
    replies.in_turn(async || Ok(())).await.unwrap();
}

/// A response may search for stalled ones while it is being sent itself.
#[tokio::test]
async fn waiter_within_a_response_may_evict_others() {
    let replies = Replies::default();
    let within = replies.clone();
    let frames = futures_util::stream::once(async move {
        within.drop_stalled();
        Ok::<_, Status>(Frame::data(Bytes::from_static(b"x")))
    });
    let mut body = replies.send(Body::new(http_body_util::StreamBody::new(frames)));
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "x");
}

#[tokio::test]
async fn unread_response_is_evicted_when_others_wait() {
    let replies = Replies::default();
    let body = || Body::new(Full::new(Bytes::from(vec![1; 2 * SLICE_BYTES])));
    let mut stalled = replies.send(body());
    let mut taken = replies.send(body());
    stalled.frame().await.unwrap().unwrap();
    for rest in replies.0.sending.lock().open.values().filter_map(Weak::upgrade) {
        let long_ago = STALL_MAX + Duration::from_secs(1);
        rest.lock().last_read_at = Instant::now().checked_sub(long_ago).unwrap();
    }
    taken.frame().await.unwrap().unwrap();
    replies.drop_stalled();
    assert_eq!(stalled.frame().await.unwrap().unwrap_err().code(), tonic::Code::Unavailable);
    taken.frame().await.unwrap().unwrap();
    assert!(taken.frame().await.is_none());
    drop((stalled, taken));
    assert!(replies.0.sending.lock().open.is_empty());
}

#[tokio::test]
async fn readers_of_other_connections_come_first() {
    let replies = Replies::default();
    let [one, other] = [(); 2].map(|()| ConnectionNumber::next());
    let mut reading = Vec::new();
    for _ in 0..READERS.of_one {
        reading.push(replies.reader(one).await.unwrap());
    }
    let mut waiting = pin!(replies.reader(one));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(replies.reader(other).now_or_never().is_some());
    drop(reading.pop());
    assert!(waiting.as_mut().now_or_never().is_some());
}
