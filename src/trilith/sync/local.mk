libcli_a_SOURCES += src/trilith/sync/entries.c src/trilith/sync/entries.h src/trilith/sync/plan.c \
    src/trilith/sync/plan.h src/trilith/sync/preview.c src/trilith/sync/preview.h \
    src/trilith/sync/read_directory.c src/trilith/sync/read_file.c src/trilith/sync/rollback.c \
    src/trilith/sync/steps.c src/trilith/sync/steps.h src/trilith/sync/sync.c src/trilith/sync/sync.h
