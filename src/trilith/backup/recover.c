/* recover.c - the verb recover, which makes this machine's node a new cluster of one node.
 *
 *   lock -> old members -> sources -> confirmation -> restore through a temporary node
 *        -> exchange of the stores
 *
 * The node is a survivor of a lost majority, whose own data is one of the sources. With
 * --without-data it is new, and its configuration has to tell what a survivor's store would.
 *
 * The old store is only read before the exchange, so any earlier interruption costs nothing. The
 * steps between the lock and the exchange run in a child process, whose files the parent removes
 * however the child ends.
 */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <jansson.h>
#include <libgen.h>
#include <netinet/in.h>
#include <pwd.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "../admin/init.h"
#include "../common/node_config.h"
#include "../archive/settings.h"
#include "backup.h"
#include "recover_probe.h"
#include "trilith/backup/replay.h"
#include "trilith/base/size.h"

#define PACKAGE_USER "trilith"
#define NODE_STOP_MS 120000u
#define NODE_RESERVE_BYTES (UINT64_C(256) << 20) /* the free space that a node needs for writes */
#define TABLES_MAX 16u
#define WORK_FOLDER DATA_DIR_RECOVERY "/work"
#define NEW_STORE DATA_DIR_EXCHANGE "/" DATA_DIR_EXCHANGE_NEW
#define EXIT_ALONE 64 /* the child's exit code if the cluster has no other member */
#define SHARDS_MESSAGE \
    "the cluster has shards, and needs a restore; see \"After a lost shard\" in the manual"
#define NO_DATA_HINT \
    "mount the data volume, or on a new machine add --without-data and a source such as --archive"
#define DAMAGE_HINT "if it is damaged, see \"Salvaging a damaged directory\" in the manual"

struct path {
    char text[PATH_MAX];
};

struct recover {
    struct cli *cli;
    bool has_data; /* false with --without-data */
    struct node_config config;
    struct sources sources; /* without the survivor, until its directory is saved */
    struct data_dir *dir;
    struct member *self; /* this node, in memory that is shared with the child process */
    struct responder responder;
    struct temporary_folder work; /* this run's folder in the data directory */
    struct temporary_folder temp; /* this run's folder for temporary files */

    /* These fields are used only by the child process. */
    json_t *others;            /* the set of the other members' addresses */
    json_t *foreign;           /* the set of the addresses at which another program responds */
    json_t *unused;            /* the set of the recorded destinations that are not read */
    bool is_secured;           /* true if the data of a source was secured */
    uint64_t source_bytes_max; /* the size of the largest source */
    struct key_files keys;
    char listeners[2][32]; /* the temporary node's addresses for clients and for peers */
};

static struct path path_of(const char *dir, const char *name)
{
    struct path path;
    if (snprintf(path.text, sizeof path.text, "%s/%s", dir, name) >= PATH_MAX) path.text[0] = '\0';
    return path;
}

/* ---- the old members ---- */

static void add_others(struct recover *recover, const struct placement *placement)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct member *member = &placement->members[i].member;
        if (strcmp(member->address, recover->self->address) != 0) {
            cli_json_put(recover->others, member->address, json_true());
        } else if (store_id_equal(&member->store_id, data_dir_store_id(recover->dir))) {
            *recover->self = *member;
        }
    }
}

static uint64_t env_bytes(const char *dir)
{
    struct stat status;
    return stat(path_of(dir, "data.mdb").text, &status) == 0 ? (uint64_t)status.st_blocks * 512 : 0;
}

/* Replays group 0, which is small, and has the cluster's id and members. */
static bool read_group_0(const struct recover *recover, struct replay_result *result)
{
    const struct path copy = path_of(recover->temp.path, "members");
    if (mkdir(copy.text, 0700) != 0) return report_errno(copy.text);
    return (replay_group(recover->dir, 0, 0, copy.text, result) == TL_OK &&
            result->cut_index == 0) ||
           report_error("%s: %s; " DAMAGE_HINT, result->fault.file, result->fault.reason);
}

