// Uses what release 0.1.2 added to the C++ wrapper, and checks the results.
#include <bruit.hpp>

#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include <unistd.h>

using namespace std::chrono_literals;
using bruit::cache_op, bruit::change, bruit::condition;

#define CHECK(...) ((__VA_ARGS__) ? void() : fail(__LINE__, #__VA_ARGS__))
#define UNTIL(...) for (int turn = 0; !(__VA_ARGS__); std::this_thread::sleep_for(5ms)) CHECK(++turn < 12000)
// Makes an _async call whose callback is `done`, and gives its outcome, or its second argument.
#define AWAIT(...) await([&](bruit::done_function done) { __VA_ARGS__; })
#define AWAIT_VALUE(type, ...) await_value<type>([&](auto done) { __VA_ARGS__; })

namespace {

constexpr auto soon = 60s;
const std::string old_key(BRUIT_KEY_LEN, 'o'), new_key(BRUIT_KEY_LEN, 'n');

void fail(int line, const char *what) {
    std::fprintf(stderr, "added.cpp:%d: %s\n", line, what);
    std::_Exit(1);
}

bruit::outcome await(const std::function<void(bruit::done_function)> &begin) {
    auto promise = std::make_shared<std::promise<bruit::outcome>>();
    auto future = promise->get_future();
    begin([promise](const bruit::outcome &result) { promise->set_value(result); });
    return future.get();
}

template <class Value, class Begin> Value await_value(Begin begin) {
    Value kept;
    await([&](bruit::done_function done) {
        begin([&kept, done](const bruit::outcome &result, Value value) {
            kept = std::move(value);
            done(result);
        });
    }).get();
    return kept;
}

bruit::node create(const std::string &name, const std::map<std::string, std::string> &options = {}) {
    bruit::config config;
    config.set("profile", "local").set("name", name).set("bind", "127.0.0.1:0").set("cluster", "added-cpp").key(old_key);
    config.set("suspicion_mult", "100");
    for (const auto &[key, value] : options)
        config.set(key, value);
    return bruit::node(config);
}

bruit::node start(bruit::node node) {
    node.start();
    CHECK(AWAIT(node.settled_async(soon, done)));
    return node;
}

void two_members(const std::string &directory) {
    static std::atomic<int> messages, ticks, reports, saves;
    auto a = start(create("a", {{"data_dir", directory + "/a"}, {"cipher", "chacha20-poly1305"}}));
    auto b = create("b", {{"compressor", "declining"}, {"compress_min", "256"}});
    const std::vector<std::string> seeds{a.address()};
    const bruit::node::block_function decline = [](std::string_view, char *, std::size_t) { return std::size_t{0}; };
    b.set_compressor(decline, decline);
    b.set_peer_store([] { return std::vector<std::string>(); }, [](const std::vector<std::string> &) { saves++; });
    b.on_message("news", [](const bruit::message &) { messages++; });
    b.start();
    UNTIL(AWAIT(b.join_async(seeds, soon, done)));
    UNTIL(a.members().size() == 2 && b.members().size() == 2);
    UNTIL(AWAIT(a.ping_async("b", soon, done)) && AWAIT(b.sync_async("a", soon, done)));
    CHECK((a.about_wire("b") & BRUIT_CIPHER_CHACHA20_POLY1305) && b.refusal().empty());
    CHECK(AWAIT(a.broadcast_wait_async("news", "1", soon, done)).get() == 0);
    a.broadcast_many("news", {"2", "3"});
    a.on_tick([] { ticks++; });
    a.on_gossip_with(BRUIT_TRACE_TICKS | BRUIT_TRACE_DELTAS, [](const bruit_gossip &) { reports++; });
    UNTIL(messages == 3 && ticks > 0 && reports > 0 && saves > 0);

    bruit::map ours(a, "shared"), theirs(b, "shared");
    const auto ticket = AWAIT(ours.write_async({change::put("k", "v")}, 1, soon, done)).get();
    CHECK(AWAIT(ours.wait_async(1, soon, done, ticket)) && AWAIT(ours.wait_durable_async(0, soon, done, ticket)));
    ours.wait_durable(0, soon, ticket);
    UNTIL(AWAIT(theirs.exchange_async(soon, done, "a")));
    theirs.close_checked();
    a.shuffle();
    try {
        a.suspect("nobody");
        CHECK(false);
    } catch (const bruit::error &error) {
        CHECK(error.code().value() == BRUIT_E_NOT_FOUND);
    }
}

void collections(bruit::node &node) {
    bruit::map map(node, "map");
    map.write({change::put("a", "1"), change::put("b", "2"), change::put("c", "3").ephemeral()});
    CHECK(map.scan("", "a", 1)[0].key() == "b" && map.range("b", std::nullopt, 10).size() == 2);
    map.touch("a", 1h);
    CHECK(map.ttl("a") > 30min && map.ttl("b") == 0ms);

    bruit::value_register value(node, "register");
    value.put("1");
    value.put("2", 1h);
    CHECK(value.value() == "2" && value.values().size() == 1 && value.erase() && !value.value());
    bruit::flag flag(node, "flag");
    flag.enable();
    CHECK(flag);
    flag.disable();
    CHECK(!flag);
    bruit::counter counter(node, "counter");
    counter.add("a");
    counter.add("ab");
    counter.clear("a");
    CHECK(counter["a"] == 0 && counter["ab"] == 1);
    bruit::rate rate(node, "rate", 1h);
    const bruit::rate::verdict verdict = rate.acquire("k", 3, 2);
    CHECK(verdict.allowed && verdict.remaining == 1 && verdict.retry_after == 0ms && !rate.acquire("k", 3, 3));
    bruit::text text(node, "text");
    text.insert(0, "ac");
    text.erase_at(text.insert_at(text.anchor(1), "bx"));
    CHECK(text.str() == "abc");
}

void work_queue() {
    std::vector<bruit::entry> jobs, dead;
    auto into = [](std::vector<bruit::entry> &all) {
        return [&all](const bruit::entry &entry) {
            if (entry.kind() == BRUIT_ENTRY_PUT)
                all.push_back(entry);
        };
    };
    auto node = create("consumer", {{"dispatch", "manual"}});
    node.start();
    bruit::log log(node, "orders");
    const std::vector<change> events{change::put("paid", "1"), change::put("paid", "2")};
    CHECK(log.write_once("17", events) && !log.write_once("17", events) && log.stats().events == 2);
    bruit_consumer options{};
    options.flags = BRUIT_CONSUME_ORDERED;
    options.ack_timeout_ms = 3600000;
    log.consume("billing", into(jobs), options);
    UNTIL(node.dispatch(), jobs.size() == 1);
    log.extend(jobs[0], 1h);
    log.retry(jobs[0]);
    UNTIL(node.dispatch(), jobs.size() == 2);
    log.ack(jobs[1]);
    UNTIL(node.dispatch(), jobs.size() == 3);
    log.reject(jobs[2]);
    bruit_selection selection{};
    selection.topic = "dead-letter/billing/paid";
    log.select(selection, into(dead));
    UNTIL(node.dispatch(), dead.size() == 1);
    CHECK(dead[0].value() == "2" && log.readers()[0].key() == "billing");
    CHECK(log.get(jobs[0].raw()->writer, jobs[0].version()).value().value() == "1");
    log.purge();
    UNTIL(log.stats().events == 0);
}

void cache(bruit::node &node) {
    bruit::cache pages(node, "pages", nullptr, soon);
    pages.set("k", "v", 1h);
    CHECK(pages.get("k").value().value() == "v" && !pages.add("k", "w") && pages.touch("k", 2h) && pages.stats().entries == 1);
    const bruit::cache_result read = pages.run(cache_op::get("k"));
    CHECK(read.ok && read.found && read.ttl > 1h && pages.run(cache_op::set("k", "w").if_version(read.version)));
    const auto stale = pages.run_many({cache_op::erase("k").if_version(read.version), cache_op::incr("n").if_exists()});
    CHECK(!stale[0] && !stale[1] && pages.pop("k").value().value() == "w" && !pages.erase("k"));
    CHECK(pages.incr("n", 4) == 4 && pages.acquire("r", 1, 1h) && !pages.acquire("r", 1, 1h));
    CHECK(AWAIT_VALUE(std::vector<bruit::cache_result>, pages.run_async({cache_op::incr("n")}, soon, done)).at(0).number == 5);
    pages.clear();
    CHECK(!pages.get("n") && AWAIT(pages.clear_async(soon, done)));
    pages.close();
}

void security(const std::string &directory) {
    const auto authority = directory + "/authority", member = directory + "/member", authority_key = bruit::identity(authority);
    bruit::install_certificate(member, bruit::issue_certificate(authority, bruit::identity(member), "added-cpp", "m", "admin", 1h));
    auto node = start(create("m", {{"identity", member}, {"identity_authority", authority_key}}));
    node.revoke(bruit::issue_revocation(authority, bruit::identity(directory + "/stolen"), "added-cpp"));
    CHECK(AWAIT(node.install_key_async(new_key, 0, soon, done)));
    CHECK(AWAIT(node.use_key_async(new_key, 0, soon, done)));
    CHECK(AWAIT(node.remove_key_async(old_key, 0, soon, done)));
    CHECK(AWAIT_VALUE(std::vector<bruit::member_keys>, node.keys_async(0, soon, done)).size() == 1);
}

void transactions() {
    static std::atomic<std::uint64_t> watched;
    auto node = start(create("founder", {{"quorum_lease", "1m"}}));
    CHECK(AWAIT(node.reset_voters_async("founder", soon, done)) && AWAIT(node.set_voters_async("founder", soon, done)));
    bruit::agreed keys(node, "config");
    const std::vector<condition> absent{condition::version("a", BRUIT_EQUAL, 0), condition::value("b", BRUIT_EQUAL, std::nullopt)};
    const auto before = keys.revision(soon);
    const auto after = keys.transact(absent, {change::put("a", "1"), change::put("b", "2").ttl(1h)}, soon);
    CHECK(AWAIT(keys.transact_async(absent, {change::erase("a")}, soon, done)).status() == BRUIT_E_CHANGED);
    CHECK(AWAIT(keys.revision_async(soon, done)).get() >= after && AWAIT(keys.refresh_async(soon, done)));
    CHECK(keys.get_consistent("a", soon).value().value() == "1");
    CHECK(AWAIT_VALUE(std::optional<bruit::entry>, keys.get_consistent_async("b", soon, done)).value().version() == after);
    keys.watch_since("", before, [](const bruit::entry &entry) {
        if (entry.ends_transaction())
            watched = entry.version();
    });
    UNTIL(watched == after);
}

// A busy machine can stall a holder for a whole lease. This then returns false, and its caller tries again.
bool locks(bruit::node &node, const std::string &name) try {
    using granted = std::optional<bruit::lock>;
    bruit::agreed keys(node, name);
    keys.set_lock_delay(10ms);
    granted lock = AWAIT_VALUE(granted, bruit::lock::acquire_async(keys, "l", soon, done));
    keys.transact({lock.value().while_holding()}, {change::put("k", "v")}, soon);
    AWAIT(lock->release_async(soon, done)).get();
    CHECK(keys.run_once("once", soon, [](std::uint64_t fence) { CHECK(fence != 0); }));
    CHECK(!keys.run_once("once", soon, [](std::uint64_t) { CHECK(false); }));

    auto term = std::make_shared<std::atomic<std::uint64_t>>(0);
    auto on_leader = [term](const bruit::entry &leader) {
        if (leader.is_own())
            *term = leader.version();
    };
    bruit::election election(node, name + "-leader", bruit::candidacy{}, on_leader, 10ms);
    UNTIL(*term != 0);
    keys.transact({election.while_leading(*term)}, {change::erase("k")}, soon);

    granted permit = AWAIT_VALUE(granted, bruit::lock::acquire_async(keys, "pool", soon, 2, 1, done)), returned;
    const auto handed = AWAIT(permit.value().hand_over_async("nobody", soon, [&returned, done](const auto &result, granted kept) {
        returned = std::move(kept);
        done(result);
    }));
    return handed.status() == BRUIT_E_NOT_FOUND && returned;
} catch (const bruit::error &error) {
    if (error.code().value() != BRUIT_E_LOST && error.code().value() != BRUIT_E_NO_QUORUM)
        throw;
    return false;
}

} // namespace

int main() {
    std::string directory = std::filesystem::temp_directory_path() / "bruit-XXXXXX";
    CHECK(mkdtemp(directory.data()) != nullptr);
    // It grants no lock for one lease, which passes during the other checks.
    auto voter = start(create("voter", {{"quorum", "voter"}, {"quorum_lease", "2s"}}));
    auto alone = start(create("alone"));
    two_members(directory);
    collections(alone);
    work_queue();
    cache(alone);
    security(directory);
    transactions();
    for (int attempt = 0; !locks(voter, "locks-" + std::to_string(attempt)); attempt++)
        CHECK(attempt < 10);
    std::filesystem::remove_all(directory);
}
