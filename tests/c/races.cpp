// A program for ThreadSanitizer. It is free of data races unless its argument names one.
#include <bruit.hpp>

#include <atomic>
#include <thread>

using namespace std::chrono_literals;

static int unprotected;

int main(int argc, char **argv) {
    const std::string race = argc > 1 ? argv[1] : "";
    bruit::config config;
    config.set("profile", "local").set("bind", "127.0.0.1:0");
    bruit::node a(config.set("name", "a")), b(config.set("name", "b"));
    a.start();
    b.start();
    b.join({a.address()}, 60s);

    // Only the library's locks order the accesses to `total` and to the callback's captures.
    std::size_t total = 0;
    const auto subscription = a.on_message("count", [&total, answer = std::string(100, 'x')](const bruit::message &request) {
        total += request.data().size();
        request.reply(answer);
    });
    for (int n = 0; n < 100; n++)
        b.request("a", "count", "12345", 60s);
    a.unsubscribe(subscription);

    // A relaxed atomic makes the two writes take turns without synchronizing them.
    std::atomic<int> turn{0};
    auto write_in_turn = [&turn](int mine) {
        while (turn.load(std::memory_order_relaxed) != mine)
            std::this_thread::yield();
        unprotected++;
        turn.store(mine + 1, std::memory_order_relaxed);
    };
    if (race == "thread") {
        std::thread other(write_in_turn, 1);
        write_in_turn(0);
        other.join();
    }
    if (race == "callback") {
        const auto writer = a.on_message("write", [&](const bruit::message &) { write_in_turn(1); });
        b.send("a", "write", "");
        write_in_turn(0);
        while (turn.load(std::memory_order_relaxed) != 2)
            std::this_thread::yield();
        a.unsubscribe(writer);
    }
    return total != 500;
}
