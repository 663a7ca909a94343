AC_PREREQ([2.69])
AC_INIT([trilith], [0.1.0])
AC_CONFIG_AUX_DIR([build-aux])
AC_CONFIG_SRCDIR([src/base/buf.c])
AM_INIT_AUTOMAKE([foreign subdir-objects no-dist-gzip dist-xz -Wall -Werror])
AM_SILENT_RULES([yes])
dnl The system's default compiler may be too old, while it has a newer one, or the checkout a private copy.
AS_IF([test -z "$CC$host_alias"], [CC=$("$srcdir/scripts/fetch-gcc" --find)])
AC_PROG_CC([gcc-16 gcc cc])
AC_USE_SYSTEM_EXTENSIONS
AC_PROG_CPP
AC_MSG_CHECKING([for GCC 16 or clang 22])
AC_PREPROC_IFELSE([AC_LANG_SOURCE([[#if __GNUC__ < 16 && __clang_major__ < 22
#error
#endif]])], [AC_MSG_RESULT([yes])],
    [AC_MSG_RESULT([no])
     AC_MSG_ERROR([$CC is too old; GCC 16 or clang 22 is required. Name one in CC. Or, on Debian and Ubuntu,
run $srcdir/scripts/fetch-gcc, which fetches a private copy, and then run configure without CC.])])
AM_PROG_AR
AC_PROG_RANLIB
AC_PROG_INSTALL
AC_PROG_MKDIR_P

PKG_PROG_PKG_CONFIG
PKG_CHECK_MODULES([LMDB], [lmdb >= 0.9.24])
# The header decides, because LMDB_CFLAGS bypasses pkg-config. Previews of 1.0 have the number 0.9.90.
saved_CPPFLAGS=$CPPFLAGS
CPPFLAGS="$LMDB_CFLAGS $CPPFLAGS"
AC_PREPROC_IFELSE([AC_LANG_SOURCE([[#include <lmdb.h>
#if MDB_VERSION_FULL >= MDB_VERINT(0, 9, 90)
#error
#endif]])], [], [AC_MSG_ERROR([lmdb.h is missing or belongs to LMDB 1.0 or later, which has another file format.
Install LMDB 0.9 (0.9.24 or later), or name it in LMDB_CFLAGS and LMDB_LIBS.])])
CPPFLAGS=$saved_CPPFLAGS
PKG_CHECK_MODULES([UV], [libuv >= 1.44])
PKG_CHECK_MODULES([JANSSON], [jansson >= 2.13])
PKG_CHECK_MODULES([XXHASH], [libxxhash >= 0.8])
PKG_CHECK_MODULES([CURL], [libcurl >= 7.84])
PKG_CHECK_MODULES([OPENSSL], [libssl >= 3.0 libcrypto >= 3.0])
PKG_CHECK_MODULES([NGHTTP2], [libnghttp2 >= 1.52])
AC_CHECK_LIB([nghttp2], [nghttp2_option_set_max_continuations], [:],
    [AC_MSG_ERROR([libnghttp2 lacks the limits against floods; 1.61 and Debian 12's updates have them])],
    [$NGHTTP2_LIBS])
PKG_CHECK_MODULES([PROTOBUF_C], [libprotobuf-c >= 1.4])
dnl protoc-c is deprecated, but Debian 12 installs it without protoc.
AC_PATH_PROG([PROTOC], [protoc])
AC_PATH_PROG([PROTOC_GEN_C], [protoc-gen-c])
AS_IF([test -z "$PROTOC_C" && test -n "$PROTOC" && test -n "$PROTOC_GEN_C"],
    [PROTOC_C="$PROTOC --plugin=protoc-gen-c=$PROTOC_GEN_C"],
    [AC_PATH_PROG([PROTOC_C], [protoc-c])])
AS_IF([test -z "$PROTOC_C"],
    [AC_MSG_ERROR([protoc with protoc-gen-c, or protoc-c, is required; install protobuf-compiler and protobuf-c-compiler])])
AC_ARG_VAR([CHART_JS_DIR], [directory with chart.min.js of Chart.js 3, for the dashboard])
: "${CHART_JS_DIR:=/usr/share/javascript/chart.js}"
AS_IF([test ! -f "$CHART_JS_DIR/chart.min.js"],
    [AC_MSG_ERROR([Chart.js is missing; install libjs-chart.js, or set CHART_JS_DIR])])
PKG_CHECK_MODULES([EDIT], [libedit])
AC_CHECK_LIB([unistring], [uc_is_general_category_withtable], [AC_SUBST([UNISTRING_LIBS], [-lunistring])],
    [AC_MSG_ERROR([libunistring is required; on Debian install libunistring-dev])])
PKG_CHECK_MODULES([CRITERION], [criterion >= 2.4], [have_criterion=yes], [have_criterion=no])
AM_CONDITIONAL([HAVE_CRITERION], [test "x$have_criterion" = xyes])

AC_ARG_WITH([h2o],
    [AS_HELP_STRING([--with-h2o=DIR], [use the libh2o that scripts/build-h2o has built in DIR @<:@system@:>@])],
    [], [with_h2o=system])
dnl libh2o.so is the libuv flavour; libh2o.pc names the evloop one in some releases, so link by name.
H2O_DIR=system
H2O_CFLAGS="-DH2O_USE_LIBUV=1"
H2O_LIBS=-lh2o
h2o_advice="run scripts/build-h2o, and pass the directory that it prints as --with-h2o=DIR"
AS_IF([test "x$with_h2o" != xsystem],
    [AS_IF([test ! -f "$with_h2o/lib/libh2o.a"], [AC_MSG_ERROR([$with_h2o/lib/libh2o.a is missing; $h2o_advice])])
     H2O_DIR=$(cd "$with_h2o" && pwd)
     H2O_CFLAGS="$H2O_CFLAGS -isystem $H2O_DIR/include"
     H2O_LIBS=$H2O_DIR/lib/libh2o.a])
H2O_LIBS="$H2O_LIBS -luv -lssl -lcrypto -lz -lm"
saved_CPPFLAGS=$CPPFLAGS saved_LIBS=$LIBS
CPPFLAGS="$H2O_CFLAGS $UV_CFLAGS $OPENSSL_CFLAGS -I$srcdir/scripts $CPPFLAGS"
LIBS="$H2O_LIBS $UV_LIBS $OPENSSL_LIBS $LIBS"
AC_MSG_CHECKING([for libh2o])
AC_LINK_IFELSE([AC_LANG_SOURCE([[#include "h2o-probe.c"]])], [AC_MSG_RESULT([$H2O_DIR])],
    [AC_MSG_ERROR([libh2o 2.2 is missing or does not link; install libh2o-dev, or $h2o_advice])])
AC_MSG_CHECKING([whether the socket functions of libh2o can be replaced])
AC_RUN_IFELSE([AC_LANG_SOURCE([[#include "h2o-probe.c"]])], [AC_MSG_RESULT([yes])],
    [AC_MSG_ERROR([libh2o ignores replacements of its functions, as with -Bsymbolic-functions; $h2o_advice])],
    [AC_MSG_RESULT([unknown when cross-compiling; trilithd checks this when it starts])])
CPPFLAGS=$saved_CPPFLAGS LIBS=$saved_LIBS
AM_CONDITIONAL([PRIVATE_H2O], [test "x$H2O_DIR" != xsystem])
AC_SUBST([H2O_DIR])
AC_SUBST([H2O_CFLAGS])
AC_SUBST([H2O_LIBS])

AC_ARG_ENABLE([verify], [AS_HELP_STRING([--enable-verify], [compile the slow invariant checks])])
AC_ARG_ENABLE([sanitize],
    [AS_HELP_STRING([--enable-sanitize=LIST], [-fsanitize=LIST, e.g. address,undefined])])

dnl Warnings are a property of the code, not of one developer's shell. -Werror is for CI:
dnl   make CFLAGS="-g -O2 -Werror"
dnl A function without a prototype is an error everywhere: that is how a call into a higher layer, or
dnl a higher room of src/node, shows.
TL_WARNINGS="-Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wstrict-prototypes -Wmissing-prototypes \
-Werror=implicit-function-declaration -Wvla -Wimplicit-fallthrough -Walloca -Wdate-time \
-Wformat-security -Wkeyword-macro -Wredundant-decls -Wundef"
AC_SUBST([TL_WARNINGS])
TL_CFLAGS="-std=c23 $TL_WARNINGS -fno-common -pthread"
AC_CHECK_DECL([__clang__], [], [TL_CFLAGS="$TL_CFLAGS -Wbidi-chars=any -Wduplicated-branches \
-Wduplicated-cond -Wflex-array-member-not-at-end -Wjump-misses-init -Wleading-whitespace=spaces \
-Wlogical-op -Wshift-overflow=2 -Wstrict-flex-arrays -Wtrailing-whitespace=any -Wtrampolines"])

dnl The hardening flags are named one by one, because -fhardened differs between builds of GCC.
TL_CFLAGS="$TL_CFLAGS -fstack-protector-strong -fstack-clash-protection -fstrict-flex-arrays=3"
LDFLAGS="$LDFLAGS -Wl,-z,relro,-z,now"
AS_IF([test "x$enable_verify" = xyes], [TL_CFLAGS="$TL_CFLAGS -DTL_VERIFY"])
AS_IF([test "x$enable_sanitize" != x && test "x$enable_sanitize" != xno],
    [TL_CFLAGS="$TL_CFLAGS -fsanitize=$enable_sanitize -fno-sanitize-recover=all -fno-omit-frame-pointer -DTL_SMALL_MAPS"
     LDFLAGS="$LDFLAGS -fsanitize=$enable_sanitize"],
    [dnl The checks of _FORTIFY_SOURCE would hide those of a sanitizer. A distribution may set a level.
     AS_CASE(["$CPPFLAGS $CFLAGS"], [*_FORTIFY_SOURCE*], [],
        [TL_CFLAGS="$TL_CFLAGS -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=3"])
     dnl See src/base/hash.c. A sanitizer would not check what the shared library reads.
     AC_CHECK_HEADER([xxh_x86dispatch.h],
        [AC_SEARCH_LIBS([XXH3_128bits_dispatch], [xxhash], [TL_CFLAGS="$TL_CFLAGS -DTL_XXH_DISPATCH"])])])
AC_SUBST([TL_CFLAGS])

AC_CONFIG_FILES([Makefile src/client/trilith.pc])
AC_OUTPUT
