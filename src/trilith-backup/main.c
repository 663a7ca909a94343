/* main.c - trilith-backup, which makes and restores the scheduled backups and the log archive. */

#include <errno.h>
#include <fcntl.h>
#include <getopt.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "recover.h"
#include "report.h"
#include "version.h"
#include "writer.h"

#include "trilith/base/std_streams.h"

#define DATE_TIMEOUT_MS 60000u

static const char usage[] =
    "Usage: trilith-backup VERB [--config FILE]\n"
    "\n"
    "  run [--force]            make a backup if one is due, and apply the retention\n"
    "  archive                  store the log continuously, until a signal arrives\n"
    "  list [--points]          print the backups and the periods that can be restored,\n"
    "                           or each restore point\n"
    "  changes --prefix PREFIX  print when these keys were changed or deleted\n"
    "  verify [TARGET]          replay and check the target, without a cluster\n"
    "  cat [TARGET]             write the target to standard output, as a backup\n"
    "  restore [TARGET]         restore the target into a new cluster\n"
    "  recover [FILE...]        after a lost majority, make this stopped node a cluster of one,\n"
    "                           from its data, the archive and these backups\n"
    "\n"
    "TARGET is a name that list prints, --until TIME or --until-revision N; the default is the\n"
    "newest restore point. cat and verify also take --all-entries, for the entries after it.\n"
    "--since TIME and --until TIME limit changes and list --points.\n"
    "--identity FILE names the private key of encrypted files.\n"
    "--cluster ID and --timeline N choose one of several histories at the destination.\n"
    "recover also takes --dir DIR, --temp-dir DIR, --no-archive and --yes.\n"
    "The settings are in /etc/trilith/backup.conf or in the environment; see trilith-backup(1).";

/* The options, as bits that are above all characters. */
enum {
    OPTION_CONFIG = 1 << 8,
    OPTION_FORCE = 1 << 9,
    OPTION_CLUSTER = 1 << 10,
    OPTION_TIMELINE = 1 << 11,
    OPTION_IDENTITY = 1 << 12,
    OPTION_UNTIL = 1 << 13,
    OPTION_UNTIL_REVISION = 1 << 14,
    OPTION_ALL_ENTRIES = 1 << 15,
    OPTION_SINCE = 1 << 16,
    OPTION_PREFIX = 1 << 17,
    OPTION_POINTS = 1 << 18,
    OPTION_DIR = 1 << 19,
    OPTION_TEMP_DIR = 1 << 20,
    OPTION_NO_ARCHIVE = 1 << 21,
    OPTION_YES = 1 << 22,
    ARGUMENT_NAME = 1 << 23,
    OF_RECOVER = OPTION_DIR | OPTION_TEMP_DIR | OPTION_NO_ARCHIVE | OPTION_YES,
    OF_HISTORY = OPTION_CLUSTER | OPTION_TIMELINE,
    OF_PERIOD = OPTION_SINCE | OPTION_UNTIL,
    OF_POINT = ARGUMENT_NAME | OPTION_UNTIL | OPTION_UNTIL_REVISION,
    OF_TARGET = OF_POINT | OPTION_ALL_ENTRIES,
};

static const struct option options[] = {
    {"help", no_argument, NULL, 'h'},
    {"version", no_argument, NULL, 'V'},
    {"config", required_argument, NULL, OPTION_CONFIG},
    {"force", no_argument, NULL, OPTION_FORCE},
    {"cluster", required_argument, NULL, OPTION_CLUSTER},
    {"timeline", required_argument, NULL, OPTION_TIMELINE},
    {"identity", required_argument, NULL, OPTION_IDENTITY},
    {"until", required_argument, NULL, OPTION_UNTIL},
    {"until-revision", required_argument, NULL, OPTION_UNTIL_REVISION},
    {"all-entries", no_argument, NULL, OPTION_ALL_ENTRIES},
    {"since", required_argument, NULL, OPTION_SINCE},
    {"prefix", required_argument, NULL, OPTION_PREFIX},
    {"points", no_argument, NULL, OPTION_POINTS},
    {"dir", required_argument, NULL, OPTION_DIR},
    {"temp-dir", required_argument, NULL, OPTION_TEMP_DIR},
    {"no-archive", no_argument, NULL, OPTION_NO_ARCHIVE},
    {"yes", no_argument, NULL, OPTION_YES},
    {0},
};

struct verb {
    const char *name;
    int options;
    bool (*read)(struct archive_reader *reader); /* NULL for a verb that writes */
};

