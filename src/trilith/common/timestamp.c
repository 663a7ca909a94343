/* timestamp.c - see timestamp.h. Each skip_ and read_ function advances *at if it succeeds. */

#include "timestamp.h"

#include <ctype.h>
#include <string.h>
#include <time.h>

#include "trilith/base/assert.h"
#include "trilith/base/decimal.h"

#define NUMBER_DIGITS_MAX 12 /* enough for the seconds up to the year 9999 */
#define SECONDS_MAX INT64_C(253402300799)

static bool skip_text(const char **at, const char *text)
{
    if (strncasecmp(*at, text, strlen(text)) != 0) return false;
    *at += strlen(text);
    return true;
}

static void skip_spaces(const char **at)
{
    *at += strspn(*at, " ");
}

static bool is_at_end(const char *at)
{
    return at[strspn(at, " ")] == '\0';
}

/* Reads a number that has `least` to `most` digits. */
static bool read_number(const char **at, int least, int most, int64_t *out_number)
{
    size_t count = TL_MIN(strspn(*at, "0123456789"), (size_t)most);
    if (count < (size_t)least || !parse_i64(bytes_make(*at, count), out_number)) return false;
    *at += count;
    return true;
}

/* Reads an optional fraction of a second, and returns its whole milliseconds. */
static int64_t read_fraction_ms(const char **at)
{
    if ((*at)[0] != '.' || !isdigit((unsigned char)(*at)[1])) return 0;
    int64_t ms = 0;
    (*at)++;
    for (int weight = 100; isdigit((unsigned char)**at); weight /= 10, (*at)++)
        ms += weight * (**at - '0');
    return ms;
}

/* Parses "now" and "N UNIT ago" into the seconds before the present. */
static bool parse_age(const char *at, int64_t *out_s)
{
    static const struct {
        const char *name;
        int seconds;
    } units[] = {{"second", 1},    {"minute", 60}, {"min", 60}, {"hour", 3600}, {"day", 86400},
                 {"week", 604800}, {"s", 1},       {"m", 60},   {"h", 3600},    {"d", 86400}};
    *out_s = 0;
    if (skip_text(&at, "now")) return is_at_end(at);
    if (!read_number(&at, 1, NUMBER_DIGITS_MAX, out_s)) return false;

    skip_spaces(&at);
    for (size_t i = 0; i < TL_COUNT_OF(units); i++) {
        if (!skip_text(&at, units[i].name)) continue;
        if (units[i].name[1] != '\0') (void)skip_text(&at, "s"); /* "ms" is not minutes. */
        *out_s *= units[i].seconds;
        skip_spaces(&at);
        return skip_text(&at, "ago") && is_at_end(at);
    }
    return false;
}

/* ---- dates and times of day ---- */

static bool read_date(const char **at, struct tm *out_parts)
{
    const char *rest = *at;
    int64_t year, month, day;
    if (!read_number(&rest, 4, 4, &year)) return false;
    bool has_dashes = skip_text(&rest, "-");
    if (!read_number(&rest, 2, 2, &month) || skip_text(&rest, "-") != has_dashes ||
        !read_number(&rest, 2, 2, &day) || isdigit((unsigned char)*rest)) {
        return false;
    }
    out_parts->tm_year = (int)year - 1900;
    out_parts->tm_mon = (int)month - 1;
    out_parts->tm_mday = (int)day;
    *at = rest;
    return true;
}

/* Reads H:MM[:SS[.F]], or the HHMMSS[.F] of a file name. */
static bool read_time_of_day(const char **at, struct tm *out_parts, int64_t *out_ms)
{
    int64_t hour, minute, second = 0;
    if (!read_number(at, 1, 2, &hour)) return false;
    bool has_colons = skip_text(at, ":");
    if (!read_number(at, 2, 2, &minute)) return false;
    if (!has_colons || skip_text(at, ":")) {
        if (!read_number(at, 2, 2, &second)) return false;
        *out_ms = read_fraction_ms(at);
    }
    if (second == 60) { /* Unix time has no leap seconds. */
        second = 59;
        *out_ms = 999;
    }
    out_parts->tm_hour = (int)hour;
    out_parts->tm_min = (int)minute;
    out_parts->tm_sec = (int)second;
    return true;
}

