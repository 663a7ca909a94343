/* main.c - trilith, the command line: options and the choice of a verb. */

#include <argp.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli.h"
#include "load.h"

#include "trilith/base/std_streams.h"
#include "trilith/base/variables.h"
#include "version.h"
#include "trilith/wire/lease.h"

#define LONG_TIMEOUT_MS 30000u
#define RANGE_TIMEOUT_MS 60000u /* the nodes remember the steps of a deletion for so long */
#define TIMEOUT_S_MAX 1000000   /* in milliseconds it fits 32 bits */
#define BENCH_KEYS_DEFAULT 10000u
#define BENCH_KEYS_MAX 1000000 /* each is written once and deleted */

const char *argp_program_version = "trilith " TL_VERSION;

static const char doc[] =
    "Reads and writes a Trilith cluster.\v"
    "Verbs:\n"
    "  get KEY               print a value\n"
    "  put KEY [VALUE|-]     store a value (standard input without VALUE)\n"
    "  append KEY [VALUE|-]  append bytes, or an element to a JSON array\n"
    "  incr KEY              add --by to an integer value\n"
    "  touch KEY             give a key a new --ttl or --lease\n"
    "  delete KEY            delete a key\n"
    "  delete --prefix P     delete the keys of a range; all keys require --all\n"
    "  del KEY               the same as delete\n"
    "  scan [PREFIX]         list keys in order, with their values\n"
    "  ls [PREFIX]           the same as scan\n"
    "  txn [JSON|FILE|-]     execute a transaction (standard input without one)\n"
    "  watch [KEY]           print the changes of a key, of a range or of all keys\n"
    "  lease grant           create a lease with --ttl, and print its id\n"
    "  lease renew ID        start its time to live again\n"
    "  lease keep ID         renew it until this command is ended\n"
    "  lease show ID         its time to live, the time left and its keys\n"
    "  lease revoke ID       end it, and delete its keys\n"
    "  lock KEY -- COMMAND...\n"
    "                        wait for a lock, and run a command while holding it\n"
    "  shell                 verbs line by line; keys and values in Python's syntax\n"
    "  demo                  start nodes here, and a shell; both end together\n"
    "  init DIR              write a secret for the nodes, unless DIR has one, and\n"
    "                        its ca.pem and root.token for clients\n"
    "  backup FILE|-         save all keys of the cluster, or with --dir of a\n"
    "                        stopped node\n"
    "  verify FILE|-         check a backup; needs no cluster\n"
    "  restore FILE...|-     load backups into a new cluster\n"
    "  export FILE|-         write all keys to a file, as lines of JSON\n"
    "  import FILE|-         write the keys of such a file into the cluster; also\n"
    "                        reads etcdctl get -w json and consul kv export\n"
    "  status                the nodes, and how many more may fail: a row for each\n"
    "                        node and group, or in a sharded cluster for each node\n"
    "  shards                members, leaders, keys and bytes of each shard\n"
    "  reshard N             divide the live nodes and the keys into N shards\n"
    "  members [list]        the members of the cluster\n"
    "  members add ADDRESS   add the node that waits at ADDRESS\n"
    "  members remove ADDRESS\n"
    "                        remove a node; its data directory cannot be used again\n"
    "  members keep ADDRESS  cancel a removal that is not complete\n"
    "  members can-stop ADDRESS\n"
    "                        exit with 0 if no group needs this node for its quorum\n"
    "  leader transfer [ADDRESS]\n"
    "                        transfer leadership to this node, or to the best one\n"
    "  token add NAME        create a token with the given rights, and print it\n"
    "  token list            the names and rights of all tokens\n"
    "  token remove NAME     revoke a token; exits with 5 if a member is lagging\n"
    "  upgrade finish        enable the new formats after all members were\n"
    "                        upgraded; older versions cannot be started after it\n"
    "  scrub                 check all stored data of all members now\n"
    "  defrag                rewrite the tables, one replica at a time, to return\n"
    "                        their free space to the file system\n"
    "  log show              the newest entries of the log, or from an index on\n"
    "  log verify            check the hash chain of a log; with --cluster, of all\n"
    "  inspect DIR           check the data directory of a stopped node\n"
    "  bench                 measure the cluster with keys of its own\n"
    "  fault COMMAND...      inject a fault into the node of the first endpoint;\n"
    "                        failProcess, failLink|fixLink ADDRESS|PORT, pause MS,\n"
    "                        slowDisk MS, fullDisk on|off; or print WHAT\n"
    "  help [VERB]           print this, or the help of a verb\n"
    "  version               print the version";

/* This follows `doc` in the help. Together they are longer than C allows a string to be. */
static const char epilogue[] =
    "Exit codes: 0 ok, 1 error, 2 usage, 3 not found, 4 condition failed,\n"
    "5 unavailable, 6 outcome unknown. status exits with 5 when writes are refused,\n"
    "and --dry-run fails when the action would be refused. Endpoints also come\n"
    "from TRILITH_ENDPOINTS, and credentials from TRILITH_TOKEN_FILE, TRILITH_CA\n"
    "and TRILITH_SECRET_FILE. With credentials, every endpoint gets TLS unless it\n"
    "begins with http://. lock exits with the code of its command.\n";

