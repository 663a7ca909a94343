/* token_table.c - prints the tokens, roles and blocked names of a cluster or of a backup. */

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cluster.h"
#include "trilith/wire/token.h"

#define TIME_TEXT_BYTES sizeof "9999-12-31T23:59:59Z"

/* Prints each string of the array after the label. The strings are in JSON, so that an empty prefix
 * and control characters are visible. */
static void print_strings(const json_t *strings, const char *label, const char **separator)
{
    size_t i;
    json_t *string;
    json_array_foreach(strings, i, string)
    {
        char *text = json_dumps(string, JSON_ENCODE_ANY);
        if (text == NULL) abort();
        (void)printf("%s%s", *separator, label);
        cli_write_json(text);
        free(text);
        *separator = ", ";
    }
}

void cli_print_names(const char *heading, const json_t *names)
{
    if (json_array_size(names) == 0) return;
    const char *separator = " ";
    (void)fputs(heading, stdout);
    print_strings(names, "", &separator);
    (void)putchar('\n');
}

static bool has_flag(const json_t *token, const char *field)
{
    return json_is_true(json_object_get(token, field));
}

/* Prints the rights of a token or a role, and ends the line. */
static void print_rights(const json_t *holder, bool is_admin, const char *if_none)
{
    const char *separator = is_admin ? ", " : "";
    if (is_admin) (void)fputs("admin", stdout);
    if (has_flag(holder, "backup")) {
        (void)printf("%sbackup", separator);
        separator = ", ";
    }
    print_strings(json_object_get(holder, "read"), "read ", &separator);
    print_strings(json_object_get(holder, "write"), "write ", &separator);
    print_strings(json_object_get(holder, "read_keys"), "read key ", &separator);
    print_strings(json_object_get(holder, "write_keys"), "write key ", &separator);
    print_strings(json_object_get(holder, "roles"), "role ", &separator);
    (void)puts(separator[0] == '\0' ? if_none : "");
}

void cli_print_rights(const char *label, const json_t *token)
{
    (void)fputs(label, stdout);
    print_rights(token, has_flag(token, "admin"), "status only");
}

static const char *name_of(const json_t *holder)
{
    return cli_json_text(holder, "name");
}

/* Returns the credentials that identify a token. */
static const char *kind_of(const json_t *token)
{
    bool has_password = has_flag(token, "password");
    if (has_flag(token, "any_certificate"))
        return has_password ? "any-certificate,password" : "any-certificate";
    if (has_flag(token, "certificate"))
        return has_password ? "certificate,password" : "certificate";
    return has_password ? "password" : "bearer";
}

static int column_width(const json_t *rows, const char *(*text_of)(const json_t *row),
                        const char *least)
{
    size_t width = strlen(least);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        width = TL_MAX(width, strlen(text_of(json_array_get(rows, i))));
    }
    return (int)width;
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

static void print_roles(const json_t *roles)
{
    if (json_array_size(roles) == 0) return;
    int width = column_width(roles, name_of, "ROLE");
    (void)printf("\n%-*s  RIGHTS\n", width, "ROLE");
    size_t i;
    json_t *role;
    json_array_foreach(roles, i, role)
    {
        (void)printf("%-*s  ", width, name_of(role));
        print_rights(role, strcmp(name_of(role), ROLE_ADMIN_NAME) == 0, "none");
    }
}

/* A struct cli_table would truncate both the rows and the prefixes. */
void cli_print_tokens(const json_t *root)
{
    const json_t *tokens = json_object_get(root, "tokens");
    int name_width = column_width(tokens, name_of, "NAME");
    int kind_width = column_width(tokens, kind_of, "certificate");
    (void)printf("%-*s  %-*s  %-20s  %-20s  RIGHTS\n", name_width, "NAME", kind_width, "KIND",
                 "CREATED", "EXPIRES");

    size_t i;
    json_t *token;
    json_array_foreach(tokens, i, token)
    {
        char created[TIME_TEXT_BYTES], expires[TIME_TEXT_BYTES];
        (void)printf("%-*s  %-*s  %-20s  %-20s  ", name_width, name_of(token), kind_width,
                     kind_of(token), format_time(token, "created_ms", "-", created),
                     has_flag(token, "expired")
                         ? "expired"
                         : format_time(token, "expires_ms", "never", expires));
        cli_print_rights("", token);
    }

    print_overlaps(tokens);
    print_roles(json_object_get(root, "roles"));
    cli_print_names("\nBlocked names of certificates:", json_object_get(root, "blocked_names"));
}

/* Prints a row for each client of a token, or one row if it has none. */
static void print_clients(const json_t *token, int name_width)
{
    const json_t *clients = json_object_get(token, "clients");
    for (size_t i = 0; i < TL_MAX(json_array_size(clients), 1); i++) {
        const json_t *client = json_array_get(clients, i);
        char time[TIME_TEXT_BYTES];
        (void)printf("%-*s  %-20s  %s", name_width, name_of(token),
                     format_time(client, "last_used_ms", "-", time),
                     cli_json_text(client, "address"));
        const char *certificate = json_string_value(json_object_get(client, "certificate"));
        if (certificate != NULL) (void)printf(" with the certificate %s", certificate);
        (void)putchar('\n');
    }
}

void cli_print_token_uses(const json_t *root)
{
    const json_t *uses = json_object_get(root, "uses"), *tokens = json_object_get(uses, "tokens");
    if (uses == NULL) {
        (void)puts("\nThis node is too old to know when the tokens were used.");
        return;
    }

    int name_width = column_width(tokens, name_of, "NAME");
    (void)printf("\n%-*s  %-20s  FROM\n", name_width, "NAME", "LAST USED");
    for (size_t i = 0; i < json_array_size(tokens); i++)
        print_clients(json_array_get(tokens, i), name_width);

    char since[TIME_TEXT_BYTES];
    (void)printf("Uses are known since %s.\n", format_time(uses, "since_ms", "-", since));
    cli_print_names("Uses are missing from these nodes, which are unreachable or too old:",
                    json_object_get(uses, "missing"));
}
