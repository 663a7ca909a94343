noinst_LIBRARIES += libhttp.a
libhttp_a_SOURCES = src/http/admin.c src/http/causal.c src/http/chunks.c src/http/cluster.c \
    src/http/connection.c src/http/describe.c src/http/exchange.c src/http/failure.c \
    src/http/faults.c src/http/head.c src/http/health.c src/http/items.c src/http/json.c \
    src/http/json_reader.c src/http/key_value_store.c src/http/key_value_store_shard.c \
    src/http/key_value_store_view.c src/http/keys.c src/http/kv.c src/http/kvs.c src/http/leader.c \
    src/http/log.c src/http/members.c src/http/merge.c src/http/metrics.c src/http/operation.c \
    src/http/parse.c src/http/respond.c src/http/router.c src/http/scan.c src/http/server.c \
    src/http/shard_status.c src/http/shards.c src/http/socket.c src/http/text.c src/http/txn.c \
    src/http/txn_parse.c src/http/ui.c \
    include/trilith/http_server.h src/http/causal.h src/http/chunks.h src/http/failure.h \
    src/http/head.h src/http/http_internal.h src/http/json.h src/http/json_reader.h \
    src/http/key_value_store.h src/http/merge.h src/http/parse.h src/http/shard_status.h \
    src/http/shards.h src/http/text.h src/http/txn_parse.h
libhttp_a_CPPFLAGS = $(AM_CPPFLAGS) $(H2O_CFLAGS) $(UV_CFLAGS) $(JANSSON_CFLAGS)
EXTRA_DIST += docs/api.md docs/api_description.yml $(ui_files)

# The dashboard is part of the program: each file is an array, app.js that of app_js.
ui_files = src/http/ui/index.html src/http/ui/style.css src/http/ui/app.js src/http/ui/icon.svg
src/http/ui_files.inc: $(ui_files)
	$(AM_V_GEN)$(MKDIR_P) $(@D) && for file in $^; do \
	    echo "static const uint8_t $$(basename $$file | tr . _)[] = {"; \
	    od -An -v -tx1 $$file | sed 's/ \(..\)/0x\1,/g'; \
	    echo '};'; \
	done >$@.new && mv $@.new $@
src/http/libhttp_a-ui.$(OBJEXT): src/http/ui_files.inc
CLEANFILES += src/http/ui_files.inc

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_http
tests_unit_test_http_SOURCES = tests/fuzz/fuzz_http.c tests/unit/fake_node.c \
    tests/unit/http_client.c tests/unit/test_http_causal.c tests/unit/test_http_connection.c \
    tests/unit/test_http_failure.c tests/unit/test_http_faults.c tests/unit/test_http_head.c \
    tests/unit/test_http_json.c tests/unit/test_http_json_reader.c \
    tests/unit/test_http_key_value_store.c tests/unit/test_http_key_value_store_view.c \
    tests/unit/test_http_keys.c tests/unit/test_http_kv.c tests/unit/test_http_kvs.c \
    tests/unit/test_http_leader.c tests/unit/test_http_log.c tests/unit/test_http_members.c \
    tests/unit/test_http_merge.c tests/unit/test_http_parse.c \
    tests/unit/test_http_round_trip.c tests/unit/test_http_scan.c \
    tests/unit/test_http_server.c tests/unit/test_http_shard_status.c \
    tests/unit/test_http_shards.c tests/unit/test_http_text.c tests/unit/test_http_txn.c \
    tests/unit/test_http_ui.c \
    tests/fuzz/fuzz_http.h tests/unit/fake_node.h tests/unit/http_client.h
tests_unit_test_http_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(H2O_CFLAGS) $(UV_CFLAGS) \
    $(JANSSON_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_http_LDADD = libhttp.a libnet.a libwire.a libbase.a $(H2O_LIBS) $(UV_LIBS) \
    $(JANSSON_LIBS) $(XXHASH_LIBS) $(CRITERION_LIBS)
endif

# As fuzz_wire: make fuzz && ./fuzz_http -max_total_time=60.
fuzz: fuzz_http
fuzz_http: src/http/chunks.c src/http/failure.c src/http/head.c src/http/parse.c $(libbase_a_SOURCES) \
    tests/fuzz/fuzz_http.c tests/fuzz/fuzz_http.h
	$(FUZZ_CC) -std=c11 -g -O1 -fsanitize=fuzzer,address,undefined $(DEFS) $(AM_CPPFLAGS) -I$(top_srcdir) \
	    -o $@ $(filter %.c,$^)
CLEANFILES += fuzz_http