static bool read_survivor(struct recover *recover)
{
    static struct placement placement;
    struct replay_result result = {.placement = &placement};
    if (!read_group_0(recover, &result)) return false;
    if (result.is_sharded) return report_error(SHARDS_MESSAGE);
    if (result.is_restoring) return report_error("a restore into this cluster is not complete");

    add_others(recover, &placement);
    if (recover->self->peer_address[0] == '\0')
        return report_error("this node is not a member of a cluster; " NO_DATA_HINT);
    char id[HASH_TEXT_BYTES];
    store_id_format(&result.cluster_id, id);
    memcpy(recover->cli->options->archive.cluster, id, CLUSTER_DIGITS);
    return true;
}

/* Checks that the node has no data, although it may have been started and have waited for its view.
 * Then takes the other members from the configuration. */
static bool read_new_node(struct recover *recover)
{
    const char *dir = data_dir_path(recover->dir);
    struct data_dir_table table;
    struct replay_result result = {};
    uint32_t tables_count;
    if (data_dir_tables(recover->dir, &table, 1, &tables_count, &result.fault) != TL_OK)
        return report_fault(&result.fault);
    bool has_store = tables_count > 0 || env_bytes(path_of(dir, "log").text) > 0;
    if (has_store && !read_group_0(recover, &result)) return false;
    if (result.has_genesis || result.has_replica) {
        return report_error("%s has the data of a cluster. If it is recovered already, start the "
                            "node. To recover from this data, leave out --without-data; to start "
                            "over, move it away",
                            dir);
    }

    /* After a crash of this command, the node must not start as if nothing had been planned. */
    if (data_dir_mark_recovering(recover->dir, &result.fault) != TL_OK)
        return report_fault(&result.fault);

    const struct strbuf *seeds[] = {&recover->config.view, &recover->config.join};
    for (size_t i = 0; i < TL_COUNT_OF(seeds); i++) {
        for (const char *at = (const char *)seeds[i]->data; at != NULL && *at != '\0';) {
            struct member seed = {.address = ""};
            struct bytes text = bytes_make(at, strcspn(at, ", "));
            at += text.count + strspn(at + text.count, ", ");
            if (address_parse_node(text, seed.address, seed.peer_address, ADDRESS_BYTES_MAX) !=
                TL_OK)
                continue;
            if (strcmp(seed.address, recover->self->address) != 0) {
                cli_json_put(recover->others, seed.address, json_true());
            } else if (memchr(text.data, '/', text.count) != NULL) {
                *recover->self = seed;
            }
        }
    }
    return recover->self->peer_address[0] != '\0' ||
           report_error("%s has no default peer port; name one in the view",
                        recover->self->address);
}

static bool check_address(const struct recover *recover, const char *address)
{
    enum probe_result result = probe_address(address, &recover->responder);
    if (result == PROBE_FOREIGN) cli_json_put(recover->foreign, address, json_true());
    if (result == PROBE_SILENT || result == PROBE_FOREIGN) return true;
    if (result == PROBE_RECOVERY)
        return report_error("%s is being recovered too; only one machine may be recovered",
                            address);
    const char *advice = recover->has_data
                             ? "pass the file of its `trilith backup --dir` if it has data"
                             : "recover that node instead if it has data";
    return report_error("%s responds. If most members still have their data, start them: the "
                        "cluster then needs no recovery. Otherwise stop that node, and %s",
                        address, advice);
}

static bool check_silent(const struct recover *recover)
{
    const char *address;
    json_t *value;
    json_object_foreach(recover->others, address, value)
    {
        if (!check_address(recover, address)) return false;
    }
    return check_address(recover, recover->self->address);
}

/* ---- the sources ---- */

static bool check_free(const char *dir, const char *name, uint64_t needed_bytes)
{
    struct statvfs status;
    if (statvfs(dir, &status) != 0) return report_errno(dir);
    uint64_t free_bytes = (uint64_t)status.f_bavail * status.f_frsize;
    if (free_bytes >= needed_bytes) return true;
    return report_error("%s has %s of free space, and needs %s; enlarge it, or choose "
                        "a larger disk for the temporary files with --temp-dir",
                        name, size_text_of(free_bytes).text, size_text_of(needed_bytes).text);
}

/* Checks the space for the saved sources, and for one table: first a temporary table, then the new
 * one. */
