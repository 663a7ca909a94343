noinst_LIBRARIES += libbase.a
libbase_a_SOURCES = src/base/address.c src/base/assert.c src/base/buf.c src/base/codec.c \
    src/base/crash_point.c src/base/error.c src/base/fault_command.c src/base/hash.c \
    src/base/histogram.c src/base/log.c src/base/prng.c src/base/std_streams.c src/base/utf8.c \
    src/base/clock.c include/trilith/base/clock.h include/trilith/base/ascii.h \
    src/base/progress.c include/trilith/base/progress.h src/base/strbuf.c include/trilith/base/strbuf.h \
    src/base/hints.c include/trilith/base/hints.h \
    src/base/variables.c include/trilith/base/variables.h include/trilith/base/option_table.h \
    src/base/current_entry.c include/trilith/base/current_entry.h \
    src/base/duration.c include/trilith/base/duration.h \
    src/base/config_file.c include/trilith/base/config_file.h \
    src/base/directory.c include/trilith/base/directory.h include/trilith/base/decimal.h \
    src/base/file.c include/trilith/base/file.h \
    src/base/size.c include/trilith/base/size.h \
    src/base/base64.c include/trilith/base/base64.h \
    include/trilith/base/address.h include/trilith/base/alloc.h \
    include/trilith/base/assert.h include/trilith/base/buf.h \
    include/trilith/base/codec.h include/trilith/base/crash_point.h include/trilith/base/error.h \
    include/trilith/base/fault_command.h include/trilith/base/hash.h \
    include/trilith/base/histogram.h include/trilith/base/list.h include/trilith/base/log.h include/trilith/base/prng.h \
    include/trilith/base/std_streams.h include/trilith/base/utf8.h
