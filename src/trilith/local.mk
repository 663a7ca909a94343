trilith_literal_sources = src/trilith/literal.c src/trilith/literal_number.c \
    src/trilith/literal_store.c src/trilith/literal_string.c \
    src/trilith/text.c src/trilith/literal.h src/trilith/literal_internal.h src/trilith/text.h
trilith_backup_sources = src/trilith/backup.c src/trilith/backup_cluster.c src/trilith/backup_dir.c \
    src/trilith/backup_file.c src/trilith/replay.c src/trilith/restore.c src/trilith/verify.c \
    src/trilith/backup.h src/trilith/backup_file.h src/trilith/replay.h
EXTRA_DIST += src/trilith/FORMAT.md
bin_PROGRAMS += trilith
trilith_SOURCES = src/trilith/bench.c src/trilith/can_stop.c src/trilith/cluster.c \
    src/trilith/demo.c src/trilith/events.c src/trilith/export.c src/trilith/fault.c src/trilith/import.c \
    src/trilith/import_row.c src/trilith/inspect.c src/trilith/items.c src/trilith/leader.c \
    src/trilith/local_cluster.c src/trilith/log.c src/trilith/log_show.c src/trilith/main.c \
    src/trilith/members.c src/trilith/output.c src/trilith/progress.c src/trilith/reshard.c \
    src/trilith/scan.c src/trilith/shards.c src/trilith/shell.c src/trilith/shell_complete.c \
    src/trilith/shell_editor.c src/trilith/shell_verbs.c src/trilith/status.c src/trilith/survey.c \
    src/trilith/txn.c src/trilith/verbs.c src/trilith/cli.h src/trilith/import_row.h \
    src/trilith/local_cluster.h src/trilith/progress.h src/trilith/shell.h \
    src/trilith/maintenance.c src/trilith/output_file.c src/trilith/output_file.h \
    src/trilith/import_input.c src/trilith/import_input.h src/trilith/retry.c src/trilith/retry.h \
    src/trilith/init.c src/trilith/init.h src/trilith/connect.c src/trilith/token.c \
    src/trilith/shell_child.c src/trilith/status_security.c \
    src/trilith/lease.c src/trilith/lock.c src/trilith/lock_guard.c src/trilith/lock_guard.h \
    src/trilith/shell_line.c src/trilith/watch.c src/trilith/node_config.c src/trilith/node_config.h \
    src/trilith/command.c src/trilith/command.h src/trilith/help.c src/trilith/verb_table.c \
    src/trilith/endpoints.c src/trilith/endpoints.h src/trilith/spelling.c src/trilith/spelling.h \
    $(trilith_backup_sources) $(trilith_literal_sources) $(load_sources)
trilith_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/bench $(JANSSON_CFLAGS) $(EDIT_CFLAGS) \
    $(INIH_CFLAGS) $(OPENSSL_CFLAGS)
trilith_LDADD = libtrilith.a libkv.a libstore.a libwire.a libsecurity.a libbase.a $(CURL_LIBS) \
    $(JANSSON_LIBS) $(LMDB_LIBS) $(XXHASH_LIBS) $(EDIT_LIBS) $(UNISTRING_LIBS) $(INIH_LIBS) \
    $(OPENSSL_LIBS) -lm
dist_man_MANS += docs/trilith.1
dist_bashcompletion_DATA += scripts/completions/trilith

if HAVE_CRITERION
check_PROGRAMS += tests/unit/test_backup_file
tests_unit_test_backup_file_SOURCES = src/trilith/backup_file.c src/trilith/backup_file.h \
    tests/lib/rows.c tests/lib/rows.h tests/unit/trilith/test_backup_file.c
tests_unit_test_backup_file_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith \
    -I$(top_srcdir)/tests/lib $(OPENSSL_CFLAGS) $(CRITERION_CFLAGS)
tests_unit_test_backup_file_LDADD = libstore.a libwire.a libbase.a $(XXHASH_LIBS) $(OPENSSL_LIBS) \
    $(CRITERION_LIBS)
check_PROGRAMS += tests/unit/test_command_words
tests_unit_test_command_words_SOURCES = src/trilith/endpoints.c src/trilith/endpoints.h \
    src/trilith/spelling.c src/trilith/spelling.h src/trilith/text.c src/trilith/text.h \
    tests/unit/trilith/test_endpoints.c tests/unit/trilith/test_spelling.c
tests_unit_test_command_words_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_command_words_LDADD = libbase.a $(CRITERION_LIBS)
check_PROGRAMS += tests/unit/test_import_row
tests_unit_test_import_row_SOURCES = src/trilith/import_row.c src/trilith/items.c \
    src/trilith/output.c src/trilith/text.c tests/unit/trilith/test_import_row.c src/trilith/cli.h \
    src/trilith/import_row.h src/trilith/text.h src/trilith/import_input.c \
    src/trilith/import_input.h tests/unit/trilith/test_import_input.c
tests_unit_test_import_row_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(JANSSON_CFLAGS) \
    $(CRITERION_CFLAGS)
tests_unit_test_import_row_LDADD = libtrilith.a libbase.a $(CURL_LIBS) $(JANSSON_LIBS) \
    $(OPENSSL_LIBS) $(CRITERION_LIBS)
check_PROGRAMS += tests/unit/test_literal
tests_unit_test_literal_SOURCES = tests/unit/trilith/test_literal.c $(trilith_literal_sources)
tests_unit_test_literal_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_literal_LDADD = libbase.a $(CRITERION_LIBS) $(UNISTRING_LIBS) -lm
check_PROGRAMS += tests/unit/test_output_file
tests_unit_test_output_file_SOURCES = src/trilith/output_file.c src/trilith/output_file.h \
    tests/unit/trilith/test_output_file.c
tests_unit_test_output_file_CPPFLAGS = $(AM_CPPFLAGS) -I$(top_srcdir)/src/trilith $(CRITERION_CFLAGS)
tests_unit_test_output_file_LDADD = libbase.a $(CRITERION_LIBS)
endif
