#pragma once

#include <bruit.hpp>

#include <string>
#include <vector>

// A node that is ready to start: it answers greetings from other members.
bruit::node make_service(const std::string &bind, const std::vector<std::string> &seeds);

// Greets each other member, and returns their answers.
std::vector<std::string> greet_all(bruit::node &node);
