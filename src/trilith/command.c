/* command.c - the options, and the rules by which words and options form a command. */

#include "command.h"

#include <errno.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "archive/archive.h"
#include "catalog/file_name.h"
#include "common/timestamp.h"
#include "source/source.h"
#include "trilith/base/assert.h"
#include "trilith/base/duration.h"
#include "trilith/base/hints.h"
#include "trilith/base/strbuf.h"
#include "trilith/store/library.h"
#include "trilith/wire/lease.h"
#include "trilith/wire/schedule.h"
#include "trilith/wire/versions.h"

#define TIMEOUT_S_MAX 1000000 /* the timeout in milliseconds must fit into 32 bits */
#define BENCH_KEYS_DEFAULT 10000u
#define BENCH_KEYS_MAX 1000000          /* bench writes and deletes every key once */
#define PAUSE_S_MAX (30u * 24u * 3600u) /* the longest pause that a node accepts */

const struct argp_option command_options[] = {
    {"endpoints", OPTION_ENDPOINTS, "LIST", 0,
     "the nodes to ask, separated by commas, each as HOST:PORT or as a URL with http:// or "
     "https://",
     0},
    {"config", OPTION_CONFIG, "FILE", 0,
     "read the endpoints and credentials from a node's configuration file", 0},
    {"output", OPTION_OUTPUT, "FORMAT", 0, "table (on a terminal), raw (in a pipe) or json", 0},
    {"token-file", OPTION_TOKEN_FILE, "FILE", 0, "send the token in this file", 0},
    {"ca", OPTION_CA, "FILE", 0, "trust only the CAs in this file (default: the system's CAs)", 0},
    {"secret-file", OPTION_SECRET_FILE, "FILE", 0,
     "derive the root token and the CAs from the nodes' secret file", 0},
    {"client-cert", OPTION_CLIENT_CERT, "FILE", 0, "present this certificate instead of a token",
     0},
    {"client-key", OPTION_CLIENT_KEY, "FILE", 0, "the key of --client-cert", 0},
    {"allow-plain-token", OPTION_ALLOW_PLAIN_TOKEN, NULL, 0,
     "send the token without TLS, also to http:// endpoints beyond loopback", 0},
    {"timeout", OPTION_TIMEOUT, "TIME", 0,
     "time limit for the request and its retries (10s; longer for slow verbs); `lock --timeout 0` "
     "does not wait for the lock",
     0},
    {"help", OPTION_HELP, NULL, 0, "print the help of the program, or of the verb", 0},
    {"usage", OPTION_USAGE, NULL, 0, "list the options of all verbs", 0},
    {"version", OPTION_VERSION, NULL, 0, "print the version", 0},

    {"consistency", OPTION_CONSISTENCY, "LEVEL", 0, "linearizable (the default), causal or local",
     0},
    {"at", OPTION_AT, "POSITION", 0,
     "read an earlier state, at a position that checkpoint, history or watch has printed", 0},
    {"revision", OPTION_REVISION, "N", 0,
     "the version with this revision, which history has printed", 0},
    {"type", OPTION_TYPE, "MEDIA-TYPE", 0, "the content type of the value", 0},
    {"by", OPTION_BY, "N", 0, "the amount to add (1)", 0},
    {"if-match", OPTION_IF_MATCH, "REVISION", 0,
     "only if the key has this revision; with 0, only if the key is absent", 0},
    {"if-absent", OPTION_IF_ABSENT, NULL, 0, "only if the key is absent", 0},
    {"if-exists", OPTION_IF_EXISTS, NULL, 0, "only if the key exists", 0},
    {"ttl", OPTION_TTL, "TIME", 0, "the time to live, such as 30s, 5m or 7d", 0},
    {"lease", OPTION_LEASE, "ID", 0, "delete the key when this lease ends", 0},
    {"keep-expiry", OPTION_KEEP_EXPIRY, NULL, 0,
     "keep the key's deadline or lease; exits with 3 if the key is absent", 0},
    {"tag", OPTION_TAG, "TAG", 0,
     "create the lease for keys that contain {TAG}; required in a cluster with shards", 0},
    {"prefix", OPTION_PREFIX, "PREFIX", 0, "the keys that begin with PREFIX", 0},
    {"start", OPTION_START, "KEY", 0, "the first key of the range", 0},
    {"end", OPTION_END, "KEY", 0, "the end of the range, exclusive", 0},
    {"all", OPTION_ALL, NULL, 0, "show a row for each node, also in a large cluster", 0},
    {"yes", OPTION_YES, NULL, 0, "with --all: do not ask for confirmation on a terminal", 0},
    {"since", OPTION_SINCE, "POSITION", 0,
     "resume after this position, taken from an earlier line or from checkpoint", 0},
    {"previous", OPTION_PREVIOUS, NULL, 0, "include the previous values", 0},
    {"dry-run", OPTION_DRY_RUN, NULL, 0,
     "say what would happen; exits with 1 if it would be refused", 0},
    {"no-wait", OPTION_NO_WAIT, NULL, 0,
     "exit as soon as the change has begun, instead of waiting for it to finish", 0},
    {"idempotency-key", OPTION_IDEMPOTENCY_KEY, "KEY", 0,
     "send this Idempotency-Key instead of a random one", 0},
    {"group", OPTION_GROUP, "N", 0, "only this Raft group (default: all)", 0},
    {"from", OPTION_FROM, "INDEX", 0, "the index of the first entry to show", 0},
    {"limit", OPTION_LIMIT, "N", 0, "list at most N keys (default: all)", 0},
    {"delimiter", OPTION_DELIMITER, "TEXT", 0,
     "list one level, like a directory; TEXT separates the levels of a key", 0},
    {"reverse", OPTION_REVERSE, NULL, 0, "list keys in descending order", 0},
    {"keys-only", OPTION_KEYS_ONLY, NULL, 0, "omit the values", 0},
    {"independent-pages", OPTION_INDEPENDENT_PAGES, NULL, 0,
     "read each page of keys at its own moment, instead of one state", 0},
    {"leased", OPTION_LEASED, "skip|keep", 0,
     "leave out the keys that have a lease in etcd, or import them as permanent keys", 0},
    {"count", OPTION_COUNT, "N", OPTION_ARG_OPTIONAL, "print only the number of keys", 0},
    {"deleted-for", OPTION_DELETED_FOR, "TIME", 0,
     "how long a deleted key keeps its versions (30d, or as the rule says so far)", 0},
    {"versions", OPTION_VERSIONS, NULL, 0,
     "read a past state of --prefix from the lasting versions, instead of the archive", 0},
    {"skip-expiring", OPTION_SKIP_EXPIRING, NULL, 0,
     "with --versions, leave out the keys that had a TTL or a lease, such as locks", 0},
    {"skip-lost", OPTION_SKIP_LOST, NULL, 0,
     "with --versions, leave out the keys whose past value is purged, displaced or undated", 0},
    {"dir", OPTION_DIR, "DIR", 0, "read the data directory of a stopped node", 0},
    {"salvage", OPTION_SALVAGE, NULL, 0, "with --dir, save what is intact in a damaged directory",
     0},
    {"stop-before", OPTION_STOP_BEFORE, "GROUP:INDEX", 0,
     "with --dir, leave out this log entry and the later ones of its group", 0},
    {"etcd", OPTION_ETCD, "URL", 0, "read the keys and leases of a running etcd", 0},
    {"archive", OPTION_ARCHIVE, NULL, 0, "read the archive, at its newest restore point", 0},
    {"until", OPTION_UNTIL, "TIME", 0,
     "read the archive's state of this time, such as '2026-01-05 14:30' or '2 hours ago'", 0},
    {"until-revision", OPTION_UNTIL_REVISION, "N", 0,
     "read the archive's state of this revision; not with shards", 0},
    {"all-entries", OPTION_ALL_ENTRIES, NULL, 0,
     "read the archive, including the entries after its last restore point", 0},
    {"cluster", OPTION_CLUSTER, "ID", 0, "choose among several clusters in the archive", 0},
    {"timeline", OPTION_TIMELINE, "N", 0, "choose among several timelines in the archive", 0},
    {"identity", OPTION_IDENTITY, "FILE", 0, "the private key of an encrypted archive", 0},
    {"backup-config", OPTION_BACKUP_CONFIG, "FILE", 0,
     "the settings of the archive (/etc/trilith/backup.conf)", 0},
    {"temp-dir", OPTION_TEMP_DIR, "DIR", 0,
     "the directory for temporary copies of the data (TMPDIR, or /var/tmp)", 0},
    {"format", OPTION_FORMAT, "FORMAT", 0,
     "json (the default), or etcd for a snapshot that etcd can restore", 0},
    {"without-data", OPTION_WITHOUT_DATA, NULL, 0,
     "this machine has no data; use only the named sources", 0},
    {"no-archive", OPTION_NO_ARCHIVE, NULL, 0,
     "do not add the archive to a survivor's data, and lose what only the archive has", 0},
    {"points", OPTION_POINTS, NULL, 0, "list each restore point instead of the periods", 0},
    {"force", OPTION_FORCE, NULL, 0, "make a backup although none is due, and delete nothing", 0},
    {"allow-missing", OPTION_ALLOW_MISSING, NULL, 0,
     "continue although some groups or ranges of keys are unavailable", 0},
    {"allow-torn", OPTION_ALLOW_TORN, NULL, 0,
     "continue although the data is not known to be consistent", 0},
    {"allow-changes", OPTION_ALLOW_CHANGES, NULL, 0,
     "with --etcd, succeed although clients change keys during the copy", 0},
    {"open", OPTION_OPEN, NULL, 0, "let secured data be served without a check of its tokens", 0},
    {"interval", OPTION_INTERVAL, "TIME", 0, "the time between two backups of your script (1d)", 0},
    {"duration", OPTION_DURATION, "TIME", 0, "the time since the backup began (0)", 0},
    {"bytes", OPTION_BYTES, "N", 0, "the size of the stored backup", 0},
    {"name", OPTION_NAME, "NAME", 0, "the name of the destination's schedule", 0},
    {"log", OPTION_LOG, NULL, 0, "the destination's log archive, not its backups", 0},
    {"nodes", OPTION_NODES, "N", 0, "how many nodes to start (3 for each shard)", 0},
    {"shards", OPTION_SHARDS, "N", 0, "form a cluster with N shards (none)", 0},
    {"secure", OPTION_SECURE, NULL, 0, "create a secret, and require TLS and tokens", 0},
    {"read", OPTION_READ, "PREFIX", 0,
     "let the token read the keys with this prefix; may be repeated", 0},
    {"write", OPTION_WRITE, "PREFIX", 0,
     "let the token read and write the keys with this prefix; may be repeated", 0},
    {"read-all", OPTION_READ_ALL, NULL, 0, "let the token read all keys", 0},
    {"write-all", OPTION_WRITE_ALL, NULL, 0, "let the token read and write all keys", 0},
    {"admin", OPTION_ADMIN, NULL, 0, "let the token do everything", 0},
    {"backup", OPTION_BACKUP, NULL, 0, "let the token make backups", 0},
    {"certificate", OPTION_CERTIFICATE, NULL, 0,
     "grant the rights to client certificates whose common name is NAME", 0},
    {"any-certificate", OPTION_ANY_CERTIFICATE, NULL, 0,
     "grant the rights to all verified client certificates without their own token", 0},
    {"expired", OPTION_EXPIRED, NULL, 0, "remove all expired tokens instead of NAME", 0},
    {"expires", OPTION_EXPIRES, "TIME", 0,
     "the token's lifetime, such as 90d (default: unlimited; for rotate: as before)", 0},
    {"overlap", OPTION_OVERLAP, "TIME", 0,
     "how long the old text stays valid; 0 revokes it at once", 0},
    {"mode", OPTION_MODE, "MODE", 0, "put (the default), get or mixed", 0},
    {"idempotency", OPTION_IDEMPOTENCY, "KIND", 0, "session (the default), key or none", 0},
    {"connections", OPTION_CONNECTIONS, "N", 0,
     "the number of connections, each with one request at a time (64)", 0},
    {"seconds", OPTION_SECONDS, "TIME", 0, "how long to measure, after one second of warm-up (10s)",
     0},
    {"keys", OPTION_KEYS, "N", 0, "how many keys to write (10000)", 0},
    {"value-bytes", OPTION_VALUE_BYTES, "N", 0, "the size of each value in bytes (256)", 0},
    {"no-routing", OPTION_NO_ROUTING, NULL, 0,
     "send requests to the endpoints, not to the leader of each key's tablet", 0},
    {"tablets", OPTION_TABLETS, NULL, 0, "show the leader, keys and requests of each tablet", 0},
    {"zone", OPTION_ZONE, "NAME", 0, "check all nodes of this zone instead of one node", 0},
    {"for", OPTION_FOR, "TIME", 0, "the length of the pause, at most 30d; 0 ends a pause", 0},
    {0},
};

