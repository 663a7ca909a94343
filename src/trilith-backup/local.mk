archive_file_sources = src/trilith-backup/archive/catalog.c src/trilith-backup/archive/catalog.h \
    src/trilith-backup/archive/file_name.c src/trilith-backup/archive/file_name.h \
    src/trilith-backup/archive/manifest.c src/trilith-backup/archive/manifest.h src/trilith-backup/archive/plan.c \
    src/trilith-backup/archive/plan.h src/trilith-backup/archive/recovery.c src/trilith-backup/archive/recovery.h \
    src/trilith-backup/archive/retention.c src/trilith-backup/archive/retention.h \
    src/trilith-backup/archive/segment.c src/trilith-backup/archive/segment.h
EXTRA_DIST += src/trilith-backup/archive/FORMAT.md

bin_PROGRAMS += trilith-backup
trilith_backup_SOURCES = $(archive_file_sources) src/trilith-backup/archive/log_source.c \
    src/trilith-backup/archive/log_source.h src/trilith-backup/archiver.c src/trilith-backup/checksum.c \
    src/trilith-backup/checksum.h src/trilith-backup/destination.c src/trilith-backup/destination.h \
    src/trilith-backup/directory.c src/trilith-backup/download.c src/trilith-backup/list.c \
    src/trilith-backup/main.c src/trilith-backup/pipeline.c src/trilith-backup/pipeline.h \
    src/trilith-backup/reader.c src/trilith-backup/reader.h src/trilith-backup/recover.c \
    src/trilith-backup/recover.h src/trilith-backup/report.c src/trilith-backup/report.h \
    src/trilith-backup/restore.c src/trilith-backup/run.c src/trilith-backup/settings.c \
    src/trilith-backup/settings.h src/trilith-backup/timeline.c src/trilith-backup/upload.c \
    src/trilith-backup/writer.c src/trilith-backup/writer.h
trilith_backup_CPPFLAGS = $(libcli_a_CPPFLAGS)
trilith_backup_LDADD = $(trilith_LDADD)
src/trilith-backup/trilith_backup-main.$(OBJEXT): version.h
dist_man_MANS += docs/trilith-backup.1
