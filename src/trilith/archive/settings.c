/* settings.c - see settings.h. */

#include "settings.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <regex.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "../common/report.h"
#include "trilith/base/alloc.h"
#include "trilith/base/config_file.h"
#include "trilith/base/duration.h"
#include "trilith/base/utf8.h"
#include "trilith/base/variables.h"

#define DEFAULT_PATH "/etc/trilith/backup.conf"
#define RCLONE_PATH "/etc/trilith/rclone.conf"
#define NONE "none"

#define TIME_FORM "^[1-9][0-9]{0,5}[smhd]$", "a time such as 30m, 12h or 1d"
#define COUNT_FORM "^(0|[1-9][0-9]{0,5})$", "a number from 0 to 999999"
#define FLAG_FORM "^", "a flag" /* parse_flag() checks the value */
#define TEXT_FORM "^[ -~]{0,400}$", "at most 400 printable ASCII characters"
#define PATH_FORM "^", "a path"

/* The rules for the settings. A setting may have several. */
static const struct {
    const char *name;
    const char *default_value;
    const char *pattern;
    const char *expectation;
} rules[] = {
    {"BACKUP_DESTINATION", "", ".",
     "set to a directory or an rclone remote, in " DEFAULT_PATH " or in the environment"},
    {"BACKUP_DESTINATION", "", TEXT_FORM},
    /* Credentials in a URL or a connection string would reach the process list, the logs and the
     * cluster's status. */
    {"BACKUP_DESTINATION", "", "^(/.*|[[:alnum:]_][[:alnum:]_.-]*:/?([^/@][^@]*)?)$",
     "an absolute path or REMOTE:PATH; put the options and credentials of a remote "
     "in " RCLONE_PATH},
    {"BACKUP_NAME", "", TEXT_FORM},
    {"BACKUP_RECIPIENTS", "", "^(" NONE "|(age1[0-9a-z]+( +|$))*)$",
     "public keys of age (age1...), separated by spaces, or " NONE},
    {"BACKUP_SIGNING_KEY", "", PATH_FORM},
    {"BACKUP_PUBLIC_KEYS", "", PATH_FORM},
    {"BACKUP_TOKEN_FILE", "", PATH_FORM},
    {"BACKUP_APPEND_ONLY", "no", FLAG_FORM},
    {"BACKUP_CONTINUOUS", "no", FLAG_FORM},
    {"BACKUP_SHARED_DESTINATION", "no", FLAG_FORM},
    {"BACKUP_INTERVAL", "1h", TIME_FORM},
    {"BACKUP_STALL_TIMEOUT", "1h", TIME_FORM},
    {"BACKUP_SEGMENT_INTERVAL", "10s", TIME_FORM},
    {"BACKUP_KEEP_HOURLY", "24", COUNT_FORM},
    {"BACKUP_KEEP_DAILY", "7", COUNT_FORM},
    {"BACKUP_KEEP_WEEKLY", "4", COUNT_FORM},
};

static bool matches(const char *text, const char *pattern)
{
    regex_t regex;
    int result = regcomp(&regex, pattern, REG_EXTENDED | REG_NOSUB);
    TL_ASSERT(result == 0);
    result = regexec(&regex, text, 0, NULL, 0);
    regfree(&regex);
    return result == 0;
}

/* ---- files ---- */

bool settings_read_file(const char *path, struct strbuf *out_content, struct hash128 *out_hash)
{
    *out_hash = (struct hash128){};
    struct stat status;
    FILE *in = stat(path, &status) == 0 && S_ISREG(status.st_mode) ? fopen(path, "rbe") : NULL;
    if (in == NULL) return false;
    bool is_read = config_file_load(in, out_content);
    (void)fclose(in);
    if (is_read) *out_hash = hash_bytes(strbuf_bytes(out_content));
    return is_read;
}

/* Reads a file, and records its content for settings_have_changed(). */
static bool watch_file(struct settings *settings, const char *path, struct strbuf *out_content)
{
    TL_ASSERT(settings->files_count < SETTINGS_FILES_MAX);
    settings->files[settings->files_count].path = path;
    return settings_read_file(path, out_content, &settings->files[settings->files_count++].hash);
}

