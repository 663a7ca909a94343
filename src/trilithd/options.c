/* options.c - parses the settings by their rows, and checks the dependencies between them. */

#include "options_internal.h"

#include "trilith/node/node.h"

#include <arpa/inet.h>
#include <stdarg.h>
#include <stdckdint.h>
#include <stdio.h>

#include "trilith/base/ascii.h"
#include "trilith/base/config_file.h"
#include "trilith/base/decimal.h"
#include "trilith/base/duration.h"
#include "trilith/base/log.h"
#include "trilith/store/view.h"

#define KIB ((uint64_t)1024)
#define MIB (1024 * KIB)
#define GIB (1024 * MIB)
#define TIB (1024 * GIB)

#define STRING_LISTS_PORT 8080u /* the port that clients of the older /key-value-store API use */
#define FLUSH_MEMORY_SMALL (56 * MIB) /* the part of the default that is used under any load */
#define HISTORY_MEMORY_SHARE 8u       /* the fraction of the memory up to which the default grows */
#ifdef TL_SMALL_MAPS                  /* sanitizers and valgrind shadow every mapped byte */
#define TABLE_MAP_DEFAULT_MAX (4 * GIB)
#define LOG_MAP_BYTES (4 * GIB)
#define LOG_RETAIN_MAX "512MiB"
#define MAP_HEADROOM_BYTES (1 * GIB)
#else
#define TABLE_MAP_DEFAULT_MAX UINT64_MAX
#define LOG_MAP_BYTES (64 * GIB)
#define LOG_RETAIN_MAX "8GiB"
/* The size of a map beyond its limit. It is far larger than the unflushed writes plus the pages
 * that flushes replace while the table is being copied, and costs only address space. */
#define MAP_HEADROOM_BYTES (64 * GIB)
#endif
/* A small address space reduces the headroom, the log's limit and the default of --map-size down to
 * this size. */
#define REDUCED_MAP_MIN (1 * GIB)
/* The table space per idempotency record, including its queue entry and partly filled pages. */
#define IDEMPOTENCY_RECORD_BYTES 256u
/* The least ratio of the log's map to --log-retain. A snapshot keeps entries beyond the retention,
 * and LMDB reuses freed pages only after a delay. */
#define LOG_MAP_FACTOR 8u
/* The largest divisor of the memory limits with which the queues still hold the largest entry. */
#define MEMORY_DIVISOR_MAX 8u
/* The memory that no option controls: a constant part, and a part for memtables and queues that is
 * divided by memory_divisor. */
#define MEMORY_CONSTANT_BYTES (32 * MIB)
#define MEMORY_DIVIDED_BYTES (256 * MIB)
/* The number of maximum-size values that a tablet may hold however low its limits are: one in each
 * memtable, and one in its log. */
#define TABLET_VALUES_IN_MEMORY 4u

/* ---- numbers ---- */

/* Parses digits and an optional unit. Signs, spaces and fractions are refused. */
static bool parse_size(struct bytes text, uint64_t *out_bytes)
{
    static const struct decimal_unit units[] = {
        {"", 1}, {"KiB", KIB}, {"MiB", MIB}, {"GiB", GIB}, {"TiB", TIB}};
    return parse_u64_with_unit(text, units, TL_COUNT_OF(units), out_bytes);
}

/* Parses the text of a TIME, SIZE or COUNT. The only time that needs no unit is "0". */
static bool parse_number(enum setting_kind kind, const char *text, uint64_t *out_value)
{
    if (kind == KIND_SIZE) return parse_size(bytes_of(text), out_value);
    if (kind == KIND_COUNT) return parse_u64(bytes_of(text), out_value);

    uint64_t ms;
    bool has_unit = text[strspn(text, "0123456789")] != '\0';
    return (has_unit || strcmp(text, "0") == 0) && duration_parse_ms(bytes_of(text), &ms) &&
           !ckd_mul(out_value, ms, 1000000u);
}

/* Returns the value of a default or a bound in the table. */
static uint64_t number_of(enum setting_kind kind, const char *text)
{
    uint64_t value = 0;
    bool is_valid = parse_number(kind, text, &value);
    TL_ASSERT(is_valid);
    return value;
}

/* Parses a TIME, SIZE or COUNT and checks its bounds, or takes the default of its row. */
static enum tl_err get_number(struct settings *settings, enum setting_id id, uint64_t *out_value)
{
    const struct setting_row *row = &setting_rows[id];
    const char *source = settings->all[id].source, *text = settings->all[id].text;
    unsigned long long low = number_of(row->kind, row->low_text);
    unsigned long long high = number_of(row->kind, row->high_text);
    if (text == NULL) {
        *out_value = row->default_text != NULL ? number_of(row->kind, row->default_text) : 0;
        TL_ASSERT(row->default_text == NULL || (*out_value >= low && *out_value <= high));
        return TL_OK;
    }

    bool is_number = parse_number(row->kind, text, out_value);
    if (is_number && *out_value >= low && *out_value <= high) return TL_OK;
    if (row->kind == KIND_COUNT) {
        return settings_refuse(settings, "%s: \"%s\" is not a number between %llu and %llu", source,
                               text, low, high);
    }

    bool is_time = row->kind == KIND_TIME;
    if (!is_number) {
        return settings_refuse(settings, "%s: \"%s\" is not a %s", source, text,
                               is_time ? "time (500ms, 5s, 2m)" : "size (4096, 128MiB, 1GiB)");
    }
    uint64_t unit = is_time ? 1000000u : 1;
    return settings_refuse(settings, "%s: %s is not between %llu and %llu %s", source, text,
                           low / unit, high / unit, is_time ? "ms" : "bytes");
}

/* ---- addresses ---- */