static const struct verb verbs[] = {
    {"run", OPTION_FORCE, NULL},
    {"archive", 0, NULL},
    {"list", OF_HISTORY | OF_PERIOD | OPTION_POINTS, verb_list},
    {"changes", OF_HISTORY | OF_PERIOD | OPTION_IDENTITY | OPTION_PREFIX, verb_changes},
    {"verify", OF_HISTORY | OF_TARGET | OPTION_IDENTITY, verb_verify},
    {"cat", OF_HISTORY | OF_TARGET | OPTION_IDENTITY, verb_cat},
    {"restore", OF_HISTORY | OF_POINT | OPTION_IDENTITY, verb_restore},
    {"recover", OF_RECOVER | OPTION_TIMELINE | OPTION_IDENTITY, NULL},
};

struct arguments {
    int given; /* the set of options */
    const char *config_file;
    struct read_options read;
    struct recover_options recover;
};

/* Parses a time in any form that date(1) reads. */
static bool parse_time(const char *option, const char *text, uint64_t *out_time_ms)
{
    struct pipeline pipeline = {{{.words = {"date", "--date", text, "+%s%3N"}}}, .count = 1};
    struct supervisor supervisor = {.stall_ms = DATE_TIMEOUT_MS};
    struct strbuf output = {.count = 0};
    bool is_valid = text[strspn(text, " \t\n")] != '\0' &&
                    pipeline_run(&pipeline, &supervisor, "date", &output, 64) == 0 &&
                    output.count > 0;
    if (is_valid) strbuf_cut(&output, output.count - 1);
    is_valid =
        is_valid && cli_parse_positive((const char *)output.data, RAFT_NUMBER_MAX, out_time_ms);
    strbuf_clear(&output);
    return is_valid || report_error("%s takes a time such as '2026-01-05 14:30:00 UTC', not '%s'",
                                    option, text);
}

static bool parse_number(const char *option, const char *text, uint64_t most, uint64_t *out_number)
{
    return cli_parse_positive(text, most, out_number) ||
           report_error("%s takes a positive number, not '%s'", option, text);
}

/* Copies the private key into memory. age reads the key for each segment, which a pipe does not
 * allow, and may run as a user who cannot read the file. */
static bool set_identity(struct read_options *read, const char *path)
{
    static char copy_path[32];
    int input = strcmp(path, "-") == 0 ? dup(STDIN_FILENO) : open(path, O_RDONLY);
    int copy = input >= 0 ? memfd_create("identity", 0) : -1;
    if (copy < 0 || !stage_copy(input, copy, NULL, NULL))
        return report_error("%s: %s", path, strerror(errno));
    (void)close(input);
    (void)snprintf(copy_path, sizeof copy_path, "/dev/fd/%d", copy);
    read->identity = copy_path;
    return true;
}

static bool set_value(struct arguments *arguments, int key, const char *text)
{
    struct read_options *read = &arguments->read;
    uint64_t number = 0;
    switch (key) {
    case OPTION_CONFIG:
        arguments->config_file = text;
        return true;
    case OPTION_IDENTITY:
        return set_identity(read, text);
    case OPTION_DIR:
        arguments->recover.dir = text;
        return true;
    case OPTION_TEMP_DIR:
        arguments->recover.temp_dir = text;
        return true;
    case OPTION_PREFIX:
        read->prefix = text;
        return true;
    case OPTION_CLUSTER:
        number = strspn(text, "0123456789abcdef");
        (void)snprintf(read->cluster, sizeof read->cluster, "%.16s", text);
        return (text[number] == '\0' &&
                (number == CLUSTER_DIGITS || number == 2 * CLUSTER_DIGITS)) ||
               report_error("--cluster takes the 16 hexadecimal digits in the names of the files");
    case OPTION_TIMELINE:
        if (!parse_number("--timeline", text, UINT32_MAX, &number)) return false;
        read->timeline = (uint32_t)number;
        return true;
    case OPTION_SINCE:
        return parse_time("--since", text, &read->since_ms);
    case OPTION_UNTIL:
        return parse_time("--until", text, &read->target.time_ms);
    default:
        TL_ASSERT(key == OPTION_UNTIL_REVISION);
        return parse_number("--until-revision", text, RAFT_NUMBER_MAX, &read->target.revision);
    }
}

