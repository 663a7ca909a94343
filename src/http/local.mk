noinst_LIBRARIES += libhttp.a
etcd_message_sources = src/http/etcd/message.c src/http/etcd/message.h src/http/etcd/message_json.c
libhttp_a_SOURCES = include/trilith/http/http_server.h src/http/server.c $(etcd_message_sources)

libhttp_a_SOURCES += \
    src/http/admin/access_change.c \
    src/http/admin/admin.h \
    src/http/admin/arguments.c \
    src/http/admin/faults.c \
    src/http/admin/leader.c \
    src/http/admin/log.c \
    src/http/admin/maintenance.c \
    src/http/admin/read_only.c \
    src/http/admin/members.c \
    src/http/admin/operation.c \
    src/http/admin/restore.c \
    src/http/admin/schedule.c \
    src/http/admin/snapshots.c \
    src/http/admin/tokens.c

libhttp_a_SOURCES += \
    src/http/compat/causal.c src/http/compat/causal.h \
    src/http/compat/compat.h \
    src/http/compat/key_value_store.c src/http/compat/key_value_store.h \
    src/http/compat/key_value_store_shard.c \
    src/http/compat/key_value_store_view.c \
    src/http/compat/keys.c \
    src/http/compat/kvs.c

libhttp_a_SOURCES += \
    src/http/etcd/auth.c \
    src/http/etcd/call.c src/http/etcd/call.h \
    src/http/etcd/cluster.c \
    src/http/etcd/deadline.c \
    src/http/etcd/election.c \
    src/http/etcd/errors.c \
    src/http/etcd/etcd.h \
    src/http/etcd/health.c \
    src/http/etcd/keys.c \
    src/http/etcd/kv.c \
    src/http/etcd/lease.c \
    src/http/etcd/list.c \
    src/http/etcd/queue.c src/http/etcd/queue.h \
    src/http/etcd/reads.c \
    src/http/etcd/snapshot.c \
    src/http/etcd/sorter.c src/http/etcd/sorter.h \
    src/http/etcd/stream.c \
    src/http/etcd/txn.c \
    src/http/etcd/watch.c

libhttp_a_SOURCES += \
    src/http/exchange/access.c \
    src/http/exchange/audit.c \
    src/http/exchange/read_audit.c \
    src/http/exchange/control.c \
    src/http/exchange/exchange.c src/http/exchange/exchange.h \
    src/http/exchange/lease_check.c \
    src/http/exchange/logins.c \
    src/http/exchange/partners.c \
    src/http/exchange/read.c \
    src/http/exchange/renewal.c src/http/exchange/renewal.h \
    src/http/exchange/request.c \
    src/http/exchange/respond.c \
    src/http/exchange/saturation.c src/http/exchange/saturation.h \
    src/http/exchange/shared.c \
    src/http/exchange/stream.c \
    src/http/exchange/token_cache.c \
    src/http/exchange/token_index.c \
    src/http/exchange/token_uses.c src/http/exchange/token_uses.h \
    src/http/exchange/write.c

libhttp_a_SOURCES += \
    src/http/kv/checkpoint.c \
    src/http/kv/delete_range.c \
    src/http/kv/hosts.c \
    src/http/kv/kv.c src/http/kv/kv.h \
    src/http/kv/leases.c \
    src/http/kv/lock.c \
    src/http/kv/merge.c src/http/kv/merge.h \
    src/http/kv/params.c \
    src/http/kv/scan.c \
    src/http/kv/txn.c \
    src/http/kv/txn_parse.c src/http/kv/txn_parse.h \
    src/http/kv/version_rules.c \
    src/http/kv/version_values.c \
    src/http/kv/versions.c \
    src/http/kv/watch.c \
    src/http/kv/watch_lines.c src/http/kv/watch_lines.h

libhttp_a_SOURCES += \
    src/http/overview/cluster_events.c src/http/overview/cluster_events.h \
    src/http/overview/info_file.c src/http/overview/info_file.h \
    src/http/overview/inquirer.c \
    src/http/overview/observer.c \
    src/http/overview/overview.c src/http/overview/overview.h \
    src/http/overview/recorder.c \
    src/http/overview/use_keeper.c

