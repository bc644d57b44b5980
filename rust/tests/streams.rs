//! Byte streams in tasks of any executor: `AsyncRead` and `AsyncWrite`, between two nodes.

use std::thread;

use crate::support::in_time::in_time;
use crate::support::{SOON, node};
use bruit::{Code, Error, Heard, Node, Stream, Wait};
use futures_lite::future::{block_on, poll_once, zip};
use futures_lite::{AsyncReadExt, AsyncWriteExt, io};

/// Two nodes, and both ends of a stream between them.
fn streams(compress: bool) -> ([Node; 2], Stream, Stream) {
    let (a, b) = (node("a"), node("b"));
    let mut opened = b.mixed_queue(0, 1).unwrap();
    opened.listen_to_streams("bytes").unwrap();
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    let near = a.open_stream("b", "bytes", compress).unwrap();
    let Some(Heard::Stream(far)) = run(async move { opened.next().await }) else { panic!("no stream came") };
    ([a, b], near, far)
}

fn run<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> T {
    in_time(|| block_on(task))
}

/// Several times as much as may arrive without being read.
fn much() -> Vec<u8> {
    (0..4_000_000u32).map(|number| (number / 7) as u8).collect()
}

#[test]
fn tasks_read_and_write_both_ends_at_the_same_time() {
    for compress in [false, true] {
        let (_nodes, near, far) = streams(compress);
        let received = run(async move {
            let echo = async {
                io::copy(&far, &far).await.unwrap();
                far.shutdown().unwrap();
            };
            let write = async {
                (&near).write_all(&much()).await.unwrap();
                AsyncWriteExt::close(&mut &near).await.unwrap();
            };
            let read = async {
                let mut all = Vec::new();
                (&near).read_to_end(&mut all).await.unwrap();
                all
            };
            zip(zip(echo, write), read).await.1
        });
        assert!(received == much(), "{} bytes, compressed: {compress}", received.len());
    }
}

#[test]
fn a_writer_sleeps_until_the_other_side_has_read() {
    let (_nodes, near, mut far) = streams(false);
    let (data, mut written) = (much(), 0);
    while let Some(count) = block_on(poll_once(AsyncWriteExt::write(&mut &near, &data[written..]))) {
        written += count.unwrap();
    }
    assert!(0 < written && written < data.len() / 2, "{written} bytes went into the window");
    // The write that found no room was dropped, and has written nothing.
    let rest = data[written..].to_vec();
    let writer = thread::spawn(move || run(async move { (&near).write_all(&rest).await.map(|()| near) }));
    let received = run(async move {
        let mut all = vec![0; much().len()];
        far.read_exact(&mut all).await.map(|()| all)
    });
    writer.join().unwrap().unwrap();
    assert!(received.unwrap() == data);
}

#[test]
fn a_dropped_read_takes_nothing_from_the_stream() {
    let (_nodes, near, mut far) = streams(false);
    let mut buffer = [0; 5];
    assert!(block_on(poll_once(AsyncReadExt::read(&mut &far, &mut buffer))).is_none());
    near.write(b"hello", Wait::Now).unwrap();
    let read = run(async move { far.read_exact(&mut buffer).await.map(|()| buffer) });
    assert_eq!(&read.unwrap(), b"hello");
}

#[test]
fn the_end_of_a_stream_wakes_its_tasks_with_the_reason() {
    let waits =
        |stream: Stream| thread::spawn(move || run(async move { AsyncReadExt::read(&mut &stream, &mut [0]).await }));
    let why = |read: io::Result<usize>| {
        let error = read.unwrap_err();
        error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()).cloned().expect("an error of bruit")
    };
    let (_nodes, near, far) = streams(false);
    let reader = waits(near);
    far.fail(Code::Remote, "the disk is full");
    let error = why(reader.join().unwrap());
    assert_eq!((error.code, &*error.text), (Code::Remote, "the disk is full"));

    let ([a, _b], near, _far) = streams(false);
    let reader = waits(near);
    a.free().unwrap();
    assert_eq!(why(reader.join().unwrap()).code, Code::Canceled);
}
