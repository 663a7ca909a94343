/* verb_table.c - the table of verbs, from which the parser, the help, the suggestions and the shell
 * all work. */

#include <string.h>

#include "command.h"
#include "spelling.h"
#include "source/source.h"

#include "trilith/base/assert.h"

#define LONG_TIMEOUT_MS 30000u /* for verbs that must survive an election */
#define PURGE_TIMEOUT_MS 60000u
#define RECOVER_TIMEOUT_MS 120000u
#define RECOVER_FILES_MAX 32 /* Their descriptors have to be inherited by a pipeline. */

#define SOURCES_ALL (SOURCE_BIT(SOURCE_KINDS_COUNT) - 1)
/* An interrupted restore can be repeated only from data that does not change. */
#define SOURCES_AT_REST \
    (SOURCE_BIT(SOURCE_FILE) | SOURCE_BIT(SOURCE_DIR) | SOURCE_BIT(SOURCE_ARCHIVE))

#define OPTIONS_WRITE (OPTIONS_CONDITIONAL | BIT(OPTION_IDEMPOTENCY_KEY))
#define OPTIONS_EXPIRING (OPTIONS_WRITE | BIT(OPTION_TTL) | BIT(OPTION_LEASE))
#define OPTIONS_DELETE (OPTIONS_WRITE | OPTIONS_RANGE | BIT(OPTION_ALL) | BIT(OPTION_YES))
#define OPTIONS_WATCH                                                                   \
    (OPTIONS_RANGE | BIT(OPTION_SINCE) | BIT(OPTION_PREVIOUS) | BIT(OPTION_KEYS_ONLY) | \
     BIT(OPTION_LIMIT))
#define OPTIONS_READ (BIT(OPTION_CONSISTENCY) | BIT(OPTION_AT))
#define OPTIONS_SCAN                                                          \
    (OPTIONS_READ | OPTIONS_RANGE | BIT(OPTION_LIMIT) | BIT(OPTION_REVERSE) | \
     BIT(OPTION_KEYS_ONLY) | BIT(OPTION_COUNT) | BIT(OPTION_DELIMITER) |      \
     BIT(OPTION_INDEPENDENT_PAGES))
#define OPTIONS_BENCH                                                                      \
    (BIT(OPTION_MODE) | BIT(OPTION_CONNECTIONS) | BIT(OPTION_SECONDS) | BIT(OPTION_KEYS) | \
     BIT(OPTION_VALUE_BYTES) | BIT(OPTION_IDEMPOTENCY) | BIT(OPTION_NO_ROUTING))
#define OPTIONS_RIGHTS                                                                  \
    (BIT(OPTION_READ) | BIT(OPTION_WRITE) | BIT(OPTION_REPORT) | BIT(OPTION_READ_ALL) | \
     BIT(OPTION_WRITE_ALL) | BIT(OPTION_BACKUP) | BIT(OPTION_ADMIN))
#define OPTIONS_TOKEN_ADD \
    (OPTIONS_RIGHTS | BIT(OPTION_CERTIFICATE) | BIT(OPTION_ANY_CERTIFICATE) | BIT(OPTION_EXPIRES))
/* Every verb with sources accepts the options of all kinds, so that it can say which it takes. */
#define OPTIONS_SOURCE                                                         \
    (BIT(OPTION_DIR) | BIT(OPTION_ARCHIVE) | OPTIONS_HISTORY | OPTIONS_POINT | \
     BIT(OPTION_ALL_ENTRIES) | BIT(OPTION_IDENTITY) | BIT(OPTION_ETCD) |       \
     BIT(OPTION_ALLOW_CHANGES) | BIT(OPTION_TEMP_DIR))
#define OPTIONS_DAMAGE (BIT(OPTION_SALVAGE) | BIT(OPTION_STOP_BEFORE))
#define OPTIONS_PERIOD (OPTIONS_HISTORY | BIT(OPTION_SINCE) | BIT(OPTION_UNTIL))
#define OPTIONS_SYNC                                                                   \
    (BIT(OPTION_DRY_RUN) | BIT(OPTION_YES) | BIT(OPTION_DIFF) | BIT(OPTION_IN_STEPS) | \
     BIT(OPTION_ALLOW_EMPTY) | BIT(OPTION_SKIP_EXPIRING) | BIT(OPTION_EXCLUDE) |       \
     BIT(OPTION_MESSAGE) | BIT(OPTION_WAIT))
