# Builds the fuzz targets in the directory fuzz.build. run.py lets make read this file after the generated Makefile.
#
# fuzz_NAME has object files of its own, because libFuzzer needs clang and instrumented code, whatever the configuration
# of the build is. replay_NAME shares the object files from tests/, and links the libraries of the build for the rest.
FUZZ_CC ?= clang-22
fuzz_flags = -fsanitize=fuzzer,address,undefined -fno-sanitize-recover=all -fprofile-instr-generate -fcoverage-mapping
fuzz_objects = $(patsubst %.c,fuzz.build/%.o,$(filter %.c,$(1)))
fuzz_programs = $(patsubst $(srcdir)/tests/fuzz/%.c,fuzz.build/%,$(wildcard $(srcdir)/tests/fuzz/fuzz_*.c))
replay_programs = $(subst /fuzz_,/replay_,$(fuzz_programs))
fuzz-programs: $(fuzz_programs)

# Only the code with the inner loops is optimized, because instrumented code takes long to optimize.
fuzz.build/src/base/%.o fuzz.build/src/encoding/%.o fuzz.build/src/wire/%.o \
    fuzz.build/src/http/syntax/%.o: fuzz_optimization = -O1
fuzz.build/%.o: %.c | src/encoding/etcd.pb-c.c src/http/ui_files.inc
	$(AM_V_CC)$(MKDIR_P) $(@D) && $(FUZZ_CC) -std=c23 -g1 $(fuzz_optimization) $(fuzz_flags) \
	    $(TL_WARNINGS) $(filter -W%,$(CFLAGS)) $(DEFS) -I. -I$(srcdir) $(libhttp_a_CPPFLAGS) $(CURL_CFLAGS) \
	    $(OPENSSL_CFLAGS) -MMD -MP -c -o $@ $<
-include $(shell find fuzz.build -name '*.d' 2>/dev/null)

# The sanitizers and the fuzzer see only instrumented code, so the files of libh2o that handle a request are compiled from
# their source. The linker prefers them to those of the library, which provides the rest.
h2o_sources = deps/picohttpparser/picohttpparser.c lib/http1.c lib/handler/chunked.c \
    $(addprefix lib/common/,memory.c socket.c string.c time.c timeout.c url.c) \
    $(addprefix lib/core/,context.c headers.c request.c token.c util.c)
h2o_objects = $(h2o_sources:%.c=fuzz.build/h2o/%.o)
fuzz.build/h2o:
	$(AM_V_GEN)$(MKDIR_P) $(@D) && $(srcdir)/scripts/build-h2o --sources $@
# h2o adds 0 to null pointers, and copies the 0 bytes of a folded header's name from a null pointer to an empty array.
# These operations access no memory. The weak functions are those that src/http/protocol/socket.c replaces.
$(h2o_objects): | fuzz.build/h2o
	$(AM_V_CC)$(FUZZ_CC) -std=gnu11 -g1 -w $(fuzz_flags) -fno-sanitize=nonnull-attribute,pointer-overflow,vla-bound \
	    -D_GNU_SOURCE $(addprefix -Ifuzz.build/h2o/,include deps/cloexec deps/picohttpparser) $(UV_CFLAGS) \
	    $(OPENSSL_CFLAGS) -c $(@:.o=.c) -o $@
	$(AM_V_at)objcopy -W h2o_socket_read_start -W h2o_socket_read_stop -W h2o_socket_write $@

