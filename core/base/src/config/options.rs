//! The option table. Each row expands to a field of [`Config`], its parser and a descriptor, from which the reference page
//! and the bindings are generated.
//!
//! ```text
//! /// What it does.
//! field: type as codec = lan default [/ wan / local], [in least to most,] [unit "…",] from "source of the default" [, live];
//! ```

use alloc::string::String;
use alloc::vec::Vec;

use super::edition::Supplied;
use super::file::Exposure;
use super::open_list::OpenList;
use super::proxy::ProxyUrl;
use super::text::{
    Advertised, Bool, Codec, Count, HttpAddress, Listen, Name, NameServer, Names, Number, Path, Ratio, Size, Time,
};
use super::websocket::{Origins, Token, UrlPath, WebSocketListen};
use super::{
    Authorship, Broadcast, Cipher, ConfigBuilder, Detector, Dispatch, GossipOrder, Membership, Milli, OptionDesc,
    PhiModel, Plaintext, ProbeOrder, Profile, Readiness, Recovery, Resources, Tools, Transport,
};
use crate::error::Result;
use crate::time::Duration;

/// An option's text setter and getter.
pub(super) struct Access {
    pub set: fn(&mut Config, &str) -> Result<()>,
    pub get: fn(&Config) -> String,
    /// Compares the values, because `get` hides secrets.
    pub differs: fn(&Config, &Config) -> bool,
}