/* Every verb takes the options up to OPTION_TIMEOUT. */
enum {
    OPTION_TOKEN_FILE = 256,
    OPTION_CA,
    OPTION_SECRET_FILE,
    OPTION_TIMEOUT,
    OPTION_BY,
    OPTION_IF_MATCH,
    OPTION_IF_ABSENT,
    OPTION_TYPE,
    OPTION_IDEMPOTENCY_KEY,
    OPTION_CONSISTENCY,
    OPTION_DRY_RUN,
    OPTION_GROUP,
    OPTION_FROM,
    OPTION_LIMIT,
    OPTION_CLUSTER,
    OPTION_START,
    OPTION_END,
    OPTION_REVERSE,
    OPTION_KEYS_ONLY,
    OPTION_DIR,
    OPTION_ALLOW_MISSING,
    OPTION_NODES,
    OPTION_SHARDS,
    OPTION_MODE,
    OPTION_CONNECTIONS,
    OPTION_SECONDS,
    OPTION_KEYS,
    OPTION_VALUE_BYTES,
    OPTION_SECURE,
    OPTION_READ,
    OPTION_WRITE,
    OPTION_ADMIN,
    OPTION_CERTIFICATE,
    OPTION_TTL,
    OPTION_LEASE,
    OPTION_PREFIX,
    OPTION_ALL,
    OPTION_SINCE,
    OPTION_PREVIOUS,
    OPTION_NO_ROUTING,
    OPTION_TABLETS,
    OPTION_COUNT
};
_Static_assert(OPTION_COUNT - OPTION_TIMEOUT < 64, "a set of options has 64 bits");

static const struct argp_option options[] = {
    {"endpoints", 'e', "HOST:PORT,...", 0, "nodes to ask (127.0.0.1:8081)", 0},
    {"output", 'o', "FORMAT", 0, "table, json or raw (table on a terminal, raw in a pipe)", 0},
    {"token-file", OPTION_TOKEN_FILE, "FILE", 0, "send the token in this file", 0},
    {"ca", OPTION_CA, "FILE", 0, "trust only the CAs in this file (those of the system)", 0},
    {"secret-file", OPTION_SECRET_FILE, "FILE", 0,
     "derive the root token and the CAs from the nodes' secret file", 0},
    {"timeout", OPTION_TIMEOUT, "SECONDS", 0,
     "for the request and its retries (10; shell, backup, restore, export, import: 30; "
     "delete of a range: 60; log verify: 120); lock: for the wait (no limit)",
     0},
    {"consistency", OPTION_CONSISTENCY, "LEVEL", 0,
     "get, scan, export: linearizable, causal or local", 0},
    {"type", OPTION_TYPE, "MEDIA-TYPE", 0, "put, append: content type of the value", 0},
    {"by", OPTION_BY, "N", 0, "incr: what to add (1)", 0},
    {"if-match", OPTION_IF_MATCH, "REVISION", 0,
     "writes except txn: only if the key has this revision", 0},
    {"if-absent", OPTION_IF_ABSENT, NULL, 0, "writes except txn, import: only if the key is absent",
     0},
    {"ttl", OPTION_TTL, "SECONDS", 0,
     "put, append, incr, touch, lease grant, lock (10): the time to live", 0},
    {"lease", OPTION_LEASE, "ID", 0, "put, append, incr, touch: the key ends with this lease", 0},
    {"prefix", OPTION_PREFIX, "PREFIX", 0, "delete, watch: the keys that begin with this", 0},
    {"all", OPTION_ALL, NULL, 0, "delete: all keys", 0},
    {"since", OPTION_SINCE, "POSITION", 0, "watch: continue after the line with this position", 0},
    {"previous", OPTION_PREVIOUS, NULL, 0, "watch: with the previous values", 0},
    {"dry-run", OPTION_DRY_RUN, NULL, 0,
     "members add, remove and keep, leader transfer, reshard: say what would happen", 0},
    {"idempotency-key", OPTION_IDEMPOTENCY_KEY, "KEY", 0,
     "writes: this key instead of a random one", 0},
    {"group", OPTION_GROUP, "N", 0,
     "log: the Raft group (1); leader transfer, status, defrag: only this group", 0},
    {"from", OPTION_FROM, "INDEX", 0, "log show: the index of the first entry", 0},
    {"cluster", OPTION_CLUSTER, NULL, 0, "log verify: check every member and compare the logs", 0},
    {"start", OPTION_START, "KEY", 0, "scan, delete, watch: from this key on", 0},
    {"end", OPTION_END, "KEY", 0, "scan, delete, watch: up to this key, exclusive", 0},
    {"limit", OPTION_LIMIT, "N", 0,
     "scan: at most N keys (all); log show: N entries (20); watch: end after N lines with events",
     0},
    {"reverse", OPTION_REVERSE, NULL, 0, "scan: from the last key to the first", 0},
    {"keys-only", OPTION_KEYS_ONLY, NULL, 0, "scan, watch: no values", 0},
    {"count", OPTION_COUNT, NULL, 0, "scan: only the number of keys", 0},
    {"dir", OPTION_DIR, "DIR", 0, "backup: read the data directory of a stopped node", 0},
    {"allow-missing", OPTION_ALLOW_MISSING, NULL, 0,
     "restore: accept that some groups are in none of the backups", 0},
    {"nodes", OPTION_NODES, "N", 0, "demo: how many to start (3 for each shard)", 0},
    {"shards", OPTION_SHARDS, "N", 0, "demo: form a cluster with N shards (default: none)", 0},
    {"secure", OPTION_SECURE, NULL, 0, "demo: make a secret, and require TLS and tokens", 0},
    {"read", OPTION_READ, "PREFIX", 0, "token add: may read these keys; repeatable", 0},
    {"write", OPTION_WRITE, "PREFIX", 0, "token add: may read and write these keys; repeatable", 0},
    {"admin", OPTION_ADMIN, NULL, 0, "token add: may do everything", 0},
    {"certificate", OPTION_CERTIFICATE, NULL, 0,
     "token add: for client certificates with NAME as their common name", 0},
    {"mode", OPTION_MODE, "MODE", 0, "bench: put, get or mixed (put)", 0},
    {"connections", OPTION_CONNECTIONS, "N", 0, "bench: one request at a time on each (64)", 0},
    {"seconds", OPTION_SECONDS, "N", 0, "bench: measured time, after one second of warm-up (10)",
     0},
    {"keys", OPTION_KEYS, "N", 0, "bench: how many to write (10000)", 0},
    {"value-bytes", OPTION_VALUE_BYTES, "N", 0, "bench: size of values (256)", 0},
    {"no-routing", OPTION_NO_ROUTING, NULL, 0,
     "bench, import: send keys to the endpoints, not to their leaders", 0},
    {"tablets", OPTION_TABLETS, NULL, 0, "shards: the leader, keys and requests of each tablet", 0},
    {0},
};

