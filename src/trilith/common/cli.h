/* cli.h - shared declarations of the command line. */

#ifndef TRILITH_CLI_H
#define TRILITH_CLI_H

#include <stdio.h>

#include "trilith/client.h"

/* Every verb follows one rule: it prints JSON only in CLI_FORMAT_JSON. In CLI_FORMAT_RAW it prints
 * its bare value, number or keys if it has such a result, and otherwise the same as in
 * CLI_FORMAT_TABLE. The last format is used by the shell, and only for scan. */
enum cli_format { CLI_FORMAT_TABLE, CLI_FORMAT_JSON, CLI_FORMAT_RAW, CLI_FORMAT_LITERAL };

#define CLI_ARGS_MAX 32u  /* A restore takes one file from each surviving node. */
#define CLI_NODES_MAX 15u /* of a demo, as of a cluster with shards */

#define CLI_ENDPOINT_BYTES 280u
#define CLI_ID_BYTES 40u

#define CLI_GRANTS_MAX 32u

struct load_settings;

struct cli_grant {
    bool is_write;
    const char *prefix; /* borrowed */
    size_t prefix_bytes;
};

/* The options of token add. */
struct cli_rights {
    bool is_admin;
    bool is_certificate;
    uint32_t grants_count;
    struct cli_grant grants[CLI_GRANTS_MAX];
};

/* The cluster that the command works on. The first node that names a cluster defines it. */
struct cli_identity {
    char cluster_id[CLI_ID_BYTES];     /* "": no node has named one yet */
    char endpoint[CLI_ENDPOINT_BYTES]; /* of that node */
};

/* The parsed command line. All strings are borrowed from argv or the environment. */
struct cli {
    const char *endpoints; /* NULL until main() has chosen them, unless the user has named some */
    struct trilith_credentials *credentials; /* NULL: there are none; main() destroys them */
    enum cli_format format;
    uint32_t timeout_ms;
    struct trilith_write_options write;
    const char *consistency; /* NULL: the server's default */
    int64_t by;
    bool is_dry_run;
    int64_t group; /* -1: not given */
    uint64_t from; /* 0: the newest */
    bool whole_cluster;
    bool has_timeout;                 /* --timeout was given */
    struct trilith_scan_options scan; /* without after, limit and consistency */
    uint64_t limit;                   /* 0: not given */
    bool count;
    bool is_all;       /* --all was given */
    bool is_confirmed; /* --yes was given */
    const char *since; /* NULL: not given */
    bool has_previous;
    char *const *command; /* of lock; it ends with NULL */
    const char *dir;      /* NULL means that a backup reads from the cluster. */
    bool allows_missing;
    bool is_unrouted; /* keys go to the endpoints, and not to their leaders */
    bool shows_tablets;
    bool is_secure; /* of a demo */
    struct cli_rights rights;
    uint32_t nodes_count;             /* 0: not given */
    uint32_t shards_count;            /* 0: not given */
    const struct load_settings *load; /* without targets and family */
    int args_count;                   /* after the verb */
    char *args[CLI_ARGS_MAX];
    struct trilith_client *client;
    bool (*is_stopped)(
        void *context); /* says that Ctrl-C has ended a verb of the shell; may be NULL */
    struct cli_identity identity;
};

/* Each verb returns the exit code of the process. Its action and the number of its arguments have
 * been checked against the table of verbs. */
int cli_get(struct cli *cli);
int cli_put(struct cli *cli);
int cli_append(struct cli *cli);
int cli_incr(struct cli *cli);
int cli_delete(struct cli *cli);
int cli_touch(struct cli *cli);
int cli_watch(struct cli *cli);
int cli_lease(struct cli *cli);
int cli_lock(struct cli *cli);
int cli_scan(struct cli *cli);
int cli_txn(struct cli *cli);
int cli_status(struct cli *cli);
int cli_events(struct cli *cli);
int cli_members(struct cli *cli);
int cli_can_stop(struct cli *cli);
int cli_shards(struct cli *cli);
int cli_reshard(struct cli *cli);
int cli_export(struct cli *cli);
int cli_import(struct cli *cli);
int cli_backup(struct cli *cli);
int cli_verify(struct cli *cli);
int cli_restore(struct cli *cli);
int cli_upgrade(struct cli *cli);
int cli_scrub(struct cli *cli);
int cli_defrag(struct cli *cli);
int cli_log(struct cli *cli);
int cli_log_show(struct cli *cli);
int cli_inspect(struct cli *cli);
int cli_leader(struct cli *cli);
int cli_fault(struct cli *cli); /* at the first endpoint */
int cli_shell(struct cli *cli);
int cli_demo(struct cli *cli); /* uses no client, and leaves the endpoints of the nodes */
int cli_bench(struct cli *cli);
int cli_init(struct cli *cli);
int cli_token(struct cli *cli);
int cli_secret_wait(struct cli *cli);
int cli_help(struct cli *cli);

