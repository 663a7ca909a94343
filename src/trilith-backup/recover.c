/* recover.c - see recover.h.
 *
 *   lock -> old members -> files of the archive and the survivor -> confirmation
 *        -> restore through a temporary node -> exchange of the stores
 *
 * The old store is only read before the exchange, so any earlier interruption costs nothing. The
 * steps between the lock and the exchange run in a child process, whose files the parent removes
 * however the child ends.
 */

#include "recover.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <jansson.h>
#include <netinet/in.h>
#include <pwd.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "../trilith/admin/init.h"
#include "../trilith/common/node_config.h"
#include "report.h"
#include "trilith/backup/replay.h"
#include "trilith/base/size.h"
#include "trilith/store/library.h"

#define PROBE_TIMEOUT_MS 3000u
#define NODE_TIMEOUT_MS 120000u /* the limit of a request to the temporary node, and of its stop */
#define NODE_RESERVE_BYTES (UINT64_C(256) << 20) /* the free space that a node needs for writes */
#define TABLES_MAX 16u
#define WORK_FOLDER DATA_DIR_RECOVERY "/work"
#define NEW_STORE DATA_DIR_EXCHANGE "/" DATA_DIR_EXCHANGE_NEW
#define EXIT_ALONE 64 /* the child's exit code if the cluster has no other member */
#define DAMAGE_HINT "if it is damaged, see \"Salvaging a damaged directory\" in the manual"

struct path {
    char text[PATH_MAX];
};

struct recover {
    const struct recover_options *options;
    const struct settings *settings;
    struct read_options read;
    int fds[RECOVER_FILES_MAX]; /* the further files, which the directory's owner may not open */
    struct data_dir *dir;
    struct path work; /* this run's folder in the data directory */
    struct path temp; /* this run's folder for temporary files */

    /* These fields are used only by the child process. */
    struct member self;
    json_t *others;             /* the set of the other members' addresses */
    json_t *unused;             /* the set of the recorded destinations that are not read */
    char *inputs[CLI_ARGS_MAX]; /* the names of the files in `temp` that are restored */
    int inputs_count;
    struct key_files keys;
    char listeners[2][32]; /* the temporary node's addresses for clients and for peers */
};

static struct path path_of(const char *dir, const char *name)
{
    struct path path;
    if (snprintf(path.text, sizeof path.text, "%s/%s", dir, name) >= PATH_MAX) path.text[0] = '\0';
    return path;
}

static bool fail_errno(const char *what)
{
    return report_error("%s: %s", what, strerror(errno));
}

static bool fail_fault(const struct tl_fault *fault)
{
    return report_error("%s: %s", fault->file, fault->reason);
}

/* ---- the old members ---- */

static void add_others(struct recover *recover, const struct placement *placement)
{
    for (uint32_t i = 0; i < placement->members_count; i++) {
        const struct member *member = &placement->members[i].member;
        if (strcmp(member->address, data_dir_address(recover->dir)) != 0) {
            cli_json_put(recover->others, member->address, json_true());
        } else if (store_id_equal(&member->store_id, data_dir_store_id(recover->dir))) {
            recover->self = *member;
        }
    }
}

/* Reads the cluster's id and members from group 0, which is small. */
static bool read_members(struct recover *recover)
{
    static struct placement placement;
    struct replay_result result = {.placement = &placement};
    const struct path copy = path_of(recover->temp.text, "members");
    if (mkdir(copy.text, 0700) != 0) return fail_errno(copy.text);
    if (replay_group(recover->dir, 0, 0, copy.text, &result) != TL_OK || result.cut_index != 0)
        return report_error("%s: %s; " DAMAGE_HINT, result.fault.file, result.fault.reason);
    if (result.is_sharded)
        return report_error("the cluster has shards; see \"After a lost shard\" in the manual");
    if (result.is_restoring) return report_error("a restore into this cluster is not complete");

    add_others(recover, &placement);
    if (recover->self.address[0] == '\0')
        return report_error("this node is not a member of a cluster; expected a node with data");
    char id[HASH_TEXT_BYTES];
    store_id_format(&result.cluster_id, id);
    memcpy(recover->read.cluster, id, CLUSTER_DIGITS);
    return true;
}

