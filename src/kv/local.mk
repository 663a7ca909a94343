noinst_LIBRARIES += libkv.a
libkv_a_SOURCES = src/kv/kv_attempt.c src/kv/lock_set.c include/trilith/kv/lock_set.h \
    src/kv/kv_deletion.c src/kv/kv_lease.c src/kv/kv_prefetch.c src/kv/kv_records.c \
    src/kv/kv_restore.c src/kv/kv_row.c src/kv/kv_state.c src/kv/kv_txn.c src/kv/kv_value.c \
    src/kv/kv_sweep.c src/kv/kv_versions.c src/kv/kv_effect.c include/trilith/kv/kv_effect.h \
    src/kv/kv_waiters.c src/kv/waiters.c include/trilith/kv/waiters.h \
    include/trilith/kv/kv_prefetch.h include/trilith/kv/kv_state.h \
    include/trilith/store/kv_table.h src/kv/kv_internal.h