void command_init(struct cli_command *command, struct cli *cli)
{
    *command = (struct cli_command){.cli = cli, .load = LOAD_SETTINGS_DEFAULT};
    command->load.keys_count = BENCH_KEYS_DEFAULT;
    command->options = (struct cli_options){
        .group = -1, .bench = &command->load, .token.overlap_s = -1, .incr_by = 1};
    cli->options = &command->options;
    cli->given_credentials = &command->credentials;
}

bool command_refuse(struct cli_command *command, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    /* Truncation is acceptable. */
    (void)vsnprintf(command->error, sizeof command->error, format, args);
    va_end(args);
    return false;
}

void command_print_error(const struct cli_command *command)
{
    if (command->error[0] != '\0') (void)fprintf(stderr, "trilith: %s\n", command->error);
    if (command->hint != NULL) (void)fprintf(stderr, "trilith: hint: %s\n", command->hint);
}

/* ---- words ---- */

static bool refuse_with_usage(struct cli_command *command, const char *reason)
{
    char synopsis[VERB_SYNOPSIS_BYTES];
    verb_format_synopsis(command->verb, synopsis);
    return command_refuse(command, "%s; usage: %s", reason, synopsis);
}

/* Reports an unknown action, or a missing one if `typed` is NULL. The message does not quote the
 * word, which may be a secret token. */
