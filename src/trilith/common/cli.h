/* cli.h - shared declarations of the command line. */

#ifndef TRILITH_CLI_H
#define TRILITH_CLI_H

#include <stdio.h>

#include "trilith/base/buf.h"
#include "trilith/client.h"

/* Every verb follows one rule: it prints JSON only in CLI_FORMAT_JSON. In CLI_FORMAT_RAW it prints
 * its bare value, number or keys if it has such a result, and otherwise the same as in
 * CLI_FORMAT_TABLE. CLI_FORMAT_LITERAL is used by the shell, and only for scan. */
enum cli_format { CLI_FORMAT_TABLE, CLI_FORMAT_JSON, CLI_FORMAT_RAW, CLI_FORMAT_LITERAL };

#define CLI_ARGS_MAX 160u  /* A restore takes one file from each surviving node, and backups. */
#define CLI_NODES_MAX 15u  /* the most nodes of a demo */
#define CLI_GROUPS_MAX 25u /* group 0 and the tablets */

#define CLI_ENDPOINT_BYTES 280u
#define CLI_ID_BYTES 40u

#define CLI_PAUSE_MS 50u /* the pause between two attempts of a request */

#define CLI_EXCLUSIONS_MAX 32u
#define CLI_GRANTS_MAX 32u
#define CLI_TOKEN_SECONDS_MAX 315360000u /* the limit of --expires and --overlap */

struct load_settings;
struct settings;

enum cli_grant_kind { CLI_GRANT_READ, CLI_GRANT_WRITE, CLI_GRANT_REPORT };

struct cli_grant {
    enum cli_grant_kind kind;
    const char *prefix; /* borrowed */
    size_t prefix_bytes;
};

/* The options of token add and token set. */
struct cli_rights {
    bool is_admin, is_certificate, is_any_certificate;
    bool reads_all, writes_all;
    bool replaces; /* --replace */
    uint32_t grants_count;
    struct cli_grant grants[CLI_GRANTS_MAX];
};

/* The options of archive record and archive forget. Each is 0 if it is not given. */
struct cli_schedule {
    const char *name;
    bool is_log;
    uint32_t interval_s;
    uint32_t duration_s;
    int64_t bytes;
};

/* The cluster that the command works on. The first node that names a cluster defines it. */
struct cli_identity {
    char cluster_id[CLI_ID_BYTES];     /* empty until a node has reported the id */
    char endpoint[CLI_ENDPOINT_BYTES]; /* the node that reported the id */
};

/* The options that name sources of data; see source/source.h. */
struct cli_sources {
    const char *dirs[CLI_ARGS_MAX];
    uint32_t dirs_count;
    bool is_salvaging;
    uint64_t stop_indexes[CLI_GROUPS_MAX]; /* --stop-before for each group, or 0 */
    const char *etcd_url;
    bool allows_changes; /* --allow-changes */
    bool has_archive;    /* true if the archive is named or implied */
};

/* The options that choose the archive, and a history and a time within it. */
struct cli_archive {
    const char *config_file; /* --backup-config */
    const char *identity;
    char cluster[CLI_ID_BYTES]; /* the digits of a cluster's id that the files' names have */
    uint32_t timeline;
    uint64_t since_ms, until_ms; /* Unix times */
    const char *until_text;      /* --until, as it was typed */
    uint64_t until_revision;
    bool has_all_entries, shows_points, is_forced;
};

/* What an import does with keys that have a lease in etcd. */
enum cli_leased { CLI_LEASED_REFUSE, CLI_LEASED_SKIP, CLI_LEASED_KEEP };

/* The options of the verbs. An option that is not given is 0 or NULL, unless noted otherwise. */
struct cli_options {
    /* These options are shared by several verbs. */
    struct trilith_write_options write;
    struct trilith_scan_options scan; /* without after, limit and consistency */
    const char *consistency;
    int64_t group; /* -1 if not given */
    uint64_t limit;
    const char *temp_dir;
    const char *message;
    struct cli_sources sources;
    struct cli_archive archive;
    bool is_all, is_dry_run, skips_wait, has_backup, is_confirmed, allows_missing, allows_open;

