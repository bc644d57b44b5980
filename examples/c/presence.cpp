// Presence with a replicated set. Each user is an element with a three-second TTL, renewed every second, so a user
// disappears soon after their program, machine or network fails.
//
//     ./presence ann 127.0.0.1:0                       prints: ann is at 127.0.0.1:40123
//     ./presence ben 127.0.0.1:0 127.0.0.1:40123       in another terminal
//
// An empty line lists who is online. EOF logs out.
#include <bruit.hpp>

#include <iostream>
#include <poll.h>
#include <set>
#include <unistd.h>

using namespace std::chrono_literals;

static void stay_online(const std::string &name, const std::string &bind, const std::string &seeds) {
    const std::string options = "name = " + name + "\n bind = " + bind + "\n seeds = [" + seeds + "]\n dispatch = manual";
    bruit::node node = bruit::join(options, 10s);
    std::cout << name << " is at " << node.address() << std::endl;

    bruit::set online(node, "online");
    std::set<std::string> known; // the watch reports every renewal; print only the first
    online.watch("", [&](const bruit::entry &entry) {
        const std::string user(entry.key());
        if (entry.kind() == BRUIT_ENTRY_PUT && known.insert(user).second)
            std::cout << user << " is online" << std::endl;
        else if (entry.kind() == BRUIT_ENTRY_GONE && known.erase(user) > 0)
            std::cout << user << " is gone" << std::endl;
    });

    // A single thread renews the TTL, dispatches callbacks and reads stdin.
    pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {node.event_fd(), POLLIN, 0}};
    for (auto renew = std::chrono::steady_clock::now();;) {
        if (std::chrono::steady_clock::now() >= renew) {
            online.insert(name, 3s);
            renew = std::chrono::steady_clock::now() + 1s;
        }
        if (poll(fds, 2, 100) <= 0)
            continue;
        if (fds[1].revents)
            node.dispatch();
        if (fds[0].revents) {
            char ignored[256];
            if (read(STDIN_FILENO, ignored, sizeof ignored) <= 0)
                break;
            std::cout << "online:";
            for (std::string_view user : online)
                std::cout << ' ' << user;
            std::cout << std::endl;
        }
    }
    online.erase(name);
    node.leave(2s); // hands over pending writes first
}

int main(int argc, char **argv) {
    if (argc != 3 && argc != 4) {
        std::cerr << "usage: presence NAME HOST:PORT [SEED,...]\n";
        return 2;
    }
    try {
        stay_online(argv[1], argv[2], argc == 4 ? argv[3] : "");
    } catch (const bruit::error &e) {
        std::cerr << e.what() << '\n';
        return 1;
    }
}
