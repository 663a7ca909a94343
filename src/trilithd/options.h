/* options.h - the options of the server, from command line, environment and file.
 *
 * Role:       Parses the options of option_table.h. It opens only the file named by --config, and
 *             resolves no names.
 * Thread:     the main thread, before anything else runs.
 * Errors:     a sentence that names the source of the wrong value.
 */

#ifndef TL_TRILITHD_OPTIONS_H
#define TL_TRILITHD_OPTIONS_H

#include "trilith/base/address.h"
#include "trilith/base/log.h"
#include "trilith/http/http_server.h"
#include "trilith/wire/genesis.h"

#define OPTIONS_MESSAGE_BYTES 1024u
#define OPTIONS_PATH_BYTES 4064u /* PATH_MAX, less the space for a name in the directory */
#define OPTIONS_ALIASES_MAX 16u
#define OPTIONS_AUDITED_MAX 16u
/* The memory size that the defaults assume. With less memory they are reduced. */
#define OPTIONS_MEMORY_AMPLE_BYTES ((uint64_t)2 << 30)

/* The sizes of LMDB's maps. */
struct map_sizes {
    size_t table_bytes;    /* the limit of each table */
    size_t log_bytes;      /* the limit of the log */
    size_t headroom_bytes; /* the size of each map beyond its limit */
};

struct options {
    /* The rows write directly into the options of the node and of the HTTP server. Their pointers,
     * ports and map sizes are set when they are opened. */
    struct node_options node;
    struct http_server_options http;

    char address[ADDRESS_BYTES_MAX]; /* the address that clients and peers use */
    /* The address for peers. It is empty only if bootstrap_refusal is set. */
    char peer_address[ADDRESS_BYTES_MAX];
    struct address listen;         /* where to bind HTTP */
    bool has_listen;               /* true if --listen was given */
    struct address peer_listen;    /* where to bind for peers; port 0 means peer_address */
    struct address metrics_listen; /* where to bind for metrics and probes; port 0 for nowhere */
    /* The reason why a node without data cannot start with these options, as one line; empty if the
     * node can start. */
    char bootstrap_refusal[OPTIONS_MESSAGE_BYTES];
    /* At least 1. The view includes this node unless bootstrap_refusal is set. */
    uint32_t seeds_count;
    struct member seeds[SHARDED_MEMBERS_MAX]; /* the initial members; their store ids are zero */
    bool has_join;
    struct member join; /* the member named by --join; its store id is zero */
    char data_dir[OPTIONS_PATH_BYTES];
    /* These paths are "" if their option is not set. */
    char secret_file[OPTIONS_PATH_BYTES];
    char certificate_file[OPTIONS_PATH_BYTES];
    char key_file[OPTIONS_PATH_BYTES];
    char client_ca_file[OPTIONS_PATH_BYTES];
    bool is_open; /* true if the node may listen beyond loopback without a secret */
    bool allows_p384;
    bool allows_core_dumps;
    char aliases[OPTIONS_ALIASES_MAX][ADDRESS_HOST_BYTES_MAX]; /* IPv6 without brackets */
    struct audited_prefix audited[OPTIONS_AUDITED_MAX];
    /* The first variable of the older APIs (static) that is set but does not apply, or NULL. */
    const char *ignored_variable;
    /* "SOCKET_ADDRESS" or "ip_port" (static) if the address comes from that variable, which changes
     * the defaults of --tentative-writes and --list-format; otherwise NULL. */
    const char *defaults_variable;
    bool is_log_json;
    enum log_level log_level;
    bool is_check_only;       /* true with --check-config */
    bool refuses_gap_filling; /* the value of --no-gap-filling; node.fills_gaps has the result */
    struct map_sizes maps;
    struct map_sizes maps_min; /* the sizes down to which machine_fit_maps() may reduce `maps` */
    bool has_reduced_maps;
    uint64_t start_timeout_ns;
    uint64_t memory_bytes; /* the memory that the process may use */
};

/* Reads all sources, in ascending order of precedence: file, other variables (SOCKET_ADDRESS and
 * the like), TRILITH_ variables, command line. An empty variable counts as not set, but an empty
 * TRILITH_SECRET_FILE or TRILITH_JOIN that nothing replaces sets bootstrap_refusal. So does a
 * variable that contradicts the file about the data directory, the members or the secret.
 *
 * environment   NULL-terminated NAME=VALUE texts, borrowed.
 * memory_bytes  the memory that the process may use, from which some defaults follow.
 * out_message   on an error: what is wrong, one line.
 *
 * TL_ERR_NOT_FOUND  the file of --config cannot be read, but may appear later. With
 *                   --check-config this is TL_ERR_INVALID.
 * TL_ERR_INVALID    a value is wrong.
 *
 * --help, and --version if argp_program_version is set, print and exit with 0; an option that does
 * not exist prints and exits with 2, as argp(3) does. */
enum tl_err options_parse(int argc, char **argv, char *const *environment, uint64_t memory_bytes,
                          struct options *out_options, char out_message[OPTIONS_MESSAGE_BYTES]);
/* Returns the memory that a node with these options may use under load, without the page cache. */
uint64_t options_memory_needed_bytes(const struct options *options, bool is_sharded);

#endif