static bool refuse_action(struct cli_command *command, const char *typed)
{
    const char *name = command->verb->name;
    command->hint = typed != NULL ? hint_find(name, typed) : NULL;
    const char *meant = typed != NULL ? verb_suggest_action(name, typed) : NULL;
    if (meant != NULL && command->hint == NULL) {
        return command_refuse(command, "unknown action; did you mean \"%s %s\"?", name, meant);
    }
    struct strbuf actions = {.count = 0};
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->action == NULL || strcmp(verb->name, name) != 0) continue;
        strbuf_printf(&actions, "%s%s", actions.count > 0 ? "|" : "", verb->action);
    }
    (void)command_refuse(command, "%s; usage: %s %s",
                         typed != NULL ? "unknown action" : "the action is missing", name,
                         (const char *)actions.data);
    strbuf_clear(&actions);
    return false;
}

static bool set_verb(struct cli_command *command, const char *word)
{
    command->verb = verb_find(word, NULL);
    if (command->verb != NULL) return true;
    command->hint = hint_find("trilith", word);
    const char *meant = command->hint == NULL ? verb_suggest(word) : NULL;
    if (meant == NULL) return command_refuse(command, "unknown verb \"%.60s\"", word);
    return command_refuse(command, "unknown verb \"%s\"; did you mean \"%s\"?", word, meant);
}

bool command_add_word(struct cli_command *command, char *word)
{
    struct cli *cli = command->cli;
    if (command->verb == NULL) return set_verb(command, word);
    if (cli->args_count == 0 && verb_has_actions(command->verb->name)) {
        const struct verb *verb = verb_find(command->verb->name, word);
        if (verb == NULL) return refuse_action(command, word);
        command->verb = verb;
    }
    if (cli->args_count == command->verb->args_max) {
        command->hint = hint_find(command->verb->name, HINT_EXTRA_ARGUMENT);
        return refuse_with_usage(command, "too many arguments");
    }
    cli->args[cli->args_count++] = word;
    return true;
}

/* ---- options ----
 *
 * The parse_ functions always return a value. They report errors in command->error. */

struct value {
    struct cli_command *command;
    const char *option;
    const char *text;
};

/* Returns the index of the value among the three names. */
static int parse_one_of(const struct value *value, const char *const names[3])
{
    for (int i = 0; i < 3; i++) {
        if (strcmp(value->text, names[i]) == 0) return i;
    }
    (void)command_refuse(value->command, "--%s is %s, %s or %s, not \"%s\"", value->option,
                         names[0], names[1], names[2], value->text);
    return 0;
}

static int64_t parse_number(const struct value *value, long long least, long long most)
{
    char *end;
    errno = 0;
    long long number = strtoll(value->text, &end, 10);
    if (errno == 0 && end != value->text && *end == '\0' && number >= least && number <= most) {
        return number;
    }
    (void)command_refuse(value->command, "--%s takes a whole number from %lld to %lld, not \"%s\"",
                         value->option, least, most, value->text);
    return least;
}

