/* static_program.c - configures glibc and OpenSSL to use only their built-in modules. */

#include "trilith/security/static_program.h"

#include <nss.h>
#include <openssl/crypto.h>

#include "trilith/base/assert.h"

/* The databases of nsswitch.conf that the programs or their libraries can consult. */
static const struct {
    const char *database;
    const char *services;
} lookups[] = {
    {"hosts", "files dns"}, {"services", "files"},   {"passwd", "files"},
    {"group", "files"},     {"initgroups", "files"},
};

void static_program_init(void)
{
    if (!IS_STATIC_PROGRAM) return;

    for (size_t i = 0; i < TL_COUNT_OF(lookups); i++) {
        int rc = __nss_configure_lookup(lookups[i].database, lookups[i].services);
        TL_ASSERT(rc == 0);
    }

    /* The first call decides, so libssl and libcurl do not load the file later. */
    int rc = OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG, NULL);
    TL_ASSERT(rc == 1);
}
