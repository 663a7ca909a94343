libcli_a_SOURCES += src/trilith/keys/pages.c src/trilith/keys/pages.h src/trilith/keys/prefix.c \
    src/trilith/keys/prefix.h
libcli_a_SOURCES += src/trilith/deliver/exec.c src/trilith/deliver/mirror.c
