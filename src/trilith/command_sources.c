/* command_sources.c - the rules for the sources that a command names; see source/source.h. */

#include "archive/settings.h"
#include "command.h"
#include "common/timestamp.h"
#include "source/source.h"

#include "trilith/base/hints.h"

#define OPTIONS_IMPLYING (BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION) | BIT(OPTION_ALL_ENTRIES))
#define OPTIONS_OF_ARCHIVE (OPTIONS_HISTORY | BIT(OPTION_IDENTITY))
#define OPTIONS_OF_DIR (BIT(OPTION_SALVAGE) | BIT(OPTION_STOP_BEFORE))
#define OPTIONS_SKIP (BIT(OPTION_SKIP_EXPIRING) | BIT(OPTION_SKIP_LOST))

/* Returns the name of the first given option of the set, or NULL. */
static const char *find_given(const struct cli_command *command, option_set set)
{
    for (const struct argp_option *option = command_options; option->name != NULL; option++) {
        if (option->key > OPTION_TIMEOUT && (command->given & set & BIT(option->key)) != 0)
            return option->name;
    }
    return NULL;
}

/* Refuses the command if it has an option of the set. `rule` continues the option's name. */
static bool check_absent(struct cli_command *command, option_set set, const char *rule)
{
    const char *name = find_given(command, set);
    return name == NULL || command_refuse(command, "--%s %s", name, rule);
}

/* Returns the number of arguments that are sources. The last one of backup and export is the
 * output. */
static int count_files(const struct cli_command *command)
{
    const struct verb *verb = command->verb;
    return command->cli->args_count - (verb->run == cli_backup || verb->run == cli_export);
}

bool command_has_source(const struct cli_command *command)
{
    const struct cli_sources *options = &command->options.sources;
    return command->verb->sources != 0 && (count_files(command) > 0 || options->dirs_count > 0 ||
                                           options->has_archive || options->etcd_url != NULL);
}

bool command_uses_archive(const struct cli_command *command)
{
    return command->verb->sources != 0 ? command->options.sources.has_archive
                                       : (command->verb->options & BIT(OPTION_BACKUP_CONFIG)) != 0;
}

/* ---- the kinds ---- */

static const char *find_alternative(const struct verb *verb, enum source_kind kind)
{
    if (kind == SOURCE_FILE) return "a backup is an ordinary file, which cp copies";
    if (verb->run == cli_verify) return "`trilith scrub` checks the data of the running cluster";
    if (kind == SOURCE_ETCD) return "`trilith backup --etcd URL FILE` saves etcd in a backup file";
    return "`trilith backup FILE` saves a running cluster in a backup file";
}

static bool refuse_kind(struct cli_command *command, enum source_kind refused)
{
    const struct verb *verb = command->verb;
    struct strbuf list = {};
    for (enum source_kind kind = 0; kind < SOURCE_KINDS_COUNT; kind++) {
        if ((verb->sources & SOURCE_BIT(kind)) == 0) continue;
        const char *separator = verb->sources >> (kind + 1) == 0 ? " or " : ", ";
        strbuf_printf(&list, "%s%s", list.count > 0 ? separator : "", source_describe(kind));
    }

    bool is_missing = refused == SOURCE_CLUSTER && verb->run != cli_recover;
    (void)command_refuse(command, "%s%s does not read %s; it takes %s",
                         is_missing ? "no source is named, and " : "", verb->name,
                         refused == SOURCE_ETCD ? "etcd" : source_describe(refused),
                         (const char *)list.data);
    strbuf_clear(&list);
    command->hint = find_alternative(verb, refused);
    return false;
}

/* ---- recover ---- */

/* Checks the options of recover, and adds the archive to the sources of a survivor. */
static bool check_recover(struct cli_command *command)
{
    const struct cli *cli = command->cli;
    struct cli_options *options = &command->options;
    if (cli->endpoints != NULL) return refuse_kind(command, SOURCE_CLUSTER);
    if (options->sources.dirs_count > 1) {
        return command_refuse(command, "recover takes one --dir, which is that of this node; pass "
                                       "the files of `trilith backup --dir` for other nodes");
    }
    if (options->recover.omits_archive &&
        !check_absent(command, BIT(OPTION_ARCHIVE) | OPTIONS_IMPLYING | BIT(OPTION_AT),
                      "and --no-archive exclude each other")) {
        return false;
    }

    options->recover.names_sources = cli->args_count > 0 || options->sources.has_archive;
    if (options->recover.has_no_data) {
        return options->recover.names_sources || options->sources.etcd_url != NULL ||
               command_refuse(command, "--without-data needs a source: --archive, or backup files");
    }

    /* An operator who gives an option of the archive expects that the archive is used. */
    options->sources.has_archive |=
        !options->recover.omits_archive &&
        (find_given(command, OPTIONS_OF_ARCHIVE) != NULL || settings_exist());
    return check_absent(command, OPTIONS_POINT | BIT(OPTION_CLUSTER),
                        "needs --without-data, because a survivor recovers the newest state of its "
                        "own cluster; `trilith restore` also restores an earlier state");
}

/* ---- the options of the kinds ---- */

/* Refuses a time that moves with the clock. The state that `verify` has approved for the same words
 * would be earlier than the one that is restored, and might be the last before a mistake. */
static bool check_absolute(struct cli_command *command)
{
    const char *text = command->options.archive.until_text;
    bool is_restoring = command->verb->run == cli_restore || command->verb->run == cli_recover;
    if (!is_restoring || text == NULL || timestamp_is_absolute(text)) return true;
    command->hint = "`trilith verify --until TIME` accepts any time, and prints the one to use";
    return command_refuse(command,
                          "%s takes only a time with a date, because \"%.60s\" means another "
                          "moment whenever it is typed",
                          command->verb->name, text);
}