/* Parses a time zone into its seconds east of UTC. */
static bool parse_zone(const char *at, int64_t *out_s)
{
    *out_s = 0;
    if (skip_text(&at, "Z") || skip_text(&at, "UTC") || skip_text(&at, "GMT")) return is_at_end(at);
    bool is_west = skip_text(&at, "-");
    int64_t hours, minutes = 0;
    if (!(is_west || skip_text(&at, "+")) || !read_number(&at, 2, 2, &hours)) return false;
    if ((skip_text(&at, ":") || !is_at_end(at)) && !read_number(&at, 2, 2, &minutes)) return false;
    *out_s = (is_west ? -60 : 60) * (60 * hours + minutes);
    return hours < 24 && minutes < 60 && is_at_end(at);
}

static bool is_same_time(const struct tm *a, const struct tm *b)
{
    return a->tm_year == b->tm_year && a->tm_mon == b->tm_mon && a->tm_mday == b->tm_mday &&
           a->tm_hour == b->tm_hour && a->tm_min == b->tm_min && a->tm_sec == b->tm_sec;
}

/* Converts a local time, unless the clock has shown it twice or never. To guess would restore a
 * state that is an hour off. */
static bool convert_local(const struct tm *parts, int64_t *out_s)
{
    bool is_found = false;
    for (int is_summer = 0; is_summer <= 1; is_summer++) {
        struct tm copy = *parts;
        copy.tm_isdst = is_summer;
        time_t seconds = mktime(&copy);
        if (!is_same_time(&copy, parts)) continue;
        if (is_found && seconds != *out_s) return false;
        is_found = true;
        *out_s = seconds;
    }
    return is_found;
}

static enum timestamp_result parse_calendar(const char *at, time_t now_s, int64_t *out_s,
                                            int64_t *out_ms)
{
    struct tm parts = {};
    bool has_date = read_date(&at, &parts);
    bool is_yesterday = !has_date && skip_text(&at, "yesterday");
    if (!has_date && !is_yesterday) (void)skip_text(&at, "today");
    bool has_separator = has_date && skip_text(&at, "T");
    skip_spaces(&at);
    bool has_time = !has_date || has_separator || isdigit((unsigned char)*at);
    if (has_time && !read_time_of_day(&at, &parts, out_ms)) return TIMESTAMP_INVALID;

    skip_spaces(&at);
    bool is_local = is_at_end(at);
    int64_t zone_s = 0;
    if (!is_local && !parse_zone(at, &zone_s)) return TIMESTAMP_INVALID;

    if (!has_date) {
        struct tm day;
        time_t zone_now_s = now_s + zone_s;
        (void)(is_local ? localtime_r : gmtime_r)(&zone_now_s, &day);
        day.tm_mday -= is_yesterday;
        (void)timegm(&day); /* This corrects a day before the first of the month. */
        parts.tm_year = day.tm_year;
        parts.tm_mon = day.tm_mon;
        parts.tm_mday = day.tm_mday;
    }

    /* timegm() changes a time that does not exist, such as February 30. */
    struct tm corrected = parts;
    *out_s = timegm(&corrected) - zone_s;
    if (!is_same_time(&corrected, &parts)) return TIMESTAMP_INVALID;
    return !is_local || convert_local(&parts, out_s) ? TIMESTAMP_OK : TIMESTAMP_AMBIGUOUS;
}

enum timestamp_result timestamp_parse(const char *text, uint64_t now_ms, uint64_t *out_ms)
{
    const int64_t now_s = (int64_t)(now_ms / 1000u);
    int64_t seconds, ms = 0, age_s;
    tzset();
    skip_spaces(&text);
    if (skip_text(&text, "@")) {
        if (!read_number(&text, 1, NUMBER_DIGITS_MAX, &seconds)) return TIMESTAMP_INVALID;
        ms = read_fraction_ms(&text);
        if (!is_at_end(text)) return TIMESTAMP_INVALID;
    } else if (parse_age(text, &age_s)) {
        seconds = now_s - age_s;
        ms = (int64_t)(now_ms % 1000u);
    } else {
        enum timestamp_result result = parse_calendar(text, now_s, &seconds, &ms);
        if (result != TIMESTAMP_OK) return result;
    }

    if (seconds < 1 || seconds > SECONDS_MAX) return TIMESTAMP_INVALID;
    *out_ms = (uint64_t)(1000 * seconds + ms);
    return TIMESTAMP_OK;
}

bool timestamp_is_absolute(const char *text)
{
    struct tm date;
    int64_t age_s;
    skip_spaces(&text);
    return text[0] == '@' || (!parse_age(text, &age_s) && read_date(&text, &date));
}