static uint32_t parse_seconds(const struct value *value, uint32_t most_s)
{
    uint64_t seconds;
    if (duration_parse_s(bytes_of(value->text), most_s, &seconds)) return (uint32_t)seconds;
    (void)command_refuse(value->command,
                         "--%s takes whole seconds from 1s to %us, such as 30s or 5m, not \"%s\"",
                         value->option, most_s, value->text);
    return 1;
}

/* Parses a time in whole seconds whose limit is a number of days. */
static uint32_t parse_period(const struct value *value, uint32_t least_s, uint32_t most_s)
{
    uint64_t ms;
    if (duration_parse_s_as_ms(bytes_of(value->text), &ms) && ms % 1000u == 0 &&
        ms / 1000u >= least_s && ms / 1000u <= most_s) {
        return (uint32_t)(ms / 1000u);
    }
    (void)command_refuse(value->command,
                         "--%s takes whole seconds from %us to %ud, such as 2h or 90d, not \"%s\"",
                         value->option, least_s, most_s / 86400u, value->text);
    return 1;
}

static uint32_t parse_timeout_ms(const struct value *value)
{
    uint64_t ms;
    if (duration_parse_s_as_ms(bytes_of(value->text), &ms) && ms <= TIMEOUT_S_MAX * 1000u) {
        return (uint32_t)ms;
    }
    (void)command_refuse(value->command,
                         "--%s takes a time from 1ms to %ds, such as 500ms, 5s or 2m, not \"%s\"",
                         value->option, TIMEOUT_S_MAX, value->text);
    return 1;
}

static const char *parse_path(const struct value *value)
{
    if (value->text[0] == '\0') {
        (void)command_refuse(value->command, "--%s is empty; expected a path", value->option);
    }
    return value->text;
}

static uint64_t parse_time_ms(const struct value *value)
{
    uint64_t time_ms = 1;
    enum timestamp_result result =
        timestamp_parse(value->text, clock_wall_ns() / 1000000u, &time_ms);
    if (result == TIMESTAMP_INVALID) {
        (void)command_refuse(
            value->command,
            "--%s takes a time such as '2026-01-05 14:30:00 UTC' or '2 hours ago', "
            "not \"%.60s\"",
            value->option, value->text);
    } else if (result == TIMESTAMP_AMBIGUOUS) {
        (void)command_refuse(value->command,
                             "--%s: the local clock has skipped or repeated \"%.60s\"; add a zone, "
                             "such as +02:00",
                             value->option, value->text);
    }
    return time_ms;
}

/* Parses a value of --since, for which a day without a time means the beginning of that day. For
 * --until, it could as well mean the end. */
static uint64_t parse_since_ms(struct value value)
{
    if (strcasecmp(value.text, "today") == 0) value.text = "today 00:00";
    if (strcasecmp(value.text, "yesterday") == 0) value.text = "yesterday 00:00";
    return parse_time_ms(&value);
}

/* Stores a value of --cluster, which may also be the whole id that `status` shows. */
static void set_cluster(const struct value *value)
{
    size_t count = strspn(value->text, "0123456789abcdef");
    if (value->text[count] == '\0' && (count == CLUSTER_DIGITS || count == 2 * CLUSTER_DIGITS)) {
        memcpy(value->command->options.archive.cluster, value->text, CLUSTER_DIGITS);
        return;
    }
    (void)command_refuse(value->command,
                         "--cluster takes the 16 hexadecimal digits in the names of the files");
}

/* Stores a value of --stop-before. A group has no state before its first entry. */
static void set_stop(const struct value *value)
{
    struct cli_options *options = &value->command->options;
    char *end;
    errno = 0;
    long long group = strtoll(value->text, &end, 10);
    long long index = end != value->text && *end == ':' ? strtoll(end + 1, &end, 10) : 0;

    if (errno != 0 || *end != '\0' || group < 0 || group >= CLI_GROUPS_MAX || index < 2) {
        (void)command_refuse(value->command,
                             "--stop-before takes a group from 0 to %u and an index above 1, such "
                             "as 1:5012, not \"%s\"",
                             CLI_GROUPS_MAX - 1, value->text);
    } else if (options->sources.stop_indexes[group] != 0) {
        (void)command_refuse(value->command,
                             "--stop-before names group %lld twice; expected only its lowest index",
                             group);
    } else {
        options->sources.stop_indexes[group] = (uint64_t)index;
    }
}

/* Stores a value of --count. A single version would only be the present value. */
static void set_versions_count(const struct value *value)
{
    struct cli_options *options = &value->command->options;
    options->versions.count = (uint32_t)parse_number(value, 0, VERSIONS_COUNT_MAX);
    options->versions.has_count = true;
    if (options->versions.count != 1) return;
    (void)command_refuse(value->command,
                         "--count includes the present version, so it is 2 to %u, or 0 to remove "
                         "the rule",
                         VERSIONS_COUNT_MAX);
}

