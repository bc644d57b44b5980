//! Members that reach the others only through HTTP: directly, and behind the web servers of docs/operations/transports.md.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::{LIMIT, Witness, all_list, config, eventually, free_address, set};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::error::Code;
use bruit_core::message::ToAll;
use bruit_core::runtime::{Node, Wait};
use bruit_core::view::{EventKind, MemberState};

const LONG: Wait = Wait::For(LIMIT);

/// A member in a network that lets out nothing but HTTPS. Nobody listens at the address that it advertises.
fn hidden(name: &str, seeds: &[&str]) -> Config {
    let mut config = config(name, seeds);
    set(&mut config, "advertise", &free_address().to_string());
    set(&mut config, "transport", "tcp");
    set(&mut config, "reachable", "false");
    config
}

/// A member that accepts WebSockets at this port. Nobody listens at the address that it advertises either.
fn server(change: impl FnOnce(&mut Config)) -> (Witness, SocketAddr) {
    let (mut config, at) = (config("a", &[]), free_address());
    set(&mut config, "advertise", &free_address().to_string());
    set(&mut config, "websocket", &at.to_string());
    change(&mut config);
    (Witness::start(&config), at)
}

/// A file of `tests/samples/certificates`.
fn file(name: &str) -> String {
    format!("{}/tests/samples/certificates/{name}.pem", env!("CARGO_MANIFEST_DIR"))
}

/// The texts of the warnings about connections.
fn warnings(node: &Witness) -> Vec<String> {
    let events = node.events().into_iter().filter(|event| event.kind == EventKind::Warning);
    events
        .filter_map(|event| event.text)
        .map(|text| text.to_string())
        .filter(|t| t.contains("cannot connect"))
        .collect()
}

/// How long a request and its reply take.
fn median_of_requests(from: &Node, to: &str) -> Duration {
    let time = |_| {
        let start = Instant::now();
        from.request(to, "t", b"?", LONG).unwrap();
        start.elapsed()
    };
    let mut times: Vec<Duration> = (0..200).map(time).collect();
    times.sort();
    times[times.len() / 2]
}

#[test]
fn a_member_that_reaches_another_only_by_websocket_does_everything_that_others_do() {
    let (a, at) = server(|_| {});
    let start = Instant::now();
    let nodes = [a, Witness::start(&hidden("b", &[&format!("ws://{at}")]))];
    while nodes[1].alive() < 2 {
        thread::yield_now();
    }
    println!("joined after {:?}", start.elapsed());
    all_list(&nodes, 2);

    let (tell, told) = channel();
    for node in &nodes {
        let (tell, name) = (tell.clone(), node.name());
        let handler = move |message: &bruit_core::runtime::Message| {
            let _ = tell.send((name.clone(), message.data().to_vec()));
            let _ = message.reply(b"yes");
        };
        node.node.on_message("t", Box::new(handler)).unwrap();
    }
    let [a, b] = nodes.each_ref().map(|node| &node.node);
    let large = vec![7; 1_000_000];
    for (from, to) in [(a, "b"), (b, "a")] {
        from.send(to, "t", &large, Sending::Reliable, LONG).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), (to.into(), large.clone()));
        assert_eq!(from.request(to, "t", b"?", LONG).unwrap().data(), b"yes");
        assert_eq!(told.recv_timeout(LIMIT).unwrap().0, to);
        from.broadcast("t", b"all", ToAll::default(), LONG).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), (to.into(), b"all".to_vec()));
    }
    println!("a request takes {:?} by WebSocket", median_of_requests(a, "b"));
    assert_eq!((nodes[0].stat("websockets_accepted"), nodes[0].stat("links_accepted")), (1, 1));
    assert_eq!(nodes[1].stat("links_accepted"), 0);

    b.leave(LONG).unwrap();
    nodes[0].until("b has left", |a| a.state_of("b") == Some(MemberState::Left));

    let direct = crate::support::cluster(2, |config| set(config, "transport", "tcp"));
    direct[1].node.on_message("t", Box::new(|message| _ = message.reply(b"yes"))).unwrap();
    println!("a request takes {:?} by TCP", median_of_requests(&direct[0].node, "n001"));
}