/* Returns whether a node responds. An accepted connection or a server error would prove nothing,
 * because a proxy produces both for a dead node. */
static bool is_alive(const char *address)
{
    struct trilith_client *client = trilith_client_create(address, PROBE_TIMEOUT_MS);
    if (client == NULL) return false;
    struct trilith_response response;
    trilith_client_set_single_attempt(client);
    (void)trilith_request(client, "GET", "/livez", NULL, 0, NULL, false, &response);
    bool has_responded = response.http_status > 0 && response.http_status < 500;
    trilith_response_clear(&response);
    trilith_client_destroy(client);
    return has_responded;
}

static bool check_silent(const struct recover *recover)
{
    const char *address;
    json_t *value;
    json_object_foreach(recover->others, address, value)
    {
        if (!is_alive(address)) continue;
        return report_error("%s responds. If most members still have their data, start them: the "
                            "cluster then needs no recovery. Otherwise stop that node, and pass "
                            "the file of its `trilith backup --dir` if it has data",
                            address);
    }
    return true;
}

/* ---- the files to restore ---- */

static uint64_t env_bytes(const char *dir)
{
    struct stat status;
    return stat(path_of(dir, "data.mdb").text, &status) == 0 ? (uint64_t)status.st_blocks * 512 : 0;
}

static bool check_free(const char *dir, const char *name, uint64_t needed_bytes)
{
    struct statvfs status;
    if (statvfs(dir, &status) != 0) return fail_errno(dir);
    uint64_t free_bytes = (uint64_t)status.f_bavail * status.f_frsize;
    if (free_bytes >= needed_bytes) return true;
    return report_error("%s has %s of free space, and needs %s; enlarge it, or choose "
                        "a larger disk for the temporary files with --temp-dir",
                        name, size_text_of(free_bytes).text, size_text_of(needed_bytes).text);
}

/* Checks the space for each file, and for one table: first a temporary table, then the new one. */
static bool check_space(const struct recover *recover)
{
    const char *dir = data_dir_path(recover->dir), *temp_dir = recover->options->temp_dir;
    struct data_dir_table tables[TABLES_MAX];
    struct tl_fault fault;
    uint32_t count;
    if (data_dir_tables(recover->dir, tables, TABLES_MAX, &count, &fault) != TL_OK)
        return fail_fault(&fault);
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < TL_MIN(count, TABLES_MAX); i++) {
        char path[PATH_MAX];
        if (data_dir_table_path(recover->dir, tables[i], path, sizeof path, &fault) == TL_OK)
            bytes = TL_MAX(bytes, env_bytes(path));
    }
    bytes += env_bytes(path_of(dir, "log").text);

    uint64_t all_bytes = bytes * (2u + (recover->settings != NULL) + recover->options->files_count);
    if (temp_dir != NULL && !check_free(recover->temp.text, temp_dir, all_bytes)) return false;
    return check_free(dir, dir, (temp_dir != NULL ? bytes : all_bytes) + NODE_RESERVE_BYTES);
}

/* Adds a file to the restore, and returns its path. Messages show the name. */
static struct path add_file(struct recover *recover, const char *name)
{
    char *copy = strdup(name);
    TL_ASSERT(copy != NULL);
    recover->inputs[recover->inputs_count++] = copy;
    return path_of(recover->temp.text, name);
}

static bool copy_further_file(struct recover *recover, uint32_t i)
{
    const char *given = recover->options->files[i];
    char name[NAME_MAX];
    (void)snprintf(name, sizeof name, "file %u (%.200s)", i + 1, basename(given));
    int fd = creat(add_file(recover, name).text, 0600);
    bool is_copied = fd >= 0 && stage_copy(recover->fds[i], fd, NULL, NULL);
    if (!is_copied) (void)fail_errno(given);
    if (fd >= 0) (void)close(fd); /* The restore verifies the copy. */
    return is_copied;
}

