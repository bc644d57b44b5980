// bruit for C++17: thin, header-only, move-only wrappers around bruit.h. The comments there have the details.
//
//     bruit::config config;
//     config.set("name", "a").set("bind", "127.0.0.1:0").seed("127.0.0.1:18946");
//     bruit::node node(config);
//     node.on_event(BRUIT_EVENT_JOIN, [](const bruit::event &event) { std::cout << event.member()->name() << '\n'; });
//     node.start();
//     for (bruit::member member : node.members())
//         std::cout << member.name() << " at " << member.address() << '\n';
//
// A call that fails throws bruit::error. An exception of a callback goes to node::on_exception if that is set, else to
// the log if there is one. It never reaches bruit.

#ifndef BRUIT_HPP
#define BRUIT_HPP

#include "bruit.h"

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <exception>
#include <functional>
#include <future>
#include <initializer_list>
#include <iterator>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <system_error>
#include <type_traits>
#include <utility>
#include <vector>

// Two plug-ins of one process may have been built with different versions of this file. So the names of its classes
// contain the version, and each plug-in uses its own: bruit::node is bruit::v0_1_0::node. Between parts that are built
// separately, pass node::raw().
#define BRUIT_HPP_NAMED(major, minor, patch) v##major##_##minor##_##patch
#define BRUIT_HPP_NAME(major, minor, patch) BRUIT_HPP_NAMED(major, minor, patch)

namespace bruit {
inline namespace BRUIT_HPP_NAME(BRUIT_VERSION_MAJOR, BRUIT_VERSION_MINOR, BRUIT_VERSION_PATCH) {

/// Waits for ever.
inline constexpr std::chrono::milliseconds forever{-1};
/// Begins and returns at once.
inline constexpr std::chrono::milliseconds now{0};

/// The error codes BRUIT_E_* as a std::error_category.
inline const std::error_category &category() noexcept {
    struct codes final : std::error_category {
        const char *name() const noexcept override { return "bruit"; }
        std::string message(int code) const override { return bruit_strerror(code); }
    };
    static const codes instance;
    return instance;
}

/// The exception of a failed call. code().value() is a BRUIT_E_*, and what() explains it.
class error : public std::system_error {
public:
    error(int code, const std::string &text) : std::system_error(code, category(), text) {}
    /// The operating system's errno, or 0.
    int os() const noexcept { return os_; }
    /// "E_TIMEOUT"
    std::string_view name() const noexcept { return bruit_err_name(code().value()); }
    /// Whether the other member's application caused the error: its handler failed or did not reply, or it has none. False if a handler
    /// failed with a code that this node uses as well, such as BRUIT_E_NOT_FOUND.
    bool is_remote() const noexcept {
        int value = code().value();
        return value == BRUIT_E_REMOTE || value == BRUIT_E_NO_REPLY || value == BRUIT_E_NO_HANDLER;
    }

    /// The error of the last call that failed on this thread.
    static error last(int code) {
        error made(code, bruit_last_error());
        made.os_ = bruit_last_errno();
        return made;
    }

private:
    int os_ = 0;
};

namespace detail {

inline int check(int code) {
    if (code < 0)
        throw error::last(code);
    return code;
}

inline int milliseconds(std::chrono::milliseconds timeout) {
    if (timeout.count() > 0x7fffffff)
        return BRUIT_FOREVER;
    return static_cast<int>(timeout.count());
}

inline std::vector<const char *> pointers(const std::vector<std::string> &texts) {
    std::vector<const char *> all;
    for (const std::string &text : texts)
        all.push_back(text.c_str());
    return all;
}

/// Returns the text that a function writes to a buffer. Enlarges the buffer until the text fits.
template <class Call> std::string text(Call call) {
    std::string buffer(64, '\0');
    for (;;) {
        std::size_t len = 0;
        int code = call(&buffer[0], buffer.size(), &len);
        if (code == BRUIT_E_BUFFER) {
            buffer.resize(len);
            continue;
        }
        check(code);
        buffer.resize(len);
        return buffer;
    }
}

using log_function = std::function<void(int level, std::string_view target, std::string_view text)>;
using exception_function = std::function<void(std::exception_ptr)>;

/// Receives the exceptions of a node's callbacks. The subscriptions share it, so that the node can be moved.
struct sink {
    std::shared_ptr<log_function> log;
    std::mutex lock;
    std::shared_ptr<exception_function> handler;

    void take(std::exception_ptr thrown) noexcept {
        try {
            std::shared_ptr<exception_function> handle;
            {
                std::lock_guard<std::mutex> guard(lock);
                handle = handler;
            }
            if (handle && *handle)
                (*handle)(thrown);
            else if (log && *log)
                (*log)(BRUIT_LEVEL_ERROR, "callback", what(thrown));
        } catch (...) {
            // If the handler itself throws, nobody is left to inform.
        }
    }

    static std::string what(std::exception_ptr thrown) {
        try {
            std::rethrow_exception(thrown);
        } catch (const std::exception &e) {
            return std::string("a callback threw: ") + e.what();
        } catch (...) {
            return "a callback threw an object that is not a std::exception";
        }
    }
};

} // namespace detail

/// A range over a table of the library, which is never freed.
template <class Row> class table {
public:
    table(const Row *rows, std::size_t count) noexcept : rows_(rows), count_(count) {}
    const Row *begin() const noexcept { return rows_; }
    const Row *end() const noexcept { return rows_ + count_; }
    std::size_t size() const noexcept { return count_; }

private:
    const Row *rows_;
    std::size_t count_;
};

/// The public key of the identity in a file, which is made if there is none.
inline std::string identity(const std::string &file) {
    return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
        return bruit_identity(file.c_str(), buffer, cap, len);
    });
}
/// Confirms as an authority that a name belongs to an identity. A lifetime of 0: for ever.
inline void certify(const std::string &authority_file, const std::string &member_file, const std::string &cluster,
                    const std::string &name, std::chrono::milliseconds lifetime = now) {
    detail::check(bruit_identity_certify(authority_file.c_str(), member_file.c_str(), cluster.c_str(), name.c_str(),
                                         static_cast<std::uint64_t>(lifetime.count())));
}

/// All options of a configuration.
inline table<bruit_option_desc> options() {
    std::size_t count = 0;
    const bruit_option_desc *rows = bruit_option_descs(&count);
    return {rows, count};
}
/// The names and meanings of the fields of node::stats(). node::counters() has the counters of later versions as well.
inline table<bruit_stat_desc> counters() {
    std::size_t count = 0;
    const bruit_stat_desc *rows = bruit_stat_descs(&count);
    return {rows, count};
}
/// All error codes, BRUIT_OK first.
inline table<bruit_err_desc> errors() {
    std::size_t count = 0;
    const bruit_err_desc *rows = bruit_err_descs(&count);
    return {rows, count};
}

/// The text that a value of metadata has in all languages. T is bool, a whole number, a floating-point number, or a
/// std::chrono::system_clock::time_point.
///
/// node.set_meta({{"load", bruit::to_meta(0.7)}, {"ready", bruit::to_meta(true)}});
template <class T> std::string to_meta(const T &value) {
    return detail::text([&](char *buf, std::size_t cap, std::size_t *len) {
        if constexpr (std::is_same_v<T, bool>)
            return bruit_meta_from_bool(value, buf, cap, len);
        else if constexpr (std::is_integral_v<T>)
            return bruit_meta_from_int(static_cast<std::int64_t>(value), buf, cap, len);
        else if constexpr (std::is_floating_point_v<T>)
            return bruit_meta_from_double(static_cast<double>(value), buf, cap, len);
        else {
            auto since = std::chrono::duration_cast<std::chrono::milliseconds>(value.time_since_epoch()).count();
            return bruit_meta_from_time(static_cast<std::uint64_t>(std::max<std::int64_t>(since, 0)), buf, cap, len);
        }
    });
}

/// Reads such a text. Throws BRUIT_E_INVALID if it has another type, or if the number does not fit into T.
template <class T> T from_meta(std::string_view text) {
    if constexpr (std::is_same_v<T, bool>) {
        int value = 0;
        detail::check(bruit_meta_to_bool(text.data(), text.size(), &value));
        return value != 0;
    } else if constexpr (std::is_integral_v<T>) {
        std::int64_t value = 0;
        detail::check(bruit_meta_to_int(text.data(), text.size(), &value));
        if (static_cast<std::int64_t>(static_cast<T>(value)) != value || (std::is_unsigned_v<T> && value < 0))
            throw error(BRUIT_E_INVALID, "the value is " + std::string(text) + ": expected a number that fits into its type");
        return static_cast<T>(value);
    } else if constexpr (std::is_floating_point_v<T>) {
        double value = 0;
        detail::check(bruit_meta_to_double(text.data(), text.size(), &value));
        return static_cast<T>(value);
    } else {
        std::uint64_t value = 0;
        detail::check(bruit_meta_to_time(text.data(), text.size(), &value));
        return T(std::chrono::duration_cast<typename T::duration>(std::chrono::milliseconds(value)));
    }
}

/// A view of one member. Valid as long as the snapshot or event that it came from.
class member {
public:
    explicit member(const bruit_member *raw) noexcept : raw_(raw) {}

    std::string_view name() const noexcept { return raw_->name; }
    std::string_view address() const noexcept { return raw_->address; }
    std::string_view ip() const noexcept { return raw_->ip; }
    std::uint16_t port() const noexcept { return static_cast<std::uint16_t>(raw_->port); }
    /// BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD or _LEFT.
    std::uint32_t state() const noexcept { return raw_->state; }
    std::string_view state_name() const noexcept { return bruit_member_state_name(raw_->state); }
    bool is_local() const noexcept { return (raw_->flags & BRUIT_MEMBER_LOCAL) != 0; }
    bool is_neighbour() const noexcept { return (raw_->flags & BRUIT_MEMBER_NEIGHBOUR) != 0; }
    std::uint64_t epoch() const noexcept { return raw_->epoch; }
    std::uint64_t incarnation() const noexcept { return raw_->incarnation; }
    std::chrono::milliseconds state_age() const noexcept {
        return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(raw_->state_age_ms));
    }
    /// 0 if unknown.
    std::chrono::microseconds rtt() const noexcept {
        return std::chrono::microseconds(static_cast<std::chrono::microseconds::rep>(raw_->rtt_us));
    }
    std::uint32_t app_version() const noexcept { return raw_->app_version; }
    /// The version of bruit's protocol that the member speaks.
    std::uint32_t protocol() const noexcept { return raw_->protocol; }

    /// A value of the member's metadata.
    std::optional<std::string_view> meta(const std::string &key) const {
        const void *value = nullptr;
        std::size_t len = 0;
        int code = bruit_member_meta(raw_, key.c_str(), &value, &len);
        if (code == BRUIT_E_NOT_FOUND)
            return std::nullopt;
        detail::check(code);
        return std::string_view(static_cast<const char *>(value), len);
    }

    /// The same with its type: member.meta<double>("load"). See from_meta().
    template <class T> std::optional<T> meta(const std::string &key) const {
        std::optional<std::string_view> value = meta(key);
        return value ? std::optional<T>(from_meta<T>(*value)) : std::nullopt;
    }

    /// All metadata of the member, in the order of keys.
    std::vector<std::pair<std::string_view, std::string_view>> meta() const {
        std::vector<std::pair<std::string_view, std::string_view>> all(bruit_member_meta_len(raw_));
        for (std::size_t n = 0; n < all.size(); n++) {
            const char *key = nullptr;
            const void *value = nullptr;
            std::size_t len = 0;
            detail::check(bruit_member_meta_at(raw_, n, &key, &value, &len));
            all[n] = {key, std::string_view(static_cast<const char *>(value), len)};
        }
        return all;
    }

    const bruit_member *raw() const noexcept { return raw_; }

private:
    const bruit_member *raw_;
};

/// The keys of one member. A number stands for each key. It is the same at all members of a cluster.
struct member_keys {
    std::string name;
    /// False if the member did not answer in time.
    bool answered;
    /// The keys that the member opens packets with.
    std::vector<std::uint64_t> keys;
    /// The key that the member seals packets with. 0: it sends in clear, or did not answer.
    std::uint64_t seals;
};

/// A snapshot of all members.
class members {
public:
    explicit members(bruit_members *raw) noexcept : raw_(raw) {}

    class iterator {
    public:
        using iterator_category = std::input_iterator_tag;
        using value_type = member;
        using difference_type = std::ptrdiff_t;
        using pointer = void;
        using reference = member;

        iterator(const bruit_members *raw, std::size_t at) noexcept : raw_(raw), at_(at) {}
        member operator*() const noexcept { return member(bruit_members_at(raw_, at_)); }
        iterator &operator++() noexcept {
            ++at_;
            return *this;
        }
        iterator operator++(int) noexcept { return iterator(raw_, at_++); }
        bool operator==(const iterator &other) const noexcept { return at_ == other.at_; }
        bool operator!=(const iterator &other) const noexcept { return at_ != other.at_; }

    private:
        const bruit_members *raw_;
        std::size_t at_;
    };

    std::size_t size() const noexcept { return bruit_members_len(raw_.get()); }
    bool empty() const noexcept { return size() == 0; }
    iterator begin() const noexcept { return iterator(raw_.get(), 0); }
    iterator end() const noexcept { return iterator(raw_.get(), size()); }
    /// `index` must be less than size().
    member operator[](std::size_t index) const noexcept { return member(bruit_members_at(raw_.get(), index)); }

    /// To compare with event::view().
    std::uint64_t view() const noexcept { return bruit_members_view(raw_.get()); }
    member local() const noexcept { return member(bruit_members_local(raw_.get())); }
    /// All members as JSON: see bruit_members_json().
    std::string json() const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_members_json(raw_.get(), buffer, cap, len);
        });
    }
    std::optional<member> find(const std::string &name) const {
        const bruit_member *found = bruit_members_find(raw_.get(), name.c_str());
        return found ? std::optional<member>(member(found)) : std::nullopt;
    }
    /// The members that are alive or suspected and have "key", or "key=value".
    std::vector<member> with(const std::string &key_or_key_value) const {
        std::vector<const bruit_member *> found(size());
        found.resize(bruit_members_with(raw_.get(), key_or_key_value.c_str(), found.data(), found.size()));
        return std::vector<member>(found.begin(), found.end());
    }

    /// Up to `count` different random members with all of these tags, without this node. A suspected one comes only if there are
    /// too few others.
    std::vector<member> random(std::size_t count, const std::vector<std::string> &tags = {}) const {
        std::vector<const char *> pointers = detail::pointers(tags);
        std::vector<const bruit_member *> found(std::min(count, size()));
        found.resize(bruit_members_random(raw_.get(), pointers.data(), pointers.size(), found.data(), found.size()));
        return std::vector<member>(found.begin(), found.end());
    }

    const bruit_members *raw() const noexcept { return raw_.get(); }

