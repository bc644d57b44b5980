//! Seeds that are found: by service records of a real name server, on a link, in files, and by commands.
//!
//! The name server is dnsmasq, on a free port of 127.0.0.1. Links are network namespaces that a test makes for itself. Where one of the two is
//! not possible, its tests say so and are skipped.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use crate::support::places::unshare_network;
use crate::support::system::{not_found, thread_id};
use crate::support::{LIMIT, Witness, config, free_address, set};
use bruit_core::config::Config;
use bruit_core::error::Code;
use bruit_core::runtime::{Runtime, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);

/// A name server that ends with its test.
struct NameServer {
    process: Child,
    address: SocketAddr,
}

impl NameServer {
    /// Each record: name, port on this machine, and priority. `None`: this machine has no dnsmasq.
    fn start(address: SocketAddr, records: &[(&str, u16, u16)]) -> Option<NameServer> {
        let mut dnsmasq = Command::new("dnsmasq");
        dnsmasq.args(["--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts"]);
        dnsmasq.args(["--bind-interfaces", "--listen-address=127.0.0.1", "--local=/test/", "--local-ttl=1"]);
        dnsmasq.arg(format!("--port={}", address.port()));
        // A name that exists, and has no service.
        dnsmasq.arg("--txt-record=_empty._tcp.shop.test,nothing");
        // dnsmasq adds no address to a record whose target is an alias.
        dnsmasq.args(["--host-record=here.shop.test,127.0.0.1", "--cname=alias.shop.test,here.shop.test"]);
        for (name, port, priority) in records {
            let target = if name.starts_with('_') { "localhost" } else { "alias.shop.test" };
            dnsmasq.arg(format!("--srv-host={name},{target},{port},{priority}"));
        }
        let Ok(process) = dnsmasq.stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
            crate::support::skipped("this machine has no dnsmasq");
            return None;
        };
        let server = NameServer { process, address };
        crate::support::eventually("dnsmasq runs", || TcpStream::connect(address).is_ok(), || address.to_string());
        Some(server)
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A node that finds members only by its seeds: it forgets dead ones soon.
fn seeker(name: &str, server: SocketAddr, seed: &str) -> Config {
    let mut own = config(name, &[seed]);
    for (key, value) in [("forget_dead", "1s"), ("max_remembered", "0"), ("gossip_to_dead", "0")] {
        set(&mut own, key, value);
    }
    set(&mut own, "dns_server", &server.to_string());
    own
}

fn at(name: &str, address: SocketAddr) -> Witness {
    let mut own = config(name, &[]);
    own.bind = address.to_string();
    Witness::start(&own)
}

fn warnings(node: &Witness, about: &str) -> Vec<String> {
    let texts = node.events().into_iter().filter(|event| event.kind == EventKind::Warning);
    texts.filter_map(|event| event.text.map(|text| text.to_string())).filter(|text| text.contains(about)).collect()
}

#[test]
fn the_lowest_priority_value_is_contacted_first() {
    let [first, second] = [free_address(), free_address()];
    let records = [("_shop._tcp.shop.test", second.port(), 20), ("_shop._tcp.shop.test", first.port(), 10)];
    let Some(server) = NameServer::start(free_address(), &records) else { return };
    let (near, far) = (at("near", first), at("far", second));
    let mut own = seeker("a", server.address, "srv+_shop._tcp.shop.test");
    // Later it would look for other parts of its cluster, and find the far one.
    set(&mut own, "heal_interval", "1h");
    // The next priority follows after two gossip intervals.
    set(&mut own, "gossip_interval", "1s");
    let a = Witness::start(&own);
    a.until("it joins", |a| a.alive() == 2);
    assert!(a.view().find("near").is_some() && far.alive() == 1);
    near.crash();
    own.name = "b".into();
    let b = Witness::start(&own);
    b.until("the next value follows if there is no answer", |b| b.view().find("far").is_some());
}

#[test]
fn a_changed_record_is_followed_and_no_answer_forgets_an_address() {
    let [old, new, port] = [free_address(), free_address(), free_address()];
    let record = |address: SocketAddr| ("_shop._tcp.shop.test", address.port(), 0);
    let Some(server) = NameServer::start(port, &[record(old)]) else { return };
    let host = at("old", old);
    let a = Witness::start(&seeker("a", port, "srv+_shop._tcp.shop.test"));
    a.until("it joins", |a| a.alive() == 2);

    // The server is gone, and the member comes back at its address.
    drop(server);
    host.crash();
    a.until("the member is forgotten", |a| a.view().find("old").is_none());
    let host = at("again", old);
    a.until("the last address is still used", |a| a.view().find("again").is_some());
    a.until("the cause is reported", |a| !warnings(a, "name server").is_empty());

    // The server is back, and knows no service.
    let server = NameServer::start(port, &[]).unwrap();
    host.crash();
    a.until("the member is forgotten", |a| a.view().find("again").is_none());
    let host = at("third", old);
    a.until("an empty answer forgets nothing either", |a| a.view().find("third").is_some());
    let about = warnings(&a, "name server");
    assert!(about.len() == 1 && about[0].contains("srv+_shop._tcp.shop.test: "), "{about:?}");

    // A good answer replaces the address.
    drop(server);
    let _server = NameServer::start(port, &[record(new)]).unwrap();
    let moved = at("new", new);
    host.crash();
    a.until("the new address is used", |a| a.view().find("new").is_some());
    moved.crash();
}

#[test]
fn a_service_that_does_not_exist_is_one_warning_with_its_cause() {
    let Some(server) = NameServer::start(free_address(), &[]) else { return };
    for name in ["_none._tcp.shop.test", "_empty._tcp.shop.test"] {
        let seed = format!("srv+{name}");
        let a = Witness::start(&seeker("a", server.address, &seed));
        let cause = format!("{seed}: the name server {} knows no such service", server.address);
        a.until("it reports the seed", |a| !warnings(a, &seed).is_empty());
        a.until("it tries again", |a| a.stat("names_unresolved") > 8);
        let texts = warnings(&a, &seed);
        assert!(texts.len() == 1 && texts[0].contains(&cause), "{texts:?}");
        let e = a.node.join(&[&seed], LONG).unwrap_err();
        assert!(e.code == Code::Address && e.text.contains(&cause), "{e}");
    }
}

#[test]
fn an_answer_that_is_too_long_for_a_datagram_comes_by_stream() {
    let host = Witness::start(&config("host", &[]));
    let port = host.node.address().unwrap().port();
    let others = (1..60).map(|port| ("_many._tcp.shop.test", port, port));
    let records: Vec<_> = others.chain([("_many._tcp.shop.test", port, 0)]).collect();
    let Some(server) = NameServer::start(free_address(), &records) else { return };
    let a = Witness::start(&seeker("a", server.address, ":1"));
    assert_eq!(a.node.join(&["srv+_many._tcp.shop.test"], LONG), Ok(1));
}

#[test]
fn the_server_that_names_a_target_resolves_it() {
    let host = Witness::start(&config("host", &[]));
    let record = ("service.shop.test", host.node.address().unwrap().port(), 0);
    let Some(server) = NameServer::start(free_address(), &[record]) else { return };
    let a = Witness::start(&seeker("a", server.address, ":1"));
    assert_eq!(a.node.join(&["srv+service.shop.test"], LONG), Ok(1));
}

/// A folder that is deleted at the end of its test.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let path = std::env::temp_dir().join(format!("bruit-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Folder(path)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) -> String {
        let path = self.0.join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_file_means_the_same_however_it_is_saved() {
    let folder = Folder::new("seed-files");
    let host = Witness::start(&config("host", &[]));
    let address = host.address();
    let port = address.rsplit_once(':').unwrap().1;
    let utf16 = |text: &str| [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let guest = Witness::start(&config("guest", &[]));
    for (how, text) in [
        ("plain", address.clone().into()),
        ("comments and blank lines", format!("# seeds\n\n  {address}  # the first one\n\n").into()),
        ("mark and CR LF", format!("\u{feff}# seeds\r\n{address}\r\n").into()),
        ("UTF-16", utf16(&format!("# seeds\r\n{address}\r\n"))),
        ("empty columns", format!("# seeds,,\r\n{address},,\r\n,,\r\n").into()),
        ("semicolons", format!("{address};;\n").into()),
        ("quotes", format!("\"{address}\",\n").into()),
        ("a port of this machine", format!(":{port}").into()),
    ] as [(&str, Vec<u8>); 8]
    {
        let path = folder.write("seeds", text);
        assert_eq!(guest.node.join(&[&format!("file:{path}")], LONG), Ok(1), "{how}");
    }
    for (text, expected) in [
        ("a b", "seeds: line 1: expected one seed"),
        ("# none\n10.0.0.7 10.0.0.8", "seeds: line 2: expected one seed"),
        ("\n\nexec:echo 127.0.0.1", "line 3: a seed list cannot contain other lists or commands"),
        ("# nobody\n", "seeds"),
    ] {
        let path = folder.write("seeds", text);
        let e = guest.node.join(&[&format!("file:{path}")], LONG).unwrap_err();
        assert!(e.code == Code::Address && e.text.contains(expected), "{e}");
    }
    let device = cfg!(unix).then(|| ("/dev/zero", "not a regular file".into()));
    for (path, expected) in [("/no-such-file", not_found())].into_iter().chain(device) {
        let e = guest.node.join(&[&format!("file:{path}")], LONG).unwrap_err();
        assert!(e.text.contains(&format!("file:{path}: {expected}")), "{e}");
    }
}

#[test]
fn a_file_is_read_again_and_its_loss_forgets_nothing() {
    let folder = Folder::new("seed-file");
    let address = free_address();
    let path = folder.write("seeds", "# nobody yet\n");
    let seed = format!("file:{path}");
    let a = Witness::start(&seeker("a", address, &seed));
    a.until("the empty list is reported", |a| !warnings(a, &format!("{seed} names no address")).is_empty());
    folder.write("seeds", format!("{address}\n"));
    let host = at("host", address);
    a.until("it joins", |a| a.alive() == 2);
    fs::remove_file(&path).unwrap();
    host.crash();
    a.until("the member is forgotten", |a| a.view().find("host").is_none());
    let _again = at("again", address);
    a.until("the last address is still used", |a| a.view().find("again").is_some());
    let texts = warnings(&a, &not_found());
    assert!(texts.len() == 1 && texts[0].starts_with(&seed), "{texts:?}");
}

#[test]
fn a_command_lists_seeds() {
    let host = Witness::start(&config("host", &[]));
    let command = format!("exec:echo {}", host.address());
    let a = Witness::start(&config("a", &[&command, "exec:echo 'no token' >&2 && exit 3"]));
    a.until("it joins", |a| a.alive() == 2);
    a.until("the failure is reported", |a| !warnings(a, "exec:(hidden): exit code 3").is_empty());
    let unresolved = a.stat("names_unresolved");
    a.until("it is tried again", |a| a.stat("names_unresolved") > unresolved + 1);
    assert_eq!(warnings(&a, "exit code 3").len(), 1);

    let mut own = config("b", &[]);
    let b = Witness::start(&own);
    let e = b.node.join(&[&command], LONG).unwrap_err();
    assert!(e.code == Code::Invalid && e.text.contains("join_commands = true"), "{e}");
    set(&mut own, "join_commands", "true");
    own.name = "c".into();
    assert_eq!(Witness::start(&own).node.join(&[&command], LONG), Ok(1));
}

#[test]
fn a_node_ends_while_its_command_runs() {
    let folder = Folder::new("seed-command");
    let began = folder.0.join("began");
    let linger = if cfg!(windows) { "ping -n 600 127.0.0.1" } else { "sleep 600" };
    let a = Witness::start(&config("a", &[&format!("exec:echo >{} && {linger}", began.display())]));
    a.until("the command runs", |_| Path::new(&began).exists());
    a.crash();
}

/// Runs `f` on a thread with a network of its own, which has nothing but the loopback interface. `None`: this is not allowed here.
fn in_own_network<T: Send>(f: impl FnOnce() -> T + Send) -> Option<T> {
    let result = std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            if !unshare_network() || !ip("link set lo up") {
                return None;
            }
            Some(f())
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    if result.is_none() {
        crate::support::skipped("it needs Linux, root, and the ip command");
    }
    result
}

fn ip(arguments: &str) -> bool {
    Command::new("ip").args(arguments.split(' ')).status().is_ok_and(|status| status.success())
}

/// On the network of this thread, which its runtime's threads share.
fn on_link(name: &str, bind: &str, seed: &str) -> Witness {
    let mut own = config(name, &[seed]);
    own.bind = bind.into();
    set(&mut own, "join_timeout", "5s");
    Witness::start_on(&own, Some(Runtime::new().unwrap()))
}

#[test]
fn members_on_one_machine_find_each_other_by_a_name() {
    in_own_network(|| {
        let nodes = ["a", "b", "c"].map(|name| on_link(name, "127.0.0.1:0", "mdns+shop"));
        let other = on_link("other", "127.0.0.1:0", "mdns+bank");
        crate::support::all_list(&nodes, 3);
        assert_eq!(other.alive(), 1);
        assert_eq!(other.node.join(&["mdns+shop"], LONG), Ok(1));
        crate::support::all_list(&nodes, 4);
        let e = other.node.join(&["mdns+nobody"], LONG).unwrap_err();
        assert_eq!(e.code, Code::Address, "{e}");
    });
}

#[test]
fn a_port_that_another_program_keeps_for_itself_is_the_reported_cause() {
    in_own_network(|| {
        let _greedy = std::net::UdpSocket::bind("0.0.0.0:5353").unwrap();
        let a = on_link("a", "127.0.0.1:0", "mdns+shop");
        a.until("it reports the seed", |a| !warnings(a, "mdns+shop: cannot use multicast DNS: Address").is_empty());
    });
}

#[test]
fn members_on_one_link_find_each_other_by_a_name() {
    // A skip is reported under its thread's name.
    let Some(()) = in_own_network(|| ()) else { return };
    let (to_first, from_second): (Sender<PathBuf>, Receiver<PathBuf>) = channel();
    let (to_second, from_first) = channel::<()>();
    let namespace = || {
        let thread = thread_id();
        PathBuf::from(format!("/proc/{}/task/{thread}/ns/net", std::process::id()))
    };
    let second = std::thread::spawn(move || {
        in_own_network(move || {
            to_first.send(namespace()).unwrap();
            // An error says that the first one has failed, and reports it.
            let Ok(()) = from_first.recv() else { return };
            assert!(ip("addr add 10.77.0.2/24 dev link1") && ip("link set link1 up"));
            let b = on_link("b", "0.0.0.0:0", "mdns+shop");
            b.until("they are one cluster", |b| b.alive() == 2);
            let _ = from_first.recv();
        })
    });
    in_own_network(move || {
        let Ok(other) = from_second.recv() else { return };
        assert!(ip("link add link0 type veth peer name link1"));
        assert!(ip(&format!("link set link1 netns {}", other.display())));
        assert!(ip("addr add 10.77.0.1/24 dev link0") && ip("link set link0 up"));
        // This one is alone at first.
        let a = on_link("a", "0.0.0.0:0", "mdns+shop");
        a.node.settled(LONG).unwrap();
        to_second.send(()).unwrap();
        a.until("they are one cluster", |a| a.alive() == 2);
        drop(to_second);
    });
    second.join().unwrap();
}

#[test]
fn a_node_waits_for_no_name_server_when_it_stops() {
    // Nobody reads from this socket, so no answer comes.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    silent.set_read_timeout(Some(LIMIT)).unwrap();
    let a = Witness::start(&seeker("a", silent.local_addr().unwrap(), "srv+_shop._tcp.shop.test"));
    silent.recv_from(&mut [0; 512]).unwrap();
    // The look-up alone would take four seconds.
    a.node.stop(Wait::For(Duration::from_secs(3))).unwrap();
}
