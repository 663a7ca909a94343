model_sources = tests/sim/model.c tests/sim/model.h tests/sim/model_internal.h \
    tests/sim/model_records.c tests/sim/model_restore.c tests/sim/model_value.c \
    tests/sim/model_group.c tests/sim/model_waiters.c \
    tests/sim/model_versions.c tests/sim/past_check.c tests/sim/past_check.h \
    tests/sim/version_counters.h src/trilith/versions/past_select.c

# The whole-node simulator (docs/testing/simulator.md). Its disks are simulated; memtables, views and
# the state machine are the code of the server.
check_LIBRARIES += libsim.a
libsim_a_SOURCES = tests/sim/bandwidth.c tests/sim/checkpoints.c tests/sim/clocks.c \
    tests/sim/contention.c tests/sim/contention.h tests/sim/exchange.c tests/sim/exchange.h \
    tests/sim/deposal.c tests/sim/serial.c tests/sim/oracle_replace.c tests/sim/outages.c \
    tests/sim/event_heap.c tests/sim/event_heap.h tests/sim/full.c tests/sim/host.c \
    tests/sim/liveness.c tests/sim/mem_data_dir.c tests/sim/mem_disk.c tests/sim/mem_disk.h \
    tests/sim/mem_file_check.c tests/sim/mem_log_store.c \
    tests/sim/mem_snapshot.c tests/sim/mem_table.c $(model_sources) \
    tests/sim/members.c tests/sim/moments.c tests/sim/nemesis.c \
    tests/sim/network.c tests/sim/oracle.c tests/sim/oracle_ack.c tests/sim/oracle_conf.c \
    tests/sim/oracle_read.c tests/sim/oracle_read.h \
    tests/sim/reading.c tests/sim/rollback.c tests/sim/rot.c tests/sim/sim.c tests/sim/sim.h \
    tests/sim/event_kind.h tests/sim/lasting.c tests/sim/lasting.h tests/sim/oracle_tolerance.c \
    tests/sim/sim_internal.h tests/sim/swarm.c tests/sim/tablets.c tests/sim/tentative.c \
    tests/sim/expiry.c tests/sim/upgrade.c tests/sim/watchers.c tests/sim/mirror_log.c \
    tests/sim/mirror_log.h tests/lib/tmpdir.c tests/lib/tmpdir.h tests/sim/workload.c \
    tests/sim/versions.c tests/sim/versions.h \
    src/store/memtable/arena.c src/store/memtable/arena.h src/store/memtable/memtable.c \
    src/store/memtable/memtable_internal.h src/store/view/kv_table.c src/store/log/outbox.c \
    src/store/view/revision_scan.c \
    src/store/view/scan.c src/store/table/snapshot_cut.c src/store/table/snapshot_stage.c \
    src/store/table/spool.h src/store/table/table_builder.h src/store/table/table_sums.c \
    src/store/memtable/event_index.c \
    src/store/memtable/event_index.h src/store/memtable/range_counts.c \
    src/store/memtable/history.c src/store/table/history_table.c src/store/table/history_table.h \
    src/store/table/table_verify.c src/store/view/view.c src/store/view/view_internal.h \
    src/store/view/view_count.c \
    src/store/view/view_walk.c src/store/view/prefetch.c src/store/env/lmdb_tree.c \
    src/store/env/key_segments.c src/store/env/read_depth.c src/store/table/table_rebuild.c
libsim_a_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) $(LMDB_CFLAGS)

# The real LMDB log store with renamed symbols, so that it links beside the simulated log store.
check_LIBRARIES += libsimlog.a
libsimlog_a_SOURCES = tests/sim/mirror_store.h src/store/env/lmdb_env.c src/store/log/log_store.c \
    src/store/log/log_store_commit.c src/store/log/log_store_file.c \
    src/store/log/log_store_install.c src/store/log/log_store_outbox.c \
    src/store/log/log_store_read.c src/store/log/log_store_record.c \
    src/store/log/log_store_redo.c src/store/log/log_store_replica.c src/store/log/log_store_tail.c \
    src/store/env/lmdb_walk.c src/store/log/log_store_verify.c src/store/env/lmdb_crash.c \
    src/store/env/lmdb_readers.c src/store/env/lmdb_sweep.c src/store/log/log_store_sweep.c
libsimlog_a_CPPFLAGS = $(AM_CPPFLAGS) $(LMDB_CFLAGS) -include $(top_srcdir)/tests/sim/mirror_store.h

SIM_LIBS = libsim.a libnode.a libplacement.a libkv.a libsim.a libsimlog.a libraft.a libwire.a libsecurity.a \
    libbase.a $(OPENSSL_LIBS) $(XXHASH_LIBS) $(LMDB_LIBS)

noinst_PROGRAMS += trilith-sim
trilith_sim_SOURCES = tests/sim/main.c
trilith_sim_LDADD = $(SIM_LIBS)

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_mem_disk
tests_unit_test_mem_disk_SOURCES = tests/unit/sim/test_mem_disk.c tests/lib/full_table.c \
    tests/lib/full_table.h tests/lib/log_entries.c tests/lib/log_entries.h
tests_unit_test_mem_disk_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir) -I$(top_srcdir)/tests/lib \
    $(CRITERION_CFLAGS)
tests_unit_test_mem_disk_LDADD = libsim.a libsimlog.a libsim.a libwire.a libsecurity.a libbase.a \
    $(OPENSSL_LIBS) $(XXHASH_LIBS) $(LMDB_LIBS) $(UNIT_LIBS)
endif
