libcli_a_SOURCES += src/trilith/sync/sync.c src/trilith/sync/rollback.c