#define BIT(option) (UINT64_C(1) << ((option)-OPTION_TIMEOUT))
#define OPTIONS_CONDITIONAL (BIT(OPTION_IF_MATCH) | BIT(OPTION_IF_ABSENT))
#define OPTIONS_WRITE (OPTIONS_CONDITIONAL | BIT(OPTION_IDEMPOTENCY_KEY))
#define OPTIONS_EXPIRING (OPTIONS_WRITE | BIT(OPTION_TTL) | BIT(OPTION_LEASE))
#define OPTIONS_RANGE (BIT(OPTION_PREFIX) | BIT(OPTION_START) | BIT(OPTION_END))
#define OPTIONS_DELETE (OPTIONS_WRITE | OPTIONS_RANGE | BIT(OPTION_ALL))
#define OPTIONS_WATCH                                                                   \
    (OPTIONS_RANGE | BIT(OPTION_SINCE) | BIT(OPTION_PREVIOUS) | BIT(OPTION_KEYS_ONLY) | \
     BIT(OPTION_LIMIT))
#define OPTIONS_SCAN                                                                     \
    (BIT(OPTION_CONSISTENCY) | BIT(OPTION_START) | BIT(OPTION_END) | BIT(OPTION_LIMIT) | \
     BIT(OPTION_REVERSE) | BIT(OPTION_KEYS_ONLY) | BIT(OPTION_COUNT))
#define OPTIONS_BENCH                                                                      \
    (BIT(OPTION_MODE) | BIT(OPTION_CONNECTIONS) | BIT(OPTION_SECONDS) | BIT(OPTION_KEYS) | \
     BIT(OPTION_VALUE_BYTES) | BIT(OPTION_NO_ROUTING))
#define OPTIONS_TOKEN_ADD \
    (BIT(OPTION_READ) | BIT(OPTION_WRITE) | BIT(OPTION_ADMIN) | BIT(OPTION_CERTIFICATE))
#define OPTIONS_LOG_SHOW (BIT(OPTION_GROUP) | BIT(OPTION_FROM) | BIT(OPTION_LIMIT))

static int run_help(struct cli *cli);

static int run_version(struct cli *cli)
{
    (void)cli;
    (void)puts(argp_program_version);
    return TRILITH_OK;
}

struct verb {
    const char *name;
    const char *action; /* NULL: whatever the first argument is */
    int (*run)(struct cli *cli);
    int args_min;
    int args_max;
    uint64_t options; /* the options of the verb, beside those of every verb; others are refused */
};

