#include "service.hpp"

using namespace std::chrono_literals;

bruit::node join_service(const std::string &bind, const std::string &seeds) {
    bruit::node node = bruit::join("bind = " + bind + "\n seeds = [" + seeds + "]", 10s);
    // Runs on a thread of bruit, one call at a time.
    node.on_message("greeting", [](const bruit::message &message) {
        if (message.is_request())
            message.reply("hello, " + std::string(message.sender()));
    });
    return node;
}

std::vector<std::string> greet_all(bruit::node &node) {
    std::vector<std::string> answers;
    for (bruit::member member : node.members())
        if (member.state() == BRUIT_MEMBER_ALIVE && !member.is_local())
            answers.emplace_back(node.request(std::string(member.name()), "greeting", "", 5s).data());
    return answers;
}
