//! Members that reach each other only through a proxy, on real loopback sockets.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;

use crate::support::{LIMIT, Witness, config, eventually, set};
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::runtime::Wait;
use bruit_core::view::EventKind;

/// A SOCKS5 and CONNECT proxy of this test. It knows one name, and wants a password if it has one.
struct Proxy {
    address: SocketAddr,
    /// The places that it was asked for.
    asked: Arc<Mutex<Vec<String>>>,
    ended: Arc<AtomicBool>,
}

#[derive(Clone)]
struct Rules {
    name: &'static str,
    stands_for: SocketAddr,
    password: Option<&'static str>,
}

impl Proxy {
    fn start(rules: Rules) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, asked, ended) =
            (listener.local_addr().unwrap(), Arc::default(), Arc::new(AtomicBool::new(false)));
        let (notes, is_over): (Arc<Mutex<Vec<String>>>, _) = (Arc::clone(&asked), ended.clone());
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_over.load(SeqCst)) {
                let (rules, notes) = (rules.clone(), notes.clone());
                // An error ends the connection, as a proxy does.
                thread::spawn(move || serve(client, &rules, &notes));
            }
        });
        Proxy { address, asked, ended }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.ended.store(true, SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(client: TcpStream, rules: &Rules, notes: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut first = [0];
    client.peek(&mut first)?;
    let server = if first[0] == 5 { socks(&client, rules, notes)? } else { http(&client, rules, notes)? };
    let Some(server) = server else { return Ok(()) };
    let (mut up, mut down) = ((client.try_clone()?, server.try_clone()?), (server, client));
    let pump = |(from, to): &mut (TcpStream, TcpStream)| {
        let _ = io::copy(from, to);
        let _ = to.shutdown(Shutdown::Both);
    };
    let back = thread::spawn(move || pump(&mut down));
    pump(&mut up);
    let _ = back.join();
    Ok(())
}

fn connect(place: &str, rules: &Rules, notes: &Mutex<Vec<String>>) -> io::Result<TcpStream> {
    notes.lock().unwrap().push(place.into());
    let (host, port) = place.rsplit_once(':').unwrap();
    if host == rules.name {
        return TcpStream::connect(rules.stands_for);
    }
    assert_eq!(host, "127.0.0.1", "the test names nothing else");
    TcpStream::connect(("127.0.0.1", port.parse().unwrap()))
}

fn socks(client: &TcpStream, rules: &Rules, notes: &Mutex<Vec<String>>) -> io::Result<Option<TcpStream>> {
    let read = |n: usize| {
        let (mut client, mut bytes) = (client, vec![0; n]);
        client.read_exact(&mut bytes).map(|()| bytes)
    };
    let write = |bytes: &[u8]| {
        let mut client = client;
        client.write_all(bytes)
    };
    let ways = read(2)?[1];
    let ways = read(ways.into())?;
    if let Some(password) = rules.password {
        if !ways.contains(&2) {
            write(&[5, 255])?;
            return Ok(None);
        }
        write(&[5, 2])?;
        let user = read(2)?[1];
        read(user.into())?;
        let length = read(1)?[0];
        let is_right = read(length.into())? == password.as_bytes();
        write(&[1, u8::from(!is_right)])?;
        if !is_right {
            return Ok(None);
        }
    } else {
        write(&[5, 0])?;
    }
    let host = match read(4)?[3] {
        1 => read(4)?.iter().map(u8::to_string).collect::<Vec<_>>().join("."),
        _ => {
            let length = read(1)?[0];
            String::from_utf8(read(length.into())?).unwrap()
        }
    };
    let port = u16::from_be_bytes(read(2)?.try_into().unwrap());
    let server = connect(&format!("{host}:{port}"), rules, notes);
    let status = if server.is_ok() { 0 } else { 5 };
    write(&[5, status, 0, 1, 0, 0, 0, 0, 0, 0])?;
    Ok(server.ok())
}

fn http(mut client: &TcpStream, rules: &Rules, notes: &Mutex<Vec<String>>) -> io::Result<Option<TcpStream>> {
    // The client sends nothing after its request until it has an answer.
    let lines: Vec<String> =
        BufReader::new(client).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    // "me:secret"
    let has_login = lines.contains(&"Proxy-Authorization: Basic bWU6c2VjcmV0".into());
    if rules.password.is_some() && !has_login {
        client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")?;
        return Ok(None);
    }
    let server = connect(lines[0].split(' ').nth(1).unwrap(), rules, notes);
    let answer = if server.is_ok() { "200 OK" } else { "502 Bad Gateway" };
    client.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes())?;
    Ok(server.ok())
}