/* Of one name the one without an action is the first. */
static const struct verb verbs[] = {
    {"help", NULL, run_help, 0, 1, 0},
    {"version", NULL, run_version, 0, 0, 0},
    {"get", NULL, cli_get, 1, 1, BIT(OPTION_CONSISTENCY)},
    {"put", NULL, cli_put, 1, 2, OPTIONS_EXPIRING | BIT(OPTION_TYPE)},
    {"append", NULL, cli_append, 1, 2, OPTIONS_EXPIRING | BIT(OPTION_TYPE)},
    {"incr", NULL, cli_incr, 1, 1, OPTIONS_EXPIRING | BIT(OPTION_BY)},
    {"touch", NULL, cli_touch, 1, 1, OPTIONS_EXPIRING},
    {"delete", NULL, cli_delete, 0, 1, OPTIONS_DELETE},
    {"del", NULL, cli_delete, 0, 1, OPTIONS_DELETE},
    {"scan", NULL, cli_scan, 0, 1, OPTIONS_SCAN},
    {"ls", NULL, cli_scan, 0, 1, OPTIONS_SCAN},
    {"txn", NULL, cli_txn, 0, 1, BIT(OPTION_IDEMPOTENCY_KEY)},
    {"watch", NULL, cli_watch, 0, 1, OPTIONS_WATCH},
    {"lease", NULL, cli_lease, 1, 2, 0},
    {"lease", "grant", cli_lease, 1, 1, BIT(OPTION_TTL) | BIT(OPTION_IDEMPOTENCY_KEY)},
    {"lease", "revoke", cli_lease, 2, 2, BIT(OPTION_IDEMPOTENCY_KEY)},
    {"lock", NULL, cli_lock, 1, 1, BIT(OPTION_TTL)},
    {"status", NULL, cli_status, 0, 0, BIT(OPTION_GROUP)},
    {"shards", NULL, cli_shards, 0, 0, BIT(OPTION_TABLETS)},
    {"reshard", NULL, cli_reshard, 1, 1, BIT(OPTION_DRY_RUN)},
    {"backup", NULL, cli_backup, 1, 1, BIT(OPTION_DIR)},
    {"verify", NULL, cli_verify, 1, 1, 0},
    {"restore", NULL, cli_restore, 1, CLI_ARGS_MAX, BIT(OPTION_ALLOW_MISSING)},
    {"export", NULL, cli_export, 1, 1, BIT(OPTION_CONSISTENCY)},
    {"import", NULL, cli_import, 1, 1, BIT(OPTION_IF_ABSENT) | BIT(OPTION_NO_ROUTING)},
    {"log", NULL, cli_log, 1, 1, 0},
    {"log", "show", cli_log, 1, 1, OPTIONS_LOG_SHOW},
    {"log", "verify", cli_log, 1, 1, BIT(OPTION_GROUP) | BIT(OPTION_CLUSTER)},
    {"inspect", NULL, cli_inspect, 1, 1, 0},
    {"members", NULL, cli_members, 0, 2, 0},
    {"members", "add", cli_members, 2, 2, BIT(OPTION_DRY_RUN)},
    {"members", "remove", cli_members, 2, 2, BIT(OPTION_DRY_RUN)},
    {"members", "can-stop", cli_can_stop, 2, 2, 0},
    {"leader", NULL, cli_leader, 1, 2, BIT(OPTION_DRY_RUN) | BIT(OPTION_GROUP)},
    {"token", NULL, cli_token, 1, 2, 0},
    {"token", "add", cli_token, 2, 2, OPTIONS_TOKEN_ADD},
    {"upgrade", NULL, cli_upgrade, 1, 1, 0},
    {"scrub", NULL, cli_scrub, 0, 0, 0},
    {"defrag", NULL, cli_defrag, 0, 0, BIT(OPTION_GROUP)},
    {"fault", NULL, cli_fault, 1, 2, 0},
    {"shell", NULL, cli_shell, 0, 0, 0},
    {"demo", NULL, cli_demo, 0, 0, BIT(OPTION_NODES) | BIT(OPTION_SHARDS) | BIT(OPTION_SECURE)},
    {"init", NULL, cli_init, 1, 1, 0},
    {"bench", NULL, cli_bench, 0, 0, OPTIONS_BENCH},
};
#define VERBS_COUNT (sizeof verbs / sizeof verbs[0])

/* argp's state is the cli and the verb, whose arguments follow it. */
struct parse {
    struct cli *cli;
    struct load_settings load;
    struct trilith_credentials_options credentials;
    const struct verb *verb;
    uint64_t given;     /* of the options of some verbs only */
    const char *quoted; /* the argument after the first "--", or NULL */
};

static bool parse_integer(const char *text, int64_t *out_value)
{
    char *end;
    errno = 0;
    long long value = strtoll(text, &end, 10);
    if (errno != 0 || end == text || *end != '\0') {
        return false;
    }
    *out_value = value;
    return true;
}