bool settings_have_changed(const struct settings *settings)
{
    for (uint32_t i = 0; i < settings->files_count; i++) {
        struct strbuf content = {};
        struct hash128 hash;
        (void)settings_read_file(settings->files[i].path, &content, &hash);
        strbuf_clear(&content);
        if (!hash_equal(hash, settings->files[i].hash)) return true;
    }
    return settings->has_rclone_file != (access(RCLONE_PATH, F_OK) == 0);
}

/* ---- the environment ---- */

/* Returns the value with which the process was started, or NULL if that is missing or empty. */
static const char *inherited(const struct settings *settings, const char *name)
{
    const char *value = variables_get(name);
    bool is_exported = settings != NULL && json_object_get(settings->exported, name) != NULL;
    return is_exported ? NULL : value;
}

/* Sets a variable, unless the process was started with it. */
static void export(struct settings *settings, const char *name, const char *value)
{
    if (inherited(settings, name) != NULL) return;
    if (json_object_set_new(settings->exported, name, json_true()) != 0 ||
        setenv(name, value, 1) != 0)
        abort();
}

/* Returns the value of the file's current setting, or NULL after an error. The values for rclone
 * may be passwords, so only their quotes have a meaning. */
static const char *read_value(struct config_file *file)
{
    const char *name = (const char *)file->name.data, *literal = (const char *)file->literal.data;
    if (matches(name, "^(BACKUP|TRILITH)_[A-Z0-9_]+$"))
        return config_file_check_value(file) ? (const char *)file->value.data : NULL;

    if (!matches(name, "^RCLONE_[A-Z0-9_]+$")) {
        (void)config_file_refuse(file, "expected NAME=VALUE, where NAME begins with BACKUP_, "
                                       "RCLONE_ or TRILITH_");
        return NULL;
    }
    if (file->is_quoted) return (const char *)file->value.data;
    if (!matches(literal, "(^|[ \t])#[ \t]")) return literal;
    (void)config_file_refuse(
        file, "%s: the # may begin a comment or belong to the value; put the value in quotes",
        name);
    return NULL;
}

/* Exports the file's settings. A later line replaces an earlier one, unless it is empty. The
 * environment overrides the default file, but must not contradict a file that the user has
 * named. */
static bool export_lines(struct settings *settings, const char *path, bool is_named,
                         struct bytes content)
{
    json_t *contradicted = json_object();
    struct config_file file;
    config_file_begin(&file, content, CONFIG_VARIABLES);
    for (const char *value; config_file_next(&file) && (value = read_value(&file)) != NULL;) {
        const char *name = (const char *)file.name.data, *other = inherited(settings, name);
        if (value[0] == '\0' && getenv(name) != NULL) continue;
        if (is_named && other != NULL && strcmp(other, value) != 0) {
            if (json_object_set_new(contradicted, name, json_true()) != 0) abort();
        } else {
            (void)json_object_del(contradicted, name); /* the name is usually absent */
        }
        export(settings, name, value);
    }

    bool is_ok = file.error.count == 0 ||
                 report_error("%s, line %u: %s", path, file.line, (const char *)file.error.data);
    if (is_ok && json_object_size(contradicted) > 0) {
        is_ok = report_error("the variable %s contradicts %s; remove one of the two settings",
                             json_object_iter_key(json_object_iter(contradicted)), path);
    }
    config_file_end(&file);
    json_decref(contradicted);
    return is_ok;
}

