//! Messages that are objects, between real nodes on loopback.

use std::sync::mpsc;

use crate::support::{LIMIT, calm, cluster};
use bruit_core::error::Code;
use bruit_core::runtime::Wait;
use bruit_core::runtime::objects::{Object, from_message, to_message};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    article: String,
    size: u32,
}

impl Object for Price {
    const NAME: &str = "Price";
    const VERSION: u32 = 2;

    fn load(mut value: Value, version: u32) -> serde_json::Result<Price> {
        if version < 2 {
            value["size"] = 1.into();
        }
        serde_json::from_value(value)
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Offer(f64);

impl Object for Offer {
    const NAME: &str = "Offer";
}

#[test]
fn handlers_get_objects_and_what_cannot_be_decoded_goes_elsewhere() {
    let nodes = cluster(2, calm);
    let (asker, shop) = (&nodes[0].node, &nodes[1]);
    let (tell, told) = mpsc::channel();
    let offer = |price: Price, message: &bruit_core::runtime::Message| {
        message.reply(&to_message(&Offer(0.5 * f64::from(price.size))).unwrap()).unwrap();
    };
    let on_error = move |message: &bruit_core::runtime::Message, error: bruit_core::Error| {
        tell.send(error.code).unwrap();
        message.reply(b"sorry").unwrap();
    };
    shop.node.on_object(offer, on_error).unwrap();
    let ask = |data: &[u8]| asker.request(&shop.name(), Price::NAME, data, Wait::For(LIMIT)).unwrap();

    let large = to_message(&Price { article: "apple".into(), size: 3 }).unwrap();
    assert_eq!(from_message::<Offer>(ask(&large).data()).unwrap(), Offer(1.5));
    let older = br#"{"version":1,"value":{"article":"apple"}}"#;
    assert_eq!(from_message::<Offer>(ask(older).data()).unwrap(), Offer(0.5));
    let deep = vec![b'['; 100_000];
    for (wrong, code) in [
        (&br#"{"version":3,"value":{}}"#[..], Code::Unsupported),
        (br#"{"version":2,"value":{}}"#, Code::Corrupt),
        (br#"{"version":2}"#, Code::Corrupt),
        (br#"{"value":{}}"#, Code::Corrupt),
        (b"", Code::Corrupt),
        (&deep, Code::Corrupt),
    ] {
        assert_eq!(ask(wrong).data(), b"sorry");
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), code);
    }
}
