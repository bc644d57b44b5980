//! The table of options, one option in each row. The macro turns the rows into the fields of [`Config`], the code that
//! parses and checks them, and the descriptors. The documentation and the other languages are made from the descriptors.
//!
//! ```text
//! /// What it does.
//! field: type as codec = lan default [/ wan / local], [in least to most,] [unit "…",] from "source of the default" [, live];
//! ```

use alloc::string::String;
use alloc::vec::Vec;

use super::file::Exposure;
use super::proxy::ProxyUrl;
use super::text::{
    Advertised, Bool, Codec, Count, HttpAddress, Listen, Name, NameServer, Names, Number, Path, Ratio, Size, Time,
};
use super::websocket::{Token, UrlPath, WebSocketListen};
use super::{
    Broadcast, ConfigBuilder, Detector, Dispatch, GossipOrder, Membership, Milli, OptionDesc, PhiModel, Plaintext,
    ProbeOrder, Profile, Resources, Tools, Transport,
};
use crate::error::Result;
use crate::time::Duration;

/// How an option is set and read by its key.
pub(super) struct Access {
    pub set: fn(&mut Config, &str) -> Result<()>,
    pub get: fn(&Config) -> String,
}

macro_rules! options {
    ($(group $group:literal { $(
        $(#[doc = $doc:literal])+
        $field:ident: $type:ident as $codec:ident = $lan:literal $(/ $wan:literal / $local:literal)?,
        $(in $low:literal to $high:literal,)? $(unit $unit:literal,)? from $source:literal $(, $live:ident)?;
    )+ })+) => {
        /// All settings that a node needs before it starts. [`Config::builder`] is the shortest way to one that is valid.
        ///
        /// The fields may be written directly. [`Config::validate`] then checks whether they fit together. A `profile` or `resources` that
        /// is written directly changes no other field. [`Config::set`] also gives their defaults to all options that were not set. It
        /// takes a field that was written directly for one of these if its value is the default so far.
        #[derive(Clone, PartialEq)]
        pub struct Config {
            $($(
                $(#[doc = $doc])+
                pub $field: $type,
            )+)+
            /// The members to contact first: addresses, or ways to find them. See [`Config::add_seed`].
            pub seeds: Vec<String>,
            /// The cluster keys. The first key seals packets, and all keys open them. See [`Config::add_key`].
            pub keys: Vec<[u8; 32]>,
            /// The metadata that this node starts with. See [`Config::set_meta`].
            pub meta: Vec<(String, Vec<u8>)>,
            /// The rows that `set` wrote, with one bit for each.
            pub(super) explicit: u128,
            pub(super) exposure: Exposure,
        }

        impl Config {
            /// The defaults of the `lan` profile.
            pub fn new() -> Config {
                Config {
                    $($($field: <$codec as Codec>::parse(concat!($lan)).expect("a test reads every default"),)+)+
                    seeds: Vec::new(),
                    keys: Vec::new(),
                    meta: Vec::new(),
                    explicit: 0,
                    exposure: Exposure::default(),
                }
            }
        }

        /// One method for each option. Their order does not matter.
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
        },)+)+];
    };
}

