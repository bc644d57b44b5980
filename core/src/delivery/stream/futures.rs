//! `AsyncRead` and `AsyncWrite` for streams, with the `futures-io` feature.
//!
//! A poll never blocks: the thread that supplies data or window space wakes the task. Futures hold no state between
//! polls, so they are cancel-safe.

use std::io::Result;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_io::{AsyncRead, AsyncWrite};

use super::{Stream, io_error};

/// With `&Stream`, one task can read while another writes.
impl AsyncRead for &Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut [u8]) -> Poll<Result<usize>> {
        self.check().map_err(io_error)?;
        if into.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.pipe.readers.poll(cx, || ready(self.pipe.try_read(into)))
    }
}

impl AsyncWrite for &Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<Result<usize>> {
        self.check().map_err(io_error)?;
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.pipe.writers.poll(cx, || ready(self.pipe.try_write(data)))
    }

    /// There is no buffer to flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// [`Stream::shutdown`]: the other side reads to the end, and this side can still read.
    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(self.shutdown().map_err(io_error))
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut [u8]) -> Poll<Result<usize>> {
        Pin::new(&mut &*self).poll_read(cx, into)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut &*self).poll_write(cx, data)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut &*self).poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut &*self).poll_close(cx)
    }
}

fn ready(tried: bruit_proto::Result<Option<usize>>) -> Poll<Result<usize>> {
    match tried {
        Ok(Some(count)) => Poll::Ready(Ok(count)),
        Ok(None) => Poll::Pending,
        Err(error) => Poll::Ready(Err(io_error(error))),
    }
}