private:
    struct freed {
        void operator()(bruit_members *raw) const noexcept { bruit_members_free(raw); }
    };
    std::unique_ptr<bruit_members, freed> raw_;
};

/// Says which members own a key, as of one snapshot: bruit::ring(node.members(), {"role=cache"}).owner("user:42").
class ring {
public:
    /// The members with all of these tags: each "key", "key=value" or "key*=part of the value". None: all members.
    explicit ring(const members &of, const std::vector<std::string> &tags = {}) {
        std::vector<const char *> pointers = detail::pointers(tags);
        bruit_ring *raw = nullptr;
        detail::check(bruit_ring_new(of.raw(), pointers.data(), pointers.size(), &raw));
        raw_.reset(raw);
    }

    /// Empty if no member has the tags. The member is valid as long as the ring.
    std::optional<member> owner(std::string_view key) const {
        const bruit_member *found = bruit_ring_owner(raw_.get(), key.data(), key.size());
        return found ? std::optional<member>(member(found)) : std::nullopt;
    }
    /// The owner and its replicas, the best first: `count` members, or all if there are fewer.
    std::vector<member> owners(std::string_view key, std::size_t count) const {
        std::vector<const bruit_member *> found(std::min(count, size()));
        bruit_ring_owners(raw_.get(), key.data(), key.size(), found.data(), found.size());
        return std::vector<member>(found.begin(), found.end());
    }
    /// Whether the key has another owner than in an earlier ring.
    bool moved(const ring &before, std::string_view key) const {
        return detail::check(bruit_ring_moved(raw_.get(), before.raw(), key.data(), key.size())) != 0;
    }
    /// How many members it has.
    std::size_t size() const noexcept { return bruit_ring_owners(raw_.get(), "", 0, nullptr, 0); }

    const bruit_ring *raw() const noexcept { return raw_.get(); }

private:
    struct freed {
        void operator()(bruit_ring *raw) const noexcept { bruit_ring_free(raw); }
    };
    std::unique_ptr<bruit_ring, freed> raw_;
};

/// A change of one key of one member's metadata: node::on_meta(). Valid during the callback that receives it.
class meta_change {
public:
    explicit meta_change(const bruit_meta_change *raw) noexcept : raw_(raw) {}

    /// The name of the member.
    std::string_view member() const noexcept { return raw_->member; }
    std::string_view key() const noexcept { return raw_->key; }
    /// The new value. Nothing: the member has deleted the key, or is dead or has left.
    std::optional<std::string_view> value() const noexcept { return shown(raw_->value, raw_->len); }
    /// The value before. Nothing: the key is new.
    std::optional<std::string_view> before() const noexcept { return shown(raw_->before, raw_->before_len); }

private:
    static std::optional<std::string_view> shown(const void *value, std::size_t len) noexcept {
        if (value == nullptr)
            return std::nullopt;
        return std::string_view(static_cast<const char *>(value), len);
    }

    const bruit_meta_change *raw_;
};

/// One change of a group: group::update(). Valid during the callback that receives it.
class group_change {
public:
    explicit group_change(const bruit_group_change *raw) noexcept : raw_(raw) {}

    /// BRUIT_GROUP_JOINED, _LEFT or _UPDATED.
    std::uint32_t kind() const noexcept { return raw_->kind; }
    bruit::member member() const noexcept { return bruit::member(raw_->member); }
    /// A pointer of the program, which the group keeps for the member until it has left.
    void *&data() const noexcept { return *raw_->data; }

private:
    const bruit_group_change *raw_;
};

/// The members with some tags, and who has joined and left since the last update().
class group {
public:
    /// states: bits 1 << BRUIT_MEMBER_ALIVE and so on. 0: alive or suspected.
    explicit group(const std::vector<std::string> &tags = {}, std::uint32_t states = 0) {
        std::vector<const char *> pointers = detail::pointers(tags);
        bruit_group *raw = nullptr;
        detail::check(bruit_group_new(pointers.data(), pointers.size(), states, &raw));
        raw_.reset(raw);
    }

    /// void(const bruit::group_change &) receives each change since the last call, on this thread. If it throws, update()
    /// throws the first exception after it has reported all changes. Returns how many there were.
    template <class Callback> std::size_t update(const members &current, Callback callback) {
        struct call {
            Callback &callback;
            std::exception_ptr thrown;
        } context{callback, nullptr};
        auto receive = [](const bruit_group_change *change, void *user) {
            call &to = *static_cast<call *>(user);
            try {
                to.callback(group_change(change));
            } catch (...) {
                if (!to.thrown)
                    to.thrown = std::current_exception();
            }
        };
        int count = detail::check(bruit_group_update(raw_.get(), current.raw(), receive, &context));
        if (context.thrown)
            std::rethrow_exception(context.thrown);
        return static_cast<std::size_t>(count);
    }

    std::size_t size() const noexcept { return bruit_group_len(raw_.get()); }
    /// `index` must be less than size(). The member is valid until the next update().
    member operator[](std::size_t index) const noexcept { return member(bruit_group_at(raw_.get(), index, nullptr)); }
    /// The program's pointer for the member at `index`.
    void *data(std::size_t index) const noexcept {
        void *kept = nullptr;
        bruit_group_at(raw_.get(), index, &kept);
        return kept;
    }

private:
    struct freed {
        void operator()(bruit_group *raw) const noexcept { bruit_group_free(raw); }
    };
    std::unique_ptr<bruit_group, freed> raw_;
};

/// A view of one event. Valid during the callback, or as long as the taken_event.
class event {
public:
    explicit event(const bruit_event *raw) noexcept : raw_(raw) {}

    /// BRUIT_EVENT_*
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::string_view name() const noexcept { return bruit_event_name(raw_->kind); }
    /// Bits BRUIT_CHANGED_*
    std::uint32_t changed() const noexcept { return raw_->changed; }
    std::uint64_t view() const noexcept { return raw_->view; }
    bool has_member() const noexcept { return raw_->member != nullptr; }
    std::optional<bruit::member> member() const { return optional(raw_->member); }
    std::optional<bruit::member> before() const { return optional(raw_->before); }
    /// The keys of the member's metadata that are new, have another value, or are deleted.
    std::vector<std::string_view> changed_keys() const {
        std::vector<std::string_view> all;
        for (const char *key = nullptr; (key = bruit_event_next_key(raw_, key)) != nullptr;)
            all.push_back(key);
        return all;
    }
    std::uint64_t id() const noexcept { return raw_->id; }
    std::uint64_t count() const noexcept { return raw_->count; }
    int status() const noexcept { return raw_->status; }
    std::string_view text() const noexcept { return raw_->text ? raw_->text : ""; }

    const bruit_event *raw() const noexcept { return raw_; }

private:
    static std::optional<bruit::member> optional(const bruit_member *raw) {
        return raw ? std::optional<bruit::member>(bruit::member(raw)) : std::nullopt;
    }
    const bruit_event *raw_;
};

/// An event that node::next_event returned. It may outlive its node.
class taken_event : public event {
public:
    explicit taken_event(const bruit_event *raw) noexcept : event(raw), own_(raw) {}

private:
    struct freed {
        void operator()(const bruit_event *raw) const noexcept { bruit_event_free(raw); }
    };
    std::unique_ptr<const bruit_event, freed> own_;
};

/// A member that wants to join the cluster. Valid during the callback that receives it.
class joiner {
public:
    explicit joiner(const bruit_joiner *raw) noexcept : raw_(raw) {}
    /// The member as it describes itself.
    bruit::member member() const noexcept { return bruit::member(raw_->member); }
    /// Sets the reason that the joiner gets, and returns false, which refuses the joiner.
    bool refuse(const std::string &reason) const {
        detail::check(bruit_joiner_refuse(raw_, reason.c_str()));
        return false;
    }
    const bruit_joiner *raw() const noexcept { return raw_; }

private:
    const bruit_joiner *raw_;
};

/// Threads that nodes share: see config::runtime.
class runtime {
public:
    runtime() { detail::check(bruit_runtime_new(&raw_)); }
    runtime(runtime &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    runtime &operator=(runtime &&other) noexcept {
        std::swap(raw_, other.raw_);
        return *this;
    }
    ~runtime() {
        if (raw_)
            bruit_runtime_free(raw_);
    }

    bruit_runtime *raw() const noexcept { return raw_; }

private:
    bruit_runtime *raw_ = nullptr;
};

/// The settings of a node. Setters can be chained.
class config {
public:
    config() { detail::check(bruit_config_new(&raw_)); }
    config(config &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), log_(std::move(other.log_)) {}
    config &operator=(config &&other) noexcept {
        std::swap(raw_, other.raw_);
        std::swap(log_, other.log_);
        return *this;
    }
    ~config() {
        if (raw_)
            bruit_config_free(raw_);
    }

    /// A copy. It has its own function, so that no copy is made by accident.
    config dup() const {
        config copy(nullptr);
        detail::check(bruit_config_dup(raw_, &copy.raw_));
        copy.log_ = log_;
        return copy;
    }

    config &set(const std::string &key, const std::string &value) {
        detail::check(bruit_config_set(raw_, key.c_str(), value.c_str()));
        return *this;
    }
    config &load(const std::string &path) {
        detail::check(bruit_config_load(raw_, path.c_str()));
        return *this;
    }
    /// Reads an option, or "seeds" or "meta", both joined by ", ", or "meta.KEY".
    std::string get(const std::string &key) const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_config_get(raw_, key.c_str(), buffer, cap, len);
        });
    }
    config &seed(const std::string &address) {
        detail::check(bruit_config_add_seed(raw_, address.c_str()));
        return *this;
    }
    /// BRUIT_KEY_LEN bytes.
    config &key(std::string_view bytes) {
        detail::check(bruit_config_add_key(raw_, bytes.data(), bytes.size()));
        return *this;
    }
    /// Who may read and write topics of the logs that are opened with this configuration: see bruit_config_add_rule().
    config &rule(const std::string &topic, const std::string &readers, const std::string &writers) {
        detail::check(bruit_config_add_rule(raw_, topic.c_str(), readers.c_str(), writers.c_str()));
        return *this;
    }
    config &meta(const std::string &key, std::string_view value) {
        const char *data = value.empty() ? "" : value.data(); // an empty value is not a missing one
        detail::check(bruit_config_set_meta(raw_, key.c_str(), data, value.size()));
        return *this;
    }
    /// The node starts without this key in its metadata.
    config &erase_meta(const std::string &key) {
        detail::check(bruit_config_set_meta(raw_, key.c_str(), nullptr, 0));
        return *this;
    }
    config &adopt_sockets(int udp_fd, int tcp_fd) {
        detail::check(bruit_config_adopt_sockets(raw_, udp_fd, tcp_fd));
        return *this;
    }
    config &runtime(const bruit::runtime &shared) {
        detail::check(bruit_config_set_runtime(raw_, shared.raw()));
        return *this;
    }
    /// void(int level, std::string_view target, std::string_view text). Its exceptions are ignored. An empty function
    /// turns the log off.
    config &on_log(int max_level, detail::log_function hear) {
        if (!hear) {
            detail::check(bruit_config_on_log(raw_, max_level, nullptr, nullptr, nullptr));
            log_.reset();
            return *this;
        }
        auto shared = std::make_shared<detail::log_function>(std::move(hear));
        auto user = std::make_unique<std::shared_ptr<detail::log_function>>(shared);
        detail::check(bruit_config_on_log(raw_, max_level, &log, user.get(), &log_freed));
        user.release(); // bruit owns it now
        log_ = std::move(shared);
        return *this;
    }

    bruit_config *raw() const noexcept { return raw_; }

private:
    friend class node;
    explicit config(std::nullptr_t) noexcept {}

    static void log(int level, const char *target, const char *text, void *user) noexcept {
        try {
            (**static_cast<std::shared_ptr<detail::log_function> *>(user))(level, target, text);
        } catch (...) {
            // A log that fails has no place to report that.
        }
    }
    static void log_freed(void *user) noexcept { delete static_cast<std::shared_ptr<detail::log_function> *>(user); }

    bruit_config *raw_ = nullptr;
    std::shared_ptr<detail::log_function> log_;
};

/// A message of a member. Valid during the callback that receives it. keep() is for longer.
class message {
public:
    explicit message(const bruit_message *raw) noexcept : raw_(raw) {}
    std::string_view sender() const noexcept { return raw_->sender; }
    std::uint64_t epoch() const noexcept { return raw_->epoch; }
    std::string_view topic() const noexcept { return raw_->topic; }
    std::string_view data() const noexcept { return {static_cast<const char *>(raw_->data), raw_->len}; }
    /// Bits BRUIT_MESSAGE_*
    std::uint32_t flags() const noexcept { return raw_->flags; }
    /// The sender waits for reply() or fail().
    bool is_request() const noexcept { return raw_->flags & BRUIT_MESSAGE_REQUEST; }
    /// The message is a query to many members: node::query().
    bool is_query() const noexcept { return raw_->flags & BRUIT_MESSAGE_QUERY; }
    bool is_broadcast() const noexcept { return raw_->flags & BRUIT_MESSAGE_BROADCAST; }
    /// The number that the sender's call returned: of a broadcast, a request or a receipt; 0 if it returned none.
    std::uint64_t number() const noexcept { return raw_->number; }
    /// When a broadcast or a query was sent, by this machine's clock; the epoch for others.
    std::chrono::system_clock::time_point sent() const noexcept { return time_point(raw_->sent_ms); }
    std::chrono::system_clock::time_point received() const noexcept { return time_point(raw_->received_ms); }
    /// The member from which this node got it; "" for this node itself, and for a member that is not listed any more.
    std::string through() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_message_through(raw_, buf, cap, len); });
    }
    void reply(std::string_view data) const { detail::check(bruit_message_reply(raw_, data.data(), data.size())); }
    void fail(const std::string &text, int code = BRUIT_E_REMOTE) const {
        detail::check(bruit_message_fail(raw_, code, text.c_str()));
    }
    /// Keeps the message without copying its data. If a request is released without a reply, the requester gets
    /// BRUIT_E_NO_REPLY.
    class kept_message keep() const;

    const bruit_message *raw() const noexcept { return raw_; }