/* The index of `text` among the three. */
static int parse_one_of(struct argp_state *state, const char *option, const char *const names[3],
                        const char *text)
{
    for (int i = 0; i < 3; i++) {
        if (strcmp(text, names[i]) == 0) return i;
    }
    argp_error(state, "--%s is %s, %s or %s, not \"%s\"", option, names[0], names[1], names[2],
               text);
    return 0;
}

static enum cli_format parse_format(struct argp_state *state, const char *text)
{
    static const char *const names[] = {"table", "json", "raw"};
    return (enum cli_format)parse_one_of(state, "output", names, text);
}

static const char *parse_consistency(struct argp_state *state, const char *text)
{
    static const char *const names[] = {"linearizable", "causal", "local"};
    return names[parse_one_of(state, "consistency", names, text)];
}

static int64_t parse_number(struct argp_state *state, const char *name, const char *text,
                            int64_t least, int64_t most)
{
    int64_t value = 0;
    if (!parse_integer(text, &value) || value < least || value > most) {
        argp_error(state, "--%s takes a whole number from %lld to %lld, not \"%s\"", name,
                   (long long)least, (long long)most, text);
    }
    return value;
}

/* action NULL: the first of the name. NULL: there is none. */
static const struct verb *find_verb(const char *name, const char *action)
{
    for (size_t i = 0; i < VERBS_COUNT; i++) {
        const struct verb *verb = &verbs[i];
        if (strcmp(name, verb->name) != 0) continue;
        if (action == NULL || (verb->action != NULL && strcmp(action, verb->action) == 0)) {
            return verb;
        }
    }
    return NULL;
}

static void parse_argument(struct argp_state *state, struct parse *parse, char *text)
{
    if (parse->verb == NULL) {
        parse->verb = find_verb(text, NULL);
        if (parse->verb == NULL) argp_error(state, "unknown verb \"%s\"", text);
        return;
    }
    if (parse->verb->run == cli_lock && (text == parse->quoted || parse->cli->args_count == 1)) {
        if (text != parse->quoted || parse->cli->args_count == 0) {
            argp_error(state, "usage: lock KEY [--ttl SECONDS] -- COMMAND...");
        }
        parse->cli->command = &state->argv[state->next - 1];
        state->next = state->argc;
        return;
    }
    if (parse->cli->args_count >= parse->verb->args_max) {
        argp_error(state, "%s: too many arguments", parse->verb->name);
        return;
    }
    if (parse->cli->args_count == 0) {
        const struct verb *verb = find_verb(parse->verb->name, text);
        if (verb != NULL) parse->verb = verb;
    }
    parse->cli->args[parse->cli->args_count++] = text;
}

/* Refuses options without a meaning for the verb, because the user expects an effect or meant
 * another verb. */
static void refuse_unused_options(struct argp_state *state, const struct parse *parse)
{
    const struct verb *verb = parse->verb;
    for (const struct argp_option *option = options; option->name != NULL; option++) {
        if (option->key < OPTION_TIMEOUT) continue;
        if ((parse->given & ~verb->options & BIT(option->key)) == 0) continue;
        argp_error(state, "%s%s%s does not take --%s", verb->name, verb->action != NULL ? " " : "",
                   verb->action != NULL ? verb->action : "", option->name);
    }
}

static void refuse_contradictions(struct argp_state *state, const struct parse *parse)
{
    if (parse->cli->write.ttl_s != 0 && parse->cli->write.lease != 0) {
        argp_error(state, "--ttl and --lease exclude each other");
    } else if (parse->verb->run == cli_lock && parse->cli->command == NULL) {
        argp_error(state, "lock: the command after -- is missing");
    } else if ((parse->verb->options & BIT(OPTION_PREFIX)) != 0 && parse->cli->args_count > 0 &&
               cli_has_range(parse->cli)) {
        argp_error(state, "%s: a key and a range exclude each other", parse->verb->name);
    } else if (parse->verb->run == cli_delete && parse->cli->args_count == 0 &&
               !cli_has_range(parse->cli)) {
        argp_error(state, "%s: an argument is missing", parse->verb->name);
    }
}

static void parse_end(struct argp_state *state, const struct parse *parse)
{
    if (parse->verb == NULL) {
        argp_error(state, "a verb is missing");
    } else if (parse->cli->args_count < parse->verb->args_min) {
        argp_error(state, "%s: an argument is missing", parse->verb->name);
    } else if (parse->cli->args_count > 0 && parse->cli->args[0][0] == '\0') {
        argp_error(state, "%s: an argument is empty", parse->verb->name);
    } else if (parse->cli->count && parse->cli->limit != 0) {
        argp_error(state, "--count and --limit exclude each other");
    } else if (parse->cli->write.if_match != 0 && parse->cli->write.if_absent) {
        argp_error(state, "--if-match and --if-absent exclude each other");
    } else {
        refuse_unused_options(state, parse);
        refuse_contradictions(state, parse);
    }
}