/// Forwards connections, and breaks them on request.
struct Wire {
    at: SocketAddr,
    open: Arc<Mutex<Vec<TcpStream>>>,
}

impl Wire {
    fn to(target: SocketAddr) -> Wire {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let wire = Wire { at: listener.local_addr().unwrap(), open: Arc::default() };
        let open = wire.open.clone();
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(target) else { continue };
                open.lock().unwrap().push(near.try_clone().unwrap());
                for (mut from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                    thread::spawn(move || {
                        let _ = io::copy(&mut from, &mut to);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        wire
    }

    fn cut(&self) {
        for stream in self.open.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

#[test]
fn a_broken_link_is_made_again_through_http() {
    let (a, at) = server(|_| {});
    let wire = Wire::to(at);
    let nodes = [a, Witness::start(&hidden("b", &[&format!("ws://{}", wire.at)]))];
    all_list(&nodes, 2);
    for count in 2..5 {
        wire.cut();
        nodes[0].until("it is connected again", |a| a.stat("websockets_accepted") >= count);
        nodes[1].node.request("a", "nothing", b"", LONG).unwrap_err();
    }
    all_list(&nodes, 2);
}

#[test]
fn a_refused_member_gives_one_warning_with_the_cause() {
    let (a, at) = server(|config| {
        set(config, "websocket_token", "secret");
        set(config, "websocket_cert", &file("cert"));
        set(config, "websocket_key", &file("key"));
    });
    let url = format!("wss://localhost:{}", at.port());
    for (token, ca, cause) in [("other", "ca", "websocket_token"), ("secret", "other-ca", "websocket_ca")] {
        let mut config = hidden("b", &[&url]);
        set(&mut config, "websocket_token", token);
        set(&mut config, "websocket_ca", &file(ca));
        let b = Witness::start(&config);
        b.until("it has tried often", |b| b.stat("links_refused") >= 3);
        let warnings = warnings(&b);
        assert!(warnings.len() == 1 && warnings[0].contains(&url) && warnings[0].contains(cause), "{warnings:?}");
        assert!(!warnings[0].contains("secret"));
    }
    a.until("it has counted them", |a| a.stat("websockets_refused") >= 3 && a.stat("websockets_failed") >= 3);

    let mut config = hidden("b", &[&url]);
    set(&mut config, "websocket_token", "secret");
    set(&mut config, "websocket_ca", &file("ca"));
    all_list(&[a, Witness::start(&config)], 2);
}

#[test]
fn options_that_cannot_work_are_refused_before_the_start() {
    let refused = |change: &dyn Fn(&mut Config)| {
        let mut config = config("a", &[]);
        change(&mut config);
        Node::new(&config, None).and_then(|node| node.start()).unwrap_err()
    };
    let at = free_address().to_string();
    let half = refused(&|config| {
        set(config, "websocket", &at);
        set(config, "websocket_cert", &file("cert"));
    });
    assert!(half.code == Code::Invalid && half.text.contains("websocket_key"), "{half}");
    let wrong = refused(&|config| {
        set(config, "websocket", &at);
        set(config, "websocket_cert", &file("cert"));
        set(config, "websocket_key", &file("other-key"));
    });
    assert!(wrong.code == Code::Invalid && wrong.text.contains("does not match"), "{wrong}");
    let _taken = TcpListener::bind(&at).unwrap();
    let taken = refused(&|config| set(config, "websocket", &at));
    assert!(taken.text.contains("websocket"), "{taken}");

    let mut config = config("a", &[]);
    let token = config.set("websocket_token", "not a token").unwrap_err();
    assert!(!token.text.contains("not a token"), "{token}");
    set(&mut config, "websocket_token", "secret");
    assert_eq!(config.get("websocket_token").unwrap(), "***");
    assert!(!format!("{config:?}").contains("secret"));
    for seed in ["ws://", "wss://a:0", "wss://a/b c", "wss://user@a/"] {
        assert_eq!(config.add_seed(seed).unwrap_err().code, Code::Address, "{seed}");
    }
}

/// A web server with a configuration from the documentation. It ends with the test.
struct Daemon {
    process: Child,
    dir: PathBuf,
}

impl Daemon {
    /// `None`, with a sentence, if the program is not installed. `wrap` completes the text, which is in that directory.
    fn start(
        program: &str,
        arguments: &[&str],
        at: SocketAddr,
        member: SocketAddr,
        wrap: impl Fn(&str, &str) -> String,
    ) -> Option<Daemon> {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operations/transports.md");
        let page = std::fs::read_to_string(page).unwrap();
        let (_, block) = page.split_once(&format!("```{program}\n")).unwrap();
        let dir = std::env::temp_dir().join(format!("bruit-{program}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let [cert, key] = ["cert", "key"].map(|name| std::fs::read_to_string(file(name)).unwrap());
        // nginx reads the key from a file of its own, and HAProxy from the one with the certificate.
        let (both, alone) = (dir.join("both.pem"), dir.join("key.pem"));
        std::fs::write(&both, cert + &key).unwrap();
        std::fs::write(&alone, key).unwrap();
        let text = block.split("```").next().unwrap();
        let text = text.replace("/etc/ssl/gossip.example.pem", both.to_str().unwrap());
        let text = text.replace("/etc/ssl/gossip.example.key", alone.to_str().unwrap());
        let text = text.replace("127.0.0.1:8080", &member.to_string());
        let text = text.replace("listen 443", &format!("listen {at}")).replace("bind :443", &format!("bind {at}"));
        let place = dir.to_str().unwrap().to_owned();
        std::fs::write(dir.join("conf"), wrap(&text, &place)).unwrap();
        let log = std::fs::File::create(dir.join("log")).unwrap();
        let begun = Command::new(program)
            .args(arguments)
            .arg(dir.join("conf"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        let process = match begun {
            Ok(process) => process,
            Err(e) => {
                println!("not tested: {program} cannot be started ({e})");
                let _ = std::fs::remove_dir_all(&dir);
                return None;
            }
        };
        let daemon = Daemon { process, dir };
        let state = || std::fs::read_to_string(daemon.dir.join("log")).unwrap_or_default();
        eventually("it listens", || TcpStream::connect(at).is_ok(), state);
        Some(daemon)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Two members, the second one behind the web server, until the first one has stopped. Then the second one is told why it
/// cannot connect.
fn join_behind(at: SocketAddr, a: Witness, causes: &[&str]) {
    let mut config = hidden("b", &[&format!("wss://localhost:{}/bruit", at.port())]);
    set(&mut config, "websocket_ca", &file("ca"));
    let nodes = [a, Witness::start(&config)];
    all_list(&nodes, 2);
    let large = vec![7; 1_000_000];
    nodes[1].node.send("a", "t", &large, Sending::Reliable, LONG).unwrap();
    nodes[0].node.send("b", "t", &large, Sending::Reliable, LONG).unwrap();
    let [a, b] = nodes;
    a.crash();
    let is_cause = |text: &String| causes.iter().any(|cause| text.contains(cause));
    b.until("it learns why", |b| warnings(b).iter().any(is_cause));
}

fn behind(config: &mut Config) {
    set(config, "websocket_path", "/bruit");
}

#[test]
fn members_meet_behind_nginx() {
    let ((a, member), at) = (server(behind), free_address());
    let wrap = |text: &str, dir: &str| {
        let paths: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {dir}/{name};\n"))
            .concat();
        format!(
            "daemon off;\nmaster_process off;\npid {dir}/pid;\nerror_log stderr;\nevents {{}}\n\
             http {{\naccess_log off;\n{paths}{text}}}\n"
        )
    };
    if let Some(_daemon) = Daemon::start("nginx", &["-e", "stderr", "-c"], at, member, wrap) {
        join_behind(at, a, &["HTTP 502"]);
    }
}

#[test]
fn members_meet_behind_haproxy() {
    let ((a, member), at) = (server(behind), free_address());
    if let Some(_daemon) = Daemon::start("haproxy", &["-db", "-f"], at, member, |text, _| text.into()) {
        // HAProxy waits for some seconds until it says that the member is gone.
        join_behind(at, a, &["HTTP 503", "no answer to the HTTP request"]);
    }
}