#define OPTIONS_ROLLBACK                                                              \
    (OPTIONS_SYNC | BIT(OPTION_TO) | BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION) | \
     BIT(OPTION_SKIP_LOST))
#define OPTIONS_LOG_SHOW (BIT(OPTION_GROUP) | BIT(OPTION_FROM) | BIT(OPTION_LIMIT))

static const char recover_notes[] =
    "Stop the node first, and start it afterwards. It is then a cluster of one node,\n"
    "which new nodes can join. Recover only one machine. A cluster with shards needs\n"
    "`trilith restore` instead.\n"
    "\n"
    "After a lost majority, run recover on a survivor. It takes the newest state of\n"
    "that node, the archive and the named files.\n"
    "\n"
    "After a total loss, put /etc/trilith back on a new machine, or name the node's\n"
    "file with --config. Then run recover with --without-data and a source.";

static const char restore_notes[] =
    "The cluster must never have stored a key. Start its nodes with --await-restore,\n"
    "so that they refuse clients until the restore is complete. Of several sources,\n"
    "the newest state is restored. Data with tokens needs a secured cluster, or\n"
    "--open. `trilith recover` needs no running cluster.";

static const char archive_notes[] =
    "The archive is a directory or an rclone remote that keeps scheduled backups\n"
    "and, optionally, the log. Its settings are in /etc/trilith/backup.conf or in\n"
    "the environment; trilith(1) lists all of them:\n"
    "\n"
    "    BACKUP_DESTINATION=/mnt/backups/trilith\n"
    "    BACKUP_INTERVAL=1h\n"
    "    BACKUP_RECIPIENTS=age1...\n"
    "    BACKUP_CONTINUOUS=yes\n"
    "\n"
    "BACKUP_RECIPIENTS encrypts the files. BACKUP_CONTINUOUS adds the log, with a\n"
    "restore point every ten seconds; the last seconds are thus not stored yet.\n"
    "\n"
    "systemd calls `archive run` from a timer, and keeps `archive follow`\n"
    "running. backup, verify, restore, export and recover read the archive with\n"
    "--archive, or with --until for the state of an earlier time.";

static const char versions_notes[] =
    "A rule keeps the last versions of each key, whatever else is written.\n"
    "`trilith history KEY` lists them, and `trilith get KEY --revision N` prints\n"
    "one. `trilith export --versions` writes a past state of a whole prefix.\n"
    "Versions are no audit log, because further writes displace them.";

static int run_version(struct cli *cli)
{
    (void)cli;
    (void)puts(argp_program_version);
    return TRILITH_OK;
}

