/* file_name.c - see file_name.h.
 *
 * The parsers are lenient, and then compare the text with the formatted result.
 */

#include "file_name.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define NAME_TIME_FORMAT "%Y%m%dT%H%M%S"
#define SIGNED ".signed"
#define TIME_MS_MAX UINT64_C(253402300799999) /* the end of the year 9999 */

static const char *const suffixes[] = {[FILE_BACKUP] = ".backup.zst",
                                       [FILE_POINT] = ".point.segment.zst",
                                       [FILE_LATE_POINT] = ".late.segment.zst",
                                       [FILE_PART] = ".part.segment.zst"};

/* Formats a time with strftime(), and appends its milliseconds. */
static struct time_text format_time(const char *format, uint64_t time_ms)
{
    struct time_text result;
    time_t seconds = (time_t)(time_ms / 1000u);
    struct tm time = {};
    (void)gmtime_r(&seconds, &time); /* The year of 64 bits of milliseconds fits into an int. */
    size_t count = strftime(result.text, sizeof result.text, format, &time);
    (void)snprintf(result.text + count, sizeof result.text - count, ".%03uZ",
                   (unsigned)(time_ms % 1000u));
    return result;
}

struct time_text time_text_of(uint64_t time_ms)
{
    return format_time("%FT%T", time_ms);
}

/* ---- parsing: each function advances *at ---- */

static bool skip_text(const char **at, const char *text)
{
    if (strncmp(*at, text, strlen(text)) != 0) return false;
    *at += strlen(text);
    return true;
}

static bool parse_time(const char **at, const char *format, uint64_t *out_time_ms)
{
    struct tm time = {};
    *at = strptime(*at, format, &time);
    if (*at == NULL || time.tm_year < 70) return false;
    *out_time_ms = (uint64_t)timegm(&time) * 1000u;
    return true;
}

/* Returns the number after a separator, or 0 if the separator is missing. */
static uint64_t parse_field(const char **at, const char *separator, int base)
{
    if (!skip_text(at, separator)) return 0;
    char *end;
    uint64_t number = strtoull(*at, &end, base);
    *at = end;
    return number;
}

/* ---- files ---- */

void file_name_format(const struct file_name *name, char out_text[FILE_NAME_BYTES])
{
    char middle[44] = "";
    if (name->kind != FILE_BACKUP) {
        (void)snprintf(middle, sizeof middle, "-%" PRIu64 "-%" PRIu64, name->from_lsn,
                       name->current_ms);
    } else if (name->is_signed) {
        memcpy(middle, SIGNED, sizeof SIGNED);
    }
    (void)snprintf(out_text, FILE_NAME_BYTES,
                   "%.20s-%" PRIu64 "-%" PRIu64 "-%012" PRIx64 "-%012" PRIx64 "%s%s%s",
                   format_time(NAME_TIME_FORMAT, name->time_ms).text, name->lsn, name->revision,
                   name->id, name->parent, middle, suffixes[name->kind],
                   name->is_encrypted ? ".age" : "");
}

bool file_name_parse(const char *text, struct file_name *out_name)
{
    struct file_name name = {.kind = FILE_BACKUP};
    const char *at = text;
    if (!parse_time(&at, NAME_TIME_FORMAT, &name.time_ms)) return false;
    name.time_ms += parse_field(&at, ".", 10);
    name.lsn = parse_field(&at, "Z-", 10);
    name.revision = parse_field(&at, "-", 10);
    name.id = parse_field(&at, "-", 16);
    name.parent = parse_field(&at, "-", 16);
    name.from_lsn = parse_field(&at, "-", 10);
    name.current_ms = parse_field(&at, "-", 10);
    name.is_signed = skip_text(&at, SIGNED);
    while (!skip_text(&at, suffixes[name.kind])) {
        if (name.kind++ == FILE_PART) return false;
    }
    name.is_encrypted = *at != '\0';

    char formatted[FILE_NAME_BYTES];
    file_name_format(&name, formatted);
    *out_name = name;
    return strcmp(formatted, text) == 0 && name.id != 0 && name.from_lsn <= name.lsn &&
           name.current_ms <= TIME_MS_MAX;
}

void tenure_name_format(uint64_t id, char out_text[FILE_NAME_BYTES])
{
    (void)snprintf(out_text, FILE_NAME_BYTES, "%012" PRIx64 ".tenure", id);
}

bool tenure_name_parse(const char *text, uint64_t *out_id)
{
    *out_id = strtoull(text, NULL, 16);
    char formatted[FILE_NAME_BYTES];
    tenure_name_format(*out_id, formatted);
    return strcmp(formatted, text) == 0;
}

/* ---- folders ---- */

void day_name_format(const struct day_name *name, char out_text[FOLDER_NAME_BYTES])
{
    (void)snprintf(out_text, FOLDER_NAME_BYTES, "%.8s-%" PRIu64 "/",
                   format_time(NAME_TIME_FORMAT, name->day * DAY_MS).text, name->from_lsn);
}

bool day_name_parse(const char *text, struct day_name *out_name)
{
    const char *at = text;
    uint64_t time_ms;
    if (!parse_time(&at, "%Y%m%d", &time_ms)) return false;
    *out_name = (struct day_name){.day = time_ms / DAY_MS, .from_lsn = parse_field(&at, "-", 10)};

    char formatted[FOLDER_NAME_BYTES];
    day_name_format(out_name, formatted);
    return strcmp(formatted, text) == 0;
}

bool path_has_cluster(const char *path)
{
    return strspn(path, "0123456789abcdef") == CLUSTER_DIGITS && path[CLUSTER_DIGITS] == '/';
}
