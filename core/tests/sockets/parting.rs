//! Leaving and stopping on real loopback sockets, as the other members see it.

use std::sync::mpsc;

use crate::support::{LIMIT, Witness, calm, cluster};
use bruit_core::engine::Sending::Reliable;
use bruit_core::error::Code;
use bruit_core::message::Body;
use bruit_core::runtime::{Message, NodeState, Wait};

const LONG: Wait = Wait::For(LIMIT);

/// The member that sends requests, the member that leaves, and one more, with timeouts so long that a busy machine
/// causes no false suspicion.
fn three() -> [Witness; 3] {
    cluster(3, calm).try_into().unwrap_or_else(|_| unreachable!("there are three"))
}

/// The messages that a node receives under a topic.
fn hear(witness: &Witness, topic: &str) -> mpsc::Receiver<Message> {
    let (tell, told) = mpsc::channel();
    witness.node.on_message(topic, Box::new(move |message| _ = tell.send(message.clone()))).unwrap();
    told
}

type Answers = mpsc::Receiver<Result<Body, bruit_core::Error>>;

fn ask(by: &Witness, whom: &str, topic: &str) -> Answers {
    let (tell, told) = mpsc::channel();
    by.node.request_start(whom, topic, b"?", Some(LIMIT), Box::new(move |answer| _ = tell.send(answer))).unwrap();
    told
}

fn refusal(answers: &Answers) -> String {
    let error = answers.recv_timeout(LIMIT).expect("the request ends").expect_err("nobody answers it");
    assert_eq!(error.code, Code::Unreachable, "{error}");
    error.text.to_string()
}

#[test]
fn a_leave_delivers_waiting_messages_and_the_reply_to_a_slow_request() {
    let [a, b, c] = three();
    let (slow, chat) = (hear(&b, "slow"), hear(&c, "chat"));
    let answers = ask(&a, "n001", "slow");
    let request = slow.recv_timeout(LIMIT).expect("the handler has it");
    for i in 0..10u8 {
        b.node.send("n002", "chat", &vec![i; [10, 100_000][usize::from(i % 2)]], Reliable, Wait::Now).unwrap();
    }
    std::thread::scope(|scope| {
        let leaving = scope.spawn(|| b.node.leave(LONG));
        b.until("it is leaving", |b| b.node.state() == NodeState::Leaving);
        let text = refusal(&ask(&a, "n001", "slow"));
        assert!(text.contains("n001 is leaving"), "{text}");
        b.node.send("n002", "chat", b"last", Reliable, Wait::Now).expect("whoever answers may send");
        request.reply(b"done").expect("there is time for the answer");
        assert_eq!(leaving.join().unwrap(), Ok(()));
    });
    b.crash();
    assert_eq!(answers.recv_timeout(LIMIT).unwrap().expect("an answer").data(), b"done");
    let come: Vec<u8> = (0..11).map(|_| chat.recv_timeout(LIMIT).expect("each message comes").data()[0]).collect();
    assert_eq!(come, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, b'l']);
}

#[test]
fn requests_that_no_reader_has_taken_are_refused_when_the_node_leaves() {
    let [a, b, _c] = three();
    let queue = b.node.message_queue("work").unwrap();
    let answers = ask(&a, "n001", "work");
    assert!(queue.wait(LONG));
    assert_eq!(b.node.leave(LONG), Ok(()));
    let text = refusal(&answers);
    assert!(text.contains("n001 is leaving"), "{text}");
    assert_eq!(b.stat("leave_requests_failed"), 0);
}

#[test]
fn a_leave_in_a_handler_does_not_wait_for_that_handlers_reply() {
    let [a, b, _c] = three();
    let (node, (tell, told)) = (b.node.clone(), mpsc::channel());
    b.node.on_message("quit", Box::new(move |_| _ = tell.send(node.leave(Wait::Forever)))).unwrap();
    let answers = ask(&a, "n001", "quit");
    assert_eq!(told.recv_timeout(LIMIT).expect("the leave ends"), Ok(()));
    refusal(&answers);
}

#[test]
fn a_stop_without_a_leave_ends_the_requests_of_others() {
    let [a, b, _c] = three();
    let slow = hear(&b, "slow");
    let answers = ask(&a, "n001", "slow");
    let _request = slow.recv_timeout(LIMIT).expect("the handler has it");
    b.node.stop(LONG).unwrap();
    let text = refusal(&answers);
    assert!(text.contains("n001 was stopped"), "{text}");
}

#[test]
fn a_stop_without_a_leave_fails_the_streams_that_are_still_written() {
    let [a, b, _c] = three();
    let (tell, told) = mpsc::channel();
    a.node.on_stream("file", Box::new(move |stream| _ = tell.send(stream))).unwrap();
    let written = b.node.open_stream("n000", "file", false).unwrap();
    written.write(b"half", LONG).unwrap();
    let read = told.recv_timeout(LIMIT).expect("the stream comes");
    let mut part = [0; 10];
    assert_eq!(read.read(&mut part, LONG), Ok(4));
    b.node.stop(LONG).unwrap();
    let error = read.read(&mut part, LONG).expect_err("half is not the whole");
    // The reset races with the closing of the sockets, which also shows that the writer has gone.
    let is_explained = error.text.contains("was stopped") || error.text.contains("is dead or has left");
    assert!(error.code == Code::Unreachable && is_explained, "{error}");
}