static bool check_space(const struct recover *recover)
{
    const char *dir = data_dir_path(recover->dir), *temp_dir = recover->cli->options->temp_dir;
    struct data_dir_table tables[TABLES_MAX];
    struct tl_fault fault;
    uint32_t count;
    if (data_dir_tables(recover->dir, tables, TABLES_MAX, &count, &fault) != TL_OK)
        return report_fault(&fault);
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < TL_MIN(count, TABLES_MAX); i++) {
        char path[PATH_MAX];
        if (data_dir_table_path(recover->dir, tables[i], path, sizeof path, &fault) == TL_OK)
            bytes = TL_MAX(bytes, env_bytes(path));
    }
    bytes += env_bytes(path_of(dir, "log").text);

    uint64_t all_bytes = bytes * (2u + (recover->cli->settings != NULL));
    if (temp_dir != NULL && !check_free(recover->temp.path, temp_dir, all_bytes)) return false;
    return check_free(dir, dir, (temp_dir != NULL ? bytes : all_bytes) + NODE_RESERVE_BYTES);
}

/* Copies a pipe into a file, because each source is read for the confirmation and again for the
 * restore. */
static bool keep_pipe(struct source *source)
{
    if (source->start >= 0) return true;
    FILE *pipe = source->in;
    bool is_copied =
        source_create_temporary(source) &&
        (stage_copy(fileno(pipe), fileno(source->in), NULL, NULL) || report_errno(source->name));
    (void)fclose(pipe); /* It was only read. */
    return is_copied;
}

static bool fetch_source(const struct recover *recover, struct source *source)
{
    if (source_fetch(recover->cli, source) == TRILITH_OK) return keep_pipe(source);
    if (source->kind == SOURCE_DIR)
        return report_error("the data directory cannot be saved completely; " DAMAGE_HINT);
    if (!recover->has_data) return false;
    return report_error("the archive of cluster %s cannot be used; fix that, or add --no-archive, "
                        "which loses any writes that only the archive has",
                        recover->cli->options->archive.cluster);
}

static bool fetch_sources(struct recover *recover)
{
    struct sources *sources = &recover->sources;
    if (recover->has_data) {
        sources->all[sources->count++] =
            (struct source){.kind = SOURCE_DIR, .name = "this node", .locked_dir = recover->dir};
    }

    for (uint32_t i = 0; i < sources->count; i++) {
        if (!fetch_source(recover, &sources->all[i])) return false;
    }
    return true;
}

/* ---- the confirmation ---- */

/* Adds the destination of a schedule to the unused ones, unless the settings name it. A named
 * schedule counts even without a backup, because the files may lack the record of the first. The
 * unnamed schedule has only the path of its last backup. */
static void add_schedule(struct recover *recover, const struct schedule *schedule)
{
    const struct settings *settings = recover->cli->settings;
    bool is_named = schedule->id.name[0] != '\0';
    const char *name = is_named ? schedule->id.name : schedule->last.destination;
    bool is_used = settings != NULL &&
                   (is_named ? strcmp(name, settings->name) == 0
                             : bytes_have_prefix(bytes_of(name), bytes_of(settings->destination)));
    if (name[0] != '\0' && !is_used) cli_json_put(recover->unused, name, json_true());
}

/* Adds the members and the schedules of a file, which may be newer than those that the survivor
 * knows, and notes whether its data was secured. */
static bool examine_item(void *context, const struct backup_item *item)
{
    static struct placement placement;
    struct recover *recover = context;
    struct schedule schedule;
    struct row_header header;
    recover->is_secured |= backup_item_is_secured(item);
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW ||
        row_decode(item->value, true, &header) != TL_OK) {
        return true;
    }

    struct bytes key = bytes_skip(item->env_key, 1), value = row_value(item->value, &header);
    if (bytes_equal(key, bytes_of(PLACEMENT_KEY)) && placement_decode(value, &placement) == TL_OK)
        add_others(recover, &placement);
    if (bytes_have_prefix(key, bytes_of(SCHEDULE_KEY)) &&
        schedule_decode(value, &schedule) == TL_OK)
        add_schedule(recover, &schedule);
    return true;
}

/* Refuses shards, and the file of a damaged node, whose missing part may be newer than all other
 * sources. Beside a survivor, a file with shards is of another cluster, as the restore reports. */