static bool check_point(struct cli_command *command, uint32_t sources_count)
{
    option_set points = command->given & OPTIONS_POINT;
    if ((points & (points - 1)) != 0)
        return command_refuse(command, "expected only one of --at, --until and --until-revision");

    /* A restore takes the newest state of its sources, so an earlier time would have no effect.
     * With --at, the user bypasses a damaged file. */
    const option_set times = BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION);
    if (sources_count > 1 && !check_absent(command, times, "needs the archive as the only source"))
        return false;

    if (!check_absolute(command)) return false;

    /* Beside other sources, the archive contributes all entries, and the journals by which the
     * sources are compared. A recovery has no shards, so it needs no restore point either. */
    struct cli_archive *archive = &command->options.archive;
    archive->has_all_entries |=
        sources_count > 1 || (command->verb->run == cli_recover && points == 0);
    return !archive->has_all_entries ||
           check_absent(command, times, "and --all-entries exclude each other");
}

static bool check_source_options(struct cli_command *command, uint32_t sources_count)
{
    const struct verb *verb = command->verb;
    const struct cli_options *options = &command->options;
    bool is_cluster = !command_has_source(command);
    if (options->sources.dirs_count == 0 && !check_absent(command, OPTIONS_OF_DIR, "needs --dir"))
        return false;

    if (options->sources.etcd_url == NULL &&
        !check_absent(command, BIT(OPTION_ALLOW_CHANGES), "needs --etcd")) {
        return false;
    }
    if (verb->run == cli_export && !options->exports_etcd &&
        !check_absent(command, BIT(OPTION_OPEN), "needs --format etcd")) {
        return false;
    }

    option_set of_cluster = BIT(OPTION_CONSISTENCY);
    if (verb->run == cli_backup) of_cluster |= BIT(OPTION_ALLOW_MISSING);
    if (!is_cluster && !check_absent(command, of_cluster, "applies only to the running cluster"))
        return false;

    if (options->exports_etcd &&
        !check_absent(command, OPTIONS_RANGE | of_cluster | (is_cluster ? BIT(OPTION_AT) : 0),
                      "and --format etcd exclude each other")) {
        return false;
    }

    if (options->sources.has_archive) return check_point(command, sources_count);
    bool reads_position = is_cluster && verb->run == cli_export;
    option_set of_archive = OPTIONS_OF_ARCHIVE | (reads_position ? 0 : BIT(OPTION_AT));
    return options->recover.omits_archive || check_absent(command, of_archive, "needs --archive");
}

/* Checks `export --versions`, whose --until and --until-revision do not imply the archive. */
static bool check_versions(struct cli_command *command)
{
    const option_set times = BIT(OPTION_UNTIL) | BIT(OPTION_UNTIL_REVISION);
    const option_set own =
        times | OPTIONS_RANGE | BIT(OPTION_VERSIONS) | OPTIONS_SKIP | BIT(OPTION_FORMAT);
    if (!check_absent(command, ~own, "and --versions exclude each other")) return false;
    if (command->options.exports_etcd)
        return command_refuse(command, "--format etcd and --versions exclude each other");
    if (count_files(command) > 0)
        return command_refuse(command, "--versions reads the running cluster, and no other source");
    if ((command->given & times) == 0 || (command->given & times) == times)
        return command_refuse(command, "--versions needs either --until or --until-revision");
    return command->options.scan.prefix != NULL ||
           command_refuse(command, "--versions needs a --prefix that one rule covers");
}

/* Refuses a name of the output that is another verb or an action of `archive`. The user has
 * mistaken the verb, and would get all keys in an unencrypted file. */
static bool check_not_action(struct cli_command *command)
{
    const char *word = command->cli->args[command->cli->args_count - 1];
    bool is_action = verb_find("archive", word) != NULL;
    if (!is_action && !hint_is_listed("archive verify restore recover", word)) return true;
    return command_refuse(command,
                          "did you mean `trilith %s%s`? To save all keys unencrypted in a file of "
                          "that name, write ./%s",
                          is_action ? "archive " : "", word, word);
}

bool command_check_sources(struct cli_command *command)
{
    const struct verb *verb = command->verb;
    if (verb->sources == 0) return true;
    if (command->options.versions.is_exported) return check_versions(command);
    if (!check_absent(command, OPTIONS_SKIP, "needs --versions")) return false;
    if (verb->run == cli_backup && !check_not_action(command)) return false;
    command->options.sources.has_archive |= find_given(command, OPTIONS_IMPLYING) != NULL;
    if (verb->run == cli_recover && !check_recover(command)) return false;

    struct sources sources;
    if (!sources_collect(command->cli, count_files(command), &sources))
        return command_refuse(command, "a command has at most %u sources", SOURCES_MAX);
    bool takes_several = verb->run == cli_restore || verb->run == cli_recover;
    if (sources.count > 1 && !takes_several) {
        if (command->options.sources.has_archive)
            command->hint = "a backup of the archive is named with --archive --at NAME";
        return command_refuse(command, "%s reads one source, but %u are named", verb->name,
                              sources.count);
    }

    /* Without a source, recover reads the directory of this machine's node. */
    bool is_implied = verb->run == cli_recover && !command_has_source(command);
    for (uint32_t i = 0; i < sources.count && !is_implied; i++) {
        enum source_kind kind = sources.all[i].kind;
        if ((verb->sources & SOURCE_BIT(kind)) == 0) return refuse_kind(command, kind);
    }

    /* The --dir of a recovery without data is not a source. */
    if (command->options.recover.has_no_data) sources.count -= command->options.sources.dirs_count;
    return check_source_options(command, sources.count);
}
