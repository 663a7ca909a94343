/* options_internal.h - the texts of the settings and their sources.
 *
 * Role:       settings.c collects the texts, and options.c interprets them.
 *
 * Thread:     the main thread.
 */

#ifndef TL_TRILITHD_OPTIONS_INTERNAL_H
#define TL_TRILITHD_OPTIONS_INTERNAL_H

#include "options.h"

enum setting_id {
    SETTING_ADDRESS,
    SETTING_VIEW,
    SETTING_LISTEN,
    SETTING_PEER_LISTEN,
    SETTING_METRICS_LISTEN,
    SETTING_DATA_DIR,
    SETTING_SHARDS,
    SETTING_REPLICAS,
    SETTING_JOIN,
    SETTING_ZONE,
    SETTING_NON_VOTING,
    SETTING_REPLACE_AFTER,
    SETTING_REMOVE_AFTER,
    SETTING_AWAIT_RESTORE,
    SETTING_SECRET_FILE,
    SETTING_OPEN,
    SETTING_ALIAS,
    SETTING_TLS_CERT,
    SETTING_TLS_KEY,
    SETTING_TLS_CLIENT_CA,
    SETTING_ALLOW_PLAIN_HTTP,
    SETTING_ALLOW_P384,
    SETTING_ALLOW_CORE_DUMPS,
    SETTING_CONFIG,
    SETTING_CHECK_CONFIG,
    SETTING_LOG_RETAIN,
    SETTING_MAP_SIZE,
    SETTING_SCRUB_INTERVAL,
    SETTING_SKIP_START_CHECK,
    SETTING_DEFRAG_AFTER,
    SETTING_REQUEST_TIMEOUT,
    SETTING_WATCH_PROGRESS_INTERVAL,
    SETTING_START_TIMEOUT,
    SETTING_ELECTION_TIMEOUT,
    SETTING_MAX_VALUE_SIZE,
    SETTING_MAX_REQUEST_SIZE,
    SETTING_MAX_TXN_OPS,
    SETTING_CLIENT_MEMORY,
    SETTING_HISTORY,
    SETTING_FLUSH_MEMORY,
    SETTING_IDEMPOTENCY_RECORDS,
    SETTING_LOG_FORMAT,
    SETTING_LOG_LEVEL,
    SETTING_LIST_FORMAT,
    SETTING_TENTATIVE_WRITES,
    SETTING_ALLOW_ANY_FS,
    SETTING_FAULT_INJECTION,
    SETTINGS_COUNT
};

/* A later source replaces an earlier one. */
enum setting_rank { SETTING_UNSET, SETTING_FILE, SETTING_OTHER, SETTING_VARIABLE, SETTING_OPTION };

struct setting {
    enum setting_rank rank;
    const char *text; /* NULL if unset; borrowed, or equal to `owned` */
    char *owned;      /* the text if it comes from the file; otherwise NULL */
    /* The variable's name (static) if the rank is SETTING_OTHER; otherwise NULL. */
    const char *other_variable;
    bool has_empty_variable; /* true if the TRILITH_ variable is set but empty */
    bool contradicts_file;   /* true if the text is from a variable, and the file has another */
    /* The value's origin, for messages: "--view", "variable TRILITH_VIEW" or "node.ini:3: view". */
    char source[OPTIONS_PATH_BYTES + 64];
};

struct settings {
    struct setting all[SETTINGS_COUNT];
    bool is_scripted;             /* true if the variables of the older APIs start the node */
    const char *ignored_variable; /* see struct options */
    const char *ignored_view;     /* the value of VIEW if that is ignored, or NULL */
    char *message;                /* the first error; a buffer of OPTIONS_MESSAGE_BYTES */
};

TL_MUST_CHECK enum tl_err settings_collect(struct settings *settings, int argc, char **argv,
                                           char *const *environment);
#define SETTING_VARIABLE_BYTES 64u
/* Returns the name of the setting's TRILITH_ variable. */
void settings_name_variable(enum setting_id id, char out_variable[SETTING_VARIABLE_BYTES]);
void settings_clear(struct settings *settings);

/* Writes the message, unless there is one already, and returns TL_ERR_INVALID. */
__attribute__((format(printf, 2, 3))) enum tl_err settings_refuse(struct settings *settings,
                                                                  const char *format, ...);

#endif