/* Parses the options for expiry, ranges and watches. Returns false for another option. */
static bool parse_watch_option(struct argp_state *state, struct cli *cli, int key, char *text)
{
    switch (key) {
    case OPTION_TTL:
        cli->write.ttl_s = (uint32_t)parse_number(state, "ttl", text, 1, TTL_S_MAX);
        break;
    case OPTION_LEASE:
        cli->write.lease = (uint64_t)parse_number(state, "lease", text, 1, INT64_MAX);
        break;
    case OPTION_PREFIX:
        cli->scan.prefix = text;
        cli->scan.prefix_bytes = strlen(text);
        break;
    case OPTION_ALL:
        cli->is_all = true;
        break;
    case OPTION_SINCE:
        cli->since = text;
        break;
    case OPTION_PREVIOUS:
        cli->has_previous = true;
        break;
    default:
        return false;
    }
    return true;
}

/* What to list, of the log or of the keys. false: it is another option. */
static bool parse_list_option(struct argp_state *state, struct cli *cli, int key, char *text)
{
    switch (key) {
    case OPTION_GROUP:
        cli->group = parse_number(state, "group", text, 0, UINT32_MAX);
        break;
    case OPTION_FROM:
        cli->from = (uint64_t)parse_number(state, "from", text, 1, INT64_MAX);
        break;
    case OPTION_CLUSTER:
        cli->whole_cluster = true;
        break;
    case OPTION_TABLETS:
        cli->shows_tablets = true;
        break;
    case OPTION_START:
        cli->scan.start = text;
        cli->scan.start_bytes = strlen(text);
        break;
    case OPTION_END:
        cli->scan.end = text;
        cli->scan.end_bytes = strlen(text);
        break;
    case OPTION_LIMIT:
        cli->limit = (uint64_t)parse_number(state, "limit", text, 1, INT64_MAX);
        break;
    case OPTION_REVERSE:
        cli->scan.reverse = true;
        break;
    case OPTION_KEYS_ONLY:
        cli->scan.keys_only = true;
        break;
    case OPTION_COUNT:
        cli->count = true;
        break;
    default:
        return false;
    }
    return true;
}

/* The size of a demo, and the load of bench. false: it is another option. */
static bool parse_size_option(struct argp_state *state, struct parse *parse, int key, char *text)
{
    static const char *const modes[] = {
        [LOAD_PUT] = "put", [LOAD_GET] = "get", [LOAD_MIXED] = "mixed"};
    struct load_settings *load = &parse->load;
    switch (key) {
    case OPTION_NODES:
        parse->cli->nodes_count = (uint32_t)parse_number(state, "nodes", text, 1, CLI_NODES_MAX);
        break;
    case OPTION_SHARDS:
        parse->cli->shards_count =
            (uint32_t)parse_number(state, "shards", text, 1, CLI_NODES_MAX / 2);
        break;
    case OPTION_MODE:
        load->mode = (enum load_mode)parse_one_of(state, "mode", modes, text);
        break;
    case OPTION_NO_ROUTING:
        parse->cli->is_unrouted = true;
        break;
    case OPTION_CONNECTIONS:
        load->connections_count =
            (uint32_t)parse_number(state, "connections", text, 1, LOAD_CONNECTIONS_MAX);
        break;
    case OPTION_SECONDS:
        load->seconds = (uint32_t)parse_number(state, "seconds", text, 1, LOAD_SECONDS_MAX);
        break;
    case OPTION_KEYS:
        load->keys_count = (uint32_t)parse_number(state, "keys", text, 1, BENCH_KEYS_MAX);
        break;
    case OPTION_VALUE_BYTES:
        load->value_bytes =
            (uint32_t)parse_number(state, "value-bytes", text, 1, LOAD_VALUE_BYTES_MAX);
        break;
    default:
        return false;
    }
    return true;
}

static const char *parse_file(struct argp_state *state, const char *option, const char *text)
{
    if (text[0] == '\0') argp_error(state, "--%s is empty; expected the name of a file", option);
    return text;
}

/* Credentials, and the rights of a new token. false: it is another option. */
static bool parse_security_option(struct argp_state *state, struct parse *parse, int key,
                                  char *text)
{
    struct cli_rights *rights = &parse->cli->rights;
    switch (key) {
    case OPTION_TOKEN_FILE:
        parse->credentials.token_file = parse_file(state, "token-file", text);
        break;
    case OPTION_CA:
        parse->credentials.ca_file = parse_file(state, "ca", text);
        break;
    case OPTION_SECRET_FILE:
        parse->credentials.secret_file = parse_file(state, "secret-file", text);
        break;
    case OPTION_SECURE:
        parse->cli->is_secure = true;
        break;
    case OPTION_READ:
    case OPTION_WRITE:
        if (!cli_rights_add(rights, key == OPTION_WRITE, text, strlen(text))) {
            argp_error(state, "a token has at most %u prefixes", CLI_GRANTS_MAX);
        }
        break;
    case OPTION_ADMIN:
        rights->is_admin = true;
        break;
    case OPTION_CERTIFICATE:
        rights->is_certificate = true;
        break;
    default:
        return false;
    }
    return true;
}