# Linker options for each object file that replaces functions. A fuzz target gets the options of the files it links.
wraps_fake_server.o = -Wl,--wrap=fault_fail_process,--wrap=password_hash_create,--wrap=password_verify,--wrap=uv_queue_work
wraps_fuzz_backup.o = -Wl,--wrap=buf_create
wraps_fuzz_client.o = -Wl,--wrap=client_follow
wraps_fuzz_connection.o = -Wl,--wrap=admission_accept,--wrap=gettimeofday,--wrap=uv_tcp_getpeername
wraps_guarded_parser.o = -Wl,--wrap=phr_decode_chunked,--wrap=phr_parse_request
wraps_guarded_pool.o = -Wl,--wrap=h2o_mem_alloc_pool
wraps_zero_hash.o = -Wl,--wrap=hash_bytes,--wrap=hash_checksum,--wrap=hash_parts
$(fuzz_programs) $(replay_programs):
	$(AM_V_CCLD)$(FUZZ_CC) $(fuzz_flags) $(foreach file,$(^F),$(wraps_$(file))) -o $@ $(filter %.o,$^) \
	    $(filter %.a,$^) -Wl,--as-needed $(H2O_LIBS) $(UV_LIBS) $(NGHTTP2_LIBS) $(PROTOBUF_C_LIBS) $(JANSSON_LIBS) \
	    $(CURL_LIBS) $(OPENSSL_LIBS) $(UNISTRING_LIBS) $(LIBS)
$(fuzz_programs): fuzz.build/%: fuzz.build/tests/fuzz/%.o $(call fuzz_objects,$(libbase_a_SOURCES))
# The command line and the server have functions of the same names, so no program links both.
cli_replays = fuzz.build/replay_backup fuzz.build/replay_client
$(cli_replays): libcli.a libbackup.a libdiagnosis.a libtrilith.a
$(filter-out $(cli_replays),$(replay_programs)): libhttp.a libbackup.a libnet.a libdiagnosis.a libkv.a
$(replay_programs): fuzz.build/replay_%: fuzz.build/tests/fuzz/fuzz_%.o libstore.a libwire.a libsecurity.a \
    libencoding.a libbase.a

# The test code that both programs of a target link.
both_programs = $(1:%=fuzz.build/fuzz_%) $(1:%=fuzz.build/replay_%)
$(call both_programs,api connection): $(call fuzz_objects,tests/fuzz/fake_server.c tests/unit/http/fake_node.c)
$(call both_programs,api connection etcd http): fuzz.build/tests/fuzz/guarded_pool.o
$(call both_programs,api connection security): $(call fuzz_objects,$(key_files_sources))
$(call both_programs,backup wire): fuzz.build/tests/fuzz/zero_hash.o

# The instrumented code of each target.
syntax_sources = $(addprefix src/http/syntax/,failure.c parse.c text.c) $(libencoding_a_SOURCES)
server_sources = $(libhttp_a_SOURCES) $(libencoding_a_SOURCES) $(nodist_libencoding_a_SOURCES) $(libwire_a_SOURCES) \
    $(libdiagnosis_a_SOURCES) $(libsecurity_a_SOURCES) src/kv/waiters.c src/net/admission.c src/net/listener.c \
    src/net/address_list.c $(filter src/store/memtable/%,$(libstore_a_SOURCES)) src/store/view/revision_scan.c
fuzz.build/fuzz_api: $(call fuzz_objects,$(server_sources))
fuzz.build/fuzz_backup: $(call fuzz_objects,$(libwire_a_SOURCES) src/backup/backup_file.c \
    src/backup/journal.c src/backup/cut.c \
    src/store/table/key_ranges.c src/store/table/table_sums.c)
fuzz.build/fuzz_client: $(call fuzz_objects,$(trilith_literal_sources) src/trilith/common/report.c \
    $(addprefix src/trilith/,common/items.c common/output.c) $(import_input_sources) \
    $(libencoding_a_SOURCES) \
    $(libtrilith_a_SOURCES))
fuzz.build/fuzz_connection: $(call fuzz_objects,$(server_sources) tests/fuzz/guarded_parser.c) $(h2o_objects)
fuzz.build/fuzz_etcd: $(call fuzz_objects,$(etcd_message_sources) $(nodist_libencoding_a_SOURCES) $(syntax_sources))
fuzz.build/fuzz_http: $(call fuzz_objects,$(libwire_a_SOURCES) $(syntax_sources) \
    $(addprefix src/http/,kv/txn_parse.c protocol/chunks.c protocol/head.c))
fuzz.build/fuzz_security: $(call fuzz_objects,$(libsecurity_a_SOURCES))
fuzz.build/fuzz_wire: $(call fuzz_objects,$(libwire_a_SOURCES))