static bool check_complete(const struct recover *recover, const struct backup_head *head,
                           const char *name)
{
    if (!recover->has_data && head->data_groups_count > 1) return report_error(SHARDS_MESSAGE);
    bool has_keys = (head->groups & ~UINT32_C(1)) != 0;
    if (has_keys && !head->is_partial) return true;
    return report_error("%s lacks data that its node may have had; " DAMAGE_HINT
                        ", and otherwise leave the file out",
                        name);
}

/* Adds the first members of a cluster. Until they change, a backup has no placement, and the
 * configuration of group 0 is the genesis. */
static void add_first_members(struct recover *recover, const struct backup_summary *summary)
{
    static struct genesis genesis;
    static struct placement placement;
    if (summary->conf == NULL || genesis_decode(buf_bytes(summary->conf), &genesis) != TL_OK)
        return;
    placement_from_genesis(&placement, &genesis);
    add_others(recover, &placement);
}

static bool describe_source(struct recover *recover, struct source *source)
{
    const char *name = source->name;
    struct backup_input input;
    bool is_read = source_open(recover->cli, source, &input) == TRILITH_OK &&
                   backup_input_read(&input, "verify", examine_item, recover) &&
                   check_complete(recover, &backup_reader_summary(input.reader)->head, name);
    recover->is_secured |= source->is_secured;
    if (is_read) {
        const struct backup_summary *summary = backup_reader_summary(input.reader);
        add_first_members(recover, summary);
        recover->source_bytes_max = TL_MAX(recover->source_bytes_max, summary->bytes);

        uint64_t keys_count = backup_keys_count(summary);
        char time[BACKUP_TIME_TEXT_BYTES];
        backup_format_time(summary->states[1].time_us, time);
        report_line("From %s: %" PRIu64 " key%s, last entry at %s.", name, keys_count,
                    keys_count == 1 ? "" : "s", time);
    }
    backup_input_close(&input);
    return is_read;
}

/* Lists the destinations whose backups may be newer than all files. Returns false if the operator
 * has neither configured a destination nor chosen to do without one. */
static bool check_unused(const struct recover *recover)
{
    const char *name;
    json_t *value;
    json_object_foreach(recover->unused, name, value)
    {
        if (recover->has_data && recover->cli->settings == NULL &&
            !recover->cli->options->recover.omits_archive) {
            return report_error("the cluster has recorded backups in %s, but this machine has no "
                                "settings for them; supply /etc/trilith/backup.conf, or add "
                                "--no-archive, which loses any writes that only those backups have",
                                name);
        }
        report_line("The cluster has recorded backups in %s, which are not read.", name);
    }
    return true;
}

/* Returns whether the node has to be kept from serving secured data without a secret. */
static bool needs_marker(const struct recover *recover)
{
    return recover->is_secured && !recover->cli->options->allows_open &&
           !data_dir_is_secured(data_dir_path(recover->dir));
}

static bool confirm(struct recover *recover)
{
    if (!check_unused(recover)) return false;
    if (recover->cli->settings == NULL) report_line("No archive is used.");
    if (needs_marker(recover)) {
        report_line("The data was secured, so the node will start only with a secret file. To "
                    "serve the data to anyone, reply no, and add --open.");
    }
    if (!recover->has_data) {
        report_line(
            "The node will have the address %s, which cannot be changed afterwards. If that "
            "is not this machine, reply no, and set `address` in %s.\n"
            "Recover only one machine. The others join it with empty data directories.",
            recover->self->address, recover->config.path);
    }

    bool has_others = json_object_size(recover->others) > 0;
    report_line("Later writes and changes of tokens will be lost, even if they were acknowledged.");
    if (has_others)
        report_line("If these members return or are recovered too, they form a second cluster:");
    const char *address;
    json_t *value;
    json_object_foreach(recover->others, address, value)
    {
        bool is_foreign = json_object_get(recover->foreign, address) != NULL;
        report_line("  %s%s", address, is_foreign ? ", where another web server responds" : "");
    }
    if (has_others) {
        report_line("Each of them that still has data must be among the sources above; "
                    "`trilith backup --dir` saves it.");
    }

    if (recover->cli->options->is_confirmed) return true;
    (void)fputs(has_others ? "Will they stay off until their data is deleted? [y/N] "
                           : "Recover this node? [y/N] ",
                stderr);
    return cli_read_yes() || report_error("expected the reply yes, or the option --yes");
}

/* ---- the temporary node ---- */