static void set_flag(struct cli_options *options, int key)
{
    options->write.if_absent |= key == OPTION_IF_ABSENT;
    options->write.if_exists |= key == OPTION_IF_EXISTS;
    options->write.keeps_expiry |= key == OPTION_KEEP_EXPIRY;
    options->is_all |= key == OPTION_ALL;
    options->is_confirmed |= key == OPTION_YES;
    options->watch.has_previous |= key == OPTION_PREVIOUS;
    options->is_dry_run |= key == OPTION_DRY_RUN;
    options->skips_wait |= key == OPTION_NO_WAIT;
    options->scan.reverse |= key == OPTION_REVERSE;
    options->scan.keys_only |= key == OPTION_KEYS_ONLY;
    options->scan.independent_pages |= key == OPTION_INDEPENDENT_PAGES;
    options->ls.count |= key == OPTION_COUNT;
    options->versions.is_exported |= key == OPTION_VERSIONS;
    options->versions.skips_expiring |= key == OPTION_SKIP_EXPIRING;
    options->versions.skips_lost |= key == OPTION_SKIP_LOST;
    options->has_backup |= key == OPTION_BACKUP;
    options->schedule.is_log |= key == OPTION_LOG;
    options->sources.has_archive |= key == OPTION_ARCHIVE;
    options->sources.is_salvaging |= key == OPTION_SALVAGE;
    options->archive.has_all_entries |= key == OPTION_ALL_ENTRIES;
    options->archive.shows_points |= key == OPTION_POINTS;
    options->archive.is_forced |= key == OPTION_FORCE;
    options->recover.has_no_data |= key == OPTION_WITHOUT_DATA;
    options->recover.omits_archive |= key == OPTION_NO_ARCHIVE;
    options->allows_missing |= key == OPTION_ALLOW_MISSING;
    options->allows_torn |= key == OPTION_ALLOW_TORN;
    options->sources.allows_changes |= key == OPTION_ALLOW_CHANGES;
    options->allows_open |= key == OPTION_OPEN;
    options->shows_tablets |= key == OPTION_TABLETS;
    options->demo.is_secure |= key == OPTION_SECURE;
    options->token.rights.reads_all |= key == OPTION_READ_ALL;
    options->token.rights.writes_all |= key == OPTION_WRITE_ALL;
    options->token.rights.is_admin |= key == OPTION_ADMIN;
    options->token.rights.is_certificate |= key == OPTION_CERTIFICATE;
    options->token.rights.is_any_certificate |= key == OPTION_ANY_CERTIFICATE;
    options->token.selects_expired |= key == OPTION_EXPIRED;
}

/* Stores an option whose value is a key, which may contain any byte. Returns false if the option is
 * of another kind. */
static bool set_key_option(struct cli_command *command, int key, const char *text, size_t count)
{
    struct cli_options *options = &command->options;
    switch (key) {
    case OPTION_PREFIX:
        options->scan.prefix = text;
        options->scan.prefix_bytes = count;
        return true;
    case OPTION_START:
        options->scan.start = text;
        options->scan.start_bytes = count;
        return true;
    case OPTION_END:
        options->scan.end = text;
        options->scan.end_bytes = count;
        return true;
    case OPTION_DELIMITER:
        options->ls.delimiter = text;
        options->ls.delimiter_bytes = count;
        return true;
    case OPTION_TAG:
        options->lease.tag = text;
        options->lease.tag_bytes = count;
        return true;
    case OPTION_READ:
    case OPTION_WRITE:
        if (count == 0) {
            const char *name = key == OPTION_WRITE ? "write" : "read";
            (void)command_refuse(command, "--%s is empty; granting all keys requires --%s-all",
                                 name, name);
        } else if (!cli_rights_add(&options->token.rights, key == OPTION_WRITE, text, count)) {
            (void)command_refuse(command, "a token has at most %u prefixes", CLI_GRANTS_MAX);
        }
        return true;
    default:
        return false;
    }
}

/* Stores the value of --timeout. With 0, lock does not wait, but its requests still need time. */
static void set_timeout(struct cli *cli, uint32_t timeout_ms)
{
    cli->options->tries_lock_once = timeout_ms == 0;
    cli->has_timeout = timeout_ms != 0;
    if (cli->has_timeout) cli->timeout_ms = timeout_ms;
}

static void set_common_option(struct cli_command *command, int key, const struct value *value)
{
    static const char *const formats[] = {
        [CLI_FORMAT_TABLE] = "table", [CLI_FORMAT_JSON] = "json", [CLI_FORMAT_RAW] = "raw"};
    struct cli *cli = command->cli;
    switch (key) {
    case OPTION_ENDPOINTS:
        cli->endpoints = value->text;
        break;
    case OPTION_CONFIG:
        cli->config_file = parse_path(value);
        break;
    case OPTION_OUTPUT:
        cli->format = (enum cli_format)parse_one_of(value, formats);
        break;
    case OPTION_TOKEN_FILE:
        command->credentials.token_file = parse_path(value);
        break;
    case OPTION_CA:
        command->credentials.ca_file = parse_path(value);
        break;
    case OPTION_SECRET_FILE:
        command->credentials.secret_file = parse_path(value);
        break;
    case OPTION_CLIENT_CERT:
        command->credentials.certificate_file = parse_path(value);
        break;
    case OPTION_CLIENT_KEY:
        command->credentials.key_file = parse_path(value);
        break;
    default:
        TL_ASSERT(key == OPTION_TIMEOUT);
        set_timeout(cli, parse_timeout_ms(value));
    }
}

/* Stores an option that sets the size of a demo cluster or the load of `bench`. */
static void set_size_option(struct cli_command *command, int key, const struct value *value)
{
    static const char *const kinds[] = {
        [LOAD_SESSIONS] = "session", [LOAD_PLAIN_KEYS] = "key", [LOAD_NO_KEYS] = "none"};
    static const char *const modes[] = {
        [LOAD_PUT] = "put", [LOAD_GET] = "get", [LOAD_MIXED] = "mixed"};
    struct load_settings *load = &command->load;
    switch (key) {
    case OPTION_NODES:
        command->options.demo.nodes_count = (uint32_t)parse_number(value, 1, CLI_NODES_MAX);
        break;
    case OPTION_SHARDS:
        command->options.demo.shards_count = (uint32_t)parse_number(value, 1, CLI_NODES_MAX / 2);
        break;
    case OPTION_MODE:
        load->mode = (enum load_mode)parse_one_of(value, modes);
        break;
    case OPTION_IDEMPOTENCY:
        load->idempotency = (enum load_idempotency)parse_one_of(value, kinds);
        break;
    case OPTION_CONNECTIONS:
        load->connections_count = (uint32_t)parse_number(value, 1, LOAD_CONNECTIONS_MAX);
        break;
    case OPTION_SECONDS:
        load->seconds = parse_seconds(value, LOAD_SECONDS_MAX);
        break;
    case OPTION_KEYS:
        load->keys_count = (uint32_t)parse_number(value, 1, BENCH_KEYS_MAX);
        break;
    default:
        TL_ASSERT(key == OPTION_VALUE_BYTES);
        load->value_bytes = (uint32_t)parse_number(value, 1, LOAD_VALUE_BYTES_MAX);
    }
}