static enum tl_err get_address(struct settings *settings, enum setting_id id,
                               struct address *out_address)
{
    const struct setting *setting = &settings->all[id];
    struct address address;
    if (address_parse(bytes_of(setting->text), &address) != TL_OK) {
        return settings_refuse(settings, "%s: \"%s\" is not a HOST:PORT", setting->source,
                               setting->text);
    }
    *out_address = address;
    return TL_OK;
}

/* Replaces the port in "HOST:PORT". The host, possibly in brackets, is copied unchanged. */
static void format_peer_address(const char *address, uint32_t peer_port,
                                char out_text[ADDRESS_BYTES_MAX])
{
    const char *colon = strrchr(address, ':');
    TL_ASSERT(colon != NULL);
    (void)text_format(out_text, ADDRESS_BYTES_MAX, "%.*s:%u", (int)(colon - address), address,
                      (unsigned)peer_port);
}

/* Records why --view, --join or a related option is invalid. This is an error only for a node
 * without data, because other nodes ignore these options. The first reason is kept. */
[[gnu::format(printf, 2, 3)]] static void refuse_bootstrap(struct options *options,
                                                           const char *format, ...)
{
    if (options->bootstrap_refusal[0] != '\0') return;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(options->bootstrap_refusal, sizeof options->bootstrap_refusal, format,
                    args); /* truncation is acceptable */
    va_end(args);
}

struct view_entry {
    char address[ADDRESS_BYTES_MAX]; /* without the peer port */
    uint32_t port;
    uint32_t peer_port; /* 0 if not given */
};

static bool parse_view_entry(struct bytes text, struct view_entry *out_entry)
{
    while (text.count > 0 && text.data[0] == ' ') text = bytes_make(text.data + 1, text.count - 1);
    while (text.count > 0 && text.data[text.count - 1] == ' ') text.count--;

    size_t address_count = 0;
    while (address_count < text.count && text.data[address_count] != '/') address_count++;
    struct address address;
    if (address_parse(bytes_make(text.data, address_count), &address) != TL_OK ||
        address_is_wildcard(&address)) {
        return false;
    }
    out_entry->port = address.port;
    out_entry->peer_port = 0;
    (void)text_format(out_entry->address, sizeof out_entry->address, "%.*s", (int)address_count,
                      (const char *)text.data);

    if (address_count < text.count) {
        char port_text[8];
        uint64_t port;
        (void)text_format(port_text, sizeof port_text, "%.*s",
                          (int)TL_MIN(text.count - address_count - 1, sizeof port_text - 1),
                          (const char *)text.data + address_count + 1);
        if (!parse_u64_between(bytes_of(port_text), 1, UINT16_MAX, &port)) return false;
        out_entry->peer_port = (uint32_t)port;
    }
    return true;
}

/* Returns the peer port of the entry, or `peer_port_default`, or the one derived from the HTTP
 * port. */
static uint32_t peer_port_of(const struct view_entry *entry, uint32_t peer_port_default)
{
    if (entry->peer_port != 0) return entry->peer_port;
    return peer_port_default != 0 ? peer_port_default : entry->port + ADDRESS_PEER_PORT_OFFSET;
}

static void view_add(const struct settings *settings, struct options *options,
                     const struct view_entry *entry, uint32_t peer_port_default)
{
    const char *source = settings->all[SETTING_VIEW].source;
    if (options->seeds_count == SHARDED_MEMBERS_MAX) {
        refuse_bootstrap(options, "%s: more than %u members", source, SHARDED_MEMBERS_MAX);
        return;
    }
    for (uint32_t i = 0; i < options->seeds_count; i++) {
        if (strcmp(options->seeds[i].address, entry->address) == 0) {
            refuse_bootstrap(options, "%s: %s is there twice", source, entry->address);
            return;
        }
    }

    uint32_t peer_port = peer_port_of(entry, peer_port_default);
    struct member *member = &options->seeds[options->seeds_count++];
    (void)text_format(member->address, sizeof member->address, "%s", entry->address);
    if (peer_port > UINT16_MAX) {
        refuse_bootstrap(options,
                         "%s + %u is no port: name the peer port, HOST:PORT/PEERPORT in --view or "
                         "--peer-listen",
                         entry->address, ADDRESS_PEER_PORT_OFFSET);
        return;
    }
    format_peer_address(entry->address, peer_port, member->peer_address);
}

/* Refuses to advertise the port of --peer-listen if other nodes may use another port. They derive
 * it from a shared view, and a translated HTTP port suggests a translated peer port. */
static void check_peer_port(const struct settings *settings, struct options *options,
                            const struct view_entry *self, bool is_view_shared)
{
    if (!is_view_shared && options->listen.port == self->port) return;
    if (peer_port_of(self, options->peer_listen.port) == peer_port_of(self, 0)) return;
    refuse_bootstrap(options,
                     "%s: %u is not the default peer port; name the port at which other nodes "
                     "reach this node in %s, as %s/PEERPORT",
                     settings->all[SETTING_PEER_LISTEN].source, (unsigned)options->peer_listen.port,
                     is_view_shared ? "every view" : "--view", self->address);
}