/* Rows with the same name are adjacent, and a row without an action comes first among them. */
const struct verb verbs[] = {
    {"get", NULL, "KEY", "print a value", cli_get, 1, 1,
     .options = OPTIONS_READ | BIT(OPTION_REVISION), .heading = "Keys", .summary = "print a value",
     .examples = "get color\n"
                 "get color -o json"},
    {"put", NULL, "KEY [VALUE|-]",
     "store a value; if VALUE is - or is omitted, read it from standard input, which must not be "
     "empty",
     cli_put, 1, 2, .options = OPTIONS_EXPIRING | BIT(OPTION_KEEP_EXPIRY) | BIT(OPTION_TYPE),
     .summary = "store a value, optionally with a condition or a TTL",
     .examples = "put color blue\n"
                 "put session/7 alice --if-absent --ttl 30m\n"
                 "put session/7 bob --keep-expiry"},
    {"append", NULL, "KEY [VALUE|-]", "append bytes to a value, or an element to a JSON array",
     cli_append, 1, 2, .options = OPTIONS_EXPIRING | BIT(OPTION_TYPE),
     .examples = "append journal 'one more line'"},
    {"incr", NULL, "KEY", "add to an integer value", cli_incr, 1, 1,
     .options = OPTIONS_EXPIRING | BIT(OPTION_BY), .examples = "incr visits --by 10"},
    {"touch", NULL, "KEY", "give a key a new --ttl or --lease", cli_touch, 1, 1,
     .options = OPTIONS_EXPIRING, .examples = "touch color --ttl 1h"},
    {"delete", NULL, "[KEY]",
     "delete a key, a range of keys such as --prefix P, or all keys with --all", cli_delete, 0, 1,
     .options = OPTIONS_DELETE, .summary = "delete a key or a range",
     .examples = "delete color\n"
                 "delete --prefix session/"},
    {"del", NULL, "[KEY]", "the same as delete", cli_delete, 0, 1, .options = OPTIONS_DELETE,
     .examples = "del visits"},
    {"scan", NULL, "[PREFIX]",
     "list keys in order; raw output prints one line for each key, and escapes the values",
     cli_scan, 0, 1, .options = OPTIONS_SCAN, .summary = "list keys in order",
     .examples = "scan shop/ --limit 10\n"
                 "scan shop/ --count"},
    {"ls", NULL, "[PREFIX]", "the same as scan", cli_scan, 0, 1, .options = OPTIONS_SCAN,
     .examples = "ls shop/ --delimiter /"},
    {"du", NULL, "[PREFIX]", "show the number and the size of the keys in each folder", cli_du, 0,
     1, .options = BIT(OPTION_DELIMITER) | BIT(OPTION_CONSISTENCY), .examples = "du cfg/"},
    {"txn", NULL, "[JSON|FILE|-]", "execute a transaction", cli_txn, 0, 1,
     .options = BIT(OPTION_IDEMPOTENCY_KEY), .summary = "execute a transaction",
     .examples =
         "txn '{\"then\":[{\"op\":\"incr\",\"key\":\"a\"},{\"op\":\"incr\",\"key\":\"b\"}]}'\n"
         "txn '{\"if\":[{\"key\":\"a\",\"exists\":true}],\n"
         "    \"then\":[{\"op\":\"put\",\"key\":\"b\",\"value\":\"yes\"}]}'"},
    {"watch", NULL, "[KEY]", "print the changes of a key, of a range or of all keys", cli_watch, 0,
     1, .options = OPTIONS_WATCH, .summary = "print changes as they happen",
     .examples = "watch --prefix shop/"},
    {"history", NULL, "[KEY]",
     "list the versions of a key, or the recent deletions in a range; pass a listed revision to "
     "--revision, or a position to --at, to read that state",
     cli_history, 0, 1, .options = OPTIONS_RANGE | BIT(OPTION_DIFF),
     .summary = "list the versions of a key", .examples = "history color"},
    {"versions", "keep", "[PREFIX]",
     "keep the last --count versions of each key with this prefix, with their times and authors",
     cli_versions_keep, 1, 2,
     .options = BIT(OPTION_ALL) | BIT(OPTION_COUNT) | BIT(OPTION_DELETED_FOR) |
                BIT(OPTION_NO_WAIT) | BIT(OPTION_YES),
     .timeout_ms = LONG_TIMEOUT_MS, .summary = "see who changed a key, and put it back",
     .notes = versions_notes, .examples = "versions keep cfg/ --count 20"},
    {"versions", "list", "[PREFIX]", "list the rules, their states, and the size of their versions",
     cli_versions_list, 1, 2, .examples = "versions list"},
    {"versions", "changes", "PREFIX",
     "list who has changed the keys with this prefix, newest first", cli_versions_changes, 2, 2,
     .options = BIT(OPTION_SINCE) | BIT(OPTION_UNTIL) | BIT(OPTION_LIMIT),
     .examples = "versions changes cfg/ --since '2 days ago'"},
    {"versions", "revert", "KEY",
     "write the value and the content type of an earlier --revision again", cli_versions_revert, 2,
     2,
     .options = BIT(OPTION_REVISION) | BIT(OPTION_IF_MATCH) | BIT(OPTION_TTL) | BIT(OPTION_LEASE),
     .examples = "versions revert cfg/web.env --revision 812 --if-match 907"},
    {"versions", "rollback", "PREFIX", "the same as rollback", cli_rollback, 2, 2,
     .options = OPTIONS_ROLLBACK, .timeout_ms = LONG_TIMEOUT_MS,
     .examples = "versions rollback cfg/ --until 14:30"},
    {"versions", "purge", "[KEY]",
     "delete the earlier values of a key, or of all keys with a --prefix", cli_versions_purge, 1, 2,
     .options = BIT(OPTION_PREFIX) | BIT(OPTION_YES), .timeout_ms = PURGE_TIMEOUT_MS,
     .examples = "versions purge cfg/password"},
    {"checkpoint", NULL, "",
     "print the current position, which you can later pass to --at or --since", cli_checkpoint, 0,
     0, .examples = "checkpoint"},

    {"sync", NULL, "DIR|FILE PREFIX",
     "make the keys with this prefix equal to a directory, a file or another prefix, as a release",
     cli_sync, 1, 2,
     .options = OPTIONS_SYNC | BIT(OPTION_FORMAT) | BIT(OPTION_FROM) | BIT(OPTION_OVERWRITE) |
                BIT(OPTION_REPLACE_ALL) | BIT(OPTION_NO_GIT) | BIT(OPTION_ANY_NAMES),
     .timeout_ms = LONG_TIMEOUT_MS, .heading = "Configuration",
     .summary = "make a prefix equal to a directory or a file",
     .examples = "sync ./config cfg/ --dry-run\n"
                 "sync ./config cfg/ --yes --wait\n"
                 "sync app.env env/ --yes\n"
                 "sync --from staging/ cfg/"},
    {"releases", NULL, "PREFIX", "list the last syncs and rollbacks of this prefix", cli_releases,
     1, 1, .examples = "releases cfg/"},
    {"rollback", NULL, "PREFIX",
     "return all keys with this prefix to an earlier release or time, in one transaction",
     cli_rollback, 1, 1, .options = OPTIONS_ROLLBACK, .timeout_ms = LONG_TIMEOUT_MS,
     .summary = "return a prefix to an earlier release",
     .examples = "rollback cfg/\n"
                 "rollback cfg/ --to 12 --yes --wait"},
    {"hosts", NULL, "PREFIX",
     "list the mirrors that report, and whether they have the present state", cli_hosts, 1, 1,
     .summary = "show which hosts have applied a release", .examples = "hosts cfg/"},
    {"mirror", NULL, "PREFIX DIR [-- COMMAND...]",
     "write the keys with this prefix to DIR/current, and run a command after each change",
     cli_mirror, 2, 2,
     .options = BIT(OPTION_FOLLOW) | BIT(OPTION_MODE) | BIT(OPTION_ALLOW_EMPTY) |
                BIT(OPTION_CHECK) | BIT(OPTION_WAVE),
     .is_standalone = true, .runs_program = true, .summary = "keep a directory equal to a prefix",
     .examples = "mirror cfg/web/ /etc/web.d --follow -- systemctl reload web\n"
                 "mirror cfg/web/ web.d --follow --wave 2 --check ./check -- ./reload"},
    {"exec", NULL, "PREFIX... -- COMMAND...",
     "run a command with the keys of these prefixes as further environment variables; later "
     "prefixes win",
     cli_exec, 1, CLI_ARGS_MAX,
     .options = BIT(OPTION_ALLOW_EMPTY) | BIT(OPTION_OVERRIDE) | BIT(OPTION_CONSISTENCY),
     .is_standalone = true, .runs_program = true,
     .summary = "run a command with a prefix as its environment",
     .examples = "exec env/ -- ./server\n"
                 "exec env/base/ env/prod/ --override -- ./server"},

    {"lease", "grant", "", "create a lease with --ttl, and print its id", cli_lease, 1, 1,
     .options = BIT(OPTION_TTL) | BIT(OPTION_TAG) | BIT(OPTION_IDEMPOTENCY_KEY),
     .heading = "Leases and locks", .summary = "let several keys expire together",
     .examples = "lease grant --ttl 60s"},
    {"lease", "renew", "ID", "restart a lease's time to live", cli_lease, 2, 2,
     .examples = "lease renew 4711"},
    {"lease", "keep", "ID", "renew a lease until this command is interrupted", cli_lease, 2, 2,
     .examples = "lease keep 4711"},
    {"lease", "show", "ID", "print a lease's time to live, the time that is left, and its keys",
     cli_lease, 2, 2, .examples = "lease show 4711"},
    {"lease", "list", "", "list all leases", cli_lease, 1, 1, .examples = "lease list"},
    {"lease", "revoke", "ID", "end a lease, and delete its keys", cli_lease, 2, 2,
     .options = BIT(OPTION_IDEMPOTENCY_KEY), .examples = "lease revoke 4711"},
    {"lock", NULL, "KEY -- COMMAND...",
     "wait for a lock, run a command while holding it, and exit with the command's exit code",
     cli_lock, 1, 1, .options = BIT(OPTION_TTL) | BIT(OPTION_LOCK_VALUE), .runs_program = true,
     .summary = "run a command while holding a lock",
     .examples = "lock locks/report -- ./make-report\n"
                 "lock locks/report --timeout 0 -- ./make-report"},

    {"backup", NULL, "[SOURCE] FILE|-",
     "save all keys of the cluster or of another source in one file", cli_backup, 1, 2,
     .options = OPTIONS_SOURCE | OPTIONS_DAMAGE | BIT(OPTION_ALLOW_MISSING),
     .timeout_ms = LONG_TIMEOUT_MS, .sources = SOURCES_ALL & ~SOURCE_BIT(SOURCE_FILE),
     .heading = "Backup and export", .summary = "save all keys of the cluster, or of etcd",
     .examples = "backup monday.backup\n"
                 "backup --dir /var/lib/trilith db1.backup\n"
                 "backup --etcd http://10.0.0.1:2379 etcd.backup"},
    {"verify", NULL, "SOURCE", "check that a source can be restored; needs no cluster", cli_verify,
     0, CLI_ARGS_MAX, .options = OPTIONS_SOURCE | OPTIONS_DAMAGE, .timeout_ms = LONG_TIMEOUT_MS,
     .sources = SOURCES_ALL & ~SOURCE_BIT(SOURCE_CLUSTER),
     .summary = "check that a backup can be restored",
     .examples = "verify monday.backup\n"
                 "verify --archive"},
    {"restore", NULL, "SOURCE...", "load one or more sources into a new, empty cluster",
     cli_restore, 0, CLI_ARGS_MAX,
     .options = OPTIONS_SOURCE | OPTIONS_DAMAGE | BIT(OPTION_ALLOW_MISSING) |
                BIT(OPTION_ALLOW_TORN) | BIT(OPTION_OPEN),
     .timeout_ms = LONG_TIMEOUT_MS, .sources = SOURCES_AT_REST,
     .summary = "load backups into a new cluster", .notes = restore_notes,
     .examples = "restore monday.backup\n"
                 "restore --until '2026-01-05 14:30'\n"
                 "restore db1.backup db2.backup --archive"},
    {"recover", NULL, "[SOURCE...]",
     "after a lost majority or a total loss, make this machine's stopped node a new cluster",
     cli_recover, 0, RECOVER_FILES_MAX,
     .options = OPTIONS_SOURCE | BIT(OPTION_WITHOUT_DATA) | BIT(OPTION_NO_ARCHIVE) |
                BIT(OPTION_YES) | BIT(OPTION_OPEN),
     .timeout_ms = RECOVER_TIMEOUT_MS, .sources = SOURCES_AT_REST, .is_offline = true,
     .is_standalone = true, .summary = "start again after a lost majority or a total loss",
     .notes = recover_notes,
     .examples = "recover\n"
                 "recover --without-data --archive\n"
                 "recover --without-data monday.backup"},
    {"archive", "run", "", "make a backup if one is due, and delete the expired files",
     cli_archive_run, 1, 1, .options = BIT(OPTION_BACKUP_CONFIG) | BIT(OPTION_FORCE),
     .is_offline = true, .is_standalone = true,
     .summary = "make and list scheduled backups, and archive the log", .notes = archive_notes,
     .examples = "archive run --force"},
    {"archive", "follow", "", "store the log continuously, until a signal arrives",
     cli_archive_follow, 1, 1, .options = BIT(OPTION_BACKUP_CONFIG), .is_offline = true,
     .is_standalone = true, .examples = "archive follow"},
    {"archive", "list", "", "list the stored backups, and the periods that can be restored",
     cli_archive_list, 1, 1, .options = OPTIONS_PERIOD | BIT(OPTION_POINTS), .is_offline = true,
     .examples = "archive list"},
    {"archive", "changes", "", "list when the keys with a --prefix were changed or deleted",
     cli_archive_changes, 1, 1,
     .options = OPTIONS_PERIOD | BIT(OPTION_PREFIX) | BIT(OPTION_IDENTITY) | BIT(OPTION_TEMP_DIR),
     .is_offline = true, .examples = "archive changes --prefix shop/ --since '2 hours ago'"},
    {"archive", "record", "DESTINATION",
     "tell the cluster of a backup that your own script has stored", cli_schedule, 2, 2,
     .options = BIT(OPTION_NAME) | BIT(OPTION_BYTES) | BIT(OPTION_DURATION) | BIT(OPTION_INTERVAL),
     .examples = "archive record /mnt/backups --name nightly --bytes 52000"},
    {"archive", "forget", "[NAME]", "stop monitoring a destination that is no longer used",
     cli_schedule, 1, 2, .options = BIT(OPTION_LOG), .examples = "archive forget nightly"},
    {"export", NULL, "[SOURCE] FILE|-",
     "write all keys or a range as lines of JSON, or all keys as a snapshot for etcd", cli_export,
     1, 2,
     .options = OPTIONS_READ | OPTIONS_RANGE | OPTIONS_SOURCE | OPTIONS_DAMAGE |
                BIT(OPTION_INDEPENDENT_PAGES) | BIT(OPTION_FORMAT) | BIT(OPTION_OPEN) |
                BIT(OPTION_VERSIONS) | BIT(OPTION_SKIP_EXPIRING) | BIT(OPTION_SKIP_LOST),
     .timeout_ms = LONG_TIMEOUT_MS, .sources = SOURCES_ALL,
     .summary = "write present or earlier keys as JSON, or for etcd",
     .examples = "export --prefix shop/ shop.jsonl\n"
                 "export monday.backup --prefix shop/ -\n"
                 "export --until '2 hours ago' --prefix shop/ -\n"
                 "export --versions --until 'yesterday 14:30' --prefix cfg/ -\n"
                 "export --format etcd snapshot.db"},
    {"import", NULL, "FILE|-",
     "check a whole file, and then write its keys into the cluster; reads an export, JSON, .env, "
     "and the output of `etcdctl get -w json` and `consul kv export`",
     cli_import, 1, 1,
     .options = BIT(OPTION_IF_ABSENT) | BIT(OPTION_LEASED) | BIT(OPTION_NO_ROUTING) |
                BIT(OPTION_ADD_PREFIX) | BIT(OPTION_DRY_RUN) | BIT(OPTION_FORMAT) |
                BIT(OPTION_TEMP_DIR),
     .timeout_ms = LONG_TIMEOUT_MS,
     .summary = "read keys from an export, JSON, .env, etcd or Consul",
     .examples = "import --if-absent shop.jsonl"},

    {"status", NULL, "",
     "show the nodes, and how many more may fail; exits with 5 while writes are refused",
     cli_status, 0, 0, .options = BIT(OPTION_GROUP) | BIT(OPTION_ALL), .heading = "The cluster",
     .summary = "show the nodes, and how many more may fail",
     .examples = "status -e 10.0.0.1:8081,10.0.0.2:8081"},
    {"events", NULL, "", "list elections, lost members, moved replicas, full disks and repairs",
     cli_events, 0, 0, .options = BIT(OPTION_LIMIT),
     .summary = "list elections, lost members and repairs", .examples = "events --limit 20"},
    {"shards", NULL, "", "show each shard's members, leaders, number of keys and size", cli_shards,
     0, 0, .options = BIT(OPTION_TABLETS) | BIT(OPTION_ALL), .examples = "shards --tablets"},
    {"reshard", NULL, "N", "divide the live nodes and the keys into N shards", cli_reshard, 1, 1,
     .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT), .summary = "change the number of shards",
     .examples = "reshard 4 --dry-run"},
    {"members", NULL, "", "list the members of the cluster", cli_members, 0, 0,
     .summary = "list, add, remove and drain nodes", .examples = "members"},
    {"members", "list", "", "the same as members", cli_members, 1, 1, .examples = "members list"},
    {"members", "add", "ADDRESS", "add the node at ADDRESS, and wait until it is ready",
     cli_members, 2, 2, .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT),
     .examples = "members add 10.0.0.4:8081"},
    {"members", "remove", "ADDRESS",
     "remove a node, and wait until you can turn it off; its data directory cannot be used again",
     cli_members, 2, 2, .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT),
     .examples = "members remove 10.0.0.4:8081"},
    {"members", "keep", "ADDRESS", "cancel a removal that is still in progress", cli_members, 2, 2,
     .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT),
     .examples = "members keep 10.0.0.4:8081"},
    {"members", "drain", "ADDRESS",
     "stop a node from being a leader, and wait until other nodes have taken over", cli_members, 2,
     2, .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT),
     .examples = "members drain 10.0.0.4:8081"},
    {"members", "undrain", "ADDRESS", "let a drained node lead again", cli_members, 2, 2,
     .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_NO_WAIT),
     .examples = "members undrain 10.0.0.4:8081"},
    {"members", "pause-replacement", "",
     "pause the automatic replacement of dead nodes, for example during maintenance", cli_members,
     1, 1, .options = BIT(OPTION_FOR), .examples = "members pause-replacement --for 2h"},
    {"members", "can-stop", "[ADDRESS]",
     "check whether you can stop a node without losing a quorum; exits with 0 if so", cli_can_stop,
     1, 2, .options = BIT(OPTION_ZONE), .examples = "members can-stop 10.0.0.4:8081"},
    {"leader", "transfer", "[ADDRESS]",
     "make the node at ADDRESS the leader; without ADDRESS, choose the most suitable voter",
     cli_leader, 1, 2, .options = BIT(OPTION_DRY_RUN) | BIT(OPTION_GROUP),
     .examples = "leader transfer 10.0.0.2:8081"},
    {"read-only", "on", "",
     "refuse all changes of keys and new leases, for example during a move; reads, watches, "
     "backups, renewals and expiry continue",
     cli_read_only, 1, 1, .options = BIT(OPTION_MESSAGE),
     .examples = "read-only on --message 'moving to db4 until 14:00'"},
    {"read-only", "off", "", "accept writes again", cli_read_only, 1, 1,
     .examples = "read-only off"},
    {"upgrade", "finish", "",
     "enable the new formats once all members are upgraded; older versions cannot be "
     "started afterwards",
     cli_upgrade, 1, 1, .examples = "upgrade finish"},

    {"init", NULL, "DIR",
     "create the cluster's secret in DIR, unless it is already there, and derive the clients' "
     "ca.pem and root.token from it",
     cli_init, 1, 1, .is_offline = true, .heading = "Security",
     .summary = "create a cluster's secret, for TLS and tokens", .examples = "init keys"},
    {"secret", "wait", "FILE",
     "wait until every member has switched to this secret file: it uses the first line, accepts "
     "exactly the lines of the file, and has no outdated connection left",
     cli_secret_wait, 2, 2, .examples = "secret wait keys/secret"},
    {"token", "add", "NAME", "create a token with the given rights, and print it", cli_token, 2, 2,
     .options = OPTIONS_TOKEN_ADD, .summary = "add, list, change and remove access tokens",
     .examples = "token add shop --write shop/ --read config/ --expires 90d"},
    {"token", "list", "", "list all tokens and users, their roles, and the blocked names",
     cli_token, 1, 1, .examples = "token list"},
    {"token", "set", "NAME",
     "add rights to a token, or replace them with --replace; its text stays valid", cli_token, 2, 2,
     .options = OPTIONS_RIGHTS | BIT(OPTION_REPLACE),
     .examples = "token set shop --report config/"},
    {"token", "rotate", "NAME",
     "replace a token's text, and print the new one; the old text stays valid for the time given "
     "by --overlap",
     cli_token, 2, 2, .options = BIT(OPTION_OVERLAP) | BIT(OPTION_EXPIRES),
     .examples = "token rotate shop --overlap 1h"},
    {"token", "remove", "[NAME]", "revoke a token; exits with 5 if a member is lagging", cli_token,
     1, 2, .options = BIT(OPTION_EXPIRED), .examples = "token remove shop"},
    {"token", "block", "NAME", "exclude certificates with this common name from --any-certificate",
     cli_token, 2, 2, .examples = "token block shop"},
    {"token", "unblock", "NAME",
     "allow a name again after it was blocked, or after its token was removed", cli_token, 2, 2,
     .examples = "token unblock shop"},

    {"scrub", NULL, "", "check all stored data of all members now", cli_scrub, 0, 0,
     .heading = "Storage", .examples = "scrub"},
    {"defrag", NULL, "",
     "rewrite the tables, one replica at a time, to return their free space to the file system",
     cli_defrag, 0, 0, .options = BIT(OPTION_GROUP), .examples = "defrag"},
    {"log", "show", "", "show the newest entries of the log, or the entries starting at --from",
     cli_log, 1, 1, .options = OPTIONS_LOG_SHOW, .examples = "log show --limit 5"},
    {"log", "verify", "",
     "check the hash chain of one node's log; with --all, check the log of every member", cli_log,
     1, 1, .options = BIT(OPTION_GROUP) | BIT(OPTION_ALL), .examples = "log verify --all"},
    {"inspect", NULL, "DIR", "check the data directory of a stopped node", cli_inspect, 1, 1,
     .is_offline = true, .examples = "inspect data/127.0.0.1_8081"},

    {"fault", "failProcess", "", "kill the node, as by SIGKILL", cli_fault, 1, 1,
     .heading = "Faults, for a node with --enable-fault-injection",
     .examples = "fault failProcess"},
    {"fault", "failLink", "ADDRESS|PORT", "drop all traffic with another node", cli_fault, 2, 2,
     .examples = "fault failLink 8082"},
    {"fault", "fixLink", "ADDRESS|PORT", "restore the traffic with another node", cli_fault, 2, 2,
     .examples = "fault fixLink 8082"},
    {"fault", "pause", "TIME", "stop the node's event loop for TIME", cli_fault, 2, 2,
     .examples = "fault pause 2s"},
    {"fault", "slowDisk", "TIME", "delay each log flush by TIME; 0 ends the delay", cli_fault, 2, 2,
     .examples = "fault slowDisk 50ms"},
    {"fault", "fullDisk", "on|off", "treat the node's file system as full", cli_fault, 2, 2,
     .examples = "fault fullDisk on"},
    {"fault", "fixAll", "", "restore all links and the disk of the node", cli_fault, 1, 1,
     .examples = "fault fixAll"},
    {"fault", "print", "WHAT",
     "print blockchain (bc), kvstore (kv), depth, requestQueue (rq), serverList (sl) or "
     "brokenLinks (bl)",
     cli_fault, 2, 2, .examples = "fault print serverList"},

    {"shell", NULL, "", "start an interactive shell", cli_shell, 0, 0, .is_standalone = true,
     .heading = "Tools", .summary = "start an interactive shell",
     .examples = "shell -e 10.0.0.1:8081"},
    {"demo", NULL, "", "start a temporary local cluster and a shell for it", cli_demo, 0, 0,
     .options = BIT(OPTION_NODES) | BIT(OPTION_SHARDS) | BIT(OPTION_SECURE), .is_offline = true,
     .is_standalone = true, .summary = "start a temporary local cluster and a shell for it",
     .examples = "demo\n"
                 "demo --shards 2"},
    {"bench", NULL, "", "measure throughput and latency, using temporary keys", cli_bench, 0, 0,
     .options = OPTIONS_BENCH, .summary = "measure throughput and latency",
     .examples = "bench --mode mixed --seconds 30s"},
    {"help", NULL, "[VERB [ACTION]]",
     "show the options and examples of a verb; `help all` describes all verbs", cli_help, 0, 2,
     .is_offline = true,
     .examples = "help members add\n"
                 "help all"},
    {"version", NULL, "", "print the version", run_version, 0, 0, .is_offline = true,
     .examples = "version"},
    {},
};