/* Stores an option whose value may be many days. Returns false if the option is of another kind. */
static bool set_period_option(struct cli *cli, int key, const struct value *value)
{
    switch (key) {
    case OPTION_EXPIRES:
        cli->options->token.expires_s = parse_period(value, 1, CLI_TOKEN_SECONDS_MAX);
        return true;
    case OPTION_OVERLAP:
        cli->options->token.overlap_s = parse_period(value, 0, CLI_TOKEN_SECONDS_MAX);
        return true;
    case OPTION_FOR:
        cli->options->members.pause_s = parse_period(value, 0, PAUSE_S_MAX);
        cli->options->members.has_pause = true;
        return true;
    case OPTION_DELETED_FOR:
        cli->options->versions.deleted_for_s = parse_period(value, 1, DELETED_FOR_S_MAX);
        return true;
    case OPTION_INTERVAL:
        cli->options->schedule.interval_s = parse_period(value, 1, SCHEDULE_INTERVAL_S_MAX);
        return true;
    case OPTION_DURATION:
        cli->options->schedule.duration_s = parse_period(value, 0, SCHEDULE_INTERVAL_S_MAX);
        return true;
    default:
        return false;
    }
}

/* Stores an option for a source or its data. Returns false if the option is of another kind. */
static bool set_source_option(struct cli_command *command, int key, const struct value *value)
{
    struct cli_options *options = &command->options;
    switch (key) {
    case OPTION_DIR:
        if (options->sources.dirs_count < CLI_ARGS_MAX) {
            options->sources.dirs[options->sources.dirs_count++] = parse_path(value);
        } else {
            (void)command_refuse(command, "a command has at most %u sources", SOURCES_MAX);
        }
        return true;
    case OPTION_STOP_BEFORE:
        set_stop(value);
        return true;
    case OPTION_ETCD:
        options->sources.etcd_url = value->text;
        return true;
    case OPTION_UNTIL:
        options->archive.until_text = value->text;
        options->archive.until_ms = parse_time_ms(value);
        return true;
    case OPTION_UNTIL_REVISION:
        options->archive.until_revision = (uint64_t)parse_number(value, 1, RAFT_NUMBER_MAX);
        return true;
    case OPTION_CLUSTER:
        set_cluster(value);
        return true;
    case OPTION_TIMELINE:
        options->archive.timeline = (uint32_t)parse_number(value, 1, UINT32_MAX);
        return true;
    case OPTION_IDENTITY:
        options->archive.identity = parse_path(value);
        return true;
    case OPTION_BACKUP_CONFIG:
        options->archive.config_file = parse_path(value);
        return true;
    case OPTION_TEMP_DIR:
        options->temp_dir = parse_path(value);
        return true;
    case OPTION_LEASED:
        options->leased = strcmp(value->text, "skip") == 0 ? CLI_LEASED_SKIP : CLI_LEASED_KEEP;
        if (options->leased == CLI_LEASED_KEEP && strcmp(value->text, "keep") != 0)
            (void)command_refuse(command, "--leased is skip or keep, not \"%.60s\"", value->text);
        return true;
    case OPTION_FORMAT:
        options->exports_etcd = strcmp(value->text, "etcd") == 0;
        if (!options->exports_etcd && strcmp(value->text, "json") != 0)
            (void)command_refuse(command, "--format is json or etcd, not \"%.60s\"", value->text);
        return true;
    default:
        return false;
    }
}

static void set_own_option(struct cli_command *command, int key, const struct value *value)
{
    static const char *const levels[] = {"linearizable", "causal", "local"};
    struct cli *cli = command->cli;
    switch (key) {
    case OPTION_CONSISTENCY:
        cli->options->consistency = levels[parse_one_of(value, levels)];
        break;
    case OPTION_TYPE:
        cli->options->write.content_type = value->text;
        break;
    case OPTION_BY:
        cli->options->incr_by = parse_number(value, INT64_MIN, INT64_MAX);
        break;
    case OPTION_IF_MATCH:
        cli->options->write.if_match = (uint64_t)parse_number(value, 0, INT64_MAX);
        /* For libtrilith, the revision 0 is no condition at all. */
        cli->options->write.if_absent = cli->options->write.if_match == 0;
        break;
    case OPTION_IDEMPOTENCY_KEY:
        cli->options->write.idempotency_key = value->text;
        break;
    case OPTION_TTL:
        cli->options->write.ttl_s = parse_seconds(value, TTL_S_MAX);
        break;
    case OPTION_LEASE:
        cli->options->write.lease = (uint64_t)parse_number(value, 1, INT64_MAX);
        break;
    case OPTION_SINCE:
        cli->options->watch.since = value->text;
        break;
    case OPTION_AT:
        cli->options->scan.at = value->text;
        break;
    case OPTION_BYTES:
        cli->options->schedule.bytes = parse_number(value, 1, SCHEDULE_BACKUP_BYTES_MAX);
        break;
    case OPTION_NAME:
        cli->options->schedule.name = value->text;
        break;
    case OPTION_ZONE:
        cli->options->members.zone = value->text;
        break;
    case OPTION_GROUP:
        cli->options->group = parse_number(value, 0, UINT32_MAX);
        break;
    case OPTION_FROM:
        cli->options->log_from = (uint64_t)parse_number(value, 1, INT64_MAX);
        break;
    case OPTION_REVISION:
        cli->options->revision = (uint64_t)parse_number(value, 1, INT64_MAX);
        break;
    case OPTION_COUNT:
        set_versions_count(value);
        break;
    case OPTION_LIMIT:
        cli->options->limit = (uint64_t)parse_number(value, 1, INT64_MAX);
        break;
    default:
        if (!set_period_option(cli, key, value) && !set_source_option(command, key, value))
            set_size_option(command, key, value);
    }
}