static bool export_file(struct settings *settings, const char *given_path)
{
    settings->has_rclone_file = access(RCLONE_PATH, F_OK) == 0;
    if (settings->has_rclone_file) export(settings, "RCLONE_CONFIG", RCLONE_PATH);
    /* An S3 object has at most 10,000 parts, so rclone's default would limit a stream to 48 GiB. */
    export(settings, "RCLONE_S3_CHUNK_SIZE", "32M");
    /* Oracle's storage has the same limit, and Azure's 50,000 blocks would end at 195 GiB. With
     * four parts at a time, as for S3, the larger parts fit into memory. */
    export(settings, "RCLONE_OOS_CHUNK_SIZE", "32M");
    export(settings, "RCLONE_OOS_UPLOAD_CONCURRENCY", "4");
    export(settings, "RCLONE_AZUREBLOB_CHUNK_SIZE", "32M");
    export(settings, "RCLONE_AZUREBLOB_UPLOAD_CONCURRENCY", "4");
    /* For some backends, rclone would otherwise rename each file after its upload. */
    export(settings, "RCLONE_INPLACE", "true");

    const char *path = given_path != NULL ? given_path : DEFAULT_PATH;
    struct strbuf content = {};
    bool is_ok = watch_file(settings, path, &content)
                     ? export_lines(settings, path, given_path != NULL, strbuf_bytes(&content))
                     : (given_path == NULL && access(path, F_OK) != 0) ||
                           report_error("%s is not a file that this user can read", path);
    strbuf_clear(&content);
    return is_ok;
}

/* Returns the default of a setting, or NULL if the name is unknown. */
static const char *default_of(struct bytes name)
{
    for (size_t i = 0; i < TL_COUNT_OF(rules); i++) {
        if (bytes_equal(name, bytes_of(rules[i].name))) return rules[i].default_value;
    }
    return NULL;
}

static const char *value_of(const char *name)
{
    const char *value = variables_get(name);
    if (value == NULL) value = default_of(bytes_of(name));
    TL_ASSERT(value != NULL);
    return value;
}

static bool check_rules(void)
{
    for (char **variable = environ; *variable != NULL; variable++) {
        struct bytes name = bytes_make(*variable, strcspn(*variable, "="));
        /* With the prefix of the other variables, BACKUP_RECIPIENTS would encrypt nothing. */
        const struct bytes prefix = bytes_of("TRILITH_");
        if (bytes_have_prefix(name, prefix) && default_of(bytes_skip(name, prefix.count)) != NULL) {
            return report_error("%.*s is not a setting; remove the prefix TRILITH_",
                                (int)name.count, *variable);
        }
        if (!bytes_have_prefix(name, bytes_of("BACKUP_")) || default_of(name) != NULL) continue;
        return report_error("%.*s is not a setting; see trilith(1)", (int)name.count, *variable);
    }
    for (size_t i = 0; i < TL_COUNT_OF(rules); i++) {
        if (!matches(value_of(rules[i].name), rules[i].pattern))
            return report_error("%s must be %s", rules[i].name, rules[i].expectation);
    }
    return true;
}

/* ---- values that have passed the rules ---- */

static bool parse_time(const char *name, uint64_t most_s, uint64_t *out_s)
{
    return duration_parse_s(bytes_of(value_of(name)), most_s, out_s) ||
           report_error("%s must be at most %" PRIu64 "s", name, most_s);
}

static bool parse_flag(const char *name, bool *out_is_set)
{
    return config_parse_flag(value_of(name), out_is_set) ||
           report_error("%s must be yes, no, true or false", name);
}

static uint32_t count_of(const char *name)
{
    return (uint32_t)strtoul(value_of(name), NULL, 10);
}

static bool parse_recipients(struct settings *settings)
{
    if (settings->ends_encryption) return true;
    char *rest = settings->recipients_text = xstrdup(value_of("BACKUP_RECIPIENTS"));
    for (const char *word; (word = strsep(&rest, " ")) != NULL;) {
        if (word[0] == '\0') continue;
        if (settings->recipients_count == SETTINGS_RECIPIENTS_MAX)
            return report_error("BACKUP_RECIPIENTS must be at most %u keys",
                                SETTINGS_RECIPIENTS_MAX);
        settings->recipients[settings->recipients_count++] = word;
        settings->recipients_hash += (uint32_t)hash_bytes(bytes_of(word)).low;
    }
    return true;
}

