noinst_LIBRARIES += libbackup.a
libbackup_a_SOURCES = src/backup/backup_file.c include/trilith/backup/backup_file.h src/backup/backup_input.c \
    src/backup/backup_merge.c include/trilith/backup/backup_merge.h src/backup/journal.c \
    include/trilith/backup/journal.h src/backup/cut.c include/trilith/backup/cut.h src/backup/replay.c \
    include/trilith/backup/replay.h src/backup/replay_taint.c src/backup/replay_taint.h \
    src/backup/restore_intents.c include/trilith/backup/restore_intents.h \
    src/backup/bolt_file.c src/backup/bolt_file.h src/backup/etcd_db.c include/trilith/backup/etcd_db.h \
    src/backup/etcd_snapshot.c include/trilith/backup/etcd_snapshot.h
libbackup_a_CPPFLAGS = $(AM_CPPFLAGS) $(OPENSSL_CFLAGS) $(PROTOBUF_C_CFLAGS)
$(libbackup_a_OBJECTS): | src/encoding/etcd.pb-c.c
EXTRA_DIST += src/backup/FORMAT.md
