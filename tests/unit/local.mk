# The unit tests of each layer.
include tests/lib/local.mk

unit-tests: $(check_PROGRAMS)
.PHONY: unit-tests

if HAVE_CRITERION

# ---- base ----
check_PROGRAMS += tests/unit/test_base
tests_unit_test_base_SOURCES = tests/unit/base/test_address.c tests/unit/base/test_buf.c \
    tests/unit/base/test_codec.c tests/unit/base/test_crash_point.c tests/unit/base/test_error.c \
    tests/unit/base/test_size.c tests/unit/base/test_decimal.c tests/unit/base/test_ascii.c \
    tests/unit/base/test_duration.c tests/unit/base/test_fault_command.c \
    tests/unit/base/test_hash.c tests/unit/base/test_histogram.c tests/unit/base/test_log.c \
    tests/unit/base/test_std_streams.c tests/unit/base/test_directory.c tests/unit/base/test_utf8.c
tests_unit_test_base_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_base_LDADD = libbase.a $(UNIT_LIBS)

# ---- encoding ----
check_PROGRAMS += tests/unit/test_encoding
tests_unit_test_encoding_SOURCES = tests/unit/encoding/test_json.c tests/unit/encoding/test_json_reader.c
tests_unit_test_encoding_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_encoding_LDADD = libencoding.a libbase.a $(JANSSON_LIBS) $(UNIT_LIBS)

# ---- security ----
check_PROGRAMS += tests/unit/test_security
tests_unit_test_security_SOURCES = $(key_files_sources) tests/fuzz/fuzz_security.c \
    tests/fuzz/fuzz.h tests/unit/security/test_secret.c tests/unit/security/test_tls.c
tests_unit_test_security_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(OPENSSL_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_security_LDADD = libsecurity.a libbase.a $(OPENSSL_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)

# ---- wire ----
check_PROGRAMS += tests/unit/test_wire
tests_unit_test_wire_SOURCES = tests/fuzz/fuzz_wire.c tests/unit/wire/test_command.c \
    tests/unit/wire/test_conf_entry.c tests/unit/wire/test_entry.c tests/unit/wire/test_fetch.c \
    tests/unit/wire/test_frame.c tests/unit/wire/test_frame_parts.c tests/unit/wire/test_genesis.c \
    tests/unit/wire/test_placement.c tests/unit/wire/test_raft_message.c \
    tests/unit/wire/test_row.c tests/unit/wire/test_snapshot_chunk.c tests/unit/wire/test_tablet.c \
    tests/unit/wire/test_attempt.c tests/unit/wire/test_inquiry.c tests/unit/wire/test_token.c \
    tests/unit/wire/test_schedule.c tests/unit/wire/test_quorum.c tests/unit/wire/test_purges.c \
    tests/unit/wire/test_txn.c tests/unit/wire/test_wire_fuzz.c tests/unit/wire/wire_samples.c \
    tests/fuzz/fuzz_wire.h tests/unit/wire/wire_samples.h
tests_unit_test_wire_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS) \
    -DTL_SRCDIR='"$(abs_top_srcdir)"'
tests_unit_test_wire_LDADD = libwire.a libbase.a $(UNIT_LIBS)

# ---- raft ----
check_PROGRAMS += tests/unit/test_raft
tests_unit_test_raft_SOURCES = tests/unit/raft/raft_cluster.c tests/unit/raft/test_raft_conf.c \
    tests/unit/raft/test_raft_conf_change.c tests/unit/raft/test_raft_election.c \
    tests/unit/raft/test_raft_links.c tests/unit/raft/test_raft_membership.c \
    tests/unit/raft/test_raft_paper.c tests/unit/raft/test_raft_random.c \
    tests/unit/raft/test_raft_read.c tests/unit/raft/test_raft_replication.c \
    tests/unit/raft/test_raft_restart.c tests/unit/raft/test_raft_scenario.c \
    tests/unit/raft/test_raft_snapshot.c tests/unit/raft/test_raft_transfer.c \
    tests/unit/raft/raft_cluster.h
tests_unit_test_raft_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS) \
    -DTL_SOURCE_DIR='"$(srcdir)"'
tests_unit_test_raft_LDADD = libraft.a libwire.a libbase.a $(UNIT_LIBS)

# Writes what the scenarios come to into the source tree: read the diff.
scenario-rewrite: tests/unit/test_raft$(EXEEXT)
	srcdir='$(srcdir)' SCENARIO_REWRITE=1 tests/unit/test_raft --filter 'raft_scenario/*'

