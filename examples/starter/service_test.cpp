// Two nodes in one process find each other on the loopback interface, and greet.
#include "service.hpp"

#include <iostream>

int main() {
    bruit::node first = make_service("127.0.0.1:0", {});
    first.start();
    bruit::node second = make_service("127.0.0.1:0", {first.address()});
    second.start();
    second.settled(std::chrono::seconds(10));

    std::vector<std::string> answers = greet_all(second);
    if (answers != std::vector<std::string>{"hello, " + second.name()}) {
        std::cerr << answers.size() << " answers\n";
        return 1;
    }
}
