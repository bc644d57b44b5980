// include/bruit.hpp: lifetimes, errors, and exceptions in callbacks.
// On Windows this includes <windows.h>, whose macros the header must tolerate.
#include "system.h"

#include <bruit.hpp>

#include <atomic>
#include <condition_variable>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <memory>
#include <optional>
#include <sstream>
#include <stdexcept>
#include <string>
#include <thread>
#include <type_traits>

#define CHECK(condition) \
    do { \
        if (!(condition)) { \
            std::fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition); \
            std::exit(1); \
        } \
    } while (0)

using namespace std::chrono_literals;

static_assert(!std::is_copy_constructible_v<bruit::config> && std::is_nothrow_move_constructible_v<bruit::config>);
static_assert(!std::is_copy_constructible_v<bruit::node> && std::is_nothrow_move_constructible_v<bruit::node>);
static_assert(!std::is_copy_constructible_v<bruit::members> && std::is_nothrow_move_constructible_v<bruit::members>);
static_assert(std::is_nothrow_move_assignable_v<bruit::node> && std::is_nothrow_move_assignable_v<bruit::runtime>);
static_assert(std::is_base_of_v<std::system_error, bruit::error>);

static bruit::config local(const char *name, const char *dispatch = "thread") {
    bruit::config config;
    config.set("profile", "local").set("name", name).set("bind", "127.0.0.1:0").set("dispatch", dispatch);
    return config;
}

template <class Call> static int code_of(Call call) {
    try {
        call();
    } catch (const bruit::error &e) {
        CHECK(&e.code().category() == &bruit::category());
        CHECK(std::string(e.what()).size() > 0);
        return e.code().value();
    }
    return 0;
}

// Counts, and lets a test wait.
struct counter {
    std::mutex lock;
    std::condition_variable more;
    int count = 0;

    void add() {
        std::lock_guard<std::mutex> guard(lock);
        count++;
        more.notify_all();
    }
    bool reaches(int wanted, std::chrono::milliseconds within) {
        std::unique_lock<std::mutex> guard(lock);
        return more.wait_for(guard, within, [&] { return count >= wanted; });
    }
    void reach(int wanted) { CHECK(reaches(wanted, 60s)); }
};

