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
libstore_a_SOURCES += src/store/env/lmdb_readers.c src/store/env/lmdb_readers.h
libstore_a_SOURCES += src/store/env/lmdb_sweep.c src/store/env/lmdb_sweep.h src/store/log/log_store_sweep.c \
    src/store/table/table_sweep.c src/store/table/table_unchecked.c
libstore_a_SOURCES += include/trilith/store/writeout.h src/store/env/writeout.c
libstore_a_SOURCES += include/trilith/store/read_depth.h src/store/env/read_depth.c
libstore_a_SOURCES += src/store/env/direct_io.c src/store/env/direct_io.h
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
    src/store/view/view_count.c \
    src/store/view/view_walk.c src/store/view/prefetch.c
EXTRA_DIST += src/store/FORMAT.md
# The store and the libraries that it needs.
STORE_LIBS = libstore.a libwire.a libsecurity.a libbase.a $(LMDB_LIBS) $(XXHASH_LIBS) $(OPENSSL_LIBS)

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
libstore_a_SOURCES += include/trilith/store/arena_spares.h