static bool save_archive(struct recover *recover)
{
    int fd = creat(add_file(recover, "the archive").text, 0600);
    if (fd < 0) return fail_errno(recover->temp.text);
    recover->read.target.has_all_entries = true;
    int code = reader_run(verb_cat, recover->settings, &recover->read, recover->temp.text, fd);
    (void)close(fd); /* The restore verifies the file. */
    if (code == TRILITH_OK) return true;
    return report_error("the archive of cluster %s cannot be used; fix that, or add --no-archive, "
                        "which loses any writes that only the archive has",
                        recover->read.cluster);
}

static bool save_files(struct recover *recover)
{
    for (uint32_t i = 0; i < recover->options->files_count; i++) {
        if (!copy_further_file(recover, i)) return false;
    }
    if (recover->settings != NULL && !save_archive(recover)) return false;
    if (backup_save_dir(recover->dir, add_file(recover, "this node").text)) return true;
    return report_error("the data directory cannot be saved completely; " DAMAGE_HINT);
}

/* ---- the confirmation ---- */

/* Adds the destination of a schedule to the unused ones, unless the settings name it. A named
 * schedule counts even without a backup, because the files may lack the record of the first. The
 * unnamed schedule has only the path of its last backup. */
static void add_schedule(struct recover *recover, const struct schedule *schedule)
{
    const struct settings *settings = recover->settings;
    bool is_named = schedule->id.name[0] != '\0';
    const char *name = is_named ? schedule->id.name : schedule->last.destination;
    bool is_used = settings != NULL &&
                   (is_named ? strcmp(name, settings->name) == 0
                             : bytes_have_prefix(bytes_of(name), bytes_of(settings->destination)));
    if (name[0] != '\0' && !is_used) cli_json_put(recover->unused, name, json_true());
}

/* Adds the members and the schedules of a file, which may be newer than those that the survivor
 * knows. */
static bool examine_item(void *context, const struct backup_item *item)
{
    static struct placement placement;
    struct schedule schedule;
    struct row_header header;
    if (item->group != 0 || item->env_key.data[0] != ENV_KEY_ROW ||
        row_decode(item->value, true, &header) != TL_OK) {
        return true;
    }

    struct bytes key = bytes_skip(item->env_key, 1), value = row_value(item->value, &header);
    if (bytes_equal(key, bytes_of(PLACEMENT_KEY)) && placement_decode(value, &placement) == TL_OK)
        add_others(context, &placement);
    if (bytes_have_prefix(key, bytes_of(SCHEDULE_KEY)) &&
        schedule_decode(value, &schedule) == TL_OK)
        add_schedule(context, &schedule);
    return true;
}

/* Refuses the file of a damaged node, whose missing part may be newer than all other files. */
static bool check_complete(const struct backup_head *head, const char *name)
{
    bool has_keys = (head->groups & ~UINT32_C(1)) != 0;
    if (has_keys && !head->is_partial) return true;
    return report_error("%s lacks data that its node may have had; " DAMAGE_HINT
                        ", and otherwise leave the file out",
                        name);
}

static bool describe_file(struct recover *recover, const char *name)
{
    struct backup_input input;
    bool is_read = backup_input_open(&input, "recover", name) &&
                   backup_input_read(&input, "verify", examine_item, recover) &&
                   check_complete(&backup_reader_summary(input.reader)->head, name);
    if (is_read) {
        const struct backup_summary *summary = backup_reader_summary(input.reader);
        char time[BACKUP_TIME_TEXT_BYTES];
        backup_format_time(summary->states[1].time_us, time);
        report_line("From %s: %" PRIu64 " keys, last entry at %s.", name,
                    backup_keys_count(summary), time);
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
        if (recover->settings == NULL && !recover->options->omits_archive) {
            return report_error("the cluster has recorded backups in %s, but this machine has no "
                                "settings for them; supply /etc/trilith/backup.conf, or add "
                                "--no-archive, which loses any writes that only those backups have",
                                name);
        }
        report_line("The cluster has recorded backups in %s, which are not read.", name);
    }
    return true;
}

