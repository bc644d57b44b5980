//! Members with identities: nobody else speaks as they do, and nobody takes their names, also with the cluster's key.

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::support::{KEY, LIMIT, Witness, all_list, calm, config, eventually, set};
use bruit_core::Code;
use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::id::RunId;
use bruit_core::runtime::{Node, Wait, certify, identity};
use bruit_core::view::EventKind;
use bruit_core::wire::encryption::{Envelope, HEADER, Limits};
use bruit_core::wire::frame::Frame;

/// A folder for the identities of one test.
struct Folder(PathBuf);

impl Folder {
    fn new(test: &str) -> Folder {
        let folder = std::env::temp_dir().join(format!("bruit-{test}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        Folder(folder)
    }

    fn file(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().into()
    }

    fn member(&self, name: &str, seeds: &[&str]) -> Config {
        let mut config = config(name, seeds);
        calm(&mut config);
        set(&mut config, "identity", &self.file(name));
        config
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A packet in the name of `run`, as everybody with the cluster's key can seal it.
fn forged(run: RunId, to: RunId, frame: &Frame<'_>) -> Vec<u8> {
    let limits = Limits { max_sessions: 1, derive_rate: 10 };
    let forger = Envelope::new("", &[KEY], run, [7; 32], limits);
    let mut packet = vec![0; HEADER];
    frame.write(&mut packet);
    forger.seal(Some(to), &mut packet);
    packet
}

#[test]
fn members_with_identities_do_everything_and_a_forged_message_is_dropped() {
    let folder = Folder::new("forged");
    let a = Witness::start(&folder.member("a", &[]));
    let b = Witness::start(&folder.member("b", &[&a.address()]));
    let c = Witness::start(&folder.member("c", &[&a.address()]));
    let all = [a, b, c];
    all_list(&all, 3);
    let [a, b, c] = &all;
    let (tell, told) = channel();
    b.node.on_message("t", Box::new(move |message| _ = tell.send(message.data().to_vec()))).unwrap();
    for (how, data) in [(Sending::Reliable, vec![1; 10]), (Sending::Reliable, vec![2; 100_000])] {
        a.node.send("b", "t", &data, how, Wait::For(LIMIT)).unwrap();
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), data);
    }

    let (run_a, run_b) = (a.view().local().run, b.view().local().run);
    let packet = forged(run_a, run_b, &Frame::Message { topic: "t", data: b"forged" });
    let address: SocketAddr = b.address().parse().unwrap();
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&packet, address).unwrap();
    b.until("it is dropped", |w| w.stat("identities_unproven") > 0);
    a.node.send("b", "t", b"after it", Sending::Reliable, Wait::For(LIMIT)).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), b"after it");
    assert!(a.stat("identities_unproven") + c.stat("identities_unproven") == 0, "honest members are never refused");
    assert!(all.iter().all(|w| w.events().iter().all(|e| e.kind != EventKind::Suspect)));
}

#[test]
fn a_restarted_member_keeps_its_name_and_an_impostor_does_not_get_it() {
    let folder = Folder::new("impostor");
    let a = Witness::start(&folder.member("a", &[]));
    let b = Witness::start(&folder.member("b", &[&a.address()]));
    a.until("both are there", |w| w.alive() == 2);
    b.crash();
    let mut impostor = folder.member("b", &[&a.address()]);
    for file in ["other", ""] {
        impostor.identity = if file.is_empty() { String::new() } else { folder.file(file) };
        let node = Node::new(&impostor, None).unwrap();
        node.start().unwrap();
        eventually("it is refused", || a.stat("identities_refused") > 0, || a.describe());
        node.free().unwrap();
    }
    let refused = a.stat("identities_refused");
    let b = Witness::start(&folder.member("b", &[&a.address()]));
    b.until("it is back", |w| w.alive() == 2);
    a.until("it is listed", |w| w.alive() == 2);
    assert_eq!(a.stat("identities_refused"), refused);
}

#[test]
fn with_an_authority_only_members_with_its_certificate_come_in() {
    let folder = Folder::new("authority");
    let authority = identity(folder.file("authority")).unwrap();
    let member = |name: &str, seeds: &[&str]| {
        let mut config = folder.member(name, seeds);
        set(&mut config, "identity_authority", &authority);
        config
    };
    for name in ["a", "b"] {
        certify(folder.file("authority"), folder.file(name), "", name, Some(Duration::from_secs(3600))).unwrap();
    }
    let a = Witness::start(&member("a", &[]));
    let b = Witness::start(&member("b", &[&a.address()]));
    a.until("b is in", |w| w.alive() == 2);
    // Its certificate is for another name.
    certify(folder.file("authority"), folder.file("c"), "", "d", None).unwrap();
    let c = Witness::start(&member("c", &[&a.address()]));
    a.until("c is refused", |w| w.stat("identities_refused") > 0);
    assert_eq!((a.alive(), b.alive(), c.alive()), (2, 2, 1));
}

#[test]
fn options_that_protect_nothing_are_refused() {
    let folder = Folder::new("options");
    let mut plain = folder.member("a", &[]);
    plain.keys.clear();
    assert_eq!(plain.validate().unwrap_err().code, Code::Auth);
    let mut alone = config("a", &[]);
    alone.identity_required = true;
    assert_eq!(alone.validate().unwrap_err().code, Code::Invalid);
    let mut wrong = folder.member("a", &[]);
    set(&mut wrong, "identity_authority", "ab");
    assert!(wrong.validate().unwrap_err().text.contains("64 hexadecimal digits"));
}
