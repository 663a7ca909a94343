libcli_a_SOURCES += src/trilith/keys/pages.c src/trilith/keys/pages.h src/trilith/keys/prefix.c \
    src/trilith/keys/prefix.h
libcli_a_SOURCES += src/trilith/deliver/exec.c src/trilith/deliver/generation.c \
    src/trilith/deliver/generation.h src/trilith/deliver/mirror.c src/trilith/deliver/mirror_dir.c \
    src/trilith/deliver/mirror_dir.h src/trilith/deliver/program.c src/trilith/deliver/program.h \
    src/trilith/deliver/tree.c src/trilith/deliver/tree.h
