noinst_LIBRARIES += libencoding.a
libencoding_a_SOURCES = src/encoding/json.c include/trilith/encoding/json.h \
    src/encoding/json_reader.c include/trilith/encoding/json_reader.h \
    src/encoding/media_type.c include/trilith/encoding/media_type.h \
    include/trilith/encoding/binary_page.h
libencoding_a_CPPFLAGS = $(AM_CPPFLAGS) $(PROTOBUF_C_CFLAGS)

# protobuf-c's compiler generates the structs of etcd's messages.
nodist_libencoding_a_SOURCES = src/encoding/etcd.pb-c.c
src/encoding/etcd.pb-c.c: src/encoding/etcd.proto
	$(AM_V_GEN)$(MKDIR_P) $(@D) && $(PROTOC_C) --proto_path=$(top_srcdir)/src/encoding --c_out=$(@D) $<
EXTRA_DIST += src/encoding/etcd.proto
CLEANFILES += src/encoding/etcd.pb-c.c src/encoding/etcd.pb-c.h
