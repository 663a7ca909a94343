/* shell_options.c - the options that stand between the literals of a line, such as --ttl 30. */

#include <ctype.h>
#include <stdio.h>

#include "shell.h"

#include "trilith/wire/lease.h"

static size_t count_word(struct bytes rest)
{
    size_t count = 0;
    while (count < rest.count && !literal_is_space(rest.data[count])) count++;
    return count;
}

static bool take_number(struct bytes rest, uint64_t most, size_t *out_count, uint64_t *out_value)
{
    char word[32];
    *out_count = count_word(rest);
    *out_value = 0;
    if (*out_count >= sizeof word) return false;
    (void)snprintf(word, sizeof word, "%.*s", (int)*out_count, (const char *)rest.data);
    return strlen(word) == *out_count && cli_parse_positive(word, most, out_value);
}

static bool take_ttl(struct shell *shell, struct bytes rest, size_t *out_count)
{
    uint64_t ttl_s;
    bool is_right = take_number(rest, TTL_S_MAX, out_count, &ttl_s);
    shell->cli.write.ttl_s = (uint32_t)ttl_s;
    return is_right;
}

static bool take_lease(struct shell *shell, struct bytes rest, size_t *out_count)
{
    return take_number(rest, INT64_MAX, out_count, &shell->cli.write.lease);
}

static bool take_limit(struct shell *shell, struct bytes rest, size_t *out_count)
{
    return take_number(rest, INT64_MAX, out_count, &shell->cli.limit);
}

static bool take_prefix(struct shell *shell, struct bytes rest, size_t *out_count)
{
    struct literal_error error;
    text_cut(&shell->prefix, 0);
    text_add(&shell->prefix, bytes_of(""));
    if (!literal_translate(rest, LITERAL_PYTHON, LITERAL_CHARS, &shell->prefix, out_count,
                           &error)) {
        return false;
    }
    shell->cli.scan.prefix = shell->prefix.data;
    shell->cli.scan.prefix_bytes = shell->prefix.count;
    return count_word(bytes_skip(rest, *out_count)) == 0;
}

static bool take_since(struct shell *shell, struct bytes rest, size_t *out_count)
{
    *out_count = count_word(rest);
    text_cut(&shell->since, 0);
    text_add(&shell->since, bytes_make(rest.data, *out_count));
    shell->cli.since = (const char *)shell->since.data;
    return *out_count > 0;
}

static bool take_command(struct shell *shell, struct bytes rest, size_t *out_count)
{
    static char program[] = "/bin/sh", option[] = "-c";
    shell->command[0] = program;
    shell->command[1] = option;
    shell->command[2] = (char *)shell->line.data + (shell->line.count - rest.count);
    shell->cli.command = shell->command;
    *out_count = rest.count;
    return rest.count > 0 && strlen(shell->command[2]) == rest.count;
}

const struct shell_option shell_options[] = {
    {"--ttl", SHELL_TTL, take_ttl, 0},
    {"--lease", SHELL_LEASE, take_lease, 0},
    {"--prefix", SHELL_PREFIX, take_prefix, 0},
    {"--all", SHELL_ALL, NULL, offsetof(struct cli, is_all)},
    {"--since", SHELL_WATCH, take_since, 0},
    {"--previous", SHELL_WATCH, NULL, offsetof(struct cli, has_previous)},
    {"--keys-only", SHELL_WATCH, NULL, offsetof(struct cli, scan.keys_only)},
    {"--limit", SHELL_WATCH, take_limit, 0},
    {"--", SHELL_COMMAND, take_command, 0},
    {.name = NULL},
};

void shell_options_reset(struct shell *shell)
{
    struct cli *cli = &shell->cli;
    cli->write = (struct trilith_write_options){.ttl_s = 0};
    cli->scan = (struct trilith_scan_options){.prefix = NULL};
    cli->limit = 0;
    cli->is_all = false;
    cli->since = NULL;
    cli->has_previous = false;
    cli->command = NULL;
}

bool shell_options_begin_at(const struct shell *shell, size_t at)
{
    const uint8_t *text = shell->line.data + at; /* the line ends with a NUL */
    return text[0] == '-' && text[1] == '-' && !isdigit(text[2]);
}

bool shell_options_take(struct shell *shell, const struct shell_verb *verb, size_t *at)
{
    struct bytes rest = bytes_skip(text_bytes(&shell->line), *at);
    struct bytes name = bytes_make(rest.data, count_word(rest));
    const struct shell_option *option = shell_options;
    while (option->name != NULL && !bytes_equal(name, bytes_of(option->name))) option++;
    if (option->name == NULL || (verb->options & option->set) == 0) return false;
    rest = bytes_skip(rest, name.count);
    while (rest.count > 0 && literal_is_space(rest.data[0])) rest = bytes_skip(rest, 1);
    size_t count = 0;
    if (option->take == NULL) {
        *(bool *)((char *)&shell->cli + option->flag_offset) = true;
    } else if (!option->take(shell, rest, &count)) {
        return false;
    }
    *at = shell->line.count - rest.count + count;
    return true;
}
