noinst_LIBRARIES += libstore.a
libstore_a_CPPFLAGS = $(AM_CPPFLAGS) $(LMDB_CFLAGS)
libstore_a_SOURCES = include/trilith/store/data_dir.h include/trilith/store/memtable.h \
    include/trilith/store/history.h include/trilith/store/kv_table.h \
    include/trilith/store/log_store.h include/trilith/store/outbox.h \
    include/trilith/store/range_counts.h \
    include/trilith/store/prefetch.h include/trilith/store/revision_scan.h \
    include/trilith/store/scan.h \
    include/trilith/store/snapshot.h include/trilith/store/table.h \
    include/trilith/store/table_sums.h include/trilith/store/view.h src/store/data_dir.c \
    src/store/data_dir_aside.c src/store/data_dir_aside.h src/store/data_dir_mark.c \
    src/store/data_dir_tables.c
libstore_a_SOURCES += src/store/env/lmdb_env.c src/store/env/lmdb_env.h src/store/env/lmdb_tree.c \
    src/store/env/lmdb_tree.h src/store/env/lmdb_page.h src/store/env/lmdb_walk.c \
    src/store/env/lmdb_walk.h src/store/env/key_segments.c src/store/env/key_segments.h
libstore_a_SOURCES += include/trilith/store/writeout.h src/store/env/writeout.c
libstore_a_SOURCES += include/trilith/store/read_depth.h src/store/env/read_depth.c
libstore_a_SOURCES += include/trilith/store/commit_delay.h src/store/log/commit_delay.c
libstore_a_SOURCES += include/trilith/store/library.h src/store/env/lmdb_library.c \
    src/store/env/lmdb_library.h
libstore_a_SOURCES += include/trilith/store/crash.h src/store/env/lmdb_crash.c \
    src/store/env/lmdb_crash.h src/store/env/file_check.c include/trilith/store/file_check.h
libstore_a_SOURCES += src/store/log/log_store.c src/store/log/log_store_commit.c \
    src/store/log/log_store_file.c src/store/log/log_store_install.c \
    src/store/log/log_store_internal.h src/store/log/log_store_outbox.c \
    src/store/log/log_store_read.c src/store/log/log_store_record.c \
    src/store/log/log_store_redo.c src/store/log/log_store_replica.c src/store/log/log_store_tail.c \
    src/store/log/log_store_verify.c src/store/log/outbox.c \
    include/trilith/store/log_rebuild.h src/store/log/log_store_rebuild.c
libstore_a_SOURCES += src/store/memtable/arena.c src/store/memtable/arena.h \
    src/store/memtable/memtable.c src/store/memtable/memtable_internal.h \
    src/store/memtable/event_index.c \
    src/store/memtable/event_index.h src/store/memtable/range_counts.c \
    src/store/memtable/history.c
libstore_a_SOURCES += src/store/table/history_table.c src/store/table/history_table.h \
    src/store/table/snapshot_cut.c src/store/table/snapshot_stage.c src/store/table/spool.c \
    src/store/table/spool.h src/store/table/table.c src/store/table/table_builder.c \
    src/store/table/table_builder.h src/store/table/table_cursor.c src/store/table/table_lmdb.h \
    src/store/table/table_delete.c src/store/table/table_internal.h src/store/table/table_sums.c \
    src/store/table/table_verify.c src/store/table/table_rebuild.c
libstore_a_SOURCES += include/trilith/store/key_ranges.h src/store/table/key_ranges.c \
    include/trilith/store/salvage.h src/store/table/table_salvage.c src/store/log/log_salvage.c
libstore_a_SOURCES += src/store/view/kv_table.c src/store/view/revision_scan.c \
    src/store/view/scan.c src/store/view/view.c src/store/view/view_internal.h \
    src/store/view/view_walk.c src/store/view/prefetch.c
EXTRA_DIST += src/store/FORMAT.md
# The store and the libraries that it needs.
STORE_LIBS = libstore.a libwire.a libsecurity.a libbase.a $(LMDB_LIBS) $(XXHASH_LIBS) $(OPENSSL_LIBS)

include tests/lib/local.mk

noinst_PROGRAMS += tests/lib/page_shim.so
tests_lib_page_shim_so_SOURCES = tests/lib/page_shim.c
tests_lib_page_shim_so_CFLAGS = $(AM_CFLAGS) -fPIC -Wno-pedantic
tests_lib_page_shim_so_LDFLAGS = -shared
tests_lib_page_shim_so_LDADD = -ldl

check_PROGRAMS += tests/unit/test_view_threads
tests_unit_test_view_threads_SOURCES = tests/lib/rows.c tests/lib/tmpdir.c \
    tests/unit/store/test_view_threads.c tests/lib/rows.h tests/lib/tmpdir.h
tests_unit_test_view_threads_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib
tests_unit_test_view_threads_LDADD = $(STORE_LIBS)

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_log_store
tests_unit_test_log_store_SOURCES = tests/lib/lmdb_fault.c tests/lib/log_entries.c \
    tests/lib/sys_fault.c tests/lib/tmpdir.c tests/unit/store/log_store_fixture.c \
    tests/unit/store/test_data_dir.c tests/unit/store/test_log_store.c \
    tests/unit/store/test_log_store_damage.c tests/unit/store/test_log_store_fault.c \
    tests/unit/store/test_log_store_rebuild.c tests/unit/store/test_log_store_tail.c \
    tests/unit/store/test_log_store_install.c tests/unit/store/test_outbox.c \
    tests/unit/store/test_commit_delay.c tests/unit/store/test_read_depth.c \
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
    tests/unit/store/test_view_install.c tests/lib/lmdb_fault.h tests/lib/rows.h \
    tests/lib/large_pages.c tests/lib/large_pages.h tests/unit/store/test_page_size.c \
    tests/lib/sys_fault.h tests/lib/tmpdir.h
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
endif
