noinst_LIBRARIES += libwire.a
libwire_a_SOURCES = src/wire/attempt.c include/trilith/wire/attempt.h \
    src/wire/command.c src/wire/conf_entry.c src/wire/digest_report.c \
    src/wire/entry.c src/wire/fetch.c src/wire/formats.c src/wire/frame.c src/wire/frame_parts.c \
    src/wire/genesis.c src/wire/restore.c include/trilith/wire/formats.h \
    include/trilith/wire/restore.h \
    src/wire/placement.c src/wire/raft_message.c src/wire/row.c src/wire/snapshot_chunk.c \
    src/wire/inquiry.c include/trilith/wire/inquiry.h \
    src/wire/lease.c include/trilith/wire/lease.h \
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

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_wire
tests_unit_test_wire_SOURCES = tests/fuzz/fuzz_wire.c tests/unit/wire/test_command.c \
    tests/unit/wire/test_conf_entry.c tests/unit/wire/test_entry.c tests/unit/wire/test_fetch.c \
    tests/unit/wire/test_frame.c tests/unit/wire/test_frame_parts.c tests/unit/wire/test_genesis.c \
    tests/unit/wire/test_placement.c tests/unit/wire/test_raft_message.c \
    tests/unit/wire/test_row.c tests/unit/wire/test_snapshot_chunk.c tests/unit/wire/test_tablet.c \
    tests/unit/wire/test_attempt.c tests/unit/wire/test_inquiry.c tests/unit/wire/test_token.c \
    tests/unit/wire/test_schedule.c tests/unit/wire/test_quorum.c \
    tests/unit/wire/test_txn.c tests/unit/wire/test_wire_fuzz.c tests/unit/wire/wire_samples.c \
    tests/fuzz/fuzz_wire.h tests/unit/wire/wire_samples.h
tests_unit_test_wire_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS) \
    -DTL_SRCDIR='"$(abs_top_srcdir)"'
tests_unit_test_wire_LDADD = libwire.a libbase.a $(UNIT_LIBS)
endif