libhttp_a_SOURCES += \
    src/http/protocol/chunks.c src/http/protocol/chunks.h \
    src/http/protocol/connection.c \
    src/http/protocol/head.c src/http/protocol/head.h \
    src/http/protocol/http1.c \
    src/http/protocol/http2.c src/http/protocol/http2.h \
    src/http/protocol/http2_head.c src/http/protocol/http2_head.h \
    src/http/protocol/http2_memory.c \
    src/http/protocol/http2_request.c \
    src/http/protocol/http2_response.c \
    src/http/protocol/http2_socket.c \
    src/http/protocol/input.c \
    src/http/protocol/preauth.c \
    src/http/protocol/protocol.h \
    src/http/protocol/socket.c \
    src/http/protocol/tls.c \
    src/http/protocol/transfer.c src/http/protocol/transfer.h

libhttp_a_SOURCES += \
    src/http/router/browser.c \
    src/http/router/router.c src/http/router/router.h

libhttp_a_SOURCES += \
    src/http/status/cluster.c \
    src/http/status/describe.c \
    src/http/status/etcd_metrics.c \
    src/http/status/health.c \
    src/http/status/metrics.c src/http/status/metrics.h \
    src/http/status/process_metrics.c \
    src/http/status/shard_status.c src/http/status/shard_status.h \
    src/http/status/shards.c src/http/status/shards.h \
    src/http/status/status.c src/http/status/status.h \
    src/http/status/ui.c

libhttp_a_SOURCES += \
    src/http/syntax/failure.c src/http/syntax/failure.h \
    src/http/syntax/items.c \
    src/http/syntax/json_writer.h \
    src/http/syntax/parse.c src/http/syntax/parse.h \
    src/http/syntax/syntax.h \
    src/http/syntax/text.c src/http/syntax/text.h

libhttp_a_CPPFLAGS = $(AM_CPPFLAGS) $(H2O_CFLAGS) $(UV_CFLAGS) $(JANSSON_CFLAGS) $(NGHTTP2_CFLAGS) \
    $(PROTOBUF_C_CFLAGS) --embed-dir=$(top_srcdir)/src/dashboard --embed-dir=$(CHART_JS_DIR)
EXTRA_DIST += $(ui_files)
$(libhttp_a_OBJECTS) $(tests_unit_test_etcd_message_OBJECTS): | src/encoding/etcd.pb-c.c

# The dashboard is part of the program. Each file and its compressed copy are embedded in arrays, which make up an
# element of ui_files[]. gzip -n stores no time, so the result is reproducible.
ui_files = src/dashboard/index.html src/dashboard/style.css src/dashboard/icon.svg src/dashboard/api.js \
    src/dashboard/app.js src/dashboard/bytes.js src/dashboard/charts.js src/dashboard/contact.js \
    src/dashboard/curl.js src/dashboard/dom.js src/dashboard/editor.js src/dashboard/entries.js \
    src/dashboard/events.js src/dashboard/faults.js src/dashboard/format.js src/dashboard/history.js \
    src/dashboard/keys.js src/dashboard/login.js src/dashboard/logs.js src/dashboard/model.js \
    src/dashboard/focus.js src/dashboard/folder.js src/dashboard/nodes.js src/dashboard/opened.js src/dashboard/rights.js \
    src/dashboard/versions/diff.js src/dashboard/versions/list.js src/dashboard/versions/revert.js \
    src/dashboard/raft.js src/dashboard/shards.js src/dashboard/summary.js
ui_files += src/dashboard/releases/hosts.js src/dashboard/releases/reads.js src/dashboard/releases/rollback.js \
    src/dashboard/releases/style.css src/dashboard/releases/view.js
src/http/ui_files.inc: $(ui_files) $(CHART_JS_DIR)/chart.min.js src/http/local.mk
	$(AM_V_GEN)$(MKDIR_P) $(@D)/ui_files && { \
	    array() { printf 'static const uint8_t %s[] = {\n#embed "%s"\n};\n' "$$@"; }; \
	    rows=; \
	    for file in $^; do \
	        case $$file in *local.mk) continue;; esac; \
	        name=$${file##*src/dashboard/}; name=$${name#$(CHART_JS_DIR)/}; id=$$(echo $$name | tr ./ __); \
	        GZIP= gzip -9n <$$file >$(@D)/ui_files/$$id.gz || exit; \
	        array $$id $$name $${id}_gz ui_files/$$id.gz; \
	        hash=0x$$(sha256sum <$$file | cut -c1-16)u; \
	        rows="$$rows {\"$$name\", {$$id, sizeof $$id}, {$${id}_gz, sizeof $${id}_gz}, $$hash},"; \
	    done; \
	    echo "static const struct ui_file ui_files[] = {$$rows};"; \
	} >$@.new && mv $@.new $@
src/http/status/libhttp_a-ui.$(OBJEXT): src/http/ui_files.inc
CLEANFILES += src/http/ui_files.inc src/http/ui_files/*.gz
