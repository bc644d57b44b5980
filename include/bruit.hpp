// bruit for C++17: header-only RAII wrappers around bruit.h, which documents each call in full.
//
//     bruit::config config;
//     config.set("name", "a").set("bind", "127.0.0.1:0").seed("127.0.0.1:18946");
//     bruit::node node(config);
//     node.on_event(BRUIT_EVENT_JOIN, [](const bruit::event &event) { std::cout << event.member()->name() << '\n'; });
//     node.start();
//     for (bruit::member member : node.members())
//         std::cout << member.name() << " at " << member.address() << '\n';
//
// Errors: a failed call throws bruit::error. An exception thrown by a callback never unwinds into the library. It goes
// to the node::on_exception() handler, or else to the log callback, if there is one.
//
// Ownership: handles such as node, config, stream and map are move-only and release their resource on destruction.
// Move assignment releases the target's resource at once. A moved-from handle is empty: its accessors return zero or
// nothing, and its other calls throw.
// Views such as member, event and message borrow their data; each states how long it is valid.
//
// Timeouts and TTLs are std::chrono durations of any unit; see any_duration. Pass bruit::forever to wait without limit,
// or bruit::now not to wait.
//
// Contents:
//
// 1. Timeouts and errors: any_duration, error, outcome, cancel_check
// 2. Identities and descriptor tables: identity, certify, options, counters, errors
// 3. Membership and metadata: to_meta, from_meta, member, members, ring, group
// 4. Events: event, joiner
// 5. Configuration: runtime, config
// 6. Messages, queries and streams: message, reply, query, answer, stream
// 7. The node: node
// 8. Network partitions for tests: cut, heal
// 9. Replicated collections (CRDTs): entry, change, collection, map, set, counter
// 10. Event logs: log, projection
// 11. Logical clocks: vector_clock, hybrid_clock
// 12. Rate limits, nested maps and text: rate, map_of, text
// 13. Consensus, locks and leader election: agreed, lock, election
// 14. Typed messages: codec, to_message, from_message, on_object
// 15. The partitioned cache: cache, cache_op, cache_result

#ifndef BRUIT_HPP
#define BRUIT_HPP

// GCC and Clang continue after #error and bury it under follow-up errors. A missing header stops every compiler.
#if __cplusplus < 201703L && (!defined(_MSVC_LANG) || _MSVC_LANG < 201703L)
#include "bruit.hpp needs C++17 or later. With an older standard, use the C header bruit.h"
#elif !defined(__cpp_exceptions) && !defined(__EXCEPTIONS) && !defined(_CPPUNWIND)
#include "bruit.hpp needs C++ exceptions. Enable them, or use the C header bruit.h"
#endif

// libstdc++'s first header removes the macros min and max. It comes first here, so that they are not brought back.
#include <cstddef>

// Hide the macros of Qt (forever), macOS (check), Windows (min, max), X11 (index) and Perl until the end of this file.
// Names from the C library, such as free and send, are declared in parentheses instead: that stops function-like
// macros, while a macro that only renames them must apply here too, as it does in the calling code.
#pragma push_macro("forever")
#undef forever
#pragma push_macro("check")
#undef check
#pragma push_macro("min")
#undef min
#pragma push_macro("max")
#undef max
#pragma push_macro("index")
#undef index
#pragma push_macro("apply")
#undef apply
#pragma push_macro("list")
#undef list
#pragma push_macro("seed")
#undef seed
#pragma push_macro("watch")
#undef watch

#include "bruit.h"

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <chrono>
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

// The inline namespace carries the version (bruit::node is bruit::v0_1_0::node), so plug-ins built with different
// versions of this header can share a process without symbol clashes. Pass node::raw() between separately built
// components.
#define BRUIT_HPP_NAMED(major, minor, patch) v##major##_##minor##_##patch
#define BRUIT_HPP_NAME(major, minor, patch) BRUIT_HPP_NAMED(major, minor, patch)

namespace bruit {
inline namespace BRUIT_HPP_NAME(BRUIT_VERSION_MAJOR, BRUIT_VERSION_MINOR, BRUIT_VERSION_PATCH) {

// ==== 1. Timeouts and errors =========================================================================================

/// A timeout that never expires. Its value, 139 years, fits in nanoseconds even when added to the current time, and
/// narrows to BRUIT_FOREVER as an int.
inline constexpr std::chrono::milliseconds forever{(std::int64_t{1} << 42) - 1};
/// Another name for bruit::forever, for programs in which Qt defines `forever` as a macro.
inline constexpr std::chrono::milliseconds no_timeout = forever;
/// A zero timeout: the call does not wait.
inline constexpr std::chrono::milliseconds now{0};

/// The type of duration parameters. Any std::chrono::duration converts to it, rounded up to milliseconds and without
/// overflow, so you can pass `deadline - std::chrono::steady_clock::now()` or `std::chrono::hours::max()`.
///
/// - A negative timeout has already expired. It acts like zero, or like 1 ms in calls for which zero is invalid, selects
///   a default or hides the outcome. A timeout above INT_MAX ms (24 days) never expires.
/// - A negative TTL, lifetime, window or lock delay throws BRUIT_E_INVALID, unless the call says otherwise.
class any_duration {
public:
    constexpr any_duration() noexcept = default;
    template <class Rep, class Period> constexpr any_duration(const std::chrono::duration<Rep, Period> &time) {
        const double ms = std::chrono::duration<double, std::milli>(time).count();
        if (ms >= 0x1p63) {
            ms_ = INT64_MAX;
        } else if (ms >= 0) {
            ms_ = static_cast<std::int64_t>(ms);
            ms_ += static_cast<double>(ms_) < ms;
        } else {
            ms_ = -1;
        }
    }
    /// Accepts your own types that convert to std::chrono::milliseconds.
    template <class T, class = std::enable_if_t<std::is_convertible_v<const T &, std::chrono::milliseconds>>>
    constexpr any_duration(const T &time) : any_duration([&]() -> std::chrono::milliseconds { return time; }()) {}

    /// The number of milliseconds, or -1 for any negative duration.
    constexpr std::int64_t count() const noexcept { return ms_; }

private:
    std::int64_t ms_ = 0;
};

/// The std::error_category of the BRUIT_E_* codes.
inline const std::error_category &category() noexcept {
    struct codes final : std::error_category {
        const char *name() const noexcept override { return "bruit"; }
        std::string message(int code) const override { return bruit_strerror(code); }
    };
    static const codes instance;
    return instance;
}

/// Thrown by a failed call. code().value() is a BRUIT_E_* code, and what() describes the cause.
class error : public std::system_error {
public:
    error(int code, const std::string &text) : std::system_error(code, category(), text) {}
    /// The underlying errno, or 0.
    int os() const noexcept { return os_; }
    /// The name of the code, such as "E_TIMEOUT".
    std::string_view name() const noexcept { return bruit_err_name(code().value()); }
    /// Whether the remote application caused the error: its handler failed, did not reply or does not exist. False if
    /// the handler failed with a code that also occurs locally, such as BRUIT_E_NOT_FOUND.
    bool is_remote() const noexcept {
        int value = code().value();
        return value == BRUIT_E_REMOTE || value == BRUIT_E_NO_REPLY || value == BRUIT_E_NO_HANDLER;
    }

    /// Builds the error for the last failed call on this thread.
    static error last(int code) {
        error made(code, bruit_last_error());
        made.os_ = bruit_last_errno();
        return made;
    }

private:
    int os_ = 0;
};

/// The outcome of a call with a completion callback.
class outcome {
public:
    /// Takes the text of a failure from this thread's last error.
    outcome(int status, std::uint64_t result) : result_(result) {
        if (status < 0)
            error_ = error::last(status);
    }
    /// Whether the call succeeded.
    explicit operator bool() const noexcept { return !error_; }
    /// BRUIT_OK or a BRUIT_E_* code.
    int status() const noexcept { return error_ ? error_->code().value() : BRUIT_OK; }
    /// Returns the result, such as a ticket or a fencing token, or throws what the blocking call would have thrown.
    std::uint64_t get() const {
        if (error_)
            throw *error_;
        return result_;
    }

private:
    std::optional<error> error_;
    std::uint64_t result_;
};

/// A completion callback. It runs exactly once, unless the call that takes it throws. That can be after the collection
/// is closed, and as late as in the node's destructor, so what it captures must live that long. See bruit_done_fn.
using done_function = std::function<void(const outcome &)>;

namespace detail {

inline int check(int code) {
    if (code < 0)
        throw error::last(code);
    return code;
}

inline bruit_fd check_fd(bruit_fd fd) { return fd < 0 ? check(static_cast<int>(fd)) : fd; }

/// Returns a `timeout_ms` argument, which is `expired` for a negative timeout.
inline int milliseconds(any_duration timeout, int expired = 0) noexcept {
    if (timeout.count() < 0)
        return expired;
    return timeout.count() > INT32_MAX ? BRUIT_FOREVER : static_cast<int>(timeout.count());
}
/// Returns the `timeout_ms` of a call that must wait for a response, and therefore cannot take 0 as "expired".
inline int response_ms(any_duration timeout) noexcept { return milliseconds(timeout, 1); }

/// Returns an unsigned argument such as `ttl_ms`. `what` names it in the error.
inline std::uint64_t unsigned_ms(any_duration time, const char *what) {
    if (time.count() < 0)
        throw error(BRUIT_E_INVALID, std::string("the ") + what + " is negative: expected 0 or more");
    return static_cast<std::uint64_t>(time.count());
}

/// Returns `*raw`, or a zeroed struct for the null pointer of a moved-from object.
template <class Raw> const Raw &fields(const Raw *raw) noexcept {
    static constexpr Raw blank{};
    return raw ? *raw : blank;
}
inline std::string_view or_empty(const char *text) noexcept { return text ? text : ""; }

inline std::vector<const char *> pointers(const std::vector<std::string> &texts) {
    std::vector<const char *> all;
    for (const std::string &text : texts)
        all.push_back(text.c_str());
    return all;
}

/// Returns the C structs of `items`, which must outlive them.
template <class Item> auto raw_array(const std::vector<Item> &items) {
    std::vector<decltype(items.front().raw())> all;
    for (const Item &item : items)
        all.push_back(item.raw());
    return all;
}

/// Returns the string that `call` writes to a buffer, growing the buffer as needed.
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

/// Routes exceptions from a node's callbacks. Subscriptions share it, so the node object can move.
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
            // An exception from the handler itself has nowhere to go.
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

/// The user data of a completion callback. `Result` is the callback's second parameter in C.
template <class Result, class Function = std::function<void(const outcome &, Result)>> struct completion_of {
    Function done;
    std::shared_ptr<sink> errors;

    /// Calls `begin` with the last four arguments of a C function that takes a completion callback.
    template <class Begin>
    static void start(std::shared_ptr<sink> to, any_duration timeout, Function callback, Begin begin) {
        start(std::move(to), std::move(callback), [&](auto... rest) { return begin(response_ms(timeout), rest...); });
    }
    /// The same with the last three, for a function without a timeout.
    template <class Begin> static void start(std::shared_ptr<sink> to, Function callback, Begin begin) {
        auto user = std::make_unique<completion_of>(completion_of{std::move(callback), std::move(to)});
        check(begin(&finished, user.get(), &freed));
        user.release(); // ownership passed to bruit
    }
    static void finished(int status, Result result, void *user) noexcept {
        completion_of *to = static_cast<completion_of *>(user);
        try {
            if constexpr (std::is_pointer_v<Result>)
                to->done(outcome(status, 0), result);
            else
                to->done(outcome(status, result));
        } catch (...) {
            to->errors->take(std::current_exception());
        }
    }
    static void freed(void *user) noexcept { delete static_cast<completion_of *>(user); }
};
using completion = completion_of<std::uint64_t, done_function>;

/// A collection's handle on its way from node::open_async() to its class.
struct opened {
    bruit_data *raw;
    std::shared_ptr<sink> errors;
};

} // namespace detail

/// While it exists, this thread's blocking calls poll `is_canceled`, and throw BRUIT_E_CANCELED once it returns true. It
/// must not throw. Objects may nest. See bruit_set_cancel_check().
class cancel_check {
public:
    explicit cancel_check(std::function<bool()> is_canceled)
        : is_canceled_(std::move(is_canceled)), outer_(std::exchange(innermost(), this)) {
        bruit_set_cancel_check(&ask, this);
    }
    cancel_check(const cancel_check &) = delete;
    cancel_check &operator=(const cancel_check &) = delete;
    ~cancel_check() {
        innermost() = outer_;
        bruit_set_cancel_check(outer_ ? &ask : nullptr, outer_);
    }

private:
    static cancel_check *&innermost() noexcept {
        static thread_local cancel_check *current = nullptr;
        return current;
    }
    static int ask(void *user) noexcept {
        cancel_check *self = static_cast<cancel_check *>(user);
        return self != nullptr && (self->is_canceled_() || ask(self->outer_));
    }

    std::function<bool()> is_canceled_;
    cancel_check *outer_;
};

// ==== 2. Identities and descriptor tables ============================================================================

/// A range over one of the library's static tables.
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

/// Returns the public key of the identity in `file`, creating the file if it does not exist.
inline std::string identity(const std::string &file) {
    return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
        return bruit_identity(file.c_str(), buffer, cap, len);
    });
}
/// Issues a certificate that binds `name` to a member's identity. With a `lifetime` of 0 it never expires.
inline void certify(const std::string &authority_file, const std::string &member_file, const std::string &cluster,
                    const std::string &name, any_duration lifetime = now) {
    detail::check(bruit_identity_certify(authority_file.c_str(), member_file.c_str(), cluster.c_str(), name.c_str(),
                                         detail::unsigned_ms(lifetime, "lifetime")));
}
/// Returns a certificate for a public key. See bruit_certificate_issue().
inline std::string issue_certificate(const std::string &authority_file, const std::string &public_key, const std::string &cluster,
                                     const std::string &name, const std::string &role, any_duration lifetime = now) {
    return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
        return bruit_certificate_issue(authority_file.c_str(), public_key.c_str(), cluster.c_str(), name.c_str(), role.c_str(),
                                       detail::unsigned_ms(lifetime, "lifetime"), buffer, cap, len);
    });
}
/// Stores a certificate in an existing identity file.
inline void install_certificate(const std::string &file, const std::string &certificate) {
    detail::check(bruit_certificate_install(file.c_str(), certificate.c_str()));
}
/// Returns the revocation of a public key, for node::revoke().
inline std::string issue_revocation(const std::string &authority_file, const std::string &public_key, const std::string &cluster) {
    return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
        return bruit_revocation_issue(authority_file.c_str(), public_key.c_str(), cluster.c_str(), buffer, cap, len);
    });
}

/// Describes all configuration options.
inline table<bruit_option_desc> options() {
    std::size_t count = 0;
    const bruit_option_desc *rows = bruit_option_descs(&count);
    return {rows, count};
}
/// Describes the fields of node::stats(). node::counters() also returns counters added in later versions.
inline table<bruit_stat_desc> counters() {
    std::size_t count = 0;
    const bruit_stat_desc *rows = bruit_stat_descs(&count);
    return {rows, count};
}
/// Describes all error codes, starting with BRUIT_OK.
inline table<bruit_err_desc> errors() {
    std::size_t count = 0;
    const bruit_err_desc *rows = bruit_err_descs(&count);
    return {rows, count};
}

// ==== 3. Membership and metadata =====================================================================================

/// Encodes a metadata value in the text format that all bindings share. T is bool, an integer, a floating-point type or
/// std::chrono::system_clock::time_point.
///
///     node.set_meta({{"load", bruit::to_meta(0.7)}, {"ready", bruit::to_meta(true)}});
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

/// Decodes a value from to_meta(). Throws BRUIT_E_INVALID if it has another type or does not fit in T.
template <class T> T from_meta(std::string_view text) {
    if constexpr (std::is_same_v<T, bool>) {
        int value = 0;
        detail::check(bruit_meta_to_bool(text.data(), text.size(), &value));
        return value != 0;
    } else if constexpr (std::is_integral_v<T>) {
        std::int64_t value = 0;
        detail::check(bruit_meta_to_int(text.data(), text.size(), &value));
        if (static_cast<std::int64_t>(static_cast<T>(value)) != value || (std::is_unsigned_v<T> && value < 0))
            throw error(BRUIT_E_INVALID, "metadata value " + std::string(text) + " is out of range for the requested integer type");
        return static_cast<T>(value);
    } else if constexpr (std::is_floating_point_v<T>) {
        double value = 0;
        detail::check(bruit_meta_to_double(text.data(), text.size(), &value));
        return static_cast<T>(value);
    } else {
        std::uint64_t value = 0;
        detail::check(bruit_meta_to_time(text.data(), text.size(), &value));
        if (std::chrono::duration<double, std::milli>(value) > T::duration::max())
            throw error(BRUIT_E_INVALID, "metadata value " + std::string(text) + " is out of range for the requested time type");
        return T(std::chrono::duration_cast<typename T::duration>(std::chrono::milliseconds(value)));
    }
}

/// A view of one member. Valid as long as the snapshot or event that it came from.
class member {
public:
    explicit member(const bruit_member *raw) noexcept : raw_(raw) {}

