/* token_table.c - prints the tokens of a cluster or of a backup. */

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cli.h"
#include "trilith/base/buf.h"

#define TIME_TEXT_BYTES sizeof "9999-12-31T23:59:59Z"

/* Prints a token's prefixes as JSON strings, so that an empty prefix and control characters are
 * visible. */
static void print_prefixes(const json_t *token, const char *right, const char **separator)
{
    size_t i;
    json_t *prefix;
    json_array_foreach(json_object_get(token, right), i, prefix)
    {
        char *text = json_dumps(prefix, JSON_ENCODE_ANY);
        if (text == NULL) abort();
        (void)printf("%s%s ", *separator, right);
        cli_write_json(text);
        free(text);
        *separator = ", ";
    }
}

/* Formats a time of a token in UTC. Returns `absent` if the token does not have that time. */
static const char *format_time(const json_t *token, const char *field, const char *absent,
                               char out_text[TIME_TEXT_BYTES])
{
    time_t seconds = (time_t)(cli_json_number(token, field) / 1000u);
    struct tm parts;
    bool is_formatted = json_object_get(token, field) != NULL &&
                        gmtime_r(&seconds, &parts) != NULL &&
                        strftime(out_text, TIME_TEXT_BYTES, "%FT%TZ", &parts) > 0;
    return is_formatted ? out_text : absent;
}

static void print_overlaps(const json_t *tokens)
{
    size_t i;
    json_t *token;
    json_array_foreach(tokens, i, token)
    {
        char end[TIME_TEXT_BYTES];
        if (format_time(token, "overlap_end_ms", NULL, end) == NULL) continue;
        (void)printf("An earlier text of %s is valid until %s.\n", cli_json_text(token, "name"),
                     end);
    }
}

/* A struct cli_table would truncate both the rows and the prefixes. */
void cli_print_tokens(const json_t *tokens)
{
    size_t width = strlen("NAME");
    size_t i;
    json_t *token;
    json_array_foreach(tokens, i, token)
    {
        width = TL_MAX(width, strlen(cli_json_text(token, "name")));
    }

    (void)printf("%-*s  %-11s  %-20s  %-20s  RIGHTS\n", (int)width, "NAME", "KIND", "CREATED",
                 "EXPIRES");
    json_array_foreach(tokens, i, token)
    {
        bool is_admin = json_is_true(json_object_get(token, "admin"));
        bool is_certificate = json_is_true(json_object_get(token, "certificate"));
        bool has_expired = json_is_true(json_object_get(token, "expired"));
        char created[TIME_TEXT_BYTES], expires[TIME_TEXT_BYTES];
        (void)printf("%-*s  %-11s  %-20s  %-20s  %s", (int)width, cli_json_text(token, "name"),
                     is_certificate ? "certificate" : "bearer",
                     format_time(token, "created_ms", "-", created),
                     has_expired ? "expired" : format_time(token, "expires_ms", "never", expires),
                     is_admin ? "admin" : "");

        const char *separator = is_admin ? ", " : "";
        if (json_is_true(json_object_get(token, "backup"))) {
            (void)printf("%sbackup", separator);
            separator = ", ";
        }
        print_prefixes(token, "read", &separator);
        print_prefixes(token, "write", &separator);
        (void)puts(separator[0] == '\0' ? "status only" : "");
    }

    print_overlaps(tokens);
}
