trilith_literal_sources = src/trilith/literal/literal.c src/trilith/literal/literal.h \
    src/trilith/literal/literal_internal.h src/trilith/literal/literal_number.c \
    src/trilith/literal/literal_codec.c src/trilith/literal/literal_string.c
load_sources = src/trilith/load/credentials.c src/trilith/load/keys.c src/trilith/load/leaders.c \
    src/trilith/load/leaders.h src/trilith/load/load.c src/trilith/load/load.h \
    src/trilith/load/protocol.h src/trilith/load/requests.c src/trilith/load/results.c \
    src/trilith/load/routing.c src/trilith/load/state.h
import_input_sources = src/trilith/import/dialect.c src/trilith/import/dialect.h \
    src/trilith/import/env_file.c src/trilith/import/env_file.h \
    src/trilith/import/json_wrapper.c src/trilith/import/json_wrapper.h \
    src/trilith/import/import_format.c src/trilith/import/import_format.h \
    src/trilith/import/import_input.c src/trilith/import/import_input.h \
    src/trilith/import/import_row.c src/trilith/import/import_row.h
catalog_sources = src/trilith/catalog/catalog.c src/trilith/catalog/catalog.h src/trilith/catalog/file_name.c \
    src/trilith/catalog/file_name.h src/trilith/catalog/manifest.c src/trilith/catalog/manifest.h \
    src/trilith/catalog/plan.c src/trilith/catalog/plan.h src/trilith/catalog/recovery.c \
    src/trilith/catalog/recovery.h src/trilith/catalog/retention.c src/trilith/catalog/retention.h \
    src/trilith/catalog/segment.c src/trilith/catalog/segment.h
EXTRA_DIST += src/trilith/catalog/FORMAT.md

noinst_LIBRARIES += libcli.a
libcli_a_SOURCES = $(trilith_literal_sources) $(load_sources) $(catalog_sources)
libcli_a_SOURCES += src/trilith/common/cli.h src/trilith/common/connect.c src/trilith/common/endpoints.c \
    src/trilith/common/endpoints.h src/trilith/common/items.c src/trilith/common/node_config.c \
    src/trilith/common/node_config.h src/trilith/common/output.c src/trilith/common/output_file.c \
    src/trilith/common/output_file.h src/trilith/common/report.c src/trilith/common/report.h \
    src/trilith/common/retry.c src/trilith/common/retry.h src/trilith/common/cursor.c \
    src/trilith/common/cursor.h src/trilith/common/records.c src/trilith/common/records.h \
    src/trilith/common/system.c src/trilith/common/timestamp.c \
    src/trilith/common/timestamp.h src/trilith/common/temporary.c \
    src/trilith/common/temporary.h src/trilith/common/init_process.c src/trilith/common/init_process.h
libcli_a_SOURCES += src/trilith/keys/kv.c src/trilith/keys/lease.c src/trilith/keys/lock.c \
    src/trilith/keys/lock_guard.c src/trilith/keys/lock_guard.h src/trilith/keys/scan.c src/trilith/keys/txn.c \
    src/trilith/keys/watch.c src/trilith/keys/revision.c src/trilith/keys/revision.h
libcli_a_SOURCES += src/trilith/cluster/can_stop.c src/trilith/cluster/cluster.c src/trilith/cluster/cluster.h \
    src/trilith/cluster/events.c src/trilith/cluster/leader.c src/trilith/cluster/wait.c \
    src/trilith/cluster/wait.h src/trilith/cluster/members.c src/trilith/cluster/read_only.c src/trilith/cluster/reshard.c \
    src/trilith/cluster/shards.c src/trilith/cluster/status.c src/trilith/cluster/status_security.c \
    src/trilith/cluster/summary.c src/trilith/cluster/survey.c
libcli_a_SOURCES += src/trilith/cluster/token_table.c
libcli_a_SOURCES += src/trilith/admin/bench.c src/trilith/admin/fault.c src/trilith/admin/init.c \
    src/trilith/admin/init.h src/trilith/admin/log.c src/trilith/admin/log_show.c src/trilith/admin/maintenance.c \
    src/trilith/admin/token.c