static bool confirm(struct recover *recover)
{
    for (int i = 0; i < recover->inputs_count; i++) {
        if (!describe_file(recover, recover->inputs[i])) return false;
    }
    if (!check_unused(recover)) return false;
    if (recover->settings == NULL) report_line("No archive is used.");
    report_line("Later writes and changes of tokens will be lost, even if they were acknowledged.\n"
                "If these members return or are recovered too, they form a second cluster:");
    const char *address;
    json_t *value;
    json_object_foreach(recover->others, address, value) report_line("  %s", address);
    report_line("Each of them that still has data must be among the files above; "
                "`trilith backup --dir` saves it.");

    if (recover->options->is_confirmed) return true;
    (void)fputs("Will they stay off until their data is deleted? [y/N] ", stderr);
    if (cli_read_yes()) return true;
    return report_error("expected the reply yes, or the option --yes");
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

/* Executes a node that has the survivor's addresses in its store, but listens on spare ports. Its
 * secret is new, so no client and no old member can use it. A store does not depend on a secret. */
static int run_node(void *context)
{
    const struct recover *recover = context;
    const struct member *self = &recover->self;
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
                 "--data-dir", path_of(recover->work.text, NEW_STORE).text, "--secret-file",
                 recover->keys.secret, "--await-restore", "--allow-any-fs", "--log-retain=0",
                 "--log-level=error", self->zone[0] != '\0' ? "--zone" : NULL, self->zone,
                 (char *)NULL);
    (void)fail_errno(program);
    return TRILITH_ERROR;
}

static bool build_store(struct recover *recover)
{
    if (!key_files_write(path_of(recover->work.text, "keys").text, &recover->keys)) return false;
    if (reserve_port(recover->listeners[0]) < 0 || reserve_port(recover->listeners[1]) < 0)
        return fail_errno("a port of 127.0.0.1");

    struct cli cli = {.endpoints = recover->listeners[0], .timeout_ms = NODE_TIMEOUT_MS};
    struct trilith_credentials_options credentials = {.secret_file = recover->keys.secret};
    if (!cli_open(&cli, NULL, &credentials)) return false;

    struct pipeline node = {
        {{.run = run_node, .context = recover}}, .count = 1, .stop_ms = NODE_TIMEOUT_MS};
    pipeline_start(&node, -1, -1);
    while (!pipeline_has_ended(&node) && !is_alive(recover->listeners[0]))
        clock_sleep_ms(BACKUP_PAUSE_MS);
    bool is_restored = !pipeline_has_ended(&node) &&
                       restore_files(&cli, recover->inputs, recover->inputs_count,
                                     (struct cli_restore){.allows_torn = false}) == TRILITH_OK;
    cli_close(&cli);

    /* All that the node has acknowledged is durable, however the node ends. */
    pipeline_stop(&node);
    return is_restored;
}

static bool prepare_store(struct recover *recover)
{
    if (!check_silent(recover) || !check_space(recover)) return false;
    if (setenv("TMPDIR", recover->temp.text, 1) != 0) abort();
    if (!save_files(recover)) return false;
    if (chdir(recover->temp.text) != 0) return fail_errno(recover->temp.text);
    if (!confirm(recover) || !build_store(recover)) return false;

    /* A member may have returned meanwhile, and the files may have named further members. */
    return check_silent(recover);
}

/* Runs the child process, whose end releases its memory and sockets. */
static int child_main(void *context)
{
    struct recover *recover = context;
    recover->others = json_object();
    recover->unused = json_object();
    if (!read_members(recover)) return TRILITH_ERROR;
    bool is_alone = json_object_size(recover->others) == 0;
    if (!is_alone && !prepare_store(recover)) return TRILITH_ERROR;

    report_line("New nodes whose view lacks this node would form an empty cluster. Give them "
                "`join = %s` instead.",
                seed_of(&recover->self).text);
    return is_alone ? EXIT_ALONE : TRILITH_OK;
}

/* ---- the data directory ---- */

static bool find_dir(const char *given, struct path *out_path)
{
    struct node_config config = {.path = ""};
    if (given == NULL) given = getenv("TRILITH_DATA_DIR");
    /* Among several nodes of a machine, only the operator can choose. */
    if (given == NULL && node_config_read(NULL, &config) &&
        strcmp(config.path, NODE_CONFIG_PATH) == 0) {
        given = (const char *)config.data_dir.data;
    }
    bool is_found = given != NULL && realpath(given, out_path->text) != NULL;
    if (given == NULL) (void)report_error("expected the data directory in --dir");
    if (given != NULL && !is_found) (void)fail_errno(given);
    node_config_clear(&config);
    return is_found;
}