    std::string_view name() const noexcept { return detail::or_empty(detail::fields(raw_).name); }
    std::string_view address() const noexcept { return detail::or_empty(detail::fields(raw_).address); }
    std::string_view ip() const noexcept { return detail::or_empty(detail::fields(raw_).ip); }
    std::uint16_t port() const noexcept { return static_cast<std::uint16_t>(detail::fields(raw_).port); }
    /// BRUIT_MEMBER_ALIVE, _SUSPECT, _DEAD or _LEFT.
    std::uint32_t state() const noexcept { return detail::fields(raw_).state; }
    std::string_view state_name() const noexcept { return bruit_member_state_name(detail::fields(raw_).state); }
    bool is_local() const noexcept { return (detail::fields(raw_).flags & BRUIT_MEMBER_LOCAL) != 0; }
    bool is_neighbour() const noexcept { return (detail::fields(raw_).flags & BRUIT_MEMBER_NEIGHBOUR) != 0; }
    std::uint64_t epoch() const noexcept { return detail::fields(raw_).epoch; }
    std::uint64_t incarnation() const noexcept { return detail::fields(raw_).incarnation; }
    std::chrono::milliseconds state_age() const noexcept {
        return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(detail::fields(raw_).state_age_ms));
    }
    /// The round-trip time, or 0 if unknown.
    std::chrono::microseconds rtt() const noexcept {
        return std::chrono::microseconds(static_cast<std::chrono::microseconds::rep>(detail::fields(raw_).rtt_us));
    }
    std::uint32_t app_version() const noexcept { return detail::fields(raw_).app_version; }
    /// The member's bruit protocol version.
    std::uint32_t protocol() const noexcept { return detail::fields(raw_).protocol; }

    /// Returns a metadata value, or std::nullopt if the key is not set.
    std::optional<std::string_view> meta(const std::string &key) const {
        const void *value = nullptr;
        std::size_t len = 0;
        int code = bruit_member_meta(raw_, key.c_str(), &value, &len);
        if (code == BRUIT_E_NOT_FOUND)
            return std::nullopt;
        detail::check(code);
        return std::string_view(static_cast<const char *>(value), len);
    }

    /// Returns a value decoded by from_meta(), as in member.meta<double>("load").
    template <class T> std::optional<T> meta(const std::string &key) const {
        std::optional<std::string_view> value = meta(key);
        return value ? std::optional<T>(from_meta<T>(*value)) : std::nullopt;
    }

    /// Returns all metadata, sorted by key.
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

/// One member's keyring. Keys are given by their IDs, which are the same on all members.
struct member_keys {
    std::string name;
    /// False if the member did not respond in time.
    bool answered;
    /// The keys that the member accepts for decryption.
    std::vector<std::uint64_t> keys;
    /// The key that the member encrypts with, or 0 if it sends plaintext or did not respond.
    std::uint64_t seals;
};

/// An immutable snapshot of the member list.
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

    /// The snapshot's version, comparable with event::view().
    std::uint64_t view() const noexcept { return bruit_members_view(raw_.get()); }
    member local() const noexcept { return member(bruit_members_local(raw_.get())); }
    /// Returns the snapshot as JSON. See bruit_members_json().
    std::string json() const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_members_json(raw_.get(), buffer, cap, len);
        });
    }
    std::optional<member> find(const std::string &name) const {
        const bruit_member *found = bruit_members_find(raw_.get(), name.c_str());
        return found ? std::optional<member>(member(found)) : std::nullopt;
    }
    /// Returns the alive or suspected members whose metadata matches "key" or "key=value".
    std::vector<member> with(const std::string &key_or_key_value) const {
        detail::check(bruit_tag_check(key_or_key_value.c_str()));
        std::vector<const bruit_member *> found(size());
        found.resize(bruit_members_with(raw_.get(), key_or_key_value.c_str(), found.data(), found.size()));
        return std::vector<member>(found.begin(), found.end());
    }

    /// Samples up to `count` distinct members that match all `tags`, excluding this node. Suspected members are chosen
    /// only if there are too few others.
    std::vector<member> random(std::size_t count, const std::vector<std::string> &tags = {}) const {
        std::vector<const char *> pointers = detail::pointers(tags);
        std::vector<const bruit_member *> found(std::min(count, size()));
        for (const char *tag : pointers)
            detail::check(bruit_tag_check(tag));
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

/// Assigns keys to the members of one snapshot by rendezvous hashing.
///
///     bruit::ring(node.members(), {"role=cache"}).owner("user:42")
class ring {
public:
    /// Builds a ring of the alive or suspected members that match all `tags`: "key", "key=value" or "key*=substring".
    explicit ring(const members &of, const std::vector<std::string> &tags = {}) {
        std::vector<const char *> pointers = detail::pointers(tags);
        bruit_ring *raw = nullptr;
        detail::check(bruit_ring_new(of.raw(), pointers.data(), pointers.size(), &raw));
        raw_.reset(raw);
    }

    /// Returns the key's owner, or std::nullopt if the ring is empty. The member is valid as long as the ring.
    std::optional<member> owner(std::string_view key) const {
        const bruit_member *found = bruit_ring_owner(raw_.get(), key.data(), key.size());
        return found ? std::optional<member>(member(found)) : std::nullopt;
    }
    /// Returns up to `count` members in order of preference: the owner, then its replicas.
    std::vector<member> owners(std::string_view key, std::size_t count) const {
        std::vector<const bruit_member *> found(std::min(count, size()));
        bruit_ring_owners(raw_.get(), key.data(), key.size(), found.data(), found.size());
        return std::vector<member>(found.begin(), found.end());
    }
    /// Whether the key's owner differs from its owner in `before`.
    bool moved(const ring &before, std::string_view key) const {
        return detail::check(bruit_ring_moved(raw_.get(), before.raw(), key.data(), key.size())) != 0;
    }
    /// The number of members in the ring.
    std::size_t size() const noexcept { return bruit_ring_owners(raw_.get(), "", 0, nullptr, 0); }

    const bruit_ring *raw() const noexcept { return raw_.get(); }

private:
    struct freed {
        void operator()(bruit_ring *raw) const noexcept { bruit_ring_free(raw); }
    };
    std::unique_ptr<bruit_ring, freed> raw_;
};

/// A change to one metadata key, passed to node::on_meta(). Valid only during the callback.
class meta_change {
public:
    explicit meta_change(const bruit_meta_change *raw) noexcept : raw_(raw) {}

    /// The member's name.
    std::string_view member() const noexcept { return raw_->member; }
    std::string_view key() const noexcept { return raw_->key; }
    /// The new value, or std::nullopt if the member deleted the key, died or left.
    std::optional<std::string_view> value() const noexcept { return shown(raw_->value, raw_->len); }
    /// The previous value, or std::nullopt if the key is new.
    std::optional<std::string_view> before() const noexcept { return shown(raw_->before, raw_->before_len); }

private:
    static std::optional<std::string_view> shown(const void *value, std::size_t len) noexcept {
        if (value == nullptr)
            return std::nullopt;
        return std::string_view(static_cast<const char *>(value), len);
    }

    const bruit_meta_change *raw_;
};

/// A change reported by group::update(). Valid only during the callback.
class group_change {
public:
    explicit group_change(const bruit_group_change *raw) noexcept : raw_(raw) {}

    /// BRUIT_GROUP_JOINED, _LEFT or _UPDATED.
    std::uint32_t kind() const noexcept { return raw_->kind; }
    bruit::member member() const noexcept { return bruit::member(raw_->member); }
    /// Your per-member pointer, which the group stores until the member leaves it.
    void *&data() const noexcept { return *raw_->data; }

private:
    const bruit_group_change *raw_;
};

/// Tracks the members that match a set of tags, and reports changes between calls to update().
class group {
public:
    /// `states` is a mask of bits such as 1 << BRUIT_MEMBER_ALIVE. 0 selects alive and suspected members.
    explicit group(const std::vector<std::string> &tags = {}, std::uint32_t states = 0) {
        std::vector<const char *> pointers = detail::pointers(tags);
        bruit_group *raw = nullptr;
        detail::check(bruit_group_new(pointers.data(), pointers.size(), states, &raw));
        raw_.reset(raw);
    }

    /// Calls `callback(const bruit::group_change &)` on this thread for each change since the last update, and returns
    /// the number of changes. If the callback throws, the remaining changes are still reported, and then the first
    /// exception is rethrown.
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
    /// Your pointer for the member at `index`.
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

// ==== 4. Events ======================================================================================================

/// A view of one event. Valid during the callback, or as long as its taken_event.
class event {
public:
    explicit event(const bruit_event *raw) noexcept : raw_(raw) {}

    /// A BRUIT_EVENT_* value.
    std::uint32_t kind() const noexcept { return detail::fields(raw_).kind; }
    std::string_view name() const noexcept { return bruit_event_name(detail::fields(raw_).kind); }
    /// A mask of BRUIT_CHANGED_* bits.
    std::uint32_t changed() const noexcept { return detail::fields(raw_).changed; }
    std::uint64_t view() const noexcept { return detail::fields(raw_).view; }
    bool has_member() const noexcept { return detail::fields(raw_).member != nullptr; }
    std::optional<bruit::member> member() const { return optional(detail::fields(raw_).member); }
    std::optional<bruit::member> before() const { return optional(detail::fields(raw_).before); }
    /// The metadata keys that were added, changed or deleted.
    std::vector<std::string_view> changed_keys() const {
        std::vector<std::string_view> all;
        for (const char *key = nullptr; (key = bruit_event_next_key(raw_, key)) != nullptr;)
            all.push_back(key);
        return all;
    }
    std::uint64_t id() const noexcept { return detail::fields(raw_).id; }
    std::uint64_t count() const noexcept { return detail::fields(raw_).count; }
    int status() const noexcept { return detail::fields(raw_).status; }
    std::string_view text() const noexcept { return detail::or_empty(detail::fields(raw_).text); }

    const bruit_event *raw() const noexcept { return raw_; }

protected:
    const bruit_event *raw_;

private:
    static std::optional<bruit::member> optional(const bruit_member *raw) {
        return raw ? std::optional<bruit::member>(bruit::member(raw)) : std::nullopt;
    }
};

/// An owned event, returned by node::next_event(). It may outlive the node.
class taken_event : public event {
public:
    explicit taken_event(const bruit_event *raw) noexcept : event(raw), own_(raw) {}
    taken_event(taken_event &&other) noexcept : event(std::exchange(other.raw_, nullptr)), own_(std::move(other.own_)) {}
    taken_event &operator=(taken_event &&other) noexcept {
        raw_ = std::exchange(other.raw_, nullptr);
        own_ = std::move(other.own_);
        return *this;
    }

private:
    struct freed {
        void operator()(const bruit_event *raw) const noexcept { bruit_event_free(raw); }
    };
    std::unique_ptr<const bruit_event, freed> own_;
};

/// A join request, passed to node::on_join(). Valid only during the callback.
class joiner {
public:
    explicit joiner(const bruit_joiner *raw) noexcept : raw_(raw) {}
    /// The joining member, as it describes itself.
    bruit::member member() const noexcept { return bruit::member(raw_->member); }
    /// Sets the reason for a refusal and returns false, so you can write `return joiner.refuse("...")`.
    bool refuse(const std::string &reason) const {
        detail::check(bruit_joiner_refuse(raw_, reason.c_str()));
        return false;
    }
    const bruit_joiner *raw() const noexcept { return raw_; }

private:
    const bruit_joiner *raw_;
};

// ==== 5. Configuration ===============================================================================================

/// A set of threads that several nodes can share. Attach it with config::runtime().
class runtime {
public:
    runtime() { detail::check(bruit_runtime_new(&raw_)); }
    runtime(runtime &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    runtime &operator=(runtime &&other) noexcept {
        runtime taken(std::move(other));
        std::swap(raw_, taken.raw_);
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

/// A node's configuration. Setters can be chained.
class config {
public:
    config() { detail::check(bruit_config_new(&raw_)); }
    config(config &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), log_(std::move(other.log_)) {}
    config &operator=(config &&other) noexcept {
        config taken(std::move(other));
        std::swap(raw_, taken.raw_);
        std::swap(log_, taken.log_);
        return *this;
    }
    ~config() {
        if (raw_)
            bruit_config_free(raw_);
    }

    /// Returns a copy. There is no copy constructor, to prevent accidental copies.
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
    /// Returns the value of an option or of "meta.KEY". "seeds" and "meta" return lists joined by ", ".
    std::string get(const std::string &key) const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_config_get(raw_, key.c_str(), buffer, cap, len);
        });
    }
    config &seed(const std::string &address) {
        detail::check(bruit_config_add_seed(raw_, address.c_str()));
        return *this;
    }
    /// Adds a cluster key of BRUIT_KEY_LEN bytes.
    config &key(std::string_view bytes) {
        detail::check(bruit_config_add_key(raw_, bytes.data(), bytes.size()));
        return *this;
    }
    /// Adds a topic access rule for logs opened with this configuration. See bruit_config_add_rule().
    config &rule(const std::string &topic, const std::string &readers, const std::string &writers) {
        detail::check(bruit_config_add_rule(raw_, topic.c_str(), readers.c_str(), writers.c_str()));
        return *this;
    }
    config &meta(const std::string &key, std::string_view value) {
        const char *data = value.empty() ? "" : value.data(); // a null pointer would delete the key
        detail::check(bruit_config_set_meta(raw_, key.c_str(), data, value.size()));
        return *this;
    }
    /// Removes a key from the initial metadata.
    config &erase_meta(const std::string &key) {
        detail::check(bruit_config_set_meta(raw_, key.c_str(), nullptr, 0));
        return *this;
    }
    config &adopt_sockets(bruit_fd udp_fd, bruit_fd tcp_fd) {
        detail::check(bruit_config_adopt_sockets(raw_, udp_fd, tcp_fd));
        return *this;
    }
    config &runtime(const bruit::runtime &shared) {
        detail::check(bruit_config_set_runtime(raw_, shared.raw()));
        return *this;
    }
    /// Sets the log callback, void(int level, std::string_view target, std::string_view text). Its exceptions are
    /// ignored. An empty function disables logging.
    config &on_log(int max_level, detail::log_function hear) {
        if (!hear) {
            detail::check(bruit_config_on_log(raw_, max_level, nullptr, nullptr, nullptr));
            log_.reset();
            return *this;
        }
        auto shared = std::make_shared<detail::log_function>(std::move(hear));
        auto user = std::make_unique<std::shared_ptr<detail::log_function>>(shared);
        detail::check(bruit_config_on_log(raw_, max_level, &log, user.get(), &log_freed));
        user.release(); // ownership passed to bruit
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
            // A failure in the log callback cannot be logged.
        }
    }
    static void log_freed(void *user) noexcept { delete static_cast<std::shared_ptr<detail::log_function> *>(user); }

    bruit_config *raw_ = nullptr;
    std::shared_ptr<detail::log_function> log_;
};

// ==== 6. Messages, queries and streams ===============================================================================

/// A view of a received message. Valid only during the callback; call keep() to retain it.
class message {
public:
    explicit message(const bruit_message *raw) noexcept : raw_(raw) {}
    std::string_view sender() const noexcept { return detail::or_empty(detail::fields(raw_).sender); }
    std::uint64_t epoch() const noexcept { return detail::fields(raw_).epoch; }
    std::string_view topic() const noexcept { return detail::or_empty(detail::fields(raw_).topic); }
    std::string_view data() const noexcept { return {static_cast<const char *>(detail::fields(raw_).data), detail::fields(raw_).len}; }
    /// A mask of BRUIT_MESSAGE_* bits.
    std::uint32_t flags() const noexcept { return detail::fields(raw_).flags; }
    /// Whether the sender expects reply() or fail().
    bool is_request() const noexcept { return detail::fields(raw_).flags & BRUIT_MESSAGE_REQUEST; }
    /// Whether the message came from node::query().
    bool is_query() const noexcept { return detail::fields(raw_).flags & BRUIT_MESSAGE_QUERY; }
    bool is_broadcast() const noexcept { return detail::fields(raw_).flags & BRUIT_MESSAGE_BROADCAST; }
    /// The broadcast, request or receipt number that the sender's call returned, or 0 if it returned none.
    std::uint64_t number() const noexcept { return detail::fields(raw_).number; }
    /// When a broadcast or query was sent, on this machine's clock. The Unix epoch for other messages.
    std::chrono::system_clock::time_point sent() const noexcept { return time_point(detail::fields(raw_).sent_ms); }
    std::chrono::system_clock::time_point received() const noexcept { return time_point(detail::fields(raw_).received_ms); }
    /// The last hop: the member that passed the message to this node. Empty if that is this node or is no longer
    /// listed.
    std::string through() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_message_through(raw_, buf, cap, len); });
    }
    void reply(std::string_view data) const { detail::check(bruit_message_reply(raw_, data.data(), data.size())); }
    void fail(const std::string &text, int code = BRUIT_E_REMOTE) const {
        detail::check(bruit_message_fail(raw_, code, text.c_str()));
    }
    /// Retains the message without copying its data. If you release a request without replying, the requester gets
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

/// A validator's decision on a broadcast. See node::on_validate().
enum class verdict {
    reject = 0,
    accept = 1,
    /// Deliver locally, but neither forward the broadcast nor retain it for other members.
    here = BRUIT_VALIDATE_HERE,
};

/// An owned message. It may outlive the node.
class kept_message : public message {
public:
    /// Takes ownership of a message from bruit_message_ref(), bruit_node_request() or bruit_node_recv().
    explicit kept_message(bruit_message *raw) noexcept : message(raw), owned_(raw) {}
    kept_message(kept_message &&other) noexcept : message(std::exchange(other.raw_, nullptr)), owned_(std::move(other.owned_)) {}
    kept_message &operator=(kept_message &&other) noexcept {
        raw_ = std::exchange(other.raw_, nullptr);
        owned_ = std::move(other.owned_);
        return *this;
    }

private:
    struct unref {
        void operator()(bruit_message *raw) const noexcept { bruit_message_unref(raw); }
    };
    std::unique_ptr<bruit_message, unref> owned_;
};