static enum tl_err get_view(struct settings *settings, struct options *options,
                            const struct view_entry *self, uint32_t self_peer_port)
{
    const struct setting *view = &settings->all[SETTING_VIEW];
    if (view->text == NULL) {
        check_peer_port(settings, options, self, false);
        view_add(settings, options, self, self_peer_port);
        return TL_OK;
    }

    bool lists_self = false;
    for (const char *at = view->text; at != NULL;) {
        const char *comma = strchr(at, ',');
        size_t count = comma == NULL ? strlen(at) : (size_t)(comma - at);
        struct view_entry entry;
        if (!parse_view_entry(bytes_make(at, count), &entry)) {
            return settings_refuse(settings, "%s: \"%.*s\" is not a HOST:PORT[/PEERPORT]",
                                   view->source, (int)count, at);
        }
        bool is_self = strcmp(entry.address, self->address) == 0;
        lists_self = lists_self || is_self;
        if (is_self) check_peer_port(settings, options, &entry, strchr(view->text, ',') != NULL);
        view_add(settings, options, &entry, is_self ? self_peer_port : 0);
        at = comma == NULL ? NULL : comma + 1;
    }

    if (!lists_self) {
        refuse_bootstrap(options, "%s: this node's own address %s is not in \"%s\"", view->source,
                         self->address, view->text);
    }
    return TL_OK;
}

/* Sets options->peer_address, or leaves it empty if no valid port can be derived. Only a node with
 * data can start in that case, because it has stored its peer address. */
static void find_peer_address(struct options *options, const struct view_entry *self)
{
    uint32_t peer_port = peer_port_of(self, options->peer_listen.port);
    if (peer_port <= UINT16_MAX) {
        format_peer_address(self->address, peer_port, options->peer_address);
    }
    for (uint32_t i = 0; i < options->seeds_count; i++) {
        if (strcmp(options->seeds[i].address, options->address) == 0) {
            memcpy(options->peer_address, options->seeds[i].peer_address,
                   sizeof options->peer_address);
        }
    }
    TL_ASSERT(options->peer_address[0] != '\0' || options->bootstrap_refusal[0] != '\0');
}

static bool is_same(const struct address *a, const struct address *b)
{
    return a->port == b->port && strcmp(a->host, b->host) == 0;
}

/* Checks that HTTP, metrics and peer traffic do not use the same host and port. */
static enum tl_err check_ports(struct settings *settings, struct options *options)
{
    const struct setting *peer_listen = &settings->all[SETTING_PEER_LISTEN];
    const struct setting *metrics = &settings->all[SETTING_METRICS_LISTEN];
    if (metrics->text != NULL && (is_same(&options->metrics_listen, &options->listen) ||
                                  is_same(&options->metrics_listen, &options->peer_listen))) {
        return settings_refuse(settings, "%s: %s is where this node listens for HTTP or for peers",
                               metrics->source, metrics->text);
    }

    struct address peers;
    if (peer_listen->text != NULL && is_same(&options->listen, &options->peer_listen)) {
        return settings_refuse(settings, "%s: %s is where this node listens for HTTP",
                               peer_listen->source, peer_listen->text);
    }
    if (peer_listen->text == NULL &&
        address_parse(bytes_of(options->peer_address), &peers) == TL_OK &&
        is_same(&options->listen, &peers)) {
        refuse_bootstrap(options, "%s: the peers' address %s is where this node listens for HTTP",
                         settings->all[SETTING_VIEW].source, options->peer_address);
    }
    return TL_OK;
}

/* Parses --listen into options->listen, which holds --address before the call. An IP address
 * without a port keeps the port of --address. */
static enum tl_err get_listen(struct settings *settings, struct options *options)
{
    const char *text = settings->all[SETTING_LISTEN].text;
    struct in6_addr ip;
    if (text == NULL) return TL_OK;
    options->has_listen = true;
    if (inet_pton(AF_INET, text, &ip) != 1 && inet_pton(AF_INET6, text, &ip) != 1) {
        return get_address(settings, SETTING_LISTEN, &options->listen);
    }
    (void)text_format(options->listen.host, sizeof options->listen.host, "%s", text);
    return TL_OK;
}

static enum tl_err get_addresses(struct settings *settings, struct options *options)
{
    const struct setting *address = &settings->all[SETTING_ADDRESS];
    if (address->text == NULL) {
        return settings_refuse(settings, "--address HOST:PORT is missing");
    }
    enum tl_err err = get_address(settings, SETTING_ADDRESS, &options->listen);
    if (err != TL_OK) {
        return err;
    }
    if (address_is_wildcard(&options->listen)) {
        return settings_refuse(
            settings,
            "%s: other hosts cannot connect to %s: name one address of this machine here, and "
            "use --listen %s to listen on all of them",
            address->source, options->listen.host, options->listen.host);
    }

    struct view_entry self = {.port = options->listen.port};
    (void)text_format(self.address, sizeof self.address, "%s", address->text);
    (void)text_format(options->address, sizeof options->address, "%s", address->text);
    err = get_listen(settings, options);
    if (err == TL_OK && settings->all[SETTING_PEER_LISTEN].text != NULL) {
        err = get_address(settings, SETTING_PEER_LISTEN, &options->peer_listen);
    }
    if (err == TL_OK) {
        err = get_view(settings, options, &self, options->peer_listen.port);
    }
    if (err != TL_OK) {
        return err;
    }

    find_peer_address(options, &self);
    if (settings->all[SETTING_METRICS_LISTEN].text != NULL) {
        err = get_address(settings, SETTING_METRICS_LISTEN, &options->metrics_listen);
    }
    return err == TL_OK ? check_ports(settings, options) : err;
}

static enum tl_err get_join(struct settings *settings, struct options *options)
{
    const struct setting *join = &settings->all[SETTING_JOIN];
    if (join->text == NULL) {
        if (join->has_empty_variable && settings->all[SETTING_VIEW].text == NULL) {
            refuse_bootstrap(options, "variable TRILITH_JOIN is empty; name a member, or unset the "
                                      "variable to form a new cluster");
        }
        /* Otherwise each node of that view would form a cluster of its own. */
        if (settings->all[SETTING_VIEW].text == NULL && settings->ignored_view != NULL &&
            strstr(settings->ignored_view, options->address) != NULL) {
            refuse_bootstrap(options, "variable VIEW names this node, but applies only to an "
                                      "address from a variable; use --view or TRILITH_VIEW");
        }
        return TL_OK;
    }
    const struct setting *view = &settings->all[SETTING_VIEW];
    if (view->text != NULL && (options->seeds_count > 1 || strchr(view->text, '/') == NULL)) {
        refuse_bootstrap(options, "%s: a node that joins takes no view (%s) except %s/PEERPORT",
                         join->source, view->source, options->address);
    }

