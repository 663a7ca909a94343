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
#include "trilith/base/utf8.h"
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

/* Only --count has an optional value; see command_takes_value(). */
#define ROW(id, name, argument, help) \
    {name, OPTION_##id, argument, OPTION_##id == OPTION_COUNT ? OPTION_ARG_OPTIONAL : 0, help, 0},
#define FLAG_ROW(id, name, field, help) ROW(id, name, NULL, help)
#define KEY_ROW(id, name, argument, field, help) ROW(id, name, argument, help)
#define VALUE_ROW(id, name, argument, field, expression, help) ROW(id, name, argument, help)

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
    /* clang-format off */
    VERB_OPTION_TABLE(FLAG_ROW, KEY_ROW, VALUE_ROW, KEY_ROW)
    {},
    /* clang-format on */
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
    struct strbuf actions = {};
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
    if (meant == NULL)
        return command_refuse(command, "unknown verb \"%.60s\"", utf8_masked_of(word).text);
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
    const char *text; /* NULL for a flag */
    size_t count;     /* the length of the text, which is followed by a NUL */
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

/* Stores --count, as a flag or as a number of versions. A single version would only be the present
 * value. */
static void set_count(const struct value *value)
{
    struct cli_options *options = &value->command->options;
    options->ls.count |= value->text == NULL;
    if (value->text == NULL) return;

    options->versions.count = (uint32_t)parse_number(value, 0, VERSIONS_COUNT_MAX);
    options->versions.has_count = true;
    if (options->versions.count != 1) return;
    (void)command_refuse(value->command,
                         "--count includes the present version, so it is 2 to %u, or 0 to remove "
                         "the rule",
                         VERSIONS_COUNT_MAX);
}

static void set_if_match(const struct value *value)
{
    struct trilith_write_options *write = &value->command->options.write;
    write->if_match = (uint64_t)parse_number(value, 0, INT64_MAX);
    /* For libtrilith, the revision 0 is no condition at all. */
    write->if_absent = write->if_match == 0;
}

static void add_exclusion(const struct value *value)
{
    typeof(value->command->options.config) *config = &value->command->options.config;
    if (value->count == 0 || value->count > 200 || !utf8_is_valid(bytes_of(value->text))) {
        (void)command_refuse(value->command,
                             "--exclude takes a pattern of 1 to 200 bytes in UTF-8");
    } else if (config->exclusions_count == CLI_EXCLUSIONS_MAX) {
        (void)command_refuse(value->command, "--exclude takes at most %u patterns",
                             CLI_EXCLUSIONS_MAX);
    } else {
        config->exclusions[config->exclusions_count++] = value->text;
    }
}

static void set_leased(const struct value *value)
{
    bool skips = strcmp(value->text, "skip") == 0;
    value->command->options.leased = skips ? CLI_LEASED_SKIP : CLI_LEASED_KEEP;
    if (skips || strcmp(value->text, "keep") == 0) return;
    (void)command_refuse(value->command, "--leased is skip or keep, not \"%.60s\"", value->text);
}

static void set_until(const struct value *value)
{
    value->command->options.archive.until_text = value->text;
    value->command->options.archive.until_ms = parse_time_ms(value);
}

static void set_pause(const struct value *value)
{
    value->command->options.members.pause_s = parse_period(value, 0, PAUSE_S_MAX);
    value->command->options.members.has_pause = true;
}

static void add_dir(const struct value *value)
{
    struct cli_sources *sources = &value->command->options.sources;
    if (sources->dirs_count < CLI_ARGS_MAX) {
        sources->dirs[sources->dirs_count++] = parse_path(value);
    } else {
        (void)command_refuse(value->command, "a command has at most %u sources", SOURCES_MAX);
    }
}

/* Stores a value of --read, --write or --report. */
static void add_grant(const struct value *value)
{
    struct cli_command *command = value->command;
    struct cli_rights *rights = &command->options.token.rights;
    enum cli_grant_kind kind = strcmp(value->option, "read") == 0    ? CLI_GRANT_READ
                               : strcmp(value->option, "write") == 0 ? CLI_GRANT_WRITE
                                                                     : CLI_GRANT_REPORT;
    if (value->count == 0 && kind == CLI_GRANT_REPORT) {
        (void)command_refuse(command, "--report is empty; name a prefix such as cfg/");
    } else if (value->count == 0) {
        (void)command_refuse(command, "--%s is empty; granting all keys requires --%s-all",
                             value->option, value->option);
    } else if (rights->grants_count == CLI_GRANTS_MAX) {
        (void)command_refuse(command, "a token has at most %u prefixes", CLI_GRANTS_MAX);
    } else {
        rights->grants[rights->grants_count++] =
            (struct cli_grant){kind, value->text, value->count};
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
    TL_ASSERT(value->text != NULL || key == OPTION_ALLOW_PLAIN_TOKEN);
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
    case OPTION_ALLOW_PLAIN_TOKEN:
        command->credentials.allows_plain_token = true;
        break;
    default:
        TL_ASSERT(key == OPTION_TIMEOUT);
        set_timeout(cli, parse_timeout_ms(value));
    }
}

#define SET_FLAG(id, name, field, help) \
    if (key == OPTION_##id) command->field = true;
#define SET_KEY(id, name, argument, field, help) \
    if (key == OPTION_##id) command->field = value->text, command->field##_bytes = value->count;
#define SET_VALUE(id, name, argument, field, expression, help) \
    if (key == OPTION_##id) command->field = (typeof(command->field))(expression);
#define SET_OWN(id, name, argument, function, help) \
    if (key == OPTION_##id) function(value);

static void set_own_option(struct cli_command *command, int key, const struct value *value)
{
    static const char *const levels[] = {"linearizable", "causal", "local"};
    static const char *const idempotency_kinds[] = {
        [LOAD_SESSIONS] = "session", [LOAD_PLAIN_KEYS] = "key", [LOAD_NO_KEYS] = "none"};
    VERB_OPTION_TABLE(SET_FLAG, SET_KEY, SET_VALUE, SET_OWN)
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
    const struct value value = {command, option->name, text, count};
    /* The user may expect that both values count, or have overlooked the first. */
    const option_set single = OPTIONS_POINT | OPTIONS_RANGE | BIT(OPTION_CLUSTER) |
                              BIT(OPTION_TIMELINE) | BIT(OPTION_IDENTITY) | BIT(OPTION_ETCD) |
                              BIT(OPTION_SINCE) | BIT(OPTION_REVISION) | BIT(OPTION_ADD_PREFIX);
    if (key > OPTION_TIMEOUT && (command->given & single & BIT(key)) != 0)
        return command_refuse(command, "--%s is given twice", option->name);
    if (key > OPTION_TIMEOUT) command->given |= BIT(key);

    const option_set keys = OPTIONS_KEY | BIT(OPTION_DELIMITER) | BIT(OPTION_TAG) |
                            BIT(OPTION_READ) | BIT(OPTION_WRITE) | BIT(OPTION_REPORT);
    bool is_key = key > OPTION_TIMEOUT && (keys & BIT(key)) != 0;
    if (text != NULL && !is_key && strlen(text) != count)
        return command_refuse(command, "--%s contains a NUL", option->name);
    (key > OPTION_TIMEOUT ? set_own_option : set_common_option)(command, key, &value);
    return command->error[0] == '\0';
}

bool command_check_next_word(struct cli_command *command, int key, struct bytes word)
{
    if (key <= OPTION_TIMEOUT || (OPTIONS_KEY & BIT(key)) == 0) return true;
    if (word.count < 2 || memcmp(word.data, "--", 2) != 0) return true;
    const char *name = find_option(key)->name;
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
        if (options->is_all && cli->args_count > 1) return "PREFIX and --all exclude each other";
        if (!options->is_all && cli->args_count == 1) return "a prefix or --all is missing";
        if (!options->is_all && cli->args[1][0] == '\0')
            return "the prefix is empty; --all selects all keys";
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

/* Returns what is wrong with a sync or a rollback, or NULL. */
static const char *check_release(const struct verb *verb, const struct cli *cli)
{
    const struct cli_options *options = cli->options;
    if (options->is_dry_run && options->config.awaits_hosts)
        return "--dry-run and --wait exclude each other";
    const char *message = options->message;
    if (message != NULL && (strlen(message) > 200 || strchr(message, '\n') != NULL ||
                            !utf8_is_valid(bytes_of(message))))
        return "--message takes one line of at most 200 bytes in UTF-8";
    if (verb->run == cli_rollback) {
        int points_count = (options->archive.until_ms != 0) +
                           (options->archive.until_revision != 0) + (options->config.release != 0);
        return points_count > 1 ? "--to, --until and --until-revision exclude each other" : NULL;
    }
    if (options->config.source_prefix == NULL)
        return cli->args_count < 2 ? "an argument is missing" : NULL;
    if (options->format != NULL) return "--from and --format exclude each other";
    return cli->args_count > 1 ? "--from replaces the directory or the file" : NULL;
}

/* Returns what is wrong with the arguments, or NULL. */
static const char *check_arguments(const struct verb *verb, const struct cli *cli)
{
    const struct cli_options *options = cli->options;
    bool has_key = cli->args_count > 0;
    bool has_expiry = options->write.ttl_s != 0 || options->write.lease != 0;
    if (cli->args_count < verb->args_min) return "an argument is missing";
    if (has_key && cli->args[0][0] == '\0') return "an argument is empty";
    if (options->scan.at != NULL && options->scan.at[0] == '\0') return "--at is empty";

    if (verb->sources != 0)
        return has_key && cli->args[cli->args_count - 1][0] == '\0' ? "an argument is empty" : NULL;
    if (verb->run == cli_sync || verb->run == cli_rollback) return check_release(verb, cli);
    if (strcmp(verb->name, "archive") == 0) return check_archive(verb, options);
    if (strcmp(verb->name, "versions") == 0) return check_versions(verb, cli);
    if (options->added_prefix != NULL && options->added_prefix_bytes == 0)
        return "--add-prefix is empty";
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

    if (verb->run == cli_history && !has_key && options->config.shows_values)
        return "--diff needs a key";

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
    if (verb->runs_program && verb->run != cli_mirror && options->program == NULL)
        return "the command after -- is missing";
    return NULL;
}

/* Parses the permissions of a mirror's files, which their owner must be able to read. */
static uint32_t parse_file_mode(const struct value *value)
{
    size_t count = strspn(value->text, "01234567");
    unsigned long mode = strtoul(value->text, NULL, 8);
    if (value->text[count] == '\0' && mode >= 0400 && mode <= 0777) return (uint32_t)mode;
    (void)command_refuse(value->command,
                         "--%s takes octal permissions from 400 to 777, such as 644, not \"%.60s\"",
                         value->option, value->text);
    return 0;
}

/* Parses the options whose meaning depends on the verb, which may have followed them. */
static void parse_by_verb(struct cli_command *command)
{
    static const char *const modes[] = {
        [LOAD_PUT] = "put", [LOAD_GET] = "get", [LOAD_MIXED] = "mixed"};
    struct cli_options *options = &command->options;
    const struct verb *verb = command->verb;

    /* For a watch, --since is a position instead, which only a node can check. */
    const struct value since = {
        .command = command, .option = "since", .text = options->watch.since};
    if (since.text != NULL && verb->run != cli_watch)
        options->archive.since_ms = parse_since_ms(since);

    /* For a sync, --from is a prefix instead. */
    const struct value from = {
        .command = command, .option = "from", .text = options->config.source_prefix};
    if (from.text != NULL && verb->run != cli_sync)
        options->log_from = (uint64_t)parse_number(&from, 1, INT64_MAX);

    const struct value mode = {.command = command, .option = "mode", .text = command->mode};
    if (mode.text != NULL && verb->run == cli_mirror) {
        options->config.file_mode = parse_file_mode(&mode);
    } else if (mode.text != NULL) {
        command->load.mode = (enum load_mode)parse_one_of(&mode, modes);
    }

    /* The reader of import and sync checks their formats. */
    if (options->format == NULL || verb->run != cli_export) return;
    options->exports_etcd = strcmp(options->format, "etcd") == 0;
    if (!options->exports_etcd && strcmp(options->format, "json") != 0)
        (void)command_refuse(command, "--format is json or etcd, not \"%.60s\"", options->format);
}

bool command_check(struct cli_command *command)
{
    if (command->verb == NULL) return command_refuse(command, "a verb is missing");
    if (command->verb->action != NULL && command->cli->args_count == 0) {
        return refuse_action(command, NULL);
    }
    if (!check_options(command)) return false;
    if (command->verb == verb_find("token", "set") && command->given == 0)
        return refuse_with_usage(command, "a right such as --read PREFIX is missing");
    /* Without its "--", the command of exec looks like further prefixes. */
    if (command->verb->run == cli_exec && command->options.program == NULL &&
        command->cli->args_count > 1)
        command->hint = hint_find(command->verb->name, HINT_EXTRA_ARGUMENT);
    const char *mistake = check_arguments(command->verb, command->cli);
    if (mistake != NULL) return refuse_with_usage(command, mistake);

    parse_by_verb(command);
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