protected:
    const bruit_message *raw_;

private:
    static std::chrono::system_clock::time_point time_point(std::uint64_t ms) noexcept {
        return std::chrono::system_clock::time_point(std::chrono::milliseconds(ms));
    }
};

/// What a validator decides about a broadcast: node.on_validate().
enum class verdict {
    reject = 0,
    accept = 1,
    /// Accepted for this node only: delivered here, and neither passed on nor kept for other members.
    here = BRUIT_VALIDATE_HERE,
};

/// A message that this object owns. It may outlive the node.
class kept_message : public message {
public:
    /// Takes ownership of a message that bruit_message_ref(), bruit_node_request() or bruit_node_recv() returned.
    explicit kept_message(bruit_message *raw) noexcept : message(raw), owned_(raw) {}

private:
    struct unref {
        void operator()(bruit_message *raw) const noexcept { bruit_message_unref(raw); }
    };
    std::unique_ptr<bruit_message, unref> owned_;
};

/// The result of node::request_start(). Valid during the callback that receives it. get() is for longer.
class reply {
public:
    reply(int status, const bruit_message *raw, const char *text) noexcept : status_(status), raw_(raw), text_(text) {}
    /// True if there is a reply.
    explicit operator bool() const noexcept { return raw_ != nullptr; }
    /// BRUIT_OK, or why there is no reply.
    int status() const noexcept { return status_; }
    std::string_view text() const noexcept { return text_; }
    std::string_view data() const noexcept {
        return raw_ ? std::string_view(static_cast<const char *>(raw_->data), raw_->len) : std::string_view();
    }
    /// The reply. Without one, it throws what node::request() would throw.
    kept_message get() const {
        if (!raw_)
            throw error(status_, text_);
        return kept_message(bruit_message_ref(raw_));
    }

private:
    int status_;
    const bruit_message *raw_;
    const char *text_;
};

/// How many members a broadcast reached: node.broadcast_wait().
struct reach {
    /// How many members have delivered it to their applications.
    std::size_t reached;
    /// How many members, without this node, were listed as alive when it was sent.
    std::size_t listed;
};

/// The members to ask, and the data to send: node.query().
struct query {
    std::string topic;
    std::string data;
    /// Ask only these members. Empty: all others.
    std::vector<std::string> names{};
    /// Ask only members with all of this metadata, "key" or "key=value".
    std::vector<std::string> tags{};
    /// How long to wait for answers. 0: the usual time in a cluster of this size.
    std::chrono::milliseconds timeout{0};
    /// How many other members pass on a copy of each answer: 0 to 8.
    std::uint32_t relay = 0;
    /// BRUIT_ACKS, BRUIT_LOOPBACK
    std::uint32_t flags = 0;
};

/// One result of a query. Valid during the callback that receives it. keep() is for longer.
class answer {
public:
    explicit answer(const bruit_answer *raw) noexcept : raw_(raw) {}
    /// BRUIT_ANSWER_*
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::string_view sender() const noexcept { return raw_->sender; }
    /// BRUIT_OK, or why there is no answer, or why the query ended.
    int status() const noexcept { return raw_->status; }
    std::string_view text() const noexcept { return raw_->text; }
    std::string_view data() const noexcept {
        return raw_->reply ? std::string_view(static_cast<const char *>(raw_->reply->data), raw_->reply->len) : std::string_view();
    }
    /// Keeps the answer beyond the callback. Empty if there is no answer.
    std::optional<kept_message> keep() const {
        return raw_->reply ? std::optional<kept_message>(std::in_place, bruit_message_ref(raw_->reply)) : std::nullopt;
    }
    /// At the end: how many members were asked, how many answered, how many received the query, and how many were gone
    /// before they answered.
    std::size_t asked() const noexcept { return raw_->asked; }
    std::size_t answered() const noexcept { return raw_->answered; }
    std::size_t heard() const noexcept { return raw_->heard; }
    std::size_t gone() const noexcept { return raw_->gone; }
    const bruit_answer *raw() const noexcept { return raw_; }

private:
    const bruit_answer *raw_;
};

inline kept_message message::keep() const { return kept_message(bruit_message_ref(raw_)); }

/// A byte stream in both directions. One thread may read it while another thread writes it. The destructor closes it.
class stream {
public:
    stream() noexcept = default;
    /// Takes ownership of a stream that bruit_node_open_stream() returned or a callback received.
    explicit stream(bruit_stream *raw) noexcept : raw_(raw) {}
    stream(stream &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    stream &operator=(stream &&other) noexcept {
        std::swap(raw_, other.raw_);
        return *this;
    }
    ~stream() { close(); }

    /// Returns how many bytes were read, 0 at the end. Throws BRUIT_E_TIMEOUT, or BRUIT_E_BUSY if the timeout is 0.
    std::size_t read(void *buf, std::size_t cap, std::chrono::milliseconds timeout) {
        return static_cast<std::size_t>(detail::check(bruit_stream_read(raw_, buf, cap, detail::milliseconds(timeout))));
    }
    /// Returns how many bytes were written, which depends on the room.
    std::size_t write(std::string_view data, std::chrono::milliseconds timeout) {
        return static_cast<std::size_t>(
            detail::check(bruit_stream_write(raw_, data.data(), data.size(), detail::milliseconds(timeout))));
    }
    /// Writes all data, and waits for room as often as necessary.
    void write_all(std::string_view data) {
        while (!data.empty())
            data.remove_prefix(static_cast<std::size_t>(
                detail::check(bruit_stream_write(raw_, data.data(), data.size(), BRUIT_FOREVER))));
    }
    /// Writes a message that the other side reads as a whole with read_message().
    void write_message(std::string_view data, std::chrono::milliseconds timeout) {
        detail::check(bruit_stream_write_message(raw_, data.data(), data.size(), detail::milliseconds(timeout)));
    }
    /// Reads the next message, of at most `limit` bytes. No value: the stream has ended. A longer message is
    /// BRUIT_E_BUFFER, and can still be read.
    std::optional<std::string> read_message(std::size_t limit, std::chrono::milliseconds timeout) {
        std::string data;
        std::size_t len = 0;
        for (;;) {
            int found = bruit_stream_read_message(raw_, data.empty() ? nullptr : &data[0], data.size(), detail::milliseconds(timeout), &len);
            if (found == BRUIT_E_BUFFER && len <= limit && len > data.size()) {
                data.resize(len);
                continue;
            }
            if (detail::check(found) == 0)
                return std::nullopt;
            data.resize(len);
            return data;
        }
    }
    /// Reads all data to the end of the stream, and waits for it.
    std::string read_all() {
        std::string all;
        char part[16384];
        while (int count = detail::check(bruit_stream_read(raw_, part, sizeof part, BRUIT_FOREVER)))
            all.append(part, static_cast<std::size_t>(count));
        return all;
    }
    /// A descriptor that is readable when read() would not wait, or with BRUIT_STREAM_WRITE when write() would not
    /// wait.
    int fd(int which = BRUIT_STREAM_READ) const { return detail::check(bruit_stream_fd(raw_, which)); }
    std::string peer() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_stream_peer(raw_, buf, cap, len); });
    }
    std::string topic() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_stream_topic(raw_, buf, cap, len); });
    }
    /// Ends the stream with an error, because its data is incomplete. The other side can read the data that arrived,
    /// and then gets this error.
    void fail(const std::string &text, int code = BRUIT_E_REMOTE) {
        detail::check(bruit_stream_fail(raw_, code, text.c_str()));
    }
    /// Ends the direction from this side.
    void shutdown() { detail::check(bruit_stream_shutdown(raw_)); }
    void close() noexcept {
        if (raw_ != nullptr)
            bruit_stream_close(std::exchange(raw_, nullptr));
    }
    explicit operator bool() const noexcept { return raw_ != nullptr; }
    bruit_stream *raw() const noexcept { return raw_; }

private:
    bruit_stream *raw_ = nullptr;
};

/// One member of one cluster. Thread-safe, except for moving the object.
///
/// The destructor stops the node and waits for a running callback, as std::jthread does. So callbacks may capture
/// `this` of an object whose last member is the node. During the destructor, hold no lock that a callback takes. In a
/// callback of its own node the destructor cannot wait. There it releases the node, and the current callback is the
/// last. release() gives up a node without waiting.
class node {
public:
    explicit node(const config &from) : sink_(std::make_shared<detail::sink>()) {
        detail::check(bruit_node_new(from.raw_, &raw_));
        sink_->log = from.log_;
    }
    node(node &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), sink_(std::move(other.sink_)) {}
    node &operator=(node &&other) noexcept {
        std::swap(raw_, other.raw_);
        std::swap(sink_, other.sink_);
        return *this;
    }
    ~node() {
        // Callbacks may use this object until the node has stopped, so nothing is written to it before.
        if (raw_ && bruit_node_free(raw_) == BRUIT_E_DEADLOCK)
            bruit_node_release(raw_);
    }