macro_rules! options {
    ($(group $group:literal { $(
        $(#[doc = $doc:literal])+
        $field:ident: $type:ident as $codec:ident = $lan:literal $(/ $wan:literal / $local:literal)?,
        $(in $low:literal to $high:literal,)? $(unit $unit:literal,)? from $source:literal $(, $live:ident)?;
    )+ })+) => {
        /// A node's configuration. [`Config::builder`] builds a validated one.
        ///
        /// You can also assign fields and then call [`Config::validate`]. Assigning `profile` or `resources` changes no other field,
        /// whereas [`Config::set`] applies their defaults to all unset options. An assigned field that equals its default counts as unset.
        #[derive(Clone, PartialEq)]
        pub struct Config {
            $($(
                $(#[doc = $doc])+
                pub $field: $type,
            )+)+
            /// Seed addresses and discovery sources. See [`Config::add_seed`].
            pub seeds: Vec<String>,
            /// The cluster keys. The first encrypts, and all decrypt. See [`Config::add_key`].
            pub keys: Vec<[u8; 32]>,
            /// The initial metadata. See [`Config::set_meta`].
            pub meta: Vec<(String, Vec<u8>)>,
            /// Which options were set explicitly.
            pub(super) explicit: [bool; DESCS.len()],
            pub(super) exposure: Exposure,
            pub(super) supplied: Supplied,
        }

        impl Config {
            /// The defaults of the `lan` profile.
            pub fn new() -> Config {
                Config {
                    $($($field: parse_default::<$codec>(concat!($lan)),)+)+
                    seeds: Vec::new(),
                    keys: Vec::new(),
                    meta: Vec::new(),
                    explicit: [false; DESCS.len()],
                    exposure: Exposure::default(),
                    supplied: Supplied::default(),
                }
            }
        }

        /// One setter per option, callable in any order.
        impl ConfigBuilder {
            $($(setter! { $(#[doc = $doc])+ $field $type })+)+
        }

        pub(super) static DESCS: &[OptionDesc] = &[$($(OptionDesc {
            key: stringify!($field),
            kind: <$codec as Codec>::KIND,
            unit: first!($($unit,)? <$codec as Codec>::UNIT),
            lan: concat!($lan),
            wan: first!($(concat!($wan),)? concat!($lan)),
            local: first!($(concat!($local),)? concat!($lan)),
            bounds: first!($(concat!($low, " to ", $high),)? <$codec as Codec>::BOUNDS),
            live: first!($(live!($live),)? false),
            choices: <$codec as Codec>::CHOICES,
            source: $source,
            doc: concat!($($doc),+).trim_ascii(),
            group: $group,
        },)+)+];

        pub(super) static ACCESS: &[Access] = &[$($(Access {
            set: |config, text| {
                let range = first!($(Some((concat!($low), concat!($high))),)? None);
                config.$field = <$codec as Codec>::read(stringify!($field), text, range)?;
                Ok(())
            },
            get: |config| <$codec as Codec>::print(&config.$field),
            differs: |a, b| a.$field != b.$field,
        },)+)+];
    };
}

#[inline(never)]
fn parse_default<C: Codec>(text: &str) -> C::Value {
    C::parse(text).expect("a test reads every default")
}

macro_rules! setter {
    // `Config::builder` takes the profile, since it determines the other defaults.
    ($(#[doc = $doc:literal])+ profile $type:ident) => {};
    // Applies to a counter, not to a node.
    ($(#[doc = $doc:literal])+ window $type:ident) => {};
    ($(#[doc = $doc:literal])+ $field:ident String) => {
        $(#[doc = $doc])+
        pub fn $field(mut self, value: impl Into<String>) -> ConfigBuilder {
            self.config.$field = value.into();
            self.written(stringify!($field))
        }
    };
    ($(#[doc = $doc:literal])+ $field:ident $type:ident) => {
        $(#[doc = $doc])+
        #[inline]
        pub fn $field(mut self, value: $type) -> ConfigBuilder {
            self.config.$field = value;
            self.written(stringify!($field))
        }
    };
}

macro_rules! first {
    ($first:expr $(, $rest:expr)*) => {
        $first
    };
}

macro_rules! live {
    (live) => {
        true
    };
}

options! {
group "Identity and addresses" {
    /// The node's name, unique in the cluster. Empty generates one from the host name, the process ID and a random suffix, which edition 2 keeps in `data_dir`.
    name: String as Name = "", from "unlike memberlist's host name, unique across forks and restarts";
    /// The UDP and TCP listen address. Port 0 picks a port free for both; `:18946` means all IPv4 addresses.
    bind: String as Listen = "0.0.0.0:18946", from "unassigned by IANA, below Linux's ephemeral range";
    /// The address that peers send to, if it differs from `bind` (NAT, containers). An omitted host is derived from `bind` and from what peers observe; an omitted port is that of `bind`.
    advertise: String as Advertised = "", from "memberlist's AdvertiseAddr";
    /// Prefer IPv6 when resolving `bind` and `advertise` and when choosing an address to advertise. A bare port in `bind` becomes dual-stack. Seeds are always tried at every address.
    prefer_ipv6: bool as Bool = false, from "paularlott/gossip's PreferIPv6";
    /// The cluster label. Nodes with different labels ignore each other.
    cluster: String as Name = "", from "memberlist's Label";
    /// `full` lists every member. `partial` lists only overlay neighbours, for clusters above about 10,000 members. Must match on all members. See docs/design/overlay.md.
    membership: Membership as Membership = "full", from "SWIM; `partial` is HyParView (Leitão et al. 2007)";
    /// The set of defaults. Edition 2, which `join` implies, has the safe ones, and edition 1 keeps older programs unchanged. Members may differ. See docs/reference/editions.md.
    edition: u32 as Number = 1, in 1 to 2, from "released programs must run unchanged";
    /// Selects the defaults of all unset options.
    profile: Profile as Profile = "lan" / "wan" / "local", from "memberlist's three configurations";
    /// Overrides some profile defaults: `high` trades memory for throughput, and `low` saves memory and packets on small devices.
    resources: Resources as Resources = "normal", from "suits a moderately loaded server";
    /// `both` uses UDP for whatever fits in a datagram and TCP for the rest. `tcp` is for networks that block UDP.
    transport: Transport as Transport = "both", from "memberlist requires both";
    /// Set `false` if the node cannot accept connections. It remains a full member, and the members it connects to relay its traffic. See docs/operations/transports.md.
    reachable: bool as Bool = true, from "relaying adds a hop";
    /// A SOCKS5 or HTTP CONNECT proxy for all connections. The proxy resolves seed names, and the node sends members no datagrams. Write `@` in a password as `%40`. See docs/operations/transports.md.
    proxy: String as ProxyUrl = "", from "opt-in";
    /// Whether connections to URLs follow `HTTPS_PROXY`, `http_proxy`, `ALL_PROXY` and `NO_PROXY`. `proxy` takes precedence.
    proxy_from_env: bool as Bool = false, from "release 0.1.1 ignores them";
    /// Let a node without keys bind beyond loopback. Anyone who can reach the port can then join, and read and forge packets.
    insecure_plaintext: bool as Bool = false, from "unlike memberlist and Serf, which default to plaintext";
    /// A file that saves keys changed at run time. At the next start they replace the configured keys, unless those have changed too. Edition 2 and the agent default to `keyring` in `data_dir`.
    keyring_file: String as Path = "", from "Serf's KeyringFile";
    /// The node's identity file, created if missing. An identity binds the node's name to a key pair, against impersonation by other holders of the cluster key. See docs/operations/security.md#limits-of-identities.
    identity: String as Path = "", from "opt-in";
    /// Reject members without an identity. Enable it once every member has one.
    identity_required: bool as Bool = false, from "allows a rolling migration";
    /// The certificate authority's public key, as 64 hex digits, or up to three with commas between them. Members and tools need a certificate from one of them.
    identity_authority: String as Name = "", from "trust on first use";
    /// With an authority, `sign` signs this node's broadcasts, collection writes and log events, and `require` also rejects those without their author's signature. See docs/operations/security.md#signed-data.
    authorship: Authorship as Authorship = "off", from "signatures cost time and space";
    /// A file from `bruit identity baseline`. With `authorship = require`, the node accepts the values and events that it lists without a signature.
    authorship_baseline: String as Path = "", from "only for data that predates signing";
    /// How a node with a key treats unencrypted packets: `refused` rejects them, `opened` accepts them, and `sent` also sends them. To encrypt a running cluster, roll out the key with `sent`, then `opened`, then `refused`, finishing each step on all members. Anyone can forge packets until the last step.
    plaintext: Plaintext as Plaintext = "refused", from "memberlist's GossipVerifyIncoming and GossipVerifyOutgoing", live;
    /// The cipher that this node encrypts with. It decrypts both, so members may differ. `auto` uses ChaCha20-Poly1305, and AES-256-GCM for bulk traffic between processors that accelerate it.
    cipher: Cipher as Cipher = "auto", from "the faster one for each packet";
    /// The version of your application's protocol, visible to all members.
    app_version: u32 as Number = 0, in 0 to 4294967295, from "memberlist's DelegateProtocolVersion";
    /// Reject joiners with a lower `app_version`. Use one value everywhere, since a joiner admitted by one member is listed by all.
    app_version_min: u32 as Number = 0, in 0 to 4294967295, from "memberlist's DelegateProtocolMin";
}

group "Joining and partition healing" {
    /// The initial backoff for an unresponsive seed. It doubles up to `seed_retry_max`.
    seed_retry_min: Duration as Time = "200ms" / "500ms" / "100ms", in "1ms" to "1m", from "heuristic: members that boot together join quickly";
    /// The maximum backoff for a seed. Retries never stop.
    seed_retry_max: Duration as Time = "30s" / "1m" / "15s", in "10ms" to "1h", from "Serf's -retry-interval (lan)";
    /// A file that caches up to 64 member addresses, so that the node can rejoin after a restart without seeds. Each node needs its own.
    remember: String as Path = "", from "opt-in, after gossipmonger's peer storage";
    /// The name server for `srv+…` seeds; the port defaults to 53. Empty uses `/etc/resolv.conf`.
    dns_server: String as NameServer = "", from "as for host names";
    /// Let `join` accept `exec:…` contacts, which run a command. Leave it off if contacts come from untrusted input. Configured seeds may always use `exec:`.
    join_commands: bool as Bool = false, from "contacts may be untrusted";
    /// How often a healthy node contacts a seed, dead member or remembered address, to heal partitions.
    heal_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "Serf's ReconnectInterval (lan)", live;
    /// The timeout of one attempt to contact a member.
    join_timeout: Duration as Time = "5s" / "10s" / "3s", in "100ms" to "10m", from "heuristic; memberlist's TCPTimeout: 10s, 30s, 1s";
}

group "Failure detection" {
    /// The failure detector: SWIM probes, or phi accrual over heartbeats. See docs/design/failure-detection.md.
    detector: Detector as Detector = "swim", from "SWIM's load per member is constant";
    /// SWIM's protocol period: the node probes one member per interval, or less often when its local health is poor. With `detector = phi`, the heartbeat interval.
    probe_interval: Duration as Time = "1s" / "2s" / "500ms", in "10ms" to "10m", from "memberlist: 1s, 5s, 1s; SWIM §5: 2s", live;
    /// The initial and maximum timeout of a direct probe, after which indirect probes start.
    probe_timeout: Duration as Time = "300ms" / "1500ms" / "100ms", in "1ms" to "10m", from "tuned; memberlist: 500ms, 3s, 200ms. A short timeout costs only indirect probes", live;
    /// The minimum timeout of a direct probe.
    probe_timeout_min: Duration as Time = "100ms" / "300ms" / "50ms", in "1ms" to "10m", from "tuned; exceeds typical scheduler and GC pauses", live;
    /// Adapt the direct probe timeout to each member's round-trip time, between `probe_timeout_min` and `probe_timeout`.
    probe_adaptive: bool as Bool = true, from "memberlist's is fixed", live;
    /// The timeout of indirect probes and the TCP probe.
    probe_indirect_timeout: Duration as Time = "300ms" / "1500ms" / "100ms", in "1ms" to "10m", from "heuristic: as `probe_timeout`", live;
    /// SWIM's k: the number of members asked to probe an unresponsive member. 0 disables indirect probes.
    indirect_checks: usize as Count = 3 / 5 / 3, in 0 to 16, unit "members", from "tuned; memberlist (lan); SWIM §5: 1", live;
    /// Send a TCP probe alongside indirect probes. A member that answers only over TCP stays alive, with a warning that UDP is blocked.
    stream_ping: bool as Bool = true, from "memberlist's TCP ping", live;
    /// `robin` probes a shuffled list. `permutation` uses an order that all members compute, so each is probed once per period.
    probe_order: ProbeOrder as ProbeOrder = "permutation", from "unlike SWIM §4.3 (`robin`), where a probe can take 2n - 1 periods to come", live;
    /// Relays report failed indirect probes. Missing NACKs worsen the prober's local health.
    nacks: bool as Bool = true, from "Lifeguard §IV", live;
    /// Every probe of a suspect tells it of the suspicion, ahead of other gossip.
    buddy: bool as Bool = true, from "Lifeguard §IV", live;
    /// α: a fully confirmed suspicion times out after α · max(1, log10 n) · `probe_interval`.
    suspicion_mult: Milli as Ratio = "1.0" / "1.5" / "1.0", in "0.1" to "100.0", from "tuned; below Lifeguard's 2 to 5 and memberlist's 4, because `suspicion_probes` confirm sooner", live;
    /// β: an unconfirmed suspicion lasts β times as long.
    suspicion_max_mult: Milli as Ratio = "3.0", in "1.0" to "100.0", from "tuned; Lifeguard §V: 2 to 6; memberlist: 6", live;
    /// K: the number of confirmations that reduce the suspicion timeout to its minimum.
    suspicion_confirmations: usize as Count = 3, in 0 to 7, unit "members", from "tuned; Lifeguard §V", live;
    /// The number of members asked to probe a new suspect immediately. 0 behaves like SWIM.
    suspicion_probes: usize as Count = 4, in 0 to 32, unit "members", from "tuned; `suspicion_confirmations` + 1", live;
    /// S: the maximum local health score. Probe intervals and timeouts scale by 1 + score. 0 disables local health.
    local_health_max: usize as Count = 8, in 0 to 64, from "tuned; Lifeguard §V", live;
    /// With `detector = phi`, the φ at which a member is suspected. φ is −log10 of the probability of the current silence: 8 means one false positive in 10^8, if the model holds.
    phi_threshold: Milli as Ratio = "8.0", in "0.5" to "300.0", from "Akka, Cassandra, chitchat", live;
    /// The assumed distribution of heartbeat intervals. `exponential` suits gossiped heartbeats; `normal` suits direct ones, in clusters of up to `gossip_fanout` + 1 members.
    phi_model: PhiModel as PhiModel = "exponential", from "Cassandra; `normal` is from Hayashibara et al. 2004";
    /// The number of heartbeat intervals kept per member, at 4 bytes each once measured.
    phi_window: usize as Count = 1000, in 8 to 100000, unit "samples", from "Hayashibara et al. 2004 §V, Akka, Cassandra";
    /// The heartbeat interval assumed before the first sample, so that a member never heard from can be declared dead. 0 means 2 × `probe_interval`.
    phi_first_interval: Duration as Time = "0", in "0" to "1h", from "heuristic; Akka: 1s, chitchat: 5s", live;
    /// The minimum assumed deviation of heartbeat intervals.
    phi_min_deviation: Duration as Time = "100ms" / "500ms" / "50ms", in "0" to "1m", from "Akka, Hazelcast (lan)", live;
    /// The cap on a sampled heartbeat interval, so that one outage cannot slow the detector for long. 0 means 10 × `probe_interval`.
    phi_max_interval: Duration as Time = "0", in "0" to "1h", from "chitchat's max_interval: 10s", live;
    /// The half-life of the flap damping penalty. A member that keeps dying because of its own link stays dead for a while. 0 disables damping. See docs/design/failure-detection.md.
    flap_half_life: Duration as Time = "1m" / "2m" / "30s", in "0" to "1h", from "after RFC 2439 §4.2; damps two deaths in a minute, but not one", live;
    /// If the driver thread runs later than this, the node blames itself and extends its peers' deadlines by the delay.
    stall_threshold: Duration as Time = "50ms", in "1ms" to "1m", from "heuristic: above normal scheduling delay, at most `probe_timeout_min`";
    /// Members report their own stalls of 500 ms or more. Suspicions of them then last at least this multiple of their longest recent stall. 0 disables this. See docs/design/failure-detection.md.
    stall_patience: Milli as Ratio = "2.0", in "0" to "10.0", from "one machine's stalls rarely vary more", live;
}

group "Gossip" {
    /// The interval between gossip rounds.
    gossip_interval: Duration as Time = "100ms" / "300ms" / "50ms", in "1ms" to "1m", from "tuned; memberlist: 200ms, 500ms, 100ms", live;
    /// When rounds start late, a busy node stretches the gossip interval up to this value, also for `broadcast = rumor`. A value below `gossip_interval` disables this.
    gossip_interval_max: Duration as Time = "0", in "0" to "10m", from "unlike paularlott/gossip (4 × its interval), because rounds are cheap", live;
    /// Forward new updates within this delay, and at most this often.
    gossip_flush: Duration as Time = "10ms" / "20ms" / "5ms", in "0" to "1s", from "heuristic: batches a burst", live;
    /// The number of members that each gossip round goes to.
    gossip_fanout: usize as Count = 3, in 1 to 50, unit "members", from "tuned; memberlist (lan)", live;
    /// Makes the fan-out grow with the cluster: `gossip_fanout` and `rumor_fanout` are raised to this value · ⌈log2 n⌉, up to 50. A round still ends at the limit of `retransmit_mult` or `rumor_mult`.
    fanout_mult: Milli as Ratio = "0.0", in "0" to "10.0", from "paularlott/gossip's FanOutMultiplier: 1; retransmissions already scale", live;
    /// Peer selection for gossip and anti-entropy: `any` is random, `robin` is round-robin, and `oldest` is least recently chosen. `reliable` is like `oldest`, but members that miss pings wait up to 11 times as long.
    gossip_order: GossipOrder as GossipOrder = "any", from "SWIM §4.1: random spreads fastest", live;
    /// The node's total gossip bandwidth, excluding probes.
    gossip_budget: usize as Size = "256KiB", in "16KiB" to "1GiB", unit "bytes/s", from "heuristic: about 180 full datagrams", live;
    /// How long a dead member still receives gossip, so that it can refute its death.
    gossip_to_dead: Duration as Time = "30s" / "1m" / "15s", in "0" to "1h", from "memberlist's GossipToTheDeadTime", live;
    /// λ: each member sends an update λ · ⌈log10(n + 1)⌉ times.
    retransmit_mult: usize as Count = 4 / 6 / 4, in 1 to 64, from "tuned; memberlist (lan); SWIM §5: 3, with ln";
    /// The number of members that must acknowledge a leave.
    leave_fanout: usize as Count = 3, in 1 to 16, unit "members", from "heuristic: as `gossip_fanout`";
}

group "Anti-entropy" {
    /// Periodically compare member lists and repair what gossip missed. If `false`, a list can stay wrong until you call `sync`. Collections and event logs always run anti-entropy.
    anti_entropy: bool as Bool = true, from "packet loss should not persist", live;
    /// The maximum interval between anti-entropy exchanges of member list fingerprints.
    sync_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "memberlist's PushPullInterval", live;
    /// Start an exchange as soon as a probe carries a different fingerprint.
    sync_on_mismatch: bool as Bool = true, from "memberlist waits for its interval", live;
    /// The maximum size of one anti-entropy response. The rest waits for the next round.
    sync_packets: usize as Count = 8, in 1 to 256, unit "datagrams", from "heuristic: fits a receive buffer", live;
}

group "Broadcasts" {
    /// `tree` delivers one copy to each member along a spanning tree. `rumor` forwards each broadcast several times to random members. Members may differ. See docs/guides/broadcasts.md.
    broadcast: Broadcast as Broadcast = "tree", from "Plumtree (Leitão et al. 2007); memberlist uses rumors";
    /// With `broadcast = tree`, the probability that the node announces a broadcast to a neighbour instead of pushing it. That adds `gossip_flush` and a round trip to the hop, and avoids duplicates while trees form.
    lazy_push: Milli as Ratio = "0.0", in "0" to "1.0", from "gossip.cr's LAZY_PUSH_PROB", live;
    /// With `broadcast = rumor`, the number of members that each round goes to.
    rumor_fanout: usize as Count = 3, in 1 to 50, unit "members", from "memberlist's GossipNodes (lan)", live;
    /// With `broadcast = rumor`, λ: each member sends a broadcast λ · ⌈log10(n + 1)⌉ times.
    rumor_mult: usize as Count = 4, in 1 to 64, from "memberlist's RetransmitMult (lan)", live;
    /// With `broadcast = rumor`, the bytes sent to one member per round, least-sent broadcasts first.
    rumor_batch: usize as Size = "16KiB", in "1KiB" to "1MiB", from "heuristic: a dozen datagrams; memberlist sends one", live;
    /// The number of overlay neighbours that the node forwards broadcasts to. Smaller clusters form a full mesh.
    active_view: usize as Count = 5, in 3 to 16, unit "members", from "HyParView §5.1";
    /// The number of members kept to replace lost neighbours.
    passive_view: usize as Count = 30, in 0 to 1024, unit "members", from "HyParView §5.1";
    /// How often neighbours exchange samples of their views, starting after the first broadcast.
    shuffle_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "heuristic: as `sync_interval`", live;
    /// The largest broadcast that the node sends, including its topic. One above 512KiB is fragmented, and is delivered only where `broadcast_window` is at least twice its size.
    max_broadcast: usize as Size = "256KiB", in "1KiB" to "4MiB", from "heuristic: 20 ms of head-of-line blocking at 100 Mbit/s";
    /// The bytes of broadcasts retained for members that missed them. The oldest are evicted first.
    broadcast_window: usize as Size = "16MiB", in "64KiB" to "4GiB", from "heuristic", live;
    /// The maximum time that a broadcast is retained.
    broadcast_keep: Duration as Time = "5m", in "1s" to "24h", from "heuristic: outlasts most partitions; iroh-gossip: 30s", live;
    /// If your validator takes longer, the broadcast is announced to neighbours instead of pushed.
    validation_timeout: Duration as Time = "1s", in "1ms" to "1h", from "heuristic", live;
    /// The bytes of broadcasts that may await validation, counting 64 extra for each. Further ones are dropped and requested again later.
    validation_bytes: usize as Size = "4MiB", in "64KiB" to "1GiB", unit "", from "heuristic: 16 × `max_broadcast`";
    /// The number of broadcast senders tracked, including departed ones while space allows. Broadcasts from further senders are dropped and counted.
    max_origins: usize as Count = 65536, in 1 to 1048576, unit "members", from "as `max_members`";
}

group "Departed members" {
    /// How long a dead member stays listed. After that only its address is remembered.
    forget_dead: Duration as Time = "1h", in "1s" to "720h", from "heuristic; Serf's ReconnectTimeout and foca: 24h", live;
    /// How long a member that left stays listed.
    forget_left: Duration as Time = "1h", in "1s" to "720h", from "heuristic; Serf's TombstoneTimeout: 24h", live;
    /// The number of forgotten members' addresses that the node keeps retrying. The oldest is evicted first.
    max_remembered: usize as Count = 1024, in 0 to 65536, unit "addresses", from "heuristic";
}

group "Metadata" {
    /// The maximum total size of the node's metadata keys and values.
    meta_max: usize as Size = "64KiB", in "0" to "64KiB", from "memberlist's 512 bytes proved too small (memberlist#191)";
    /// Metadata up to this size is gossiped inline. Larger metadata is fetched.
    meta_inline: usize as Size = "256B", in "0" to "4KiB", from "heuristic: several members fit in a datagram";
}

group "Messages" {
    /// The maximum message size, excluding the topic.
    max_message: usize as Size = "4MiB", in "1KiB" to "1GiB", from "gRPC's default";
    /// In Python, accept `str` as the data of messages and replies, and encode it as UTF-8, as maps and logs do. Receivers get `bytes`.
    str_payloads: bool as Bool = false, from "`true` in edition 2";
    /// Compress packets of at least this size, if that shrinks them and the receiver also enables compression. 0 disables it. See docs/guides/messaging.md.
    compress_min: usize as Size = "0", in "0" to "1MiB", from "costs CPU, and leaks information through packet sizes";
    /// The algorithm for `compress_min`: `lz4`, `snappy`, or the name of your own. Packets are compressed only between members with the same name.
    compressor: String as Name = "lz4", from "the faster of the two";
    /// The unacknowledged bytes queued per member for each kind of message; see docs/reference/limits.md. Further sends fail with E_BUSY. An empty queue accepts a message of any size.
    send_queue: usize as Size = "8MiB", in "64KiB" to "4GiB", from "heuristic: 2 × `max_message`", live;
    /// The bytes in flight per member and lane. Unless this, `link_queue` or `resources` is set, the window grows to at most 4MiB on long links. On slow links it shrinks to a second's worth, and at least 64KiB.
    lane_window: usize as Size = "256KiB" / "1MiB" / "256KiB", in "64KiB" to "16MiB", from "bandwidth-delay product: 1 GB/s at 250 us; wan: 20 MB/s at 50 ms";
    /// The bytes of messages queued for the application. Beyond this, senders get backpressure and the oldest best-effort messages are dropped.
    inbox_bytes: usize as Size = "16MiB", in "64KiB" to "4GiB", from "heuristic: 4 × `max_message`";
    /// The receive window of a byte stream: the unread bytes at which the writer must wait, counting 64 extra per chunk.
    stream_window: usize as Size = "1MiB" / "4MiB" / "1MiB", in "64KiB" to "256MiB", from "4 × `lane_window`, to absorb a reader's pauses", live;
    /// The maximum number of open byte streams. Further ones fail with E_LIMIT.
    max_streams: usize as Count = 1024, in 1 to 1048576, unit "streams", from "heuristic: at most 1 GiB unread (lan)", live;
    /// The maximum number of open byte streams per member. Further ones fail with E_LIMIT.
    max_member_streams: usize as Count = 64, in 1 to 1048576, unit "streams", from "heuristic: no member can take them all", live;
    /// The maximum number of outstanding requests.
    max_requests: usize as Count = 65536, in 1 to 16777216, unit "requests", from "heuristic";
    /// The maximum number of outstanding queries. Each tracks the members asked and those that answered.
    max_queries: usize as Count = 64, in 1 to 65536, unit "queries", from "heuristic: about 50 MB at 10,000 members";
    /// The maximum size of a query answer, enforced by both sides.
    query_answer_max: usize as Size = "64KiB", in "0" to "4MiB", from "Serf's 1,024 bytes proved too small (serf#267)";
    /// The default query timeout is this value · `gossip_interval` · ⌈log10(n + 1)⌉.
    query_timeout_mult: usize as Count = 16, in 1 to 1024, from "Serf's QueryTimeoutMult";
}

group "Shared collections" {
    /// The directory that persists collections, logs and a voter's Raft state, created if missing. Each node needs its own, and locks it while running. Empty keeps them in memory only.
    data_dir: String as Path = "", from "most shared state is ephemeral";
    /// The members that store all collections and logs in their `data_dir`: a list of names, or `voters`. All other members are clients. It needs `quorum`, and applies only until the cluster has stores; change them with `bruit stores`. Empty: whoever opens something is its replica, unless other members have stores. See docs/guides/stores.md.
    stores: String as Names = "", from "in edition 2, the durable voters of a new cluster become its stores";
    /// How long a client's append, purge or lookup waits for a majority of the stores. In edition 2, also how long opening waits for the first synchronization while that makes no progress.
    store_timeout: Duration as Time = "10s" / "30s" / "10s", in "10ms" to "1h", from "outlasts the restart of a store";
    /// The memory quota of one map, set or counter. Beyond it, local writes of new keys or larger values fail with E_LIMIT; remote writes are still applied.
    collection_bytes: usize as Size = "1GiB", in "1MiB" to "1024GiB", from "heuristic: about 4 million 100-byte values";
    /// The quota for values that this node has written since opening the collection, so that one member cannot fill it. Beyond it, writes fail with E_LIMIT. 0 means no separate quota.
    collection_own_bytes: usize as Size = "0", in "0" to "1024GiB", from "one member often writes almost everything";
    /// The collections and logs that a node opens when it starts and keeps open, with the node's options: `map:flags, log:orders, rate:1s:api`. The start fails if one cannot be opened.
    open: String as OpenList = "", from "most programs open what they use";
    /// Whether a watch callback that resumes from a position skips the change at that position. Watches that you iterate always do.
    exact_resume: bool as Bool = false, from "`true` in edition 2";
    /// The memory that this node gives to one cache, including backup copies. Beyond it, the least recently used entries are evicted.
    cache_bytes: usize as Size = "64MiB", in "64KiB" to "1024GiB", from "memcached's default";
    /// How many members hold each cache entry. With 2, a crash causes no misses, and a write waits for the backup.
    cache_copies: usize as Count = 1, in 1 to 2, unit "members", from "as memcached and Olric";
    /// The name of this node's machine, rack or zone. The two copies of a cache entry go to different ones where possible. If empty, nodes count as one machine when they share a kernel, as containers do.
    cache_machine: String as Name = "", from "most clusters survive one machine's failure, not a zone's";
    /// Whether this node holds cache entries only when no other member can. Set it in short-lived processes, so that no entries move to them.
    cache_standby: bool as Bool = false, from "capacity should grow with the members", live;
    /// Whether a node with `data_dir` keeps its writer IDs for that directory's next process, instead of handing them to another replica. Set it if the directory is always reused on the same machine.
    keep_writer_ids: bool as Bool = false, from "a new container or machine would not find them";
    /// The memory in which this node parks collections whose last replica leaves. 0 disables parking, also of this node's own collections.
    park_bytes: usize as Size = "256MiB", in "0" to "1024GiB", from "heuristic: a million small values";
    /// How long a parked collection waits for a member to open it.
    park_time: Duration as Time = "1h", in "1s" to "8784h", from "as `forget_dead`";
    /// A counter's sliding window; 0 means additions never expire. Pass it when opening a counter, not to the node. Members share a counter only if their windows match.
    window: Duration as Time = "0", in "0" to "8784h", from "most counters keep their totals";
}

group "Event logs" {
    /// Retention by age; 0 means unlimited. Event log options can also be set per log, and members may have different limits. The tightest limit applies: see docs/guides/event-log.md.
    keep_time: Duration as Time = "0", in "0" to "87840h", from "opt-in";
    /// Retention by size. 0 means 256 MiB in memory, or unlimited with `data_dir`.
    keep_bytes: usize as Size = "0", in "0" to "1024GiB", from "heuristic";
    /// Retention by count; 0 means unlimited.
    keep_events: usize as Count = 0, in 0 to 1000000000000, unit "events", from "opt-in";
    /// Deliver events in a total order shared by all members that set this. It adds latency and needs a majority of `quorum`. Otherwise, members may order concurrent events differently. See docs/guides/event-log.md.
    one_order: bool as Bool = false, from "keeps the log available in any partition";
    /// The events retained per topic; 0 means unlimited. 1 compacts the log to each topic's last event.
    keep_of_topic: usize as Count = 0, in 0 to 1000000000, unit "events", from "opt-in";
    /// The events retained per member, across its restarts, so that a busy writer cannot evict the others' events. 0 means unlimited.
    keep_of_member: usize as Count = 0, in 0 to 1000000000, unit "events", from "opt-in";
    /// Retention waits until every consumer group has finished an event, and a full queue refuses appends with E_LIMIT. See docs/guides/work-queues.md.
    keep_unacked: bool as Bool = false, from "opt-in";
}

group "Consensus" {
    /// The Raft voters for locks, elections and agreed keys: one, three or five names, such as `a,b,c`. Must match on all members that set it. Every member needs to reach a majority of the voters. See docs/guides/locks.md.
    quorum: String as Names = "", from "Raft §5.2: three tolerate one failure, five two";
    /// How long a member keeps its locks after it last reached a majority of voters. Failover after a crash or partition takes this long, unless a voter on the same machine sees the process exit. Must match on all members.
    quorum_lease: Duration as Time = "10s" / "20s" / "5s", in "100ms" to "10m", from "Consul's minimum session TTL; typical for ZooKeeper";
    /// The Raft heartbeat interval. The election timeout is five to ten times as long.
    quorum_heartbeat: Duration as Time = "100ms" / "300ms" / "50ms", in "5ms" to "10s", from "etcd (lan)";
    /// What happens after a majority of the voters has lost its state. `auto` starts over from the most complete log once all voters are up. `manual` waits for `reset_voters`: use it if a scheduler can replace voters that are only partitioned.
    quorum_recovery: Recovery as Recovery = "auto", from "needs no operator; `manual` in edition 2 with `data_dir`";
    /// The maximum number of agreed keys with a value. Writes that would exceed it fail with E_LIMIT. The Raft leader's value applies.
    quorum_max_keys: usize as Count = 1048576, in 1 to 4194304, unit "keys", from "heuristic: a few hundred MB per voter with small values";
    /// The maximum total size of these keys and their values. Every voter keeps them in memory. The Raft leader's value applies.
    quorum_max_bytes: usize as Size = "1GiB", in "1KiB" to "2GiB", from "half of etcd's quota, which includes history";
    /// The size of the latest changes to agreed keys that the voters retain for watches from a revision. A write counts its keys and values, and about 128 bytes. The Raft leader's value applies.
    quorum_history: usize as Size = "16MiB", in "1KiB" to "1GiB", from "heuristic: about 65,000 small writes";
    /// The maximum size of the keys and values in one write of agreed keys by this member. Above 16 KiB, the first key does not count, and all members must speak protocol 3.
    quorum_max_write: usize as Size = "16KiB", in "16KiB" to "256KiB", from "the limit of protocol 2; `256KiB` in edition 2";
}

group "WebSocket links" {
    /// An additional listen address for WebSocket links, such as `0.0.0.0:443`, or `127.0.0.1:8080` behind a reverse proxy. See docs/operations/transports.md.
    websocket: String as WebSocketListen = "", from "opt-in";
    /// The only URL path that the listener accepts.
    websocket_path: String as UrlPath = "/", from "the root";
    /// A bearer token required of WebSocket and HTTP clients, in addition to the cluster key. Must match on all members. It is sent unencrypted to `ws://` and `http://` seeds.
    websocket_token: String as Token = "", from "RFC 6750";
    /// The origins of the web pages that may connect, such as `https://app.example`. Members send no `Origin`, and need no entry.
    websocket_origins: String as Origins = "", from "RFC 6455 §10.2";
    /// The listener's PEM certificate chain, reloaded when it changes. Empty disables TLS, for use behind a TLS-terminating proxy.
    websocket_cert: String as Path = "", from "opt-in";
    /// The PEM private key file for `websocket_cert`.
    websocket_key: String as Path = "", from "opt-in";
    /// A PEM file of CA certificates to trust for `wss://` and `https://` seeds. Empty uses the system trust store.
    websocket_ca: String as Path = "", from "networks that inspect TLS add their CA there";
}

group "Limits and resources" {
    /// The maximum datagram size, including the envelope. Larger packets use TCP.
    max_datagram: usize as Size = "1400B" / "1200B" / "1400B", in "576B" to "8900B", from "memberlist's UDPBufferSize; wan: RFC 9000 §14";
    /// The capacity of the member table. Further members are ignored and counted.
    max_members: usize as Count = 65536, in 2 to 1048576, unit "members", from "heuristic";
    /// The number of sessions kept for non-members. The oldest is evicted first.
    max_sessions: usize as Count = 4096, in 16 to 1048576, unit "sessions", from "heuristic: at most 1.4 MiB";
    /// The rate limit on session key derivations for unknown senders at one address. Excess packets are dropped and counted.
    derive_rate: usize as Count = 1000, in 1 to 1000000, unit "per second", from "heuristic: a fraction of a core";
    /// The maximum number of open links (TCP connections). The least recently used is closed first.
    max_links: usize as Count = 64, in 1 to 65536, unit "links", from "heuristic: well below 1,024 descriptors";
    /// The send buffer of one link. Excess data is dropped and counted. If unset, it grows with `lane_window`.
    link_queue: usize as Size = "1MiB" / "4MiB" / "1MiB", in "128KiB" to "1GiB", from "4 × `lane_window`";
    /// The idle timeout of a link.
    link_idle: Duration as Time = "1m", in "1s" to "24h", from "heuristic";
    /// The timeout for connecting and the handshake together. A link that is silent for about twice this long is replaced if its member answers over UDP, so a paused member keeps its link, except with `transport = tcp`.
    link_timeout: Duration as Time = "5s" / "10s" / "2s", in "10ms" to "10m", from "heuristic; memberlist's TCPTimeout: 10s, 30s, 1s";
    /// The requested UDP receive buffer, which Linux caps at `net.core.rmem_max`. `receive_overflow` counts the datagrams that do not fit. 0 keeps the system default.
    recv_buffer: usize as Size = "2MiB", in "0" to "1GiB", from "memberlist";
    /// `thread` runs handlers on a background thread; `manual` runs them when you dispatch.
    dispatch: Dispatch as Dispatch = "thread", from "needs no event loop";
    /// How often to log traffic statistics; 0 disables this. See docs/operations/monitoring.md.
    log_stats: Duration as Time = "0", in "0" to "24h", from "opt-in, after gossip.cr", live;
    /// What the `bruit` CLI may do through this node: everything the node can, read only, or nothing. It needs the cluster key. Plaintext, an identity and an authority restrict it further: see docs/reference/cli.md#access-control.
    tools: Tools as Tools = "all", from "a key holder could join and do the same", live;
    /// The address that serves metrics, members and the status page. A bare port such as `9100` is loopback only; `0.0.0.0:9100` is public. Empty starts no server thread. See docs/operations/monitoring.md.
    http: String as HttpAddress = "", from "opt-in";
    /// A bearer token that the `http` server requires on every path except the health probes. Browsers ask for it as a password.
    http_token: String as Token = "", from "RFC 6750";
    /// The `http` server's PEM certificate chain, reloaded when it changes. Empty disables TLS.
    http_cert: String as Path = "", from "opt-in";
    /// The PEM private key file for `http_cert`.
    http_key: String as Path = "", from "opt-in";
    /// What `/healthz`, `bruit_healthy` and the agent's sd_notify require: that the first join attempt has ended, that it has succeeded, or also a quorum. See docs/operations/monitoring.md#health-checks.
    readiness: Readiness as Readiness = "started", from "a node may start before its seeds; `joined` in edition 2", live;
    /// How long a handler may run, a replica may lag or the event loop may stand still before the health checks report it.
    health_patience: Duration as Time = "30s", in "100ms" to "24h", from "heuristic", live;
    /// The number of events queued for the application. Beyond this, membership events are coalesced, and others are dropped and reported.
    inbox_capacity: usize as Count = 8192, in 16 to 1048576, unit "items", from "heuristic";
}
}
