/* options.h - the options of the server, from command line, environment and file.
 *
 * Role:       The only module that contains names, defaults and ranges of options. It opens only
 *             the file named by --config, and resolves no names.
 * Thread:     the main thread, before anything else runs.
 * Errors:     a sentence that names the source of the wrong value; the process then exits with 2.
 */

#ifndef TL_TRILITHD_OPTIONS_H
#define TL_TRILITHD_OPTIONS_H

#include "trilith/base/address.h"
#include "trilith/base/log.h"
#include "trilith/wire/genesis.h"

#define OPTIONS_MESSAGE_BYTES 512u
#define OPTIONS_PATH_BYTES 1024u
#define OPTIONS_VALUE_BYTES_MAX (2u * 1024u * 1024u)
#define OPTIONS_ALIASES_MAX 16u
/* Tables that may be mapped at once: those of the groups, two that are being received, and two that
 * were replaced and still have readers. */
#define OPTIONS_TABLE_MAPS_MAX 6u
#define OPTIONS_SHARDED_TABLE_MAPS_MAX (1u + TABLETS_COUNT + 4u)

struct options {
    char address[ADDRESS_BYTES_MAX];      /* the address that clients and peers use */
    char peer_address[ADDRESS_BYTES_MAX]; /* the address for peers; "" only with birth_refusal */
    struct address listen;                /* where to bind HTTP */
    bool has_listen;                      /* --listen says so, not --address */
    struct address peer_listen;           /* where to bind Raft; port 0: peer_address */
    /* Why a node without data cannot start with this view, or join through this member: one line.
     * "": it can. */
    char birth_refusal[OPTIONS_MESSAGE_BYTES];
    uint32_t view_count;                  /* >= 1, itself included unless birth_refusal */
    struct member view[RAFT_MEMBERS_MAX]; /* store ids zero */
    bool has_join;
    struct member join; /* store id zero */
    /* --shards and --replicas; 0: not given. Without either, a new cluster has no tablets. */
    uint32_t shards_count;
    uint32_t replicas_count;
    bool waits_to_be_added; /* --replicas without a view and without a node to join through */
    char data_dir[OPTIONS_PATH_BYTES];
    /* These paths are "" if their option is not set. */
    char secret_file[OPTIONS_PATH_BYTES];
    char certificate_file[OPTIONS_PATH_BYTES];
    char key_file[OPTIONS_PATH_BYTES];
    char client_ca_file[OPTIONS_PATH_BYTES];
    bool allows_plain_http;
    uint32_t aliases_count;
    char aliases[OPTIONS_ALIASES_MAX][ADDRESS_HOST_BYTES_MAX]; /* IPv6 without brackets */
    bool accepts_any_host;                                     /* an alias is "*" */
    bool allow_any_fs;
    bool has_fault_injection;
    /* "SOCKET_ADDRESS" or "ip_port" (static) if the address comes from that variable, which changes
     * the defaults of the next two fields; otherwise NULL. */
    const char *defaults_variable;
    bool has_tentative_writes;
    bool awaits_restore;
    uint64_t scrub_interval_ns;
    bool has_string_lists;
    bool is_log_json;
    enum log_level log_level;
    bool is_check_only; /* --check-config */
    uint64_t log_retain_bytes;
    size_t log_map_bytes;
    size_t table_map_bytes;
    size_t map_headroom_bytes; /* of each map, in addition to its limit */
    uint64_t request_timeout_ns;
    uint64_t start_timeout_ns;
    uint64_t election_timeout_ns;
    uint32_t value_bytes_max;
    uint32_t idempotency_records;
    uint64_t client_memory_bytes;
    uint64_t history_bytes;
    uint64_t flush_bytes;
};

/* Reads all sources, a later one winning over an earlier: file, other variables (SOCKET_ADDRESS and
 * the like), TRILITH_ variables, command line. An empty variable counts as not set.
 *
 * environment  NULL-terminated NAME=VALUE texts, borrowed.
 * out_message  on TL_ERR_INVALID: what is wrong, one line.
 *
 * --help, and --version if argp_program_version is set, print and exit with 0; an option that does
 * not exist prints and exits with 2, as argp(3) does. */
TL_MUST_CHECK enum tl_err options_parse(int argc, char **argv, char *const *environment,
                                        struct options *out_options,
                                        char out_message[OPTIONS_MESSAGE_BYTES]);

#endif