macro_rules! setter {
    // `Config::builder` takes it, because it decides about all others.
    ($(#[doc = $doc:literal])+ profile $type:ident) => {};
    // An option of a single counter.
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
    /// This node's name, unique in the cluster. If it is empty, bruit makes one from the host name, the process id and a random part, so that forked workers and restarted containers never get the same name.
    name: String as Name = "", from "departure from memberlist, whose default is the host name";
    /// The address to listen on, with one port for UDP and TCP. Port 0 takes any port that is free for both. A port alone, `:18946`, listens on all IPv4 addresses.
    bind: String as Listen = "0.0.0.0:18946", from "chosen: below the ephemeral ports of Linux, not assigned by IANA";
    /// The address that other members send to, if it differs from `bind` (NAT, containers). If it is empty, the node derives it from `bind` and from the address at which its peers see it. A port alone, `:9000`, leaves the host to the node, and an IP address alone has the port of `bind`.
    advertise: String as Advertised = "", from "memberlist's AdvertiseAddr and AdvertisePort";
    /// Prefers IPv6 where there is a choice: of a name's addresses in `bind` and `advertise`, and of the addresses that a node with `bind = [::]:18946` can advertise. A port alone in `bind` then listens on all addresses, IPv6 and IPv4. Seeds are called at all of their addresses anyway.
    prefer_ipv6: bool as Bool = false, from "paularlott/gossip's PreferIPv6, which is false too";
    /// The cluster's label. Nodes with different labels ignore each other, even if addresses are reused.
    cluster: String as Name = "", from "memberlist's Label, which has the same limit";
    /// `full`: each member lists all members. `partial`: each member lists only its neighbours in the overlay, for clusters of more than about 10,000 members. All members need the same value. See docs/design/overlay.md.
    membership: Membership as Membership = "full", from "SWIM's list, and HyParView's views (Leitão et al., DSN 2007) alone";
    /// The column of defaults for every option that is not set.
    profile: Profile as Profile = "lan" / "wan" / "local", from "memberlist's three configurations";
    /// What this node may use: some options have other defaults then, whatever the profile is. `high`: for much data, with more memory. `low`: for small devices, with little memory and few packets. See the table above.
    resources: Resources as Resources = "normal", from "chosen: the defaults suit servers with some load";
    /// `both`: data that fits into a datagram goes by UDP, and the rest by TCP. `tcp`: all data goes by TCP, for networks that block UDP.
    transport: Transport as Transport = "both", from "memberlist needs both; `tcp` is ours";
    /// `false`: no other member can connect to this node, because its network lets out a connection to some member and nothing else. The members that it has links with then pass packets on, and it is a full member all the same. See docs/operations/transports.md.
    reachable: bool as Bool = true, from "chosen: a relay doubles the way of each packet";
    /// All links of this node go through this proxy: `socks5://[user:password@]host:port`, or `http://[user:password@]host:port` for one that knows the method CONNECT. The proxy resolves the names of seeds. The node sends no datagrams to members then. Write `%40` for an `@` in a password. See docs/operations/transports.md.
    proxy: String as ProxyUrl = "", from "chosen: most nodes reach each other directly";
    /// Allows a node without keys to listen beyond the loopback interface. Anyone who can reach the port can then read and forge packets, and join.
    insecure_plaintext: bool as Bool = false, from "departure from memberlist and Serf, which send plaintext by default";
    /// The file with this node's identity, which it makes if there is none. A member with an identity keeps its name for itself: no other member can take it, even with the cluster's key. docs/operations/security.md lists what an identity does not protect.
    identity: String as Path = "", from "ours; nobody expects a file that nobody asked for";
    /// Refuses members without an identity. Set it when all members have one.
    identity_required: bool as Bool = false, from "chosen: an existing cluster gets identities one by one";
    /// The public key of the authority, 64 hexadecimal digits. This node then refuses members without a certificate of it.
    identity_authority: String as Name = "", from "chosen: without it the first identity that is seen with a name keeps it";
    /// How a node with a key treats packets in clear. `refused`: it refuses them. `opened`: it accepts them, but sends none. `sent`: it sends and accepts them, and accepts sealed packets as well. Three steps give a key to a running cluster without one, and each step is finished at all members before the next: set the key and `sent`, then `opened`, then `refused`. Until the last step anyone can forge packets, as without a key.
    plaintext: Plaintext as Plaintext = "refused", from "HashiCorp's `encrypt_verify_incoming` and `_outgoing` in one", live;
    /// A version number of the application, which all members can read. It is about the application's own messages, not about bruit's protocol.
    app_version: u32 as Number = 0, in 0 to 4294967295, from "memberlist's DelegateProtocolVersion, which is 0 too";
    /// This node refuses a joiner whose `app_version` is lower. All members should have the same value, because each also lists the joiners that another member accepted.
    app_version_min: u32 as Number = 0, in 0 to 4294967295, from "memberlist's DelegateProtocolMin, which is 0 too";
}

group "Joining and healing" {
    /// The first pause before this node tries a seed again that did not answer. The pause doubles with each attempt, up to `seed_retry_max`.
    seed_retry_min: Duration as Time = "200ms" / "500ms" / "100ms", in "1ms" to "1m", from "chosen by feel: a cluster that boots together should not wait for a second round";
    /// The longest pause between two attempts to reach a seed. The attempts never end.
    seed_retry_max: Duration as Time = "30s" / "1m" / "15s", in "10ms" to "1h", from "Serf's -retry-interval (lan)";
    /// A file in which this node keeps the addresses of up to 64 members, so that it finds its cluster after a restart, also without seeds. Each node needs its own. If it is empty, there is none.
    remember: String as Path = "", from "gossipmonger's storage of peers; chosen: a file that nobody asked for is a surprise";
    /// The name server for seeds `srv+…`: an IP address, with a port if it is not 53. If it is empty, the system's configuration (`/etc/resolv.conf`) names it.
    dns_server: String as NameServer = "", from "the system's, as for host names";
    /// Whether `join` accepts contacts `exec:…`, which run a command. Leave it off if users or other machines can choose the contacts. Seeds of the configuration may have commands in any case.
    join_commands: bool as Bool = false, from "chosen: programs pass on addresses from outside";
    /// How often this node contacts a seed, a dead member or a remembered address while the cluster is healthy. This heals partitions.
    heal_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "Serf's ReconnectInterval (lan)", live;
    /// How long one attempt to contact a member may take.
    join_timeout: Duration as Time = "5s" / "10s" / "3s", in "100ms" to "10m", from "chosen by feel: memberlist's TCPTimeout is 10s, 30s and 1s";
}

group "Failure detection" {
    /// How failed members are detected. `swim`: members probe each other. `phi`: members send heartbeats, and a member is suspected if its silence is unusually long for the intervals so far. See docs/design/failure-detection.md.
    detector: Detector as Detector = "swim", from "chosen: SWIM's costs do not grow with the cluster; memberlist and Serf have nothing else, Akka and Cassandra have phi";
    /// Each member probes one other member in this time, which is SWIM's protocol period. If a member has problems of its own, it probes less often (`local_health_max`). With `detector = phi`: the time between two heartbeats.
    probe_interval: Duration as Time = "1s" / "2s" / "500ms", in "10ms" to "10m", from "memberlist's LAN profile (SWIM §5 has 2 s); departure: memberlist has 5s for WAN and 1s for local", live;
    /// How long a direct probe waits for its acknowledgement before other members are asked to probe. The wait has this length until a round trip was measured, and is at most this long afterwards.
    probe_timeout: Duration as Time = "300ms" / "1500ms" / "100ms", in "1ms" to "10m", from "swept: docs/operations/tuning.md; below memberlist's 500ms, 3s and 200ms: a timeout that is too short costs only a few indirect probes", live;
    /// The shortest wait of a direct probe, however fast the member used to answer.
    probe_timeout_min: Duration as Time = "100ms" / "300ms" / "50ms", in "1ms" to "10m", from "swept: docs/operations/tuning.md; longer than a scheduler's or a collector's usual pause", live;
    /// Adapts the wait of a direct probe to the measured round trips of the member, between `probe_timeout_min` and `probe_timeout`.
    probe_adaptive: bool as Bool = true, from "ours; memberlist's is fixed", live;
    /// How long the indirect probes and the probe by stream wait.
    probe_indirect_timeout: Duration as Time = "300ms" / "1500ms" / "100ms", in "1ms" to "10m", from "chosen by feel: as long as the direct stage at its longest", live;
    /// How many members are asked to probe a member that did not answer: SWIM's k. 0 skips the indirect probes.
    indirect_checks: usize as Count = 3 / 5 / 3, in 0 to 16, unit "members", from "swept: docs/operations/tuning.md; lan: memberlist's LAN profile; SWIM §5 measures with 1", live;
    /// Sends a probe by stream beside the indirect probes. A member that answers only by stream is alive, and a warning reports that UDP is blocked.
    stream_ping: bool as Bool = true, from "memberlist's TCP ping", live;
    /// The order in which members are probed. `robin`: a shuffled list. `permutation`: one order that all members compute, so that each member is probed once in a period.
    probe_order: ProbeOrder as ProbeOrder = "permutation", from "departure from SWIM §4.3, which is `robin`: its longest wait for a probe is 2n - 1 periods", live;
    /// A member that was asked for an indirect probe also reports if it got no acknowledgement. If such reports are missing, the member that asked suspects a problem of its own (`local_health_max`).
    nacks: bool as Bool = true, from "Lifeguard §IV", live;
    /// A suspected member learns of the suspicion from the next probe that it receives, whatever other news waits to be sent.
    buddy: bool as Bool = true, from "Lifeguard §IV, Buddy System", live;
    /// α: a suspicion that other members confirm lasts α · max(1, log10 n) · `probe_interval`.
    suspicion_mult: Milli as Ratio = "1.0" / "1.5" / "1.0", in "0.1" to "100.0", from "swept: docs/operations/tuning.md; below the 2 to 5 of Lifeguard §V and memberlist's 4, because `suspicion_probes` give the answer sooner", live;
    /// β: a suspicion that no other member confirms lasts β times as long.
    suspicion_max_mult: Milli as Ratio = "3.0", in "1.0" to "100.0", from "swept: docs/operations/tuning.md; within the 2 to 6 of Lifeguard §V; memberlist has 6", live;
    /// K: how many confirmations by other members shorten a suspicion to its minimum.
    suspicion_confirmations: usize as Count = 3, in 0 to 7, unit "members", from "swept: docs/operations/tuning.md; Lifeguard §V (K = 3)", live;
    /// How many members are asked to probe a suspected member at once, so that it refutes the suspicion or they confirm it. 0: none, as in SWIM.
    suspicion_probes: usize as Count = 4, in 0 to 32, unit "members", from "swept: docs/operations/tuning.md; one more than `suspicion_confirmations` needs", live;
    /// S: the worst score of local health. Probe intervals and timeouts are multiplied by 1 + score. 0 turns local health off.
    local_health_max: usize as Count = 8, in 0 to 64, from "swept: docs/operations/tuning.md; Lifeguard §V (S = 8)", live;
    /// With `detector = phi`: a member is suspected when φ reaches this value. φ is minus the decimal logarithm of the probability of so long a silence. 8 means one mistake in 10^8, if the model is right.
    phi_threshold: Milli as Ratio = "8.0", in "0.5" to "300.0", from "Akka, Cassandra and chitchat; Hayashibara et al. 2004 leave it to the application", live;
    /// With `detector = phi`: the assumed distribution of the intervals. `exponential` suits heartbeats that other members pass on. `normal` suits a cluster of at most `gossip_fanout` + 1 members, where all heartbeats arrive directly.
    phi_model: PhiModel as PhiModel = "exponential", from "Cassandra's; `normal` is that of Hayashibara et al. 2004";
    /// With `detector = phi`: how many intervals are remembered for each member. Each takes 4 bytes, from the moment that it is measured.
    phi_window: usize as Count = 1000, in 8 to 100000, unit "samples", from "Hayashibara et al. 2004 §V; also Akka and Cassandra";
    /// With `detector = phi`: the assumed interval until there are samples. With it, a member that never sent a heartbeat to this node can be considered dead as well. 0: twice `probe_interval`.
    phi_first_interval: Duration as Time = "0", in "0" to "1h", from "chosen by feel: Akka has 1 s, chitchat 5 s, both with heartbeats each second", live;
    /// With `detector = phi`: the smallest assumed deviation of the intervals, however regular they were.
    phi_min_deviation: Duration as Time = "100ms" / "500ms" / "50ms", in "0" to "1m", from "Akka and Hazelcast (lan)", live;
    /// With `detector = phi`: a longer interval counts as one of this length, so that one outage does not slow down the detector for long. 0: ten times `probe_interval`.
    phi_max_interval: Duration as Time = "0", in "0" to "1h", from "chitchat's max_interval, which is 10 s", live;
    /// A member that dies again and again because its own link fails is kept dead for a while, instead of coming and going. Each such death counts half after this time. `0` turns this off. See docs/design/failure-detection.md.
    flap_half_life: Duration as Time = "1m" / "2m" / "30s", in "0" to "1h", from "RFC 2439 §4.2, which has 15 min for routes; here one death has no effect, and two within a minute have one", live;
    /// If the driver thread runs later than planned by more than this time, the node counts the delay as its own fault and gives its peers that much more time.
    stall_threshold: Duration as Time = "50ms", in "1ms" to "1m", from "chosen by feel: above the usual delays of a busy machine, at most `probe_timeout_min`";
    /// A member that was not scheduled for half a second or more reports this to the others. Suspicions of it then last at least this many times its longest stall of the last minutes. 0: no longer than those of other members. See docs/design/failure-detection.md.
    stall_patience: Milli as Ratio = "2.0", in "0" to "10.0", from "ours: stalls of one machine differ by less than that most of the time", live;
}

group "Gossip" {
    /// How often this node sends the news that it still has to spread.
    gossip_interval: Duration as Time = "100ms" / "300ms" / "50ms", in "1ms" to "1m", from "swept: docs/operations/tuning.md; about half of memberlist's 200ms, 500ms and 100ms", live;
    /// The longest time between two rounds of gossip while this node is busy. If rounds start late, they become less frequent, up to this time. This holds for rounds of news and, with `broadcast = rumor`, of messages. A value below `gossip_interval`, such as `0`, turns this off.
    gossip_interval_max: Duration as Time = "0", in "0" to "10m", from "departure from paularlott/gossip, which allows four times its interval: a round is a few packets here, and docs/operations/tuning.md says what it saves", live;
    /// This node passes on news that is new to it within this time. It does so at most once in this time.
    gossip_flush: Duration as Time = "10ms" / "20ms" / "5ms", in "0" to "1s", from "chosen by feel: enough to gather a burst, too little to be noticed", live;
    /// How many members each round of gossip is sent to. Over all rounds, a piece of news goes to as many as `retransmit_mult` says.
    gossip_fanout: usize as Count = 3, in 1 to 50, unit "members", from "swept: docs/operations/tuning.md; memberlist's LAN profile", live;
    /// Which members a round of gossip goes to, and which one this node compares its list with. `any`: random ones. `robin`: one after the other. `oldest`: those that have waited for the longest time. `reliable`: the same, but those that miss pings wait longer, up to eleven times as long.
    gossip_order: GossipOrder as GossipOrder = "any", from "SWIM §4.1: random members give the fastest spread", live;
    /// How many bytes of gossip this node may send in a second, to all peers together. Probes do not count.
    gossip_budget: usize as Size = "256KiB", in "16KiB" to "1GiB", unit "bytes/s", from "chosen by feel: about 180 full datagrams, far above what a calm cluster sends", live;
    /// How long a dead member still receives gossip, so that it can refute its death if it is alive.
    gossip_to_dead: Duration as Time = "30s" / "1m" / "15s", in "0" to "1h", from "memberlist's profiles (GossipToTheDeadTime)", live;
    /// λ: each member sends a piece of news λ · ⌈log10(n + 1)⌉ times.
    retransmit_mult: usize as Count = 4 / 6 / 4, in 1 to 64, from "swept: docs/operations/tuning.md; lan: memberlist's LAN profile; SWIM §5 has 3, with the natural logarithm";
    /// How many members must know that this node leaves before its leave counts as announced.
    leave_fanout: usize as Count = 3, in 1 to 16, unit "members", from "chosen by feel: as `gossip_fanout`";
}

group "Synchronisation" {
    /// Members compare their lists with others from time to time, and repair what gossip has missed. `false`: they do so only when a program calls `sync`. A list may then stay wrong. Shared collections and event logs compare in any case.
    anti_entropy: bool as Bool = true, from "chosen: no loss of packets should last", live;
    /// Each member compares fingerprints of the whole member table with another member at least this often.
    sync_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "memberlist's profiles (PushPullInterval)", live;
    /// Synchronises as soon as a fingerprint that arrived with a probe differs.
    sync_on_mismatch: bool as Bool = true, from "ours: a difference is repaired after one round trip, while memberlist waits for its interval", live;
    /// How many datagrams one answer may take. The rest waits for the next round.
    sync_packets: usize as Count = 8, in 1 to 256, unit "datagrams", from "chosen by feel: some 11 KiB, far below a usual receive buffer", live;
}

group "Broadcasts" {
    /// `tree`: broadcasts travel along a tree that the members build, which sends each member each broadcast once, at once. `rumor`: each member sends a broadcast that is new to it to some random members, a few times. Members may have different values. See docs/guides/broadcasts.md.
    broadcast: Broadcast as Broadcast = "tree", from "Plumtree (Leitão et al., SRDS 2007): a copy for each member; memberlist and gossiper have rumors";
    /// With `broadcast = rumor`: how many random members one round sends to.
    rumor_fanout: usize as Count = 3, in 1 to 50, unit "members", from "memberlist's GossipNodes (lan); gossiper's fanout", live;
    /// With `broadcast = rumor`: λ: each member sends a broadcast λ · ⌈log10(n + 1)⌉ times.
    rumor_mult: usize as Count = 4, in 1 to 64, from "memberlist's RetransmitMult (lan)", live;
    /// With `broadcast = rumor`: how many bytes one round sends to one member. The rest waits for the next round. The broadcasts that were sent the fewest times go first.
    rumor_batch: usize as Size = "16KiB", in "1KiB" to "1MiB", from "chosen by feel: a dozen datagrams, so that several of them fit in a usual receive buffer; memberlist sends one", live;
    /// How many neighbours a member passes broadcasts on to. If there are at most this many other members, all of them are neighbours.
    active_view: usize as Count = 5, in 3 to 16, unit "members", from "HyParView §5.1";
    /// How many other members are remembered, to replace a lost neighbour.
    passive_view: usize as Count = 30, in 0 to 1024, unit "members", from "HyParView §5.1";
    /// How often neighbours exchange some of the members that they know. The exchange starts after the first broadcast.
    shuffle_interval: Duration as Time = "30s" / "1m" / "15s", in "100ms" to "1h", from "chosen by feel: as `sync_interval`; HyParView leaves it open", live;
    /// The largest broadcast that this node sends, with its topic. A larger one is refused. One above 512KiB travels in parts. It reaches the applications of members whose `broadcast_window` is at least twice as large.
    max_broadcast: usize as Size = "256KiB", in "1KiB" to "4MiB", from "chosen by feel: it goes whole, and delays what follows it by 20 ms on a line of 100 Mbit/s";
    /// How many bytes of received broadcasts a member keeps for others that missed them. When there is no room left, the oldest are dropped.
    broadcast_window: usize as Size = "16MiB", in "64KiB" to "4GiB", from "chosen by feel: half a second of a full line of 1 Gbit/s, and much longer of anything usual", live;
    /// How long a member keeps a broadcast for others, at most.
    broadcast_keep: Duration as Time = "5m", in "1s" to "24h", from "chosen by feel: longer than most partitions; iroh-gossip has 30 s", live;
    /// If the application validates broadcasts: a broadcast without a verdict after this time is offered to the neighbours, but not sent to them unasked.
    validation_timeout: Duration as Time = "1s", in "1ms" to "1h", from "chosen by feel: most handlers take a thousandth of it", live;
    /// How many bytes of broadcasts may wait for a verdict. Each broadcast counts 64 bytes more than its size. Further broadcasts are dropped, and requested again later.
    validation_bytes: usize as Size = "4MiB", in "64KiB" to "1GiB", unit "", from "chosen by feel: sixteen of the largest broadcasts";
    /// How many members' broadcasts this node tracks. Members that are gone stay tracked while there is room. If there is no room for a member, its broadcasts are dropped and counted.
    max_origins: usize as Count = 65536, in 1 to 1048576, unit "members", from "chosen: as `max_members`";
}

group "Departed members" {
    /// How long a dead member is listed. Afterwards its address is remembered (`max_remembered`).
    forget_dead: Duration as Time = "1h", in "1s" to "720h", from "chosen by feel; Serf's ReconnectTimeout and foca have 24 h", live;
    /// How long a member that left is listed.
    forget_left: Duration as Time = "1h", in "1s" to "720h", from "chosen by feel; Serf's TombstoneTimeout has 24 h", live;
    /// How many addresses of forgotten members are remembered. This node still tries them now and then. When there is no room left, the oldest is dropped.
    max_remembered: usize as Count = 1024, in 0 to 65536, unit "addresses", from "chosen by feel";
}

group "Metadata" {
    /// The largest size of this node's metadata, with all keys and values together.
    meta_max: usize as Size = "64KiB", in "0" to "64KiB", from "departure from memberlist's 512 bytes, which users found too small (memberlist#191)";
    /// Metadata of at most this size travels with the news about its member. Larger metadata is fetched.
    meta_inline: usize as Size = "256B", in "0" to "4KiB", from "chosen by feel: several members still fit in a datagram";
}

group "Messages" {
    /// The largest message, without its topic. The sender refuses a larger one.
    max_message: usize as Size = "4MiB", in "1KiB" to "1GiB", from "chosen by feel: gRPC's default, too";
    /// Packets whose content has at least this size are compressed, if that makes them shorter, for members that have this option as well. 0: none. See docs/guides/messaging.md.
    compress_min: usize as Size = "0", in "0" to "1MiB", from "chosen: compression takes time, and the size of a sealed packet then says something about its content";
    /// How many bytes may wait for the acknowledgement of one member, in each of the two lanes. Further messages are refused with E_BUSY. An empty queue takes a message of any size.
    send_queue: usize as Size = "8MiB", in "64KiB" to "4GiB", from "chosen by feel: two of the largest messages", live;
    /// How many bytes may be on their way to one member in each lane, without an acknowledgement.
    lane_window: usize as Size = "256KiB" / "1MiB" / "256KiB", in "64KiB" to "16MiB", from "chosen: a gigabyte a second at 250 us of round trip; wan: 20 MB a second at 50 ms";
    /// How many bytes of messages may wait for the application. Beyond that, other members get no room to send more, and the oldest best-effort messages are dropped.
    inbox_bytes: usize as Size = "16MiB", in "64KiB" to "4GiB", from "chosen by feel: four of the largest messages";
    /// How many bytes of one byte stream may have arrived without being read. Beyond that, the other side has to wait. Each part counts 64 bytes more than its size.
    stream_window: usize as Size = "1MiB" / "4MiB" / "1MiB", in "64KiB" to "256MiB", from "chosen: four times `lane_window`, so that a reader that pauses for a moment does not stop the sender; wan: 80 MB a second at 50 ms", live;
    /// How many byte streams may be open at a time, with all members together. Further ones are refused with E_LIMIT.
    max_streams: usize as Count = 1024, in 1 to 1048576, unit "streams", from "chosen by feel: a gigabyte at most, if the application reads none of them", live;
    /// How many byte streams may be open at a time with one member. Further ones are refused with E_LIMIT.
    max_member_streams: usize as Count = 64, in 1 to 1048576, unit "streams", from "chosen by feel: a member that opens streams without end leaves room for others", live;
    /// How many requests of this node may wait for a reply, to all members together.
    max_requests: usize as Count = 65536, in 1 to 16777216, unit "requests", from "chosen by feel: more than one process waits for";
    /// How many queries of this node may gather answers at a time. Each keeps a list of the members that were asked and that answered.
    max_queries: usize as Count = 64, in 1 to 65536, unit "queries", from "chosen by feel: with 10,000 members some 50 MB at most";
    /// The largest answer to a query. The member that answers refuses to send a larger one, and the member that asked drops it.
    query_answer_max: usize as Size = "64KiB", in "0" to "4MiB", from "departure from Serf's 1,024 bytes, which users found too small (serf#267): answers here need not fit into a datagram";
    /// If the application does not say how long a query gathers answers, it takes `gossip_interval` times this value times ⌈log10(n + 1)⌉.
    query_timeout_mult: usize as Count = 16, in 1 to 1024, from "Serf's QueryTimeoutMult";
}

group "Shared collections" {
    /// The directory in which this node keeps its collections and logs, so that they survive a restart of all members. It is created if it does not exist. Each node needs its own, and locks it from start to stop. If the option is empty, collections and logs are in memory only.
    data_dir: String as Path = "", from "chosen: most data that members share is worth nothing after all of them have ended";
    /// How much memory the entries of one map, set or counter may take. Beyond that, this node refuses new keys and larger values with E_LIMIT. It still takes what other members write.
    collection_bytes: usize as Size = "1GiB", in "1MiB" to "1024GiB", from "chosen by feel: about four million keys with values of 100 bytes";
    /// How much of that memory the values may take that this node has written since it opened the collection. Beyond that, it refuses to write more with E_LIMIT, so one member cannot use up the room of all. 0: only `collection_bytes` counts.
    collection_own_bytes: usize as Size = "0", in "0" to "1024GiB", from "chosen: in many clusters one member writes nearly everything";
    /// How long an addition to a counter counts; 0: for ever. This is an option of the one counter that is opened with it, and not of a node. Members share the counter if they open it with the same window.
    window: Duration as Time = "0", in "0" to "8784h", from "chosen: most counters keep their sums";
}

group "Event logs" {
    /// How long an event log keeps its events; 0: for ever. These options can also be given when a log is opened. The tightest of them counts, and a log may keep much more: see docs/guides/event-log.md. Members may have different limits.
    keep_time: Duration as Time = "0", in "0" to "87840h", from "chosen: a log that forgets without being told to is a surprise";
    /// How many bytes of events a log keeps; 0: 256 MiB in memory, and no limit with `data_dir`.
    keep_bytes: usize as Size = "0", in "0" to "1024GiB", from "chosen by feel: memory has to have a limit";
    /// How many events a log keeps; 0: no limit.
    keep_events: usize as Count = 0, in 0 to 1000000000000, unit "events", from "chosen: as `keep_time`";
    /// Readers get all events in one order, which is the same at all members that set this. An event comes a moment later then, and a majority of the members that `quorum` names is needed. Otherwise members may differ in the order of concurrent events. docs/guides/event-log.md lists the limits of this total order.
    one_order: bool as Bool = false, from "chosen: the log works in every partition";
    /// How many events of each topic a log keeps; 0: no limit. With 1 and a topic per object, the log keeps the last event of each. Members may keep different ones of concurrent events: see docs/guides/event-log.md.
    keep_of_topic: usize as Count = 0, in 0 to 1000000000, unit "events", from "chosen: as `keep_time`";
    /// How many events of each member a log keeps; 0: no limit. So a member that writes much does not push out what the others wrote. Its restarts count together.
    keep_of_member: usize as Count = 0, in 0 to 1000000000, unit "events", from "chosen: as `keep_time`";
}

group "Agreement" {
    /// The members that vote about locks, elections and agreed keys, for example `a,b,c`: one, three or five names. All members need the same value. The others have to be able to reach a majority of them. See docs/guides/locks.md.
    quorum: String as Names = "", from "Raft §5.2: three survive the death of one, and five that of two";
    /// How long a member holds its locks after it last reached a majority of the voters. Other members wait this long for the locks of a member that has crashed or is cut off, unless a voter on the same machine sees its process exit. All members need the same value.
    quorum_lease: Duration as Time = "10s" / "20s" / "5s", in "100ms" to "10m", from "chosen: Consul's shortest session, and ZooKeeper's usual one";
    /// How often the leader of the voters speaks to the others. They elect another one when they have not heard it for five to ten times as long.
    quorum_heartbeat: Duration as Time = "100ms" / "300ms" / "50ms", in "5ms" to "10s", from "etcd's heartbeat interval (lan); its election timeout is ten times as long";
}

group "Links through HTTP" {
    /// A second address to listen on, at which members connect by WebSocket: `0.0.0.0:443`, or `127.0.0.1:8080` behind a proxy. If it is empty, there is none. See docs/operations/transports.md.
    websocket: String as WebSocketListen = "", from "chosen: a port that nobody asked for is a surprise";
    /// The path of this member's WebSocket. Every other path is refused.
    websocket_path: String as UrlPath = "/", from "chosen: the path of an address without one";
    /// A secret that members which connect by WebSocket have to send in their HTTP request (`Authorization: Bearer`). All members need the same value. It is sent in clear to seeds that begin with `ws://`. If it is empty, the cluster's key alone decides who is let in.
    websocket_token: String as Token = "", from "RFC 6750";
    /// A file with the certificate of this member's WebSocket and those of the authorities between, in PEM format. If it is empty, there is no TLS, as behind a proxy that has the certificate. A changed file is read within a minute.
    websocket_cert: String as Path = "", from "chosen: the usual file of a web server";
    /// The file with the private key for `websocket_cert`, in PEM format.
    websocket_key: String as Path = "", from "chosen: the usual file of a web server";
    /// A file with the certificates of the authorities that this node trusts for seeds that begin with `wss://`, in PEM format. If it is empty, it trusts those that the system trusts.
    websocket_ca: String as Path = "", from "chosen: networks that inspect HTTPS add their own authority to the system";
}

group "Limits and resources" {
    /// The largest datagram, with its envelope. Larger packets go by stream.
    max_datagram: usize as Size = "1400B" / "1200B" / "1400B", in "576B" to "8900B", from "memberlist's UDPBufferSize; wan: what RFC 9000 §14 lets every path carry";
    /// How many members the table holds. Further ones are ignored and counted.
    max_members: usize as Count = 65536, in 2 to 1048576, unit "members", from "chosen by feel: beyond any cluster that one gossip group should have";
    /// How many sessions are kept for senders that are not members. When there is no room left, the oldest is dropped.
    max_sessions: usize as Count = 4096, in 16 to 1048576, unit "sessions", from "chosen by feel: 1.4 MiB at most";
    /// How many session keys are derived in a second for unknown senders at one address. Further packets from there are dropped and counted.
    derive_rate: usize as Count = 1000, in 1 to 1000000, unit "per second", from "chosen by feel: a small share of one core";
    /// How many links by stream may be open. Beyond that, the least recently used link is closed.
    max_links: usize as Count = 64, in 1 to 65536, unit "links", from "chosen by feel: far below the usual limit of 1,024 descriptors";
    /// How many bytes may wait to be sent on one link. Further data is dropped and counted.
    link_queue: usize as Size = "1MiB" / "4MiB" / "1MiB", in "128KiB" to "1GiB", from "chosen: four times `lane_window`";
    /// A link that was not used for this time is closed.
    link_idle: Duration as Time = "1m", in "1s" to "24h", from "chosen by feel";
    /// How long connecting and the handshake may take together. A link is replaced if its member answers by UDP, but not on the link, for about twice this time. So a paused member keeps its link, except with `transport = tcp`.
    link_timeout: Duration as Time = "5s" / "10s" / "2s", in "10ms" to "10m", from "chosen by feel: memberlist's TCPTimeout is 10s, 30s and 1s";
    /// The requested size of the UDP socket's receive buffer. Linux gives at most net.core.rmem_max. Datagrams that do not fit into it are lost (`receive_overflow`). 0 keeps the default of the system.
    recv_buffer: usize as Size = "2MiB", in "0" to "1GiB", from "memberlist, which requests the same size";
    /// `thread`: handlers run on a thread of the runtime. `manual`: they run when the application dispatches.
    dispatch: Dispatch as Dispatch = "thread", from "chosen: works without an event loop";
    /// How often the node writes a log line with what it received and sent. 0: never. See docs/operations/monitoring.md.
    log_stats: Duration as Time = "0", in "0" to "24h", from "chosen: gossip.cr writes one each minute", live;
    /// What the command-line tool `bruit` may do through this node. `all`: everything that this program's node could do. `read`: only look. `none`: nothing. A tool needs the cluster's key. Where packets in clear are accepted, and where this node has an identity, only tools that connect from a local address may do more than look. See docs/reference/cli.md.
    tools: Tools as Tools = "all", from "chosen: who has the key can join, and do the same as a member", live;
    /// Serves metrics, members and a status page by HTTP: see docs/operations/monitoring.md. A port alone, `9100`, can be reached from this machine only, and `0.0.0.0:9100` from everywhere. If it is empty, there is no server, and no thread for it.
    http: String as HttpAddress = "", from "ours: off, because a program should open no port that nobody asked for";
    /// How many events may wait for the application. Beyond that, membership events are merged, and other events are dropped and reported.
    inbox_capacity: usize as Count = 8192, in 16 to 1048576, unit "items", from "chosen by feel";
}
}