/* These are for the shell, whose keys are not C strings. A watch without a key is for the range. */
int cli_watch_key(struct cli *cli, const void *key, size_t key_bytes);
int cli_lock_key(struct cli *cli, const void *key, size_t key_bytes);
int cli_delete_range(struct cli *cli);

/* Returns the range of --prefix, --start and --end. */
struct trilith_range cli_range(const struct cli *cli);
/* Returns whether --prefix, --start, --end or --all was given. */
bool cli_has_range(const struct cli *cli);
/* Parses a decimal number from 1 to `most`, without a sign or spaces. */
bool cli_parse_positive(const char *text, uint64_t most, uint64_t *out_value);

/* Returns false if the rights have CLI_GRANTS_MAX prefixes already. */
bool cli_rights_add(struct cli_rights *rights, bool is_write, const char *prefix, size_t bytes);

/* ---- connect.c ---- */

/* Sets cli->credentials. Returns false after it has printed an error. */
bool cli_load_credentials(struct cli *cli, const struct trilith_credentials_options *options);
/* Creates a client with the command's credentials. Returns NULL as trilith_client_create() does. */
struct trilith_client *cli_connect(const struct cli *cli, const char *endpoints,
                                   uint32_t timeout_ms);
/* Makes an endpoint of an address that the cluster has named. It inherits the endpoints' scheme. */
void cli_member_endpoint(const struct cli *cli, const char *address,
                         char out_endpoint[CLI_ENDPOINT_BYTES]);

/* ---- output ---- */

/* Prints why a request failed, one line on stderr, and returns its exit code. */
int cli_report(const struct trilith_response *response, enum trilith_status status,
               const char *what);

/* Returns whether a request has failed because of the credentials, so that a repeat is useless. */
bool cli_is_denied(const struct trilith_response *response);

/* A table with a head. The columns are as wide as their widest cell. */
#define CLI_TABLE_COLUMNS_MAX 12u
#define CLI_TABLE_ROWS_MAX 256u
#define CLI_TABLE_CELL_BYTES_MAX 128u
struct cli_table {
    uint32_t columns_count;
    uint32_t rows_count;
    size_t widths[CLI_TABLE_COLUMNS_MAX];
    char cells[CLI_TABLE_ROWS_MAX][CLI_TABLE_COLUMNS_MAX][CLI_TABLE_CELL_BYTES_MAX];
};
__attribute__((format(printf, 4, 5))) void cli_table_set(struct cli_table *table, uint32_t row,
                                                         uint32_t column, const char *format, ...);
/* A byte of a text in UTF-8 as a terminal may get it: a dot in place of those of control
 * characters, which it would obey. These are C0, DEL, and C1 (c2 80 to c2 9f). */
char cli_plain_byte(const uint8_t *text, size_t count, size_t at);
/* Sets a cell to text from the cluster, on one line, by cli_plain_byte(). */
void cli_table_set_bytes(struct cli_table *table, uint32_t row, uint32_t column, const void *bytes,
                         size_t count);
/* Empties the table and sets its first row. */
void cli_table_begin(struct cli_table *table, const char *const *heads, uint32_t heads_count);
void cli_table_print(const struct cli_table *table);

/* ---- JSON answers ---- */

struct json_t;
/* Returns the answer's JSON. NULL: *out_status and answer->message contain the error. The caller
 * clears the answer in both cases. */
struct json_t *cli_get_json(struct trilith_client *client, const char *path,
                            struct trilith_response *response, enum trilith_status *out_status);
unsigned long long cli_json_number(const struct json_t *object, const char *name); /* 0: none */
long long cli_json_integer(const struct json_t *object, const char *name);         /* 0: none */
const char *cli_json_text(const struct json_t *object, const char *name);          /* "-": none */
/* Returns whether the report of a dry run says that the action would be refused. */
bool cli_is_refused(const struct json_t *report);

/* ---- items.c ---- */

struct cli_bytes {
    uint8_t *data; /* malloced */
    size_t count;
    bool is_text;
};
/* The member `name`, by the encoding that another member names; data NULL: it is not there, or is
 * malformed. */
struct cli_bytes cli_decode(const struct json_t *object, const char *name,
                            const char *encoding_name);
/* Returns the page in the response to a scan, and clears the response. It returns NULL after it has
 * reported an error; *out_code is then the exit code. */
struct json_t *cli_take_page(struct trilith_response *response, enum trilith_status status,
                             const char *verb, int *out_code);

/* Adds the Python literal of an item's key, of GET /v1/kv. */
struct text;
void cli_key_literal(const struct json_t *item, struct text *out);

void cli_print_json(const struct json_t *root);
/* Writes JSON text, whose strings may hold DEL and C1: these are escaped. */
void cli_write_json(const char *text);

/* Adds the value, which is taken. If there is no memory, the field is missing. */
void cli_json_put(struct json_t *object, const char *name, struct json_t *value);

/* Flushes standard output. Returns `code`, or an error after it has reported one. */
int cli_flush(int code);

/* Reads a file to its end; "-" is standard input. false: it cannot be read or is over the limit. */
bool cli_read_input(const char *path, uint8_t **out_data, size_t *out_bytes);

#endif