/* Binds a spare port of the loopback interface. Returns the socket, or -1. */
static int reserve_port(char out_address[32])
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    if (fd < 0) return -1;

    /* With this option the node can bind the port too, while no other program is assigned it. */
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(fd, (struct sockaddr *)&address, bytes) != 0) return -1;
    if (getsockname(fd, (struct sockaddr *)&address, &bytes) != 0) return -1;
    (void)snprintf(out_address, 32, "127.0.0.1:%u", (unsigned)ntohs(address.sin_port));
    return fd;
}

/* Returns a member's entry in --view or --join. */
static struct path seed_of(const struct member *member)
{
    const char *colon = strrchr(member->peer_address, ':');
    return path_of(member->address, colon != NULL ? colon + 1 : "");
}

/* Executes a node that has this node's addresses in its store, but listens on spare ports. Its
 * secret is new, so no client and no old member can use it. A store does not depend on a secret. */
static int run_node(void *context)
{
    const struct recover *recover = context;
    const struct member *self = recover->self;
    char program[PATH_MAX];
    cli_find_server(program);

    /* In a container, the environment has the options of the real node. */
    char **kept = environ;
    for (char **variable = environ; *variable != NULL; variable++) {
        if (!bytes_have_prefix(bytes_of(*variable), bytes_of("TRILITH_"))) *kept++ = *variable;
    }
    *kept = NULL;

    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)execlp(program, "trilithd", "--address", self->address, "--view", seed_of(self).text,
                 "--listen", recover->listeners[0], "--peer-listen", recover->listeners[1],
                 "--data-dir", path_of(recover->work.path, NEW_STORE).text, "--secret-file",
                 recover->keys.secret, "--await-restore", "--allow-any-fs", "--log-retain=0",
                 "--log-level=error", self->zone[0] != '\0' ? "--zone" : NULL, self->zone,
                 (char *)NULL);
    (void)report_errno(program);
    return TRILITH_ERROR;
}

static bool build_store(struct recover *recover)
{
    if (!key_files_write(path_of(recover->work.path, "keys").text, &recover->keys)) return false;
    if (reserve_port(recover->listeners[0]) < 0 || reserve_port(recover->listeners[1]) < 0)
        return report_errno("a port of 127.0.0.1");

    const struct trilith_credentials_options credentials = {.secret_file = recover->keys.secret};
    /* The restore need not ask whether this node is open, which its address would not tell. */
    struct cli_options options = *recover->cli->options;
    options.allows_open = true;
    struct cli cli = {.endpoints = recover->listeners[0],
                      .given_credentials = &credentials,
                      .timeout_ms = recover->cli->timeout_ms,
                      .options = &options};
    if (!cli_open(&cli)) return false;

    struct pipeline node = {
        {{.run = run_node, .context = recover}}, .count = 1, .stop_ms = NODE_STOP_MS};
    pipeline_start(&node, -1, -1);
    while (!pipeline_has_ended(&node) &&
           probe_address(recover->listeners[0], &recover->responder) != PROBE_NODE)
        clock_sleep_ms(CLI_PAUSE_MS);
    bool is_restored =
        !pipeline_has_ended(&node) && restore_sources(&cli, &recover->sources) == TRILITH_OK;
    cli_close(&cli);

    /* All that the node has acknowledged is durable, however the node ends. */
    pipeline_stop(&node);
    return is_restored;
}

/* Writes the marker `secured` if it is needed. This precedes the exchange of the stores, so that no
 * crash leaves the new store without the marker. */
static bool maybe_mark_secured(const struct recover *recover)
{
    struct tl_fault fault;
    return !needs_marker(recover) ||
           data_dir_mark_secured(data_dir_path(recover->dir), &fault) == TL_OK ||
           report_fault(&fault);
}

static bool prepare_store(struct recover *recover)
{
    if (!check_silent(recover) || !check_space(recover)) return false;
    if (setenv("TMPDIR", recover->temp.path, 1) != 0) abort();
    if (!fetch_sources(recover)) return false;
    for (uint32_t i = 0; i < recover->sources.count; i++) {
        if (!describe_source(recover, &recover->sources.all[i])) return false;
    }

    /* The directory has told nothing about the size of the other sources. */
    const char *dir = data_dir_path(recover->dir);
    if (!check_free(dir, dir, recover->source_bytes_max + NODE_RESERVE_BYTES)) return false;

    /* The sources may have named further members, and a member may return at any time. */
    return check_silent(recover) && confirm(recover) && build_store(recover) &&
           check_silent(recover) && maybe_mark_secured(recover);
}