libcli_a_SOURCES += src/trilith/archive/archive.c src/trilith/archive/archive.h src/trilith/archive/checksum.c \
    src/trilith/archive/checksum.h src/trilith/archive/destination.c src/trilith/archive/destination.h \
    src/trilith/archive/directory.c src/trilith/archive/download.c src/trilith/archive/list.c \
    src/trilith/archive/pipeline.c src/trilith/archive/pipeline.h src/trilith/archive/reader.c \
    src/trilith/archive/rclone_config.c src/trilith/archive/rclone_config.h \
    src/trilith/archive/reader.h src/trilith/archive/settings.c src/trilith/archive/settings.h
libcli_a_SOURCES += src/trilith/source/backup_output.c src/trilith/source/backup_output.h \
    src/trilith/source/backup_report.c src/trilith/source/backup_spool.c src/trilith/source/etcd_client.c \
    src/trilith/source/etcd_client.h src/trilith/source/etcd_users.c src/trilith/source/source.c \
    src/trilith/source/source.h src/trilith/source/source_archive.c src/trilith/source/source_cluster.c \
    src/trilith/source/source_dir.c src/trilith/source/source_etcd.c src/trilith/source/source_file.c
libcli_a_SOURCES += src/trilith/backup/backup.c src/trilith/backup/backup.h src/trilith/backup/backup_tokens.c \
    src/trilith/backup/inspect.c src/trilith/backup/recover.c src/trilith/backup/recover_probe.c \
    src/trilith/backup/recover_probe.h src/trilith/backup/restore.c src/trilith/backup/restore.h \
    src/trilith/backup/restore_requests.c src/trilith/backup/restore_rows.c \
    src/trilith/backup/restore_sources.c src/trilith/backup/restore_summary.c \
    src/trilith/backup/verify.c
libcli_a_SOURCES += src/trilith/archiver/follow.c src/trilith/archiver/log_source.c \
    src/trilith/archiver/log_source.h src/trilith/archiver/run.c src/trilith/archiver/schedule.c \
    src/trilith/archiver/timeline.c src/trilith/archiver/upload.c src/trilith/archiver/writer.c \
    src/trilith/archiver/writer.h
libcli_a_SOURCES += $(import_input_sources) src/trilith/import/import.c \
    src/trilith/import/import_order.c src/trilith/import/import_order.h
libcli_a_SOURCES += src/trilith/export/export.c src/trilith/export/export_backup.c \
    src/trilith/export/export_backup.h src/trilith/export/export_file.c src/trilith/export/export_file.h \
    src/trilith/export/history.c src/trilith/export/history_reader.c src/trilith/export/history_reader.h
libcli_a_SOURCES += src/trilith/export/export_etcd.c src/trilith/export/export_etcd.h \
    src/trilith/export/disk_sort.c \
    src/trilith/export/disk_sort.h
libcli_a_SOURCES += src/trilith/export/export_versions.c src/trilith/export/export_versions.h
libcli_a_SOURCES += src/trilith/versions/changes.c src/trilith/versions/indexes.c src/trilith/versions/indexes.h \
    src/trilith/versions/keep.c src/trilith/versions/key_history.c src/trilith/versions/key_history.h \
    src/trilith/versions/list.c src/trilith/versions/past_select.c src/trilith/versions/past_select.h \
    src/trilith/versions/past_values.c src/trilith/versions/past_values.h \
    src/trilith/versions/past_state.c src/trilith/versions/past_state.h src/trilith/versions/purge.c \
    src/trilith/versions/releases.c src/trilith/versions/releases.h \
    src/trilith/versions/revert.c src/trilith/versions/rules.c src/trilith/versions/rules.h