static const struct argp_option *find_option(int key)
{
    const struct argp_option *option = command_options;
    while (option->name != NULL && option->key != key) option++;
    TL_ASSERT(option->name != NULL);
    return option;
}

bool command_takes_value(const struct cli_command *command, int key)
{
    if (key != OPTION_COUNT) return find_option(key)->arg != NULL;
    return command->cli->args_count > 0 && command->verb->run == cli_versions_keep;
}

bool command_set_option(struct cli_command *command, int key, const char *text, size_t count)
{
    const struct argp_option *option = find_option(key);
    const struct value value = {command, option->name, text};
    /* The user may expect that both values count, or have overlooked the first. */
    const option_set single = OPTIONS_POINT | OPTIONS_RANGE | BIT(OPTION_CLUSTER) |
                              BIT(OPTION_TIMELINE) | BIT(OPTION_IDENTITY) | BIT(OPTION_ETCD) |
                              BIT(OPTION_SINCE) | BIT(OPTION_REVISION);
    if (key > OPTION_TIMEOUT && (command->given & single & BIT(key)) != 0)
        return command_refuse(command, "--%s is given twice", option->name);
    if (key > OPTION_TIMEOUT) command->given |= BIT(key);

    if (text == NULL) {
        set_flag(&command->options, key);
        command->cli->is_unrouted |= key == OPTION_NO_ROUTING;
        command->credentials.allows_plain_token |= key == OPTION_ALLOW_PLAIN_TOKEN;
    } else if (!set_key_option(command, key, text, count)) {
        if (strlen(text) != count)
            return command_refuse(command, "--%s contains a NUL", option->name);
        (key > OPTION_TIMEOUT ? set_own_option : set_common_option)(command, key, &value);
    }
    return command->error[0] == '\0';
}

bool command_check_next_word(struct cli_command *command, int key, struct bytes word)
{
    if (key != OPTION_PREFIX && key != OPTION_START && key != OPTION_END) return true;
    if (word.count < 2 || memcmp(word.data, "--", 2) != 0) return true;
    const char *name = key == OPTION_PREFIX ? "prefix" : key == OPTION_START ? "start" : "end";
    return command_refuse(
        command, "the value of --%s is missing; write --%s=VALUE if it begins with --", name, name);
}

/* ---- the whole command ---- */

/* An option without a meaning for the verb is refused, because the user expects an effect or has
 * meant another verb. */
static bool check_options(struct cli_command *command)
{
    const struct verb *verb = command->verb;
    const struct cli *cli = command->cli;
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (option->key <= OPTION_TIMEOUT) continue;
        if ((command->given & ~verb->options & BIT(option->key)) == 0) continue;
        char word[VERB_SYNOPSIS_BYTES];
        (void)snprintf(word, sizeof word, "--%s", option->name);
        command->hint = hint_find(verb->name, word);
        return command_refuse(command, "%s%s%s does not take --%s", verb->name,
                              verb->action != NULL ? " " : "",
                              verb->action != NULL ? verb->action : "", option->name);
    }

    if (cli->config_file != NULL && cli->endpoints != NULL) {
        return command_refuse(command, "--config and --endpoints exclude each other");
    }
    if (verb->run == cli_delete && cli->options->is_confirmed && !cli->options->is_all)
        return command_refuse(command, "--yes requires --all");
    if (cli->options->ls.count && cli->options->limit != 0) {
        return command_refuse(command, "--count and --limit exclude each other");
    }
    if (cli->options->scan.at != NULL && cli->options->consistency != NULL) {
        return command_refuse(command, "--at and --consistency exclude each other");
    }
    if (cli->options->scan.at != NULL && cli->options->scan.independent_pages) {
        return command_refuse(command, "--at and --independent-pages exclude each other");
    }
    if (cli->options->revision != 0 &&
        (cli->options->scan.at != NULL || cli->options->consistency != NULL)) {
        return command_refuse(command, "--revision excludes --at and --consistency");
    }
    if (cli->options->versions.has_count && verb->run != cli_versions_keep) {
        return command_refuse(command, "--count takes no value; --limit N lists N keys");
    }
    if (cli->options->tries_lock_once && verb->run != cli_lock) {
        return command_refuse(command, "--timeout takes a time from 1ms; only lock accepts 0");
    }
    const option_set conditions = command->given & OPTIONS_CONDITIONAL;
    if ((conditions & (conditions - 1)) != 0) {
        return command_refuse(command,
                              "--if-match, --if-absent and --if-exists exclude each other");
    }
    const struct trilith_write_options *write = &cli->options->write;
    if (write->keeps_expiry && (write->ttl_s != 0 || write->lease != 0 || write->if_absent)) {
        return command_refuse(
            command, "--keep-expiry excludes --ttl, --lease, --if-absent and --if-match 0");
    }
    if (write->ttl_s != 0 && write->lease != 0) {
        return command_refuse(command, "--ttl and --lease exclude each other");
    }
    return true;
}

/* Returns what is wrong with the options of an action of `archive`, or NULL. */
static const char *check_archive(const struct verb *verb, const struct cli_options *options)
{
    bool has_period = options->watch.since != NULL || options->archive.until_ms != 0;
    if (verb->run == cli_archive_list && has_period && !options->archive.shows_points)
        return "--since and --until need --points";
    if (verb->run == cli_archive_changes && options->scan.prefix == NULL)
        return "--prefix is missing; an empty prefix selects all keys";
    if (verb == verb_find("archive", "record") && options->schedule.bytes == 0)
        return "--bytes is missing";
    return NULL;
}