/// The outcome of node::request_start(). Valid only during the callback; call get() to retain the reply.
class reply {
public:
    reply(int status, const bruit_message *raw, const char *text) noexcept : status_(status), raw_(raw), text_(text) {}
    /// Whether a reply arrived.
    explicit operator bool() const noexcept { return raw_ != nullptr; }
    /// BRUIT_OK, or the error code of the failed request.
    int status() const noexcept { return status_; }
    std::string_view text() const noexcept { return text_; }
    std::string_view data() const noexcept {
        return raw_ ? std::string_view(static_cast<const char *>(raw_->data), raw_->len) : std::string_view();
    }
    /// Returns the reply, or throws the error that node::request() would throw.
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

/// The result of node::broadcast_wait().
struct reach {
    /// The number of members that delivered the broadcast to their application.
    std::size_t reached;
    /// The number of other members that were listed as alive when it was sent.
    std::size_t listed;
};

/// The parameters of node::query().
struct query {
    std::string topic;
    std::string data;
    /// Query only these members. Empty selects all other members.
    std::vector<std::string> names{};
    /// Query only members that match all of these tags: "key" or "key=value".
    std::vector<std::string> tags{};
    /// How long to collect responses. 0 selects a default based on the cluster size.
    std::chrono::milliseconds timeout{0};
    /// How many other members relay a copy of each response, from 0 to 8.
    std::uint32_t relay = 0;
    /// Any of BRUIT_ACKS and BRUIT_LOOPBACK.
    std::uint32_t flags = 0;
};

/// One result of a query. Valid only during the callback; call keep() to retain a response.
class answer {
public:
    explicit answer(const bruit_answer *raw) noexcept : raw_(raw) {}
    /// A BRUIT_ANSWER_* value.
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::string_view sender() const noexcept { return raw_->sender; }
    /// BRUIT_OK, or the reason why the member did not respond or the query ended.
    int status() const noexcept { return raw_->status; }
    std::string_view text() const noexcept { return raw_->text; }
    std::string_view data() const noexcept {
        return raw_->reply ? std::string_view(static_cast<const char *>(raw_->reply->data), raw_->reply->len) : std::string_view();
    }
    /// Retains the response, or returns std::nullopt if this result has none.
    std::optional<kept_message> keep() const {
        return raw_->reply ? std::optional<kept_message>(std::in_place, bruit_message_ref(raw_->reply)) : std::nullopt;
    }
    /// Totals in the final result: members that were queried, responded, received the query, or were gone before
    /// responding.
    std::size_t asked() const noexcept { return raw_->asked; }
    std::size_t answered() const noexcept { return raw_->answered; }
    std::size_t heard() const noexcept { return raw_->heard; }
    std::size_t gone() const noexcept { return raw_->gone; }
    const bruit_answer *raw() const noexcept { return raw_; }

private:
    const bruit_answer *raw_;
};

inline kept_message message::keep() const { return kept_message(bruit_message_ref(raw_)); }

/// A bidirectional byte stream. One thread may read while another writes. The destructor closes it.
class stream {
public:
    stream() noexcept = default;
    /// Takes ownership of a stream from bruit_node_open_stream() or a stream callback.
    explicit stream(bruit_stream *raw) noexcept : raw_(raw) {}
    stream(stream &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    stream &operator=(stream &&other) noexcept {
        stream taken(std::move(other));
        std::swap(raw_, taken.raw_);
        return *this;
    }
    ~stream() { close(); }

    /// Returns the number of bytes read, or 0 at end of stream. Throws BRUIT_E_TIMEOUT, or BRUIT_E_BUSY with a zero
    /// timeout.
    std::size_t read(void *buf, std::size_t cap, any_duration timeout) {
        return static_cast<std::size_t>(detail::check(bruit_stream_read(raw_, buf, cap, detail::milliseconds(timeout))));
    }
    /// Returns the number of bytes written, which flow control may limit to fewer than data.size().
    std::size_t write(std::string_view data, any_duration timeout) {
        return static_cast<std::size_t>(
            detail::check(bruit_stream_write(raw_, data.data(), data.size(), detail::milliseconds(timeout))));
    }
    /// Writes all of `data`, blocking under backpressure.
    void write_all(std::string_view data) {
        while (!data.empty())
            data.remove_prefix(static_cast<std::size_t>(
                detail::check(bruit_stream_write(raw_, data.data(), data.size(), BRUIT_FOREVER))));
    }
    /// Writes one framed message, which the peer reads whole with read_message().
    void write_message(std::string_view data, any_duration timeout) {
        detail::check(bruit_stream_write_message(raw_, data.data(), data.size(), detail::milliseconds(timeout)));
    }
    /// Reads the next framed message, or returns std::nullopt at end of stream. A message longer than `limit` throws
    /// BRUIT_E_BUFFER and stays available for another read.
    std::optional<std::string> read_message(std::size_t limit, any_duration timeout) {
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
    /// Blocks until end of stream and returns all data.
    std::string read_all() {
        std::string all;
        char part[16384];
        while (int count = detail::check(bruit_stream_read(raw_, part, sizeof part, BRUIT_FOREVER)))
            all.append(part, static_cast<std::size_t>(count));
        return all;
    }
    /// Returns a descriptor that polls readable when read() would not block, or, with BRUIT_STREAM_WRITE, when write()
    /// would not.
    bruit_fd fd(int which = BRUIT_STREAM_READ) const { return detail::check_fd(bruit_stream_fd(raw_, which)); }
    std::string peer() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_stream_peer(raw_, buf, cap, len); });
    }
    std::string topic() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_stream_topic(raw_, buf, cap, len); });
    }
    /// Aborts the stream to signal incomplete data. The peer reads the data that arrived, then gets this error.
    void fail(const std::string &text, int code = BRUIT_E_REMOTE) {
        detail::check(bruit_stream_fail(raw_, code, text.c_str()));
    }
    /// Closes the write direction (half-close).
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

// ==== 7. The node ====================================================================================================

/// Selects the constructor of a minimal member: `bruit::node node(bruit::minimal_t{}, config);`
struct minimal_t {
    explicit minimal_t() = default;
};

/// A member of a cluster. All methods are thread-safe, but moving the object is not.
///
/// Like std::jthread, the destructor stops the node and waits for any running callback. Callbacks can therefore capture
/// `this` of an object whose last data member is the node. Do not destroy a node while holding a lock that a callback
/// takes. Inside one of the node's own callbacks the destructor cannot wait: it calls release() instead, and that
/// callback is the last. Move assignment ends the target's node in the same way.
class node {
public:
    explicit node(const config &from) : sink_(std::make_shared<detail::sink>()) {
        detail::check(bruit_node_new(from.raw_, &raw_));
        sink_->log = from.log_;
    }
    /// Creates a member with only membership and messaging. See bruit_node_new_minimal().
    node(minimal_t, const config &from) : sink_(std::make_shared<detail::sink>()) {
        detail::check(bruit_node_new_minimal(from.raw_, &raw_));
        sink_->log = from.log_;
    }
    node(node &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), sink_(std::move(other.sink_)) {}
    node &operator=(node &&other) noexcept {
        node taken(std::move(other));
        destroy();
        raw_ = nullptr;
        std::swap(raw_, taken.raw_);
        std::swap(sink_, taken.sink_);
        return *this;
    }
    ~node() { destroy(); }

    // --- Lifecycle and membership ---

