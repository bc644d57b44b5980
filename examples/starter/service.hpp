#pragma once

#include <bruit.hpp>

#include <string>
#include <vector>

// Joins through the comma-separated seeds, and answers greetings from other members.
bruit::node join_service(const std::string &bind, const std::string &seeds);

// Greets each other member, and returns their answers.
std::vector<std::string> greet_all(bruit::node &node);
