// Two nodes in one process find each other on the loopback interface, and greet.
#include "service.hpp"

#include <iostream>

int main() {
    bruit::node first = join_service("127.0.0.1:0", "");
    bruit::node second = join_service("127.0.0.1:0", first.address());

    std::vector<std::string> answers = greet_all(second);
    if (answers != std::vector<std::string>{"hello, " + second.name()}) {
        std::cerr << answers.size() << " answers\n";
        return 1;
    }
}
