//! Creates what one run of a node needs: its sockets, the envelope for its packets, its identity and its engine.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use zeroize::Zeroizing;

use super::Shared;
use crate::files::baseline;
use crate::files::data_dir::list_stores;
use crate::files::identity::IdentityFile;
use crate::net::bind::{Bound, bind_sockets, resolve_option};
use crate::net::compression::Packing;
use crate::net::pairing::Pairing;
use crate::net::sockets::Sockets;
use crate::types::Adopt;
use bruit_os::address::{DEFAULT_PORT, zone_of};
use bruit_os::advertise::advertised;
use bruit_os::clock;
use bruit_os::process::Marker;
use bruit_os::random::random;
use bruit_os::udp::{Udp, local};
use bruit_proto::config::address::port_alone;
use bruit_proto::config::{Authorship, Config};
use bruit_proto::engine::{Engine, Identity};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{Epoch, NodeName};
use bruit_proto::key_memory::KeyVec;
use bruit_proto::wire::certificate::{Certificate, Role};
use bruit_proto::wire::encryption::{Envelope, Limits, run_key};
use bruit_proto::wire::identity::Verifier;

pub(super) struct Opened {
    pub sockets: Sockets,
    /// On the heap, because each move of its 9 kB would touch further pages of the caller's stack.
    pub engine: Box<Engine>,
    pub address: SocketAddr,
    pub warnings: Vec<String>,
    /// Why the cluster is unauthenticated, if it is.
    pub open_to_all: Option<&'static str>,
}

/// `keys` are the cluster's keys; `config` has only their fingerprints.
pub(super) fn open(
    node: &Arc<Shared>,
    config: &Arc<Config>,
    keys: KeyVec<[u8; 32]>,
    adopt: Adopt,
    name: &NodeName,
) -> Result<Opened> {
    let bind = match port_alone(&config.bind) {
        Some(port) if config.prefer_ipv6 => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        _ => resolve_option(node, &config.bind, DEFAULT_PORT, "bind", config)?,
    };
    let Bound { mut udp, listener, lent } = bind_sockets(config, adopt, bind)?;
    let bound = local(&listener).map_err(|e| Error::io("cannot read the bound address", &e))?;
    let of_udp =
        udp.as_ref().map(Udp::local_addr).transpose().map_err(|e| Error::io("cannot read the bound address", &e))?;
    let openness = match config.keys.is_empty() {
        true => Some("no key is configured"),
        false => (!config.is_sealed()).then_some("plaintext is not refused"),
    };
    let reachable = [Some(bound), of_udp].into_iter().flatten().find(|at| !at.ip().is_loopback());
    if let (Some(at), Some(why), false) = (reachable, openness, config.insecure_plaintext) {
        return Err(Error::new(
            Code::Auth,
            format!(
                "{why}, and {at} can be reached from outside: add a key, bind to 127.0.0.1, or set insecure_plaintext = true"
            ),
        ));
    }
    if let Some(udp) = udp.as_mut().filter(|_| config.recv_buffer > 0) {
        udp.set_recv_buffer(config.recv_buffer).map_err(|e| Error::io("cannot set recv_buffer", &e))?;
    }
    let address = match config.advertise.as_str() {
        "" => advertised(bound, config.prefer_ipv6),
        text if text.contains('%') => {
            let why = "the zone after '%' names an interface of this machine, and means nothing to other members";
            return Err(Error::new(Code::Address, format!("advertise = {text:?}: {why}; leave it out")));
        }
        text => {
            let given = resolve_option(node, text, bound.port(), "advertise", config)?;
            let ip = if given.ip().is_unspecified() { advertised(bound, config.prefer_ipv6).ip() } else { given.ip() };
            SocketAddr::new(ip, if given.port() == 0 { bound.port() } else { given.port() })
        }
    };
    let now = clock::now();
    let mut identity = match config.identity.as_str() {
        "" => None,
        path => Some(IdentityFile::open(Path::new(path))?),
    };
    let secret = Zeroizing::new(random()?);
    let (run, run_key) = run_key(&secret);
    let limits = Limits { max_sessions: config.max_sessions, derive_rate: config.derive_rate };
    let start = identity.as_mut().map_or(Ok(clock::wall().0), IdentityFile::begin_run)?;
    let me = Identity { name: name.clone(), epoch: Epoch::at(start), run, address };
    let mut envelope = Envelope::new(&config.cluster, &[], run, random()?, limits);
    envelope.select_cipher(config, has_aes());
    let (keyring, key_warning) = node.services.keyring.load(config, keys)?;
    let mut warnings = Vec::from_iter(key_warning);
    envelope.set_keyring(keyring);
    if identity.is_some() {
        envelope.begin_pairs(*secret);
    }
    let authorities = config.authorities();
    if !authorities.is_empty() {
        envelope.require_certificates();
    }
    let pairing = || Pairing::new(Verifier::of(config, &authorities));
    let packing = Packing::new(config, node.delivery.callbacks.finders.compressor().as_ref())?;
    let sockets = Sockets {
        pairing: identity.as_ref().map(|_| pairing()),
        _lent: lent,
        is_adopted: adopt.tcp.is_some(),
        zone: AtomicU32::new(zone_of(bound)),
        udp,
        listener: Some(listener),
        ..Sockets::new(config, envelope, packing)
    };
    let mut engine = Box::new(Engine::minimal(config.clone(), me, now, random()?));
    if let Some(data) = node.optional.data {
        data.attach(&mut engine, now);
    }
    engine.offer_replica_lists();
    engine.resume_stores(now, list_stores(&config.data_dir));
    if !config.quorum.is_empty()
        && let Some(marker) = sockets.marker.get_or_init(|| Marker::new(run))
    {
        engine.set_process(marker.process());
    }
    if let Some(identity) = identity.map(|file| file.identity()) {
        if config.authorship != Authorship::Off {
            // Other members would reject its stored writes for ever.
            let is_valid = |it: Certificate| it.is_from(&authorities, &config.cluster, name, &identity.public());
            if !identity.certificate.is_some_and(is_valid) {
                let text = format!(
                    "identity {}: authorship needs a certificate for {name} and this cluster from an identity_authority; install one",
                    config.identity
                );
                return Err(Error::new(Code::Auth, text));
            }
        }
        let proof = identity.proof(&config.cluster, name, &run_key);
        engine.prove_identity(identity, start, &proof);
        engine.trust(authorities);
        engine.set_baseline(baseline::load(&config.authorship_baseline)?);
        let (revocations, warning) = node.services.revocations.load(config)?;
        engine.restore_revocations(revocations);
        warnings.extend(warning);
        if config.seats().any(|seat| seat == *name) {
            engine.require(Role::Voter, "be named in the option quorum")?;
        }
    }
    Ok(Opened { sockets, engine, address, open_to_all: openness, warnings })
}

fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    let has = std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    let has = std::arch::is_aarch64_feature_detected!("aes") && std::arch::is_aarch64_feature_detected!("pmull");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let has = false;
    has
}