static bool read_keys(struct settings *settings, bool is_signing)
{
    const char *name = is_signing ? "BACKUP_SIGNING_KEY" : "BACKUP_PUBLIC_KEYS";
    if (value_of(name)[0] == '\0' || (is_signing && settings->ends_signatures)) return true;
    struct strbuf content = {};
    bool is_read = watch_file(settings, value_of(name), &content);
    utf8_replace_lone_returns((char *)content.data, content.count);
    struct bytes text = strbuf_bytes(&content);
    const char *error = utf8_begin_file(&text);
    FILE *in = is_read ? fmemopen((void *)text.data, text.count, "rb") : NULL;
    bool is_valid = in != NULL && manifest_keys_read(&settings->keys, in, is_signing);
    if (in != NULL) (void)fclose(in);
    strbuf_clear(&content);

    if (!is_read) return report_error("%s must be a file that this user can read", name);
    if (error != NULL) return report_error("%s: %s", name, error);
    return is_valid ||
           report_error("%s must be a file with %s", name,
                        is_signing ? "an Ed25519 private key in PEM, without a passphrase"
                                   : "up to 15 Ed25519 public keys in PEM");
}

static bool check_writing(const struct settings *settings)
{
    return settings->keys.count == 0 || settings->keys.signing != NULL ||
           report_error("BACKUP_PUBLIC_KEYS is set, so new files need BACKUP_SIGNING_KEY; they "
                        "could not be restored otherwise");
}

bool settings_exist(void)
{
    return inherited(NULL, "BACKUP_DESTINATION") != NULL || access(DEFAULT_PATH, F_OK) == 0 ||
           errno != ENOENT;
}

bool settings_read(struct settings *out_settings, const char *path, bool is_writing)
{
    struct settings *settings = out_settings;
    *settings = (struct settings){.exported = json_object()};
    if (!export_file(settings, path) || !check_rules()) return false;

    settings->destination = value_of("BACKUP_DESTINATION");
    size_t count = strlen(settings->destination);
    count -= count > 1 && settings->destination[count - 1] == '/';
    (void)snprintf(settings->name, sizeof settings->name, "%s", value_of("BACKUP_NAME"));
    if (settings->name[0] == '\0') memcpy(settings->name, settings->destination, count);

    if (value_of("BACKUP_TOKEN_FILE")[0] != '\0')
        settings->token_file = value_of("BACKUP_TOKEN_FILE");
    settings->ends_encryption = strcmp(value_of("BACKUP_RECIPIENTS"), NONE) == 0;
    settings->ends_signatures = strcmp(value_of("BACKUP_SIGNING_KEY"), NONE) == 0;
    settings->retention = (struct retention){.hours_count = count_of("BACKUP_KEEP_HOURLY"),
                                             .days_count = count_of("BACKUP_KEEP_DAILY"),
                                             .weeks_count = count_of("BACKUP_KEEP_WEEKLY")};
    return parse_flag("BACKUP_APPEND_ONLY", &settings->is_append_only) &&
           parse_flag("BACKUP_CONTINUOUS", &settings->is_continuous) &&
           parse_flag("BACKUP_SHARED_DESTINATION", &settings->is_shared) &&
           parse_time("BACKUP_INTERVAL", SCHEDULE_INTERVAL_S_MAX, &settings->interval_s) &&
           parse_time("BACKUP_STALL_TIMEOUT", UINT32_MAX, &settings->stall_s) &&
           parse_time("BACKUP_SEGMENT_INTERVAL", 60, &settings->segment_interval_s) &&
           parse_recipients(settings) && read_keys(settings, true) && read_keys(settings, false) &&
           (!is_writing || check_writing(settings));
}

void settings_clear(struct settings *settings)
{
    const char *name;
    json_t *value;
    json_object_foreach(settings->exported, name, value)(void) unsetenv(name);
    json_decref(settings->exported);
    manifest_keys_clear(&settings->keys);
    free(settings->recipients_text);
    *settings = (struct settings){};
}