    /* Each of these belongs to one verb. */
    struct {
        bool has_no_data, omits_archive;
        bool names_sources; /* true with files or --archive, which must not be passed over */
    } recover;
    struct cli_schedule schedule;
    const struct load_settings *bench; /* without targets and family */
    struct {
        const char *delimiter;
        size_t delimiter_bytes;
        bool count;
    } ls;
    struct {
        const char *since;
        bool has_previous;
    } watch;
    struct {
        const char *tag;
        size_t tag_bytes;
    } lease;
    struct {
        const char *zone;
        uint32_t pause_s;
        bool has_pause;
    } members;
    struct {
        uint32_t nodes_count, shards_count;
        bool is_secure;
    } demo;
    struct {
        struct cli_rights rights;
        bool selects_expired;
        uint32_t expires_s;
        int64_t overlap_s; /* -1 if not given */
    } token;
    struct {
        uint32_t count;         /* --count N */
        uint32_t deleted_for_s; /* --deleted-for */
        bool has_count;
        bool is_exported;    /* --versions */
        bool skips_expiring; /* --skip-expiring */
        bool skips_lost;     /* --skip-lost */
    } versions;
    struct {
        uint32_t file_mode; /* --mode of mirror */
        bool shows_values;  /* --diff */
        bool allows_steps;  /* --in-steps */
        bool allows_empty;  /* --allow-empty */
        bool follows;       /* --follow */

        const char *source_prefix;                  /* --from */
        const char *exclusions[CLI_EXCLUSIONS_MAX]; /* --exclude */
        uint32_t exclusions_count;
        uint64_t release;      /* --to */
        bool overwrites;       /* --overwrite */
        bool replaces_all;     /* --replace-all */
        bool ignores_git;      /* --no-git */
        bool allows_any_names; /* --any-names */
        bool awaits_hosts;     /* --wait */

        const char *check; /* --check */
        uint32_t wave;     /* --wave */
        bool overrides;    /* --override */
    } config;
    const char *added_prefix; /* --add-prefix */
    size_t added_prefix_bytes;
    const char *format;     /* --format */
    const char *lock_value; /* --value */
    uint64_t revision;
    enum cli_leased leased;
    uint64_t log_from;
    int64_t incr_by;      /* 1 if not given */
    char *const *program; /* the words after "--", NULL-terminated */
    bool tries_lock_once; /* --timeout 0 */
    bool allows_torn, exports_etcd, shows_tablets;
};