    struct member *member = &options->join;
    if (address_parse_node(bytes_of(join->text), member->address, member->peer_address,
                           sizeof member->address) != TL_OK) {
        return settings_refuse(settings, "%s: \"%s\" is not a HOST:PORT[/PEERPORT]", join->source,
                               join->text);
    }

    if (member->peer_address[0] == '\0') {
        refuse_bootstrap(options, "%s: %s + %u is no port: name the peer port, HOST:PORT/PEERPORT",
                         join->source, member->address, ADDRESS_PEER_PORT_OFFSET);
        return TL_OK;
    }
    if (strcmp(member->address, options->address) == 0) {
        refuse_bootstrap(options, "%s: %s is this node's own address", join->source, join->text);
    }
    options->has_join = true;
    return TL_OK;
}

/* Checks --shards and --replicas. Either option creates tablets, even for one shard. A node with
 * data ignores both, so an impossible combination is an error only for a node without data. */
static enum tl_err check_shards(struct settings *settings, struct options *options)
{
    const struct setting *shards = &settings->all[SETTING_SHARDS];
    const struct setting *replicas = &settings->all[SETTING_REPLICAS];
    uint32_t count = options->node.shards_count;

    if (shards->text != NULL && replicas->text != NULL) {
        refuse_bootstrap(options, "%s: the number of shards follows from %s; give only one of them",
                         shards->source, replicas->source);
    }
    if (count > 1 && !options->has_join && options->seeds_count < 2 * count) {
        refuse_bootstrap(options,
                         "%s: %lu shards need at least %lu nodes in the view, which has %lu",
                         shards->source, (unsigned long)count, 2 * (unsigned long)count,
                         (unsigned long)options->seeds_count);
    }
    if (count == 0 && options->node.replicas_count == 0 &&
        options->seeds_count > RAFT_MEMBERS_MAX) {
        refuse_bootstrap(options, "%s: more than %u members need --shards or --replicas",
                         settings->all[SETTING_VIEW].source, RAFT_MEMBERS_MAX);
    }

    options->node.waits_to_be_added =
        replicas->text != NULL && settings->all[SETTING_VIEW].text == NULL && !options->has_join;
    return TL_OK;
}

/* Members that fail together are found down some seconds apart. With a shorter --replace-after, the
 * first of them could be replaced before the failure is recognized as that of a zone. */
#define REPLACE_AFTER_MIN_NS 5000000000ull

static enum tl_err get_zone(struct settings *settings, struct options *options)
{
    const struct setting *zone = &settings->all[SETTING_ZONE];
    if (zone->text != NULL && !zone_is_valid(bytes_of(zone->text))) {
        return settings_refuse(settings,
                               "%s: \"%s\" is not a name of 1 to %u letters, digits, dots, hyphens "
                               "and underscores",
                               zone->source, zone->text, ZONE_BYTES_MAX - 1);
    }
    if (zone->text != NULL)
        (void)text_format(options->node.zone, sizeof options->node.zone, "%s", zone->text);
    return TL_OK;
}

static enum tl_err check_non_voting(struct settings *settings, struct options *options)
{
    if (options->node.is_non_voting &&
        options->node.shards_count + options->node.replicas_count > 0) {
        refuse_bootstrap(options, "%s is only for a cluster without shards",
                         settings->all[SETTING_NON_VOTING].source);
    }
    return TL_OK;
}

/* Checks --replace-after. Scripts that set SOCKET_ADDRESS remove dead nodes themselves, and expect
 * the shards to stay unchanged until then, so their default is 0. */
static enum tl_err check_replace_after(struct settings *settings, struct options *options)
{
    const struct setting *after = &settings->all[SETTING_REPLACE_AFTER];
    const char *variable = settings->all[SETTING_ADDRESS].other_variable;
    if (after->text == NULL && variable != NULL && strcmp(variable, "SOCKET_ADDRESS") == 0)
        options->node.replace_after_ns = 0;

    if (options->node.replace_after_ns == 0) return TL_OK;
    if (options->node.replace_after_ns >= REPLACE_AFTER_MIN_NS) return TL_OK;
    return settings_refuse(settings, "%s: \"%s\" is too short; give at least 5s, or 0 for never",
                           after->source, after->text);
}

static enum tl_err check_remove_after(struct settings *settings, struct options *options)
{
    if (options->node.remove_after_ns == 0) return TL_OK;

    const struct setting *after = &settings->all[SETTING_REMOVE_AFTER];
    if (options->node.has_tentative_writes) {
        return settings_refuse(settings,
                               "%s cannot be used with tentative writes, because a dead member may "
                               "have the only copy of a write",
                               after->source);
    }
    if (options->node.remove_after_ns >=
        TL_MAX(options->node.replace_after_ns, REPLACE_AFTER_MIN_NS))
        return TL_OK;
    return settings_refuse(
        settings,
        "%s: \"%s\" is too short; give at least the time of --replace-after, or 0 for never",
        after->source, after->text);
}

/* ---- other options ---- */

