//! Errors: which of them the other member's application has caused.

use crate::support::{SOON, node};
use bruit::{Code, Error};

#[test]
fn an_error_tells_whether_the_other_application_caused_it() {
    let (a, b) = (node("a"), node("b"));
    b.on_message("fails", Box::new(|request| _ = request.fail(Code::Remote, "the disk is full"))).unwrap();
    b.on_message("is silent", Box::new(|_| {})).unwrap();
    b.on_message("has no key", Box::new(|request| _ = request.fail(Code::NotFound, "no such key"))).unwrap();
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    let ask = |to, topic| -> Error { a.request(to, topic, b"", SOON).unwrap_err() };
    for (topic, code) in [("fails", Code::Remote), ("is silent", Code::NoReply), ("nobody listens", Code::NoHandler)] {
        let error = ask("b", topic);
        assert!(error.code == code && error.is_remote(), "{error}");
    }
    // The same code from the handler, and from this node: the error cannot say which.
    for (to, topic) in [("b", "has no key"), ("nobody", "fails")] {
        let error = ask(to, topic);
        assert!(error.code == Code::NotFound && !error.is_remote(), "{error}");
    }
}