/* Continues as the node's user. The new files thus get the right owner, and root follows no link
 * that this user has planted. */
static bool become_owner(const char *dir)
{
    struct stat status;
    if (stat(dir, &status) != 0) return fail_errno(dir);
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

/* Creates a folder with a new name, because the processes of a killed run may outlive its lock. */
static bool make_folder(const char *parent, struct path *out_path)
{
    struct path path = path_of(parent, "trilith-XXXXXX");
    if (mkdtemp(path.text) != NULL && realpath(path.text, out_path->text) != NULL) return true;
    return fail_errno(parent);
}

/* Runs the child process in new folders, and returns its exit code. */
static int run_child(struct recover *recover, const char *work)
{
    const char *temp_dir = recover->options->temp_dir;
    (void)mkdir(path_of(data_dir_path(recover->dir), DATA_DIR_RECOVERY).text, 0700);
    (void)mkdir(work, 0700); /* make_folder() reports a failure of either call. */
    if (!make_folder(work, &recover->work)) return TRILITH_ERROR;
    if (!make_folder(temp_dir != NULL ? temp_dir : work, &recover->temp)) return TRILITH_ERROR;

    struct pipeline pipeline = {{{.run = child_main, .context = recover}}, .count = 1};
    pipeline_start(&pipeline, STDIN_FILENO, STDOUT_FILENO);
    int code = pipeline_wait(&pipeline);
    cli_remove_tree(recover->temp.text);
    return code;
}

static bool recover_locked(struct recover *recover)
{
    const char *dir = data_dir_path(recover->dir);
    const struct path work = path_of(dir, WORK_FOLDER);
    cli_remove_tree(work.text);
    int code = run_child(recover, work.text);
    struct tl_fault fault;
    enum tl_err err = TL_OK;
    if (code == TRILITH_OK) err = data_dir_exchange(recover->dir, recover->work.text, &fault);
    cli_remove_tree(work.text);

    if (err != TL_OK) return report_error("%s: %s; repeat this command", fault.file, fault.reason);
    if (code == EXIT_ALONE && recover->options->files_count > 0) {
        return report_error("the node is already a cluster of one, so the files were not read. If "
                            "an earlier recovery has used them, start the node; otherwise see "
                            "\"After a lost majority\" in the manual");
    }
    if (code == EXIT_ALONE) {
        report_line("Nothing is left to recover, so no backup, archive or old member was checked.");
    } else if (code == TRILITH_OK) {
        report_line("The old store is in %s/" DATA_DIR_RECOVERY ".", dir);
    } else {
        return report_error("the node was not recovered; keep %s, whose data is unchanged", dir);
    }
    report_line("%s is a cluster of one node. Start it.", data_dir_address(recover->dir));
    return true;
}

static bool open_all(struct recover *recover)
{
    for (uint32_t i = 0; i < recover->options->files_count; i++) {
        const char *name = recover->options->files[i];
        recover->fds[i] = strcmp(name, "-") == 0 ? STDIN_FILENO : open(name, O_RDONLY);
        if (recover->fds[i] < 0) return fail_errno(name);
    }
    pipeline_inherit_descriptors();

    struct path dir;
    struct tl_fault fault;
    if (store_check_library(&fault) != TL_OK) return report_error("%s", fault.reason);
    if (!find_dir(recover->options->dir, &dir) || !become_owner(dir.text)) return false;
    enum tl_err err = data_dir_open_to_recover(dir.text, &recover->dir, &fault);
    if (err == TL_OK) return true;
    return report_error("%s: %s%s", fault.file, fault.reason,
                        err == TL_ERR_IN_USE ? "; stop the node first" : "");
}

int verb_recover(const struct recover_options *options, const struct settings *settings,
                 const struct read_options *read)
{
    struct recover recover = {.options = options, .settings = settings, .read = *read};
    if (!open_all(&recover)) return TRILITH_ERROR;
    bool is_recovered = recover_locked(&recover);
    data_dir_close(recover.dir);
    return is_recovered ? TRILITH_OK : TRILITH_ERROR;
}