    /// Binds the sockets, starts the threads and begins joining the seeds.
    void start() { detail::check(bruit_node_start(raw_)); }
    /// Like start(), without blocking. `done` runs on a thread of its own.
    void start_async(done_function done) {
        detail::completion::start(sink_, std::move(done), [&](auto... rest) { return bruit_node_start_async(raw_, rest...); });
    }
    /// Opens a map, set, counter, rate, value_register, flag, text or log without waiting for the disk. A rate takes its
    /// "window" from `options`, and only a log can have a `store`.
    ///
    ///     node.open_async<bruit::log>("orders", [&](const bruit::outcome &, std::optional<bruit::log> log) {
    ///         orders = std::move(log); // empty after a failure
    ///     });
    template <class Data>
    void open_async(const std::string &name, std::function<void(const outcome &, std::optional<Data>)> done,
                    const config *options = nullptr, const bruit_store *store = nullptr) {
        auto adopt = [errors = sink_, hear = std::move(done)](const outcome &result, bruit_data *data) {
            hear(result, data ? std::optional<Data>(std::in_place, detail::opened{data, errors}) : std::nullopt);
        };
        detail::completion_of<bruit_data *>::start(sink_, std::move(adopt), [&](auto... rest) {
            const bruit_config *with = options ? options->raw() : nullptr;
            return store ? bruit_data_open_in_async(raw_, Data::data_kind, name.c_str(), with, store, rest...)
                         : bruit_data_open_async(raw_, Data::data_kind, name.c_str(), with, rest...);
        });
    }
    /// Joins through these addresses, in addition to the seeds, and returns how many responded.
    int join(const std::vector<std::string> &addresses, any_duration timeout) {
        std::vector<const char *> texts = detail::pointers(addresses);
        return detail::check(bruit_node_join(raw_, texts.data(), texts.size(), detail::milliseconds(timeout)));
    }
    /// Like join(), without blocking.
    void join_async(const std::vector<std::string> &addresses, any_duration timeout, done_function done) {
        std::vector<const char *> texts = detail::pointers(addresses);
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_join_async(raw_, texts.data(), texts.size(), rest...);
        });
    }
    /// Pings a member and returns the round-trip time.
    std::chrono::microseconds ping(const std::string &member, any_duration timeout) {
        std::uint64_t took = 0;
        detail::check(bruit_node_ping(raw_, member.c_str(), detail::response_ms(timeout), &took));
        return std::chrono::microseconds(took);
    }
    /// Like ping(), without blocking. `done` gets the round-trip time in microseconds.
    void ping_async(const std::string &member, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_ping_async(raw_, member.c_str(), rest...);
        });
    }
    /// Runs anti-entropy now with `member`, or with a random one if it is empty, and reports what was exchanged.
    bruit_synced sync(const std::string &member, any_duration timeout) {
        bruit_synced synced{};
        synced.size = sizeof synced;
        detail::check(bruit_node_sync(raw_, member.empty() ? nullptr : member.c_str(), detail::response_ms(timeout), &synced));
        return synced;
    }
    /// Like sync(), without blocking. `done` gets bruit_synced::learned.
    void sync_async(const std::string &member, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_sync_async(raw_, member.empty() ? nullptr : member.c_str(), rest...);
        });
    }
    /// Returns the active view, one name per line: the members that this node exchanges broadcasts with directly.
    std::string neighbours() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_node_neighbours(raw_, buf, cap, len); });
    }
    /// Returns the passive view, one address per line: the candidates to replace a lost neighbour.
    std::string passive_view() const {
        return detail::text([&](char *buf, std::size_t cap, std::size_t *len) { return bruit_node_passive_view(raw_, buf, cap, len); });
    }
    /// Returns per-member statistics: last contact, reliability and traffic.
    bruit_about about(const std::string &member) const {
        bruit_about found{};
        found.size = sizeof found;
        detail::check(bruit_node_about(raw_, member.c_str(), &found));
        return found;
    }
    /// Returns the BRUIT_CIPHER_* and BRUIT_WIRE_COMPRESSED bits of this node's packets to a member.
    int about_wire(const std::string &member) const { return detail::check(bruit_node_about_wire(raw_, member.c_str())); }
    /// Waits until the initial view is complete, so that members() lists every member. Throws BRUIT_E_TIMEOUT, or
    /// BRUIT_E_REFUSED with the cluster's reason.
    void settled(any_duration timeout) { detail::check(bruit_node_settled(raw_, detail::milliseconds(timeout))); }
    /// Like settled(), without blocking.
    void settled_async(any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_settled_async(raw_, rest...);
        });
    }
    /// Removes a dead or departed member from every member list immediately.
    void forget(const std::string &member) { detail::check(bruit_node_forget(raw_, member.c_str())); }
    /// Excludes an identity permanently. See bruit_node_revoke().
    void revoke(const std::string &revocation) { detail::check(bruit_node_revoke(raw_, revocation.c_str())); }
    /// Reports a member as failed, which starts a suspicion. See bruit_node_suspect().
    void suspect(const std::string &member) { detail::check(bruit_node_suspect(raw_, member.c_str())); }
    /// Starts a HyParView shuffle now. See bruit_node_shuffle().
    void shuffle() { detail::check(bruit_node_shuffle(raw_)); }
    /// Returns why the cluster refuses to admit this node, or an empty string if it does not.
    std::string refusal() const {
        return detail::text(
            [&](char *buffer, std::size_t cap, std::size_t *len) { return bruit_node_refusal(raw_, buffer, cap, len); });
    }
    /// Suspends probing and membership gossip until resume(). The node still responds. See bruit_node_pause().
    void pause() { detail::check(bruit_node_pause(raw_)); }
    void resume() { detail::check(bruit_node_resume(raw_)); }
    bool is_paused() const { return detail::check(bruit_node_is_paused(raw_)) == 1; }
    /// Leaves gracefully, so that other members need not detect a failure. See bruit_node_leave().
    void leave(any_duration timeout) { detail::check(bruit_node_leave(raw_, detail::milliseconds(timeout))); }
    /// Like leave(), without blocking.
    void leave_async(any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) { return bruit_node_leave_async(raw_, rest...); });
    }
    /// Like stop(), without blocking. `done` runs on a thread of its own.
    void stop_async(done_function done) {
        detail::completion::start(sink_, std::move(done), [&](auto... rest) { return bruit_node_stop_async(raw_, rest...); });
    }
    /// Stops the node, or returns false if it is still stopping after the timeout. Throws BRUIT_E_IO if it stopped but
    /// could not flush to "data_dir", which the destructor cannot report.
    bool stop(any_duration timeout = forever) {
        int code = bruit_node_stop(raw_, detail::milliseconds(timeout));
        if (code == BRUIT_E_TIMEOUT)
            return false;
        detail::check(code);
        return true;
    }
    /// Stops the node, waits for it and frees it. The object is then empty, even if the call throws BRUIT_E_IO.
    void (free)() {
        int code = bruit_node_free(raw_);
        if (code == BRUIT_OK || code == BRUIT_E_IO)
            raw_ = nullptr;
        detail::check(code);
    }
    /// Releases the node without waiting, and leaves the object empty. A running callback may outlast the call.
    void release() {
        detail::check(bruit_node_release(raw_));
        raw_ = nullptr;
    }

    // --- Periodic jobs ---

    /// A job gets the time at which its run was due, in Unix milliseconds, and the fencing token of its lock.
    using periodic_function = std::function<void(std::uint64_t due_ms, std::uint64_t fence)>;
    /// Registers a job that one member runs in each interval. An exception fails only that run. See bruit_node_every().
    void every(const std::string &name, std::chrono::milliseconds interval, periodic_function job,
               std::chrono::milliseconds at = {}, const char *tag = nullptr, std::uint32_t flags = 0) {
        auto user = std::make_unique<periodic>(periodic{std::move(job), sink_});
        auto ms = [](std::chrono::milliseconds time) { return time.count() < 0 ? 0 : static_cast<std::uint64_t>(time.count()); };
        detail::check(bruit_node_every(raw_, name.c_str(), ms(interval), ms(at), tag, flags, &fell_due, user.get(), &periodic_freed));
        user.release(); // ownership passed to bruit
    }
    /// Like every(), on a cron schedule such as "@daily". See bruit_node_cron().
    void cron(const std::string &name, const std::string &expression, periodic_function job,
              const std::string &time_zone = "UTC", const char *tag = nullptr, std::uint32_t flags = 0) {
        auto user = std::make_unique<periodic>(periodic{std::move(job), sink_});
        detail::check(bruit_node_cron(raw_, name.c_str(), expression.c_str(), time_zone.c_str(), tag, flags, &fell_due,
                                      user.get(), &periodic_freed));
        user.release(); // ownership passed to bruit
    }

    // --- State and configuration ---

    /// Returns a BRUIT_NODE_* value.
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

    /// Changes a live option (BRUIT_OPTION_LIVE).
    void set(const std::string &key, const std::string &value) {
        detail::check(bruit_node_set(raw_, key.c_str(), value.c_str()));
    }
    /// Returns the current value of an option, "seeds", "meta" or "meta.KEY".
    std::string get(const std::string &key) const {
        return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
            return bruit_node_get(raw_, key.c_str(), buffer, cap, len);
        });
    }
    /// Applies a new configuration atomically. Returns the changed options that need a restart to take effect.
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

    // --- Raft voters ---

    /// Whether this node is a voter and has caught up. In a rolling restart, wait for this before restarting the next
    /// voter.
    bool is_ready_voter() const { return detail::check(bruit_node_is_ready_voter(raw_)) == 1; }
    /// Returns the voters' names, such as "a,b,c".
    std::string voters() const {
        return detail::text(
            [&](char *buffer, std::size_t cap, std::size_t *len) { return bruit_node_voters(raw_, buffer, cap, len); });
    }
    /// Reconfigures the voters, for example to "a,b,d". Locks and agreed keys are preserved.
    void set_voters(const std::string &names, any_duration timeout) {
        detail::check(bruit_node_set_voters(raw_, names.c_str(), detail::response_ms(timeout)));
    }
    /// Like set_voters(), without blocking.
    void set_voters_async(const std::string &names, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_set_voters_async(raw_, names.c_str(), rest...);
        });
    }
    /// Starts a new voter group after a permanent loss of quorum. All locks are lost. See bruit_node_reset_voters().
    void reset_voters(const std::string &names, any_duration timeout) {
        detail::check(bruit_node_reset_voters(raw_, names.c_str(), detail::response_ms(timeout)));
    }
    /// Like reset_voters(), without blocking.
    void reset_voters_async(const std::string &names, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_reset_voters_async(raw_, names.c_str(), rest...);
        });
    }

    // --- Metadata ---

    /// Updates metadata. One call produces one UPDATE event, and std::nullopt deletes a key:
    ///
    ///     node.set_meta({{"role", "db"}, {"zone", std::nullopt}});
    void set_meta(std::initializer_list<std::pair<std::string, std::optional<std::string>>> changes) {
        std::vector<bruit_kv> all = changed_keys(changes);
        detail::check(bruit_node_set_meta(raw_, all.data(), all.size()));
    }
    /// Updates metadata with a TTL: the keys expire unless you set them again in time.
    void set_meta(std::initializer_list<std::pair<std::string, std::optional<std::string>>> changes, any_duration ttl) {
        std::vector<bruit_kv> all = changed_keys(changes);
        detail::check(bruit_node_set_meta_for(raw_, all.data(), all.size(), detail::unsigned_ms(ttl, "TTL")));
    }
    /// Returns how long ago this node learned the current value of a member's key. Throws BRUIT_E_NOT_FOUND if it has
    /// none.
    std::chrono::milliseconds meta_age(const std::string &member, const std::string &key) const {
        std::uint64_t age = 0;
        detail::check(bruit_node_meta_age(raw_, member.c_str(), key.c_str(), &age));
        return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(age));
    }

    // --- Subscriptions ---
    // Pass the returned ID to unsubscribe().

    /// Reports the current metadata of all live members under the key `prefix`, then every change.
    std::uint64_t on_meta(const std::string &prefix, std::function<void(const meta_change &)> hear) {
        auto user = std::make_unique<meta_hearer>(meta_hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_meta(raw_, prefix.c_str(), &meta_changed, user.get(), &meta_hearer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }

    /// Reports this node's gossip targets and exchanges. Pointers in the argument are valid only during the callback.
    std::uint64_t on_gossip(std::function<void(const bruit_gossip &)> hear) {
        auto user = std::make_unique<gossip_hearer>(gossip_hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_gossip(raw_, &gossiped, user.get(), &gossip_hearer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Like on_gossip(), for the reports in `mask`, a set of BRUIT_TRACE_* bits.
    std::uint64_t on_gossip_with(std::uint32_t mask, std::function<void(const bruit_gossip &)> hear) {
        auto user = std::make_unique<gossip_hearer>(gossip_hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_gossip_with(raw_, mask, &gossiped, user.get(), &gossip_hearer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Calls `tick` every "gossip_interval", also in an idle cluster.
    std::uint64_t on_tick(std::function<void()> tick) {
        return on_gossip_with(BRUIT_TRACE_TICKS, [tick](const bruit_gossip &) { tick(); });
    }
    /// Subscribes to the events in `mask`, a set of BRUIT_EVENT_* bits.
    std::uint64_t on_event(std::uint32_t mask, std::function<void(const event &)> hear) {
        auto user = std::make_unique<listener>(listener{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_event(raw_, mask, &heard, user.get(), &listener_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Subscribes to a topic, or to all topics with "*". If the callback throws while handling a request, the requester
    /// gets BRUIT_E_REMOTE with the exception's message.
    std::uint64_t on_message(const std::string &topic, std::function<void(const message &)> hear) {
        auto user = std::make_unique<hearer>(hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_message(raw_, topic.c_str(), &said, user.get(), &hearer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Like on_message(), with flags. BRUIT_HISTORY first replays the broadcasts that the cluster still retains.
    std::uint64_t on_message_with(const std::string &topic, std::uint32_t flags, std::function<void(const message &)> hear) {
        auto user = std::make_unique<hearer>(hearer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_message_with(raw_, topic.c_str(), flags, &said, user.get(), &hearer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Returns the broadcasts that this node retains for a topic, or for all with "*", including its own.
    std::vector<kept_message> kept(const std::string &topic) {
        std::vector<bruit_message *> raw;
        // More broadcasts may arrive between counting and fetching.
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
    /// Sets admission control for members that join through this node: return true to accept. An exception refuses the
    /// join, with its message as the reason.
    std::uint64_t on_join(std::function<bool(const joiner &)> accepts) {
        auto user = std::make_unique<porter>(porter{std::move(accepts), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_join(raw_, &knocked, user.get(), &porter_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }

    // --- Custom discovery and transports ---
    // An empty function removes a hook.

    /// Supplies additional seeds whenever the node contacts its seeds. The hook may block. If it throws, the node
    /// retries later. See bruit_node_on_seeds().
    void on_seeds(std::function<std::vector<std::string>()> lists) {
        if (!lists) {
            detail::check(bruit_node_on_seeds(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<registry>(registry{[lists](const char *) { return lists(); }, sink_});
        detail::check(bruit_node_on_seeds(raw_, &searched, user.get(), &registry_freed));
        user.release(); // ownership passed to bruit
    }
    /// Keeps the addresses of known members in your own storage. See bruit_node_set_peer_store().
    void set_peer_store(std::function<std::vector<std::string>()> load, std::function<void(const std::vector<std::string> &)> save) {
        auto user = std::make_unique<peer_store>(peer_store{{[load](const char *) { return load(); }, sink_}, std::move(save)});
        detail::check(bruit_node_set_peer_store(raw_, &peers_loaded, &peers_saved, user.get(), &peer_store_freed));
        user.release(); // ownership passed to bruit
    }
    /// Writes at most `cap` bytes to `output` and returns their number, or 0 on failure.
    using block_function = std::function<std::size_t(std::string_view input, char *output, std::size_t cap)>;
    /// Sets your own packet compressor. An exception counts as a failure. See bruit_node_set_compressor().
    void set_compressor(block_function compress, block_function decompress) {
        auto user = std::make_unique<compressor>(std::move(compress), std::move(decompress));
        detail::check(bruit_node_set_compressor(raw_, &coded<0>, &coded<1>, user.get(), &compressor_freed));
        user.release(); // ownership passed to bruit
    }
    /// Replaces the system resolver: the hook maps a host name to IP addresses, and may run on several threads at once.
    /// An exception fails the lookup. See bruit_node_on_resolve().
    void on_resolve(std::function<std::vector<std::string>(const std::string &)> resolves) {
        if (!resolves) {
            detail::check(bruit_node_on_resolve(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<registry>(registry{std::move(resolves), sink_});
        detail::check(bruit_node_on_resolve(raw_, &searched, user.get(), &registry_freed));
        user.release(); // ownership passed to bruit
    }
    /// Replaces outgoing connects: the hook returns a connected stream socket for an address, or -1 with errno set, and
    /// may run on several threads at once. An exception fails the connection. See bruit_node_on_dial().
    void on_dial(std::function<bruit_fd(const std::string &)> dials) {
        if (!dials) {
            detail::check(bruit_node_on_dial(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<dialer>(dialer{std::move(dials), sink_});
        detail::check(bruit_node_on_dial(raw_, &dialed, user.get(), &dialer_freed));
        user.release(); // ownership passed to bruit
    }
    /// Hands the node a connected stream socket that you accepted. bruit takes ownership. See bruit_node_accept().
    void (accept)(bruit_fd connection) { detail::check(bruit_node_accept(raw_, connection)); }
    /// Replaces the node's sockets: the hook gets each outgoing packet with its destination address, and you pass it to
    /// deliver() on that node. Call this before start(). See bruit_node_on_send().
    void on_send(std::function<void(const std::string &, std::string_view)> carries) {
        if (!carries) {
            detail::check(bruit_node_on_send(raw_, nullptr, nullptr, nullptr));
            return;
        }
        auto user = std::make_unique<carrier>(carrier{std::move(carries), sink_});
        detail::check(bruit_node_on_send(raw_, &carried, user.get(), &carrier_freed));
        user.release(); // ownership passed to bruit
    }
    /// Delivers a packet from the node at address `from`. See bruit_node_deliver().
    void deliver(const std::string &from, std::string_view packet) {
        detail::check(bruit_node_deliver(raw_, from.c_str(), packet.data(), packet.size()));
    }

    // --- Broadcasts ---

    /// Validates other members' broadcasts on a topic, or on all with "*", before this node forwards them. Returning
    /// false or throwing rejects the broadcast. Returns the subscription ID.
    std::uint64_t on_validate(const std::string &topic, std::function<bool(const message &)> accepts) {
        auto user = std::make_unique<judge>(judge{std::move(accepts), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_validate(raw_, topic.c_str(), &judged, user.get(), &judge_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Like the overload above, but the validator can also return verdict::here.
    std::uint64_t on_validate(const std::string &topic, std::function<verdict(const message &)> decides) {
        auto user = std::make_unique<referee>(referee{std::move(decides), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_validate(raw_, topic.c_str(), &decided, user.get(), &referee_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Broadcasts to all members but those in `except`, which still forward it. Returns the broadcast's number.
    std::uint64_t broadcast_with(const std::string &topic, std::string_view data, const std::vector<std::string> &except = {},
                                 std::uint32_t flags = 0) {
        std::vector<const char *> names;
        for (const std::string &name : except)
            names.push_back(name.c_str());
        std::uint64_t number = 0;
        detail::check(bruit_node_broadcast_with(raw_, topic.c_str(), data.data(), data.size(), flags, names.data(), names.size(), &number));
        return number;
    }
    /// Broadcasts to all members. Flags: BRUIT_LOOPBACK, BRUIT_ORDERED, BRUIT_WAIT.
    void broadcast(const std::string &topic, std::string_view data, std::uint32_t flags = 0) {
        detail::check(bruit_node_broadcast(raw_, topic.c_str(), data.data(), data.size(), flags));
    }
    /// Broadcasts several messages, all or none. See bruit_node_broadcast_many().
    void broadcast_many(const std::string &topic, const std::vector<std::string_view> &payloads, std::uint32_t flags = 0) {
        std::vector<const void *> data;
        std::vector<std::size_t> lens;
        for (std::string_view payload : payloads) {
            data.push_back(payload.data());
            lens.push_back(payload.size());
        }
        detail::check(bruit_node_broadcast_many(raw_, topic.c_str(), data.data(), lens.data(), lens.size(), flags));
    }
    /// Broadcasts and waits until the members' applications have received it. A member that is not counted before the
    /// timeout may still have it. Flags: BRUIT_LOOPBACK, BRUIT_ORDERED.
    reach broadcast_wait(const std::string &topic, std::string_view data, any_duration timeout, std::uint32_t flags = 0) {
        reach all{};
        detail::check(bruit_node_broadcast_wait(raw_, topic.c_str(), data.data(), data.size(), flags, detail::milliseconds(timeout),
                                                &all.reached, &all.listed));
        return all;
    }
    /// Like broadcast_wait(), without blocking. `done` gets the number of listed members that were not reached.
    void broadcast_wait_async(const std::string &topic, std::string_view data, any_duration timeout, done_function done,
                              std::uint32_t flags = 0) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_node_broadcast_wait_async(raw_, topic.c_str(), data.data(), data.size(), flags, rest...);
        });
    }

    // --- Direct messages, queries and requests ---

    /// Sends a message to one member. Flags: BRUIT_RELIABLE, BRUIT_WAIT, or 0 for a best-effort datagram.
    void (send)(const std::string &member, const std::string &topic, std::string_view data, std::uint32_t flags = BRUIT_RELIABLE) {
        detail::check(bruit_node_send(raw_, member.c_str(), topic.c_str(), data.data(), data.size(), flags));
    }
    /// Sends reliably and returns a receipt ID. A BRUIT_EVENT_RECEIPT with that id() reports the outcome: a status() of
    /// BRUIT_OK confirms delivery, and any other gives the reason why the member may not have the message.
    std::uint64_t send_with_receipt(const std::string &member, const std::string &topic, std::string_view data) {
        bruit_out out = parcel(topic, data, BRUIT_RECEIPT);
        out.member = member.c_str();
        submit(out);
        return out.id;
    }
    /// Sends to all other members that match `tag`, "key" or "key=value", and returns their number.
    int send_to_holders(const std::string &tag, const std::string &topic, std::string_view data, std::uint32_t flags = BRUIT_RELIABLE) {
        bruit_out out = parcel(topic, data, flags);
        out.tag = tag.c_str();
        return submit(out);
    }
    /// Sends to each listed member and returns their status codes, in order. With BRUIT_RECEIPT, `receipts` gets the
    /// receipt IDs, as in send_with_receipt().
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
    /// Queries all other members, or those that match. The callback gets each result, then a final one. Returns an ID
    /// for cancel().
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
        raw.timeout_ms = detail::response_ms(what.timeout);
        raw.relay = what.relay;
        auto user = std::make_unique<asker>(asker{std::move(hear), sink_});
        std::uint64_t id = 0;
        detail::check(bruit_node_query_start(raw_, &raw, &answered, user.get(), &asker_freed, &id));
        user.release(); // ownership passed to bruit
        return id;
    }
    /// Cancels a request or a query.
    void cancel(std::uint64_t id) { detail::check(bruit_node_cancel(raw_, id)); }
    /// Sends a request and blocks until the reply arrives.
    kept_message request(const std::string &member, const std::string &topic, std::string_view data, any_duration timeout) {
        bruit_message *reply = nullptr;
        detail::check(bruit_node_request(raw_, member.c_str(), topic.c_str(), data.data(), data.size(), detail::response_ms(timeout), &reply));
        return kept_message(reply);
    }
    /// Sends a request without blocking. The callback gets the reply or the error, unless the node stops first. Returns
    /// an ID for cancel().
    std::uint64_t request_start(const std::string &member, const std::string &topic, std::string_view data, any_duration timeout, std::function<void(const reply &)> hear) {
        bruit_out out = parcel(topic, data, 0);
        out.member = member.c_str();
        out.timeout_ms = detail::response_ms(timeout);
        auto user = std::make_unique<requester>(requester{std::move(hear), sink_});
        std::uint64_t id = 0;
        detail::check(bruit_node_request_start(raw_, &out, &replied, user.get(), &requester_freed, &id));
        user.release(); // ownership passed to bruit
        return id;
    }
    /// Sends a request without blocking. The future yields the reply, or throws like request(), or throws
    /// BRUIT_E_CANCELED if the node stops first. The callback thread completes the future, so never wait for it in a
    /// callback or on the thread that calls dispatch().
    std::future<kept_message> request_async(const std::string &member, const std::string &topic, std::string_view data, any_duration timeout) {
        auto promised = std::make_shared<promise>();
        std::future<kept_message> answer = promised->answer.get_future();
        request_start(member, topic, data, timeout, [promised](const reply &reply) { promised->keep(reply); });
        return answer;
    }
    /// Receives up to `max` messages without a callback; the result is empty on timeout. The first call subscribes to
    /// all topics, so call it once before start() to miss nothing.
    std::vector<kept_message> (recv)(std::size_t max, any_duration timeout) {
        std::vector<bruit_message *> raw(max);
        std::vector<kept_message> taken;
        taken.reserve(max);
        int count = detail::check(bruit_node_recv(raw_, raw.data(), max, detail::milliseconds(timeout)));
        for (int n = 0; n < count; n++)
            taken.emplace_back(raw[static_cast<std::size_t>(n)]);
        return taken;
    }

    // --- Streams ---

    /// Opens a byte stream to a member. Flags: BRUIT_COMPRESS.
    stream open_stream(const std::string &member, const std::string &topic, std::uint32_t flags = 0) {
        bruit_stream *opened = nullptr;
        detail::check(bruit_node_open_stream(raw_, member.c_str(), topic.c_str(), flags, &opened));
        return stream(opened);
    }
    /// Accepts incoming streams on a topic, or on all with "*". Returns the subscription ID.
    std::uint64_t on_stream(const std::string &topic, std::function<void(stream)> take) {
        auto user = std::make_unique<taker>(taker{std::move(take), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_node_on_stream(raw_, topic.c_str(), &given, user.get(), &taker_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }

    // --- Callback control ---

    /// Ends a subscription, waiting for its callback if another thread is running it.
    void unsubscribe(std::uint64_t subscription) { detail::check(bruit_node_unsubscribe(raw_, subscription)); }
    /// Sets the handler for exceptions thrown by callbacks. It runs on the thread that ran the callback.
    void on_exception(detail::exception_function handle) {
        if (!sink_)
            throw error(BRUIT_E_HANDLE, "the node object is empty: it was moved from");
        auto shared = std::make_shared<detail::exception_function>(std::move(handle));
        std::lock_guard<std::mutex> guard(sink_->lock);
        sink_->handler = std::move(shared);
    }

    // --- Event loop integration, for dispatch mode "manual" ---

    /// Returns a descriptor that polls readable while events are pending. Do not read, write or close it.
    bruit_fd event_fd() const { return detail::check_fd(bruit_node_event_fd(raw_)); }
    /// Runs callbacks for up to `max` pending events (0: all that are pending now), and returns their number.
    int dispatch(int max = 0) { return detail::check(bruit_node_dispatch(raw_, max)); }
    /// Waits for pending events. Returns false after the timeout, wakeup() or a signal.
    bool wait(any_duration timeout) {
        return detail::check(bruit_node_wait(raw_, detail::milliseconds(timeout))) == 1;
    }
    /// Interrupts wait() or recv().
    void wakeup() { detail::check(bruit_node_wakeup(raw_)); }
    /// Takes one pending event without running its callbacks. Use either this or dispatch().
    std::optional<taken_event> next_event() {
        const bruit_event *taken = nullptr;
        if (detail::check(bruit_node_next_event(raw_, &taken)) == 0)
            return std::nullopt;
        return std::optional<taken_event>(std::in_place, taken);
    }

    // --- The member list ---

    /// Returns a snapshot of the member list.
    bruit::members members() const {
        bruit_members *snapshot = nullptr;
        detail::check(bruit_node_members(raw_, &snapshot));
        return bruit::members(snapshot);
    }
    /// The version of the current view.
    std::uint64_t view() const noexcept { return bruit_node_view(raw_); }

    // --- Key rotation ---
    // Calls affect this node, or all members with BRUIT_KEYS_EVERYWHERE, and return their keyrings.

    /// Adds a key for decryption.
    std::vector<member_keys> install_key(std::string_view key, std::uint32_t flags = 0,
                                         any_duration timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_install(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    /// Starts encrypting with an installed key.
    std::vector<member_keys> use_key(std::string_view key, std::uint32_t flags = 0, any_duration timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_use(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    /// Removes a key, so that packets encrypted with it are rejected.
    std::vector<member_keys> remove_key(std::string_view key, std::uint32_t flags = 0,
                                        any_duration timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_remove(raw_, key.data(), key.size(), flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    std::vector<member_keys> keys(std::uint32_t flags = 0, any_duration timeout = forever) {
        bruit_keys *keys = nullptr;
        detail::check(bruit_keys_list(raw_, flags, detail::milliseconds(timeout), &keys));
        return told(keys);
    }
    /// Like install_key(), without blocking. `done` gets the number of members that did not respond.
    void install_key_async(std::string_view key, std::uint32_t flags, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_keys_install_async(raw_, key.data(), key.size(), flags, rest...);
        });
    }
    /// Like use_key(), without blocking. `done` gets the number of members that did not respond.
    void use_key_async(std::string_view key, std::uint32_t flags, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_keys_use_async(raw_, key.data(), key.size(), flags, rest...);
        });
    }
    /// Like remove_key(), without blocking. `done` gets the number of members that did not respond.
    void remove_key_async(std::string_view key, std::uint32_t flags, any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_keys_remove_async(raw_, key.data(), key.size(), flags, rest...);
        });
    }
    /// Like keys(), without blocking. The rules of done_function apply.
    void keys_async(std::uint32_t flags, any_duration timeout,
                    std::function<void(const outcome &, std::vector<member_keys>)> callback) {
        auto done = [hear = std::move(callback)](const outcome &result, const bruit_keys *report) {
            hear(result, report ? keyrings(report) : std::vector<member_keys>());
        };
        detail::completion_of<const bruit_keys *>::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_keys_list_async(raw_, flags, rest...);
        });
    }

    // --- Metrics ---

    /// Returns the current value of every counter. The names and descriptions are static strings.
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
    /// Returns the counters and cluster state in the Prometheus text format. See bruit_node_metrics().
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
    std::uint64_t (stat)(const std::string &counter) const {
        std::uint64_t value = 0;
        detail::check(bruit_node_stat(raw_, counter.c_str(), &value));
        return value;
    }

    bruit_node *raw() const noexcept { return raw_; }

private:
    friend class collection;

    /// Callbacks may use this object until the node has stopped, so do not modify it before then.
    void destroy() const noexcept {
        if (raw_ && bruit_node_free(raw_) == BRUIT_E_DEADLOCK)
            bruit_node_release(raw_);
    }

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

    /// The result points into `changes`.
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
            bruit_message_fail(raw, BRUIT_E_REMOTE, text); // fails harmlessly if the handler already replied
    }
    static void hearer_freed(void *user) noexcept { delete static_cast<hearer *>(user); }

    static std::vector<member_keys> told(bruit_keys *raw) {
        struct freed {
            void operator()(bruit_keys *keys) const noexcept { bruit_keys_free(keys); }
        };
        std::unique_ptr<bruit_keys, freed> keys(raw);
        return keyrings(raw);
    }
    static std::vector<member_keys> keyrings(const bruit_keys *raw) {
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

    /// A promise that is never broken: if no reply arrives, the destructor stores an exception.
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
                answer.set_exception(std::make_exception_ptr(error(BRUIT_E_CANCELED, "the node stopped before the reply arrived")));
            } catch (...) {
                // Out of memory: the future throws std::future_error with broken_promise instead.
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
            // A malformed address is reported like an exception from the hook.
            for (const std::string &address : by->find(search->host))
                detail::check(bruit_search_add(search, address.c_str()));
            return BRUIT_OK;
        } catch (...) {
            by->sink->take(std::current_exception());
            return BRUIT_E_APPLICATION;
        }
    }
    static void registry_freed(void *user) noexcept { delete static_cast<registry *>(user); }

    struct peer_store {
        registry loader;
        std::function<void(const std::vector<std::string> &)> save;
    };
    static int peers_loaded(const bruit_search *search, void *user) noexcept {
        return searched(search, &static_cast<peer_store *>(user)->loader);
    }
    static int peers_saved(const char *const *addresses, std::size_t count, void *user) noexcept {
        peer_store *to = static_cast<peer_store *>(user);
        try {
            to->save(std::vector<std::string>(addresses, addresses + count));
            return BRUIT_OK;
        } catch (...) {
            to->loader.sink->take(std::current_exception());
            return BRUIT_E_APPLICATION;
        }
    }
    static void peer_store_freed(void *user) noexcept { delete static_cast<peer_store *>(user); }

    using compressor = std::pair<block_function, block_function>;
    template <std::size_t Which>
    static std::size_t coded(const void *input, std::size_t len, void *output, std::size_t cap, void *user) noexcept {
        try {
            const block_function &call = std::get<Which>(*static_cast<compressor *>(user));
            return call({static_cast<const char *>(input), len}, static_cast<char *>(output), cap);
        } catch (...) {
            return 0;
        }
    }
    static void compressor_freed(void *user) noexcept { delete static_cast<compressor *>(user); }

    struct dialer {
        std::function<bruit_fd(const std::string &)> dial;
        std::shared_ptr<detail::sink> sink;
    };
    static bruit_fd dialed(const char *address, void *user) noexcept {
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
    struct periodic {
        periodic_function job;
        std::shared_ptr<detail::sink> sink;
    };
    static int fell_due(std::uint64_t due_ms, std::uint64_t fence, void *user) noexcept {
        periodic *own = static_cast<periodic *>(user);
        try {
            own->job(due_ms, fence);
            return BRUIT_OK;
        } catch (...) {
            own->sink->take(std::current_exception());
            return BRUIT_E_APPLICATION;
        }
    }
    static void periodic_freed(void *user) noexcept { delete static_cast<periodic *>(user); }

    friend node join(const std::string &options, any_duration timeout);
    friend node worker(const std::string &directory, const config &from, any_duration timeout);
    explicit node(std::shared_ptr<detail::sink> errors) noexcept : sink_(std::move(errors)) {}
    void take_log(const config &from) { sink_->log = from.log_; }

    bruit_node *raw_ = nullptr;
    std::shared_ptr<detail::sink> sink_;
};

/// Creates a node of edition 2, starts it, and waits until it has joined its cluster. `options` is the text of a
/// configuration file. Throws the errors of bruit_join().
///
///     bruit::node node = bruit::join("seeds = 10.0.0.1\nkey = ${CLUSTER_KEY}", 30s);
inline node join(const std::string &options, any_duration timeout) {
    node joined(std::make_shared<detail::sink>());
    detail::check(bruit_join(options.c_str(), detail::milliseconds(timeout), &joined.raw_));
    return joined;
}

/// Starts the node of one process of a prefork server. Throws the errors of bruit_worker().
///
///     bruit::node node = bruit::worker("/var/lib/shop", bruit::config(), 30s);
inline node worker(const std::string &directory, const config &from, any_duration timeout) {
    node started(std::make_shared<detail::sink>());
    started.take_log(from);
    detail::check(bruit_worker(directory.c_str(), from.raw(), detail::milliseconds(timeout), &started.raw_));
    return started;
}

// ==== 8. Network partitions for tests ================================================================================

/// Partitions two nodes in this process until heal(). Datagrams are dropped and connections stall, without errors. With
/// `one_way`, only traffic from `a` to `b` is dropped.
inline void cut(node &a, node &b, bool one_way = false) {
    detail::check(bruit_node_cut(a.raw(), b.raw(), one_way ? BRUIT_CUT_ONE_WAY : 0));
}
/// Heals the partition between two nodes, in both directions.
inline void heal(node &a, node &b) { detail::check(bruit_node_heal(a.raw(), b.raw())); }
/// Heals all partitions in this process.
inline void heal() { detail::check(bruit_node_heal(nullptr, nullptr)); }

// ==== 9. Replicated collections (CRDTs) ==============================================================================

/// An immutable, reference-counted entry of a collection. It may outlive the collection.
class entry {
public:
    /// Takes ownership of an entry from bruit_data_get() or bruit_entry_ref().
    explicit entry(const bruit_entry *raw) noexcept : raw_(raw) {}
    entry(const entry &other) noexcept : raw_(bruit_entry_ref(other.raw_)) {}
    entry(entry &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)) {}
    entry &operator=(entry other) noexcept {
        std::swap(raw_, other.raw_);
        return *this;
    }
    ~entry() { bruit_entry_unref(raw_); }

    /// A BRUIT_ENTRY_* value.
    std::uint32_t kind() const noexcept { return detail::fields(raw_).kind; }
    std::string_view key() const noexcept { return {static_cast<const char *>(detail::fields(raw_).key), detail::fields(raw_).key_len}; }
    std::string_view value() const noexcept { return {static_cast<const char *>(detail::fields(raw_).value), detail::fields(raw_).len}; }
    /// A counter's value.
    std::int64_t number() const noexcept { return detail::fields(raw_).number; }
    /// The write's version, which is the same on all members. A later write has a higher version.
    std::uint64_t version() const noexcept { return detail::fields(raw_).version; }
    /// The member that wrote the value, or "". For an agreed key with is_held(), the holder.
    std::string_view member() const noexcept { return detail::or_empty(detail::fields(raw_).member); }
    /// In a watch, the position from which a later watch can resume after this entry.
    std::uint64_t position() const noexcept { return detail::fields(raw_).position; }
    /// For a log event, when it was written, on the writer's clock.
    std::chrono::system_clock::time_point created() const noexcept {
        return std::chrono::system_clock::time_point(std::chrono::milliseconds(detail::fields(raw_).created_ms));
    }
    /// Whether this node wrote the value.
    bool is_own() const noexcept { return (detail::fields(raw_).flags & BRUIT_IS_OWN) != 0; }
    /// For an agreed key, whether a member holds it. number() is then the fencing token.
    bool is_held() const noexcept { return (detail::fields(raw_).flags & BRUIT_IS_HELD) != 0; }
    /// In agreed::watch_since(), whether this is the last reported change of its transaction.
    bool ends_transaction() const noexcept { return (detail::fields(raw_).flags & BRUIT_IS_LAST) != 0; }
    const bruit_entry *raw() const noexcept { return raw_; }

private:
    const bruit_entry *raw_;
};

namespace detail {

/// Iterates over a snapshot and keeps it alive. `Show` converts each entry to the value type.
template <class Show> class entry_iterator {
public:
    using iterator_category = std::input_iterator_tag;
    using value_type = decltype(Show::of(nullptr));
    using difference_type = std::ptrdiff_t;
    using pointer = void;
    using reference = value_type;

    /// The end iterator of every snapshot.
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

/// A snapshot of a collection's entries, sorted by key.
class entries {
public:
    using iterator = detail::entry_iterator<detail::whole>;

    /// Takes ownership of a snapshot from bruit_data_list().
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

/// One operation in a collection::write() batch or in agreed::transact().
class change {
public:
    /// Sets a map value or, without a value, inserts a set element.
    static change put(std::string key, std::string value = {}) { return change(std::move(key), std::move(value)); }
    static change erase(std::string key) {
        change made(std::move(key), {});
        made.raw_.flags = BRUIT_WRITE_DELETE;
        return made;
    }
    /// Deletes all keys with this prefix that this node has seen. Works on counters too.
    static change erase_all(std::string prefix) {
        change made(std::move(prefix), {});
        made.raw_.flags = BRUIT_WRITE_DELETE | BRUIT_WRITE_PREFIX;
        return made;
    }
    /// Adds to a counter.
    static change add(std::string key, std::int64_t number) {
        change made(std::move(key), {});
        made.raw_.number = number;
        return made;
    }

    /// Sets a TTL on the value or element; zero never expires. Agreed keys accept it only in agreed::transact().
    change &ttl(any_duration time) {
        raw_.ttl_ms = detail::unsigned_ms(time, "TTL");
        return *this;
    }
    /// For agreed::transact(): deletes the value when this member leaves, exits or loses its lease. In a map or
    /// a set, the value lasts while this member is alive and has the collection open.
    change &ephemeral() noexcept {
        raw_.flags |= BRUIT_WRITE_EPHEMERAL;
        return *this;
    }
    /// Compare-and-swap for agreed keys: writes only if the key still has this version. 0 requires a key that is
    /// neither written nor held.
    change &if_version(std::uint64_t version) noexcept {
        raw_.flags |= BRUIT_WRITE_IF;
        raw_.version = version;
        return *this;
    }
    /// Writes only if the local replica has this version, or, with 0, lacks the key. This is not a distributed
    /// compare-and-swap: against a concurrent write on another member, the later write wins.
    change &if_local(std::uint64_t version) noexcept {
        raw_.flags |= BRUIT_WRITE_IF_LOCAL;
        raw_.version = version;
        return *this;
    }
    /// The result is valid until this object is moved or destroyed.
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

/// The result of an anti-entropy exchange between two members.
struct exchanged {
    /// The peer's name.
    std::string member;
    /// The number of new events or entries received from the peer, and the number sent to it.
    std::uint64_t received, sent;
    std::chrono::nanoseconds took;

    static exchanged from(const bruit_exchange &raw) {
        return {raw.member, raw.received, raw.sent, std::chrono::nanoseconds(static_cast<std::chrono::nanoseconds::rep>(raw.took_ns))};
    }
};

/// The base of map, set, counter, log and agreed. Members that open the same name share the collection. Each has a
/// replica, so reads are local. The destructor closes this node's handle.
class collection {
public:
    collection(collection &&other) noexcept : raw_(std::exchange(other.raw_, nullptr)), sink_(std::move(other.sink_)) {}
    collection &operator=(collection &&other) noexcept {
        collection taken(std::move(other));
        close(); // before the swap, so that a running callback cannot reach the new collection
        std::swap(raw_, taken.raw_);
        std::swap(sink_, taken.sink_);
        return *this;
    }
    ~collection() { close(); }

    /// Returns the key's entry, including its version and writer, or std::nullopt.
    std::optional<entry> get(std::string_view key) const {
        const bruit_entry *found = nullptr;
        if (detail::check(bruit_data_get(raw_, key.data(), key.size(), &found)) == 0)
            return std::nullopt;
        return std::optional<entry>(std::in_place, found);
    }
    bool contains(std::string_view key) const {
        return detail::check(bruit_data_get(raw_, key.data(), key.size(), nullptr)) == 1;
    }
    /// Returns a snapshot of the entries whose keys start with `prefix`.
    entries list(std::string_view prefix = {}) const {
        bruit_entries *all = nullptr;
        detail::check(bruit_data_list(raw_, prefix.data(), prefix.size(), &all));
        return entries(all);
    }
    /// Returns up to `limit` of those entries that follow the key `after`. Pass a page's last key to get the next.
    entries scan(std::string_view prefix, std::optional<std::string_view> after, std::size_t limit) const {
        bruit_entries *page = nullptr;
        const char *last = !after ? nullptr : after->empty() ? "" : after->data();
        detail::check(bruit_data_scan(raw_, prefix.data(), prefix.size(), last, after ? after->size() : 0, limit, &page));
        return entries(page);
    }
    /// Returns up to `limit` entries from the key `first` up to `end`, which is excluded.
    entries range(std::string_view first, std::optional<std::string_view> end, std::size_t limit) const {
        bruit_entries *page = nullptr;
        const char *bound = !end ? nullptr : end->empty() ? "" : end->data();
        detail::check(bruit_data_range(raw_, first.data(), first.size(), bound, end ? end->size() : 0, limit, &page));
        return entries(page);
    }
    /// Returns the time until a map value or set element expires, or zero if it never does. Throws BRUIT_E_NOT_FOUND.
    std::chrono::milliseconds ttl(std::string_view key) const {
        std::uint64_t left = 0;
        detail::check(bruit_data_ttl(raw_, key.data(), key.size(), &left));
        return std::chrono::milliseconds(static_cast<std::chrono::milliseconds::rep>(left));
    }
    /// Writes the key's value again with a new TTL. Zero never expires, and a negative one acts like 1 ms. Throws
    /// BRUIT_E_NOT_FOUND.
    void touch(std::string_view key, any_duration time) {
        const std::uint64_t left = time.count() < 0 ? 1 : static_cast<std::uint64_t>(time.count());
        detail::check(bruit_data_touch(raw_, key.data(), key.size(), left));
    }
    /// Returns the key's concurrent values, latest first. For a counter, returns each member's contribution.
    entries siblings(std::string_view key) const {
        bruit_entries *all = nullptr;
        detail::check(bruit_data_siblings(raw_, key.data(), key.size(), &all));
        return entries(all);
    }
    /// Applies all changes, or throws and applies none. Returns a ticket for wait().
    std::uint64_t write(const std::vector<change> &changes) {
        std::vector<bruit_write> all = detail::raw_array(changes);
        std::uint64_t ticket = 0;
        detail::check(bruit_data_write(raw_, all.data(), all.size(), &ticket));
        return ticket;
    }
    /// Waits until `copies` other members have a write; `copies` can also be BRUIT_MAJORITY or BRUIT_ALL. Without a
    /// ticket from write(), waits for all of this node's writes so far. Throws BRUIT_E_TIMEOUT.
    void wait(int copies, any_duration timeout, std::uint64_t ticket = 0) {
        detail::check(bruit_data_wait(raw_, ticket, copies, detail::milliseconds(timeout)));
    }
    /// Like wait(), without blocking.
    void wait_async(int copies, any_duration timeout, done_function done, std::uint64_t ticket = 0) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_wait_async(raw_, ticket, copies, rest...);
        });
    }
    /// Like wait(), but counts only fsynced copies. See bruit_data_wait_durable().
    void wait_durable(int copies, any_duration timeout, std::uint64_t ticket = 0) {
        detail::check(bruit_data_wait_durable(raw_, ticket, copies, detail::milliseconds(timeout)));
    }
    /// Like wait_durable(), without blocking.
    void wait_durable_async(int copies, any_duration timeout, done_function done, std::uint64_t ticket = 0) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_wait_durable_async(raw_, ticket, copies, rest...);
        });
    }
    /// Like write(), without blocking. `done` gets the ticket once `copies` members have the changes, as in wait().
    /// Agreed keys require BRUIT_MAJORITY.
    void write_async(const std::vector<change> &changes, int copies, any_duration timeout, done_function done) {
        std::vector<bruit_write> all = detail::raw_array(changes);
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_write_async(raw_, all.data(), all.size(), copies, rest...);
        });
    }
    /// Reports the current entries under `prefix`, then BRUIT_ENTRY_READY, then every change. To resume an earlier
    /// watch, pass its last entry::position() as `from`. The watch ends with this object, or when you pass the returned
    /// ID to node::unsubscribe().
    std::uint64_t watch(std::string_view prefix, std::function<void(const entry &)> hear, std::uint64_t from = 0) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_on_entry(raw_, prefix.data(), prefix.size(), from, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Runs anti-entropy now, so that both sides have each other's writes. An empty `member` picks a peer. Throws
    /// BRUIT_E_TIMEOUT, or BRUIT_E_NOT_FOUND if the member has not opened the collection.
    exchanged exchange(any_duration timeout, const std::string &member = {}) {
        bruit_exchange done{};
        done.size = sizeof done;
        detail::check(bruit_data_exchange(raw_, member.empty() ? nullptr : member.c_str(), detail::milliseconds(timeout), &done));
        return exchanged::from(done);
    }
    /// Like exchange(), without blocking. `done` gets the number of events or entries received.
    void exchange_async(any_duration timeout, done_function done, const std::string &member = {}) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_exchange_async(raw_, member.empty() ? nullptr : member.c_str(), rest...);
        });
    }
    /// Sets the anti-entropy peer selection policy: BRUIT_CHOOSE_ANY, _ROBIN, _OLDEST or _RELIABLE.
    void choose_by(std::uint32_t choice) { detail::check(bruit_data_choose_by(raw_, choice)); }
    void close() noexcept {
        if (raw_ != nullptr)
            bruit_data_close(std::exchange(raw_, nullptr));
    }
    /// Like close(), but throws BRUIT_E_IO if the latest changes could not be flushed to "data_dir".
    void close_checked() {
        if (raw_ != nullptr)
            detail::check(bruit_data_close(std::exchange(raw_, nullptr)));
    }
    /// Like close_checked(), without blocking. The object is empty at once, unless the call throws.
    void close_async(done_function done) {
        bruit_data *closing = std::exchange(raw_, nullptr); // `done` may reuse this object on another thread
        try {
            detail::completion::start(sink_, std::move(done), [&](auto... rest) { return bruit_data_close_async(closing, rest...); });
        } catch (...) {
            raw_ = closing;
            throw;
        }
    }
    bruit_data *raw() const noexcept { return raw_; }

protected:
    explicit collection(detail::opened from) noexcept : raw_(from.raw), sink_(std::move(from.errors)) {}
    collection(const node &at, std::uint32_t kind, const std::string &name, const config *options) : sink_(at.sink_) {
        detail::check(bruit_data_open(at.raw_, kind, name.c_str(), options ? options->raw() : nullptr, &raw_));
    }
    collection(const node &at, std::uint32_t kind, const std::string &name, const config *options, const bruit_store &store) : sink_(at.sink_) {
        detail::check(bruit_data_open_in(at.raw_, kind, name.c_str(), options ? options->raw() : nullptr, &store, &raw_));
    }
    /// `begin` registers the callback with its user data and returns the C result code.
    template <class Begin> std::uint64_t subscribe(std::function<void(const entry &)> hear, Begin begin) {
        auto user = std::make_unique<watcher>(watcher{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(begin(user.get(), &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    bool erase_key(std::string_view key) { return detail::check(bruit_data_delete(raw_, key.data(), key.size())) == 1; }
    void put_for(std::string_view key, std::string_view value, any_duration ttl) {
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

/// An eventually consistent map. Among concurrent writes to a key, the last writer wins.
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

    static constexpr std::uint32_t data_kind = BRUIT_DATA_MAP;
    explicit map(detail::opened from) noexcept : collection(std::move(from)) {}
    map(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_MAP, name, options) {}
    /// Sets a value. A nonzero `ttl` makes it expire.
    void put(std::string_view key, std::string_view value, any_duration ttl = {}) { put_for(key, value, ttl); }
    std::optional<std::string> operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? std::optional<std::string>(found->value()) : std::nullopt;
    }
    /// Deletes a key and returns whether it existed.
    bool erase(std::string_view key) { return erase_key(key); }
    /// Iterates over a snapshot.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

/// An eventually consistent, add-wins set: an insert survives a concurrent delete.
///
///     bruit::set bans(node, "bans");
///     bans.insert("10.0.0.7", std::chrono::minutes(10));
///     if (bans.contains(address))
///         refuse();
class set : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_only>;

    static constexpr std::uint32_t data_kind = BRUIT_DATA_SET;
    explicit set(detail::opened from) noexcept : collection(std::move(from)) {}
    set(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_SET, name, options) {}
    /// Inserts an element. A nonzero `ttl` makes it expire, and inserting it again renews it.
    void insert(std::string_view element, any_duration ttl = {}) { put_for(element, {}, ttl); }
    /// Deletes an element and returns whether it existed.
    bool erase(std::string_view element) { return erase_key(element); }
    /// Iterates over a snapshot.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

/// A replicated value (a multi-value register CRDT). It is the key "" of the map with the same name.
class value_register : public collection {
public:
    static constexpr std::uint32_t data_kind = BRUIT_DATA_REGISTER;
    explicit value_register(detail::opened from) noexcept : collection(std::move(from)) {}
    value_register(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_REGISTER, name, options) {}
    /// Replaces all values that this node has seen.
    void put(std::string_view value) { detail::check(bruit_register_put(raw_, value.data(), value.size())); }
    /// A nonzero `ttl` makes the value expire.
    void put(std::string_view value, any_duration ttl) { put_for({}, value, ttl); }
    /// Returns the last writer's value.
    std::optional<std::string> value() const {
        const bruit_entry *found = nullptr;
        if (detail::check(bruit_register_get(raw_, &found)) == 0)
            return std::nullopt;
        return std::string(entry(found).value());
    }
    /// Returns all concurrently written values, latest first.
    entries values() const { return siblings({}); }
    bool erase() { return erase_key({}); }
};

/// A replicated boolean in which an enable wins over a concurrent disable. It is the element "" of the set with the
/// same name.
class flag : public collection {
public:
    static constexpr std::uint32_t data_kind = BRUIT_DATA_FLAG;
    explicit flag(detail::opened from) noexcept : collection(std::move(from)) {}
    flag(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_FLAG, name, options) {}
    /// A nonzero `ttl` makes it expire.
    void enable(any_duration ttl = {}) { put_for({}, {}, ttl); }
    void disable() { detail::check(bruit_flag_set(raw_, 0)); }
    explicit operator bool() const { return detail::check(bruit_flag_get(raw_)) == 1; }
};

/// Eventually consistent counters, by key. Concurrent additions all count.
///
///     bruit::counter hits(node, "hits");
///     hits.add("/index.html");
///     std::cout << hits["/index.html"] << '\n';
class counter : public collection {
public:
    using iterator = detail::entry_iterator<detail::key_and_number>;

    static constexpr std::uint32_t data_kind = BRUIT_DATA_COUNTER;
    explicit counter(detail::opened from) noexcept : collection(std::move(from)) {}
    counter(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_COUNTER, name, options) {}
    void add(std::string_view key, std::int64_t number = 1) {
        detail::check(bruit_data_add(raw_, key.data(), key.size(), number));
    }
    /// Removes what this replica has seen of a key. A member that adds concurrently keeps its whole contribution.
    void clear(std::string_view key) {
        bruit_write reset{};
        reset.size = sizeof reset;
        reset.flags = BRUIT_WRITE_DELETE | BRUIT_WRITE_CLEAR;
        reset.key = key.data();
        reset.key_len = key.size();
        detail::check(bruit_data_write(raw_, &reset, 1, nullptr));
    }
    /// Returns the sum over all members, or 0 for an unknown key.
    std::int64_t operator[](std::string_view key) const {
        std::optional<entry> found = get(key);
        return found ? found->number() : 0;
    }
    /// Iterates over a snapshot.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }
};

// ==== 10. Event logs =================================================================================================

/// A replication event, passed to log::on_activity().
struct activity {
    /// A BRUIT_ACTIVITY_* value.
    std::uint32_t kind;
    /// For BRUIT_ACTIVITY_EXCHANGED: BRUIT_OK, or the reason why the exchange ended early.
    int status;
    /// The event that was appended or received.
    std::optional<entry> event;
    /// The member that sent the event, or the peer of the exchange.
    std::string member;
    std::optional<exchanged> exchange;
    /// For BRUIT_ACTIVITY_MISSED: the number missed.
    std::uint64_t missed;
};

/// Checks a custom store against the bruit_store contract, and throws an error that describes a violation. `open` must
/// open the same store on every call.
inline void check_store(bruit_open_store_fn open, void *user) { detail::check(bruit_store_check(open, user)); }

/// A replicated event log with causal order: no event is delivered before one that its writer had read. Readers get
/// each event, or a gap in its place. In an entry, key() is the topic and value() is the data.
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
    static constexpr std::uint32_t data_kind = BRUIT_DATA_LOG;
    explicit log(detail::opened from) noexcept : collection(std::move(from)) {}
    log(const node &at, const std::string &name, const config *options = nullptr) : collection(at, BRUIT_DATA_LOG, name, options) {}
    /// Opens the log in a custom store. See bruit_store in bruit.h.
    log(const node &at, const std::string &name, const bruit_store &store, const config *options = nullptr)
        : collection(at, BRUIT_DATA_LOG, name, options, store) {}
    /// Appends an event, and returns once it is in this node's store.
    void append(std::string_view topic, std::string_view data) { put_for(topic, data, {}); }
    /// Appends a batch of change::put(topic, data), which is much faster than single appends. Returns a ticket for
    /// wait().
    using collection::write;
    using collection::write_async;
    using collection::wait;
    using collection::wait_async;
    /// Reports the retained events whose topics start with `prefix`, then BRUIT_ENTRY_READY, then each new event.
    /// BRUIT_ENTRY_GAP marks missing events, and number() counts them.
    using collection::watch;
    /// Like watch(), for a named reader that resumes from its last done() position, even after a restart. After a crash
    /// it may get events again. See bruit_data_done().
    std::uint64_t follow(const std::string &reader, std::string_view prefix, std::function<void(const entry &)> hear) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_follow(raw_, reader.c_str(), prefix.data(), prefix.size(), &changed, user, &watcher_freed, subscription);
        });
    }
    /// Commits the reader's offset: pass the entry::position() of the last event that it handled.
    void done(const std::string &reader, std::uint64_t position) { detail::check(bruit_data_done(raw_, reader.c_str(), position)); }
    /// Like watch(), for events selected by time, writer or distance from the end. This sets the selection's size.
    std::uint64_t (select)(bruit_selection selection, std::function<void(const entry &)> hear) {
        selection.size = sizeof selection;
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_select(raw_, &selection, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Joins a consumer group: each event goes to one of its consumers. See bruit_data_consume(). This sets the options' size.
    std::uint64_t consume(const std::string &group, std::function<void(const entry &)> hear, bruit_consumer options = {}) {
        options.size = sizeof options;
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_consume(raw_, group.c_str(), &options, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Like consume(), but a new group starts at this time, in Unix milliseconds. See bruit_data_consume_since().
    std::uint64_t consume_since(const std::string &group, std::uint64_t since_ms, std::function<void(const entry &)> hear, bruit_consumer options = {}) {
        options.size = sizeof options;
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_consume_since(raw_, group.c_str(), &options, since_ms, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Deletes a group that has no consumers. See bruit_data_delete_group().
    void delete_group(const std::string &group, const std::string &topic = {}) {
        detail::check(bruit_data_delete_group(raw_, group.c_str(), topic.c_str()));
    }
    /// Hands a group's dead letters back to it, and returns their number. See bruit_data_redrive().
    std::uint64_t redrive(const std::string &group, const std::string &topic = {}) {
        std::uint64_t count = 0;
        detail::check(bruit_data_redrive(raw_, group.c_str(), topic.c_str(), &count));
        return count;
    }
    /// Finishes a job. See bruit_data_settle() for this call and the next three. A negative time acts like zero.
    void ack(const entry &job) { settle(job, BRUIT_JOB_ACK, {}); }
    void retry(const entry &job, any_duration after = {}) { settle(job, BRUIT_JOB_RETRY, after); }
    void extend(const entry &job, any_duration timeout) { settle(job, BRUIT_JOB_EXTEND, timeout); }
    void reject(const entry &job) { settle(job, BRUIT_JOB_REJECT, {}); }
    /// Like write(), but returns false and appends nothing if the idempotency key is known. See bruit_data_write_once().
    bool write_once(std::string_view key, const std::vector<change> &events) {
        std::vector<bruit_write> all = detail::raw_array(events);
        return detail::check(bruit_data_write_once(raw_, key.data(), key.size(), all.data(), all.size(), nullptr)) == 1;
    }
    /// Like write_once(), without blocking. `done` gets 1, or 0 for a duplicate, once `copies` members have the events.
    void write_once_async(std::string_view key, const std::vector<change> &events, int copies, any_duration timeout, done_function done) {
        std::vector<bruit_write> all = detail::raw_array(events);
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_write_once_async(raw_, key.data(), key.size(), all.data(), all.size(), copies, rest...);
        });
    }
    /// The event with this ID, if this member retains it.
    std::optional<entry> get(std::uint64_t writer, std::uint64_t version) const {
        const bruit_entry *found = nullptr;
        detail::check(bruit_data_get_event(raw_, writer, version, &found));
        return found == nullptr ? std::nullopt : std::make_optional<entry>(found);
    }
    bruit_log_stats stats() const {
        bruit_log_stats found{};
        found.size = sizeof found;
        detail::check(bruit_data_log_stats(raw_, &found));
        return found;
    }
    /// Named readers and groups with their lag. See bruit_data_readers().
    entries readers() const {
        bruit_entries *found = nullptr;
        detail::check(bruit_data_readers(raw_, &found));
        return entries(found);
    }
    /// Removes the events that this member has from all replicas.
    void purge() { detail::check(bruit_data_purge(raw_)); }
    void purge_async(done_function done) {
        detail::completion::start(sink_, std::move(done), [&](auto... rest) { return bruit_data_purge_async(raw_, rest...); });
    }
    /// Reports local appends, received events and exchanges. `kinds` is a mask of BRUIT_ACTIVITY_* bits, or 0 for all.
    /// `prefix` and `member` filter events by topic and member.
    std::uint64_t on_activity(std::function<void(const activity &)> hear, std::uint32_t kinds = 0, std::string_view prefix = {},
                              const std::string &member = {}) {
        auto user = std::make_unique<observer>(observer{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_data_on_activity(raw_, kinds, prefix.data(), prefix.size(), member.empty() ? nullptr : member.c_str(), &happened,
                                             user.get(), &observer_freed, &subscription));
        user.release(); // ownership passed to bruit
        return subscription;
    }
    using collection::choose_by;
    using collection::exchange;
    using collection::exchange_async;
    /// Compares two events causally: BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME, or BRUIT_CONCURRENT if neither writer had
    /// the other's event.
    int compare(const entry &event, const entry &other) const {
        return detail::check(bruit_data_compare(raw_, event.raw(), other.raw()));
    }
    using collection::close;
    using collection::close_async;
    using collection::close_checked;
    using collection::raw;

private:
    void settle(const entry &job, std::uint32_t verdict, any_duration time) {
        detail::check(bruit_data_settle(raw_, job.raw(), verdict, time.count() < 0 ? 0 : static_cast<std::uint64_t>(time.count())));
    }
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

/// State folded from a log's events (event sourcing), applying each event at most once.
///
///     bruit::projection<int> total(0, [](int &total, const bruit::entry &event) { total += std::stoi(std::string(event.value())); });
///     orders.watch("", [&](const bruit::entry &event) { total.take(event); }, total.position());
///
/// A snapshot records the state together with the events that it includes. Restoring one therefore neither repeats nor
/// skips events, even against another member's replica of the log. All methods are thread-safe.
template <class State> class projection {
public:
    /// `apply` updates the state for one event. Change `version` whenever `start` or `apply` changes: restore() ignores
    /// snapshots of other versions.
    projection(State start, std::function<void(State &, const entry &)> apply, std::uint32_t version = 1)
        : start_(std::move(start)), apply_(std::move(apply)), version_(version), now_{start_, 0, 0, {}} {}
    /// Applies an event unless it is a duplicate, and returns whether it did. Pass the events of all topics, in order.
    /// If `apply` throws, the event does not count as applied.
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
            // In total order, where positions are small, the sequencer's internal records take numbers too.
            const std::uint64_t skipped = event.position() >> 48 ? event.version() - applied - 1 : 0;
            const std::uint64_t reported = skipped < unidentified_ ? skipped : unidentified_;
            now_.missing += skipped - reported;
            unidentified_ -= reported;
            applied = event.version();
        }
        is_replaying_ = !is_new;
        now_.position = event.position();
        return is_new;
    }
    /// Returns a copy of the current state.
    State state() const { return read([](const computed &from) { return from.state; }); }
    /// The position from which log::watch() should resume.
    std::uint64_t position() const { return read([](const computed &from) { return from.position; }); }
    /// The number of events that were never applied because no member retained them.
    std::uint64_t missing() const { return read([](const computed &from) { return from.missing; }); }
    /// Resets the state. Watch from the beginning to recompute it from the retained events.
    void rebuild() {
        std::lock_guard<std::mutex> guard(lock_);
        now_ = computed{start_, 0, 0, {}};
        unidentified_ = 0;
        is_replaying_ = false;
    }
    /// Serializes the projection with `std::string encode(const State &)`. To store it atomically, write a new file and
    /// rename it.
    template <class Encode> std::string snapshot(Encode encode) const {
        return read([&](const computed &from) {
            std::string text = "projection " + std::to_string(version_) + ' ' + std::to_string(from.position) + ' ' + std::to_string(from.missing);
            for (const auto &[writer, applied] : from.applied)
                text += ' ' + std::to_string(writer) + ' ' + std::to_string(applied);
            return text + '\n' + encode(from.state);
        });
    }
    /// Restores a snapshot with `State decode(std::string_view)`. Returns false, and changes nothing, if it has another
    /// version. Throws BRUIT_E_CORRUPT if it is malformed.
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
            throw error(BRUIT_E_CORRUPT, "invalid projection snapshot: pass the output of snapshot()");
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
        /// The last sequence number applied from each writer. A writer's events arrive in order.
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
    /// Events counted by gaps but not yet attributed to a writer, so that they are not counted twice.
    std::uint64_t unidentified_ = 0;
    /// The reader has rewound, so gaps before the next new event may already be counted.
    bool is_replaying_ = false;
};

// ==== 11. Logical clocks =============================================================================================

/// A vector clock for versioning your own data. See bruit_clock_compare().
///
///     bruit::vector_clock mine, theirs;
///     mine.increment("a");
///     theirs.merge(mine).increment("b");
///     mine.compare(theirs); // BRUIT_BEFORE
class vector_clock {
public:
    vector_clock() = default;
    /// Parses the output of str(). Throws BRUIT_E_INVALID if it is malformed.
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
    /// Returns BRUIT_BEFORE, BRUIT_AFTER, BRUIT_SAME or BRUIT_CONCURRENT.
    int compare(const vector_clock &other) const { return detail::check(bruit_clock_compare(text_.c_str(), other.text_.c_str())); }
    std::uint64_t operator[](const std::string &name) const {
        std::uint64_t count = 0;
        detail::check(bruit_clock_get(text_.c_str(), name.c_str(), &count));
        return count;
    }
    /// The clock as JSON, such as {"a":3,"b":1}.
    const std::string &str() const noexcept { return text_; }

private:
    template <class Write> vector_clock &change(Write write) {
        text_ = detail::text(write);
        return *this;
    }

    std::string text_ = "{}";
};

/// A hybrid logical clock (HLC), whose timestamps respect causality across members. Thread-safe. See
/// bruit_clock_stamp().
///
///     static bruit::hybrid_clock clock;
///     std::uint64_t reply_stamp = clock.stamp(request_stamp);
class hybrid_clock {
public:
    /// Pass the last timestamp of the previous run to keep timestamps increasing across a restart.
    explicit hybrid_clock(std::uint64_t after = 0) noexcept : last_(after) {}
    hybrid_clock(const hybrid_clock &) = delete;
    hybrid_clock &operator=(const hybrid_clock &) = delete;
    /// Returns a timestamp above all earlier ones and above `seen`, which you received from another member.
    std::uint64_t stamp(std::uint64_t seen = 0) {
        std::uint64_t made = 0;
        detail::check(bruit_clock_stamp(&last_, seen, &made));
        return made;
    }

private:
    std::uint64_t last_;
};

// ==== 12. Rate limits, nested maps and text ==========================================================================

/// Sliding-window counters for approximate cluster-wide rate limits. An addition counts for the window, plus at most a
/// tenth.
///
///     bruit::rate requests(node, "api", 1s);
///     if (requests.add(address) > 5)
///         refuse();
class rate : public collection {
public:
    static constexpr std::uint32_t data_kind = BRUIT_DATA_COUNTER;
    explicit rate(detail::opened from) noexcept : collection(std::move(from)) {}
    /// With a `window` of zero, additions never expire.
    rate(const node &at, const std::string &name, any_duration window) : rate(at, name, options(at, window)) {}
    struct verdict {
        bool allowed;
        std::uint64_t remaining;
        /// Zero if the request was admitted, and the maximum if its cost exceeds the limit.
        std::chrono::milliseconds retry_after;
        explicit operator bool() const { return allowed; }
    };
    /// Counts a request only if it fits under `limit`. See bruit_data_acquire().
    verdict acquire(std::string_view key, std::uint64_t limit, std::uint32_t cost = 1) {
        using std::chrono::milliseconds;
        std::uint64_t remaining = 0, ms = 0;
        const int status = bruit_data_acquire(raw_, key.data(), key.size(), cost, limit, &remaining, &ms);
        detail::check(status);
        return {status == 1, remaining, ms == UINT64_MAX ? milliseconds::max() : milliseconds(static_cast<milliseconds::rep>(ms))};
    }
    /// Adds to a key and returns its total in the window, including this addition.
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
    static config options(const node &at, any_duration window) {
        config made;
        made.set("window", std::to_string(detail::unsigned_ms(window, "window")) + "ms");
        for (const char *limit : {"collection_bytes", "collection_own_bytes"}) made.set(limit, at.get(limit));
        return made;
    }
};

/// A map of collections, where `Inner` is bruit::set, bruit::counter or bruit::map. It is stored as one `Inner` with
/// composite keys. See bruit_data_write().
///
///     bruit::map_of<bruit::set> carts(node, "carts");
///     carts["ann"].insert("apple");
///     for (const std::string &item : carts["ann"].keys())
///         std::cout << item << '\n';
///     carts.erase("ann");
template <class Inner> class map_of {
public:
    /// A view of the collection under one key, with the methods of `Inner`. It must not outlive the map.
    class value {
    public:
        template <class... More> void put(std::string_view key, const More &...more) { all_->put(whole(key), more...); }
        template <class... More> void insert(std::string_view element, const More &...more) { all_->insert(whole(element), more...); }
        template <class... More> void add(std::string_view key, const More &...more) { all_->add(whole(key), more...); }
        bool erase(std::string_view key) { return all_->erase(whole(key)); }
        bool contains(std::string_view key) const { return all_->contains(whole(key)); }
        auto operator[](std::string_view key) const { return (*all_)[whole(key)]; }
        /// Returns the entries with their composite keys, which map_of::split() decodes.
        entries list() const { return all_->list(prefix_); }
        /// Returns the inner keys, or a set's elements.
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
    /// Whether the key has any entries.
    bool contains(std::string_view key) const { return !all_.list(prefix(key)).empty(); }
    /// Deletes all entries under the key that this node has seen, in one write. Concurrent additions survive.
    void erase(std::string_view key) { all_.write({change::erase_all(prefix(key))}); }
    /// Returns the keys that have entries.
    std::vector<std::string> keys() const {
        std::vector<std::string> found;
        for (const entry &one : all_.list())
            if (auto parts = split(one.key()); parts && (found.empty() || found.back() != parts->first))
                found.push_back(std::move(parts->first));
        return found;
    }
    /// The underlying collection, for wait() and watch().
    Inner &all() noexcept { return all_; }

    /// Returns the prefix of all composite keys under `key`.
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
    /// Splits a composite key into its outer and inner keys, or returns std::nullopt if it is malformed.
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

/// An edit, passed to text::watch(). Valid only during the callback.
class edit {
public:
    explicit edit(const bruit_edit *raw) noexcept : raw_(raw) {}

    /// BRUIT_ENTRY_PUT means that inserted() replaced deleted() characters at offset at(). The other kinds are
    /// BRUIT_ENTRY_READY and BRUIT_ENTRY_GAP.
    std::uint32_t kind() const noexcept { return raw_->kind; }
    std::size_t at() const noexcept { return raw_->at; }
    std::size_t deleted() const noexcept { return raw_->deleted; }
    std::string_view inserted() const noexcept { return {raw_->inserted, raw_->len}; }
    std::uint64_t position() const noexcept { return raw_->position; }

private:
    const bruit_edit *raw_;
};

/// Collaboratively edited text (a sequence CRDT). Strings are UTF-8, and offsets count Unicode characters.
///
///     bruit::text notes(node, "notes");
///     notes.insert(0, "hello");
///     notes.erase(0, 1);
///     std::cout << notes.str() << '\n';
class text : protected collection {
public:
    static constexpr std::size_t npos = static_cast<std::size_t>(-1);

    static constexpr std::uint32_t data_kind = BRUIT_DATA_TEXT;
    explicit text(detail::opened from) noexcept : collection(std::move(from)) {}
    text(const node &at, const std::string &name, const config *options = nullptr)
        : collection(at, BRUIT_DATA_TEXT, name, options) {}
    using collection::close;
    using collection::close_async;
    using collection::raw;
    using collection::wait;
    using collection::wait_async;

    void insert(std::size_t at, std::string_view characters) {
        detail::check(bruit_text_insert(raw_, at, characters.data(), characters.size()));
    }
    void erase(std::size_t at, std::size_t count) { detail::check(bruit_text_delete(raw_, at, count)); }
    /// The length in characters.
    std::size_t size() const {
        std::size_t count = 0;
        detail::check(bruit_text_len(raw_, &count));
        return count;
    }
    bool empty() const { return size() == 0; }
    /// Returns a substring, or by default the whole text.
    std::string str(std::size_t at = 0, std::size_t count = npos) const {
        const bruit_entry *found = nullptr;
        detail::check(bruit_text_read(raw_, at, count, &found));
        return std::string(entry(found).value());
    }
    /// Returns a stable reference to offset `at`, which any member can resolve with position().
    bruit_anchor anchor(std::size_t at) const {
        bruit_anchor named{};
        detail::check(bruit_text_anchor(raw_, at, &named));
        return named;
    }
    /// Inserts at an anchor, which no remote edit can move. Returns the anchor at the end of the insertion.
    bruit_anchor insert_at(bruit_anchor cursor, std::string_view characters) {
        detail::check(bruit_text_insert_at(raw_, &cursor, characters.data(), characters.size()));
        return cursor;
    }
    /// Erases the `count` characters before an anchor. See bruit_text_delete_at().
    void erase_at(const bruit_anchor &cursor, std::size_t count = 1) { detail::check(bruit_text_delete_at(raw_, &cursor, count)); }
    std::size_t position(const bruit_anchor &anchor) const {
        std::size_t at = 0;
        detail::check(bruit_text_position(raw_, &anchor, &at));
        return at;
    }
    /// Reports the current text as one insertion, then BRUIT_ENTRY_READY, then every edit. To resume an earlier watch,
    /// pass its last edit::position() as `from`. The watch ends with this object, or when you pass the returned ID to
    /// node::unsubscribe().
    std::uint64_t watch(std::function<void(const edit &)> hear, std::uint64_t from = 0) {
        auto user = std::make_unique<reader>(reader{std::move(hear), sink_});
        std::uint64_t subscription = 0;
        detail::check(bruit_text_on_edit(raw_, from, &edited, user.get(), &reader_freed, &subscription));
        user.release(); // ownership passed to bruit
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

// ==== 13. Consensus, locks and leader election =======================================================================

/// The conditions under which a member is a candidate, for bruit::election and agreed::stand_if().
struct candidacy {
    /// Tags that the member must all match: "key", "key=value" or "key*=substring".
    std::vector<std::string> tags{};
    /// An extra predicate for a member that matches the tags, evaluated again whenever its metadata changes. An
    /// exception counts as false.
    std::function<bool(const member &)> may_lead{};
    /// When there is no leader, the candidate with the highest priority wins.
    std::uint32_t priority = 0;
};

/// A condition of agreed::transact(). `compare` is BRUIT_EQUAL, BRUIT_LESS or another comparison.
/// lock::while_holding() and election::while_leading() make conditions too.
class condition {
public:
    /// Compares the key's version, which is 0 if it has neither a value nor a holder.
    static condition version(std::string key, std::uint32_t compare, std::uint64_t other) {
        return condition(BRUIT_WHEN_VERSION, std::move(key), compare, other, {});
    }
    /// Compares the key's value bytewise. std::nullopt means no value, and is less than any value.
    static condition value(std::string key, std::uint32_t compare, const std::optional<std::string> &other) {
        return condition(other ? BRUIT_WHEN_VALUE : BRUIT_WHEN_ABSENT, std::move(key), compare, 0, other.value_or(""));
    }
    /// Requires that `key` is still held with this fencing token. `keys` is the agreed::raw() of the lock, if that is
    /// not the transaction's collection.
    static condition held(std::string key, std::uint64_t fence, const bruit_data *keys = nullptr) {
        condition made(BRUIT_WHEN_HELD, std::move(key), BRUIT_EQUAL, fence, {});
        made.raw_.data = keys;
        return made;
    }
    /// The result is valid until this object is moved or destroyed.
    bruit_condition raw() const noexcept {
        bruit_condition shown = raw_;
        shown.key = key_.data();
        shown.key_len = key_.size();
        shown.value = value_.data();
        shown.len = value_.size();
        return shown;
    }

private:
    condition(std::uint32_t kind, std::string key, std::uint32_t compare, std::uint64_t number, std::string bytes)
        : key_(std::move(key)), value_(std::move(bytes)) {
        raw_.size = sizeof raw_;
        raw_.kind = kind;
        raw_.compare = compare;
        raw_.version = number;
    }

    std::string key_, value_;
    bruit_condition raw_{};
};

/// Consensus-backed keys, replicated with Raft among the voters of the "quorum" option. A write is committed when the
/// call returns, and throws BRUIT_E_NO_QUORUM if no majority is reachable. Reads are linearizable in edition 2. In
/// edition 1 they are local, and may be stale or empty until you call refresh(). The keys survive a restart of all
/// voters if each has a "data_dir".
///
///     bruit::agreed settings(node, "settings");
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
    /// Deletes a key and returns whether it had a value.
    bool erase(std::string_view key) { return erase_key(key); }
    /// Whether the local replica and the watches may be out of date. See bruit_data_is_stale().
    bool is_stale() const { return detail::check(bruit_data_is_stale(raw_)) == 1; }
    /// Calls `job` with a fencing token under the lock `key`, unless a member has completed it, and returns whether it
    /// did. If `job` throws, so does this call, and the next caller runs the job again. See bruit_data_run_once().
    bool run_once(std::string_view key, any_duration timeout, const std::function<void(std::uint64_t)> &job) {
        struct attempt {
            const std::function<void(std::uint64_t)> &call;
            std::exception_ptr thrown;
        } own{job, nullptr};
        auto run = [](std::uint64_t fence, void *user) noexcept -> int {
            try {
                static_cast<attempt *>(user)->call(fence);
                return BRUIT_OK;
            } catch (...) {
                static_cast<attempt *>(user)->thrown = std::current_exception();
                return BRUIT_E_APPLICATION;
            }
        };
        int code = bruit_data_run_once(raw_, key.data(), key.size(), detail::milliseconds(timeout), run, &own);
        if (own.thrown)
            std::rethrow_exception(own.thrown);
        return detail::check(code) == 1;
    }
    /// Applies `then` atomically if all of `when` holds, and returns the revision. Otherwise throws BRUIT_E_CHANGED, or
    /// BRUIT_E_LOST for a grant that has ended. See bruit_data_transact().
    ///
    ///     jobs.transact({nightly.while_holding()}, {bruit::change::put("state", "running").ephemeral()}, 5s);
    std::uint64_t transact(const std::vector<condition> &when, const std::vector<change> &then, any_duration timeout) {
        std::vector<bruit_condition> conditions = detail::raw_array(when);
        std::vector<bruit_write> writes = detail::raw_array(then);
        std::uint64_t committed = 0;
        detail::check(bruit_data_transact(
            raw_, conditions.data(), conditions.size(), writes.data(), writes.size(), detail::response_ms(timeout), &committed));
        return committed;
    }
    /// Like transact(), without blocking. `done` gets the revision.
    void transact_async(const std::vector<condition> &when, const std::vector<change> &then, any_duration timeout,
                        done_function done) {
        std::vector<bruit_condition> conditions = detail::raw_array(when);
        std::vector<bruit_write> writes = detail::raw_array(then);
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_transact_async(raw_, conditions.data(), conditions.size(), writes.data(), writes.size(), rest...);
        });
    }
    /// Like get(), but linearizable, because it asks the voters. For a lock, see entry::is_held() and entry::member().
    std::optional<entry> get_consistent(std::string_view key, any_duration timeout) const {
        const bruit_entry *found = nullptr;
        detail::check(bruit_data_get_consistent(raw_, key.data(), key.size(), detail::response_ms(timeout), &found));
        return found ? std::optional<entry>(std::in_place, found) : std::nullopt;
    }
    /// Like get_consistent(), without blocking. The rules of done_function apply.
    void get_consistent_async(std::string_view key, any_duration timeout,
                              std::function<void(const outcome &, std::optional<entry>)> callback) const {
        auto done = [hear = std::move(callback)](const outcome &result, const bruit_entry *found) {
            hear(result, found ? std::optional<entry>(std::in_place, bruit_entry_ref(found)) : std::nullopt);
        };
        detail::completion_of<const bruit_entry *>::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_get_consistent_async(raw_, key.data(), key.size(), rest...);
        });
    }
    /// Returns the store's current revision, for watch_since(). The read is linearizable.
    std::uint64_t revision(any_duration timeout) const {
        std::uint64_t current = 0;
        detail::check(bruit_data_revision(raw_, detail::response_ms(timeout), &current));
        return current;
    }
    /// Like revision(), without blocking.
    void revision_async(any_duration timeout, done_function done) const {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_data_revision_async(raw_, rest...);
        });
    }
    /// Reports every put and deletion under `prefix` after the revision `since`, in order, or BRUIT_ENTRY_GAP for those
    /// that were compacted. It ends like watch(), or with BRUIT_ENTRY_FAILED. See bruit_data_watch_since().
    std::uint64_t watch_since(std::string_view prefix, std::uint64_t since, std::function<void(const entry &)> hear) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_watch_since(raw_, prefix.data(), prefix.size(), since, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Keeps this object's later locks and leaderships blocked for `delay` if their holder dies or its lease expires.
    void set_lock_delay(any_duration delay) {
        detail::check(bruit_data_set_lock_delay(raw_, detail::unsigned_ms(delay, "lock delay")));
    }
    /// Becomes a candidate for `key`, as in bruit::election. The candidacy ends with this object, or when you pass the
    /// returned ID to node::unsubscribe().
    std::uint64_t stand(std::string_view key, std::function<void(const entry &)> hear) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_stand(raw_, key.data(), key.size(), &changed, user, &watcher_freed, subscription);
        });
    }
    /// Becomes a candidate with a priority. When there is no leader, the highest priority wins.
    std::uint64_t stand(std::string_view key, std::function<void(const entry &)> hear, std::uint32_t priority) {
        return subscribe(std::move(hear), [&](void *user, std::uint64_t *subscription) {
            return bruit_data_stand_with(
                raw_, key.data(), key.size(), priority, &changed, user, &watcher_freed, subscription);
        });
    }
    /// Becomes a conditional candidate, eligible only while `when` holds. A leader that no longer qualifies calls
    /// `hear` first, and steps down when it returns.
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
        user.release(); // ownership passed to bruit
        return subscription;
    }
    /// Whether this handle still holds `key` with this fencing token. The check is local and cheap.
    bool check(std::string_view key, std::uint64_t fence) const noexcept {
        return bruit_data_check(raw_, key.data(), key.size(), fence) == BRUIT_OK;
    }
    /// A read barrier: waits until the local replica has every write committed before the call.
    void refresh(any_duration timeout) { wait(BRUIT_MAJORITY, timeout); }
    /// Like refresh(), without blocking.
    void refresh_async(any_duration timeout, done_function done) { wait_async(BRUIT_MAJORITY, timeout, std::move(done)); }
    /// Iterates over a snapshot.
    iterator begin() const { return iterator(list().shared()); }
    iterator end() const noexcept { return iterator(); }

private:
    friend class lock;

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

/// Returns a fencing token as 20 digits that sort correctly as a string, for Lua and JSON. See bruit_fence_text().
inline std::string fence_text(std::uint64_t fence) {
    return detail::text([&](char *buffer, std::size_t cap, std::size_t *len) {
        return bruit_fence_text(fence, buffer, cap, len);
    });
}

/// A lease-based distributed lock with a fencing token. The destructor releases it. It must not outlive `keys`.
///
///     bruit::agreed jobs(node, "jobs");
///     bruit::lock nightly(jobs, "nightly", 5s);
///     while (nightly.check() && more_to_do())
///         store.write(next_part(), nightly.fence());
class lock {
public:
    /// A done_function that also receives the lock, if this member may hold it. Move it elsewhere to keep it.
    using lock_function = std::function<void(const outcome &, std::optional<lock>)>;

    /// Acquires the lock. Throws BRUIT_E_TIMEOUT (BRUIT_E_BUSY with a zero timeout) or BRUIT_E_NO_QUORUM.
    lock(agreed &keys, std::string key, any_duration timeout) : keys_(keys.raw()), sink_(keys.sink_), key_(std::move(key)) {
        detail::check(bruit_data_claim(keys_, key_.data(), key_.size(), detail::milliseconds(timeout), &fence_));
    }
    /// Acquires a semaphore with up to `permits` holders. Waiters with a higher priority go first.
    lock(agreed &keys, std::string key, any_duration timeout, std::uint32_t permits, std::uint32_t priority = 0)
        : keys_(keys.raw()), sink_(keys.sink_), key_(std::move(key)) {
        detail::check(bruit_data_claim_with(
            keys_, key_.data(), key_.size(), permits, priority, detail::milliseconds(timeout), &fence_));
    }
    lock(lock &&other) noexcept
        : keys_(std::exchange(other.keys_, nullptr)), sink_(std::move(other.sink_)), key_(std::move(other.key_)),
          fence_(std::exchange(other.fence_, 0)) {}
    lock &operator=(lock &&other) noexcept {
        lock taken(std::move(other));
        std::swap(keys_, taken.keys_);
        std::swap(sink_, taken.sink_);
        std::swap(key_, taken.key_);
        std::swap(fence_, taken.fence_);
        return *this;
    }
    ~lock() {
        if (keys_ != nullptr)
            bruit_data_release(keys_, key_.data(), key_.size(), fence_, 0);
    }

    /// Acquires the lock without blocking.
    ///
    ///     bruit::lock::acquire_async(jobs, "nightly", 5s, [&](const bruit::outcome &, std::optional<bruit::lock> lock) {
    ///         nightly = std::move(lock); // empty after a failure
    ///     });
    static void acquire_async(agreed &keys, const std::string &key, any_duration timeout, lock_function done) {
        detail::completion::start(keys.sink_, or_try_lock(timeout), adopting(keys, key, std::move(done)), [&](auto... rest) {
            return bruit_data_claim_async(keys.raw(), key.data(), key.size(), rest...);
        });
    }
    /// Acquires a semaphore without blocking.
    static void acquire_async(agreed &keys, const std::string &key, any_duration timeout, std::uint32_t permits,
                              std::uint32_t priority, lock_function done) {
        detail::completion::start(keys.sink_, or_try_lock(timeout), adopting(keys, key, std::move(done)), [&](auto... rest) {
            return bruit_data_claim_with_async(keys.raw(), key.data(), key.size(), permits, priority, rest...);
        });
    }

    /// The fencing token, which exceeds that of every earlier holder. Send it with each write, and have the protected
    /// resource reject tokens below the highest that it has seen.
    std::uint64_t fence() const noexcept { return fence_; }
    /// Whether the lock is still held. The check is local and cheap. Once false it stays false, unless the voters
    /// refuse a pending hand_over().
    bool check() const noexcept { return bruit_data_check(keys_, key_.data(), key_.size(), fence_) == BRUIT_OK; }
    /// A condition for agreed::transact(), on any collection: this grant is still valid when the voters commit.
    condition while_holding() const { return condition::held(key_, keys_ ? fence_ : 0, keys_); }
    /// Releases the lock and waits until others can acquire it. Throws BRUIT_E_LOST if it was already lost.
    void release(any_duration timeout) {
        bruit_data *keys = std::exchange(keys_, nullptr);
        detail::check(bruit_data_release(keys, key_.data(), key_.size(), fence_, detail::milliseconds(timeout)));
    }
    /// Transfers the lock to a waiting member, ahead of other waiters. Throws BRUIT_E_NOT_FOUND if it is not waiting.
    void hand_over(const std::string &member, any_duration timeout) {
        detail::check(
            bruit_data_hand_over(keys_, key_.data(), key_.size(), fence_, member.c_str(), detail::response_ms(timeout)));
        keys_ = nullptr;
    }
    /// Like release(), without blocking. You can destroy this object before `done` runs.
    void release_async(any_duration timeout, done_function done) {
        give_up([&](const lock &held) {
            detail::completion::start(held.sink_, timeout, std::move(done), [&](auto... rest) {
                return bruit_data_release_async(held.keys_, held.key_.data(), held.key_.size(), held.fence_, rest...);
            });
        });
    }
    /// Like hand_over(), without blocking. The lock moves out of this object. If the transfer fails, `done` gets it
    /// back, and check() tells whether it is still held.
    void hand_over_async(const std::string &member, any_duration timeout, lock_function done) {
        auto returning = [keys = keys_, sink = sink_, key = key_, token = fence_, hear = std::move(done)](const outcome &result) {
            hear(result, result ? std::nullopt : std::optional<lock>(lock(keys, sink, key, token)));
        };
        give_up([&](const lock &held) {
            detail::completion::start(held.sink_, timeout, std::move(returning), [&](auto... rest) {
                return bruit_data_hand_over_async(held.keys_, held.key_.data(), held.key_.size(), held.fence_, member.c_str(), rest...);
            });
        });
    }

private:
    lock(bruit_data *keys, std::shared_ptr<detail::sink> sink, std::string key, std::uint64_t token)
        : keys_(keys), sink_(std::move(sink)), key_(std::move(key)), fence_(token) {}

    static any_duration or_try_lock(any_duration timeout) noexcept { return timeout.count() < 0 ? any_duration() : timeout; }
    static done_function adopting(agreed &keys, const std::string &key, lock_function done) {
        return [raw = keys.raw(), sink = keys.sink_, key, hear = std::move(done)](const outcome &result) {
            hear(result, result ? std::optional<lock>(lock(raw, sink, key, result.get())) : std::nullopt);
        };
    }
    /// Empties this object before `begin` starts a call, whose callback may assign or destroy it on another thread.
    template <class Begin> void give_up(Begin begin) {
        lock held(std::move(*this));
        try {
            begin(held);
        } catch (...) {
            *this = std::move(held);
            throw;
        }
        held.keys_ = nullptr;
    }

    bruit_data *keys_;
    std::shared_ptr<detail::sink> sink_;
    std::string key_;
    std::uint64_t fence_ = 0;
};

/// Leader election among the members that use the same name. Every candidate learns who leads. The destructor steps
/// down.
///
///     bruit::election scheduler(node, "scheduler", [](const bruit::entry &leader) {
///         if (leader.is_own())
///             start_working(leader.number()); // the fencing token
///         else
///             stop_working(); // leader.member() is the leader, or "" if there is none
///     });
class election {
public:
    /// Becomes a candidate. `hear` runs whenever the leader changes, including when there is none.
    election(const node &at, const std::string &name, std::function<void(const entry &)> hear, std::uint32_t priority = 0)
        : keys_(at, name) {
        keys_.stand({}, std::move(hear), priority);
    }
    /// Becomes a candidate that is eligible only while `when` holds, so all members can run the same code:
    ///
    ///     bruit::election writer(node, "writer", {{"role=db"}}, on_leader);
    ///
    /// If this member dies or its lease expires while it leads, nobody leads for `lock_delay`.
    election(const node &at, const std::string &name, const candidacy &when, std::function<void(const entry &)> hear,
             any_duration lock_delay = {})
        : keys_(at, name) {
        keys_.set_lock_delay(lock_delay);
        keys_.stand_if({}, when, std::move(hear));
    }
    /// Whether this member still leads with this fencing token. The check is local and cheap.
    bool check(std::uint64_t fence) const noexcept { return keys_.check({}, fence); }
    /// A condition for agreed::transact(): the leadership with this fencing token still lasts when the voters commit.
    condition while_leading(std::uint64_t fence) const { return condition::held({}, fence, keys_.raw()); }
    /// Whether the last reported leader may be out of date. See bruit_data_is_stale().
    bool is_stale() const { return keys_.is_stale(); }
    /// Steps down and leaves the election, as the destructor does.
    void close() noexcept { keys_.close(); }

private:
    agreed keys_;
};

// ==== 14. Typed messages =============================================================================================

/// Serializes a type for messaging. Specialize it for your types, with any JSON library:
///
///     template <> struct bruit::codec<price> {
///         static constexpr const char *name = "Price"; // the topic
///         static constexpr std::uint32_t version = 1;
///         static std::string encode(const price &value) { return nlohmann::json{{"article", value.article}}.dump(); }
///         /// Must also decode earlier versions. Throws on invalid input.
///         static price decode(std::string_view value, std::uint32_t version);
///     };
///
///     node.send("b", "Price", bruit::to_message(price{"apple"}));
template <class T> struct codec;

/// Encodes a message or reply in the envelope that Python's bruit.typed and Rust use:
/// {"version":1,"value":{"article":"apple"}}
template <class T> std::string to_message(const T &value) {
    return "{\"version\":" + std::to_string(codec<T>::version) + ",\"value\":" + codec<T>::encode(value) + "}";
}

/// Decodes the output of to_message(). Throws BRUIT_E_CORRUPT if it is malformed, or BRUIT_E_UNSUPPORTED if its version
/// is newer than the codec's.
template <class T> T from_message(std::string_view data) {
    auto corrupt = [](const std::string &why) { return error(BRUIT_E_CORRUPT, std::string("cannot decode ") + codec<T>::name + ": " + why); };
    const std::string_view head = "{\"version\":", middle = ",\"value\":";
    std::uint32_t version = 0;
    if (data.substr(0, head.size()) != head || data.back() != '}')
        throw corrupt("expected a JSON object that starts with \"version\"");
    const char *first = data.data() + head.size(), *last = data.data() + data.size();
    auto read = std::from_chars(first, last, version);
    data = std::string_view(read.ptr, static_cast<std::size_t>(last - read.ptr));
    if (read.ec != std::errc() || data.substr(0, middle.size()) != middle)
        throw corrupt("expected a numeric \"version\" followed by \"value\"");
    if (version > codec<T>::version)
        throw error(BRUIT_E_UNSUPPORTED, std::string(codec<T>::name) + " has version " + std::to_string(version) +
                                             ", but this program's codec supports only up to " + std::to_string(codec<T>::version));
    try {
        return codec<T>::decode(data.substr(middle.size(), data.size() - middle.size() - 1), version);
    } catch (const std::exception &why) {
        throw corrupt(why.what());
    }
}

/// Subscribes to messages of type T. `on_error` gets each undecodable message with the error from from_message().
/// Returns the subscription ID.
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

// ==== 15. The partitioned cache ======================================================================================

/// One operation of cache::run(). See BRUIT_CACHE_GET and the constants after it. A `ttl` of zero never expires.
class cache_op {
public:
    static cache_op get(std::string_view key) { return {BRUIT_CACHE_GET, key}; }
    static cache_op set(std::string_view key, std::string_view value, any_duration ttl = {}) {
        return {BRUIT_CACHE_SET, key, value, ttl};
    }
    static cache_op add(std::string_view key, std::string_view value, any_duration ttl = {}) {
        return {BRUIT_CACHE_ADD, key, value, ttl};
    }
    static cache_op erase(std::string_view key) { return {BRUIT_CACHE_DELETE, key}; }
    static cache_op pop(std::string_view key) { return {BRUIT_CACHE_POP, key}; }
    static cache_op incr(std::string_view key, std::int64_t by = 1, any_duration ttl = {}) {
        return {BRUIT_CACHE_INCR, key, {}, ttl, by};
    }
    static cache_op touch(std::string_view key, any_duration ttl) { return {BRUIT_CACHE_TOUCH, key, {}, ttl}; }
    /// A `cost` of 0 only reads the quota.
    static cache_op acquire(std::string_view key, std::uint32_t limit, any_duration window, std::uint32_t cost = 1) {
        cache_op made(BRUIT_CACHE_ACQUIRE, key, {}, {}, cost);
        made.raw_.flags = cost == 0 ? BRUIT_CACHE_PEEK : 0;
        made.raw_.limit = limit;
        made.raw_.window_ms = detail::unsigned_ms(window, "window");
        return made;
    }
    /// Makes set() or erase() a compare-and-set. Version 0 requires the key to be absent.
    cache_op &if_version(std::uint64_t version) noexcept {
        raw_.flags |= BRUIT_CACHE_IF_VERSION;
        raw_.version = version;
        return *this;
    }
    /// Keeps incr() from creating the key.
    cache_op &if_exists() noexcept {
        raw_.flags |= BRUIT_CACHE_IF_EXISTS;
        return *this;
    }
    /// The result is valid until this object is moved or destroyed.
    bruit_cache_op raw() const noexcept {
        bruit_cache_op shown = raw_;
        shown.key = key_.data();
        shown.key_len = key_.size();
        shown.value = value_.data();
        shown.len = value_.size();
        return shown;
    }

private:
    cache_op(std::uint32_t kind, std::string_view key, std::string_view value = {}, any_duration ttl = {},
             std::int64_t number = 0)
        : key_(key), value_(value) {
        raw_.size = sizeof raw_;
        raw_.kind = kind;
        raw_.number = number;
        raw_.ttl_ms = detail::unsigned_ms(ttl, "TTL");
    }

    std::string key_, value_;
    bruit_cache_op raw_{};
};

/// The result of a cache_op. See bruit_cache_result.
struct cache_result {
    /// False for a miss, an unmet condition or a refused request.
    bool ok;
    /// The sum after incr(), or the remaining quota after acquire().
    std::int64_t number;
    std::uint64_t version;
    /// Zero if the value never expires.
    std::chrono::milliseconds ttl;
    /// As in rate::verdict.
    std::chrono::milliseconds retry_after;
    /// What get() or pop() has read.
    std::optional<entry> found;
    explicit operator bool() const noexcept { return ok; }
};

/// A cache that is partitioned over the members that have it open. A read may miss, but returns no stale value unless
/// the network is partitioned. A `ttl` of zero never expires. The destructor closes this node's handle.
///
///     bruit::cache pages(node, "pages");
///     pages.set("/home", html, 60s);
///     if (auto page = pages.get("/home"))
///         std::cout << page->value() << '\n';
class cache : private collection {
public:
    /// `options` may set "cache_bytes" and "cache_copies". `timeout` limits each blocking call.
    cache(const node &at, const std::string &name, const config *options = nullptr,
          any_duration timeout = std::chrono::seconds(10))
        : collection(at, BRUIT_DATA_CACHE, name, options), timeout_ms_(detail::response_ms(timeout)) {}

    /// Returns the key's value and version, or std::nullopt for a miss.
    std::optional<entry> get(std::string_view key) const {
        const bruit_entry *found = nullptr;
        detail::check(bruit_cache_get(raw_, key.data(), key.size(), timeout_ms_, &found));
        return adopt(found);
    }
    void set(std::string_view key, std::string_view value, any_duration ttl = {}) {
        const auto ttl_ms = detail::unsigned_ms(ttl, "TTL");
        detail::check(bruit_cache_set(raw_, key.data(), key.size(), value.data(), value.size(), ttl_ms, timeout_ms_));
    }
    /// Stores a value unless the key exists, and returns whether it did.
    bool add(std::string_view key, std::string_view value, any_duration ttl = {}) {
        return run(cache_op::add(key, value, ttl)).ok;
    }
    /// Deletes a key and returns whether it existed.
    bool erase(std::string_view key) { return detail::check(bruit_cache_delete(raw_, key.data(), key.size(), timeout_ms_)) == 1; }
    /// Deletes a key and returns its entry.
    std::optional<entry> pop(std::string_view key) { return run(cache_op::pop(key)).found; }
    /// Adds to a decimal integer and returns the sum. A missing key starts at 0, and gets `ttl`.
    std::int64_t incr(std::string_view key, std::int64_t by = 1, any_duration ttl = {}) {
        return run(cache_op::incr(key, by, ttl)).number;
    }
    /// Replaces a key's TTL and returns whether the key exists.
    bool touch(std::string_view key, any_duration ttl) { return run(cache_op::touch(key, ttl)).ok; }
    /// Like rate::acquire(), but exact, because the key's owner decides.
    rate::verdict acquire(std::string_view key, std::uint32_t limit, any_duration window, std::uint32_t cost = 1) {
        const cache_result result = run(cache_op::acquire(key, limit, window, cost));
        return {result.ok, static_cast<std::uint64_t>(result.number), result.retry_after};
    }
    /// Runs any one operation, such as `cache_op::set(key, value).if_version(old->version())`.
    cache_result run(const cache_op &op) { return run_many({op}).front(); }
    /// Runs operations concurrently, and returns a result for each. See bruit_cache_run().
    std::vector<cache_result> run_many(const std::vector<cache_op> &ops) {
        bruit_cache_result blank{};
        blank.size = sizeof blank;
        std::vector<bruit_cache_result> filled(ops.size(), blank);
        std::vector<cache_result> results;
        results.reserve(ops.size()); // so that no exception can leak an entry
        detail::check(bruit_cache_run(raw_, detail::raw_array(ops).data(), ops.size(), timeout_ms_, filled.data()));
        for (const bruit_cache_result &result : filled)
            results.push_back(convert(result, result.entry));
        return results;
    }
    /// Like run_many(), without blocking. After an error there are no results. The rules of done_function apply.
    void run_async(const std::vector<cache_op> &ops, any_duration timeout,
                   std::function<void(const outcome &, std::vector<cache_result>)> callback) {
        auto done = [hear = std::move(callback)](const outcome &status, const bruit_cache_result *const *next) {
            std::vector<cache_result> results;
            for (; next != nullptr && *next != nullptr; ++next)
                results.push_back(convert(**next, bruit_entry_ref((*next)->entry)));
            hear(status, std::move(results));
        };
        detail::completion_of<const bruit_cache_result *const *>::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_cache_run_async(raw_, detail::raw_array(ops).data(), ops.size(), rest...);
        });
    }
    /// Removes all entries, on all members.
    void clear() { detail::check(bruit_cache_clear(raw_, timeout_ms_)); }
    /// Like clear(), without blocking.
    void clear_async(any_duration timeout, done_function done) {
        detail::completion::start(sink_, timeout, std::move(done), [&](auto... rest) {
            return bruit_cache_clear_async(raw_, rest...);
        });
    }
    /// Describes this member's part.
    bruit_cache_stats stats() const {
        bruit_cache_stats filled{};
        filled.size = sizeof filled;
        detail::check(bruit_cache_get_stats(raw_, &filled));
        return filled;
    }
    using collection::close;
    using collection::close_async;
    using collection::raw;

private:
    static std::optional<entry> adopt(const bruit_entry *owned) noexcept {
        return owned ? std::optional<entry>(std::in_place, owned) : std::nullopt;
    }
    static cache_result convert(const bruit_cache_result &from, const bruit_entry *owned) noexcept {
        auto time = [](std::uint64_t ms) {
            return std::chrono::milliseconds(static_cast<std::int64_t>(std::min<std::uint64_t>(ms, INT64_MAX)));
        };
        return {from.ok != 0, from.number, from.version, time(from.ttl_ms), time(from.retry_after_ms), adopt(owned)};
    }

    int timeout_ms_;
};

} // inline namespace
} // namespace bruit

#pragma pop_macro("forever")
#pragma pop_macro("check")
#pragma pop_macro("min")
#pragma pop_macro("max")
#pragma pop_macro("index")
#pragma pop_macro("apply")
#pragma pop_macro("list")
#pragma pop_macro("seed")
#pragma pop_macro("watch")

#endif // BRUIT_HPP
