//! Configurations as people write them, addresses, and objects and views in JSON. All of it is only read: no address is called.

use bruit_core::View;
use bruit_core::config::{self, Config, decode};
use bruit_core::runtime::objects::{Object, from_message, to_message};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::script::Script;

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    match script.below(8) {
        0..3 => load(script.rest()),
        3 | 4 => set(&mut script),
        5 => address(script.rest()),
        6 => others(&mut script),
        _ => object(script.rest()),
    }
}

fn load(bytes: &[u8]) {
    let Ok(text) = decode(bytes) else { return };
    let (mut config, before) = (Config::new(), Config::new());
    match config.load(&text) {
        Ok(()) => {
            let _ = config.validate();
            is_read_as_shown(&config);
            let _ = before.reload(&config);
        }
        Err(error) => {
            assert!(!error.text.is_empty());
            assert_eq!(format!("{config:?}"), format!("{before:?}"), "{text:?} was refused, and has changed something");
        }
    }
}

/// `get` shows each option in a form that `set` takes.
fn is_read_as_shown(config: &Config) {
    let mut again = config.clone();
    for option in Config::descs() {
        let shown = config.get(option.key).expect("it is an option");
        again.set(option.key, &shown).unwrap_or_else(|e| panic!("{} = {shown:?}: {e}", option.key));
        assert_eq!(again.get(option.key).expect("it is an option"), shown, "{}", option.key);
    }
}

fn set(script: &mut Script<'_>) {
    let options = Config::descs();
    let (option, mut config) = (&options[script.below(256) % options.len()], Config::new());
    let before = config.get(option.key);
    match config.set(option.key, script.text()) {
        Ok(()) => {
            let _ = config.validate();
            is_read_as_shown(&config);
        }
        Err(_) => assert_eq!(config.get(option.key), before, "it was refused, and has changed"),
    }
}

fn address(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for (host, port) in [config::contact(&text), config::host_port(&text)].into_iter().flatten() {
        // A port alone stands for an address of this machine.
        assert!(text.contains(host) || host.parse::<std::net::IpAddr>().is_ok());
        let _: u16 = port;
    }
    let mut config = Config::new();
    assert_eq!(config.add_seed(&text).is_ok(), config.seeds == [text]);
}

fn others(script: &mut Script<'_>) {
    let mut config = Config::new();
    let _ = config.add_key_text(script.text());
    assert!(config.keys.iter().all(|key| key.len() == 32));
    let (key, value) = (script.text(), script.part());
    assert_eq!(config.set_meta(key, Some(value)).is_ok(), config::is_meta_key(key));
    let _ = (config.get(script.text()), config.validate());
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Any(Value);

impl Object for Any {
    const NAME: &str = "Any";
    const VERSION: u32 = 3;
}

fn object(bytes: &[u8]) {
    if let Ok(view) = serde_json::from_slice::<View>(bytes) {
        assert!(view.find(&view.local().name).is_some());
        serde_json::to_vec(&view).expect("it came from JSON");
    }
    if let Ok(value) = from_message::<Any>(bytes) {
        let written = to_message(&value).expect("it came from JSON");
        assert_eq!(from_message::<Any>(&written).expect("it was just written"), value);
    }
}