    void start() { detail::check(bruit_node_start(raw_)); }
    /// Returns how many members answered.
    int join(const std::vector<std::string> &addresses, std::chrono::milliseconds timeout) {
        std::vector<const char *> texts = detail::pointers(addresses);
        return detail::check(bruit_node_join(raw_, texts.data(), texts.size(), detail::milliseconds(timeout)));
    }
    /// Pings a member, and returns how long its answer took.
    std::chrono::microseconds ping(const std::string &member, std::chrono::milliseconds timeout) {
        std::uint64_t took = 0;
        detail::check(bruit_node_ping(raw_, member.c_str(), detail::milliseconds(timeout), &took));
        return std::chrono::microseconds(took);
    }
    /// Compares notes with a member now, or with a random one (""), and returns what was exchanged.
    bruit_synced sync(const std::string &member, std::chrono::milliseconds timeout) {
        bruit_synced synced{};
        synced.size = sizeof synced;
        detail::check(bruit_node_sync(raw_, member.empty() ? nullptr : member.c_str(), detail::milliseconds(timeout), &synced));
        return synced;
    }
    /// The names of the members with which this node exchanges broadcasts directly, each on a line of its own.
    std::string neighbours() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_node_neighbours(raw_, buf, cap, len); });
    }
    /// The addresses that can replace a lost neighbour, each on a line of its own.
    std::string passive_view() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_node_passive_view(raw_, buf, cap, len); });
    }
    /// When a member was last heard, how reliable it is, and how much was exchanged with it.
    bruit_about about(const std::string &member) const {
        bruit_about found{};
        found.size = sizeof found;
        detail::check(bruit_node_about(raw_, member.c_str(), &found));
        return found;
    }
    /// Waits until the first view is complete. Then members() lists all members. Throws BRUIT_E_TIMEOUT, or
    /// BRUIT_E_REFUSED with the reason.
    void settled(std::chrono::milliseconds timeout) { detail::check(bruit_node_settled(raw_, detail::milliseconds(timeout))); }
    /// Removes a member that is dead or has left from the lists of all members at once.
    void forget(const std::string &member) { detail::check(bruit_node_forget(raw_, member.c_str())); }
    /// The node starts nothing by itself until resume(), and answers everybody. See bruit_node_pause().
    void pause() { detail::check(bruit_node_pause(raw_)); }
    void resume() { detail::check(bruit_node_resume(raw_)); }
    bool is_paused() const { return detail::check(bruit_node_is_paused(raw_)) == 1; }
    void leave(std::chrono::milliseconds timeout) { detail::check(bruit_node_leave(raw_, detail::milliseconds(timeout))); }
    /// Returns false if the node is still stopping after the timeout. Throws BRUIT_E_IO if the node has stopped, but could not
    /// flush to its "data_dir". The destructor cannot report that.
    bool stop(std::chrono::milliseconds timeout = forever) {
        int code = bruit_node_stop(raw_, detail::milliseconds(timeout));
        if (code == BRUIT_E_TIMEOUT)
            return false;
        detail::check(code);
        return true;
    }
    /// Stops the node, and waits until it has stopped. Afterwards this object is empty, also if it throws BRUIT_E_IO.
    void free() {
        int code = bruit_node_free(raw_);
        if (code == BRUIT_OK || code == BRUIT_E_IO)
            raw_ = nullptr;
        detail::check(code);
    }
    /// Gives up the node without waiting. A running callback may outlast this call. Afterwards this object is empty.
    void release() {
        detail::check(bruit_node_release(raw_));
        raw_ = nullptr;
    }

    /// BRUIT_NODE_*
    int state() const { return detail::check(bruit_node_state(raw_)); }
    std::string name() const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_node_name(raw_, buffer, cap, len);
        });
    }
    std::string address() const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_node_address(raw_, buffer, cap, len);
        });
    }

    void set(const std::string &key, const std::string &value) {
        detail::check(bruit_node_set(raw_, key.c_str(), value.c_str()));
    }
    /// The current value of an option, or of "seeds", "meta" or "meta.KEY".
    std::string get(const std::string &key) const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_node_get(raw_, key.c_str(), buffer, cap, len);
        });
    }
    /// Applies a new configuration as a whole, or nothing of it. Returns the names of the options that differ and need
    /// a restart.
    std::vector<std::string> configure(const config &to) {
        std::string names = detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_node_configure(raw_, to.raw(), buffer, cap, len);
        });
        std::vector<std::string> all;
        for (std::size_t at = 0, end; at < names.size(); at = end + 2) {
            end = std::min(names.find(", ", at), names.size());
            all.push_back(names.substr(at, end - at));
        }
        return all;
    }
    /// Whether this node votes, and has what the others have decided. Wait for it before you restart the next voter.
    bool is_ready_voter() const { return detail::check(bruit_node_is_ready_voter(raw_)) == 1; }
    /// Who votes, such as "a,b,c".
    std::string voters() const {
        return detail::text(
            [&](char *buffer, std::size_t cap, std::size_t *len) { return bruit_node_voters(raw_, buffer, cap, len); });
    }
    /// Changes who votes, to "a,b,d" for example. Locks and keys stay.
    void set_voters(const std::string &names, std::chrono::milliseconds timeout) {
        detail::check(bruit_node_set_voters(raw_, names.c_str(), detail::milliseconds(timeout)));
    }
    /// Begins anew with these voters, because a majority of the old ones is lost for good: see bruit_node_reset_voters().
    void reset_voters(const std::string &names, std::chrono::milliseconds timeout) {
        detail::check(bruit_node_reset_voters(raw_, names.c_str(), detail::milliseconds(timeout)));
    }
    /// Changes metadata. Several keys in one call are one UPDATE. std::nullopt deletes a key:
    /// node.set_meta({{"role", "db"}, {"zone", std::nullopt}}).
    void set_meta(std::initializer_list<std::pair<std::string, std::optional<std::string>>> changes) {
        std::vector<bruit_kv> all = changed_keys(changes);
        detail::check(bruit_node_set_meta(raw_, all.data(), all.size()));
    }
    /// The same, and the keys that get a value disappear after `ttl`, unless they are set again before.
    void set_meta(std::initializer_list<std::pair<std::string, std::optional<std::string>>> changes, std::chrono::milliseconds ttl) {
        std::vector<bruit_kv> all = changed_keys(changes);
        detail::check(bruit_node_set_meta_for(raw_, all.data(), all.size(), static_cast<std::uint64_t>(std::max<std::int64_t>(ttl.count(), 0))));
    }
    /// How long ago this node learned of the value that a key of a member's metadata has. Throws BRUIT_E_NOT_FOUND if there is none.
    std::chrono::milliseconds meta_age(const std::string &member, const std::string &key) const {
        std::uint64_t age = 0;
        detail::check(bruit_node_meta_age(raw_, member.c_str(), key.c_str(), &age));
        return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(age));
    }
    /// void(const bruit::meta_change &) receives the metadata of all live members whose keys begin with `prefix`, and then every
    /// change. Returns the subscription, for unsubscribe.
    std::uint64_t on_meta(const std::string &prefix, std::function<void(const meta_change &)> hear) {
        auto user = std::make_unique<meta_hearer>(meta_hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_meta(raw_, prefix.c_str(), &meta_changed, user.get(), &meta_hearer_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }

    /// void(const bruit_gossip &) receives which members this node sends news to, and what it exchanges with whom. Its pointers are
    /// valid during the call. Returns the subscription, for unsubscribe.
    std::uint64_t on_gossip(std::function<void(const bruit_gossip &)> hear) {
        auto user = std::make_unique<gossip_hearer>(gossip_hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_gossip(raw_, &gossiped, user.get(), &gossip_hearer_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// void(const bruit::event &). Returns the subscription, for unsubscribe.
    std::uint64_t on_event(std::uint32_t mask, std::function<void(const event &)> hear) {
        auto user = std::make_unique<listener>(listener{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_event(raw_, mask, &heard, user.get(), &listener_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// void(const bruit::message &), for one topic or for all ("*"). If it throws while it handles a request, the
    /// requester gets BRUIT_E_REMOTE with the text of the exception. Returns the subscription, for unsubscribe.
    std::uint64_t on_message(const std::string &topic, std::function<void(const message &)> hear) {
        auto user = std::make_unique<hearer>(hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_message(raw_, topic.c_str(), &said, user.get(), &hearer_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// As on_message. With BRUIT_HISTORY it first gets the broadcasts that the cluster still keeps, and then the new ones.
    std::uint64_t on_message_with(const std::string &topic, std::uint32_t flags, std::function<void(const message &)> hear) {
        auto user = std::make_unique<hearer>(hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_message_with(raw_, topic.c_str(), flags, &said, user.get(), &hearer_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// The broadcasts under a topic, or under all ("*"), that this node still keeps for others, with its own.
    std::vector<kept_message> kept(const std::string &topic) {
        std::vector<bruit_message *> raw;
        // More may arrive between the two calls.
        for (std::size_t count = 0;; count = raw.size()) {
            raw.assign(count, nullptr);
            auto all = static_cast<std::size_t>(detail::check(bruit_node_kept(raw_, topic.c_str(), raw.data(), count)));
            if (all <= count) {
                raw.resize(all);
                break;
            }
            for (bruit_message *one : raw)
                bruit_message_unref(one);
            raw.resize(all);
        }
        std::vector<kept_message> messages;
        for (bruit_message *one : raw)
            messages.emplace_back(one);
        return messages;
    }
    /// bool(const bruit::joiner &) accepts or refuses each member that wants to join through this node. An exception
    /// refuses it as well, and its text is the reason. Returns the subscription, for unsubscribe.
    std::uint64_t on_join(std::function<bool(const joiner &)> accepts) {
        auto user = std::make_unique<porter>(porter{std::move(accepts), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_join(raw_, &knocked, user.get(), &porter_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// std::vector<std::string>() lists seeds, besides those of the configuration, whenever the node contacts seeds. It may
    /// take its time. After an exception the node asks again later. An empty function removes it. See
    /// bruit_node_on_seeds().
    void on_seeds(std::function<std::vector<std::string>()> lists) {
        if (!lists) {
            detail::check(bruit_node_on_seeds(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<registry>(registry{[lists](const char *) { return lists(); }, sink_});
        detail::check(bruit_node_on_seeds(raw_, &searched, user.get(), &registry_freed));
        user.release(); // bruit owns it now
    }
    /// std::vector<std::string>(const std::string &host) returns the IP addresses of a host name, instead of the system. It
    /// may be called on several threads at a time. After an exception the name does not resolve. An empty function removes
    /// it. See bruit_node_on_resolve().
    void on_resolve(std::function<std::vector<std::string>(const std::string &)> resolves) {
        if (!resolves) {
            detail::check(bruit_node_on_resolve(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<registry>(registry{std::move(resolves), sink_});
        detail::check(bruit_node_on_resolve(raw_, &searched, user.get(), &registry_freed));
        user.release(); // bruit owns it now
    }
    /// int(const std::string &address) connects to a member, instead of the node, and returns the descriptor of a connected
    /// stream socket, or -1 with the reason in errno. It may be called on several threads at a time. After an exception
    /// there is no connection. An empty function removes it. See bruit_node_on_dial().
    void on_dial(std::function<int(const std::string &)> dials) {
        if (!dials) {
            detail::check(bruit_node_on_dial(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<dialer>(dialer{std::move(dials), sink_});
        detail::check(bruit_node_on_dial(raw_, &dialed, user.get(), &dialer_freed));
        user.release(); // bruit owns it now
    }
    /// Passes on a connected stream socket that the program has accepted for this node. It then belongs to bruit. See
    /// bruit_node_accept().
    void accept(int connection) { detail::check(bruit_node_accept(raw_, connection)); }
    /// void(const std::string &address, std::string_view packet) carries all packets of this node, instead of its sockets.
    /// Somebody passes them to deliver() of the node with that address. Call it before start(). An empty function removes
    /// it. See bruit_node_on_send().
    void on_send(std::function<void(const std::string &, std::string_view)> carries) {
        if (!carries) {
            detail::check(bruit_node_on_send(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<carrier>(carrier{std::move(carries), sink_});
        detail::check(bruit_node_on_send(raw_, &carried, user.get(), &carrier_freed));
        user.release(); // bruit owns it now
    }
    /// Passes on a packet of the node with the address `from`. See bruit_node_deliver().
    void deliver(const std::string &from, std::string_view packet) {
        detail::check(bruit_node_deliver(raw_, from.c_str(), packet.data(), packet.size()));
    }
    /// Validates the broadcasts of other members under a topic, or under all ("*"), before this node passes them on. An
    /// exception rejects the broadcast.
    std::uint64_t on_validate(const std::string &topic, std::function<bool(const message &)> accepts) {
        auto user = std::make_unique<judge>(judge{std::move(accepts), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_validate(raw_, topic.c_str(), &judged, user.get(), &judge_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// Sends a message to all members. flags: BRUIT_LOOPBACK, BRUIT_ORDERED, BRUIT_WAIT.
    std::uint64_t on_validate(const std::string &topic, std::function<verdict(const message &)> decides) {
        auto user = std::make_unique<referee>(referee{std::move(decides), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_validate(raw_, topic.c_str(), &decided, user.get(), &referee_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// Sends a message to all members except some, and returns its number. The excluded members pass it on all the same.
    std::uint64_t broadcast_with(const std::string &topic, std::string_view data, const std::vector<std::string> &except = {},
                                 std::uint32_t flags = 0) {
        std::vector<const char *> names;
        for (const std::string &name : except)
            names.push_back(name.c_str());
        std::uint64_t number = 0;
        detail::check(bruit_node_broadcast_with(raw_, topic.c_str(), data.data(), data.size(), flags, names.data(), names.size(), &number));
        return number;
    }
    void broadcast(const std::string &topic, std::string_view data, std::uint32_t flags = 0) {
        detail::check(bruit_node_broadcast(raw_, topic.c_str(), data.data(), data.size(), flags));
    }
    /// Sends a message to all members, and waits until their applications have it. A member that is not counted in time
    /// may have it all the same. flags: BRUIT_LOOPBACK, BRUIT_ORDERED.
    reach broadcast_wait(const std::string &topic, std::string_view data, std::chrono::milliseconds timeout, std::uint32_t flags = 0) {
        reach all{};
        detail::check(bruit_node_broadcast_wait(raw_, topic.c_str(), data.data(), data.size(), flags, detail::milliseconds(timeout),
                                                &all.reached, &all.listed));
        return all;
    }
    /// Sends a message to one member. flags: BRUIT_RELIABLE, BRUIT_WAIT, or 0 for a datagram that may be lost.
    void send(const std::string &member, const std::string &topic, std::string_view data, std::uint32_t flags = BRUIT_RELIABLE) {
        detail::check(bruit_node_send(raw_, member.c_str(), topic.c_str(), data.data(), data.size(), flags));
    }
    /// Sends a message reliably, and returns the number of its receipt. A BRUIT_EVENT_RECEIPT with this number as its
    /// id() reports that the member has the message. If its status() is not BRUIT_OK, the member may not have it, and
    /// status() says why.
    std::uint64_t send_with_receipt(const std::string &member, const std::string &topic, std::string_view data) {
        bruit_out out = parcel(topic, data, BRUIT_RECEIPT);
        out.member = member.c_str();
        submit(out);
        return out.id;
    }
    /// Sends a message to all other members with this metadata, "key" or "key=value". Returns how many they are.
    int send_to_holders(const std::string &tag, const std::string &topic, std::string_view data, std::uint32_t flags = BRUIT_RELIABLE) {
        bruit_out out = parcel(topic, data, flags);
        out.tag = tag.c_str();
        return submit(out);
    }
    /// Sends a message to each of these members. Returns BRUIT_OK or an error for each, in their order. With
    /// BRUIT_RECEIPT, `receipts` gets the numbers of the receipts, as from send_with_receipt().
    std::vector<int> send_to_each(const std::vector<std::string> &members, const std::string &topic, std::string_view data, std::uint32_t flags = BRUIT_RELIABLE,
                                  std::vector<std::uint64_t> *receipts = nullptr) {
        std::vector<const char *> names = detail::pointers(members);
        std::vector<int> statuses(members.size());
        if (receipts)
            receipts->assign(members.size(), 0);
        if (members.empty())
            return statuses;
        bruit_out out = parcel(topic, data, flags);
        out.members = names.data();
        out.member_count = names.size();
        out.statuses = statuses.data();
        out.ids = receipts ? receipts->data() : nullptr;
        detail::check(bruit_node_submit(raw_, &out, 1));
        if (out.status == BRUIT_E_INVALID)
            throw error::last(out.status);
        return statuses;
    }
    /// Sends a query to all other members, or to those that match. void(const bruit::answer &) receives each answer,
    /// and the end. Returns a number for cancel().
    std::uint64_t query(const bruit::query &what, std::function<void(const answer &)> hear) {
        std::vector<const char *> names = detail::pointers(what.names), tags = detail::pointers(what.tags);
        bruit_query raw{};
        raw.size = sizeof raw;
        raw.flags = what.flags;
        raw.topic = what.topic.c_str();
        raw.data = what.data.data();
        raw.len = what.data.size();
        raw.names = names.data();
        raw.name_count = names.size();
        raw.tags = tags.data();
        raw.tag_count = tags.size();
        raw.timeout_ms = detail::milliseconds(what.timeout);
        raw.relay = what.relay;
        auto user = std::make_unique<asker>(asker{std::move(hear), sink_});
        std::uint64_t id = 0;
        detail::check(bruit_node_query_start(raw_, &raw, &answered, user.get(), &asker_freed, &id));
        user.release(); // bruit owns it now
        return id;
    }
    /// Cancels a request or a query.
    void cancel(std::uint64_t id) { detail::check(bruit_node_cancel(raw_, id)); }
    /// Sends a request, waits for the reply, and returns it.
    kept_message request(const std::string &member, const std::string &topic, std::string_view data, std::chrono::milliseconds timeout) {
        bruit_message *reply = nullptr;
        detail::check(bruit_node_request(raw_, member.c_str(), topic.c_str(), data.data(), data.size(), detail::milliseconds(timeout), &reply));
        return kept_message(reply);
    }
    /// Sends a request, and returns at once. void(const bruit::reply &) receives the reply, or the reason why there is
    /// none. It is not called if the node stops first. Returns a number for cancel().
    std::uint64_t request_start(const std::string &member, const std::string &topic, std::string_view data, std::chrono::milliseconds timeout, std::function<void(const reply &)> hear) {
        bruit_out out = parcel(topic, data, 0);
        out.member = member.c_str();
        out.timeout_ms = detail::milliseconds(timeout);
        auto user = std::make_unique<requester>(requester{std::move(hear), sink_});
        std::uint64_t id = 0;
        detail::check(bruit_node_request_start(raw_, &out, &replied, user.get(), &requester_freed, &id));
        user.release(); // bruit owns it now
        return id;
    }
    /// Sends a request, and returns at once. The future gets the reply, or throws what request() throws, or
    /// BRUIT_E_CANCELED if the node stops first. The reply arrives on the thread that runs callbacks. So do not wait
    /// for the future in a callback, nor on the thread that dispatches.
    std::future<kept_message> request_async(const std::string &member, const std::string &topic, std::string_view data, std::chrono::milliseconds timeout) {
        auto promised = std::make_shared<promise>();
        std::future<kept_message> answer = promised->answer.get_future();
        request_start(member, topic, data, timeout, [promised](const reply &reply) { promised->keep(reply); });
        return answer;
    }
    /// Takes at most `max` messages without a callback, or none if no message arrives in time. The first call
    /// subscribes to all topics: call it once before start() to receive every message.
    std::vector<kept_message> recv(std::size_t max, std::chrono::milliseconds timeout) {
        std::vector<bruit_message *> raw(max);
        std::vector<kept_message> taken;
        taken.reserve(max);
        int count = detail::check(bruit_node_recv(raw_, raw.data(), max, detail::milliseconds(timeout)));
        for (int n = 0; n < count; n++)
            taken.emplace_back(raw[static_cast<std::size_t>(n)]);
        return taken;
    }
    /// Opens a byte stream to a member. flags: BRUIT_COMPRESS.
    stream open_stream(const std::string &member, const std::string &topic, std::uint32_t flags = 0) {
        bruit_stream *opened = nullptr;
        detail::check(bruit_node_open_stream(raw_, member.c_str(), topic.c_str(), flags, &opened));
        return stream(opened);
    }
    /// void(bruit::stream) receives the streams that members open under a topic, or under all ("*"). Returns the
    /// subscription.
    std::uint64_t on_stream(const std::string &topic, std::function<void(stream)> take) {
        auto user = std::make_unique<taker>(taker{std::move(take), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_stream(raw_, topic.c_str(), &given, user.get(), &taker_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    void unsubscribe(std::uint64_t subscription) { detail::check(bruit_node_unsubscribe(raw_, subscription)); }
    /// void(std::exception_ptr) receives the exceptions of callbacks, on the thread that ran the callback.
    void on_exception(detail::exception_function handle) {
        auto shared = std::make_shared<detail::exception_function>(std::move(handle));
        std::lock_guard<std::mutex> guard(sink_->lock);
        sink_->handler = std::move(shared);
    }

    int event_fd() const { return detail::check(bruit_node_event_fd(raw_)); }
    int dispatch(int max = 0) { return detail::check(bruit_node_dispatch(raw_, max)); }
    bool wait(std::chrono::milliseconds timeout) {
        return detail::check(bruit_node_wait(raw_, detail::milliseconds(timeout))) == 1;
    }
    void wakeup() { detail::check(bruit_node_wakeup(raw_)); }
    std::optional<taken_event> next_event() {
        const bruit_event *taken = nullptr;
        if (detail::check(bruit_node_next_event(raw_, &taken)) == 0)
            return std::nullopt;
        return std::optional<taken_event>(std::in_place, taken);
    }

    bruit::members members() const {
        bruit_members *snapshot = nullptr;
        detail::check(bruit_node_members(raw_, &snapshot));
        return bruit::members(snapshot);
    }
    std::uint64_t view() const noexcept { return bruit_node_view(raw_); }

    /// Opens packets with one more key from now on: at this node, or with BRUIT_KEYS_EVERYWHERE at all members. Returns
    /// the keys that the members report.
    std::vector<member_keys> install_key(std::string_view key, std::uint32_t flags = 0,
                                         std::chrono::milliseconds timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_install(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    /// Seals packets with an installed key from now on.
    std::vector<member_keys> use_key(std::string_view key, std::uint32_t flags = 0, std::chrono::milliseconds timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_use(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    /// Refuses packets that are sealed with this key from now on.
    std::vector<member_keys> remove_key(std::string_view key, std::uint32_t flags = 0,
                                        std::chrono::milliseconds timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_remove(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    std::vector<member_keys> keys(std::uint32_t flags = 0, std::chrono::milliseconds timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_list(raw_, flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }

    /// The current values of all counters. Names and descriptions live as long as the library.
    std::vector<bruit_counter> counters() const {
        std::vector<bruit_counter> all;
        std::size_t count = 200;
        while (all.size() < count) {
            all.assign(count, bruit_counter{});
            all[0].size = sizeof(bruit_counter);
            count = static_cast<std::size_t>(detail::check(bruit_node_counters(raw_, all.data(), all.size())));
        }
        all.resize(count);
        return all;
    }
    /// All counters, and what this node knows of its cluster, as text that Prometheus reads: see bruit_node_metrics().
    std::string metrics() const {
        return detail::text(
            [&](char *buffer, std::size_t cap, std::size_t *len) { return bruit_node_metrics(raw_, buffer, cap, len); });
    }
    bruit_stats stats() const {
        bruit_stats all{};
        all.size = sizeof all;
        detail::check(bruit_node_stats(raw_, &all));
        return all;
    }
    std::uint64_t stat(const std::string &counter) const {
        std::uint64_t value = 0;
        detail::check(bruit_node_stat(raw_, counter.c_str(), &value));
        return value;
    }

    bruit_node *raw() const noexcept { return raw_; }

private:
    friend class collection;

    static bruit_out parcel(const std::string &topic, std::string_view data, std::uint32_t flags) noexcept {
        bruit_out out{};
        out.size = sizeof out;
        out.flags = flags;
        out.topic = topic.c_str();
        out.data = data.data();
        out.len = data.size();
        return out;
    }
    int submit(bruit_out &out) {
        detail::check(bruit_node_submit(raw_, &out, 1));
        return detail::check(out.status);
    }

    struct listener {
        std::function<void(const event &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void heard(const bruit_event *raw, void *user) noexcept {
        listener *to = static_cast<listener *>(user);
        try {
            to->hear(event(raw));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void listener_freed(void *user) noexcept { delete static_cast<listener *>(user); }

    /// They lead to the texts in `changes`.
    static std::vector<bruit_kv> changed_keys(const std::initializer_list<std::pair<std::string, std::optional<std::string>>> &changes) {
        std::vector<bruit_kv> all;
        for (const auto &[key, value] : changes)
            all.push_back({sizeof(bruit_kv), key.c_str(), value ? value->data() : nullptr, value ? value->size() : 0});
        return all;
    }

    struct meta_hearer {
        std::function<void(const meta_change &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void meta_changed(const bruit_meta_change *raw, void *user) noexcept {
        meta_hearer *to = static_cast<meta_hearer *>(user);
        try {
            to->hear(meta_change(raw));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void meta_hearer_freed(void *user) noexcept { delete static_cast<meta_hearer *>(user); }

    struct gossip_hearer {
        std::function<void(const bruit_gossip &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void gossiped(const bruit_gossip *raw, void *user) noexcept {
        gossip_hearer *to = static_cast<gossip_hearer *>(user);
        try {
            to->hear(*raw);
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void gossip_hearer_freed(void *user) noexcept { delete static_cast<gossip_hearer *>(user); }

    struct hearer {
        std::function<void(const message &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void said(const bruit_message *raw, void *user) noexcept {
        hearer *to = static_cast<hearer *>(user);
        try {
            to->hear(message(raw));
        } catch (const std::exception &thrown) {
            refuse(raw, thrown.what());
            to->sink->take(std::current_exception());
        } catch (...) {
            refuse(raw, "the handler threw an object that is not a std::exception");
            to->sink->take(std::current_exception());
        }
    }
    static void refuse(const bruit_message *raw, const char *text) noexcept {
        if (raw->flags & BRUIT_MESSAGE_REQUEST)
            bruit_message_fail(raw, BRUIT_E_REMOTE, text); // BRUIT_E_STATE if the handler had replied already
    }
    static void hearer_freed(void *user) noexcept { delete static_cast<hearer *>(user); }

    static std::vector<member_keys> told(bruit_keys *raw) {
        struct freed {
            void operator()(bruit_keys *keys) const noexcept { bruit_keys_free(keys); }
        };
        std::unique_ptr<bruit_keys, freed> keys(raw);
        std::vector<member_keys> all;
        for (std::size_t n = 0; n < bruit_keys_len(raw); ++n) {
            const bruit_member_keys *one = bruit_keys_at(raw, n);
            all.push_back({one->name, one->answered != 0, {one->keys, one->keys + one->count}, one->seals});
        }
        return all;
    }

    struct asker {
        std::function<void(const answer &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void answered(const bruit_answer *raw, void *user) noexcept {
        asker *to = static_cast<asker *>(user);
        try {
            to->hear(answer(raw));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void asker_freed(void *user) noexcept { delete static_cast<asker *>(user); }

    struct requester {
        std::function<void(const reply &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void replied(int status, const bruit_message *raw, const char *text, void *user) noexcept {
        requester *to = static_cast<requester *>(user);
        try {
            to->hear(reply(status, raw, text));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void requester_freed(void *user) noexcept { delete static_cast<requester *>(user); }

    /// A promise that is always kept. If no reply comes, its destructor sets an exception.
    struct promise {
        std::promise<kept_message> answer;
        bool is_kept = false;

        void keep(const reply &reply) {
            is_kept = true;
            try {
                answer.set_value(reply.get());
            } catch (...) {
                answer.set_exception(std::current_exception());
            }
        }
        ~promise() {
            if (is_kept)
                return;
            try {
                answer.set_exception(std::make_exception_ptr(error(BRUIT_E_CANCELED, "the node was stopped before the reply arrived")));
            } catch (...) {
                // If there is no memory for that, the future throws std::future_error with broken_promise.
            }
        }
    };

    struct taker {
        std::function<void(stream)> take;
        std::shared_ptr<detail::sink> sink;
    };
    static void given(bruit_stream *raw, void *user) noexcept {
        taker *to = static_cast<taker *>(user);
        try {
            to->take(stream(raw));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void taker_freed(void *user) noexcept { delete static_cast<taker *>(user); }

    struct judge {
        std::function<bool(const message &)> accepts;
        std::shared_ptr<detail::sink> sink;
    };
    static int judged(const bruit_message *raw, void *user) noexcept {
        judge *by = static_cast<judge *>(user);
        try {
            return by->accepts(message(raw)) ? 1 : 0;
        } catch (...) {
            by->sink->take(std::current_exception());
            return 0;
        }
    }
    static void judge_freed(void *user) noexcept { delete static_cast<judge *>(user); }

    struct referee {
        std::function<verdict(const message &)> decides;
        std::shared_ptr<detail::sink> sink;
    };
    static int decided(const bruit_message *raw, void *user) noexcept {
        referee *by = static_cast<referee *>(user);
        try {
            return static_cast<int>(by->decides(message(raw)));
        } catch (...) {
            by->sink->take(std::current_exception());
            return 0;
        }
    }
    static void referee_freed(void *user) noexcept { delete static_cast<referee *>(user); }

    struct registry {
        std::function<std::vector<std::string>(const char *)> find;
        std::shared_ptr<detail::sink> sink;
    };
    static int searched(const bruit_search *search, void *user) noexcept {
        registry *by = static_cast<registry *>(user);
        try {
            // A malformed address is an exception like those of the function.
            for (const std::string &address : by->find(search->host))
                detail::check(bruit_search_add(search, address.c_str()));
            return BRUIT_OK;
        } catch (...) {
            by->sink->take(std::current_exception());
            return BRUIT_E_APPLICATION;
        }
    }
    static void registry_freed(void *user) noexcept { delete static_cast<registry *>(user); }

    struct dialer {
        std::function<int(const std::string &)> dial;
        std::shared_ptr<detail::sink> sink;
    };
    static int dialed(const char *address, void *user) noexcept {
        dialer *by = static_cast<dialer *>(user);
        try {
            return by->dial(address);
        } catch (...) {
            by->sink->take(std::current_exception());
            errno = EIO;
            return -1;
        }
    }
    static void dialer_freed(void *user) noexcept { delete static_cast<dialer *>(user); }

    struct carrier {
        std::function<void(const std::string &, std::string_view)> carry;
        std::shared_ptr<detail::sink> sink;
    };
    static void carried(const char *address, const void *packet, std::size_t len, void *user) noexcept {
        carrier *by = static_cast<carrier *>(user);
        try {
            by->carry(address, std::string_view(static_cast<const char *>(packet), len));
        } catch (...) {
            by->sink->take(std::current_exception());
        }
    }
    static void carrier_freed(void *user) noexcept { delete static_cast<carrier *>(user); }
    struct porter {
        std::function<bool(const joiner &)> accepts;
        std::shared_ptr<detail::sink> sink;
    };
    static int knocked(const bruit_joiner *raw, void *user) noexcept {
        porter *by = static_cast<porter *>(user);
        try {
            return by->accepts(joiner(raw)) ? 1 : 0;
        } catch (const std::exception &thrown) {
            bruit_joiner_refuse(raw, thrown.what());
            by->sink->take(std::current_exception());
        } catch (...) {
            by->sink->take(std::current_exception());
        }
        return 0;
    }
    static void porter_freed(void *user) noexcept { delete static_cast<porter *>(user); }

    bruit_node *raw_ = nullptr;
    std::shared_ptr<detail::sink> sink_;
};

/// For tests: from now on nothing passes between two nodes of this process, as in a broken network, until heal(). Datagrams are lost,
/// connections carry nothing, and nobody gets an error. one_way: only what `a` sends is lost.
inline void cut(node &a, node &b, bool one_way = false) {
    detail::check(bruit_node_cut(a.raw(), b.raw(), one_way ? BRUIT_CUT_ONE_WAY : 0));
}
/// For tests: the network between two nodes works again, in both directions.
inline void heal(node &a, node &b) { detail::check(bruit_node_heal(a.raw(), b.raw())); }
/// For tests: the network works again between all nodes of this process.
inline void heal() { detail::check(bruit_node_heal(nullptr, nullptr)); }

/// One key of a collection. It never changes, and may outlive the collection. Copies share it.
class entry {
public:
    /// Takes ownership of an entry that bruit_data_get() or bruit_entry_ref() returned.
    explicit entry(const bruit_entry *raw) noexcept : raw_(raw) {}
    entry(const entry &other) noexcept : raw_(bruit_entry_ref(other.raw_)) {}
    entry(entry &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    entry &operator=(entry other) noexcept {
        std::swap(raw_, other.raw_);
        return *this;
    }
    ~entry() { bruit_entry_unref(raw_); }

    /// BRUIT_ENTRY_*
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::string_view key() const noexcept { return {static_cast<const char *>(raw_->key), raw_->key_len}; }
    std::string_view value() const noexcept { return {static_cast<const char *>(raw_->value), raw_->len}; }
    /// Of a counter.
    std::int64_t number() const noexcept { return raw_->number; }
    /// The same at all members. A later write has a higher one.
    std::uint64_t version() const noexcept { return raw_->version; }
    /// The member that wrote the value, or "". Of agreed keys: the member that holds the key, if is_held().
    std::string_view member() const noexcept { return raw_->member; }
    /// In a watch: where a later one goes on after this entry.
    std::uint64_t position() const noexcept { return raw_->position; }
    /// Of an event in a log, when its member wrote it, by the clock of that member.
    std::chrono::system_clock::time_point created() const noexcept {
        return std::chrono::system_clock::time_point(std::chrono::milliseconds(raw_->created_ms));
    }
    /// This node wrote the value.
    bool is_own() const noexcept { return (raw_->flags & BRUIT_IS_OWN) != 0; }
    /// Of agreed keys: a member holds it. number() is its fence.
    bool is_held() const noexcept { return (raw_->flags & BRUIT_IS_HELD) != 0; }
    const bruit_entry *raw() const noexcept { return raw_; }

private:
    const bruit_entry *raw_;
};

namespace detail {

/// Walks over a snapshot, which it keeps. `Show` makes of an entry what the program sees.
template <class Show> class entry_iterator {
public:
    using iterator_category = std::input_iterator_tag;
    using value_type = decltype(Show::of(nullptr));
    using difference_type = std::ptrdiff_t;
    using pointer = void;
    using reference = value_type;

    /// The end of every snapshot.
    entry_iterator() noexcept = default;
    explicit entry_iterator(std::shared_ptr<const bruit_entries> entries) noexcept
        : entries_(std::move(entries)), left_(bruit_entries_len(entries_.get())) {}
    value_type operator*() const {
        return Show::of(bruit_entries_at(entries_.get(), bruit_entries_len(entries_.get()) - left_));
    }
    entry_iterator &operator++() noexcept {
        --left_;
        return *this;
    }
    entry_iterator operator++(int) noexcept {
        entry_iterator before = *this;
        --left_;
        return before;
    }
    bool operator==(const entry_iterator &other) const noexcept { return left_ == other.left_; }
    bool operator!=(const entry_iterator &other) const noexcept { return left_ != other.left_; }

private:
    std::shared_ptr<const bruit_entries> entries_;
    std::size_t left_ = 0;
};

struct whole {
    static entry of(const bruit_entry *raw) noexcept { return entry(bruit_entry_ref(raw)); }
};
struct key_only {
    static std::string_view of(const bruit_entry *raw) noexcept { return {static_cast<const char *>(raw->key), raw->key_len}; }
};
struct key_and_value {
    static std::pair<std::string_view, std::string_view> of(const bruit_entry *raw) noexcept {
        return {key_only::of(raw), {static_cast<const char *>(raw->value), raw->len}};
    }
};
struct key_and_number {
    static std::pair<std::string_view, std::int64_t> of(const bruit_entry *raw) noexcept { return {key_only::of(raw), raw->number}; }
};

} // namespace detail

/// The entries of a collection at one moment, in the order of their keys.
class entries {
public:
    using iterator = detail::entry_iterator<detail::whole>;

    /// Takes ownership of a snapshot that bruit_data_list() returned.
    explicit entries(bruit_entries *raw) : raw_(raw, [](bruit_entries *all) noexcept { bruit_entries_free(all); }) {}
    std::size_t size() const noexcept { return bruit_entries_len(raw_.get()); }
    bool empty() const noexcept { return size() == 0; }
    iterator begin() const noexcept { return iterator(raw_); }
    iterator end() const noexcept { return iterator(); }
    /// `index` must be less than size().
    entry operator[](std::size_t index) const noexcept { return detail::whole::of(bruit_entries_at(raw_.get(), index)); }
    const std::shared_ptr<const bruit_entries> &shared() const noexcept { return raw_; }

private:
    std::shared_ptr<const bruit_entries> raw_;
};

/// One write of several, for collection::write().
class change {
public:
    /// A value of a map, or without a value an element of a set.
    static change put(std::string key, std::string value = {}) { return change(std::move(key), std::move(value)); }
    static change erase(std::string key) {
        change made(std::move(key), {});
        made.raw_.flags = BRUIT_WRITE_DELETE;
        return made;
    }
    /// Deletes all keys that begin with this, also of a counter, as far as this node sees them.
    static change erase_all(std::string prefix) {
        change made(std::move(prefix), {});
        made.raw_.flags = BRUIT_WRITE_DELETE | BRUIT_WRITE_PREFIX;
        return made;
    }
    /// Adds to a number of a counter.
    static change add(std::string key, std::int64_t number) {
        change made(std::move(key), {});
        made.raw_.number = number;
        return made;
    }

    /// The value or element expires after this time.
    change &ttl(std::chrono::milliseconds time) noexcept {
        raw_.ttl_ms = static_cast<std::uint64_t>(time.count());
        return *this;
    }
    /// For agreed keys: writes only if the key still has this version, or with 0 if nobody has written or holds it.
    change &if_version(std::uint64_t version) noexcept {
        raw_.flags |= BRUIT_WRITE_IF;
        raw_.version = version;
        return *this;
    }
    /// Writes only if the key still has this version at this node, or with 0 if there is no such key. This is no lock: if
    /// another member writes the key at the same time, the later write wins.
    change &if_local(std::uint64_t version) noexcept {
        raw_.flags |= BRUIT_WRITE_IF_LOCAL;
        raw_.version = version;
        return *this;
    }
    /// Valid as long as this object, if it does not move.
    bruit_write raw() const noexcept {
        bruit_write shown = raw_;
        shown.key = key_.data();
        shown.key_len = key_.size();
        shown.value = value_.data();
        shown.len = value_.size();
        return shown;
    }

private:
    change(std::string key, std::string value) : key_(std::move(key)), value_(std::move(value)) { raw_.size = sizeof raw_; }

    std::string key_, value_;
    bruit_write raw_{};
};

/// What two members have exchanged.
struct exchanged {
    /// The other member.
    std::string member;
    /// How many events, or entries of a collection, came from it and were new here, and how many went to it.
    std::uint64_t received, sent;
    std::chrono::nanoseconds took;

    static exchanged from(const bruit_exchange &raw) {
        return {raw.member, raw.received, raw.sent, std::chrono::nanoseconds(static_cast<std::chrono::nanoseconds::rep>(raw.took_ns))};
    }
};

/// What map, set, counter, log and agreed have in common. All members share a collection by its name. Each has a copy, so reading needs
/// no network. The destructor closes it at this node.
class collection {
public:
    collection(collection &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), sink_(std::move(other.sink_)) {}
    collection &operator=(collection &&other) noexcept {
        std::swap(raw_, other.raw_);
        std::swap(sink_, other.sink_);
        return *this;
    }
    ~collection() { close(); }

    /// Reads a key with all that is known about it.
    std::optional<entry> get(std::string_view key) const {
        const bruit_entry *found = nullptr;
        if (detail::check(bruit_data_get(raw_, key.data(), key.size(), &found)) == 0)
            return std::nullopt;
        return std::optional<entry>(std::in_place, found);
    }
    bool contains(std::string_view key) const {
        return detail::check(bruit_data_get(raw_, key.data(), key.size(), nullptr)) == 1;
    }
    /// All entries whose keys begin with this.
    entries list(std::string_view prefix = {}) const {
        bruit_entries *all = nullptr;
        detail::check(bruit_data_list(raw_, prefix.data(), prefix.size(), &all));
        return entries(all);
    }
    /// All values that members wrote to the key at the same time, the latest first. For a counter, what each has added.
    entries siblings(std::string_view key) const {
        bruit_entries *all = nullptr;
        detail::check(bruit_data_siblings(raw_, key.data(), key.size(), &all));
        return entries(all);
    }
    /// Makes all of these writes, or throws and makes none. Returns a number for wait().
    std::uint64_t write(const std::vector<change> &changes) {
        std::vector<bruit_write> all;
        for (const change &one : changes)
            all.push_back(one.raw());
        std::uint64_t ticket = 0;
        detail::check(bruit_data_write(raw_, all.data(), all.size(), &ticket));
        return ticket;
    }
    /// Waits until other members have a write: how many, BRUIT_MAJORITY or BRUIT_ALL. Without a number from write(), it
    /// waits for all that this node has written so far. Throws BRUIT_E_TIMEOUT.
    void wait(int copies, std::chrono::milliseconds timeout, std::uint64_t ticket = 0) {
        detail::check(bruit_data_wait(raw_, ticket, copies, detail::milliseconds(timeout)));
    }
    /// void(const bruit::entry &) receives the entries whose keys begin with `prefix`, then BRUIT_ENTRY_READY, and then
    /// every change. `from`: entry::position() of an earlier watch, to receive only what has changed since. The watch ends
    /// with this object, or by node::unsubscribe() with the number that is returned.
    std::uint64_t watch(std::string_view prefix, std::function<void(const entry &)> hear, std::uint64_t from = 0) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_on_entry(raw_, prefix.data(), prefix.size(), from, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Compares with another member now: afterwards each of the two has what the other one had. Without a name one is chosen. Throws
    /// BRUIT_E_NOT_FOUND if the member has not opened this, and BRUIT_E_TIMEOUT.
    exchanged exchange(std::chrono::milliseconds timeout, const std::string &member = {}) {
        bruit_exchange done{};
        done.size = sizeof done;
        detail::check(bruit_data_exchange(raw_, member.empty() ? nullptr : member.c_str(), detail::milliseconds(timeout), &done));
        return exchanged::from(done);
    }
    /// How this node chooses the members that it compares with: BRUIT_CHOOSE_ANY, _ROBIN, _OLDEST or _RELIABLE.
    void choose_by(std::uint32_t choice) { detail::check(bruit_data_choose_by(raw_, choice)); }
    void close() noexcept {
        if (raw_ != nullptr)
            bruit_data_close(std::exchange(raw_, nullptr));
    }
    /// Closes it like close(), but throws BRUIT_E_IO if the latest changes could not be written to "data_dir".
    void close_checked() {
        if (raw_ != nullptr)
            detail::check(bruit_data_close(std::exchange(raw_, nullptr)));
    }
    bruit_data *raw() const noexcept { return raw_; }

protected:
    collection(const node &at, std::uint32_t kind, const std::string &name, const config *options) : sink_(at.sink_) {
        detail::check(bruit_data_open(at.raw_, kind, name.c_str(), options ? options->raw() : nullptr, &raw_));
    }
    collection(const node &at, std::uint32_t kind, const std::string &name, const config *options, const bruit_store &store) : sink_(at.sink_) {
        detail::check(bruit_data_open_in(at.raw_, kind, name.c_str(), options ? options->raw() : nullptr, &store, &raw_));
    }
    /// `begin` registers the callback with its data, and returns the result of bruit.
    template <class Begin> std::uint64_t subscribe(std::function<void(const entry &)> hear, Begin begin) {
        auto user = std::make_unique<watcher>(watcher{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(begin(user.get(), &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    bool erase_key(std::string_view key) { return detail::check(bruit_data_delete(raw_, key.data(), key.size())) == 1; }
    void put_for(std::string_view key, std::string_view value, std::chrono::milliseconds ttl) {
        if (ttl.count() == 0)
            detail::check(bruit_data_put(raw_, key.data(), key.size(), value.data(), value.size()));
        else
            write({change::put(std::string(key), std::string(value)).ttl(ttl)});
    }

    bruit_data *raw_ = nullptr;
    std::shared_ptr<detail::sink> sink_;

    struct watcher {
        std::function<void(const entry &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void changed(const bruit_entry *raw, void *user) noexcept {
        watcher *to = static_cast<watcher *>(user);
        try {
            to->hear(entry(bruit_entry_ref(raw)));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void watcher_freed(void *user) noexcept { delete static_cast<watcher *>(user); }
};

/// Keys with values that all members share. If members write a key at the same time, the later write wins.
///
///     bruit::map flags(node, "flags");
///     flags.put("dark", "on");
///     if (auto dark = flags["dark"])
///         std::cout << *dark << '\n';
///     for (auto [key, value] : flags)
///         std::cout << key << '=' << value << '\n';
class map : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_and_value>;

    map(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_MAP, name, options) {}
    /// `ttl`: the value expires after this time.
    void put(std::string_view key, std::string_view value, std::chrono::milliseconds ttl = {}) { put_for(key, value, ttl); }
    std::optional<std::string> operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? std::optional<std::string>(found->value()) : std::nullopt;
    }
    /// Returns whether there was such a key.
    bool erase(std::string_view key) { return erase_key(key); }
    /// Over a snapshot, which later writes do not change.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

/// A set that all members share. If one member adds an element while another one deletes it, it stays.
///
///     bruit::set bans(node, "bans");
///     bans.insert("10.0.0.7", std::chrono::minutes(10));
///     if (bans.contains(address))
///         refuse();
class set : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_only>;

    set(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_SET, name, options) {}
    /// `ttl`: the element expires after this time. To insert it again renews it.
    void insert(std::string_view element, std::chrono::milliseconds ttl = {}) { put_for(element, {}, ttl); }
    /// Returns whether there was such an element.
    bool erase(std::string_view element) { return erase_key(element); }
    /// Over a snapshot, which later writes do not change.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

/// Numbers that all members add to. No addition is lost.
///
///     bruit::counter hits(node, "hits");
///     hits.add("/index.html");
///     std::cout << hits["/index.html"] << '\n';
class counter : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_and_number>;

    counter(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_COUNTER, name, options) {}
    void add(std::string_view key, std::int64_t number = 1) {
        detail::check(bruit_data_add(raw_, key.data(), key.size(), number));
    }
    /// The sum of all that members have added; 0 if there is no such key.
    std::int64_t operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? found->number() : 0;
    }
    /// Over a snapshot, which later writes do not change.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

/// What has happened in an event log: see log::on_activity().
struct activity {
    /// BRUIT_ACTIVITY_*.
    std::uint32_t kind;
    /// BRUIT_ACTIVITY_EXCHANGED: BRUIT_OK, or why it has ended early.
    int status;
    /// The event that was added or has come.
    std::optional<entry> event;
    /// The member that sent the event, or with which events were exchanged.
    std::string member;
    std::optional<exchanged> exchange;
    /// BRUIT_ACTIVITY_MISSED: how many.
    std::uint64_t missed;
};

/// Tries whether a store of the application keeps all promises of bruit_store, and throws what it does not keep. `open` returns the
/// table of the same store each time.
inline void check_store(bruit_open_store_fn open, void *user) { detail::check(bruit_store_check(open, user)); }

/// Events that all members share, each with a topic. Every member gets every event once, and never before an event that its writer had
/// read. In an entry the key() is the topic, and the value() is the data.
///
///     bruit::log orders(node, "orders");
///     orders.append("paid", "order 17");
///     orders.follow("billing", "paid", [&](const bruit::entry &event) {
///         if (event.kind() == BRUIT_ENTRY_PUT) {
///             send_bill(event.value());
///             orders.done("billing", event.position());
///         }
///     });
class log : private collection {
public:
    log(const node &at, const std::string &name, const config *options = nullptr) : collection(at, BRUIT_DATA_LOG, name, options) {}
    /// With a store of the application: see bruit_store in bruit.h.
    log(const node &at, const std::string &name, const bruit_store &store, const config *options = nullptr)
        : collection(at, BRUIT_DATA_LOG, name, options, store) {}
    /// Returns when the event is in the store of this node.
    void append(std::string_view topic, std::string_view data) { put_for(topic, data, {}); }
    /// Several events at once, each as change::put(topic, data), which is much faster. Returns a number for wait().
    using collection::write;
    using collection::wait;
    /// void(const bruit::entry &) receives the events that are kept and whose topics begin with `prefix`, then BRUIT_ENTRY_READY, and
    /// then every new event. BRUIT_ENTRY_GAP: events are missing, as many as number() says.
    using collection::watch;
    /// The same for a reader with a name, which goes on where done() said, also after a restart.
    std::uint64_t follow(const std::string &reader, std::string_view prefix, std::function<void(const entry &)> hear) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_follow(raw_, reader.c_str(), prefix.data(), prefix.size(), &changed, user, &watcher_freed, subscription);
        });
    }
    /// The reader has handled all events before this entry::position().
    void done(const std::string &reader, std::uint64_t position) { detail::check(bruit_data_done(raw_, reader.c_str(), position)); }
    /// void(const bruit::activity &) learns which events this node adds, which come from whom, and what members exchange. `kinds`: bits
    /// BRUIT_ACTIVITY_*, or 0 for all. `prefix` and `member`: only events of such topics, and of this member.
    std::uint64_t on_activity(std::function<void(const activity &)> hear, std::uint32_t kinds = 0, std::string_view prefix = {},
                              const std::string &member = {}) {
        auto user = std::make_unique<observer>(observer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_data_on_activity(raw_, kinds, prefix.data(), prefix.size(), member.empty() ? nullptr : member.c_str(), &happened,
                                             user.get(), &observer_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    using collection::choose_by;
    using collection::exchange;
    /// BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME, or BRUIT_CONCURRENT if neither writer had the other event.
    int compare(const entry &event, const entry &other) const {
        return detail::check(bruit_data_compare(raw_, event.raw(), other.raw()));
    }
    using collection::close;
    using collection::close_checked;
    using collection::raw;

private:
    struct observer {
        std::function<void(const activity &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void happened(const bruit_activity *raw, void *user) noexcept {
        observer *to = static_cast<observer *>(user);
        try {
            activity shown{raw->kind, raw->status, std::nullopt, raw->member, std::nullopt, raw->missed};
            if (raw->event != nullptr)
                shown.event = entry(bruit_entry_ref(raw->event));
            if (raw->exchange != nullptr)
                shown.exchange = exchanged::from(*raw->exchange);
            to->hear(shown);
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void observer_freed(void *user) noexcept { delete static_cast<observer *>(user); }
};

/// State that is computed from the events of a log, each of which counts exactly once.
///
///     bruit::projection<int> total(0, [](int &total, const bruit::entry &event) { total += std::stoi(std::string(event.value())); });
///     orders.watch("", [&](const bruit::entry &event) { total.take(event); }, total.position());
///
/// A snapshot has the state together with the events that are in it. So no event counts twice and none is left out after a restart, and
/// a snapshot also fits another member's copy of the log. All methods may be called from any thread.
template <class State> class projection {
public:
    /// `apply`: void(State &, const bruit::entry &). `version`: of `start` and `apply`; snapshots of another one are not used.
    projection(State start, std::function<void(State &, const entry &)> apply, std::uint32_t version = 1)
        : start_(std::move(start)), apply_(std::move(apply)), version_(version), now_{start_, 0, 0, {}} {}
    /// Applies an event, unless it was applied before. Returns whether it was applied. Take events of all topics, in order. If `apply`
    /// throws, the event does not count as applied.
    bool take(const entry &event) {
        std::lock_guard<std::mutex> guard(lock_);
        if (event.kind() == BRUIT_ENTRY_GAP && event.number() > 0 && !is_replaying_) {
            now_.missing += static_cast<std::uint64_t>(event.number());
            unidentified_ += static_cast<std::uint64_t>(event.number());
            now_.position = event.position();
        } else if (event.kind() == BRUIT_ENTRY_GAP) {
            is_replaying_ = true;
        }
        if (event.kind() != BRUIT_ENTRY_PUT)
            return false;
        std::uint64_t &applied = now_.applied[event.raw()->writer];
        const bool is_new = event.version() > applied;
        if (is_new) {
            apply_(now_.state, event);
            const std::uint64_t skipped = event.version() - applied - 1, reported = skipped < unidentified_ ? skipped : unidentified_;
            now_.missing += skipped - reported;
            unidentified_ -= reported;
            applied = event.version();
        }
        is_replaying_ = !is_new;
        now_.position = event.position();
        return is_new;
    }
    /// A copy of what the events so far have made of the state.
    State state() const { return read([](const computed &from) { return from.state; }); }
    /// Where log::watch() goes on.
    std::uint64_t position() const { return read([](const computed &from) { return from.position; }); }
    /// How many events were never applied, because no member kept them any more.
    std::uint64_t missing() const { return read([](const computed &from) { return from.missing; }); }
    /// Forgets the state. A watch from the beginning computes it again, from the events that are kept.
    void rebuild() {
        std::lock_guard<std::mutex> guard(lock_);
        now_ = computed{start_, 0, 0, {}};
        unidentified_ = 0;
        is_replaying_ = false;
    }
    /// `encode`: std::string(const State &). Write the snapshot to a new file, and rename that, so that there is always a whole one.
    template <class Encode> std::string snapshot(Encode encode) const {
        return read([&](const computed &from) {
            std::string text = "projection " + std::to_string(version_) + ' ' + std::to_string(from.position) + ' ' + std::to_string(from.missing);
            for (const auto &[writer, applied] : from.applied)
                text += ' ' + std::to_string(writer) + ' ' + std::to_string(applied);
            return text + '\n' + encode(from.state);
        });
    }
    /// Goes on from a snapshot. `decode`: State(std::string_view). Returns false if it has another version; then nothing has changed.
    /// Throws BRUIT_E_CORRUPT if it is none.
    template <class Decode> bool restore(std::string_view snapshot, Decode decode) {
        const std::string_view name = "projection";
        const std::size_t end = snapshot.find('\n');
        std::vector<std::uint64_t> numbers;
        if (end != snapshot.npos && snapshot.substr(0, name.size()) == name) {
            const char *at = snapshot.data() + name.size(), *last = snapshot.data() + end;
            for (std::uint64_t number = 0; at < last && *at == ' '; numbers.push_back(number)) {
                const auto read = std::from_chars(at + 1, last, number);
                if (read.ec != std::errc())
                    break;
                at = read.ptr;
            }
            if (at != last)
                numbers.clear();
        }
        if (numbers.size() < 3 || numbers.size() % 2 == 0)
            throw error(BRUIT_E_CORRUPT, "this is no snapshot of a projection");
        if (numbers[0] != version_)
            return false;
        computed found{decode(snapshot.substr(end + 1)), numbers[1], numbers[2], {}};
        for (std::size_t i = 3; i < numbers.size(); i += 2)
            found.applied[numbers[i]] = numbers[i + 1];
        std::lock_guard<std::mutex> guard(lock_);
        now_ = std::move(found);
        unidentified_ = 0;
        is_replaying_ = false;
        return true;
    }

private:
    struct computed {
        State state;
        std::uint64_t position, missing;
        /// How many events of each writer have been applied. They come in order.
        std::map<std::uint64_t, std::uint64_t> applied;
    };
    template <class Read> auto read(Read read) const {
        std::lock_guard<std::mutex> guard(lock_);
        return read(now_);
    }

    const State start_;
    const std::function<void(State &, const entry &)> apply_;
    const std::uint32_t version_;
    mutable std::mutex lock_;
    computed now_;
    /// Events that gaps have reported, and that no later event of their writer has identified yet. They count once.
    std::uint64_t unidentified_ = 0;
    /// The reader has gone back, so the gaps before the next new event may have been counted already.
    bool is_replaying_ = false;
};

/// How many events of each participant are known, for versions of data of your own: see bruit_clock_compare().
///
///     bruit::vector_clock mine, theirs;
///     mine.increment("a");
///     theirs.merge(mine).increment("b");
///     mine.compare(theirs); // BRUIT_BEFORE
class vector_clock {
public:
    vector_clock() = default;
    /// Throws BRUIT_E_INVALID for a text that str() did not return.
    explicit vector_clock(const std::string &text) {
        change([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_clock_merge(text.c_str(), "", buf, cap, len); });
    }
    vector_clock &increment(const std::string &name) {
        return change([&](char *buf, std::size_t cap, std::size_t *len) {
            return bruit_clock_increment(text_.c_str(), name.c_str(), buf, cap, len);
        });
    }
    vector_clock &merge(const vector_clock &other) {
        return change([&](char *buf, std::size_t cap, std::size_t *len) {
            return bruit_clock_merge(text_.c_str(), other.text_.c_str(), buf, cap, len);
        });
    }
    /// BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME or BRUIT_CONCURRENT.
    int compare(const vector_clock &other) const { return detail::check(bruit_clock_compare(text_.c_str(), other.text_.c_str())); }
    std::uint64_t operator[](const std::string &name) const {
        std::uint64_t count = 0;
        detail::check(bruit_clock_get(text_.c_str(), name.c_str(), &count));
        return count;
    }
    /// JSON, such as {"a":3,"b":1}.
    const std::string &str() const noexcept { return text_; }

private:
    template <class Write> vector_clock &change(Write write) {
        text_ = detail::text(write);
        return *this;
    }

    std::string text_ = "{}";
};

/// Makes stamps that order what happens at several members: see bruit_clock_stamp(). Threads may share it.
///
///     static bruit::hybrid_clock clock;
///     std::uint64_t answer = clock.stamp(question);
class hybrid_clock {
public:
    /// With the last stamp of an earlier clock, stamps also rise over a restart.
    explicit hybrid_clock(std::uint64_t after = 0) noexcept : last_(after) {}
    hybrid_clock(const hybrid_clock &) = delete;
    hybrid_clock &operator=(const hybrid_clock &) = delete;
    std::uint64_t stamp(std::uint64_t seen = 0) {
        std::uint64_t made = 0;
        detail::check(bruit_clock_stamp(&last_, seen, &made));
        return made;
    }

private:
    std::uint64_t last_;
};

/// Numbers that all members have added to in the last second, or in another window of time, for rate limits. An addition counts for at
/// least the window, and for at most a tenth of it longer.
///
///     bruit::rate requests(node, "api", 1s);
///     if (requests.add(address) > 5)
///         refuse();
class rate : public collection {
public:
    rate(const node &at, const std::string &name, std::chrono::milliseconds window) : rate(at, name, options(at, window)) {}
    /// Returns the sum in the window, with this addition.
    std::int64_t add(std::string_view key, std::int64_t number = 1) {
        detail::check(bruit_data_add(raw_, key.data(), key.size(), number));
        return (*this)[key];
    }
    std::int64_t operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? found->number() : 0;
    }

private:
    rate(const node &at, const std::string &name, const config &with) : collection(at, BRUIT_DATA_COUNTER, name, &with) {}
    static config options(const node &at, std::chrono::milliseconds window) {
        config made;
        made.set("window", std::to_string(window.count()) + "ms");
        for (const char *limit : {"collection_bytes", "collection_own_bytes"}) made.set(limit, at.get(limit));
        return made;
    }
};

/// A map whose values are themselves collections: bruit::set, bruit::counter or bruit::map. It is one collection of that kind, whose
/// keys have two parts (see bruit_data_write()).
///
///     bruit::map_of<bruit::set> carts(node, "carts");
///     carts["ann"].insert("apple");
///     for (const std::string &item : carts["ann"].keys())
///         std::cout << item << '\n';
///     carts.erase("ann");
template <class Inner> class map_of {
public:
    /// What is under one key. It has the methods of `Inner`, and must not outlive the map.
    class value {
    public:
        template <class... More> void put(std::string_view key, const More &...more) { all_->put(whole(key), more...); }
        template <class... More> void insert(std::string_view element, const More &...more) { all_->insert(whole(element), more...); }
        template <class... More> void add(std::string_view key, const More &...more) { all_->add(whole(key), more...); }
        bool erase(std::string_view key) { return all_->erase(whole(key)); }
        bool contains(std::string_view key) const { return all_->contains(whole(key)); }
        auto operator[](std::string_view key) const { return (*all_)[whole(key)]; }
        /// The entries, with whole keys. map_of::split() takes them apart.
        entries list() const { return all_->list(prefix_); }
        /// The keys, or the elements of a set.
        std::vector<std::string> keys() const {
            std::vector<std::string> found;
            for (const entry &one : list())
                found.emplace_back(one.key().substr(prefix_.size()));
            return found;
        }

    private:
        friend class map_of;
        value(Inner &all, std::string prefix) : all_(&all), prefix_(std::move(prefix)) {}
        std::string whole(std::string_view key) const { return prefix_ + std::string(key); }

        Inner *all_;
        std::string prefix_;
    };

    map_of(const node &at, const std::string &name, const config *options = nullptr) : all_(at, name, options) {}
    value operator[](std::string_view key) { return value(all_, prefix(key)); }
    /// Whether there is anything under the key.
    bool contains(std::string_view key) const { return !all_.list(prefix(key)).empty(); }
    /// Deletes what this node sees under the key, at once. What another member adds there at the same time stays.
    void erase(std::string_view key) { all_.write({change::erase_all(prefix(key))}); }
    /// The keys that have anything under them.
    std::vector<std::string> keys() const {
        std::vector<std::string> found;
        for (const entry &one : all_.list())
            if (auto parts = split(one.key()); parts && (found.empty() || found.back() != parts->first))
                found.push_back(std::move(parts->first));
        return found;
    }
    /// The collection with all entries, to wait for a write, or to watch.
    Inner &all() noexcept { return all_; }

    /// What all whole keys under this key begin with.
    static std::string prefix(std::string_view key) {
        std::string made;
        for (char byte : key)
            if (byte == 0 || byte == 1)
                made += {1, static_cast<char>(byte + 1)};
            else
                made += byte;
        made += '\0';
        return made;
    }
    /// The two parts of a whole key. Nothing: it is not of such a map.
    static std::optional<std::pair<std::string, std::string_view>> split(std::string_view whole) {
        std::string key;
        for (std::size_t at = 0; at < whole.size(); at++) {
            char byte = whole[at];
            if (byte == 0)
                return std::pair(std::move(key), whole.substr(at + 1));
            if (byte == 1) {
                if (++at == whole.size() || whole[at] < 1 || whole[at] > 2)
                    return std::nullopt;
                byte = static_cast<char>(whole[at] - 1);
            }
            key += byte;
        }
        return std::nullopt;
    }

private:
    Inner all_;
};

/// One change of a text: text::watch(). Valid during the callback that receives it.
class edit {
public:
    explicit edit(const bruit_edit *raw) noexcept : raw_(raw) {}

    /// BRUIT_ENTRY_PUT: `deleted()` characters after the first `at()` were replaced by `inserted()`; BRUIT_ENTRY_READY or _GAP.
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::size_t at() const noexcept { return raw_->at; }
    std::size_t deleted() const noexcept { return raw_->deleted; }
    std::string_view inserted() const noexcept { return {raw_->inserted, raw_->len}; }
    std::uint64_t position() const noexcept { return raw_->position; }

private:
    const bruit_edit *raw_;
};

/// A text that members edit together. Positions count Unicode characters, and texts are UTF-8.
///
///     bruit::text notes(node, "notes");
///     notes.insert(0, "hello");
///     notes.erase(0, 1);
///     std::cout << notes.str() << '\n';
class text : protected collection {
public:
    static constexpr std::size_t npos = static_cast<std::size_t>(-1);

    text(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_TEXT, name, options) {}
    using collection::close;
    using collection::raw;
    using collection::wait;

    void insert(std::size_t at, std::string_view characters) {
        detail::check(bruit_text_insert(raw_, at, characters.data(), characters.size()));
    }
    void erase(std::size_t at, std::size_t count) { detail::check(bruit_text_delete(raw_, at, count)); }
    /// How many characters it has.
    std::size_t size() const {
        std::size_t count = 0;
        detail::check(bruit_text_len(raw_, &count));
        return count;
    }
    bool empty() const { return size() == 0; }
    /// Some characters, or all of them.
    std::string str(std::size_t at = 0, std::size_t count = npos) const {
        const bruit_entry *found = nullptr;
        detail::check(bruit_text_read(raw_, at, count, &found));
        return std::string(entry(found).value());
    }
    /// Names the place after the first `at` characters. All members can look up where it is: position().
    bruit_anchor anchor(std::size_t at) const {
        bruit_anchor named{};
        detail::check(bruit_text_anchor(raw_, at, &named));
        return named;
    }
    std::size_t position(const bruit_anchor &anchor) const {
        std::size_t at = 0;
        detail::check(bruit_text_position(raw_, &anchor, &at));
        return at;
    }
    /// void(const bruit::edit &) receives the text as one insertion, then BRUIT_ENTRY_READY, and then every edit. `from`:
    /// edit::position() of an earlier watch, to receive only later edits. The watch ends with this object, or by
    /// node::unsubscribe() with the number that is returned.
    std::uint64_t watch(std::function<void(const edit &)> hear, std::uint64_t from = 0) {
        auto user = std::make_unique<reader>(reader{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_text_on_edit(raw_, from, &edited, user.get(), &reader_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }

private:
    struct reader {
        std::function<void(const edit &)> hear;
        std::shared_ptr<detail::sink> sink;
    };
    static void edited(const bruit_edit *raw, void *user) noexcept {
        reader *to = static_cast<reader *>(user);
        try {
            to->hear(edit(raw));
        } catch (...) {
            to->sink->take(std::current_exception());
        }
    }
    static void reader_freed(void *user) noexcept { delete static_cast<reader *>(user); }
};

/// When a member stands for election: bruit::election, agreed::stand_if().
struct candidacy {
    /// Only while the member has all of this metadata: each "key", "key=value" or "key*=part of the value".
    std::vector<std::string> tags{};
    /// A member that has the tags is asked as well, again after each change of its metadata. An exception says no.
    std::function<bool(const member &)> may_lead{};
    /// When the lead is free, the candidate with the highest priority gets it.
    std::uint32_t priority = 0;
};

/// Keys that a majority of the voters decides about (the option "quorum"). A write is final when the call returns, and throws
/// BRUIT_E_NO_QUORUM if too few voters can be reached. Reading needs no network, and may be old: see refresh().
///
///     bruit::agreed settings(node, "settings");
///     settings.refresh(1s);
///     auto size = settings.get("size");
///     settings.write({bruit::change::put("size", "10").if_version(size ? size->version() : 0)});
class agreed : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_and_value>;

    agreed(const node &at, const std::string &name) : collection(at, BRUIT_DATA_AGREED, name, nullptr) {}
    void put(std::string_view key, std::string_view value) { put_for(key, value, {}); }
    std::optional<std::string> operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? std::optional<std::string>(found->value()) : std::nullopt;
    }
    /// Returns whether there was a value.
    bool erase(std::string_view key) { return erase_key(key); }
    /// Stands for election: see bruit::election. The candidacy ends with this object, or by node::unsubscribe() with the number that
    /// is returned.
    std::uint64_t stand(std::string_view key, std::function<void(const entry &)> hear) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_stand(raw_, key.data(), key.size(), &changed, user, &watcher_freed, subscription);
        });
    }
    /// The same. When the lead is free, the candidate with the highest priority gets it.
    std::uint64_t stand(std::string_view key, std::function<void(const entry &)> hear, std::uint32_t priority) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_stand_with(
                raw_, key.data(), key.size(), priority, &changed, user, &watcher_freed, subscription);
        });
    }
    /// The same, but this member stands only while the condition holds. A leader that may not lead any more calls `hear` first, and
    /// gives the lead back when that has returned.
    std::uint64_t stand_if(std::string_view key, const candidacy &when, std::function<void(const entry &)> hear) {
        std::vector<const char *> tags = detail::pointers(when.tags);
        bruit_candidacy raw{};
        raw.size = sizeof raw;
        raw.priority = when.priority;
        raw.tags = tags.data();
        raw.tag_count = tags.size();
        raw.may_lead = when.may_lead ? &asked : nullptr;
        auto user = std::make_unique<candidate>(watcher{std::move(hear), sink_}, when.may_lead);
        std::uint64_t subscription = 0;
        detail::check(bruit_data_stand_if(raw_, key.data(), key.size(), &raw, &changed, static_cast<watcher *>(user.get()),
                                          &candidate_freed, &subscription));
        user.release(); // bruit owns it now
        return subscription;
    }
    /// Whether this object still holds a key with that fence, as far as this node knows. It takes nanoseconds.
    bool check(std::string_view key, std::uint64_t fence) const noexcept {
        return bruit_data_check(raw_, key.data(), key.size(), fence) == BRUIT_OK;
    }
    /// Returns when this node's copy contains everything that was decided before the call.
    void refresh(std::chrono::milliseconds timeout) { wait(BRUIT_MAJORITY, timeout); }
    /// Over a snapshot, which later writes do not change.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }

private:
    struct candidate : watcher {
        candidate(watcher base, std::function<bool(const member &)> ask) : watcher(std::move(base)), may_lead(std::move(ask)) {}
        std::function<bool(const member &)> may_lead;
    };
    static int asked(const bruit_member *raw, void *user) noexcept {
        candidate *to = static_cast<candidate *>(static_cast<watcher *>(user));
        try {
            return to->may_lead(member(raw)) ? 1 : 0;
        } catch (...) {
            to->sink->take(std::current_exception());
            return 0;
        }
    }
    static void candidate_freed(void *user) noexcept { delete static_cast<candidate *>(static_cast<watcher *>(user)); }
};

/// A lock that one member at a time holds. The destructor gives it back. It must not outlive `keys`.
///
///     bruit::agreed jobs(node, "jobs");
///     bruit::lock nightly(jobs, "nightly", 5s);
///     while (nightly.check() && more_to_do())
///         store.write(next_part(), nightly.fence());
class lock {
public:
    /// Waits until no other member holds the key. Throws BRUIT_E_TIMEOUT, with a timeout of 0 BRUIT_E_BUSY, and BRUIT_E_NO_QUORUM.
    lock(agreed &keys, std::string key, std::chrono::milliseconds timeout) : keys_(keys.raw()), key_(std::move(key)) {
        detail::check(bruit_data_claim(keys_, key_.data(), key_.size(), detail::milliseconds(timeout), &fence_));
    }
    /// The same, but `permits` claims can hold the key at a time. Of those that wait, the highest priority goes first.
    lock(agreed &keys, std::string key, std::chrono::milliseconds timeout, std::uint32_t permits, std::uint32_t priority = 0)
        : keys_(keys.raw()), key_(std::move(key)) {
        detail::check(bruit_data_claim_with(
            keys_, key_.data(), key_.size(), permits, priority, detail::milliseconds(timeout), &fence_));
    }
    lock(lock &&other) noexcept
        : keys_(std::exchange(other.keys_, nullptr)), key_(std::move(other.key_)), fence_(std::exchange(other.fence_, 0)) {}
    lock &operator=(lock &&other) noexcept {
        std::swap(keys_, other.keys_);
        std::swap(key_, other.key_);
        std::swap(fence_, other.fence_);
        return *this;
    }
    ~lock() {
        if (keys_ != nullptr)
            bruit_data_release(keys_, key_.data(), key_.size(), fence_, 0);
    }

    /// Higher than that of every earlier holder. Pass it on with each write, and let the store refuse lower ones than it has seen.
    std::uint64_t fence() const noexcept { return fence_; }
    /// Whether the lock is still held, as far as this node knows. It takes nanoseconds. Once false, it stays false, unless
    /// the voters refuse to hand it over.
    bool check() const noexcept { return bruit_data_check(keys_, key_.data(), key_.size(), fence_) == BRUIT_OK; }
    /// Gives it back, and waits until others can have it. Throws BRUIT_E_LOST if it was lost before.
    void release(std::chrono::milliseconds timeout) {
        bruit_data *keys = std::exchange(keys_, nullptr);
        detail::check(bruit_data_release(keys, key_.data(), key_.size(), fence_, detail::milliseconds(timeout)));
    }
    /// Gives it to a member that waits for it, before all others. Throws BRUIT_E_NOT_FOUND if that member does not wait.
    void hand_over(const std::string &member, std::chrono::milliseconds timeout) {
        detail::check(
            bruit_data_hand_over(keys_, key_.data(), key_.size(), fence_, member.c_str(), detail::milliseconds(timeout)));
        keys_ = nullptr;
    }

private:
    bruit_data *keys_;
    std::string key_;
    std::uint64_t fence_ = 0;
};

/// One of the members that stand for election under the same name leads. The others learn who it is. The destructor gives the lead
/// back.
///
///     bruit::election scheduler(node, "scheduler", [](const bruit::entry &leader) {
///         if (leader.is_own())
///             start_working(leader.number()); // the fence
///         else
///             stop_working(); // leader.member() leads, or with "" nobody
///     });
class election {
public:
    /// void(const bruit::entry &) is called whenever another member leads, or nobody.
    election(const node &at, const std::string &name, std::function<void(const entry &)> hear, std::uint32_t priority = 0)
        : keys_(at, name) {
        keys_.stand({}, std::move(hear), priority);
    }
    /// The same, but this member stands only while the condition holds. All members can say it in the same words:
    ///
    ///     bruit::election writer(node, "writer", {{"role=db"}}, on_leader);
    election(const node &at, const std::string &name, const candidacy &when, std::function<void(const entry &)> hear)
        : keys_(at, name) {
        keys_.stand_if({}, when, std::move(hear));
    }
    /// Whether this member still leads with that fence, as far as this node knows. It takes nanoseconds.
    bool check(std::uint64_t fence) const noexcept { return keys_.check({}, fence); }

private:
    agreed keys_;
};

/// How the objects of a type travel as messages. A program specialises it for its own types, and takes the JSON library of its
/// choice:
///
///     template <> struct bruit::codec<price> {
///         static constexpr const char *name = "Price"; // the topic
///         static constexpr std::uint32_t version = 1;
///         static std::string encode(const price &value) { return nlohmann::json{{"article", value.article}}.dump(); }
///         /// Also reads earlier versions. Throws if it cannot.
///         static price decode(std::string_view value, std::uint32_t version);
///     };
///
///     node.send("b", "Price", bruit::to_message(price{"apple"}));
template <class T> struct codec;

/// The data of a message or of a reply, as Python's bruit.typed and Rust write it: {"version":1,"value":{"article":"apple"}}
template <class T> std::string to_message(const T &value) {
    return "{\"version\":" + std::to_string(codec<T>::version) + ",\"value\":" + codec<T>::encode(value) + "}";
}

/// The object of such data. Throws BRUIT_E_CORRUPT: this is none; BRUIT_E_UNSUPPORTED: it has a later version.
template <class T> T from_message(std::string_view data) {
    auto corrupt = [](const std::string &why) { return error(BRUIT_E_CORRUPT, std::string("this is no ") + codec<T>::name + ": " + why); };
    const std::string_view head = "{\"version\":", middle = ",\"value\":";
    std::uint32_t version = 0;
    if (data.substr(0, head.size()) != head || data.back() != '}')
        throw corrupt("it does not begin with a version");
    const char *first = data.data() + head.size(), *last = data.data() + data.size();
    auto read = std::from_chars(first, last, version);
    data = std::string_view(read.ptr, static_cast<std::size_t>(last - read.ptr));
    if (read.ec != std::errc() || data.substr(0, middle.size()) != middle)
        throw corrupt("it does not begin with a version and a value");
    if (version > codec<T>::version)
        throw error(BRUIT_E_UNSUPPORTED, std::string(codec<T>::name) + " has version " + std::to_string(version) +
                                             ", and this program knows it up to " + std::to_string(codec<T>::version));
    try {
        return codec<T>::decode(data.substr(middle.size(), data.size() - middle.size() - 1), version);
    } catch (const std::exception &why) {
        throw corrupt(why.what());
    }
}

/// void(const T &, const bruit::message &) is called for every object of a type. `on_error` gets the messages that cannot be decoded,
/// with the errors of from_message(). Returns the subscription.
template <class T>
std::uint64_t on_object(node &at, std::function<void(const T &, const message &)> hear, std::function<void(const message &, const error &)> on_error) {
    return at.on_message(codec<T>::name, [hear = std::move(hear), on_error = std::move(on_error)](const message &given) {
        std::optional<T> value;
        try {
            value.emplace(from_message<T>(given.data()));
        } catch (const error &why) {
            return on_error(given, why);
        }
        hear(*value, given);
    });
}

} // inline namespace
} // namespace bruit

#endif // BRUIT_HPP
