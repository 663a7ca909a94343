noinst_LIBRARIES += libkv.a
libkv_a_SOURCES = src/kv/kv_attempt.c src/kv/lock_set.c include/trilith/kv/lock_set.h \
    src/kv/kv_deletion.c src/kv/kv_lease.c src/kv/kv_prefetch.c src/kv/kv_records.c \
    src/kv/kv_restore.c src/kv/kv_row.c src/kv/kv_state.c src/kv/kv_txn.c src/kv/kv_value.c \
    include/trilith/kv/kv_prefetch.h include/trilith/kv/kv_state.h \
    include/trilith/store/kv_table.h src/kv/kv_internal.h

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_kv
tests_unit_test_kv_SOURCES = tests/unit/kv/kv_fixture.c tests/unit/kv/test_kv_model.c \
    tests/unit/kv/test_kv_records.c tests/unit/kv/test_kv_state.c tests/unit/kv/test_kv_txn.c \
    tests/unit/kv/kv_fixture.h tests/unit/kv/test_kv_extended.c \
    tests/unit/kv/test_kv_lease.c tests/unit/kv/test_kv_locks.c src/store/memtable/event_index.c \
    src/store/memtable/event_index.h src/store/memtable/range_counts.c \
    src/store/memtable/history.c \
    src/store/table/table_sums.c
tests_unit_test_kv_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS) $(JANSSON_CFLAGS)
tests_unit_test_kv_LDADD = libkv.a libwire.a libbase.a $(UNIT_LIBS) $(JANSSON_LIBS)
endif