static void errors_are_exceptions() {
    bruit::config config = local("errors");
    CHECK(code_of([&] { config.set("no_such_option", "1"); }) == BRUIT_E_NOT_FOUND);
    CHECK(code_of([&] { config.set("probe_interval", "soon"); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { config.key("short"); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { config.load("/nonexistent"); }) == BRUIT_E_IO);
    try {
        config.load("/nonexistent");
    } catch (const bruit::error &e) {
        CHECK(e.os() == ENOENT);
    }
    CHECK(config.get("name") == "errors");
    std::string longer(200, 'x'); // more than the wrapper's first buffer
    config.set("name", longer);
    CHECK(config.get("name") == longer);
    config.meta("role", "db").erase_meta("role").on_log(BRUIT_LEVEL_INFO, nullptr);
    bruit::config copy = config.dup();
    config.set("name", "errors");
    CHECK(copy.get("name") == longer);

    bruit::node node(config);
    CHECK(node.name() == "errors");
    CHECK(code_of([&] { node.address(); }) == BRUIT_E_STATE);
    node.free();
    CHECK(code_of([&] { node.state(); }) == BRUIT_E_HANDLE);
}

static void a_minimal_member_has_no_shared_data() {
    CHECK(code_of([] { bruit::node(bruit::minimal_t{}, local("voter").set("quorum", "voter")); }) == BRUIT_E_UNSUPPORTED);
    bruit::node a(bruit::minimal_t{}, local("a"));
    a.start();
    CHECK(code_of([&] { bruit::map(a, "m"); }) == BRUIT_E_UNSUPPORTED);
}

static void members_are_a_range() {
    bruit::runtime shared;
    bruit::node a(local("a").runtime(shared).meta("role", "db"));
    bruit::node b(local("b").runtime(shared).meta("role", "web").meta("empty", ""));
    counter joined;
    a.on_event(BRUIT_EVENT_JOIN, [&](const bruit::event &event) {
        CHECK(event.name() == "JOIN" && event.member()->name() == "b" && !event.before());
        joined.add();
    });
    a.start();
    b.start();
    CHECK(b.join({a.address()}, 60s) == 1);
    joined.reach(1);
    bruit::members members = a.members();
    std::string names;
    for (bruit::member member : members)
        names += std::string(member.name()) + "@" + std::string(member.address()) + " ";
    CHECK(names == "a@" + a.address() + " b@" + b.address() + " ");
    CHECK(members.size() == 2 && members.local().name() == "a" && members.local().is_local());
    CHECK(members.find("b")->meta("role") == "web");
    CHECK(members.find("b")->meta("empty") == "" && !members.find("b")->meta("none"));
    CHECK(members.find("b")->meta().size() == 2 && members.find("b")->meta()[1].first == "role");
    CHECK(!members.find("c"));
    CHECK(members.with("role=db").size() == 1 && members.with("role").size() == 2);

    counter updated;
    a.on_event(BRUIT_EVENT_UPDATE, [&](const bruit::event &event) {
        CHECK((event.changed() & BRUIT_CHANGED_META) != 0 && event.before());
        if (event.member()->meta("role") == "cache" && !event.member()->meta("empty"))
            updated.add();
    });
    b.set_meta({{"role", "cache"}, {"empty", std::nullopt}});
    updated.reach(1);
    CHECK(a.stats().packets_in > 0 && a.stat("packets_in") > 0 && a.view() >= members.view());

    bruit::node moved = std::move(a); // subscriptions move with it
    CHECK(moved.state() == BRUIT_NODE_RUNNING);
    CHECK(moved.stop());
    members = moved.members();
    moved.free();
    CHECK(members.local().name() == "a");
}

static void events_can_be_dispatched_or_pulled() {
    bruit::node a(local("a", "manual")), b(local("b", "manual")), c(local("c"));
    int joins = 0;
    a.on_event(BRUIT_EVENT_JOIN, [&](const bruit::event &) { joins++; });
    a.start();
    b.start();
    c.start();
    CHECK(a.event_fd() >= 0);
    CHECK(c.join({a.address()}, 60s) == 1);
    while (joins == 0)
        if (a.wait(60s))
            a.dispatch();
    CHECK(c.join({b.address()}, 60s) == 1);
    for (;;) {
        std::optional<bruit::taken_event> event = b.next_event();
        if (event && event->kind() == BRUIT_EVENT_JOIN)
            break;
        if (!event)
            b.wait(60s);
    }
    b.wakeup();
    CHECK(code_of([&] { c.dispatch(); }) == BRUIT_E_STATE);
}

static void exceptions_stay_out_of_bruit() {
    counter handled, logged, ended;
    bruit::config config = local("throws");
    config.on_log(BRUIT_LEVEL_ERROR, [&](int level, std::string_view target, std::string_view text) {
        if (target == "callback" && level == BRUIT_LEVEL_ERROR && text.find("no good") != std::string_view::npos)
            logged.add();
        throw std::runtime_error("from the log");
    });
    bruit::node node(config), peer(local("peer")), other(local("other"));
    struct last {
        counter *ended;
        ~last() { ended->add(); }
    };
    auto marker = std::make_shared<last>(last{&ended});
    ended.count = 0; // the temporary of the line above
    std::uint64_t subscription = node.on_event(BRUIT_EVENT_JOIN, [marker](const bruit::event &) { throw std::runtime_error("no good"); });
    marker.reset();
    node.start();
    peer.start();
    other.start();
    node.join({peer.address()}, 60s); // without a handler: to the log
    logged.reach(1);
    node.on_exception([&](std::exception_ptr thrown) {
        CHECK(thrown != nullptr);
        handled.add();
        throw 1;
    });
    node.join({other.address()}, 60s);
    handled.reach(1);
    node.unsubscribe(subscription);
    ended.reach(1);
    CHECK(ended.count == 1);
}

static void the_destructor_ends_the_node() {
    counter freed;
    struct guard {
        counter *freed;
        explicit guard(counter *c) : freed(c) {}
        ~guard() { freed->add(); }
    };
    bruit_node *raw = nullptr;
    {
        bruit::node node(local("scoped"));
        node.on_event(BRUIT_EVENT_ALL, [held = std::make_shared<guard>(&freed)](const bruit::event &) {});
        node.start();
        raw = node.raw();
    }
    CHECK(bruit_node_state(raw) == BRUIT_E_HANDLE);
    freed.reach(1);
    // A failed registration leaves nothing behind, and frees once.
    bruit::node node(local("fails"));
    CHECK(code_of([&] { node.on_event(0, [held = std::make_shared<guard>(&freed)](const bruit::event &) {}); }) == BRUIT_E_INVALID);
    CHECK(freed.count == 2);
}

// The usual shape of a program: callbacks capture `this`, and the node is the last member, so that its destructor runs first.
class service {
public:
    explicit service(counter &gone) : last_{&gone}, node_(local("service")) {
        node_.on_message("work", [this, &gone](const bruit::message &message) {
            entered_.add();
            // A slow callback: it goes on until the destructor of the node has begun, and a while longer.
            while (bruit_node_state(node_.raw()) == BRUIT_NODE_RUNNING)
                std::this_thread::yield();
            CHECK(!gone.reaches(1, 100ms));
            seen_ += message.data();
        });
        node_.start();
    }
    void work() {
        node_.send("service", "work", "a text that std::string allocates");
        entered_.reach(1);
    }

private:
    struct last {
        counter *gone;
        ~last() { gone->add(); }
    };
    last last_;
    counter entered_;
    std::string seen_;
    bruit::node node_;
};

static void callbacks_may_use_the_object_that_has_the_node() {
    counter gone;
    auto owner = std::make_unique<service>(gone);
    owner->work();
    owner.reset();
    CHECK(gone.count == 1);
}

static void a_node_may_end_in_its_own_callback() {
    counter ended;
    std::optional<bruit::node> node(std::in_place, local("short"));
    bruit_node *raw = node->raw();
    node->on_message("end", [&](const bruit::message &) {
        node.reset();
        CHECK(bruit_node_state(raw) == BRUIT_E_HANDLE);
        ended.add();
    });
    node->start();
    CHECK(bruit_node_send(raw, "short", "end", "", 0, BRUIT_RELIABLE) == BRUIT_OK);
    ended.reach(1);
}

static void requests_need_no_thread_that_waits() {
    bruit::node a(local("a")), b(local("b"));
    counter asked, answered;
    std::optional<bruit::kept_message> unanswered;
    b.on_message("add", [](const bruit::message &message) { message.reply(std::string(message.data()) + "!"); });
    b.on_message("throws", [](const bruit::message &) { throw std::runtime_error("no such table"); });
    b.on_message("keeps", [&](const bruit::message &message) {
        unanswered = message.keep();
        asked.add();
    });
    b.start();
    a.start();
    a.join({b.address()}, 60s);

    a.request_start("b", "add", "one", 60s, [&](const bruit::reply &reply) {
        CHECK(reply && reply.status() == BRUIT_OK && reply.data() == "one!" && reply.get().data() == "one!");
        answered.add();
    });
    a.request_start("b", "throws", "", 60s, [&](const bruit::reply &reply) {
        CHECK(!reply && reply.status() == BRUIT_E_REMOTE && reply.text() == "no such table" && reply.data().empty());
        CHECK(code_of([&] { reply.get(); }) == BRUIT_E_REMOTE);
        answered.add();
    });
    answered.reach(2);
    std::uint64_t given_up = a.request_start("b", "keeps", "", bruit::forever, [&](const bruit::reply &reply) {
        CHECK(reply.status() == BRUIT_E_CANCELED);
        answered.add();
    });
    asked.reach(1);
    a.cancel(given_up);
    answered.reach(3);
    CHECK(code_of([&] { a.request_start("b", "add", "", bruit::now, [](const bruit::reply &) {}); }) == BRUIT_E_INVALID);

    std::future<bruit::kept_message> first = a.request_async("b", "add", "1", 60s), second = a.request_async("b", "add", "2", 60s);
    CHECK(second.get().data() == "2!" && first.get().data() == "1!");
    CHECK(code_of([&] { a.request_async("b", "nobody", "", 60s).get(); }) == BRUIT_E_NO_HANDLER);
    CHECK(code_of([&] { a.request_async("nobody", "add", "", 60s); }) == BRUIT_E_NOT_FOUND);
    std::future<bruit::kept_message> never = a.request_async("b", "keeps", "", bruit::forever);
    asked.reach(2);
    a.free();
    CHECK(code_of([&] { never.get(); }) == BRUIT_E_CANCELED);
}

static void receipts_say_what_arrived() {
    bruit::node a(local("a")), b(local("b"));
    std::mutex lock;
    std::vector<std::uint64_t> confirmed;
    counter receipts;
    b.on_message("note", [](const bruit::message &) {});
    a.on_event(BRUIT_EVENT_RECEIPT, [&](const bruit::event &event) {
        CHECK(event.status() == BRUIT_OK && event.member()->name() == "b");
        std::lock_guard<std::mutex> guard(lock);
        confirmed.push_back(event.id());
        receipts.add();
    });
    b.start();
    a.start();
    a.join({b.address()}, 60s);
    std::uint64_t one = a.send_with_receipt("b", "note", "one");
    std::vector<std::uint64_t> more;
    CHECK(a.send_to_each({"b", "nobody"}, "note", "two", BRUIT_RECEIPT, &more) == (std::vector<int>{BRUIT_OK, BRUIT_E_NOT_FOUND}));
    receipts.reach(2);
    std::lock_guard<std::mutex> guard(lock);
    CHECK(one != 0 && more.size() == 2 && more[1] == 0);
    CHECK(confirmed == (std::vector<std::uint64_t>{one, more[0]}));
    try {
        a.send_with_receipt("nobody", "note", "");
        CHECK(false);
    } catch (const bruit::error &e) {
        CHECK(e.name() == "E_NOT_FOUND" && std::string(e.what()).find("nobody") != std::string::npos);
    }
}

static void messages_can_be_pulled() {
    bruit::node node(local("pulls"));
    CHECK(node.recv(1, bruit::now).empty());
    node.start();
    node.send("pulls", "note", "one");
    node.broadcast("note", "two", BRUIT_LOOPBACK);
    std::string said;
    while (said.size() < 6)
        for (const bruit::kept_message &message : node.recv(8, 60s))
            said += message.data();
    CHECK(said == "onetwo" || said == "twoone");
}

static void a_running_node_takes_a_new_configuration() {
    bruit::config config = local("reload");
    bruit::node node(config);
    node.start();
    CHECK(node.configure(config.seed("127.0.0.1:1").meta("role", "db")).empty());
    std::vector<std::string> later = node.configure(config.set("name", "other").set("dispatch", "manual"));
    CHECK(later == (std::vector<std::string>{"name", "dispatch"}) || later == (std::vector<std::string>{"dispatch", "name"}));
    CHECK(node.get("name") == "reload");
    node.configure(config.set("profile", "wan"));
    CHECK(node.get("probe_interval") == config.get("probe_interval") && node.get("seeds") == "127.0.0.1:1" && node.get("meta.role") == "db");
}

static void members_settle_are_refused_and_forgotten() {
    bruit::node door(local("door"));
    counter thrown;
    door.on_exception([&](std::exception_ptr) { thrown.add(); });
    door.on_join([](const bruit::joiner &joiner) {
        if (joiner.member().name() == "thief")
            throw std::runtime_error("no thieves here");
        return joiner.member().name() == "friend" || joiner.refuse("friends only");
    });
    door.start();
    auto seeded = [&](const char *name) { return local(name).set("join_timeout", "60s").seed(door.address()).dup(); };
    bruit::node stranger(seeded("stranger")), thief(seeded("thief"));
    for (bruit::node *node : {&stranger, &thief}) {
        node->start();
        try {
            node->settled(60s);
            CHECK(false);
        } catch (const bruit::error &e) {
            CHECK(!node->refusal().empty());
            CHECK(e.name() == "E_REFUSED");
            CHECK(std::string(e.what()).find(node == &thief ? "no thieves here" : "friends only") != std::string::npos);
        }
    }
    thrown.reach(1);
    bruit::node known(seeded("friend"));
    known.start();
    known.settled(60s);
    CHECK(known.members().size() == 2 && door.members().size() == 2);
    CHECK(code_of([&] { door.forget("friend"); }) == BRUIT_E_STATE);
    known.leave(60s);
    while (door.members().find("friend")->state() != BRUIT_MEMBER_LEFT)
        std::this_thread::yield();
    door.forget("friend");
    CHECK(!door.members().find("friend"));
}

static void first_members_are_found_in_several_ways() {
    bruit::node a(local("a"));
    a.start();
    std::string port = a.address().substr(a.address().rfind(':'));
    bruit::config config = local("b");
    config.seed(port);
    bruit::node b(config), c(local("c"));
    b.start();
    b.settled(60s);
    CHECK(b.members().size() == 2);
    c.start();
    CHECK(c.join({port.substr(1)}, 60s) == 1);

    bruit::node d(local("d"));
    std::atomic<int> thrown = 0, asked = 0;
    d.on_exception([&](std::exception_ptr) { thrown++; });
    d.on_seeds([&]() -> std::vector<std::string> {
        if (asked++ == 0)
            throw std::runtime_error("the registry is down");
        return {a.address()};
    });
    counter joined;
    d.on_event(BRUIT_EVENT_JOIN, [&](const bruit::event &) { joined.add(); });
    d.start();
    joined.reach(1);
    CHECK(thrown == 1);
    d.on_seeds(nullptr);
    d.on_resolve([](const std::string &host) -> std::vector<std::string> {
        CHECK(host == "a.test");
        return {"127.0.0.1"};
    });
    CHECK(d.join({"a.test" + port}, 60s) == 1);
    d.on_resolve(nullptr);
    d.pause();
    CHECK(d.is_paused() && !a.is_paused());
    d.resume();
    CHECK(!d.is_paused());
}

static void members_are_reached_through_connections_of_the_program() {
    auto options = [](const char *name, const char *address) {
        bruit::config config = local(name);
        config.set("transport", "tcp").set("advertise", address).seed("127.1.0.1:1");
        return config;
    };
    bruit::node a(options("a", "127.1.0.1:1")), b(options("b", "127.1.0.2:1"));
    std::atomic<int> thrown = 0;
    b.on_exception([&](std::exception_ptr) { thrown++; });
    b.on_dial([&](const std::string &address) {
        CHECK(address == "127.1.0.1:1");
        if (thrown == 0)
            throw std::runtime_error("the tunnel is down");
        bruit_fd pair[2];
        test_socket_pair(pair);
        a.accept(pair[0]);
        return pair[1];
    });
    a.start();
    b.start();
    b.settled(60s);
    while (b.members().size() < 2)
        std::this_thread::sleep_for(1ms);
    CHECK(thrown == 1);
    b.stop();
}

static void packets_are_carried_by_the_program() {
    auto options = [](const char *name, const char *address) {
        bruit::config config = local(name);
        config.set("advertise", address).seed("127.1.0.1:1");
        return config;
    };
    bruit::node a(options("a", "127.1.0.1:1")), b(options("b", "127.1.0.2:1"));
    a.on_send([&](const std::string &to, std::string_view packet) {
        if (to == "127.1.0.2:1")
            b.deliver("127.1.0.1:1", packet);
    });
    b.on_send([&](const std::string &to, std::string_view packet) {
        if (to == "127.1.0.1:1")
            a.deliver("127.1.0.2:1", packet);
    });
    a.start();
    b.start();
    while (a.members().size() < 2 || b.members().size() < 2)
        std::this_thread::sleep_for(1ms);
    a.stop();
    b.stop();
}

static void counters_have_names() {
    bruit::node node(local("counts"));
    node.start();
    std::vector<bruit_counter> all = node.counters();
    CHECK(all.size() >= bruit::counters().size());
    for (const bruit_counter &counter : all)
        CHECK(counter.size == sizeof counter && counter.value <= node.stat(counter.name));
    CHECK(node.members().json().find("\"local\":\"counts\",\"members\":[{\"name\":\"counts\",\"state\":\"alive\"") != std::string::npos);
    CHECK(node.metrics().find("# TYPE bruit_members gauge\nbruit_members{state=\"alive\"} ") != std::string::npos);
}

static void tables_are_ranges() {
    std::size_t live = 0, packets = 0;
    for (const bruit_option_desc &option : bruit::options())
        live += (option.flags & BRUIT_OPTION_LIVE) != 0;
    for (const bruit_stat_desc &counter : bruit::counters())
        packets += std::string_view(counter.name) == "packets_in";
    CHECK(live > 0 && packets == 1 && bruit::errors().begin()->code == BRUIT_OK && bruit::errors().size() > 20);
}

static void many_are_asked_and_several_are_told() {
    counter told, joined;
    bruit::node a(local("a")), b(local("b")), c(local("c"));
    a.on_event(BRUIT_EVENT_JOIN, [&](const bruit::event &) { joined.add(); });
    for (bruit::node *node : {&b, &c}) {
        node->on_message("name", [node, &told](const bruit::message &message) {
            if (message.is_request())
                message.reply(node->name());
            else
                told.add();
        });
    }
    a.start();
    for (bruit::node *node : {&b, &c}) {
        node->start();
        CHECK(node->join({a.address()}, 60s) == 1);
    }
    joined.reach(2);
    std::string said;
    counter ended;
    auto hear = [&](const bruit::answer &answer) {
        if (answer.kind() == BRUIT_ANSWER_END) {
            CHECK(answer.status() == BRUIT_OK && answer.raw()->asked == answer.raw()->answered);
            ended.add();
        } else if (answer.kind() == BRUIT_ANSWER_REPLY) {
            CHECK(answer.sender() == answer.data());
            said += answer.data();
        }
    };
    bruit::query question{"name", "?"};
    question.timeout = 60s;
    a.query(question, hear);
    ended.reach(1);
    CHECK(said == "bc" || said == "cb");
    said.clear();
    question.names = {"c"};
    question.relay = 1;
    a.query(question, hear);
    ended.reach(2);
    CHECK(said == "c");
    question.relay = 9;
    CHECK(code_of([&] { a.query(question, hear); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { a.cancel(12345); }) == BRUIT_E_NOT_FOUND);

    std::vector<int> each = a.send_to_each({"b", "nobody", "c"}, "name", "hello");
    CHECK(each == (std::vector<int>{BRUIT_OK, BRUIT_E_NOT_FOUND, BRUIT_OK}));
    told.reach(2);
    c.free();
    b.free();
    a.free();
}

static void messages_are_sent_asked_and_answered() {
    bruit::node a(local("a")), b(local("b"));
    counter heard, thrown, kept_here;
    std::optional<bruit::kept_message> kept;
    b.on_exception([&](std::exception_ptr) { thrown.add(); });
    b.on_message("note", [&](const bruit::message &message) {
        CHECK(message.sender() == "a" && message.data() == "hello" && !message.is_request());
        kept = message.keep();
        heard.add();
    });
    b.on_message("add", [](const bruit::message &message) { message.reply(std::string(message.data()) + "!"); });
    b.on_message("throws", [](const bruit::message &) { throw std::runtime_error("no such table"); });
    b.start();
    a.start();
    a.join({b.address()}, 60s);
    a.send("b", "note", "hello");
    heard.reach(1);
    CHECK(a.request("b", "add", "more", 60s).data() == "more!");
    CHECK(code_of([&] { a.request("b", "nobody", "", 60s); }) == BRUIT_E_NO_HANDLER);
    try {
        a.request("b", "throws", "", 60s);
        CHECK(false);
    } catch (const bruit::error &refused) {
        CHECK(refused.code().value() == BRUIT_E_REMOTE && std::string(refused.what()).find("no such table") != std::string::npos);
        CHECK(refused.is_remote() && !bruit::error(BRUIT_E_NOT_FOUND, "no such member").is_remote());
    }
    thrown.reach(1);
    bruit::reach reach = a.broadcast_wait("note", "hello", 60s);
    CHECK(reach.listed == 1 && reach.reached == 1);
    heard.reach(2);
    b.on_validate("judged", [](const bruit::message &message) {
        if (message.data() == "throws")
            throw std::runtime_error("what is that?");
        return message.data() == "good";
    });
    b.on_message("judged", [&](const bruit::message &message) {
        CHECK(message.data() == "good");
        heard.add();
    });
    for (const char *words : {"bad", "throws", "good"})
        a.broadcast("judged", words, BRUIT_ORDERED | BRUIT_WAIT);
    heard.reach(3);
    thrown.reach(2);
    b.on_validate("kept", [](const bruit::message &) { return bruit::verdict::here; });
    b.on_message_with("kept", BRUIT_HISTORY, [&](const bruit::message &message) {
        CHECK(message.number() > 0 && message.through() == "a" && message.sent() <= message.received());
        kept_here.add();
    });
    std::uint64_t number = a.broadcast_with("kept", "x");
    kept_here.reach(1);
    CHECK(b.kept("kept").empty() && a.kept("kept").size() == 1 && a.kept("kept")[0].number() == number);
    CHECK(a.ping("b", 60s).count() > 0 && std::string(a.sync("", 60s).member) == "b");
    CHECK(a.neighbours() == "b" && a.passive_view().empty());
    counter exchanged;
    std::uint64_t observer = a.on_gossip([&](const bruit_gossip &gossip) {
        if (gossip.kind == BRUIT_GOSSIP_EXCHANGE && std::string(gossip.members[0]) == "b")
            exchanged.add();
    });
    a.sync("b", 60s);
    exchanged.reach(1);
    a.unsubscribe(observer);
    bruit_about about = a.about("b");
    CHECK(about.reliability > 0 && about.heard_ms >= 0 && about.phi < 0 && about.messages_sent > 0 && about.bytes_sent > 0);
    CHECK(code_of([&] { a.about("nobody"); }) == BRUIT_E_NOT_FOUND);
    CHECK(a.members().random(3).size() == 1 && a.members().random(3, {"missing"}).empty());
    b.set_meta({{"role", "db"}});
    while (a.send_to_holders("role=db", "note", "hello") == 0)
        std::this_thread::yield();
    heard.reach(4);
    b.free();
    CHECK(kept->data() == "hello");
}

static void streams_are_closed_by_their_destructor() {
    bruit::node a(local("a")), b(local("b"));
    b.on_stream("upper", [](bruit::stream stream) {
        std::string all = stream.read_all();
        for (char &c : all)
            c = static_cast<char>(c - 'a' + 'A');
        stream.write_all(all);
    });
    b.on_stream("letters", [](bruit::stream stream) {
        while (std::optional<std::string> letter = stream.read_message(1000, 60s))
            stream.write_message(*letter + "!", 60s);
    });
    b.on_stream("torn", [](bruit::stream stream) {
        stream.write_all("half");
        stream.fail("disk full");
    });
    b.start();
    a.start();
    a.join({b.address()}, 60s);
    bruit::stream stream = a.open_stream("b", "upper", BRUIT_COMPRESS);
    CHECK(stream && stream.peer() == "b" && stream.topic() == "upper" && stream.fd() >= 0);
    stream.write_all("hello");
    stream.shutdown();
    CHECK(stream.read_all() == "HELLO");
    bruit::stream moved = std::move(stream);
    CHECK(moved && !stream);
    bruit::stream letters = a.open_stream("b", "letters");
    letters.write_message("", 60s);
    letters.write_message("hello", 60s);
    letters.shutdown();
    CHECK(letters.read_message(1, 60s) == "!" && code_of([&] { letters.read_message(5, 60s); }) == BRUIT_E_BUFFER);
    CHECK(letters.read_message(6, 60s) == "hello!" && !letters.read_message(6, 60s));
    bruit::stream torn = a.open_stream("b", "torn");
    char half[4];
    CHECK(torn.read(half, sizeof half, 60s) == 4);
    try {
        torn.read(half, sizeof half, 60s);
        CHECK(false);
    } catch (const bruit::error &e) {
        CHECK(e.code().value() == BRUIT_E_REMOTE && std::string(e.what()).find("disk full") == 0);
    }
    bruit::stream deaf = a.open_stream("b", "nobody");
    char byte;
    CHECK(code_of([&] { deaf.read(&byte, 1, 60s); }) == BRUIT_E_NO_HANDLER);
}

static void the_network_between_nodes_breaks_and_works_again() {
    bruit::node a(local("a"));
    a.start();
    bruit::node b(local("b").seed(a.address()));
    b.start();
    b.settled(60s);
    bruit::cut(a, b);
    CHECK(code_of([&] { a.ping("b", 100ms); }) == BRUIT_E_TIMEOUT);
    bruit::heal();
    CHECK(a.ping("b", 60s) > 0us);
    bruit::cut(a, b, true);
    CHECK(code_of([&] { b.ping("a", 100ms); }) == BRUIT_E_TIMEOUT);
    bruit::heal(a, b);
    CHECK(b.ping("a", 60s) > 0us);
    CHECK(code_of([&] { bruit::cut(a, a); }) == BRUIT_E_INVALID);
}

static void keys_change() {
    const std::string key(BRUIT_KEY_LEN, 'k'), other(BRUIT_KEY_LEN, 'o');
    bruit::node node(local("keys").key(key));
    node.start();
    std::vector<bruit::member_keys> keys = node.install_key(other, BRUIT_KEYS_EVERYWHERE);
    CHECK(keys.size() == 1 && keys[0].name == "keys" && keys[0].answered && keys[0].keys.size() == 2);
    const std::uint64_t next = keys[0].keys[1];
    CHECK(keys[0].seals == keys[0].keys[0] && node.use_key(other)[0].seals == next && node.remove_key(key)[0].keys.size() == 1);
    CHECK(node.keys()[0].keys == std::vector<std::uint64_t>{next});
}

// Waits until a fact holds; for what nothing signals.
template <class Fact> static void eventually(Fact holds) {
    for (auto until = std::chrono::steady_clock::now() + 60s; !holds(); std::this_thread::sleep_for(1ms))
        CHECK(std::chrono::steady_clock::now() < until);
}

static void texts_are_edited_and_watched() {
    bruit::node a(local("a"));
    a.start();
    bruit::text notes(a, "notes");
    notes.insert(0, "gr\u00fcn");
    notes.erase(0, 1);
    CHECK(notes.str() == "r\u00fcn" && notes.size() == 3 && !notes.empty() && notes.str(1, 1) == "\u00fc");
    CHECK(code_of([&] { notes.insert(4, "x"); }) == BRUIT_E_INVALID);
    bruit_anchor end = notes.anchor(3);
    std::mutex lock;
    std::string seen;
    notes.watch([&](const bruit::edit &edit) {
        std::lock_guard<std::mutex> guard(lock);
        seen += std::to_string(edit.kind()) + ":" + std::to_string(edit.at()) + std::string(edit.inserted()) + " ";
    });
    notes.insert(0, "G");
    CHECK(notes.position(end) == 4);
    eventually([&] {
        std::lock_guard<std::mutex> guard(lock);
        return seen == "1:0r\u00fcn 3:0 1:0G " || seen == "1:0r\u00fcn 1:0G 3:0 " || seen == "1:0Gr\u00fcn 3:0 ";
    });
}

static void collections_are_like_containers() {
    static_assert(!std::is_copy_constructible_v<bruit::map> && std::is_nothrow_move_constructible_v<bruit::map>);
    bruit::node a(local("a")), b(local("b"));
    a.start();
    b.start();
    b.join({a.address()}, 60s);
    eventually([&] { return a.members().size() == 2; });

    bruit::map flags(a, "flags"), there(b, "flags");
    flags.put("dark", "on");
    flags.put("old", "x", 100ms);
    CHECK(flags["dark"] == "on" && flags.contains("dark") && !flags["light"] && !flags.get("light"));
    flags.wait(1, 60s);
    CHECK(there["dark"] == "on");
    std::optional<bruit::entry> dark = there.get("dark"), copy = dark;
    CHECK(copy->kind() == BRUIT_ENTRY_PUT && copy->member() == "a" && !copy->is_own() && copy->version() > 0);
    eventually([&] { return !there["old"] && !flags["old"]; });
    using bruit::change;
    CHECK(code_of([&] { there.write({change::put("never", "1"), change::put("dark", "off").if_local(1)}); }) == BRUIT_E_CHANGED);
    std::uint64_t ticket = there.write({change::put("dark", "off").if_local(dark->version()), change::put("size", "10")});
    there.wait(BRUIT_MAJORITY, 60s, ticket);
    std::string all;
    for (auto [key, value] : flags)
        all += std::string(key) + "=" + std::string(value) + " ";
    CHECK(all == "dark=off size=10 ");
    CHECK(flags.erase("size") && !flags.erase("size") && flags.list("s").empty() && flags.list().size() == 1);
    CHECK(flags.siblings("dark").size() == 1 && flags.list()[0].value() == "off");

    bruit::set bans(a, "bans");
    bans.insert("10.0.0.7");
    bans.insert("10.0.0.8", 60s);
    bans.write({change::put("10.0.0.9"), change::erase("10.0.0.8")});
    std::vector<std::string> banned;
    for (std::string_view address : bans)
        banned.emplace_back(address);
    CHECK((banned == std::vector<std::string>{"10.0.0.7", "10.0.0.9"}) && bans.erase("10.0.0.7"));

    bruit::counter hits(a, "hits"), hits_there(b, "hits");
    hits.add("page");
    hits_there.add("page", 41);
    hits.write({change::add("other", 2)});
    eventually([&] { return hits["page"] == 42; });
    std::int64_t sum = 0;
    for (auto [key, number] : hits)
        sum += number;
    CHECK(sum == 44 && hits["nobody"] == 0);

    // A watch receives what is there, then changes, and its exceptions go where those of other callbacks go.
    std::mutex lock;
    std::string seen;
    std::atomic<int> thrown{0};
    b.on_exception([&](std::exception_ptr) { thrown++; });
    auto note = [&](const bruit::entry &entry) {
        {
            std::lock_guard<std::mutex> guard(lock);
            seen += std::to_string(entry.kind()) + std::string(entry.key()) + std::string(entry.value()) + " ";
        }
        if (entry.value() == "bad")
            throw std::runtime_error("bad");
    };
    auto has_seen = [&](const char *text) {
        std::lock_guard<std::mutex> guard(lock);
        return seen == text;
    };
    std::uint64_t subscription = there.watch("d", note);
    eventually([&] { return has_seen("1darkoff 3 "); });
    flags.put("dark", "bad");
    eventually([&] { return has_seen("1darkoff 3 1darkbad ") && thrown == 1; });
    b.unsubscribe(subscription);
    subscription = there.watch("d", note);
    eventually([&] { return thrown == 2; });
    // The node outlives the variables that this callback uses.
    b.unsubscribe(subscription);
    flags.put("dark", "off");

    bruit::map moved = std::move(flags);
    CHECK(code_of([&] { flags.put("a", "b"); }) == BRUIT_E_HANDLE && moved["dark"] == "off");
    CHECK(code_of([&] { bruit::set wrong(a, "flags"); }) == BRUIT_E_STATE);
    a.free();
    CHECK(dark->value() == "on" && code_of([&] { moved.put("a", "b"); }) == BRUIT_E_STATE);
}

static void logs_have_readers_with_names() {
    static_assert(!std::is_copy_constructible_v<bruit::log> && std::is_nothrow_move_constructible_v<bruit::log>);
    bruit::node a(local("a")), b(local("b"));
    a.start();
    b.start();
    b.join({a.address()}, 60s);
    eventually([&] { return a.members().size() == 2; });
    bruit::log orders(a, "orders"), there(b, "orders");
    orders.append("paid", "1");
    orders.wait(1, 60s);
    using bruit::change;
    there.wait(BRUIT_ALL, 60s, there.write({change::put("sent", "2"), change::put("paid", "3")}));

    std::mutex lock;
    std::string seen;
    const auto began = std::chrono::system_clock::now();
    auto note = [&](const bruit::entry &event) {
        if (event.kind() == BRUIT_ENTRY_PUT) {
            CHECK(event.created() < began + 600s && event.created() > began - 600s && event.is_own() == (event.member() == "b"));
            if (event.value() == "1")
                there.done("billing", event.position());
        }
        std::lock_guard<std::mutex> guard(lock);
        seen += event.kind() == BRUIT_ENTRY_READY ? "READY" : std::string(event.key()) + std::string(event.value()) + " ";
    };
    auto has_seen = [&](const char *text) {
        std::lock_guard<std::mutex> guard(lock);
        return seen == text;
    };
    there.follow("billing", "paid", note);
    eventually([&] { return has_seen("paid1 paid3 READY"); });
    there.follow("billing", "", note);
    eventually([&] { return has_seen("paid1 paid3 READYsent2 paid3 READY"); });
    there.watch("sent", note);
    eventually([&] { return has_seen("paid1 paid3 READYsent2 paid3 READYsent2 READY"); });
    CHECK(code_of([&] { there.done("", 1); }) == BRUIT_E_INVALID);
    std::vector<bruit::entry> events;
    std::atomic<bool> ready{false};
    there.watch("", [&](const bruit::entry &event) {
        if (event.kind() == BRUIT_ENTRY_PUT)
            events.push_back(event);
        else
            ready = true;
    });
    eventually([&] { return ready.load(); });
    CHECK(events.size() == 3 && there.compare(events[0], events[2]) == BRUIT_BEFORE && there.compare(events[2], events[1]) == BRUIT_AFTER);
    static bruit_store none{};
    none.size = sizeof none;
    CHECK(code_of([&] { bruit::check_store([](void *) -> const bruit_store * { return &none; }, nullptr); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { bruit::log wrong(a, "other", none); }) == BRUIT_E_INVALID);
}

static void jobs_are_retried_and_acknowledged() {
    bruit::node a(local("a"));
    a.start();
    bruit::log jobs(a, "jobs");
    CHECK(jobs.write_once("17", {bruit::change::put("paid", "17")}) && !jobs.write_once("17", {bruit::change::put("paid", "17")}));
    jobs.consume_since("billing", 1, [&](const bruit::entry &job) {
        CHECK(jobs.get(job.raw()->writer, job.version())->value() == "17");
        job.number() == 1 ? jobs.retry(job, 1ms) : jobs.ack(job);
    });
    eventually([&] { return jobs.readers()[0].number() == 0; });
    CHECK(jobs.stats().events == 1);
}

static void projections_count_each_event_once() {
    bruit::node a(local("a"));
    a.start();
    bruit::log orders(a, "orders");
    for (const char *amount : {"1", "2", "3"})
        orders.append("paid", amount);
    auto add = [](int &total, const bruit::entry &event) { total += std::stoi(std::string(event.value())); };
    auto encode = [](const int &total) { return std::to_string(total); };
    auto decode = [](std::string_view text) { return std::stoi(std::string(text)); };
    bruit::projection<int> total(0, add), later(0, add), changed(0, add, 2);
    auto watch = [&](bruit::projection<int> &of) {
        return orders.watch("", [&](const bruit::entry &event) { of.take(event); }, of.position());
    };
    const std::uint64_t first = watch(total);
    eventually([&] { return total.state() == 6; });
    a.unsubscribe(first);
    const std::string snapshot = total.snapshot(encode);
    CHECK(later.restore(snapshot, decode) && later.state() == 6 && later.position() == total.position());
    CHECK(!changed.restore(snapshot, decode) && changed.state() == 0);
    orders.append("paid", "4");
    // From the beginning: it knows the first three.
    orders.watch("", [&](const bruit::entry &event) { later.take(event); });
    eventually([&] { return later.state() == 10; });
    CHECK(later.missing() == 0 && total.state() == 6);
    total.rebuild();
    watch(total);
    eventually([&] { return total.state() == 10; });
    for (const char *wrong : {"", "projection 1\n6", "projection 1 2", "projection 1 2 \n6", "projection 1 2 3 4\n6", "projection x\n6"})
        CHECK(code_of([&] { total.restore(wrong, decode); }) == BRUIT_E_CORRUPT);
    CHECK(total.state() == 10);
}

static void members_exchange_events_and_observers_see_it() {
    bruit::node a(local("a")), b(local("b"));
    a.start();
    b.start();
    b.join({a.address()}, 60s);
    eventually([&] { return a.members().size() == 2; });
    bruit::config rules;
    rules.rule("secret", "a", "*");
    bruit::log ours(a, "orders", &rules), theirs(b, "orders", &rules);
    std::mutex lock;
    std::string seen;
    ours.on_activity([&](const bruit::activity &activity) {
        std::lock_guard<std::mutex> guard(lock);
        if (activity.kind == BRUIT_ACTIVITY_RECEIVED)
            seen += std::string(activity.event->value()) + " from " + activity.member + " ";
        if (activity.kind == BRUIT_ACTIVITY_EXCHANGED)
            CHECK(activity.exchange->member == activity.member && activity.status == BRUIT_OK);
    });
    theirs.append("paid", "1");
    theirs.append("secret", "2");
    ours.append("secret", "3");
    theirs.choose_by(BRUIT_CHOOSE_ROBIN);
    CHECK(theirs.exchange(60s).member == "a");
    const bruit::exchanged done = ours.exchange(60s, "b");
    CHECK(done.member == "b" && done.took.count() > 0);
    eventually([&] {
        std::lock_guard<std::mutex> guard(lock);
        return seen == "1 from b 2 from b ";
    });
    CHECK(code_of([&] { ours.exchange(60s, "c"); }) == BRUIT_E_NOT_FOUND);
}

static void vector_clocks_tell_what_came_first() {
    bruit::vector_clock mine, theirs;
    mine.increment("a");
    CHECK(mine.compare(theirs.increment("b")) == BRUIT_CONCURRENT);
    CHECK(mine.compare(theirs.merge(mine)) == BRUIT_BEFORE && theirs["a"] == 1 && theirs["c"] == 0);
    CHECK(theirs.str() == "{\"a\":1,\"b\":1}" && theirs.compare(bruit::vector_clock(theirs.str())) == BRUIT_SAME);
    CHECK(code_of([] { bruit::vector_clock("no clock"); }) == BRUIT_E_INVALID);
}

static void stamps_rise_from_member_to_member() {
    bruit::hybrid_clock a, b;
    const std::uint64_t question = a.stamp(), answer = b.stamp(question);
    CHECK(question < answer && answer < a.stamp(answer));
    CHECK(bruit::hybrid_clock(answer + 5).stamp() > answer + 5);
    CHECK(code_of([&] { a.stamp(answer + (std::uint64_t{120'000} << 16)); }) == BRUIT_E_INVALID);
}

static void one_thread_locks_and_writes_without_blocking() {
    std::optional<bruit::outcome> last;
    std::optional<bruit::lock> held;
    int thrown = 0;
    bruit::node a(local("a", "manual").set("quorum", "a").set("quorum_lease", "3s")), b(local("b"));
    auto note = [&](const bruit::outcome &result) { last = result; };
    auto keep = [&](const bruit::outcome &result, std::optional<bruit::lock> lock) {
        last = result;
        held = std::move(lock);
    };
    auto next = [&] {
        eventually([&] { return a.dispatch(), last.has_value(); });
        return *std::exchange(last, std::nullopt);
    };
    a.on_exception([&](std::exception_ptr) { thrown++; });
    CHECK(code_of([&] { a.settled_async(60s, note); }) == BRUIT_E_STATE);
    a.start();
    b.start();
    a.join_async({b.address()}, 60s, note);
    CHECK(next().get() == 1);

    bruit::agreed jobs(a, "jobs");
    bruit::lock::acquire_async(jobs, "nightly", 60s, keep);
    const std::uint64_t fence = next().get();
    CHECK(held && held->check() && held->fence() == fence);
    // A call that throws leaves the lock where it is, and a refused transfer returns it.
    CHECK(code_of([&] { held->release_async(0ms, note); }) == BRUIT_E_INVALID && held->check());
    held->hand_over_async("b", 60s, keep);
    held.reset();
    CHECK(next().status() == BRUIT_E_NOT_FOUND && held && held->check());
    bruit::lock::acquire_async(jobs, "nightly", 0ms, 1, 7, [&](const bruit::outcome &result, std::optional<bruit::lock> lock) {
        CHECK(!result && !lock);
        last = result;
        result.get();
    });
    CHECK(next().status() == BRUIT_E_BUSY && thrown == 1);
    held->release_async(60s, note);
    CHECK(!held->check() && next());

    jobs.write_async({bruit::change::put("size", "10")}, BRUIT_MAJORITY, 60s, note);
    const std::uint64_t version = next().get();
    jobs.refresh_async(60s, note);
    CHECK(next() && jobs.get("size")->version() == version);
    jobs.transact_async({bruit::condition::version("size", BRUIT_LESS, version)}, {bruit::change::erase("size")}, 60s, note);
    CHECK(next().status() == BRUIT_E_CHANGED);
    std::optional<bruit::entry> size;
    jobs.get_consistent_async("size", 60s, [&](const bruit::outcome &result, std::optional<bruit::entry> found) {
        last = result;
        size = std::move(found);
    });
    CHECK(next() && size->value() == "10");
    jobs.revision_async(60s, note);
    CHECK(next().get() >= version);
    a.ping_async("b", 60s, note);
    CHECK(next().get() > 0);
    a.sync_async("", 60s, note);
    CHECK(next());
    a.broadcast_wait_async("unheard", "x", 50ms, note);
    CHECK(next().get() == 1);
    a.use_key_async(std::string(32, 'k'), 0, 60s, note);
    CHECK(next().status() == BRUIT_E_NOT_FOUND);
    a.keys_async(0, 60s, [&](const bruit::outcome &result, std::vector<bruit::member_keys> keyrings) {
        CHECK(keyrings.size() == 1);
        last = result;
    });
    CHECK(next());
    a.set_voters_async("a", 60s, note);
    CHECK(next());
    a.reset_voters_async("a", 60s, note);
    CHECK(next().status() == BRUIT_E_STATE);

    bruit::log orders(a, "orders");
    orders.exchange_async(60s, note);
    CHECK(next().status() == BRUIT_E_NOT_FOUND);
    orders.write_async({bruit::change::put("paid", "1")}, 1, bruit::forever, note);
    a.free();
    CHECK(last && last->status() == BRUIT_E_CANCELED);
}

static void transactions_depend_on_keys_and_grants() {
    using bruit::change, bruit::condition;
    std::string seen;
    std::uint64_t fence = 0;
    bruit::node a(local("a", "manual").set("quorum", "a").set("quorum_lease", "3s"));
    a.start();
    bruit::agreed jobs(a, "jobs"), state(a, "state");
    const std::uint64_t start = state.revision(60s);
    jobs.set_lock_delay(60s);
    bruit::lock nightly(jobs, "nightly", 60s);
    const condition held = nightly.while_holding(), absent = condition::value("x", BRUIT_EQUAL, std::nullopt);
    const std::uint64_t version = state.transact({held, absent}, {change::put("x", "1").ephemeral()}, 60s);
    CHECK(state.get_consistent("x", 60s)->version() == version && !state.get_consistent("y", 60s));
    CHECK(code_of([&] { state.transact({held, absent}, {change::erase("x")}, 60s); }) == BRUIT_E_CHANGED);
    nightly.release(60s);
    for (const condition &ended : {held, nightly.while_holding()})
        CHECK(code_of([&] { state.transact({ended}, {change::erase("x")}, 60s); }) == BRUIT_E_LOST);

    bruit::election writer(a, "writer", {}, [&](const bruit::entry &leader) { fence = leader.version(); }, 1s);
    eventually([&] { return a.dispatch(), fence > 0; });
    state.transact({writer.while_leading(fence), condition::value("x", BRUIT_EQUAL, "1")},
                   {change::erase("x"), change::put("y", "2").ttl(10ms)}, 60s);
    state.watch_since("", start, [&](const bruit::entry &one) {
        seen.append(one.key()).append(one.value()).append(one.ends_transaction() ? ";" : ",");
    });
    eventually([&] { return a.dispatch(), seen == "x1;x,y2;y;"; });
}

static void locks_are_given_back_by_their_destructor() {
    static_assert(!std::is_copy_constructible_v<bruit::lock> && std::is_nothrow_move_constructible_v<bruit::lock>);
    bruit::node a(local("a").set("quorum", "a").set("quorum_lease", "3s")), b(local("b").set("quorum", "a").set("quorum_lease", "3s"));
    a.start();
    b.start();
    b.join({a.address()}, 60s);
    bruit::agreed jobs(a, "jobs"), there(b, "jobs");
    eventually([&] { return a.is_ready_voter(); });
    CHECK(!b.is_ready_voter() && a.voters() == "a");
    CHECK(code_of([&] { a.reset_voters("a", 0ms); }) == BRUIT_E_STATE);
    CHECK(code_of([&] { b.set_voters("a,nobody", 0ms); }) == BRUIT_E_NOT_FOUND);
    b.set_voters("a", 60s);
    {
        bruit::lock first(jobs, "pool", 60s, 2), second(there, "pool", 60s, 2, 7);
        CHECK(first.fence() != second.fence());
        CHECK(bruit::fence_text(9) == "00000000000000000009" && std::stoull(bruit::fence_text(first.fence())) == first.fence());
    }

    std::uint64_t first = 0;
    {
        bruit::lock nightly(jobs, "nightly", 60s);
        first = nightly.fence();
        CHECK(nightly.check() && code_of([&] { bruit::lock other(there, "nightly", 0ms); }) == BRUIT_E_BUSY);
        there.refresh(60s);
        std::optional<bruit::entry> held = there.get("nightly");
        CHECK(held && held->is_held() && held->member() == "a" && held->number() == static_cast<std::int64_t>(first));
    }
    bruit::lock next(there, "nightly", 60s), moved = std::move(next);
    CHECK(moved.fence() > first && moved.check() && !next.check());
    CHECK(code_of([&] { moved.hand_over("a", 60s); }) == BRUIT_E_NOT_FOUND && moved.check());
    moved.release(60s);
    CHECK(!moved.check());

    using bruit::change;
    jobs.put("size", "10");
    there.refresh(60s);
    std::uint64_t version = there.get("size")->version();
    jobs.write({change::put("size", "11").if_version(version)});
    CHECK(code_of([&] { there.write({change::put("size", "12").if_version(version)}); }) == BRUIT_E_CHANGED);
    there.refresh(60s);
    CHECK(there["size"] == "11" && there.erase("size") && !jobs.erase("size"));

    // The first that stands leads, and the next one takes over when it is gone.
    std::atomic<std::uint64_t> led_a{0}, led_b{0};
    std::atomic<bool> follows{false};
    std::optional<bruit::election> ours(std::in_place, a, "scheduler", [&](const bruit::entry &leader) {
        led_a = leader.is_own() ? static_cast<std::uint64_t>(leader.number()) : 0;
    });
    eventually([&] { return led_a > 0; });
    CHECK(ours->check(led_a) && !ours->check(led_a + 1));
    bruit::election theirs(b, "scheduler", [&](const bruit::entry &leader) {
        follows = !leader.is_own() && leader.member() == "a";
        led_b = leader.is_own() ? static_cast<std::uint64_t>(leader.number()) : 0;
    });
    eventually([&] { return follows.load(); });
    ours.reset();
    eventually([&] { return led_b > led_a; });
    CHECK(theirs.check(led_b));

    // A member stands only while its metadata and a function of the program allow it.
    std::atomic<std::uint64_t> writer{0};
    auto is_awake = [](const bruit::member &me) { return !me.meta("asleep"); };
    bruit::election databases(b, "writer", {{"role=db"}, is_awake}, [&](const bruit::entry &leader) {
        writer = leader.is_own() ? static_cast<std::uint64_t>(leader.number()) : 0;
    });
    CHECK(code_of([&] { bruit::election(a, "writer", {{"=db"}}, [](const bruit::entry &) {}); }) == BRUIT_E_INVALID);
    b.set_meta({{"role", "db"}});
    eventually([&] { return writer > 0; });
    CHECK(databases.check(writer));
    b.set_meta({{"asleep", "yes"}});
    eventually([&] { return writer == 0; });
}

static void rings_say_who_owns_a_key() {
    static_assert(!std::is_copy_constructible_v<bruit::ring> && std::is_nothrow_move_constructible_v<bruit::ring>);
    std::ifstream file("tests/vectors/rings.txt");
    std::vector<bruit::node> nodes;
    std::optional<bruit::ring> ring;
    std::string line, name;
    int checked = 0;
    while (std::getline(file, line)) {
        if (line.empty() || line[0] == '#')
            continue;
        if (line.rfind("members ", 0) == 0) {
            if (line.find('/') != std::string::npos)
                break; // Members that are not alive: core and Python check these.
            for (std::istringstream names(line.substr(8)); names >> name;) {
                nodes.emplace_back(local(name.c_str()));
                nodes.back().start();
                if (nodes.size() > 1)
                    nodes.back().join({nodes.front().address()}, 60s);
            }
            eventually([&] { return nodes.front().members().size() == nodes.size(); });
            ring.emplace(nodes.front().members());
            continue;
        }
        std::string key = line.substr(0, line.find('\t')), order;
        for (bruit::member member : ring->owners(key, 100))
            order += (order.empty() ? "" : " ") + std::string(member.name());
        CHECK(order == line.substr(key.size() + 1));
        CHECK(ring->owner(key)->name() == order.substr(0, order.find(' ')));
        checked++;
    }
    CHECK(checked > 10);
    bruit::ring alone(nodes.front().members(), {"role"});
    CHECK(alone.size() == 0 && !alone.owner("user:42") && alone.moved(*ring, "user:42") && !ring->moved(*ring, "user:42"));
    CHECK(code_of([&] { bruit::ring wrong(nodes.front().members(), {"=x"}); }) == BRUIT_E_INVALID);
}

static void groups_tell_who_has_joined_and_left() {
    bruit::node a(local("a").meta("role", "db"));
    a.start();
    bruit::group databases({"role=db"});
    std::string seen;
    auto note = [&](const bruit::group_change &change) {
        seen += std::to_string(change.kind()) + std::string(change.member().name());
        change.data() = &seen;
        throw std::runtime_error("first");
    };
    try {
        databases.update(a.members(), note);
        CHECK(false);
    } catch (const std::runtime_error &) {
    }
    CHECK(seen == "1a" && databases.size() == 1 && databases[0].name() == "a" && databases.data(0) == &seen);
    CHECK(databases.update(a.members(), note) == 0);
}

static void rates_and_maps_of_collections_have_classes() {
    bruit::node a(local("a"));
    a.start();
    bruit::rate requests(a, "api", 1h);
    for (int n = 1; n < 5; n++)
        CHECK(requests.add("ann") == n);
    CHECK(requests["ann"] == 4 && requests["ben"] == 0);
    CHECK(requests.acquire("ann", 6).remaining == 1);
    const bruit::rate::verdict refused = requests.acquire("ann", 6, 2);
    CHECK(!refused && refused.retry_after > 30min && refused.retry_after <= 66min && requests["ann"] == 5);
    CHECK(requests.acquire("ben", 0).retry_after == std::chrono::milliseconds::max());

    bruit::map_of<bruit::set> carts(a, "carts");
    const std::string odd("\0\1\2x", 4);
    carts["ann"].insert("apple");
    carts["ann"].insert("pear", 1h);
    carts["ben"].insert("fig");
    carts[odd].insert("plum");
    CHECK((carts.keys() == std::vector<std::string>{odd, "ann", "ben"}));
    CHECK((carts["ann"].keys() == std::vector<std::string>{"apple", "pear"}));
    CHECK(carts["ann"].contains("apple") && !carts["ann"].contains("fig") && !carts.contains("an"));
    CHECK(carts["ann"].erase("apple") && !carts["ann"].erase("apple"));
    carts.erase("ann");
    CHECK((carts.keys() == std::vector<std::string>{odd, "ben"}));

    bruit::map_of<bruit::counter> stock(a, "stock");
    stock["north"].add("apple", 3);
    stock["north"].add("apple");
    CHECK(stock["north"]["apple"] == 4);
    stock.erase("north");
    CHECK(stock["north"]["apple"] == 0 && !stock.contains("north"));
}

static void changes_of_metadata_are_told() {
    bruit::node a(local("a")), b(local("b"));
    std::atomic<int> values{0}, ends{0};
    a.on_meta("load", [&](const bruit::meta_change &change) {
        CHECK(change.member() == "b" && change.key() == "load");
        if (change.value() == "0.5")
            values++;
        if (!change.value() && change.before() == "0.5")
            ends++;
    });
    a.start();
    b.start();
    b.join({a.address()}, 60s);
    b.set_meta({{"load", "0.5"}, {"role", "db"}}, 1h);
    while (values == 0)
        std::this_thread::yield();
    b.set_meta({{"load", "0.5"}}, 1ms); /* now it ends soon */
    while (ends == 0)
        std::this_thread::yield();

    // Values have types.
    const std::chrono::system_clock::time_point noon(std::chrono::milliseconds(1797768000123));
    std::atomic<bool> told{false};
    a.on_event(BRUIT_EVENT_UPDATE, [&](const bruit::event &event) {
        if (!event.member()->meta("weight"))
            return;
        CHECK((event.changed_keys() == std::vector<std::string_view>{"ready", "role", "since", "weight", "zoom"}));
        told = true;
    });
    b.set_meta({{"weight", bruit::to_meta(7)}, {"zoom", bruit::to_meta(0.5f)}, {"ready", bruit::to_meta(true)}, {"since", bruit::to_meta(noon)}, {"role", std::nullopt}});
    while (!told)
        std::this_thread::yield();
    bruit::members members = a.members();
    bruit::member seen = *members.find("b");
    CHECK(seen.meta("weight") == "7" && seen.meta("since") == "2026-12-20T12:00:00.123Z");
    CHECK(seen.meta<int>("weight") == 7 && seen.meta<double>("zoom") == 0.5 && seen.meta<bool>("ready") == true);
    CHECK(seen.meta<std::chrono::system_clock::time_point>("since") == noon && !seen.meta<int>("role"));
    CHECK(code_of([&] { seen.meta<int>("zoom"); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { bruit::from_meta<std::uint8_t>("256"); }) == BRUIT_E_INVALID);
    CHECK(a.meta_age("b", "weight") < 1h && code_of([&] { a.meta_age("b", "role"); }) == BRUIT_E_NOT_FOUND);
}

struct price {
    std::string article;
};
template <> struct bruit::codec<price> {
    static constexpr const char *name = "Price";
    static constexpr std::uint32_t version = 2;
    static std::string encode(const price &value) { return '"' + value.article + '"'; }
    static price decode(std::string_view value, std::uint32_t version) {
        if (value.size() < 2 || value.front() != '"')
            throw std::runtime_error("it is no text");
        return {std::string(value.substr(1, value.size() - 2)) + (version < 2 ? " (old)" : "")};
    }
};

static void messages_are_objects() {
    bruit::node a(local("a"));
    int errors[2] = {0, 0};
    bruit::on_object<price>(
        a, [](const price &asked, const bruit::message &message) { message.reply(bruit::to_message(price{asked.article + "!"})); },
        [&](const bruit::message &message, const bruit::error &why) {
            errors[why.code().value() == BRUIT_E_UNSUPPORTED]++;
            message.reply("sorry");
        });
    a.start();
    auto ask = [&](std::string_view data) { return std::string(a.request("a", "Price", data, 60s).data()); };
    CHECK(ask(bruit::to_message(price{"apple"})) == "{\"version\":2,\"value\":\"apple!\"}");
    CHECK(bruit::from_message<price>(ask("{\"version\":1,\"value\":\"apple\"}")).article == "apple (old)!");
    for (const char *wrong : {"", "{", "}", "{\"version\":}", "{\"version\":2}", "{\"version\":2,\"value\":}", "{\"version\":-1,\"value\":\"\"}", "{\"version\":3,\"value\":0}"})
        CHECK(ask(wrong) == "sorry");
    CHECK(errors[0] == 7 && errors[1] == 1);
}

static void a_failed_last_flush_is_an_exception() {
#ifndef _WIN32 /* Wine cannot remove a directory whose lock file is open. */
    char dir[TEST_PATH_MAX];
    test_directory(dir);
    bruit::config config = local("a");
    config.set("data_dir", dir);
    bruit::node node(config);
    node.start();
    std::filesystem::remove_all(dir);
    bruit::map closed(node, "closed"), open(node, "open");
    closed.put("key", "value");
    open.put("key", "value");
    CHECK(code_of([&] { closed.close_checked(); }) == BRUIT_E_IO && closed.raw() == nullptr);
    CHECK(code_of([&] { node.free(); }) == BRUIT_E_IO && node.raw() == nullptr);
#endif
}

static void registers_flags_and_jobs_that_run_once() {
    bruit::node a(local("a").set("quorum", "a").set("quorum_lease", "3s"));
    a.start();
    bruit::value_register leader(a, "leader");
    bruit::flag paused(a, "paused");
    CHECK(!leader.value() && !paused);
    leader.put("a");
    CHECK(bruit_flag_set(paused.raw(), 1) == BRUIT_OK);
    CHECK(leader.value() == "a" && bruit::map(a, "leader")[""] == "a" && paused && bruit::set(a, "paused").contains(""));
    paused.disable();
    CHECK(leader.erase() && leader.values().empty() && !paused);

    bruit::agreed jobs(a, "jobs");
    CHECK(code_of([&] { jobs.run_once("day", 60s, [&](std::uint64_t) { a.suspect("nobody"); }); }) == BRUIT_E_NOT_FOUND);
    CHECK(jobs.run_once("day", 60s, [](std::uint64_t fence) { CHECK(fence > 0); }));
    CHECK(!jobs.run_once("day", 60s, [](std::uint64_t) { CHECK(false); }));

    auto runs = std::make_shared<std::atomic<int>>(0);
    a.every("tidy", 50ms, [runs](std::uint64_t due_ms, std::uint64_t fence) {
        CHECK(due_ms % 50 == 0 && fence > 0);
        if (++*runs == 1)
            throw std::runtime_error("the first time");
    });
    CHECK(code_of([&] { a.cron("bad", "61 * * * *", [](std::uint64_t, std::uint64_t) {}); }) == BRUIT_E_INVALID);
    a.cron("report", "@yearly", [](std::uint64_t, std::uint64_t) {});
    eventually([&] { return *runs >= 2; });
    a.stop();
    CHECK(runs.use_count() == 1);
}

// A run-length encoding: pairs of a count and a byte.
static std::size_t shrink(std::string_view input, char *output, std::size_t cap) {
    std::string block;
    for (char byte : input) {
        if (block.empty() || block.back() != byte || block[block.size() - 2] == 127)
            block += {0, byte};
        block[block.size() - 2]++;
    }
    return block.size() > cap ? 0 : block.copy(output, cap);
}

static std::size_t expand(std::string_view block, char *output, std::size_t cap) {
    std::string plain;
    for (std::size_t at = 0; at + 1 < block.size(); at += 2)
        plain.append(static_cast<std::size_t>(block[at]), block[at + 1]);
    return plain.copy(output, cap);
}

static void a_program_supplies_its_compressor_and_peer_store() {
    counter ticks, deltas, received;
    std::vector<std::string> saved;
    const std::string text(5000, 'x');
    auto compressing = [](const char *name) { return local(name).set("compressor", "rle").set("compress_min", "256").dup(); };
    bruit::node a(compressing("a")), b(compressing("b"));
    a.set_compressor(shrink, expand);
    b.set_compressor(shrink, expand);
    b.set_peer_store([&] { return std::vector<std::string>{a.address(), "127.0.0.1:1"}; },
                     [&](const auto &addresses) { saved = addresses; });
    a.on_tick([&] { ticks.add(); });
    a.on_gossip_with(BRUIT_TRACE_DELTAS, [&](const bruit_gossip &gossip) {
        if (gossip.kind == BRUIT_GOSSIP_DELTA && gossip.sent + gossip.received + 1 == gossip.member_count)
            deltas.add();
    });
    a.on_message("t", [&](const bruit::message &message) {
        CHECK(message.data() == text);
        received.add();
    });
    a.start();
    ticks.reach(3);
    b.start();
    b.settled(60s);
    deltas.reach(1);
    CHECK(code_of([&] { b.members().with("=x"); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { b.members().random(1, {"*=x"}); }) == BRUIT_E_INVALID);
    b.shuffle();
    b.broadcast_many("t", {text, text});
    received.reach(2);
    CHECK(b.stat("packed_saved") > text.size() && (b.about_wire("a") & BRUIT_WIRE_COMPRESSED) && b.refusal().empty());
    CHECK(code_of([&] { b.set_compressor(shrink, expand); }) == BRUIT_E_STATE);
    b.stop();
    CHECK(saved == std::vector<std::string>{a.address()});
}

static void members_share_a_cache() {
    using op = bruit::cache_op;
    static_assert(!std::is_copy_constructible_v<bruit::cache> && std::is_nothrow_move_constructible_v<bruit::cache>);
    counter done;
    bruit::node a(local("a"));
    a.start();
    bruit::node b(local("b").seed(a.address()));
    b.start();
    b.settled(60s);
    bruit::config options;
    options.set("cache_bytes", "64KiB");
    bruit::cache here(a, "pages", &options, 60s), opened(b, "pages", &options, 60s), there(std::move(opened));

    here.set("k", "one", 1h);
    const bruit::entry first = there.get("k").value();
    CHECK(first.value() == "one" && !there.get("none") && there.stats().hits == 1);
    CHECK(there.run(op::get("k")).ttl > 30min && there.touch("k", 0s) && here.run(op::get("k")).ttl == 0s);
    CHECK(there.run(op::set("k", "two").if_version(first.version())) && !here.run(op::erase("k").if_version(first.version())));
    CHECK(!here.add("k", "three") && here.pop("k").value().value() == "two" && !there.pop("k"));
    CHECK(here.add("k", "three") && there.erase("k") && !here.erase("k"));
    CHECK(!here.run(op::incr("n").if_exists()) && here.incr("n") == 1 && there.incr("n", 4) == 5);
    CHECK(here.acquire("ann", 3, 1h, 2).remaining == 1 && there.acquire("ann", 3, 1h, 0) && there.acquire("ann", 3, 1h));
    CHECK(here.acquire("ann", 3, 1h).retry_after > 30min);
    CHECK(here.acquire("ann", 3, 1h, 4).retry_after == std::chrono::milliseconds::max());
    CHECK(code_of([&] { here.set("k", std::string(40000, 'x')); }) == BRUIT_E_TOO_BIG);
    CHECK(code_of([&] { here.set("k", "v", -1s); }) == BRUIT_E_INVALID);

    std::vector<bruit::cache_result> kept = here.run_many({op::set("x", "text"), op::get("n")});
    CHECK(kept.size() == 2 && kept[0] && !kept[0].found && kept[1].found->value() == "5" && here.run_many({}).empty());
    there.run_async({op::get("x"), op::get("none")}, 60s, [&](const bruit::outcome &, auto results) {
        kept = std::move(results);
        done.add();
    });
    there.run_async({op::incr("x")}, 60s, [&](const bruit::outcome &result, auto results) {
        CHECK(result.status() == BRUIT_E_INVALID && results.empty());
        done.add();
    });
    done.reach(2);
    here.clear_async(60s, [&](const bruit::outcome &result) {
        CHECK(result);
        done.add();
    });
    done.reach(3);
    CHECK(kept.size() == 2 && kept[0].found->value() == "text" && !kept[1] && there.add("x", "again"));
    there.clear();
    CHECK(!here.get("x"));
    here.close();
    CHECK(code_of([&] { here.get("x"); }) == BRUIT_E_HANDLE);
}

// Checks self-move, then assigns `source` to `target`. `id` identifies a resource, and is zero for an empty object.
template <class Handle, class Id> static void assign(Handle &target, Handle &source, Id id) {
    static_assert(std::is_nothrow_move_assignable_v<Handle> && std::is_nothrow_move_constructible_v<Handle>);
    const auto replaced = id(target), moved = id(source);
    Handle &same = target;
    target = std::move(same);
    CHECK(replaced && moved && id(target) == replaced);
    target = std::move(source);
    CHECK(id(target) == moved && !id(source));
    Handle constructed(std::move(target));
    CHECK(id(constructed) == moved && !id(target));
    target = std::move(constructed);
}
// Returns the C handle that was replaced.
template <class Handle> static auto assign(Handle &target, Handle &source) {
    auto replaced = target.raw();
    assign(target, source, [](const Handle &handle) { return handle.raw(); });
    return replaced;
}

static void move_assignment_releases_the_target() {
    bruit::runtime threads, other_threads;
    CHECK(bruit_runtime_free(assign(threads, other_threads)) == BRUIT_E_HANDLE);
    auto captured = std::make_shared<int>();
    bruit::config config = local("old"), other_config = local("a");
    config.on_log(BRUIT_LEVEL_ERROR, [captured](int, std::string_view, std::string_view) {});
    CHECK(bruit_config_free(assign(config, other_config)) == BRUIT_E_HANDLE && captured.use_count() == 1);

    bruit::node a(local("old")), other(config.set("quorum", "a").set("quorum_lease", "3s")), b(local("b", "manual"));
    a.start();
    CHECK(bruit_node_state(assign(a, other)) == BRUIT_E_HANDLE && other.view() == 0);
    CHECK(code_of([&] { other.on_exception(nullptr); }) == BRUIT_E_HANDLE);
    CHECK(code_of([&] { bruit::map none(other, "none"); }) == BRUIT_E_HANDLE);
    a.start();
    b.start();
    b.join({a.address()}, 60s);

    a.on_stream("bytes", [](bruit::stream) {});
    bruit::stream stream = b.open_stream("a", "bytes"), other_stream = b.open_stream("a", "bytes");
    CHECK(bruit_stream_close(assign(stream, other_stream)) == BRUIT_E_HANDLE);
    bruit::map map(a, "old"), other_map(a, "new");
    CHECK(bruit_data_close(assign(map, other_map)) == BRUIT_E_HANDLE);
    CHECK(code_of([&] { other_map.put("k", "v"); }) == BRUIT_E_HANDLE);
    bruit::log log(a, "old"), other_log(a, "new");
    CHECK(bruit_data_close(assign(log, other_log)) == BRUIT_E_HANDLE);
    bruit::cache cache(a, "old"), other_cache(a, "new");
    CHECK(bruit_data_close(assign(cache, other_cache)) == BRUIT_E_HANDLE);

    bruit::agreed shards(a, "shards");
    bruit::lock lock(shards, "1", 60s), other_lock(shards, "2", 60s);
    const std::uint64_t fence = lock.fence();
    assign(lock, other_lock, [](const bruit::lock &held) { return held.fence(); });
    CHECK(lock.check() && !other_lock.check() && !shards.check("1", fence));
    other_lock = bruit::lock(shards, "1", 60s);
    bruit::election election(a, "old", [captured](const bruit::entry &) {}), other_election(a, "new", [](const bruit::entry &) {});
    election = std::move(other_election);
    eventually([&] { return captured.use_count() == 1; });
    CHECK(!other_election.check(1));

    map.put("k", "v");
    bruit::entry entry = *map.get("k"), other_entry = entry;
    assign(entry, other_entry);
    CHECK(other_entry.key().empty() && other_entry.member().empty() && !bruit::entry(other_entry).is_own());
    bruit::entries entries = map.list(), other_entries = map.list();
    assign(entries, other_entries, [](const bruit::entries &all) { return all.size(); });
    bruit::members members = a.members(), other_members = a.members();
    assign(members, other_members);
    CHECK(other_members.empty() && other_members.local().name().empty() && other_members.with("role").empty());
    bruit::ring ring(members), other_ring(members);
    assign(ring, other_ring);
    CHECK(other_ring.size() == 0 && !other_ring.owner("k"));

    a.on_message("echo", [](const bruit::message &request) { request.reply(request.data()); });
    bruit::kept_message reply = b.request("a", "echo", "1", 60s), other_reply = b.request("a", "echo", "2", 60s);
    assign(reply, other_reply);
    CHECK(reply.data() == "2" && other_reply.data().empty() && other_reply.sender().empty() && !other_reply.keep().raw());
    std::vector<bruit::taken_event> events;
    eventually([&] {
        if (auto event = b.next_event())
            events.push_back(std::move(*event));
        return events.size() == 2;
    });
    assign(events[0], events[1]);
    CHECK(events[1].kind() == 0 && !events[1].member() && events[1].text().empty() && events[1].changed_keys().empty());
}

constexpr bool is_ms(bruit::any_duration time, std::int64_t expected) { return time.count() == expected; }
static_assert(is_ms({}, 0) && is_ms(1ns, 1) && is_ms(1000us, 1) && is_ms(1001us, 2) && is_ms(0.25s, 250));
static_assert(is_ms(-1ns, -1) && is_ms(std::chrono::hours::min(), -1));
static_assert(is_ms(std::chrono::seconds::max(), INT64_MAX) && is_ms(std::chrono::milliseconds::max(), INT64_MAX));
static_assert(!std::is_convertible_v<int, bruit::any_duration>);
struct own_duration {
    constexpr operator std::chrono::milliseconds() const { return 7ms; }
};
static_assert(is_ms(own_duration{}, 7));
static_assert(std::chrono::nanoseconds(bruit::forever) > 24h * 365 && static_cast<int>(bruit::forever.count()) == BRUIT_FOREVER);

static void a_negative_timeout_has_expired() {
    bruit::node a(local("a").set("quorum", "a").set("quorum_lease", "3s")), b(local("b", "manual"));
    a.start();
    b.start();
    a.join({b.address()}, 60s);
    b.on_message("unanswered", [](const bruit::message &) {}); // b never dispatches
    b.on_stream("unanswered", [](bruit::stream) {});
    bruit::stream stream = a.open_stream("b", "unanswered");
    bruit::map map(a, "map");
    map.put("k", "v");
    bruit::agreed keys(a, "keys");
    bruit::lock held(keys, "held", 60s);
    counter done;
    int expected = 0;
    // -1 ms is the C API's BRUIT_FOREVER, and -2^32 - 1 ms narrows to it.
    for (std::chrono::nanoseconds late : {-1ns, -1ns * 1000000, -1ns * 1000000 * 0x100000001, std::chrono::nanoseconds::min()}) {
        char byte;
        CHECK(a.recv(1, late).empty());
        CHECK(code_of([&] { stream.read(&byte, 1, late); }) == BRUIT_E_BUSY);
        CHECK(code_of([&] { map.wait(2, late); }) == BRUIT_E_TIMEOUT);
        CHECK(code_of([&] { a.request("b", "unanswered", "", late); }) == BRUIT_E_TIMEOUT);
        CHECK(code_of([&] { a.request_async("b", "unanswered", "", late).get(); }) == BRUIT_E_TIMEOUT);
        CHECK(code_of([&] { bruit::lock other(keys, "held", late); }) == BRUIT_E_BUSY);
        // These may succeed within their millisecond.
        CHECK(code_of([&] { a.ping("b", late); }) != BRUIT_E_INVALID && code_of([&] { a.sync("b", late); }) != BRUIT_E_INVALID);
        CHECK(code_of([&] { keys.revision(late); }) != BRUIT_E_INVALID);
        CHECK(code_of([&] { keys.get_consistent("k", late); }) != BRUIT_E_INVALID);
        CHECK(code_of([&] { bruit::cache(a, "cache", nullptr, late).get("k"); }) != BRUIT_E_INVALID);
        CHECK(code_of([&] { keys.transact({bruit::condition::version("k", BRUIT_EQUAL, 99)}, {bruit::change::put("k")}, late); }) != 0);
        map.wait_async(2, late, [&](const bruit::outcome &result) {
            CHECK(result.status() == BRUIT_E_TIMEOUT);
            done.add();
        });
        bruit::lock::acquire_async(keys, "held", late, [&](const bruit::outcome &result, auto) {
            CHECK(result.status() == BRUIT_E_BUSY);
            done.add();
        });
        done.reach(expected += 2);
    }
    bruit::query query{"unanswered", ""};
    query.timeout = -1ms;
    a.query(query, [&](const bruit::answer &answer) {
        if (answer.kind() == BRUIT_ANSWER_END)
            done.add();
    });
    done.reach(expected + 1);

    // A short timeout would end these requests before the one that follows them.
    const std::chrono::milliseconds copied = bruit::forever;
    std::vector<std::uint64_t> pending;
    for (bruit::any_duration endless : std::initializer_list<bruit::any_duration>{copied, std::chrono::hours::max(), 0x100000001ms})
        pending.push_back(a.request_start("b", "unanswered", "", endless, [](const bruit::reply &reply) {
            CHECK(reply.status() != BRUIT_E_TIMEOUT);
        }));
    CHECK(code_of([&] { a.request_async("b", "unanswered", "", 20ms).get(); }) == BRUIT_E_TIMEOUT);
    for (std::uint64_t id : pending)
        a.cancel(id);
}

static void a_ttl_keeps_its_sign_and_size() {
    bruit::node a(local("a").set("quorum", "a").set("quorum_lease", "3s"));
    a.start();
    bruit::map map(a, "map");
    bruit::set set(a, "set");
    bruit::flag flag(a, "flag");
    bruit::value_register value(a, "value");
    bruit::cache cache(a, "cache", nullptr, 60s);
    bruit::agreed keys(a, "keys");
    const std::function<void(bruit::any_duration)> writes[] = {
        [&](auto ttl) { map.put("k", "v", ttl); },
        [&](auto ttl) { map.write({bruit::change::put("batched", "v").ttl(ttl)}); },
        [&](auto ttl) { set.insert("k", ttl); },
        [&](auto ttl) { flag.enable(ttl); },
        [&](auto ttl) { value.put("v", ttl); },
        [&](auto ttl) { cache.set("k", "v", ttl); },
        [&](auto ttl) { cache.incr("n", 1, ttl); },
        [&](auto ttl) { a.set_meta({{"k", "v"}}, ttl); },
        [&](auto ttl) { keys.transact({}, {bruit::change::put("k", "v").ttl(ttl)}, 60s); },
    };
    auto stored = [&] {
        keys.refresh(60s);
        return map.list().size() + set.list().size() + value.values().size() + bool(flag) + bool(cache.get("k")) +
               bool(cache.get("n")) + a.members().local().meta().size() + keys.contains("k");
    };
    for (const auto &write : writes) {
        CHECK(code_of([&] { write(-1ns); }) == BRUIT_E_INVALID && code_of([&] { write(-1ms); }) == BRUIT_E_INVALID);
        write(1ns);
    }
    eventually([&] { return stored() == 0; });
    for (const auto &write : writes)
        write(std::chrono::hours::max());
    CHECK(stored() == std::size(writes) && map.ttl("k") == 0s && cache.run(bruit::cache_op::get("k")).ttl > 24h * 365);
    map.touch("k", -1ms);
    eventually([&] { return !map.contains("k"); });

    CHECK(code_of([&] { keys.set_lock_delay(-1ns); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { cache.acquire("k", 1, -1ms); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { bruit::rate(a, "rate", -1ms); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { bruit::certify("/nonexistent/a", "/nonexistent/b", "", "b", -1ms); }) == BRUIT_E_INVALID);
    CHECK(code_of([&] { bruit::issue_certificate("/nonexistent/a", std::string(64, 'a'), "", "b", "", -1ms); }) == BRUIT_E_INVALID);
    using days = std::chrono::time_point<std::chrono::system_clock, std::chrono::duration<int, std::ratio<86400>>>;
    using nanoseconds = std::chrono::time_point<std::chrono::system_clock, std::chrono::nanoseconds>;
    const days late(days::duration(200000));
    CHECK(bruit::from_meta<days>(bruit::to_meta(late)) == late);
    CHECK(code_of([&] { bruit::from_meta<nanoseconds>(bruit::to_meta(late)); }) == BRUIT_E_INVALID);

    counter deliveries;
    bruit::log jobs(a, "jobs");
    bruit_consumer patient{};
    patient.ack_timeout_ms = 3600000;
    jobs.consume("workers", [&](const bruit::entry &job) {
        job.number() == 1 ? jobs.retry(job, -1ms) : job.number() == 2 ? jobs.extend(job, -5s) : jobs.ack(job);
        deliveries.add();
    }, patient);
    jobs.append("mail", "ann");
    deliveries.reach(3);
    CHECK(jobs.redrive("workers") == 0);
    CHECK(code_of([&] { jobs.delete_group("workers"); }) == BRUIT_E_BUSY);
}

template <class Data> static void opens_and_closes_without_blocking(bruit::node &node, const char *name) {
    counter steps;
    std::optional<Data> data;
    node.open_async<Data>(name, [&](const bruit::outcome &result, std::optional<Data> opened) {
        CHECK(result && opened);
        data = std::move(opened);
        steps.add();
    });
    steps.reach(1);
    bruit_data *raw = data->raw();
    data->close_async([&](const bruit::outcome &result) {
        CHECK(result);
        steps.add();
    });
    steps.reach(2);
    CHECK(data->raw() == nullptr && bruit_data_close(raw) == BRUIT_E_HANDLE);
}

static void a_node_lives_without_blocking() {
    counter steps;
    auto expect = [&](std::uint64_t value) {
        return [&steps, value](const bruit::outcome &result) {
            CHECK(result.get() == value);
            steps.add();
        };
    };
    bruit::node node(local("a"));
    node.start_async(expect(0));
    steps.reach(1);
    opens_and_closes_without_blocking<bruit::map>(node, "map");
    opens_and_closes_without_blocking<bruit::set>(node, "set");
    opens_and_closes_without_blocking<bruit::counter>(node, "counter");
    opens_and_closes_without_blocking<bruit::rate>(node, "rate");
    opens_and_closes_without_blocking<bruit::value_register>(node, "register");
    opens_and_closes_without_blocking<bruit::flag>(node, "flag");
    opens_and_closes_without_blocking<bruit::text>(node, "text");
    opens_and_closes_without_blocking<bruit::log>(node, "log");
    bruit::log orders(node, "orders");
    orders.write_once_async("id", {bruit::change::put("paid", "1")}, 0, 10s, expect(1));
    steps.reach(2);
    orders.purge_async(expect(0));
    steps.reach(3);
    orders.append("paid", "2");
    {
        bruit::cancel_check outer([] { return true; });
        { bruit::cancel_check inner([] { return false; }); }
        CHECK(code_of([&] { orders.wait(1, bruit::forever); }) == BRUIT_E_CANCELED);
    }
    CHECK(code_of([&] { orders.wait(1, 1ms); }) == BRUIT_E_TIMEOUT);
    node.leave_async(30s, expect(0));
    steps.reach(4);
    node.stop_async(expect(0));
    steps.reach(5);
}

static void join_returns_a_member_or_throws() {
    const std::string local = "bind = 127.0.0.1:0\nprofile = local\nsuspicion_mult = 100\nstore_timeout = 40s\n";
    bruit::node a = bruit::join(local, 40s);
    a.on_event(BRUIT_EVENT_WARNING, [](const bruit::event &) {});
    bruit::map prices(a, "prices");
    prices.put("tea", "4");
    bruit::node b = bruit::join(local + "seeds = " + a.address(), 40s);
    b.on_event(BRUIT_EVENT_WARNING, [](const bruit::event &) {});
    CHECK(bruit::map(b, "prices").get("tea").has_value());
    CHECK(code_of([&] { bruit::join(local + "seeds = 127.0.0.1:1", 0ms); }) == BRUIT_E_TIMEOUT);
}

static void workers_keep_their_data_in_their_directory() {
    char directory[TEST_PATH_MAX];
    test_directory(directory);
    bruit::config options;
    options.set("suspicion_mult", "100").set("store_timeout", "40s").on_log(BRUIT_LEVEL_WARNING, [](auto &&...) {});
    {
        bruit::node first = bruit::worker(directory, options, 40s), second = bruit::worker(directory, options, 40s);
        CHECK(first.name() == "worker-0" && second.name() == "worker-1");
        bruit::map prices(second, "prices");
        prices.put("tea", "4");
        second.leave(40s);
        first.leave(40s);
    }
    {
        bruit::node later = bruit::worker(directory, options, 40s);
        CHECK(bruit::map(later, "prices").get("tea").has_value());
    }
    CHECK(code_of([&] { bruit::worker(directory, options.set("data_dir", directory), 40s); }) == BRUIT_E_INVALID);
    std::filesystem::remove_all(directory);
}

int main() {
    test_begin(300);
    workers_keep_their_data_in_their_directory();
    join_returns_a_member_or_throws();
    a_node_lives_without_blocking();
    move_assignment_releases_the_target();
    a_negative_timeout_has_expired();
    a_ttl_keeps_its_sign_and_size();
    members_share_a_cache();
    registers_flags_and_jobs_that_run_once();
    a_program_supplies_its_compressor_and_peer_store();
    rates_and_maps_of_collections_have_classes();
    changes_of_metadata_are_told();
    messages_are_objects();
    rings_say_who_owns_a_key();
    groups_tell_who_has_joined_and_left();
    locks_are_given_back_by_their_destructor();
    one_thread_locks_and_writes_without_blocking();
    transactions_depend_on_keys_and_grants();
    texts_are_edited_and_watched();
    collections_are_like_containers();
    a_failed_last_flush_is_an_exception();
    logs_have_readers_with_names();
    projections_count_each_event_once();
    jobs_are_retried_and_acknowledged();
    members_exchange_events_and_observers_see_it();
    vector_clocks_tell_what_came_first();
    stamps_rise_from_member_to_member();
    keys_change();
    the_network_between_nodes_breaks_and_works_again();
    messages_are_sent_asked_and_answered();
    streams_are_closed_by_their_destructor();
    many_are_asked_and_several_are_told();
    errors_are_exceptions();
    a_minimal_member_has_no_shared_data();
    members_are_a_range();
    events_can_be_dispatched_or_pulled();
    exceptions_stay_out_of_bruit();
    the_destructor_ends_the_node();
    callbacks_may_use_the_object_that_has_the_node();
    a_node_may_end_in_its_own_callback();
    requests_need_no_thread_that_waits();
    receipts_say_what_arrived();
    messages_can_be_pulled();
    a_running_node_takes_a_new_configuration();
    members_settle_are_refused_and_forgotten();
    tables_are_ranges();
    first_members_are_found_in_several_ways();
    members_are_reached_through_connections_of_the_program();
    packets_are_carried_by_the_program();
    counters_have_names();
}