/* A connection to a cluster, and the command that uses it. Strings are borrowed. */
struct cli {
    const char *endpoints; /* the user's endpoints, or NULL until cli_open() has chosen them */
    char *own_endpoints;   /* the text of the endpoints that cli_open() has allocated */
    struct trilith_credentials *credentials;                     /* NULL if there are none; owned */
    const struct trilith_credentials_options *given_credentials; /* --ca and similar options */
    enum cli_format format;
    uint32_t timeout_ms;
    bool has_timeout;          /* --timeout was given */
    bool is_unrouted;          /* true if keys go to the endpoints, not to their tablets' leaders */
    const char *config_file;   /* --config: the file of a node, or NULL */
    struct settings *settings; /* those of backup.conf; NULL unless the command uses the archive */
    struct cli_options *options;
    int args_count; /* the number of arguments after the verb */
    char *args[CLI_ARGS_MAX];
    struct trilith_client *client;
    /* A callback that tells whether Ctrl-C has interrupted a verb of the shell, or NULL. */
    bool (*is_stopped)(void *context);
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
int cli_history(struct cli *cli);
int cli_versions_keep(struct cli *cli);
int cli_versions_list(struct cli *cli);
int cli_versions_changes(struct cli *cli);
int cli_versions_revert(struct cli *cli);
int cli_versions_purge(struct cli *cli);
int cli_sync(struct cli *cli);
int cli_releases(struct cli *cli);
int cli_rollback(struct cli *cli);
int cli_hosts(struct cli *cli);
int cli_mirror(struct cli *cli);
int cli_exec(struct cli *cli);
int cli_du(struct cli *cli);
int cli_checkpoint(struct cli *cli);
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
int cli_recover(struct cli *cli); /* continues as the owner of the data directory */
int cli_archive_run(struct cli *cli);
int cli_archive_follow(struct cli *cli);
int cli_archive_list(struct cli *cli);
int cli_archive_changes(struct cli *cli);
int cli_schedule(struct cli *cli);
int cli_read_only(struct cli *cli);
int cli_upgrade(struct cli *cli);
int cli_scrub(struct cli *cli);
int cli_defrag(struct cli *cli);
int cli_log(struct cli *cli);
int cli_log_show(struct cli *cli);
int cli_inspect(struct cli *cli);
int cli_leader(struct cli *cli);
int cli_fault(struct cli *cli); /* uses only the first endpoint */
int cli_shell(struct cli *cli);
int cli_demo(struct cli *cli); /* uses no client; sets cli->endpoints to the nodes that it starts */
int cli_bench(struct cli *cli);
int cli_init(struct cli *cli);
int cli_token(struct cli *cli);
int cli_secret_wait(struct cli *cli);
int cli_help(struct cli *cli);

/* These variants serve the shell, whose keys are not C strings. The first two use the range of
 * the options if they get no key. */
int cli_history_key(struct cli *cli, const void *key, size_t key_bytes);
int cli_watch_key(struct cli *cli, const void *key, size_t key_bytes);
int cli_lock_key(struct cli *cli, const void *key, size_t key_bytes);
int cli_delete_range(struct cli *cli);

/* Reads a key with the options --at, --revision and --consistency. */
enum trilith_status cli_read_key(const struct cli *cli, const void *key, size_t key_bytes,
                                 struct trilith_response *out_response);

/* Returns the range of --prefix, --start and --end. */
struct trilith_range cli_range(const struct cli *cli);
/* Returns whether --prefix, --start, --end or --all was given. */
bool cli_has_range(const struct cli *cli);

/* ---- connect.c ---- */

/* Chooses the endpoints and the credentials, and creates cli->client. The environment completes the
 * given credentials. Returns false after it has printed an error. The caller calls cli_close() in
 * both cases. */
bool cli_open(struct cli *cli);
void cli_close(struct cli *cli);
/* Returns whether the user permits tokens and passwords in plain text beyond loopback. */
bool cli_allows_plain_token(const struct cli *cli);
/* Sets cli->credentials. Returns false after it has printed an error. */
bool cli_load_credentials(struct cli *cli, const struct trilith_credentials_options *options);
/* Creates a client with the command's credentials. Returns NULL as trilith_client_create() does. */
struct trilith_client *cli_connect(const struct cli *cli, const char *endpoints,
                                   uint32_t timeout_ms);
/* Binds cli->client to the node that has sent the response, if the only endpoint may be a load
 * balancer. NULL ends the binding, which a verb must do before it returns to the shell. */
void cli_stay_at_node(const struct cli *cli, const struct trilith_response *response);
/* Converts a member's address into an endpoint, with the scheme of the command's endpoints. */
void cli_member_endpoint(const struct cli *cli, const char *address,
                         char out_endpoint[CLI_ENDPOINT_BYTES]);

/* ---- system.c ---- */

/* Removes a directory with its contents, without following links. Reports a failure. */
void cli_remove_tree(const char *path);
/* Finds a program or a directory by a name that is relative to this program's directory. Returns
 * false if there is none. The buffer has PATH_MAX bytes. */
bool cli_find_beside_program(const char *name, char *out_path);
/* Finds trilithd in this program's directory, or else leaves the search to PATH. The buffer has
 * PATH_MAX bytes. */
void cli_find_server(char *out_path);
/* Makes the first SIGINT, SIGTERM or SIGHUP only set a flag, so that the verb can end in order. A
 * second signal reaches the previous handler, and ends the process at once. */
void cli_postpone_signals(void);
/* Returns whether a signal has been postponed. Any thread may call this function. */
bool cli_is_interrupted(void);
/* Restores the previous handlers, and raises the postponed signal, if there is any. */
void cli_raise_postponed(void);
/* Makes all clients of cli_connect() give up shortly, so that no node can delay the end of the
 * process. The handler of an ending signal calls this function. */
void cli_limit_requests(void);
/* Gives the requests that release something on the nodes a time of their own after such a signal.
 * Only the first call after the signal has an effect. */
void cli_begin_cleanup(void);
/* Returns whether the time for requests has ended. Any thread may call this function. */
bool cli_is_past_limit(void *context);
/* Makes new files private, and disables core dumps. Called before a private key is read. */
void cli_protect_process(void);
/* Checks that no file system which /etc/fstab lists for the path or its parents is missing. The
 * path is absolute, and has no links. Returns false after it has printed an error. */
bool cli_check_mounted(const char *path);
/* Runs a function in a child process, which leaves no core dump. Returns the child's wait status,
 * or -1 with errno set. */
int cli_run_child(void (*run)(void *context), void *context);
/* Reads a line of standard input, and returns whether the line says yes. Later lines remain for the
 * shell. */
bool cli_read_yes(void);
/* Asks whether data may be destroyed, but only on a terminal and without --yes. Returns false if
 * the user does not agree. */
[[gnu::format(printf, 2, 3)]] bool cli_confirm(const struct cli *cli, const char *format, ...);

/* ---- output ---- */

/* Prints why a request failed, one line on stderr, and returns its exit code. */
int cli_report(const struct trilith_response *response, enum trilith_status status,
               const char *what);

/* Returns whether a request failed because of the credentials, so that a retry is useless. */
bool cli_is_denied(const struct trilith_response *response);

/* A text table with a header row. Each column is as wide as its widest cell. */
#define CLI_TABLE_COLUMNS_MAX 12u
#define CLI_TABLE_ROWS_MAX 256u
#define CLI_TABLE_CELL_BYTES_MAX 128u
struct cli_table {
    uint32_t columns_count;
    uint32_t rows_count;
    size_t widths[CLI_TABLE_COLUMNS_MAX];
    char cells[CLI_TABLE_ROWS_MAX][CLI_TABLE_COLUMNS_MAX][CLI_TABLE_CELL_BYTES_MAX];
};
[[gnu::format(printf, 4, 5)]] void cli_table_set(struct cli_table *table, uint32_t row,
                                                 uint32_t column, const char *format, ...);
/* Returns the byte at `at` of a UTF-8 text, or a dot if the byte belongs to a control character
 * (utf8_control()). */
char cli_plain_byte(const uint8_t *text, size_t count, size_t at);
/* Sets a cell to untrusted text, with control characters replaced by cli_plain_byte(). */
void cli_table_set_bytes(struct cli_table *table, uint32_t row, uint32_t column, const void *bytes,
                         size_t count);
/* Empties the table and sets its first row. */
void cli_table_begin(struct cli_table *table, const char *const *heads, uint32_t heads_count);
void cli_table_print(const struct cli_table *table);
/* Returns the number of a new row. A full table is printed and emptied first. */
uint32_t cli_table_next_row(struct cli_table *table);

/* ---- JSON requests and responses ---- */

extern const struct trilith_header cli_json_headers[]; /* the headers of a request with JSON */

struct json_t;
/* Parses a response with keys and values, which stay exact. Returns NULL if it is not JSON. */
struct json_t *cli_parse_items(const struct trilith_response *response);
/* Parses any other response, and masks its control characters unless the output is JSON. Returns
 * NULL if the response is not JSON. */
struct json_t *cli_parse_json(const struct trilith_response *response);
/* Returns a response's masked body, or prints the error and returns NULL. Sets the exit code. */
struct json_t *cli_parse_or_report(const struct trilith_response *response,
                                   enum trilith_status status, const char *subject, int *out_code);
/* Sends a GET request, and returns the parsed body with control characters masked, or NULL after an
 * error that *out_status and response->message describe. The caller always clears the response. */
struct json_t *cli_get_json(struct trilith_client *client, const char *path,
                            struct trilith_response *response, enum trilith_status *out_status);
/* Sends a POST request with a JSON body, and returns what cli_get_json() would. The request must be
 * safe to retry. */
struct json_t *cli_post_json(struct trilith_client *client, const char *path, const char *body,
                             struct trilith_response *response, enum trilith_status *out_status);
unsigned long long cli_json_number(const struct json_t *object, const char *name); /* 0 if absent */
long long cli_json_integer(const struct json_t *object, const char *name);         /* 0 if absent */
const char *cli_json_text(const struct json_t *object, const char *name); /* "-" if absent */
/* Returns whether the report of a dry run says that the action would be refused. */
bool cli_is_refused(const struct json_t *report);

/* ---- items.c ---- */

struct cli_bytes {
    uint8_t *data; /* allocated with malloc() */
    size_t count;
    bool is_text;
};
/* Decodes the field `name`, which is base64 if the field `encoding_name` says so. The result's data
 * is NULL if the field is absent or malformed. */
struct cli_bytes cli_decode(const struct json_t *object, const char *name,
                            const char *encoding_name);
/* Adds a field in the form that cli_decode() reads. */
void cli_encode(struct json_t *object, const char *name, const char *encoding_name,
                const void *data, size_t data_bytes);
struct strbuf;
/* Adds JSON without spaces, like json_dumps(), but faster. */
void cli_json_add_compact(struct strbuf *line, const struct json_t *json);
/* Returns whether a content type is not empty, and is safe in an HTTP header. */
bool cli_accepts_content_type(struct bytes type);
/* Parses the JSON body of a response, and clears the response. The caller owns the result. Returns
 * NULL after reporting an error; *out_code is then the exit code. */
struct json_t *cli_take_page(struct trilith_response *response, enum trilith_status status,
                             const char *verb, int *out_code);

void cli_print_json(const struct json_t *root);
void cli_print_json_line(const struct json_t *root);
/* Writes JSON text to standard output, and escapes control characters other than white space. */
void cli_write_json(const char *text);
/* Prints the JSON body of a response with one final newline, whether or not the node sent one. */
void cli_print_json_body(const struct trilith_response *response);

/* Adds a field to the object, and takes ownership of `value`. Omits the field if memory runs
 * out. */
void cli_json_put(struct json_t *object, const char *name, struct json_t *value);
void cli_json_put_number(struct json_t *object, const char *name, uint64_t number);

/* Flushes standard output. Returns `code`, or an error after it has reported one. */
int cli_flush(int code);

/* Reads a whole file; "-" is standard input. Returns false if the file cannot be read or is too
 * large for a value. */
bool cli_read_input(const char *path, uint8_t **out_data, size_t *out_bytes);

#endif