static enum tl_err get_data_dir(struct settings *settings, struct options *options)
{
    const struct setting *dir = &settings->all[SETTING_DATA_DIR];
    if (dir->text == NULL) {
        struct address address;
        enum tl_err err = address_parse(bytes_of(options->address), &address);
        TL_ASSERT(err == TL_OK);
        (void)text_format(options->data_dir, sizeof options->data_dir, "./data/%s_%u", address.host,
                          (unsigned)address.port);
        return TL_OK;
    }
    /* Leave space for the longest path inside the directory, DIR/kv.<group>.<n>/data.mdb. */
    if (dir->text[0] == '\0' || strlen(dir->text) > sizeof options->data_dir - 64) {
        return settings_refuse(settings, "%s: empty or too long", dir->source);
    }
    (void)text_format(options->data_dir, sizeof options->data_dir, "%s", dir->text);

    /* No shell expands --data-dir=~/data, or the variables of a unit or a container. */
    struct strbuf reason = {};
    enum tl_err err = TL_OK;
    if (!config_check_path(dir->text, &reason))
        err = settings_refuse(settings, "%s: %s", dir->source, (const char *)reason.data);
    strbuf_clear(&reason);
    return err;
}

/* Refuses a variable that would silently give a new node another directory, cluster or secret than
 * its file names. Images set variables, and the command line shares TRILITH_SECRET_FILE. */
static enum tl_err check_contradictions(struct settings *settings, struct options *options)
{
    static const enum setting_id ids[] = {SETTING_DATA_DIR, SETTING_VIEW, SETTING_JOIN,
                                          SETTING_SECRET_FILE};
    for (size_t i = 0; i < TL_COUNT_OF(ids); i++) {
        if (!settings->all[ids[i]].contradicts_file) continue;
        refuse_bootstrap(options, "%s contradicts %s; remove one of the two settings",
                         settings->all[ids[i]].source, settings->all[SETTING_CONFIG].text);
    }
    return TL_OK;
}

static enum tl_err get_log_level(struct settings *settings, struct options *options)
{
    static const char *const names[] = {
        [LOG_LEVEL_INFO] = "info", [LOG_LEVEL_WARN] = "warn", [LOG_LEVEL_ERROR] = "error"};
    const struct setting *setting = &settings->all[SETTING_LOG_LEVEL];
    const char *text =
        setting->text != NULL ? setting->text : setting_rows[SETTING_LOG_LEVEL].default_text;
    for (enum log_level level = LOG_LEVEL_INFO; level <= LOG_LEVEL_ERROR; level++) {
        options->log_level = level;
        if (strcmp(text, names[level]) == 0) return TL_OK;
    }
    return settings_refuse(settings, "%s: \"%s\" is not info, warn or error", setting->source,
                           setting->text);
}

/* Lets --gap-filling and its negation override each other, as two values of one option would. */
static enum tl_err choose_gap_filling(struct settings *settings, struct options *options)
{
    const struct setting *plain = &settings->all[SETTING_GAP_FILLING];
    const struct setting *negated = &settings->all[SETTING_NO_GAP_FILLING];
    if (negated->text == NULL || negated->rank < plain->rank || negated->position < plain->position)
        return TL_OK;

    bool is_tie = negated->rank == plain->rank && negated->position == plain->position;
    if (is_tie && options->node.fills_gaps == options->refuses_gap_filling) {
        return settings_refuse(settings, "%s contradicts %s; remove one of the two settings",
                               negated->source, plain->source);
    }
    options->node.fills_gaps = !options->refuses_gap_filling;
    return TL_OK;
}

/* ---- security ---- */

/* Accepts an IP address, or a name of letters, digits, dots, hyphens and underscores. */
static bool parse_alias(struct bytes text, char out_host[ADDRESS_HOST_BYTES_MAX])
{
    static const char name_characters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_";
    if (text.count > 2 && text.data[0] == '[' && text.data[text.count - 1] == ']') {
        text = bytes_make(text.data + 1, text.count - 2);
    }
    if (text.count == 0 || text.count >= ADDRESS_HOST_BYTES_MAX) return false;
    (void)text_format(out_host, ADDRESS_HOST_BYTES_MAX, "%.*s", (int)text.count,
                      (const char *)text.data);
    struct in6_addr ip;
    return strspn(out_host, name_characters) == text.count ||
           inet_pton(AF_INET6, out_host, &ip) == 1;
}

static enum tl_err get_aliases(struct settings *settings, struct options *options)
{
    const struct setting *alias = &settings->all[SETTING_ALIAS];
    for (const char *at = alias->text; at != NULL;) {
        at += strspn(at, " ");
        struct bytes text = bytes_make(at, strcspn(at, ","));
        at = at[text.count] == ',' ? at + text.count + 1 : NULL;
        if (bytes_equal(text, bytes_of("*"))) {
            options->http.accepts_any_host = true;
        } else if (options->http.aliases_count == OPTIONS_ALIASES_MAX) {
            return settings_refuse(settings, "%s: more than %u hosts", alias->source,
                                   OPTIONS_ALIASES_MAX);
        } else if (!parse_alias(text, options->aliases[options->http.aliases_count++])) {
            return settings_refuse(settings, "%s: \"%.*s\" is not a host name or an IP address",
                                   alias->source, (int)text.count, (const char *)text.data);
        }
    }
    return TL_OK;
}

/* Decodes a prefix of --audit-reads. A star within it is refused, because a pattern such as
 * "secrets*" would audit nothing. */
static bool parse_audited(struct bytes text, struct audited_prefix *out_prefix)
{
    *out_prefix = (struct audited_prefix){};
    if (text_is(text, "*")) return true;
    for (size_t at = 0; at < text.count; at++) {
        uint8_t byte = text.data[at];
        if (byte == '*' || out_prefix->count == sizeof out_prefix->data) return false;
        if (byte == '%') {
            if (text.count - at < 3) return false;
            int high = hex_digit(text.data[++at]);
            int low = hex_digit(text.data[++at]);
            if (high < 0 || low < 0) return false;
            byte = (uint8_t)((high * 16) + low);
        }
        out_prefix->data[out_prefix->count++] = byte;
    }
    return true;
}