/* Runs the child process, whose end releases its memory and sockets. */
static int child_main(void *context)
{
    struct recover *recover = context;
    recover->others = json_object();
    recover->foreign = json_object();
    recover->unused = json_object();
    if (!(recover->has_data ? read_survivor : read_new_node)(recover)) return TRILITH_ERROR;
    if (recover->has_data && json_object_size(recover->others) == 0) return EXIT_ALONE;
    return prepare_store(recover) ? TRILITH_OK : TRILITH_ERROR;
}

/* ---- the data directory ---- */

static int is_used_name(const struct dirent *entry)
{
    const char *name = entry->d_name;
    return strcmp(name, ".") != 0 && strcmp(name, "..") != 0 && strcmp(name, "lost+found") != 0;
}

/* Gives a directory of root to the user of the package's service if it is empty, as the first start
 * of that service would. */
static bool maybe_give_to_service(const char *dir)
{
    const struct passwd *user = getpwnam(PACKAGE_USER);
    struct stat status;
    struct dirent **entries;
    if (user == NULL || geteuid() != 0 || lstat(dir, &status) != 0 || status.st_uid != 0)
        return true;
    int count = scandir(dir, &entries, is_used_name, NULL);
    if (count < 0) return report_errno(dir);
    for (int i = 0; i < count; i++) free(entries[i]);
    free(entries);
    return count > 0 || lchown(dir, user->pw_uid, user->pw_gid) == 0 || report_errno(dir);
}

/* Creates the directory of a new node, unless it exists or belongs on a missing volume. */
static bool create_dir(const struct recover *recover, const char *given)
{
    struct path parent, path;
    (void)snprintf(parent.text, sizeof parent.text, "%s", given);
    if (mkdir(dirname(parent.text), 0755) == 0) (void)chmod(parent.text, 0755);
    bool is_created = mkdir(given, 0700) == 0;
    if ((!is_created && errno != EEXIST) || realpath(given, path.text) == NULL)
        return report_errno(given);
    if (!cli_check_mounted(path.text)) {
        if (is_created) (void)rmdir(path.text);
        return false;
    }
    bool is_of_package =
        bytes_have_prefix(bytes_of(recover->config.path), bytes_of("/etc/trilith/"));
    return !is_of_package || maybe_give_to_service(path.text);
}

static bool find_dir(struct recover *recover, struct path *out_path)
{
    const struct cli *cli = recover->cli;
    const char *given = cli->options->sources.dirs[0];
    if (!node_config_read_own(cli->config_file, given == NULL || !recover->has_data,
                              &recover->config))
        return false;
    if (!recover->has_data && recover->config.address.data == NULL) {
        return report_error("the node's address is unknown; put your copy of /etc/trilith back, or "
                            "name the node's file with --config, or set TRILITH_ADDRESS");
    }

    if (given == NULL) given = (const char *)recover->config.data_dir.data;
    if (given == NULL) {
        return report_error(
            "this machine has no configured node; name the node's file with "
            "--config, or its data directory with --dir. See `trilith help recover`");
    }
    if (!recover->has_data && !create_dir(recover, given)) return false;
    return realpath(given, out_path->text) != NULL ||
           report_error("%s: %s%s", given, strerror(errno),
                        errno == ENOENT ? "; " NO_DATA_HINT : "");
}

/* Continues as the node's user. The new files thus get the right owner, and root follows no link
 * that this user has planted. */
static bool become_owner(const char *dir)
{
    struct stat status;
    if (stat(dir, &status) != 0) return report_errno(dir);
    /* The root of a volume may belong to root, and be writable for the node's group. */
    if (status.st_uid == 0) (void)lstat(path_of(dir, "lock").text, &status);
    if (status.st_uid == geteuid()) return true;

    const struct passwd *user = getpwuid(status.st_uid);
    gid_t group = user != NULL ? user->pw_gid : status.st_gid;
    int rc = user != NULL ? initgroups(user->pw_name, group) : setgroups(0, NULL);
    if (rc == 0) rc = setgid(group);
    if (rc == 0) rc = setuid(status.st_uid);
    if (rc != 0) return report_error("%s belongs to another user; run the command with sudo", dir);
    (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L); /* setuid() has reset this attribute. */
    return true;
}

