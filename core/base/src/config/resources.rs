//! The defaults that the option `resources` changes, whatever the profile is.

use super::Resources;

pub(super) const HIGH: &[(&str, &str)] = &[
    ("gossip_budget", "4MiB"),
    ("sync_packets", "32"),
    ("rumor_batch", "64KiB"),
    ("broadcast_window", "128MiB"),
    ("send_queue", "64MiB"),
    ("lane_window", "4MiB"),
    ("inbox_bytes", "128MiB"),
    ("stream_window", "16MiB"),
    ("link_queue", "16MiB"),
    ("recv_buffer", "8MiB"),
    ("inbox_capacity", "65536"),
];

pub(super) const LOW: &[(&str, &str)] = &[
    ("heal_interval", "2m"),
    ("probe_interval", "5s"),
    ("phi_window", "100"),
    ("gossip_interval", "500ms"),
    ("gossip_flush", "100ms"),
    ("gossip_fanout", "2"),
    ("gossip_budget", "32KiB"),
    ("sync_interval", "5m"),
    ("shuffle_interval", "5m"),
    ("passive_view", "12"),
    ("max_broadcast", "64KiB"),
    ("broadcast_window", "512KiB"),
    ("validation_bytes", "512KiB"),
    ("max_origins", "4096"),
    ("max_remembered", "64"),
    ("max_message", "1MiB"),
    ("send_queue", "512KiB"),
    ("lane_window", "64KiB"),
    ("inbox_bytes", "1MiB"),
    ("stream_window", "128KiB"),
    ("max_streams", "64"),
    ("max_requests", "1024"),
    ("collection_bytes", "16MiB"),
    ("max_members", "4096"),
    ("max_sessions", "256"),
    ("max_links", "16"),
    ("link_queue", "512KiB"),
    ("recv_buffer", "256KiB"),
    ("inbox_capacity", "512"),
];

/// The default of an option, if the resources change it.
pub(super) fn value(resources: Resources, key: &str) -> Option<&'static str> {
    let values = match resources {
        Resources::Normal => return None,
        Resources::High => HIGH,
        Resources::Low => LOW,
    };
    values.iter().find(|(name, _)| *name == key).map(|&(_, value)| value)
}
