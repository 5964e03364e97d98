//! The Watch service. It forwards requests to the hub, which delivers the events.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::Stream;
use kv_api::{
    ErrorKind,
    etcdserverpb::{ResponseHeader, WatchRequest, WatchResponse, watch_request::RequestUnion, watch_server},
};
use kv_core::Rights;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{Core, callers::Credentials, hub::HubRequest};

/// The number of responses queued for a slow client before its watches fall back to reading history.
const QUEUE: usize = 256;

pub(crate) struct Watches {
    core: Arc<Core>,
    streams: AtomicU64,
}

impl Watches {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core, streams: AtomicU64::new(1) }
    }
}

#[tonic::async_trait]
impl watch_server::Watch for Watches {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let credentials = Credentials::by(&request);
        let mut requests = request.into_inner();
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        let (out, responses) = mpsc::channel(QUEUE);
        let core = self.core.clone();
        let hub = self.core.hub.requests.clone();
        let metrics = self.core.metrics.clone();
        metrics.watching.streams.fetch_add(1, Ordering::Relaxed);
        // Ends when the stream breaks, or when the client is gone.
        tokio::spawn(async move {
            loop {
                let next = tokio::select! {
                    next = requests.message() => next,
                    () = out.closed() => break,
                };
                let request = match next {
                    Ok(Some(WatchRequest { request_union: Some(request) })) => request,
                    Ok(Some(_)) => continue,
                    // The client has closed its side of the stream, but still receives events.
                    Ok(None) => {
                        out.closed().await;
                        break;
                    }
                    Err(status) => {
                        let _ = out.try_send(Err(status));
                        break;
                    }
                };
                // Backpressure: a client's requests wait while its queue of responses is full.
                let Ok(room) = out.clone().reserve_owned().await else { break };
                let message = match request {
                    RequestUnion::CreateRequest(mut request) => {
                        // An empty key stands for the smallest possible key.
                        if request.key.is_empty() {
                            request.key = Bytes::from_static(&[0]);
                        }
                        let wants = |rights: &Rights<'_>| rights.read(&request.key, &request.range_end);
                        match core.authorize(&core.node.view(), &credentials, wants).await {
                            Ok(()) => HubRequest::Create { stream, request, room },
                            Err(status) => {
                                room.send(Ok(forbidden(core.header_now(), &status)));
                                continue;
                            }
                        }
                    }
                    RequestUnion::CancelRequest(request) => {
                        HubRequest::Cancel { stream, watch_id: request.watch_id, room }
                    }
                    RequestUnion::ProgressRequest(_) => HubRequest::Progress { stream, room },
                };
                if hub.send(message).await.is_err() {
                    // The member stops. An end without an error would signal to clients that there is nothing more to watch.
                    let _ = out.try_send(Err(ErrorKind::Stopped.into()));
                    break;
                }
            }
            metrics.watching.streams.fetch_sub(1, Ordering::Relaxed);
            let _ = hub.send(HubRequest::Close { stream }).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }
}

/// Builds etcd's response to a watch on keys that the caller may not read.
fn forbidden(header: Option<ResponseHeader>, status: &Status) -> WatchResponse {
    let cancel_reason = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
    WatchResponse { header, watch_id: -1, created: true, canceled: true, cancel_reason, ..Default::default() }
}