static error_t parse_option(int key, char *text, struct argp_state *state)
{
    struct parse *parse = state->input;
    struct cli *cli = parse->cli;
    if (key > OPTION_TIMEOUT && key <= OPTION_COUNT) parse->given |= BIT(key);
    switch (key) {
    case 'e':
        cli->endpoints = text;
        break;
    case 'o':
        cli->format = parse_format(state, text);
        break;
    case OPTION_TIMEOUT:
        cli->timeout_ms = (uint32_t)parse_number(state, "timeout", text, 1, TIMEOUT_S_MAX) * 1000u;
        cli->has_timeout = true;
        break;
    case OPTION_CONSISTENCY:
        cli->consistency = parse_consistency(state, text);
        break;
    case OPTION_TYPE:
        cli->write.content_type = text;
        break;
    case OPTION_BY:
        cli->by = parse_number(state, "by", text, INT64_MIN, INT64_MAX);
        break;
    case OPTION_IF_MATCH:
        cli->write.if_match = (uint64_t)parse_number(state, "if-match", text, 1, INT64_MAX);
        break;
    case OPTION_IF_ABSENT:
        cli->write.if_absent = true;
        break;
    case OPTION_DRY_RUN:
        cli->is_dry_run = true;
        break;
    case OPTION_IDEMPOTENCY_KEY:
        cli->write.idempotency_key = text;
        break;
    case OPTION_DIR:
        if (text[0] == '\0') argp_error(state, "--dir is empty; expected a data directory");
        cli->dir = text;
        break;
    case OPTION_ALLOW_MISSING:
        cli->allows_missing = true;
        break;
    case ARGP_KEY_ARG:
        parse_argument(state, parse, text);
        break;
    case ARGP_KEY_END:
        parse_end(state, parse);
        break;
    default:
        if (parse_list_option(state, cli, key, text)) return 0;
        if (parse_watch_option(state, cli, key, text)) return 0;
        if (parse_security_option(state, parse, key, text)) return 0;
        return parse_size_option(state, parse, key, text) ? 0 : ARGP_ERR_UNKNOWN;
    }
    return 0;
}

/* argp frees a text unless it is the one that it has passed. */
static char *filter_help(int key, const char *text, void *input)
{
    (void)input;
    if (key == ARGP_KEY_HELP_EXTRA) return strdup(epilogue);
    return text != NULL ? strdup(text) : NULL;
}

static const struct argp argp = {options,     parse_option, "VERB [ARGUMENT...]", doc, NULL,
                                 filter_help, NULL};

/* Writes the lines about a verb from the list in `doc`, and their synopses, one a line. */
static void write_verb_lines(const char *name, FILE *lines, FILE *synopses)
{
    size_t name_count = strlen(name);
    bool is_its = false;
    for (const char *line = strchr(doc, '\v'); line != NULL; line = strchr(line, '\n')) {
        line++;
        int count = (int)strcspn(line, "\n");
        bool is_head = strncmp(line, "  ", 2) == 0 && line[2] != ' ';
        if (is_head || line[0] != ' ') {
            is_its = is_head && strncmp(line + 2, name, name_count) == 0 &&
                     strchr(" \n", line[2 + name_count]) != NULL;
        }
        if (!is_its) continue;
        (void)fprintf(lines, "%.*s\n", count, line);
        if (!is_head) continue;
        const char *end = strstr(line + 2, "  ");
        if (end == NULL || end > line + count) end = line + count;
        (void)fprintf(synopses, "%s%.*s", ftell(synopses) > 0 ? "\n" : "", (int)(end - line - 2),
                      line + 2);
    }
}

/* Prints the verb's lines and options in argp's format. */
static void print_verb_help(const struct verb *asked)
{
    uint64_t taken = BIT(OPTION_TIMEOUT);
    for (size_t i = 0; i < VERBS_COUNT; i++) {
        if (strcmp(verbs[i].name, asked->name) == 0) taken |= verbs[i].options;
    }
    struct argp_option own[sizeof options / sizeof options[0]] = {0};
    size_t count = 0;
    for (const struct argp_option *option = options; option->name != NULL; option++) {
        if (option->key < OPTION_TIMEOUT || (taken & BIT(option->key)) != 0) own[count++] = *option;
    }
    char *lines = NULL, *synopses = NULL;
    size_t lines_bytes, synopses_bytes;
    FILE *lines_file = open_memstream(&lines, &lines_bytes);
    FILE *synopses_file = open_memstream(&synopses, &synopses_bytes);
    if (lines_file == NULL || synopses_file == NULL) abort();
    write_verb_lines(asked->name, lines_file, synopses_file);
    if (fclose(lines_file) != 0 || fclose(synopses_file) != 0) abort();
    const struct argp verb_argp = {own, NULL, synopses, lines, NULL, NULL, NULL};
    static char name[] = "trilith";
    argp_help(&verb_argp, stdout, ARGP_HELP_SHORT_USAGE | ARGP_HELP_PRE_DOC | ARGP_HELP_LONG, name);
    free(lines);
    free(synopses);
}

