// Prints a cluster's events from the program's own poll() loop, until EOF on stdin. C++17.
//
//     ./watch HOST:PORT [SEED...]
#include <bruit.hpp>

#include <iostream>
#include <poll.h>
#include <unistd.h>

static void print(const bruit::event &event) {
    std::cout << event.name();
    if (auto member = event.member()) {
        std::cout << ' ' << member->name() << ' ' << member->address();
        for (auto [key, value] : member->meta())
            std::cout << ' ' << key << '=' << value;
    }
    if (!event.text().empty())
        std::cout << ' ' << event.text();
    std::cout << std::endl;
}

// Discards pending input, and returns true at EOF.
static bool input_ended() {
    char ignored[256];
    return read(STDIN_FILENO, ignored, sizeof ignored) <= 0;
}

static void watch(const std::string &bind, const std::vector<std::string> &seeds) {
    bruit::config config;
    config.set("edition", "2").set("bind", bind).set("dispatch", "manual").meta("role", "watcher");
    for (const std::string &seed : seeds)
        config.seed(seed);
    config.on_log(BRUIT_LEVEL_WARNING, [](int, std::string_view target, std::string_view text) {
        std::cerr << target << ": " << text << '\n';
    });

    // These are the steps of bruit::join(), with the callbacks in place before the first event.
    bruit::node node(config);
    node.on_event(BRUIT_EVENT_ALL, print);
    node.start();
    node.settled(std::chrono::seconds(10));
    std::cout << node.name() << " is at " << node.address() << std::endl;

    pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {node.event_fd(), POLLIN, 0}};
    for (;;) {
        if (poll(fds, 2, -1) < 0)
            continue; // interrupted by a signal
        if (fds[1].revents)
            node.dispatch();
        if (fds[0].revents && input_ended())
            break;
    }
    for (bruit::member member : node.members())
        std::cout << "  " << member.name() << ' ' << member.state_name() << '\n';
    node.leave(std::chrono::seconds(2)); // the other members see LEFT; the destructor frees the node
}

int main(int argc, char **argv) {
    if (argc < 2) {
        std::cerr << "usage: watch HOST:PORT [SEED...]\n";
        return 2;
    }
    try {
        watch(argv[1], {argv + 2, argv + argc});
    } catch (const bruit::error &e) {
        std::cerr << e.what() << '\n';
        return 1;
    }
}
