/* fault_command.c - parses the commands of fault injection. */

#include "trilith/base/fault_command.h"

#include <string.h>

#include "trilith/base/duration.h"
#include "trilith/base/log.h"

#define WORD_BYTES_MAX 290u /* enough for HOST:PORT, the longest argument */
#define DIGITS "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define NAME_CHARACTERS DIGITS LETTERS "-_"
#define ADDRESS_CHARACTERS NAME_CHARACTERS ".:[]%"

static_assert(WORD_BYTES_MAX + sizeof "{\"to\":\"\"}" <= FAULT_COMMAND_BYTES, "a body fits");

const char fault_command_usage[] =
    "failProcess               the process dies at once\n"
    "failLink ADDRESS|PORT     drop all traffic with that node\n"
    "fixLink ADDRESS|PORT      restore the traffic with that node\n"
    "pause TIME                the event loop sleeps once for that time (500ms, 2s)\n"
    "slowDisk TIME             delay each log flush by that time; 0 ends it\n"
    "fullDisk on|off           the file system counts as full\n"
    "fixAll                    restore all links and the disk\n"
    "print WHAT                blockchain (bc), kvstore (kv), depth, requestQueue (rq),\n"
    "                          serverList (sl), brokenLinks (bl)\n";

enum argument { ARGUMENT_NONE, ARGUMENT_NODE, ARGUMENT_MS, ARGUMENT_SWITCH, ARGUMENT_VIEW };

static const struct {
    const char *word;
    enum argument argument;
    const char *path;
} commands[] = {
    {"failProcess", ARGUMENT_NONE, "/v1/faults/fail-process"},
    {"failLink", ARGUMENT_NODE, "/v1/faults/fail-link"},
    {"fixLink", ARGUMENT_NODE, "/v1/faults/fix-link"},
    {"pause", ARGUMENT_MS, "/v1/faults/pause"},
    {"slowDisk", ARGUMENT_MS, "/v1/faults/slow-disk"},
    {"fullDisk", ARGUMENT_SWITCH, "/v1/faults/full-disk"},
    {"fixAll", ARGUMENT_NONE, "/v1/faults/fix-all"},
    {"print", ARGUMENT_VIEW, "/v1/debug/"},
};
#define COMMANDS_COUNT (sizeof commands / sizeof commands[0])

static size_t find(const char *word)
{
    size_t i = 0;
    while (i < COMMANDS_COUNT && strcmp(commands[i].word, word) != 0) i++;
    return i;
}

/* Returns whether the word consists of these characters, which need no escapes in a path or in
 * JSON. */
static bool is_made_of(const char *word, const char *characters)
{
    size_t count = strlen(word);
    return count > 0 && count <= WORD_BYTES_MAX && strspn(word, characters) == count;
}

static bool parse_argument(enum argument argument, const char *word, struct fault_command *command)
{
    size_t path_count = strlen(command->path);
    bool is_on = strcmp(word, "on") == 0;
    uint64_t ms;
    switch (argument) {
    case ARGUMENT_NONE:
        return false;
    case ARGUMENT_NODE:
        (void)text_format(command->body, sizeof command->body, "{\"to\":\"%s\"}", word);
        return is_made_of(word, ADDRESS_CHARACTERS);
    case ARGUMENT_MS:
        if (!duration_parse_ms(bytes_of(word), &ms)) return false;
        (void)text_format(command->body, sizeof command->body, "{\"ms\":%llu}",
                          (unsigned long long)ms);
        return true;
    case ARGUMENT_SWITCH:
        (void)text_format(command->body, sizeof command->body, "{\"on\":%s}",
                          is_on ? "true" : "false");
        return is_on || strcmp(word, "off") == 0;
    case ARGUMENT_VIEW:
        (void)text_format(command->path + path_count, sizeof command->path - path_count, "%s",
                          word);
        return is_made_of(word, NAME_CHARACTERS);
    }
    return false;
}

bool fault_command_parse(int words_count, char *const *words, struct fault_command *out_command)
{
    size_t i = words_count > 0 ? find(words[0]) : COMMANDS_COUNT;
    if (i == COMMANDS_COUNT) return false;

    enum argument argument = commands[i].argument;
    struct fault_command command = {.method = argument == ARGUMENT_VIEW ? "GET" : "POST",
                                    .ends_process = strcmp(words[0], "failProcess") == 0};
    (void)text_format(command.path, sizeof command.path, "%s", commands[i].path);

    if (words_count != (argument == ARGUMENT_NONE ? 1 : 2)) return false;
    if (argument != ARGUMENT_NONE && !parse_argument(argument, words[1], &command)) return false;
    *out_command = command;
    return true;
}
