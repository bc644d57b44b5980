// Joins a cluster, greets its members, and answers others until its input ends.
//
//     ./greeter 127.0.0.1:7001
//     ./greeter 127.0.0.1:7002 127.0.0.1:7001      in another terminal
#include "service.hpp"

#include <iostream>
#include <limits>

int main(int argc, char **argv) {
    if (argc != 2 && argc != 3) {
        std::cerr << "usage: greeter HOST:PORT [SEED,...]\n";
        return 2;
    }
    try {
        bruit::node node = join_service(argv[1], argc == 3 ? argv[2] : "");
        std::cout << node.name() << " is at " << node.address() << std::endl;
        for (const std::string &answer : greet_all(node))
            std::cout << answer << std::endl;
        std::cin.ignore(std::numeric_limits<std::streamsize>::max());
        node.leave(std::chrono::seconds(2)); // the others see LEFT, and not DEAD
    } catch (const bruit::error &e) {
        std::cerr << e.what() << '\n';
        return 1;
    }
}
