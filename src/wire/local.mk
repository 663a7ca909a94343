noinst_LIBRARIES += libwire.a
libwire_a_SOURCES = src/wire/attempt.c include/trilith/wire/attempt.h \
    src/wire/command.c src/wire/conf_entry.c src/wire/digest_report.c \
    src/wire/entry.c src/wire/fetch.c src/wire/formats.c src/wire/frame.c src/wire/frame_parts.c \
    src/wire/genesis.c src/wire/restore.c include/trilith/wire/formats.h \
    include/trilith/wire/restore.h \
    src/wire/placement.c src/wire/raft_message.c src/wire/row.c src/wire/snapshot_chunk.c \
    src/wire/inquiry.c include/trilith/wire/inquiry.h \
    src/wire/lease.c include/trilith/wire/lease.h \
    src/wire/versions.c include/trilith/wire/versions.h \
    src/wire/event.c include/trilith/wire/event.h src/wire/token.c include/trilith/wire/token.h \
    src/wire/log_page.c include/trilith/wire/log_page.h \
    src/wire/schedule.c include/trilith/wire/schedule.h \
    src/wire/tablet.c src/wire/txn.c include/trilith/wire/command.h \
    include/trilith/wire/command_table.h \
    include/trilith/wire/conf_entry.h include/trilith/wire/digest_report.h \
    include/trilith/wire/entry.h include/trilith/wire/fetch.h include/trilith/wire/frame.h \
    include/trilith/wire/frame_parts.h include/trilith/wire/genesis.h \
    include/trilith/wire/member_set.h src/wire/quorum.c include/trilith/wire/quorum.h \
    include/trilith/wire/placement.h include/trilith/wire/raft_message.h \
    include/trilith/wire/row.h include/trilith/wire/snapshot_chunk.h include/trilith/wire/tablet.h \
    include/trilith/wire/txn.h
EXTRA_DIST += src/wire/FORMAT.md