/* Adds a prefix, so that no prefix begins with another. Returns false if there are too many. */
static bool add_audited(struct options *options, const struct audited_prefix *added)
{
    uint32_t *count = &options->http.audited_count;
    for (uint32_t i = *count; i-- > 0;) {
        struct bytes present = audited_prefix_bytes(&options->audited[i]);
        if (bytes_have_prefix(audited_prefix_bytes(added), present)) return true;
        if (bytes_have_prefix(present, audited_prefix_bytes(added)))
            options->audited[i] = options->audited[--*count];
    }
    if (*count == OPTIONS_AUDITED_MAX) return false;
    options->audited[(*count)++] = *added;
    return true;
}

static enum tl_err get_audited(struct settings *settings, struct options *options)
{
    const struct setting *setting = &settings->all[SETTING_AUDIT_READS];
    for (const char *at = setting->text; at != NULL;) {
        struct bytes text = bytes_make(at, strcspn(at, ","));
        at = at[text.count] == ',' ? at + text.count + 1 : NULL;
        struct audited_prefix prefix;
        if (!parse_audited(text_trim(text), &prefix)) {
            return settings_refuse(settings,
                                   "%s: a prefix has at most %u bytes and no wildcard, with %%2A "
                                   "for * and %%25 for %%, unlike \"%.*s\"",
                                   setting->source, SHORT_KEY_BYTES_MAX, (int)text.count,
                                   (const char *)text.data);
        }
        if (!add_audited(options, &prefix)) {
            return settings_refuse(settings, "%s: more than %u prefixes", setting->source,
                                   OPTIONS_AUDITED_MAX);
        }
    }
    return TL_OK;
}

/* Checks --open. It is the default for the scripts of the older APIs, which pass no options. */
static enum tl_err check_open(struct settings *settings, struct options *options)
{
    const struct setting *open = &settings->all[SETTING_OPEN];
    if (open->text == NULL) options->is_open = settings->is_scripted;
    if (!options->is_open || !open->contradicts_file) return TL_OK;
    return settings_refuse(settings, "%s differs from %s; remove one of the two settings",
                           open->source, settings->all[SETTING_CONFIG].text);
}

static enum tl_err get_files(struct settings *settings, struct options *options)
{
    const struct {
        enum setting_id id;
        char *out_path;
    } files[] = {
        {SETTING_SECRET_FILE, options->secret_file},
        {SETTING_TLS_CERT, options->certificate_file},
        {SETTING_TLS_KEY, options->key_file},
        {SETTING_TLS_CLIENT_CA, options->client_ca_file},
    };

    bool has_secret = settings->all[SETTING_SECRET_FILE].text != NULL;
    if (!has_secret && settings->all[SETTING_SECRET_FILE].has_empty_variable) {
        refuse_bootstrap(options, "variable TRILITH_SECRET_FILE is empty; name the file, or unset "
                                  "the variable to start a node without a secret");
    }
    for (size_t i = 0; i < TL_COUNT_OF(files); i++) {
        const struct setting *file = &settings->all[files[i].id];
        if (file->text == NULL) continue;
        if (!has_secret) return settings_refuse(settings, "%s: needs --secret-file", file->source);
        if (file->text[0] == '\0' || strlen(file->text) >= OPTIONS_PATH_BYTES) {
            return settings_refuse(settings, "%s: empty or too long", file->source);
        }
        (void)text_format(files[i].out_path, OPTIONS_PATH_BYTES, "%s", file->text);
    }
    if ((options->certificate_file[0] == '\0') != (options->key_file[0] == '\0')) {
        return settings_refuse(settings, "--tls-cert and --tls-key must be given together");
    }
    return TL_OK;
}

/* ---- defaults and limits ---- */

/* Changes some defaults if the address comes from SOCKET_ADDRESS or ip_port. Only deployment
 * scripts for /key-value-store and /kvs set these variables. They cannot pass options, so they get
 * the behavior that their clients expect. */
static enum tl_err set_client_defaults(struct settings *settings, struct options *options)
{
    /* The clients of a scripted node expect a response within a second. */
    if (settings->is_scripted) options->node.patience_ns = 0;

    const char *variable = settings->all[SETTING_ADDRESS].other_variable;
    if (variable == NULL) return TL_OK;
    options->defaults_variable = variable;
    if (settings->all[SETTING_TENTATIVE_WRITES].text == NULL)
        options->node.has_tentative_writes = true;
    struct address address;
    enum tl_err err = address_parse(bytes_of(options->address), &address);
    TL_ASSERT(err == TL_OK);
    if (settings->all[SETTING_LIST_FORMAT].text == NULL) {
        options->http.has_string_lists =
            strcmp(variable, "SOCKET_ADDRESS") == 0 && address.port == STRING_LISTS_PORT;
    }
    return TL_OK;
}

/* Returns the value of a memory option if it is given, or else its default's share for a process
 * with `memory_bytes`. */
static uint64_t share_of(const struct settings *settings, enum setting_id id, uint64_t value_bytes,
                         uint64_t memory_bytes)
{
    if (settings->all[id].text != NULL) return value_bytes;
    uint64_t share_bytes = value_bytes * memory_bytes / OPTIONS_MEMORY_AMPLE_BYTES / MIB * MIB;
    uint64_t low_bytes = number_of(KIND_SIZE, setting_rows[id].low_text);
    return TL_MAX(share_bytes, low_bytes);
}