libcli_a_SOURCES += src/trilith/versions/difference.c src/trilith/versions/difference.h
libcli_a_SOURCES += src/trilith/sync/entries.c src/trilith/sync/entries.h src/trilith/sync/git.c \
    src/trilith/sync/git.h src/trilith/sync/guards.c src/trilith/sync/guards.h src/trilith/sync/plan.c \
    src/trilith/sync/plan.h src/trilith/sync/preview.c src/trilith/sync/preview.h \
    src/trilith/sync/publish.c src/trilith/sync/publish.h src/trilith/sync/read_directory.c \
    src/trilith/sync/read_file.c src/trilith/sync/read_prefix.c src/trilith/sync/rollback.c \
    src/trilith/sync/scope.c src/trilith/sync/scope.h src/trilith/sync/steps.c src/trilith/sync/steps.h \
    src/trilith/sync/sync.c src/trilith/sync/sync.h
libcli_a_SOURCES += src/trilith/keys/du.c src/trilith/keys/prefix.c src/trilith/keys/prefix.h
libcli_a_SOURCES += src/trilith/fleet/hosts.c src/trilith/fleet/hosts.h src/trilith/fleet/reporter.c \
    src/trilith/fleet/reporter.h src/trilith/fleet/wait.c src/trilith/fleet/wait.h
libcli_a_SOURCES += src/trilith/deliver/feed.c src/trilith/deliver/feed.h src/trilith/deliver/hook.c \
    src/trilith/deliver/hook.h src/trilith/deliver/mirror.h src/trilith/deliver/mirror_apply.c \
    src/trilith/deliver/plain_files.c src/trilith/deliver/plain_files.h src/trilith/deliver/schedule.h
libcli_a_SOURCES += src/trilith/deliver/exec.c src/trilith/deliver/generation.c \
    src/trilith/deliver/generation.h src/trilith/deliver/mirror.c src/trilith/deliver/mirror_dir.c \
    src/trilith/deliver/mirror_dir.h src/trilith/deliver/program.c src/trilith/deliver/program.h \
    src/trilith/deliver/tree.c src/trilith/deliver/tree.h
# Only the command line uses gRPC, so this file is not in libtrilith.
libcli_a_SOURCES += src/client/client_grpc.c include/trilith/client/client_grpc.h
$(libcli_a_OBJECTS): | src/encoding/etcd.pb-c.c
libcli_a_CPPFLAGS = $(AM_CPPFLAGS) $(JANSSON_CFLAGS) $(EDIT_CFLAGS) \
    $(OPENSSL_CFLAGS) $(CURL_CFLAGS) $(PROTOBUF_C_CFLAGS)

bin_PROGRAMS += trilith
trilith_SOURCES = src/trilith/command.c src/trilith/command.h src/trilith/command_sources.c \
    src/trilith/help.c src/trilith/main.c src/trilith/option_table.h src/trilith/verb_table.c \
    src/trilith/spelling.c src/trilith/spelling.h
trilith_SOURCES += src/trilith/shell/demo.c src/trilith/shell/local_cluster.c src/trilith/shell/local_cluster.h \
    src/trilith/shell/shell.c src/trilith/shell/shell.h src/trilith/shell/shell_child.c \
    src/trilith/shell/shell_complete.c src/trilith/shell/shell_editor.c src/trilith/shell/shell_line.c \
    src/trilith/shell/shell_verbs.c
trilith_CPPFLAGS = $(libcli_a_CPPFLAGS)
trilith_LDADD = libcli.a libbackup.a libdiagnosis.a libtrilith.a libkv.a libstore.a libwire.a libsecurity.a \
    libencoding.a libbase.a \
    $(CURL_LIBS) $(JANSSON_LIBS) $(LMDB_LIBS) $(XXHASH_LIBS) $(EDIT_LIBS) $(UNISTRING_LIBS) \
    $(OPENSSL_LIBS) $(PROTOBUF_C_LIBS) -lm

dist_man_MANS += docs/trilith.1
dist_bashcompletion_DATA += scripts/completions/trilith