/* Runs the child process with a folder for temporary files, and returns its exit code. */
static int run_child(struct recover *recover, const char *temp_dir)
{
    if (!temporary_folder_create(&recover->temp, temp_dir)) {
        (void)report_errno(temp_dir);
        return TRILITH_ERROR;
    }

    struct pipeline pipeline = {{{.run = child_main, .context = recover}}, .count = 1};
    bool is_json = recover->cli->format == CLI_FORMAT_JSON;
    pipeline_start(&pipeline, STDIN_FILENO, is_json ? STDERR_FILENO : STDOUT_FILENO);
    int code = pipeline_wait(&pipeline);
    temporary_folder_remove(&recover->temp);
    return code;
}

/* Builds the new store, puts it in place of the old one, and returns the child's exit code. The
 * folder has a new name, because the processes of a killed run may outlive its lock. */
static int replace_store(struct recover *recover, const char *work, enum tl_err *out_err,
                         struct tl_fault *out_fault)
{
    (void)mkdir(path_of(data_dir_path(recover->dir), DATA_DIR_RECOVERY).text, 0700);
    (void)mkdir(work, 0700); /* The next call notices a failure of either call. */
    *out_err = TL_OK;
    if (!temporary_folder_create(&recover->work, work)) {
        (void)report_errno(work);
        return TRILITH_ERROR;
    }

    const char *temp_dir = recover->cli->options->temp_dir;
    int code = run_child(recover, temp_dir != NULL ? temp_dir : work);
    if (code == TRILITH_OK)
        *out_err = data_dir_exchange(recover->dir, recover->work.path, out_fault);
    temporary_folder_remove(&recover->work);
    return code;
}

/* Sets the node's addresses, as far as they are known before its store or its view is read. */
static bool name_node(struct recover *recover)
{
    struct member *self = recover->self;
    const struct node_config *config = &recover->config;
    if (recover->has_data) {
        (void)snprintf(self->address, sizeof self->address, "%s", data_dir_address(recover->dir));
        return config->address.count == 0 ||
               strcmp((const char *)config->address.data, self->address) == 0 ||
               report_error("%s belongs to %s, but %s has the address %s. To use the data of "
                            "another address, "
                            "save it with `trilith backup --dir`, and pass that file",
                            data_dir_path(recover->dir), self->address, config->path,
                            (const char *)config->address.data);
    }

    char seed[2 * ADDRESS_BYTES_MAX];
    const char *port =
        config->peer_listen.count > 0 ? strrchr((char *)config->peer_listen.data, ':') : NULL;
    (void)snprintf(seed, sizeof seed, "%s%s%s", (const char *)config->address.data,
                   port != NULL ? "/" : "", port != NULL ? port + 1 : "");
    return address_parse_node(bytes_of(seed), self->address, self->peer_address,
                              ADDRESS_BYTES_MAX) == TL_OK ||
           report_error("%s: address or peer-listen is not a HOST:PORT", config->path);
}

/* Responds to the probes of other recoveries, where the node will listen. */
static void start_responder(struct recover *recover)
{
    const struct node_config *config = &recover->config;
    struct address address, listener;
    if (address_parse(bytes_of(recover->self->address), &address) != TL_OK) return;
    if (address_parse(strbuf_bytes(&config->listen), &listener) == TL_OK) {
        address = listener;
    } else if (config->listen.count > 0) { /* an IP address without a port */
        (void)snprintf(address.host, sizeof address.host, "%s", (const char *)config->listen.data);
    }

    /* A survivor's disk may be attached to another machine, whose address does not matter. */
    const char *problem = responder_start(&recover->responder, &address);
    if (problem != NULL && !recover->has_data) {
        report_warning("this machine cannot listen for %s (%s); check `address` in %s",
                       recover->self->address, problem, config->path);
    }
}