/* Shrinks the defaults of the memory options in proportion below OPTIONS_MEMORY_AMPLE_BYTES.
 * Together they use less than half of the memory, which leaves the rest to the page cache. */
static enum tl_err fit_memory(struct settings *settings, struct options *options)
{
    uint64_t bytes = TL_MAX(TL_MIN(options->memory_bytes, OPTIONS_MEMORY_AMPLE_BYTES), MIB);
    options->node.limits_divisor =
        (uint32_t)TL_MIN((OPTIONS_MEMORY_AMPLE_BYTES + bytes / 2) / bytes, MEMORY_DIVISOR_MAX);
    options->http.held_bytes_max =
        share_of(settings, SETTING_CLIENT_MEMORY, options->http.held_bytes_max, bytes);
    options->node.history_bytes =
        share_of(settings, SETTING_HISTORY, options->node.history_bytes, bytes);
    options->node.flush_bytes =
        share_of(settings, SETTING_FLUSH_MEMORY, options->node.flush_bytes, bytes);

    options->node.small_flush_bytes = options->node.flush_bytes;
    if (settings->all[SETTING_FLUSH_MEMORY].text == NULL)
        options->node.small_flush_bytes = TL_MIN(options->node.flush_bytes, FLUSH_MEMORY_SMALL);

    uint64_t high_bytes = number_of(KIND_SIZE, setting_rows[SETTING_HISTORY].high_text);
    uint64_t grown_bytes = TL_MIN(options->memory_bytes / HISTORY_MEMORY_SHARE, high_bytes);
    if (settings->all[SETTING_HISTORY].text == NULL && grown_bytes > options->node.history_bytes)
        options->node.history_extra_bytes = grown_bytes - options->node.history_bytes;
    return TL_OK;
}

/* Enlarges the memtables for as long as half of the memory is left for the page cache. */
static void scale_memtables(struct options *options)
{
    options->node.memtable_scale = options->node.limits_divisor == 1 ? MEMTABLE_SCALE_MAX : 1;
    while (options->node.memtable_scale > 1 &&
           options_memory_needed_bytes(options, true) > options->memory_bytes / 2)
        options->node.memtable_scale--;

    uint64_t needed_bytes = options_memory_needed_bytes(options, true);
    options->node.page_cache_bytes =
        options->memory_bytes - TL_MIN(options->memory_bytes, needed_bytes);
}

static enum tl_err set_maps(struct settings *settings, struct options *options)
{
    TL_ASSERT(options->node.log_retain_bytes * LOG_MAP_FACTOR <= LOG_MAP_BYTES);
    bool is_given = settings->all[SETTING_MAP_SIZE].text != NULL;
    uint64_t table_bytes = options->maps.table_bytes;
    if (!is_given) table_bytes = TL_MIN(table_bytes, TABLE_MAP_DEFAULT_MAX);
    table_bytes &= ~(uint64_t)0xffff; /* round down to a multiple of any page size */
    options->maps = (struct map_sizes){.table_bytes = table_bytes,
                                       .log_bytes = LOG_MAP_BYTES,
                                       .headroom_bytes = MAP_HEADROOM_BYTES};
    options->maps_min = (struct map_sizes){
        .table_bytes = is_given ? table_bytes : REDUCED_MAP_MIN,
        .log_bytes = TL_MAX(options->node.log_retain_bytes * LOG_MAP_FACTOR, REDUCED_MAP_MIN),
        .headroom_bytes = REDUCED_MAP_MIN};
    return TL_OK;
}

/* Checks that the idempotency records, which are rows of the table, cannot fill it on their own.
 * The default is lowered to half of a small map, but not below RECORDS_MAX_IMPLIED. The HTTP server
 * gets the same limit as the node. */
static enum tl_err check_records(struct settings *settings, struct options *options)
{
    const struct setting *records = &settings->all[SETTING_IDEMPOTENCY_RECORDS];
    if (records->text == NULL) {
        uint64_t fitting_count = options->maps.table_bytes / 2 / IDEMPOTENCY_RECORD_BYTES;
        options->node.idempotency_records = (uint32_t)TL_MIN(
            options->node.idempotency_records, TL_MAX(fitting_count, RECORDS_MAX_IMPLIED));
    }

    options->http.idempotency_records = options->node.idempotency_records;
    uint64_t bytes = (uint64_t)options->node.idempotency_records * IDEMPOTENCY_RECORD_BYTES;
    if (bytes <= options->maps.table_bytes) {
        return TL_OK;
    }
    const struct setting *map = &settings->all[SETTING_MAP_SIZE];
    return settings_refuse(settings,
                           "%s: %lu records take about %llu bytes, and the table is limited to "
                           "%zu (%s)",
                           records->text != NULL ? records->source : "--idempotency-records",
                           (unsigned long)options->node.idempotency_records,
                           (unsigned long long)bytes, options->maps.table_bytes,
                           map->text != NULL ? map->source : "--map-size");
}

/* ---- the table ---- */

/* A row whose field is missing, or has a type that does not suit its kind, does not compile. */
#define MEMBER(field) (((struct options *)NULL)->field)
#define FIELD(field, ...)                            \
    .field_offset = offsetof(struct options, field), \
    .field_bytes = _Generic(MEMBER(field), __VA_ARGS__)
#define BOOL_FIELD(field) FIELD(field, bool : sizeof(bool))
#define TIME_FIELD(field) FIELD(field, uint64_t : 8)
#define NUMBER_FIELD(field) FIELD(field, uint16_t : 2, uint32_t : 4, uint64_t : 8)
#define RANGE(usual, low, high) .default_text = (usual), .low_text = (low), .high_text = (high)