static bool check_options(const struct verb *verb, int given)
{
    int refused = given & ~(verb->options | OPTION_CONFIG);
    for (const struct option *option = options; option->name != NULL; option++) {
        if ((refused & option->val) != 0)
            return report_error("%s does not take --%s", verb->name, option->name);
    }
    if (refused != 0) return report_error("%s takes no argument", verb->name);

    if (__builtin_popcount((unsigned)given & OF_POINT) > 1)
        return report_error("expected only one of NAME, --until and --until-revision");
    if ((given & OPTION_ALL_ENTRIES) != 0 && (given & (OPTION_UNTIL | OPTION_UNTIL_REVISION)) != 0)
        return report_error("--all-entries takes neither --until nor --until-revision");
    if (verb->read == verb_list && (given & OF_PERIOD) != 0 && (given & OPTION_POINTS) == 0)
        return report_error("list takes --since and --until only with --points");
    return verb->read != verb_changes || (given & OPTION_PREFIX) != 0 ||
           report_error("changes needs --prefix; an empty prefix selects all keys");
}

/* Returns the verb of the words after the options, or NULL after it has printed an error. */
static const struct verb *parse_words(struct arguments *arguments, char *const *words, int count)
{
    if (count > 1 && count <= (int)RECOVER_FILES_MAX + 1 && strcmp(words[0], "recover") == 0) {
        arguments->recover.files = words + 1;
        arguments->recover.files_count = (uint32_t)count - 1;
        count = 1;
    } else if (count == 2) {
        arguments->given |= ARGUMENT_NAME;
        arguments->read.target.path = words[1];
    }
    arguments->read.target.has_all_entries = (arguments->given & OPTION_ALL_ENTRIES) != 0;
    arguments->recover.is_confirmed = (arguments->given & OPTION_YES) != 0;
    arguments->recover.omits_archive = (arguments->given & OPTION_NO_ARCHIVE) != 0;
    arguments->read.shows_points = (arguments->given & OPTION_POINTS) != 0;
    for (size_t i = 0; i < TL_COUNT_OF(verbs) && (count == 1 || count == 2); i++) {
        if (strcmp(words[0], verbs[i].name) == 0)
            return check_options(&verbs[i], arguments->given) ? &verbs[i] : NULL;
    }
    (void)report_error("expected one of these commands.\n%s", usage);
    return NULL;
}

static int run_recover(const struct arguments *arguments, struct settings *settings)
{
    /* An operator who gives an option of the archive expects that the archive is used. */
    bool has_option = (arguments->given & ~OF_RECOVER) != 0;
    if (arguments->recover.omits_archive || (!has_option && !settings_exist()))
        return verb_recover(&arguments->recover, NULL, &arguments->read);
    if (!settings_read(settings, arguments->config_file, false)) return TRILITH_USAGE;
    return verb_recover(&arguments->recover, settings, &arguments->read);
}

static int run_verb(const struct verb *verb, const struct arguments *arguments,
                    struct settings *settings)
{
    if (strcmp(verb->name, "recover") == 0) return run_recover(arguments, settings);
    if (!settings_read(settings, arguments->config_file, verb->read == NULL)) return TRILITH_USAGE;
    if (verb->read != NULL) {
        /* /tmp may be in memory, and /var/tmp may be read-only in a container. */
        const char *dir = verb->read == verb_list ? "/tmp" : "/var/tmp";
        return reader_run(verb->read, settings, &arguments->read, dir, STDOUT_FILENO);
    }
    if (strcmp(verb->name, "archive") == 0) return verb_archive(settings, arguments->config_file);
    return verb_run(settings, (arguments->given & OPTION_FORCE) != 0);
}

int main(int argc, char **argv)
{
    if (std_streams_hold() != TL_OK) return TRILITH_ERROR;
    (void)umask(077);
    (void)prctl(PR_SET_DUMPABLE, 0L, 0L, 0L, 0L); /* A core dump would contain the keys. */
    pipeline_prepare();

    struct arguments arguments = {.given = 0};
    for (int key, index = 0; (key = getopt_long(argc, argv, "h", options, &index)) != -1;) {
        if (key == 'h' || key == 'V') {
            (void)puts(key == 'h' ? usage : "trilith-backup " TL_VERSION);
            return cli_flush(TRILITH_OK);
        }
        if (key == '?' || (optarg != NULL && !set_value(&arguments, key, optarg)))
            return TRILITH_USAGE;
        if ((arguments.given & key & ~OPTION_CONFIG) != 0) {
            (void)report_error("--%s is given twice", options[index].name);
            return TRILITH_USAGE;
        }
        arguments.given |= key;
    }
    const struct verb *verb = parse_words(&arguments, argv + optind, argc - optind);
    if (verb == NULL) return TRILITH_USAGE;

    pipeline_catch_signals();
    pipeline_inherit_descriptors();
    struct settings settings = {.exported = NULL};
    int code = run_verb(verb, &arguments, &settings);
    settings_clear(&settings);
    return code;
}