static void print_result(const struct recover *recover, bool is_recovered)
{
    const struct path seed = seed_of(recover->self);
    if (!is_recovered) {
        report_line("Nothing is left to recover, so no backup, archive or old member was checked.");
    } else if (recover->has_data) {
        report_line("The old store is in %s/" DATA_DIR_RECOVERY ".", data_dir_path(recover->dir));
    }
    report_line("%s is a cluster of one node. Start it.\n"
                "Then start the other nodes with empty data directories. Unless their view lists "
                "this node, replace it by `join = %s`; they would otherwise form an empty cluster.",
                recover->self->address, seed.text);

    if (recover->cli->format != CLI_FORMAT_JSON) return;
    json_t *root = json_pack("{s:s,s:s,s:b}", "address", recover->self->address, "join", seed.text,
                             "recovered", is_recovered);
    cli_print_json(root);
    json_decref(root);
}

static bool recover_locked(struct recover *recover)
{
    const char *dir = data_dir_path(recover->dir);
    const struct path work = path_of(dir, WORK_FOLDER);
    cli_remove_tree(work.text);
    start_responder(recover);
    struct tl_fault fault;
    enum tl_err err;
    int code = replace_store(recover, work.text, &err, &fault);
    cli_remove_tree(work.text);
    responder_stop(&recover->responder);

    if (err != TL_OK) return report_error("%s: %s; repeat this command", fault.file, fault.reason);
    if (code == EXIT_ALONE && recover->cli->options->recover.names_sources) {
        return report_error(
            "the node is already a cluster of one, so the sources were not read. If "
            "an earlier recovery has used them, start the node; otherwise see "
            "\"After a lost majority\" in the manual");
    }
    if (code == TRILITH_OK || code == EXIT_ALONE) {
        print_result(recover, code == TRILITH_OK);
        return true;
    }

    if (recover->has_data)
        return report_error("the node was not recovered; keep %s, whose data is unchanged", dir);
    (void)rmdir(path_of(dir, DATA_DIR_RECOVERY).text);
    data_dir_unmark_recovering(recover->dir);
    data_dir_discard(recover->dir);
    return report_error("the node was not recovered");
}

static bool open_dir(struct recover *recover)
{
    struct path dir;
    if (!find_dir(recover, &dir) || !become_owner(dir.text)) return false;

    /* The first call also finishes an interrupted exchange, during which there is no identity. */
    struct tl_fault fault;
    enum tl_err err = data_dir_open_to_recover(dir.text, &recover->dir, &fault);
    bool is_unused = err == TL_ERR_FOREIGN && !data_dir_is_created(dir.text);
    if (is_unused && !recover->has_data) {
        const char *address = (const char *)recover->config.address.data;
        err = data_dir_open(dir.text, address, true, &recover->dir, &fault);
    }
    if (err == TL_OK) return true;

    const char *hint = is_unused && recover->has_data ? "; " NO_DATA_HINT : "";
    return report_error("%s: %s%s", fault.file, fault.reason,
                        err == TL_ERR_IN_USE ? "; stop the node first" : hint);
}

/* Lists the sources other than the survivor. It opens the files, which the directory's owner may
 * not be able to. */
static bool open_sources(struct recover *recover)
{
    struct cli *cli = recover->cli;
    struct sources *sources = &recover->sources;
    (void)sources_collect(cli, cli->args_count, sources);
    uint32_t count = 0;
    for (uint32_t i = 0; i < sources->count; i++) {
        enum source_kind kind = sources->all[i].kind;
        if (kind == SOURCE_FILE || kind == SOURCE_ARCHIVE) sources->all[count++] = sources->all[i];
    }
    sources->count = count;

    for (uint32_t i = 0; i < count && sources->all[i].kind == SOURCE_FILE; i++) {
        if (source_fetch(cli, &sources->all[i]) != TRILITH_OK) return false;
    }
    pipeline_inherit_descriptors();
    return true;
}

int cli_recover(struct cli *cli)
{
    cli_protect_process();
    pipeline_prepare();
    struct recover recover = {.cli = cli,
                              .has_data = !cli->options->recover.has_no_data,
                              .self = shared_create(sizeof *recover.self)};
    bool is_open = open_sources(&recover) && open_dir(&recover) && name_node(&recover);
    pipeline_catch_signals();
    bool is_recovered = is_open && recover_locked(&recover);

    data_dir_close(recover.dir);
    sources_clear(&recover.sources);
    node_config_clear(&recover.config);
    shared_destroy(recover.self, sizeof *recover.self);
    return is_recovered ? TRILITH_OK : TRILITH_ERROR;
}