#define ROW(id, name_text, group_id, kind_id, argument_text, ...) \
    {.variable = "TRILITH_" #id,                                  \
     .name = (name_text),                                         \
     .group = SETTINGS_##group_id,                                \
     .kind = KIND_##kind_id,                                      \
     .argument = (argument_text),                                 \
     __VA_ARGS__},
#define FLAG_ROW(id, name, group, field, ...) \
    ROW(id, name, group, FLAG, "yes|no", BOOL_FIELD(field), .help = __VA_ARGS__)
#define CHOICE_ROW(id, name, group, field, usual, other, ...)                                 \
    ROW(id, name, group, CHOICE, usual "|" other, BOOL_FIELD(field), .default_text = (usual), \
        .other_text = (other), .help = __VA_ARGS__)
#define TIME_ROW(id, name, group, field, usual, low, high, ...)                    \
    ROW(id, name, group, TIME, "TIME", TIME_FIELD(field), RANGE(usual, low, high), \
        .help = __VA_ARGS__)
#define SIZE_ROW(id, name, group, field, usual, low, high, ...)                      \
    ROW(id, name, group, SIZE, "SIZE", NUMBER_FIELD(field), RANGE(usual, low, high), \
        .help = __VA_ARGS__)
#define COUNT_ROW(id, name, group, argument, field, usual, low, high, ...)              \
    ROW(id, name, group, COUNT, argument, NUMBER_FIELD(field), RANGE(usual, low, high), \
        .help = __VA_ARGS__)
#define TEXT_ROW(id, name, group, argument, function, ...) \
    ROW(id, name, group, TEXT, argument, .then = &(function), .help = __VA_ARGS__)

const struct setting_row setting_rows[SETTINGS_COUNT] = {
    OPTION_TABLE(FLAG_ROW, CHOICE_ROW, TIME_ROW, SIZE_ROW, COUNT_ROW, TEXT_ROW)};

static enum tl_err get_flag(struct settings *settings, enum setting_id id, bool *out_is_on)
{
    const struct setting *setting = &settings->all[id];
    if (!config_parse_flag(setting->text != NULL ? setting->text : "no", out_is_on)) {
        return settings_refuse(settings, "%s: \"%s\" is not yes, no, true or false",
                               setting->source, setting->text);
    }
    bool has_secret = settings->all[SETTING_SECRET_FILE].text != NULL;
    if (!*out_is_on || !setting_rows[id].needs_secret || has_secret) return TL_OK;
    return settings_refuse(settings, "%s: needs --secret-file", setting->source);
}

static enum tl_err get_choice(struct settings *settings, enum setting_id id, bool *out_is_other)
{
    const struct setting_row *row = &setting_rows[id];
    const char *text = settings->all[id].text;
    *out_is_other = text != NULL && strcmp(text, row->other_text) == 0;
    if (text == NULL || *out_is_other || strcmp(text, row->default_text) == 0) return TL_OK;
    return settings_refuse(settings, "%s: \"%s\" is neither %s nor %s", settings->all[id].source,
                           text, row->default_text, row->other_text);
}

/* Sets the field of a row to the setting's value or to its default. */
static enum tl_err set_field(struct settings *settings, enum setting_id id, struct options *options)
{
    const struct setting_row *row = &setting_rows[id];
    void *field = (char *)options + row->field_offset;
    if (row->kind == KIND_TEXT) return TL_OK;
    if (row->kind == KIND_FLAG) return get_flag(settings, id, field);
    if (row->kind == KIND_CHOICE) return get_choice(settings, id, field);

    uint64_t value = 0;
    enum tl_err err = get_number(settings, id, &value);
    TL_ASSERT(number_of(row->kind, row->high_text) <= UINT64_MAX >> (64 - 8 * row->field_bytes));
    if (row->field_bytes == 2) *(uint16_t *)field = (uint16_t)value;
    if (row->field_bytes == 4) *(uint32_t *)field = (uint32_t)value;
    if (row->field_bytes == 8) *(uint64_t *)field = value;
    return err;
}

enum tl_err options_parse(int argc, char **argv, char *const *environment, uint64_t memory_bytes,
                          struct options *out_options, char out_message[OPTIONS_MESSAGE_BYTES])
{
    struct settings settings = {.message = out_message};
    struct options options = {.memory_bytes = memory_bytes};
    node_options_init(&options.node);
    out_message[0] = '\0';
    enum tl_err err = settings_collect(&settings, argc, argv, environment);
    options.ignored_variable = settings.ignored_variable;

    for (enum setting_id id = 0; id < SETTINGS_COUNT && err == TL_OK; id++) {
        const struct setting_row *row = &setting_rows[id];
        bool is_deferred = id + 1 < SETTINGS_COUNT && row[1].then == row->then;
        err = set_field(&settings, id, &options);
        if (err == TL_OK && row->then != NULL && !is_deferred) err = row->then(&settings, &options);
    }
    if (err == TL_OK) scale_memtables(&options);

    settings_clear(&settings);
    TL_ASSERT((err == TL_OK) == (out_message[0] == '\0'));
    if (err == TL_OK) {
        *out_options = options;
    }
    return err;
}

uint64_t options_memory_needed_bytes(const struct options *options, bool is_sharded)
{
    uint64_t values_count = is_sharded ? TABLETS_COUNT * TABLET_VALUES_IN_MEMORY : 0;
    uint64_t scaled_bytes =
        (uint64_t)(options->node.memtable_scale - 1) * (VIEW_FROZEN_MAX + 1) * MEMTABLE_BYTES_MAX;
    return MEMORY_CONSTANT_BYTES + scaled_bytes + values_count * options->http.value_bytes_max +
           MEMORY_DIVIDED_BYTES / options->node.limits_divisor + options->http.held_bytes_max +
           options->node.flush_bytes + options->node.history_bytes +
           options->node.history_extra_bytes;
}
