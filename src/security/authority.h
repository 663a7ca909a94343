/* authority.h - the certificate authority (CA) that is derived from a secret.
 *
 * Thread:     any.
 */

#ifndef TL_SECURITY_AUTHORITY_H
#define TL_SECURITY_AUTHORITY_H

#include <openssl/x509.h>

#include "trilith/security/secret.h"

/* Generates a key, and signs a server certificate for it with the secret's CA. `hosts` are DNS
 * names or IP addresses. The caller frees both results. Returns false if OpenSSL fails. */
bool authority_issue(const struct secret *secret, const char *const *hosts, size_t hosts_count,
                     EVP_PKEY **out_key, X509 **out_certificate);

#endif