/* Returns what is wrong with an action of `versions`, or NULL. */
static const char *check_versions(const struct verb *verb, const struct cli *cli)
{
    const struct cli_options *options = cli->options;
    if (verb->run == cli_versions_keep) {
        if (!options->versions.has_count) return "--count N is missing";
        bool is_removal = options->versions.count == 0;
        return is_removal && options->versions.deleted_for_s != 0
                   ? "--count 0 and --deleted-for exclude each other"
                   : NULL;
    }
    if (verb->run != cli_versions_revert && verb->run != cli_versions_purge) return NULL;

    bool has_key = cli->args_count > 1;
    if (has_key && cli->args[1][0] == '\0') return "an argument is empty";
    if (verb->run == cli_versions_revert)
        return options->revision == 0 ? "--revision is missing" : NULL;
    if (options->scan.prefix == NULL) return has_key ? NULL : "a key or --prefix is missing";
    if (has_key) return "KEY and --prefix exclude each other";
    return options->scan.prefix_bytes == 0 ? "--prefix is empty" : NULL;
}

/* Returns what is wrong with the arguments, or NULL. */
static const char *check_arguments(const struct verb *verb, const struct cli *cli)
{
    const struct cli_options *options = cli->options;
    bool has_key = cli->args_count > 0;
    bool has_expiry = options->write.ttl_s != 0 || options->write.lease != 0;
    if (cli->args_count < verb->args_min) return "an argument is missing";
    if (has_key && cli->args[0][0] == '\0') return "an argument is empty";

    if (verb->sources != 0)
        return has_key && cli->args[cli->args_count - 1][0] == '\0' ? "an argument is empty" : NULL;
    if (strcmp(verb->name, "archive") == 0) return check_archive(verb, options);
    if (strcmp(verb->name, "versions") == 0) return check_versions(verb, cli);
    if (verb->run == cli_scan) {
        if (options->ls.count && options->ls.delimiter != NULL)
            return "--count and --delimiter exclude each other";
        return has_key && options->scan.prefix != NULL ? "PREFIX and --prefix exclude each other"
                                                       : NULL;
    }

    if ((verb->options & BIT(OPTION_PREFIX)) != 0 && has_key && cli_has_range(cli)) {
        return "a key and a range exclude each other";
    }
    if (verb->run == cli_delete && !has_key && !cli_has_range(cli)) {
        return "a key, a range or --all is missing";
    }
    if (verb->run == cli_history && !has_key && !cli_has_range(cli)) {
        return "a key or a range is missing";
    }

    if (verb->run == cli_can_stop && (cli->args_count > 1) == (options->members.zone != NULL)) {
        return options->members.zone != NULL ? "ADDRESS and --zone exclude each other"
                                             : "an address or --zone is missing";
    }
    if (options->members.zone != NULL && options->members.zone[0] == '\0') return "--zone is empty";

    if (verb->run == cli_touch && !has_expiry) return "--ttl or --lease is missing";
    if (verb == verb_find("lease", "grant") && !has_expiry) return "--ttl is missing";
    if (verb == verb_find("token", "rotate") && options->token.overlap_s < 0)
        return "--overlap is missing";
    if (verb == verb_find("token", "remove") &&
        (cli->args_count > 1) == options->token.selects_expired) {
        return options->token.selects_expired ? "NAME and --expired exclude each other"
                                              : "a name or --expired is missing";
    }
    if (options->token.rights.is_certificate && options->token.rights.is_any_certificate)
        return "--certificate and --any-certificate exclude each other";
    if (verb->run == cli_lock && options->lock_command == NULL)
        return "the command after -- is missing";
    return NULL;
}

bool command_check(struct cli_command *command)
{
    if (command->verb == NULL) return command_refuse(command, "a verb is missing");
    if (command->verb->action != NULL && command->cli->args_count == 0) {
        return refuse_action(command, NULL);
    }
    if (!check_options(command)) return false;
    const char *mistake = check_arguments(command->verb, command->cli);
    if (mistake != NULL) return refuse_with_usage(command, mistake);

    /* For a watch, --since is a position instead, which only a node can check. */
    const struct value since = {command, "since", command->options.watch.since};
    if (since.text != NULL && command->verb->run != cli_watch)
        command->options.archive.since_ms = parse_since_ms(since);
    if (command->error[0] != '\0') return false;
    const struct cli_archive *archive = &command->options.archive;
    if (archive->until_ms != 0 && archive->since_ms > archive->until_ms)
        return command_refuse(command, "--since is later than --until");
    return command_check_sources(command);
}

bool command_has_arguments(const struct cli_command *command)
{
    return command->verb != NULL && command->cli->args_count > (command->verb->action != NULL);
}

bool command_is_offline(const struct cli_command *command)
{
    return command->verb->is_offline ||
           (command->verb->run != cli_restore && command_has_source(command));
}

bool command_begin(struct cli_command *command)
{
    const struct verb *verb = command->verb;
    const struct cli_options *options = &command->options;
    report_begin(verb->name, command->cli->format == CLI_FORMAT_JSON);
    if (options->temp_dir != NULL && setenv("TMPDIR", options->temp_dir, 1) != 0) abort();

    /* The loaded library may have another file format. */
    struct tl_fault fault;
    bool uses_lmdb =
        options->sources.dirs_count > 0 || verb->run == cli_inspect || verb->run == cli_recover;
    if (uses_lmdb && store_check_library(&fault) != TL_OK) return report_error("%s", fault.reason);

    bool is_writing = verb->run == cli_archive_run || verb->run == cli_archive_follow;
    if (!command_uses_archive(command) || archive_begin(command->cli, is_writing)) return true;
    if (verb->run == cli_export && (command->given & BIT(OPTION_ARCHIVE)) == 0 &&
        (command->given & (BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION))) != 0) {
        (void)fputs("trilith: hint: a past state comes from the archive, unless --versions selects "
                    "the lasting versions of a --prefix\n",
                    stderr);
    }
    return false;
}

void command_end(struct cli_command *command)
{
    archive_end(command->cli);
}