# ---- store ----
check_PROGRAMS += tests/unit/test_log_store
tests_unit_test_log_store_SOURCES = tests/lib/lmdb_fault.c tests/lib/log_entries.c \
    tests/lib/sys_fault.c tests/lib/tmpdir.c tests/unit/store/log_store_fixture.c \
    tests/unit/store/test_data_dir.c tests/unit/store/test_log_store.c \
    tests/unit/store/test_log_store_damage.c tests/unit/store/test_log_store_fault.c \
    tests/unit/store/test_log_store_rebuild.c tests/unit/store/test_log_store_tail.c \
    tests/unit/store/test_log_store_install.c tests/unit/store/test_outbox.c \
    tests/unit/store/test_commit_delay.c tests/unit/store/test_read_depth.c \
    tests/unit/store/test_log_store_readers.c tests/lib/foreign_reader.c tests/lib/foreign_reader.h \
    tests/lib/lmdb_fault.h tests/lib/log_entries.h tests/lib/sys_fault.h tests/lib/tmpdir.h \
    tests/unit/store/log_store_fixture.h
tests_unit_test_log_store_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib -I$(top_srcdir) $(LMDB_CFLAGS) \
    $(CRITERION_CFLAGS)
tests_unit_test_log_store_LDADD = $(STORE_LIBS) $(UNIT_LIBS)
tests_unit_test_log_store_LDFLAGS = $(LMDB_FAULT_WRAPS) $(SYS_FAULT_WRAPS)

check_PROGRAMS += tests/unit/test_log_redo
tests_unit_test_log_redo_SOURCES = tests/lib/log_entries.c tests/lib/sector_disk.c \
    tests/lib/sector_disk.h tests/lib/tmpdir.c tests/unit/store/log_store_fixture.c \
    tests/unit/store/test_log_redo.c
tests_unit_test_log_redo_CPPFLAGS = $(tests_unit_test_log_store_CPPFLAGS)
tests_unit_test_log_redo_LDADD = $(tests_unit_test_log_store_LDADD)

check_PROGRAMS += tests/unit/test_memtable
tests_unit_test_memtable_SOURCES = tests/lib/lmdb_fault.c tests/lib/rows.c tests/lib/sys_fault.c \
    tests/lib/tmpdir.c tests/unit/store/test_memtable.c tests/unit/store/test_kv_table.c \
    tests/unit/store/test_history.c tests/unit/store/test_revision_scan.c \
    tests/unit/store/test_scan.c tests/unit/store/test_table.c tests/unit/store/test_view.c \
    tests/unit/store/test_view_count.c \
    tests/unit/store/test_view_install.c tests/lib/lmdb_fault.h tests/lib/rows.h \
    tests/lib/large_pages.c tests/lib/large_pages.h tests/unit/store/test_page_size.c \
    tests/lib/foreign_reader.c tests/lib/foreign_reader.h tests/lib/sys_fault.h tests/lib/tmpdir.h
