//! The node's address, keys and cluster label, from options, the environment or the node's configuration file.

use std::env;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use bruit_core::runtime::tools::SavedKeys;
use bruit_core::{Config, config};

use crate::agent::config::{AgentConfig, keyring_file};
use crate::args::Args;
use crate::{Failure, Result, UNREACHABLE, WRONG};

/// Everything needed to connect to a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The address as the user wrote it, for messages.
    pub place: String,
    pub addresses: Vec<SocketAddr>,
    pub keys: Vec<[u8; 32]>,
    pub cluster: String,
    pub login: Login,
}

/// The CLI's identity, and the authorities that it trusts.
#[derive(Clone, Debug)]
pub struct Login {
    pub file: Option<String>,
    /// The name for a certificate that does not state it.
    pub name: String,
    pub authorities: Vec<[u8; 32]>,
}

impl Login {
    pub fn new(file: Option<String>, config: &Config) -> Login {
        let file = file.or_else(|| (!config.identity_authority.is_empty()).then(|| config.identity.clone()));
        Login { file, name: config.name.clone(), authorities: config.authorities() }
    }
}

impl Settings {
    pub fn new(args: &Args) -> Result<Settings> {
        let from = |option: &str, variable: &str| {
            let given = args.get(option).map(str::to_owned);
            given.or_else(|| env::var(variable).ok().filter(|value| !value.is_empty()))
        };
        let (mut config, file) = (node_config(args)?, args.get("config"));
        if let Some(file) = from("key-file", "BRUIT_KEY_FILE") {
            read_keys(&file, &mut config)?;
        }
        // After a rotation, only the node's keyring has the current keys. This user may be unable to read it.
        if args.get("key-file").is_none()
            && !(config.keys.is_empty() && config.keyring_file.is_empty())
            && let Ok(Some(saved)) = SavedKeys::read(keyring_file(&config).as_ref())
            && !saved.ring.keys.is_empty()
        {
            config.keys = saved.ring.keys.to_vec();
        }
        let place = match from("address", "BRUIT_ADDRESS")
            .or_else(|| from("address", "SERF_RPC_ADDR").filter(|_| file.is_none()))
        {
            Some(place) => place,
            None if args.is_serf && file.is_none() => crate::serf::RPC_ADDRESS.into(),
            None => own_address(&config, file)?,
        };
        let login = Login::new(from("identity", "BRUIT_IDENTITY"), &config);
        let cluster = from("cluster", "BRUIT_CLUSTER").unwrap_or(config.cluster);
        Ok(Settings { addresses: resolve(&place)?, place, keys: config.keys, cluster, login })
    }

    /// The cluster label alone, for a command that contacts no node.
    pub fn label(args: &Args) -> Result<String> {
        let config = node_config(args)?;
        let from_environment = env::var("BRUIT_CLUSTER").ok().filter(|label| !label.is_empty());
        Ok(args.get("cluster").map(str::to_owned).or(from_environment).unwrap_or(config.cluster))
    }

    /// These settings with the address of another member.
    pub fn at(&self, address: SocketAddr) -> Settings {
        Settings { place: address.to_string(), addresses: vec![address], ..self.clone() }
    }
}

/// The node's options in `--config`, which may also have an agent's.
pub fn node_config(args: &Args) -> Result<Config> {
    let mut agent = AgentConfig::default();
    args.get("config").map(|file| agent.load_file(file)).transpose().map_err(Failure::wrong)?;
    Ok(agent.node)
}

/// Reads one key per line, in base64 or hex, optionally after `key =`. Accepts configuration file syntax.
pub fn read_keys(file: &str, config: &mut Config) -> Result<()> {
    let text = config::read(file).map_err(Failure::wrong)?;
    let mut read = Config::new();
    let lines: Vec<String> = text.lines().map(|line| as_setting(line.trim())).collect();
    read.load(&lines.join("\n")).map_err(|e| Failure::wrong(config::in_file(file, e)))?;
    config.keys = read.keys;
    config.note_key_file(file);
    if config.keys.is_empty() {
        return Err(Failure::new(WRONG, format!("{file}: no key found; expected one base64 or hex key per line")));
    }
    Ok(())
}

/// Turns a line of a key file into a configuration line that can only set a key.
fn as_setting(line: &str) -> String {
    let name = line.split(['=', ':']).next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_empty = line.starts_with('#') || !line.contains(char::is_alphanumeric);
    match &*name {
        _ if is_empty => String::new(),
        "key" | "keys" => line.into(),
        _ => format!("key = {line}"),
    }
}

/// The local address of a node with this configuration.
fn own_address(config: &Config, file: Option<&str>) -> Result<String> {
    let (host, port) = config::host_port(&config.bind).map_err(Failure::wrong)?;
    if port == 0 {
        let text =
            format!("{}: bind uses port 0, so the node's port is unknown; pass --address", file.unwrap_or("bind"));
        return Err(Failure::new(WRONG, text));
    }
    Ok(local_address(host, port))
}

/// Where this machine reaches a listener.
pub fn local_address(host: &str, port: u16) -> String {
    let host = match host.parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.to_string(),
        Ok(IpAddr::V6(ip)) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.to_string(),
        _ => host.to_owned(),
    };
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    format!("{host}:{port}")
}

pub fn resolve(place: &str) -> Result<Vec<SocketAddr>> {
    let wrong =
        |_| Failure::new(WRONG, format!("address {place:?}: expected HOST:PORT, [IPV6]:PORT, a host or a port"));
    let (host, port) = config::contact(place.trim()).map_err(wrong)?;
    let unknown = |why: String| Failure::new(UNREACHABLE, format!("cannot resolve {place}: {why}"));
    let found = (host, port).to_socket_addrs();
    let addresses: Vec<SocketAddr> = found.map_err(|e| unknown(e.to_string()))?.collect();
    if addresses.is_empty() { Err(unknown("no addresses found".into())) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        for (place, expected) in [
            (":7", "127.0.0.1:7"),
            ("7", "127.0.0.1:7"),
            ("[::1]:7", "[::1]:7"),
            ("::1", "[::1]:18946"),
            ("127.0.0.7 ", "127.0.0.7:18946"),
        ] {
            assert_eq!(resolve(place).unwrap(), [expected.parse().unwrap()], "{place}");
        }
    }

    #[test]
    fn a_wrong_port_is_not_replaced_by_the_default() {
        for place in ["127.0.0.1:70000", "127.0.0.1:8o", "127.0.0.1:", "[::1]:x", "70000", "http://127.0.0.1:7", ""] {
            assert_eq!(resolve(place).unwrap_err().exit, WRONG, "{place}");
        }
    }

    #[test]
    fn a_configuration_says_where_its_program_is() {
        let place = |bind: &str| {
            let mut config = Config::new();
            config.set("bind", bind).unwrap();
            own_address(&config, None)
        };
        assert_eq!(place("0.0.0.0:9000").unwrap(), "127.0.0.1:9000");
        assert_eq!(place("[::]:9000").unwrap(), "[::1]:9000");
        assert_eq!(place("127.0.0.5").unwrap(), "127.0.0.5:18946");
        assert!(place("127.0.0.1:0").is_err());
    }
}
