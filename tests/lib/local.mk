# Linker options for unit tests that use lmdb_fault.c or sys_fault.c. In LDFLAGS, they route the calls of the code under
# test through the __wrap_* functions that inject failures.
LMDB_FAULT_WRAPS = -Wl,--wrap=mdb_env_create -Wl,--wrap=mdb_env_set_maxdbs \
    -Wl,--wrap=mdb_env_set_maxreaders -Wl,--wrap=mdb_env_set_mapsize -Wl,--wrap=mdb_env_open \
    -Wl,--wrap=mdb_env_sync \
    -Wl,--wrap=mdb_env_info -Wl,--wrap=mdb_env_stat -Wl,--wrap=mdb_env_get_fd \
    -Wl,--wrap=mdb_txn_begin -Wl,--wrap=mdb_txn_renew -Wl,--wrap=mdb_txn_commit \
    -Wl,--wrap=mdb_dbi_open -Wl,--wrap=mdb_stat -Wl,--wrap=mdb_get -Wl,--wrap=mdb_put \
    -Wl,--wrap=mdb_del -Wl,--wrap=mdb_drop -Wl,--wrap=mdb_cursor_open -Wl,--wrap=mdb_cursor_renew \
    -Wl,--wrap=mdb_cursor_get -Wl,--wrap=mdb_cursor_put -Wl,--wrap=mdb_cursor_del \
    -Wl,--wrap=statvfs
SYS_FAULT_WRAPS = -Wl,--wrap=open -Wl,--wrap=pwrite -Wl,--wrap=pread -Wl,--wrap=fsync \
    -Wl,--wrap=fstat -Wl,--wrap=statx -Wl,--wrap=rename -Wl,--wrap=unlink -Wl,--wrap=mkdir \
    -Wl,--wrap=ftruncate -Wl,--wrap=flock -Wl,--wrap=statfs -Wl,--wrap=access -Wl,--wrap=opendir \
    -Wl,--wrap=getrandom -Wl,--wrap=fcntl

EXTRA_DIST += tests/lib/raft_names.h

if HAVE_CRITERION
check_LIBRARIES += libunit.a
libunit_a_SOURCES = tests/lib/unit.c tests/lib/unit.h
libunit_a_CPPFLAGS = $(AM_CPPFLAGS) $(CRITERION_CFLAGS)
# The libraries of every program that includes unit.h.
UNIT_LIBS = libunit.a $(CRITERION_LIBS)

check_PROGRAMS += tests/unit/test_unit
tests_unit_test_unit_SOURCES = tests/unit/lib/test_unit.c
tests_unit_test_unit_CPPFLAGS = $(libunit_a_CPPFLAGS)
tests_unit_test_unit_LDADD = $(UNIT_LIBS)
tests_unit_test_unit_LDFLAGS = -Wl,--wrap=criterion_send_assert
endif
