/* static_program.h - keeps a statically linked program from loading the modules of its host.
 *
 * Role:       scripts/build-archive links the programs statically, and defines TL_STATIC. glibc and
 *             OpenSSL would still load the shared modules that the host's configuration names. Such
 *             a module needs the host's own C library, so it crashes in a static program.
 * Thread:     the main thread, before any name is looked up and before OpenSSL is used.
 */

#ifndef TL_STATIC_PROGRAM_H
#define TL_STATIC_PROGRAM_H

#ifdef TL_STATIC
#define IS_STATIC_PROGRAM true
#else
#define IS_STATIC_PROGRAM false
#endif

/* Makes a static program ignore /etc/nsswitch.conf and openssl.cnf. It then finds hosts in
 * /etc/hosts and in DNS, and users and groups only in their files. Does nothing in other builds. */
void static_program_init(void);

#endif