const struct verb *verb_find(const char *name, const char *action)
{
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (strcmp(name, verb->name) != 0) continue;
        if (action == NULL || (verb->action != NULL && strcmp(action, verb->action) == 0)) {
            return verb;
        }
    }
    return NULL;
}

bool verb_has_actions(const char *name)
{
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->action != NULL && strcmp(name, verb->name) == 0) return true;
    }
    return false;
}

const char *verb_suggest(const char *typed)
{
    /* Verbs of other programs. By spelling alone, `get` would be suggested for `set`. */
    static const struct {
        const char *theirs, *ours;
    } synonyms[] = {{"set", "put"}, {"rm", "delete"}, {"remove", "delete"}, {"list", "scan"}};
    for (size_t i = 0; i < TL_COUNT_OF(synonyms); i++) {
        if (strcmp(typed, synonyms[i].theirs) == 0) return synonyms[i].ours;
    }
    struct spelling spelling = {.typed = typed};
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        spelling_offer(&spelling, verb->name);
    }
    return spelling.best;
}

const char *verb_suggest_action(const char *name, const char *typed)
{
    struct spelling spelling = {.typed = typed};
    for (const struct verb *verb = verbs; verb->name != NULL; verb++) {
        if (verb->action != NULL && strcmp(name, verb->name) == 0) {
            spelling_offer(&spelling, verb->action);
        }
    }
    return spelling.best;
}
