"""Option types, generated from the native table. Regenerate with ``BRUIT_UPDATE=1 pytest test_options.py``."""

from __future__ import annotations

from os import PathLike
from typing import TypedDict, Union

from bruit._convert import Duration


class Options(TypedDict, total=False):
    """The options that `Node` accepts as extra keyword arguments."""

    active_view: Union[int, str]
    anti_entropy: Union[bool, str]
    app_version: Union[int, str]
    app_version_min: Union[int, str]
    authorship: str
    authorship_baseline: Union[str, PathLike[str]]
    broadcast: str
    broadcast_keep: Duration
    broadcast_window: Union[int, str]
    buddy: Union[bool, str]
    cache_bytes: Union[int, str]
    cache_copies: Union[int, str]
    cache_machine: str
    cache_standby: Union[bool, str]
    cipher: str
    collection_bytes: Union[int, str]
    collection_own_bytes: Union[int, str]
    compress_min: Union[int, str]
    compressor: str
    data_dir: Union[str, PathLike[str]]
    derive_rate: Union[int, str]
    detector: str
    dns_server: str
    edition: Union[int, str]
    exact_resume: Union[bool, str]
    fanout_mult: Union[float, str]
    flap_half_life: Duration
    forget_dead: Duration
    forget_left: Duration
    gossip_budget: Union[int, str]
    gossip_fanout: Union[int, str]
    gossip_flush: Duration
    gossip_interval: Duration
    gossip_interval_max: Duration
    gossip_order: str
    gossip_to_dead: Duration
    heal_interval: Duration
    health_patience: Duration
    http: Union[int, str]
    http_cert: Union[str, PathLike[str]]
    http_key: Union[str, PathLike[str]]
    http_token: str
    identity: Union[str, PathLike[str]]
    identity_authority: str
    identity_required: Union[bool, str]
    inbox_bytes: Union[int, str]
    inbox_capacity: Union[int, str]
    indirect_checks: Union[int, str]
    insecure_plaintext: Union[bool, str]
    join_commands: Union[bool, str]
    join_timeout: Duration
    keep_bytes: Union[int, str]
    keep_events: Union[int, str]
    keep_of_member: Union[int, str]
    keep_of_topic: Union[int, str]
    keep_time: Duration
    keep_unacked: Union[bool, str]
    keep_writer_ids: Union[bool, str]
    keyring_file: str
    lane_window: Union[int, str]
    lazy_push: Union[float, str]
    leave_fanout: Union[int, str]
    link_idle: Duration
    link_queue: Union[int, str]
    link_timeout: Duration
    local_health_max: Union[int, str]
    log_stats: Duration
    max_broadcast: Union[int, str]
    max_datagram: Union[int, str]
    max_links: Union[int, str]
    max_member_streams: Union[int, str]
    max_members: Union[int, str]
    max_message: Union[int, str]
    max_origins: Union[int, str]
    max_queries: Union[int, str]
    max_remembered: Union[int, str]
    max_requests: Union[int, str]
    max_sessions: Union[int, str]
    max_streams: Union[int, str]
    membership: str
    meta_inline: Union[int, str]
    meta_max: Union[int, str]
    nacks: Union[bool, str]
    one_order: Union[bool, str]
    open: str
    park_bytes: Union[int, str]
    park_time: Duration
    passive_view: Union[int, str]
    phi_first_interval: Duration
    phi_max_interval: Duration
    phi_min_deviation: Duration
    phi_model: str
    phi_threshold: Union[float, str]
    phi_window: Union[int, str]
    plaintext: str
    prefer_ipv6: Union[bool, str]
    probe_adaptive: Union[bool, str]
    probe_indirect_timeout: Duration
    probe_interval: Duration
    probe_order: str
    probe_timeout: Duration
    probe_timeout_min: Duration
    proxy: str
    proxy_from_env: Union[bool, str]
    query_answer_max: Union[int, str]
    query_timeout_mult: Union[int, str]
    quorum: str
    quorum_heartbeat: Duration
    quorum_history: Union[int, str]
    quorum_lease: Duration
    quorum_max_bytes: Union[int, str]
    quorum_max_keys: Union[int, str]
    quorum_max_write: Union[int, str]
    quorum_recovery: str
    reachable: Union[bool, str]
    readiness: str
    recv_buffer: Union[int, str]
    remember: Union[str, PathLike[str]]
    resources: str
    retransmit_mult: Union[int, str]
    rumor_batch: Union[int, str]
    rumor_fanout: Union[int, str]
    rumor_mult: Union[int, str]
    seed_retry_max: Duration
    seed_retry_min: Duration
    send_queue: Union[int, str]
    shuffle_interval: Duration
    stall_patience: Union[float, str]
    stall_threshold: Duration
    store_timeout: Duration
    stores: str
    str_payloads: Union[bool, str]
    stream_ping: Union[bool, str]
    stream_window: Union[int, str]
    suspicion_confirmations: Union[int, str]
    suspicion_max_mult: Union[float, str]
    suspicion_mult: Union[float, str]
    suspicion_probes: Union[int, str]
    sync_interval: Duration
    sync_on_mismatch: Union[bool, str]
    sync_packets: Union[int, str]
    tools: str
    transport: str
    validation_bytes: Union[int, str]
    validation_timeout: Duration
    websocket: str
    websocket_ca: Union[str, PathLike[str]]
    websocket_cert: Union[str, PathLike[str]]
    websocket_key: Union[str, PathLike[str]]
    websocket_origins: str
    websocket_path: str
    websocket_token: str
    window: Duration


class AllOptions(Options, total=False):
    """All options, including the named parameters of `Node`."""

    advertise: str
    bind: str
    cluster: str
    name: str
    profile: str
