noinst_LIBRARIES += libdiagnosis.a
libdiagnosis_a_SOURCES = include/trilith/diagnosis/diagnosis.h include/trilith/diagnosis/document.h \
    src/diagnosis/check.c src/diagnosis/check.h src/diagnosis/check_network.c src/diagnosis/check_node.c \
    src/diagnosis/check_upkeep.c src/diagnosis/check_writes.c src/diagnosis/diagnosis.c src/diagnosis/document.c \
    src/diagnosis/facts.c src/diagnosis/facts.h src/diagnosis/merge.c
libdiagnosis_a_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS)
