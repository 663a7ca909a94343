noinst_LIBRARIES += libdiagnosis.a
libdiagnosis_a_SOURCES = include/trilith/diagnosis/diagnosis.h include/trilith/diagnosis/document.h \
    include/trilith/diagnosis/host_keys.h include/trilith/diagnosis/position.h \
    include/trilith/diagnosis/release_records.h include/trilith/diagnosis/rollout.h \
    src/diagnosis/check.c src/diagnosis/check.h src/diagnosis/check_network.c src/diagnosis/check_node.c \
    src/diagnosis/check_upkeep.c src/diagnosis/check_writes.c src/diagnosis/diagnosis.c src/diagnosis/document.c \
    src/diagnosis/facts.c src/diagnosis/facts.h src/diagnosis/host_keys.c src/diagnosis/merge.c \
    src/diagnosis/position.c src/diagnosis/release_records.c src/diagnosis/rollout.c
libdiagnosis_a_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS)
