libcli_a_SOURCES += src/trilith/deliver/mirror.c src/trilith/deliver/exec.c src/trilith/keys/prefix.c src/trilith/keys/prefix.h