fn proxied(name: &str, scheme: &str, proxy: &Proxy, seed: &str) -> Config {
    let mut config = config(name, &[seed]);
    set(&mut config, "proxy", &format!("{scheme}{}", proxy.address));
    config
}

#[test]
fn a_member_behind_a_proxy_joins_by_a_name_that_only_the_proxy_knows() {
    let a = Witness::start(&config("a", &[]));
    let rules = Rules { name: "a.invalid", stands_for: a.address().parse().unwrap(), password: Some("secret") };
    let proxy = Proxy::start(rules);
    for (name, scheme) in [("socks", "socks5://me:secret@"), ("http", "http://me:secret@")] {
        let b = Witness::start(&proxied(name, scheme, &proxy, "a.invalid:7000"));
        b.until("it is a member", |w| w.alive() == 2);
        a.until("it is listed", |w| w.alive() == 2);
        let (tell, told) = channel();
        b.node.on_message("t", Box::new(move |message| _ = tell.send(message.data().len()))).unwrap();
        a.node.send(name, "t", &[7; 100_000], Sending::Reliable, Wait::For(LIMIT)).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), 100_000);
        let sent = b.stat("acks");
        b.until("pings are answered", |w| w.stat("acks") > sent + 3);
        assert_eq!((b.stat("datagrams_out"), b.stat("datagrams_in")), (0, 0));
        assert!(!a.told(EventKind::Suspect, name), "{}", a.describe());
        assert_eq!(proxy.asked.lock().unwrap()[0], "a.invalid:7000");
        b.node.leave(Wait::For(LIMIT)).unwrap();
        a.until("it has left", |w| w.alive() == 1);
    }
}

#[test]
fn what_is_wrong_with_a_proxy_is_one_warning_without_the_password() {
    let nobody: SocketAddr = crate::support::free_address();
    let proxy = Proxy::start(Rules { name: "", stands_for: nobody, password: Some("secret") });
    let web = TcpListener::bind("127.0.0.1:0").unwrap();
    let web = (
        web.local_addr().unwrap(),
        thread::spawn(move || {
            for mut client in web.incoming().flatten().take(3) {
                let _ = client.read(&mut [0; 1024]);
                let _ = client.write_all(b"HTTP/1.1 302 Found\r\nLocation: /login\r\n\r\n<html>");
            }
        }),
    );
    let cases = [
        (format!("socks5://{}", proxy.address), "requires a user name and a password"),
        (format!("socks5://me:hunter2@{}", proxy.address), "refuses this user name and password"),
        (format!("http://me:hunter2@{}", proxy.address), "refuses this user name and password"),
        (format!("http://{}", web.0), "answers with a page instead of a connection (HTTP/1.1 302 Found)"),
        (format!("socks5://{nobody}"), "cannot connect to it"),
    ];
    for (url, expected) in cases {
        let mut config = config("b", &["127.0.0.1:1"]);
        set(&mut config, "proxy", &url);
        let b = Witness::start(&config);
        let warnings = |w: &Witness| -> Vec<String> {
            let texts = w.events().into_iter().filter_map(|e| e.text.map(|text| text.to_string()));
            texts.filter(|text| text.contains("cannot connect to 127.0.0.1:1")).collect()
        };
        b.until("it is warned", |w| !warnings(w).is_empty());
        let told = warnings(&b);
        assert!(told[0].contains(expected) && !told[0].contains("hunter2"), "{told:?}");
        let refused = b.stat("links_refused");
        if !url.contains(&web.0.to_string()) {
            eventually("it is tried again", || b.stat("links_refused") > refused + 2, || b.describe());
            assert_eq!(warnings(&b).len(), 1, "{told:?}");
        }
    }
}

#[test]
fn a_seed_by_websocket_is_reached_through_the_proxy() {
    let (port, mut config) = (crate::support::free_address(), config("a", &[]));
    set(&mut config, "websocket", &port.to_string());
    let a = Witness::start(&config);
    let proxy = Proxy::start(Rules { name: "web.invalid", stands_for: port, password: Some("secret") });
    for (name, scheme) in [("socks", "socks5://me:secret@"), ("http", "http://me:secret@")] {
        let accepted = a.stat("websockets_accepted");
        let b = Witness::start(&proxied(name, scheme, &proxy, "ws://web.invalid"));
        b.until("it is a member", |w| w.alive() == 2);
        assert!(a.stat("websockets_accepted") > accepted);
        b.node.leave(Wait::For(LIMIT)).unwrap();
        a.until("it has left", |w| w.alive() == 1);
    }
    assert_eq!(proxy.asked.lock().unwrap()[0], "web.invalid:80");
}
