//! Request/reply: a key-value store that serves "set" and "get" requests from other members, and returns errors to the
//! caller.
//!
//! ```sh
//! cargo run --bin request_reply store 127.0.0.1:0                         # store is at 127.0.0.1:40123
//! cargo run --bin request_reply ask 127.0.0.1:40123 set color=blue        # in another terminal: ok
//! cargo run --bin request_reply ask 127.0.0.1:40123 get color             # blue
//! ```

use std::collections::BTreeMap;
use std::io;
use std::process::exit;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bruit::{Code, Config, Node, Profile, Result, Wait};

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["store", bind] => store(bind),
        ["ask", address, topic, text] => ask(address, topic, text),
        _ => {
            eprintln!("usage: request_reply store ADDRESS, or request_reply ask ADDRESS set|get TEXT");
            exit(2);
        }
    }
}

fn store(bind: &str) -> Result<()> {
    let node = join("store", bind, None)?;
    let texts = Arc::new(Mutex::new(BTreeMap::new()));
    let written = texts.clone();
    node.on_message(
        "set",
        Box::new(move |request| {
            let text = String::from_utf8_lossy(request.data());
            let _ = match text.split_once('=') {
                Some((key, value)) => {
                    written.lock().unwrap().insert(key.to_owned(), value.to_owned());
                    request.reply(b"ok")
                }
                None => request.fail(Code::Invalid, "expected key=value"),
            };
        }),
    )?;
    node.on_message(
        "get",
        Box::new(move |request| {
            let _ = match texts.lock().unwrap().get(&*String::from_utf8_lossy(request.data())) {
                Some(value) => request.reply(value.as_bytes()),
                None => request.fail(Code::NotFound, "no such key"),
            };
        }),
    )?;
    println!("store is at {}", node.address()?);
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    node.leave(Wait::Forever)
}

fn ask(address: &str, topic: &str, text: &str) -> Result<()> {
    let node = join("", "127.0.0.1:0", Some(address))?;
    let reply = node.request("store", topic, text.as_bytes(), Wait::For(Duration::from_secs(10)));
    node.leave(Wait::Forever)?;
    println!("{}", String::from_utf8_lossy(reply?.data()));
    Ok(())
}

fn join(name: &str, bind: &str, seed: Option<&str>) -> Result<Node> {
    let config = Config::builder(Profile::Lan).name(name).bind(bind).seeds(seed).build()?;
    bruit::join(&config, Wait::For(Duration::from_secs(10)))
}
