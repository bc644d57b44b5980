//! Two nodes under tokio, and under smol's executor. Neither runtime needs its own timers or sockets for them.

use crate::support::in_time::in_time;
use crate::support::{SOON, node};
use async_executor::Executor;
use bruit::{Heard, MessageQueue, MixedQueue, Node, Sending, Stream, Wait};
use futures_lite::future::block_on;
use futures_lite::{AsyncWriteExt, io};
use tokio_util::compat::{FuturesAsyncReadCompatExt, FuturesAsyncWriteCompatExt};

/// Ten times as much as may arrive without being read.
fn goods() -> Vec<u8> {
    (0..10_000_000u32).map(|number| (number / 7) as u8).collect()
}

struct Shop {
    orders: MessageQueue,
    notes: MessageQueue,
    deliveries: MixedQueue,
    _node: Node,
}

fn customer_and_shop() -> (Node, Shop) {
    let (customer, shop) = (node("customer"), node("shop"));
    let (orders, notes) = (shop.message_queue("orders").unwrap(), shop.message_queue("notes").unwrap());
    let deliveries = shop.mixed_queue(0, 1).unwrap();
    deliveries.listen_to_streams("goods").unwrap();
    customer.join(&[&shop.address().unwrap().to_string()], SOON).unwrap();
    (customer, Shop { orders, notes, deliveries, _node: shop })
}

impl Shop {
    /// Answers a request, takes a message, and then a stream.
    async fn serve(&mut self) -> Stream {
        let order = self.orders.next().await.unwrap();
        order.reply(&[order.data(), b" is welcome"].concat()).unwrap();
        assert_eq!(self.notes.next().await.unwrap().data(), b"it comes at once");
        match self.deliveries.next().await {
            Some(Heard::Stream(stream)) => stream,
            other => panic!("expected a stream: {other:?}"),
        }
    }
}

async fn deliver(customer: &Node) -> Stream {
    let reply = customer.request_async("shop", "orders", b"a delivery", None).await.unwrap();
    assert_eq!(reply.data(), b"a delivery is welcome");
    customer.send("shop", "notes", b"it comes at once", Sending::Reliable, Wait::Now).unwrap();
    customer.open_stream("shop", "goods", false).unwrap()
}

#[test]
fn nodes_talk_in_tasks_of_tokio() {
    let received = in_time(|| {
        let (customer, mut shop) = customer_and_shop();
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let received = tokio::spawn(async move {
                let (mut stream, mut all) = (shop.serve().await.compat(), Vec::new());
                tokio::io::copy(&mut stream, &mut all).await.unwrap();
                all
            });
            let mut stream = deliver(&customer).await.compat_write();
            tokio::io::copy(&mut &goods()[..], &mut stream).await.unwrap();
            tokio::io::AsyncWriteExt::shutdown(&mut stream).await.unwrap();
            received.await.unwrap()
        })
    });
    assert!(received == goods(), "{} bytes", received.len());
}

#[test]
fn nodes_talk_in_tasks_of_smol() {
    let received = in_time(|| {
        let ((customer, mut shop), executor) = (customer_and_shop(), Executor::new());
        block_on(executor.run(async {
            let received = executor.spawn(async move {
                let (stream, mut all) = (shop.serve().await, Vec::new());
                io::copy(stream, &mut all).await.unwrap();
                all
            });
            let mut stream = deliver(&customer).await;
            io::copy(&goods()[..], &mut stream).await.unwrap();
            AsyncWriteExt::close(&mut stream).await.unwrap();
            received.await
        }))
    });
    assert!(received == goods(), "{} bytes", received.len());
}