tests_unit_test_memtable_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib -I$(top_srcdir) \
    $(LMDB_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_memtable_LDADD = $(STORE_LIBS) $(UNIT_LIBS)
tests_unit_test_memtable_LDFLAGS = $(LMDB_FAULT_WRAPS) $(SYS_FAULT_WRAPS) -Wl,--wrap=lmdb_env_create_file

check_PROGRAMS += tests/unit/test_prefetch
tests_unit_test_prefetch_SOURCES = tests/lib/rows.c tests/lib/tmpdir.c \
    tests/unit/store/test_prefetch.c tests/lib/rows.h tests/lib/tmpdir.h
tests_unit_test_prefetch_CPPFLAGS = $(tests_unit_test_memtable_CPPFLAGS)
tests_unit_test_prefetch_LDADD = $(tests_unit_test_memtable_LDADD)
tests_unit_test_prefetch_LDFLAGS = -Wl,--wrap=madvise

check_PROGRAMS += tests/unit/test_sweep
tests_unit_test_sweep_SOURCES = tests/lib/rows.c tests/lib/tmpdir.c src/trilithd/write_hooks.c \
    tests/lib/log_entries.c tests/unit/store/log_store_fixture.c tests/unit/store/test_sweep.c \
    tests/lib/log_entries.h tests/lib/rows.h tests/lib/tmpdir.h tests/unit/store/log_store_fixture.h
tests_unit_test_sweep_CPPFLAGS = $(tests_unit_test_memtable_CPPFLAGS)
tests_unit_test_sweep_LDADD = $(tests_unit_test_memtable_LDADD) -ldl
tests_unit_test_sweep_LDFLAGS = -Wl,--wrap=fstatfs -Wl,--wrap=preadv2 -Wl,--wrap=pwrite \
    -Wl,--wrap=writeout_of -Wl,--wrap=statx -Wl,--wrap=open -Wl,--wrap=pread

check_PROGRAMS += tests/unit/test_snapshot
tests_unit_test_snapshot_SOURCES = tests/lib/full_table.c tests/lib/lmdb_fault.c \
    tests/lib/sys_fault.c tests/lib/tmpdir.c tests/unit/store/test_snapshot.c \
    tests/unit/store/test_file_check.c tests/unit/store/test_salvage.c tests/unit/store/test_long_keys.c \
    tests/unit/store/test_page_split.c \
    tests/unit/store/test_table_verify.c tests/lib/full_table.h tests/lib/lmdb_fault.h \
    tests/lib/sys_fault.h tests/lib/tmpdir.h
tests_unit_test_snapshot_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib -I$(top_srcdir) \
    $(LMDB_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_snapshot_LDADD = $(STORE_LIBS) $(UNIT_LIBS)
tests_unit_test_snapshot_LDFLAGS = $(LMDB_FAULT_WRAPS) $(SYS_FAULT_WRAPS)

check_PROGRAMS += tests/unit/test_store_durable
tests_unit_test_store_durable_SOURCES = tests/lib/full_table.c tests/lib/log_entries.c \
    tests/lib/rows.c tests/lib/sync_trace.c tests/lib/tmpdir.c \
    tests/unit/store/log_store_fixture.c tests/unit/store/test_store_durable.c \
    tests/lib/full_table.h tests/lib/log_entries.h tests/lib/rows.h tests/lib/sync_trace.h \
    tests/lib/tmpdir.h tests/unit/store/log_store_fixture.h
tests_unit_test_store_durable_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib $(LMDB_CFLAGS) \
    $(CRITERION_CFLAGS)
# sync_trace.c overrides functions of the C library, and defines open() without a prototype.
tests_unit_test_store_durable_CFLAGS = $(AM_CFLAGS) -Wno-missing-prototypes -Wno-pedantic
tests_unit_test_store_durable_LDADD = $(STORE_LIBS) $(UNIT_LIBS) -ldl

# ---- kv ----
check_PROGRAMS += tests/unit/test_kv
tests_unit_test_kv_SOURCES = tests/unit/kv/kv_fixture.c tests/unit/kv/test_kv_model.c \
    tests/unit/kv/test_kv_records.c tests/unit/kv/test_kv_state.c tests/unit/kv/test_kv_txn.c \
    tests/unit/kv/kv_fixture.h tests/unit/kv/test_kv_extended.c tests/unit/kv/test_kv_versions.c \
    tests/unit/kv/test_kv_waiters.c \
    tests/unit/kv/test_kv_lease.c tests/unit/kv/test_kv_locks.c src/store/memtable/event_index.c \
    src/store/memtable/event_index.h src/store/memtable/range_counts.c \
    src/store/memtable/history.c \
    src/store/table/table_sums.c
tests_unit_test_kv_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS) $(JANSSON_CFLAGS)
tests_unit_test_kv_LDADD = libkv.a libwire.a libbase.a $(UNIT_LIBS) $(JANSSON_LIBS)

# ---- placement ----
check_PROGRAMS += tests/unit/test_placement
tests_unit_test_placement_SOURCES = tests/unit/placement/test_placement_change.c \
    tests/unit/placement/test_placement_heal.c tests/unit/placement/test_placement_plan.c \
    tests/unit/placement/test_placement_plan_zones.c tests/unit/placement/test_placement_replicas.c \
    tests/lib/placement_pool.c
tests_unit_test_placement_LDFLAGS = $(AM_LDFLAGS) -Wl,--wrap=malloc -Wl,--wrap=free
tests_unit_test_placement_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(CRITERION_CFLAGS)
tests_unit_test_placement_LDADD = libplacement.a libraft.a libwire.a libbase.a $(XXHASH_LIBS) $(UNIT_LIBS)

# ---- diagnosis ----
check_PROGRAMS += tests/unit/test_diagnosis
tests_unit_test_diagnosis_SOURCES = tests/unit/diagnosis/test_diagnosis.c
tests_unit_test_diagnosis_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(JANSSON_CFLAGS) $(CRITERION_CFLAGS) \
    -DTL_SRCDIR='"$(abs_top_srcdir)"'
tests_unit_test_diagnosis_LDADD = libdiagnosis.a libbase.a $(JANSSON_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)
EXTRA_DIST += tests/unit/diagnosis/recorded.jsonl

# ---- node ----
check_PROGRAMS += tests/unit/test_node
tests_unit_test_node_SOURCES = tests/unit/node/test_node_repair.c tests/unit/node/test_node_defrag.c \
    tests/unit/node/test_node_rebuild.c tests/unit/node/test_flush_costs.c \
    tests/unit/node/test_node_slow_flush.c tests/unit/node/test_freeze.c \
    tests/lib/lmdb_fault.c tests/lib/tmpdir.c \
    tests/unit/node/node_cluster.c tests/unit/node/test_interval_tree.c \
    tests/lib/placement_pool.c tests/unit/node/test_log_time.c tests/unit/node/test_steady_clock.c \
    tests/unit/node/test_node_admin.c tests/unit/node/test_node_backup.c \
    tests/unit/node/test_node_bootstrap.c \
    tests/unit/node/test_node_digest.c tests/unit/node/test_node_fetch.c \
    tests/unit/node/test_node_expiry.c tests/unit/node/test_node_backfill.c \
    tests/unit/node/test_node_history_demand.c \
    tests/unit/node/test_node_watch.c \
    tests/unit/node/test_node_prefetch.c tests/unit/node/test_node_rest.c \
    tests/unit/node/test_node_leader_transfer.c tests/unit/node/test_node_links.c \
    tests/unit/node/test_node_log.c tests/unit/node/test_node_member.c \
    tests/unit/node/test_node_joiner.c tests/unit/node/test_node_disk_state.c \
    tests/unit/node/test_node_read.c tests/unit/node/test_node_readiness.c \
    tests/unit/node/test_node_archives.c \
    tests/unit/node/test_node_records.c tests/unit/node/test_node_replicas.c \
    tests/unit/node/test_node_locks.c tests/unit/node/test_node_pace.c \
    tests/unit/node/test_node_patience.c \
    tests/unit/node/test_node_drain.c tests/unit/node/test_node_overload.c \
    tests/unit/node/test_node_recheck.c tests/unit/node/test_node_replace.c \
    tests/unit/node/test_node_report.c tests/unit/node/test_node_shards.c \
    tests/unit/node/test_node_snapshot.c tests/unit/node/test_node_space.c \
    tests/unit/node/test_node_store.c tests/unit/node/test_node_tentative.c \
    tests/unit/node/test_node_time.c tests/unit/node/test_node_traits.c \
    tests/unit/node/test_node_write.c \
    tests/unit/node/test_health.c tests/unit/node/test_node_demote.c \
    tests/unit/node/test_send_rate.c \
    tests/lib/lmdb_fault.h tests/lib/tmpdir.h tests/unit/node/node_cluster.h
tests_unit_test_node_LDFLAGS = $(AM_LDFLAGS) $(LMDB_FAULT_WRAPS) -Wl,--wrap=data_dir_free_bytes \
    -Wl,--wrap=data_dir_total_bytes -Wl,--wrap=node_find_group -Wl,--wrap=kv_state_apply \
    -Wl,--wrap=malloc -Wl,--wrap=free
tests_unit_test_node_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib -I$(top_srcdir) \
    $(CRITERION_CFLAGS)
tests_unit_test_node_LDADD = libnode.a libplacement.a libkv.a libstore.a libraft.a libwire.a libsecurity.a libbase.a $(OPENSSL_LIBS) \
    $(LMDB_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)

# ---- net ----
check_PROGRAMS += tests/unit/test_net
tests_unit_test_net_SOURCES = $(key_files_sources) tests/unit/net/main.c tests/unit/net/test_net_tls.c \
    tests/lib/net_names.c tests/unit/net/net_world.c tests/unit/net/test_net_admission.c \
    tests/unit/net/test_net_faults.c tests/unit/net/test_net_log.c tests/unit/net/test_net_names.c \
    tests/unit/net/test_net_duplicates.c tests/unit/net/test_net_thread.c tests/unit/net/test_net_transport.c \
    tests/unit/net/test_net_liveness.c \
    tests/unit/net/test_net_bootstrap.c tests/unit/net/test_net_turn.c tests/lib/net_names.h tests/unit/net/net_world.h
tests_unit_test_net_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(UV_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_net_LDADD = libnet.a libstore.a libwire.a libsecurity.a libbase.a $(OPENSSL_LIBS) $(UV_LIBS) $(XXHASH_LIBS) \
    $(UNIT_LIBS) -lpthread

# ---- http ----
check_PROGRAMS += tests/unit/test_http
tests_unit_test_http_SOURCES = $(key_files_sources) tests/unit/http/test_http_access.c \
    tests/fuzz/fuzz_http.c tests/unit/http/fake_node.c tests/unit/http/test_token_cache.c \
    tests/unit/http/http_client.c tests/unit/http/test_http_causal.c \
    tests/unit/http/test_http_connection.c tests/unit/http/test_http_failure.c \
    tests/unit/http/test_http_faults.c tests/unit/http/test_http_head.c \
    tests/unit/http/test_http_key_value_store.c tests/unit/http/test_http_key_value_store_view.c \
    tests/unit/http/test_http_keys.c tests/unit/http/test_http_kv.c \
    tests/unit/http/test_http_kvs.c tests/unit/http/test_http_leader.c \
    tests/unit/http/test_http_log.c tests/unit/http/test_http_members.c \
    tests/unit/http/test_http_merge.c tests/unit/http/test_http_parse.c \
    tests/unit/http/test_http_round_trip.c tests/unit/http/test_http_scan.c \
    tests/unit/http/test_http_saturation.c tests/unit/http/test_http_metrics.c \
    tests/unit/http/test_http_server.c tests/unit/http/test_http_shard_status.c \
    tests/unit/http/test_http_shards.c tests/unit/http/test_http_text.c \
    tests/unit/http/test_http_txn.c tests/unit/http/test_http_ui.c tests/fuzz/fuzz.h \
    tests/unit/http/test_http_cluster_events.c tests/unit/http/test_http_overview.c \
    tests/unit/http/test_http2.c tests/unit/http/test_http_json_writer.c \
    tests/unit/http/test_http_etcd.c \
    tests/unit/http/test_http_watch.c tests/unit/http/fake_node.h tests/unit/http/http_client.h
tests_unit_test_http_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(H2O_CFLAGS) $(UV_CFLAGS) \
    $(NGHTTP2_CFLAGS) $(JANSSON_CFLAGS) $(CRITERION_CFLAGS) -DTL_SRCDIR='"$(abs_top_srcdir)"'
tests_unit_test_http_LDADD = libhttp.a libbackup.a libnet.a libdiagnosis.a libkv.a libstore.a libwire.a \
    libsecurity.a libencoding.a libbase.a \
    $(H2O_LIBS) $(UV_LIBS) $(NGHTTP2_LIBS) $(PROTOBUF_C_LIBS) $(JANSSON_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)

check_PROGRAMS += tests/unit/test_http2_memory
tests_unit_test_http2_memory_SOURCES = tests/unit/http/test_http2_memory.c
tests_unit_test_http2_memory_CPPFLAGS = $(tests_unit_test_http_CPPFLAGS)
tests_unit_test_http2_memory_LDADD = libbase.a $(UNIT_LIBS)

check_PROGRAMS += tests/unit/test_etcd_message
tests_unit_test_etcd_message_SOURCES = tests/unit/http/test_etcd_message.c tests/fuzz/fuzz_etcd.c \
    tests/fuzz/fuzz.h
tests_unit_test_etcd_message_CPPFLAGS = $(tests_unit_test_http_CPPFLAGS)
tests_unit_test_etcd_message_LDADD = $(tests_unit_test_http_LDADD)

# ---- client ----
check_PROGRAMS += tests/unit/test_client
tests_unit_test_client_SOURCES = tests/lib/net_names.c tests/unit/client/test_client.c \
    tests/unit/client/scene.c tests/unit/client/scene.h tests/unit/client/test_cases.c \
    tests/unit/client/test_credentials.c tests/unit/client/test_routes.c \
    tests/unit/client/test_txn_builder.c tests/lib/net_names.h
tests_unit_test_client_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) -I$(top_srcdir)/src/client \
    $(CURL_CFLAGS) $(JANSSON_CFLAGS) $(CRITERION_CFLAGS) -DTL_SRCDIR='"$(abs_top_srcdir)"'
tests_unit_test_client_LDADD = libtrilith.a libwire.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(XXHASH_LIBS) $(OPENSSL_LIBS) $(UNIT_LIBS) -lpthread

# ---- trilithd ----
check_PROGRAMS += tests/unit/test_options
tests_unit_test_options_SOURCES = src/trilithd/options.c src/trilithd/settings.c \
    tests/unit/trilithd/test_options.c
tests_unit_test_options_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilithd \
    $(UV_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_options_LDADD = libnode.a libplacement.a libkv.a libstore.a libraft.a libwire.a \
    libsecurity.a libbase.a $(OPENSSL_LIBS) $(LMDB_LIBS) $(XXHASH_LIBS) $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_machine
tests_unit_test_machine_SOURCES = src/trilithd/backoff.c src/trilithd/machine.c \
    tests/unit/trilithd/test_machine.c tests/lib/tmpdir.c
tests_unit_test_machine_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilithd \
    -I$(top_srcdir)/tests/lib $(UV_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_machine_LDADD = libbase.a $(XXHASH_LIBS) $(UNIT_LIBS)

check_PROGRAMS += tests/unit/test_heap
tests_unit_test_heap_SOURCES = src/trilithd/heap.c tests/unit/trilithd/test_heap.c
tests_unit_test_heap_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(CRITERION_CFLAGS)
tests_unit_test_heap_LDADD = libstore.a libbase.a $(XXHASH_LIBS) $(UNIT_LIBS)

# ---- trilith ----
check_PROGRAMS += tests/unit/test_backup_file
tests_unit_test_backup_file_SOURCES = tests/lib/rows.c tests/lib/rows.h tests/unit/trilith/test_backup_file.c
tests_unit_test_backup_file_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib $(OPENSSL_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_backup_file_LDADD = libbackup.a libstore.a libwire.a libbase.a $(XXHASH_LIBS) $(OPENSSL_LIBS) \
    $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_archive
tests_unit_test_archive_SOURCES = $(catalog_sources) tests/unit/trilith/test_cut.c tests/lib/tmpdir.c \
    tests/lib/tmpdir.h tests/unit/trilith/test_catalog.c tests/unit/trilith/test_recovery.c
tests_unit_test_archive_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith \
    -I$(top_srcdir)/tests/lib $(JANSSON_CFLAGS) $(OPENSSL_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_archive_LDADD = libbackup.a libkv.a $(STORE_LIBS) $(JANSSON_LIBS) $(XXHASH_LIBS) $(OPENSSL_LIBS) \
    $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_restore_intents
tests_unit_test_restore_intents_SOURCES = tests/lib/rows.c tests/lib/rows.h \
    tests/unit/trilith/test_restore_intents.c
tests_unit_test_restore_intents_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib $(CRITERION_CFLAGS)
tests_unit_test_restore_intents_LDADD = libbackup.a libkv.a $(STORE_LIBS) \
    $(XXHASH_LIBS) $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_command_words
tests_unit_test_command_words_SOURCES = src/client/client_endpoint.c src/trilith/common/endpoints.c \
    src/trilith/common/endpoints.h src/trilith/spelling.c src/trilith/spelling.h \
    src/trilith/common/timestamp.c src/trilith/common/timestamp.h tests/unit/trilith/test_endpoints.c \
    tests/unit/trilith/test_spelling.c tests/unit/trilith/test_timestamp.c
tests_unit_test_command_words_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_command_words_LDADD = libbase.a $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_import_row
tests_unit_test_import_row_SOURCES = $(import_input_sources) src/trilith/common/items.c \
    src/trilith/common/records.c src/trilith/common/report.c tests/unit/trilith/test_records.c \
    src/trilith/common/output.c tests/unit/trilith/test_import_row.c src/trilith/common/cli.h \
    tests/unit/trilith/test_import_input.c
tests_unit_test_import_row_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(JANSSON_CFLAGS) \
    $(CRITERION_CFLAGS)
tests_unit_test_import_row_LDADD = libtrilith.a libencoding.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(OPENSSL_LIBS) $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_past_select
tests_unit_test_past_select_SOURCES = tests/unit/trilith/test_past_select.c
tests_unit_test_past_select_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_past_select_LDADD = libcli.a libwire.a libbase.a $(XXHASH_LIBS) $(UNIT_LIBS)
check_PROGRAMS += tests/unit/test_literal
tests_unit_test_literal_SOURCES = tests/unit/trilith/test_literal.c $(trilith_literal_sources)
tests_unit_test_literal_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_literal_LDADD = libbase.a $(UNIT_LIBS) $(UNISTRING_LIBS) -lm
check_PROGRAMS += tests/unit/test_output_file
tests_unit_test_output_file_SOURCES = tests/unit/trilith/test_output_file.c
tests_unit_test_output_file_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_output_file_LDADD = libcli.a libbase.a $(UNIT_LIBS)
endif
