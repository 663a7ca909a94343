/* variables.c - see variables.h. */

#include "trilith/base/variables.h"

#include "trilith/base/option_table.h"

#define PREFIX "TRILITH_"
#define ID_TEXT(id, ...) #id,

static const char *const names[] = {
    /* The command line and scripts/lab use these. */
    "ALLOW_PLAIN_TOKEN", "CA", "CLIENT_CERT", "CLIENT_KEY", "ENDPOINTS", "FENCE", "GENERATION",
    "SHELL_HISTORY", "TOKEN_FILE", "BUILD", "LAB",
    /* These are the options of trilithd. */
    OPTION_TABLE_EACH(ID_TEXT)};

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
