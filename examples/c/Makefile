# Builds the examples against an installed bruit: `make`. If pkg-config does not find bruit:
#     make PKG_CONFIG_PATH=/opt/bruit/lib/pkgconfig
export PKG_CONFIG_PATH

CFLAGS ?= -O2 -Wall -Wextra -Wpedantic
CXXFLAGS ?= -O2 -Wall -Wextra -Wpedantic
BRUIT_CFLAGS = $(shell PKG_CONFIG_PATH='$(PKG_CONFIG_PATH)' pkg-config --cflags bruit)
BRUIT_LIBS = $(shell PKG_CONFIG_PATH='$(PKG_CONFIG_PATH)' pkg-config --libs bruit)
PROGRAMS := quickstart hello minimal wait_loop thread_callbacks request_reply rate_limit in_memory primary orders worker page_cache watch chat presence
PROGRAMS += $(if $(filter Linux,$(shell uname -s)),epoll_service)

all: $(PROGRAMS)

%: %.c
	$(CC) -std=c11 $(CFLAGS) $(BRUIT_CFLAGS) $(LDFLAGS) -o $@ $< $(BRUIT_LIBS) -pthread

%: %.cpp
	$(CXX) -std=c++17 $(CXXFLAGS) $(BRUIT_CFLAGS) $(LDFLAGS) -o $@ $< $(BRUIT_LIBS) -pthread

# Not in `all`, because it needs SQLite.
sqlite_log: BRUIT_LIBS += -lsqlite3

clean:
	rm -f $(PROGRAMS) sqlite_log

.PHONY: all clean
