# store: the memtable, the table and what readers see of both
libstore_a_SOURCES += src/store/arena.c src/store/generation.c src/store/kv_table.c \
    src/store/scan.c src/store/table.c src/store/table_delete.c src/store/table_sums.c \
    src/store/table_verify.c src/store/view.c src/store/view_walk.c \
    include/trilith/store/generation.h include/trilith/store/kv_table.h \
    include/trilith/store/scan.h include/trilith/store/table.h include/trilith/store/view.h \
    src/store/arena.h src/store/generation_internal.h src/store/table_internal.h \
    include/trilith/store/table_sums.h src/store/view_internal.h src/store/table_damage.c \
    src/store/table_damage.h

check_PROGRAMS += tests/unit/test_view_threads
tests_unit_test_view_threads_SOURCES = tests/lib/rows.c tests/lib/tmpdir.c \
    tests/unit/store/test_view_threads.c tests/lib/rows.h tests/lib/tmpdir.h
tests_unit_test_view_threads_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib
tests_unit_test_view_threads_LDADD = libstore.a libwire.a libbase.a $(LMDB_LIBS) $(XXHASH_LIBS)

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_memtable
tests_unit_test_memtable_SOURCES = tests/lib/lmdb_fault.c tests/lib/rows.c tests/lib/sys_fault.c \
    tests/lib/tmpdir.c tests/unit/store/test_generation.c tests/unit/store/test_kv_table.c \
    tests/unit/store/test_history.c tests/unit/store/test_revision_scan.c \
    tests/unit/store/test_scan.c tests/unit/store/test_table.c tests/unit/store/test_view.c \
    tests/unit/store/test_view_install.c tests/lib/lmdb_fault.h tests/lib/rows.h \
    tests/lib/sys_fault.h tests/lib/tmpdir.h
tests_unit_test_memtable_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/tests/lib -I$(top_srcdir) \
    $(LMDB_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_memtable_LDADD = libstore.a libwire.a libbase.a $(LMDB_LIBS) $(XXHASH_LIBS) \
    $(CRITERION_LIBS)
tests_unit_test_memtable_LDFLAGS = $(LMDB_FAULT_WRAPS) $(SYS_FAULT_WRAPS)
endif