/* argp answers --help before it has seen the verb. NULL: it may. */
static const struct verb *find_verb_to_explain(int argc, char **argv)
{
    const struct verb *verb = NULL;
    bool is_asked = false;
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        is_asked = is_asked || strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-?") == 0;
        if (verb == NULL) verb = find_verb(argv[i], NULL);
    }
    return is_asked ? verb : NULL;
}

/* This is looked up in advance, because argp changes the order of the arguments. */
static const char *find_quoted(int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--") == 0) return argv[i + 1];
    }
    return NULL;
}

static int run_help(struct cli *cli)
{
    static char name[] = "trilith";
    const struct verb *verb = cli->args_count > 0 ? find_verb(cli->args[0], NULL) : NULL;
    if (verb != NULL) {
        print_verb_help(verb);
        return TRILITH_OK;
    }
    if (cli->args_count > 0) {
        (void)fprintf(stderr, "trilith: unknown verb \"%s\"\n", cli->args[0]);
        return TRILITH_USAGE;
    }
    argp_help(&argp, stdout, ARGP_HELP_STD_HELP & ~(unsigned)ARGP_HELP_EXIT_OK, name);
    return TRILITH_OK;
}

/* Creates cli->client. Returns false after it has printed an error. */
static bool connect_endpoints(struct cli *cli, struct parse *parse)
{
    if (trilith_credentials_complete(&parse->credentials) &&
        !cli_load_credentials(cli, &parse->credentials)) {
        return false;
    }
    cli->client = cli_connect(cli, cli->endpoints, cli->timeout_ms);
    if (cli->client == NULL) {
        (void)fprintf(stderr,
                      "trilith: endpoints are HOST:PORT,HOST:PORT,..., not \"%s\"; each may begin "
                      "with http:// or https://\n",
                      cli->endpoints);
        return false;
    }
    if (parse->verb->run != cli_shell) trilith_client_set_single_round(cli->client);
    trilith_client_set_cluster(cli->client, "");
    return true;
}

static void warn_of_unknown_variables(void)
{
    char *const *rest = environ;
    for (struct bytes name; (name = variables_next_unknown(&rest)).count > 0;) {
        (void)fprintf(stderr, "trilith: warning: the variable %.*s is unknown, and has no effect\n",
                      (int)name.count, (const char *)name.data);
    }
}

int main(int argc, char **argv)
{
    if (std_streams_hold() != TL_OK) return TRILITH_ERROR;
    warn_of_unknown_variables();
    const char *endpoints = getenv("TRILITH_ENDPOINTS");
    struct cli cli = {
        .endpoints = endpoints != NULL ? endpoints : "127.0.0.1:8081",
        .format = isatty(STDOUT_FILENO) != 0 ? CLI_FORMAT_TABLE : CLI_FORMAT_RAW,
        .timeout_ms = 10000,
        .by = 1,
        .group = -1,
    };
    struct parse parse = {.cli = &cli, .load = LOAD_SETTINGS_DEFAULT};
    parse.load.keys_count = BENCH_KEYS_DEFAULT;
    parse.quoted = find_quoted(argc, argv);
    cli.load = &parse.load;
    argp_err_exit_status = TRILITH_USAGE;
    const struct verb *explained = find_verb_to_explain(argc, argv);
    if (explained != NULL) {
        print_verb_help(explained);
        return fflush(stdout) == 0 ? TRILITH_OK : TRILITH_ERROR;
    }
    (void)argp_parse(&argp, argc, argv, 0, NULL, &parse); /* exits with 2 on any error */

    int (*run)(struct cli *) = parse.verb->run;
    /* These verbs must survive an election. */
    bool is_long =
        run == cli_export || run == cli_import || run == cli_backup || run == cli_restore;
    if (is_long && !cli.has_timeout) cli.timeout_ms = LONG_TIMEOUT_MS;
    bool is_range = run == cli_delete && cli_has_range(&cli);
    if (is_range && !cli.has_timeout) cli.timeout_ms = RANGE_TIMEOUT_MS;
    bool is_offline = run == cli_inspect || run == cli_verify || cli.dir != NULL ||
                      run == cli_demo || run == cli_init || run == run_help || run == run_version;
    int code = is_offline || connect_endpoints(&cli, &parse) ? run(&cli) : TRILITH_USAGE;
    trilith_client_destroy(cli.client);
    trilith_credentials_destroy(cli.credentials);
    if (fflush(stdout) != 0) {
        (void)fprintf(stderr, "trilith: standard output: %s\n", strerror(errno));
        return TRILITH_ERROR;
    }
    return code;
}
