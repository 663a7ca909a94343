/* variables.c - see variables.h. */

#include "trilith/base/variables.h"

#define PREFIX "TRILITH_"

static const char *const names[] = {
    /* The options of trilithd; a unit test compares them with its settings. */
    "ADDRESS", "ALIAS", "ALLOW_ANY_FS", "ALLOW_CORE_DUMPS", "ALLOW_P384", "ALLOW_PLAIN_HTTP",
    "AWAIT_RESTORE", "CHECK_CONFIG", "CLIENT_MEMORY", "CONFIG", "DATA_DIR", "DEFRAG_AFTER",
    "ELECTION_TIMEOUT", "ENABLE_FAULT_INJECTION", "FLUSH_MEMORY", "HISTORY", "IDEMPOTENCY_RECORDS",
    "JOIN", "LISTEN", "LIST_FORMAT", "LOG_FORMAT", "LOG_LEVEL", "LOG_RETAIN", "MAP_SIZE",
    "MAX_REQUEST_SIZE", "MAX_TXN_OPS", "MAX_VALUE_SIZE", "METRICS_LISTEN", "NON_VOTING", "OPEN",
    "PEER_LISTEN", "REMOVE_AFTER", "REPLACE_AFTER", "REPLICAS", "REQUEST_TIMEOUT", "SCRUB_INTERVAL",
    "SECRET_FILE", "SHARDS", "SKIP_START_CHECK", "START_TIMEOUT", "TENTATIVE_WRITES", "TLS_CERT",
    "TLS_CLIENT_CA", "TLS_KEY", "VIEW", "WATCH_PROGRESS_INTERVAL", "ZONE",
    /* The command line and scripts/lab use these. */
    "ALLOW_PLAIN_TOKEN", "CA", "CLIENT_CERT", "CLIENT_KEY", "ENDPOINTS", "FENCE", "SHELL_HISTORY",
    "TOKEN_FILE", "BUILD", "LAB"};

/* Prefixes of further known names. The tests use TEST_, and Kubernetes sets the others for a
 * service with the name trilith. */
static const char *const prefixes[] = {"TEST_", "PORT", "SERVICE_"};

static bool is_known(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(names); i++) {
        if (bytes_equal(name, bytes_of(names[i]))) return true;
    }
    for (size_t i = 0; i < TL_COUNT_OF(prefixes); i++) {
        if (bytes_have_prefix(name, bytes_of(prefixes[i]))) return true;
    }
    return false;
}

struct bytes variables_next_unknown(char *const **environment)
{
    while (**environment != NULL) {
        const char *text = *(*environment)++;
        if (strncmp(text, PREFIX, strlen(PREFIX)) != 0) continue;
        struct bytes name = bytes_make(text, strcspn(text, "=\""));
        if (!is_known(bytes_skip(name, strlen(PREFIX)))) return name;
    }
    return bytes_make(NULL, 0);
}
