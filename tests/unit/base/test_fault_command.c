/* Tests of fault injection commands. */

#include <stdio.h>
#include <string.h>

#include "tests/lib/unit.h"
#include "trilith/base/fault_command.h"

static bool parse(char *line, struct fault_command *out_command)
{
    char *words[8];
    int count = 0;
    char *rest = NULL;
    for (char *word = strtok_r(line, " ", &rest); word != NULL; word = strtok_r(NULL, " ", &rest)) {
        words[count++] = word;
    }
    return fault_command_parse(count, words, out_command);
}

Test(fault_command, each_command_is_a_request)
{
    static const struct {
        const char *line;
        const char *method;
        const char *path;
        const char *body;
    } rows[] = {
        {"failProcess", "POST", "/v1/faults/fail-process", ""},
        {"failLink 8081", "POST", "/v1/faults/fail-link", "{\"to\":\"8081\"}"},
        {"fixLink [::1]:8081", "POST", "/v1/faults/fix-link", "{\"to\":\"[::1]:8081\"}"},
        {"pause 250", "POST", "/v1/faults/pause", "{\"ms\":250}"},
        {"pause 2s", "POST", "/v1/faults/pause", "{\"ms\":2000}"},
        {"slowDisk 0", "POST", "/v1/faults/slow-disk", "{\"ms\":0}"},
        {"fullDisk on", "POST", "/v1/faults/full-disk", "{\"on\":true}"},
        {"fullDisk off", "POST", "/v1/faults/full-disk", "{\"on\":false}"},
        {"fixAll", "POST", "/v1/faults/fix-all", ""},
        {"print bc", "GET", "/v1/debug/bc", ""},
        {"print requestQueue", "GET", "/v1/debug/requestQueue", ""},
        {"print nothing", "GET", "/v1/debug/nothing", ""},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        char line[64];
        (void)snprintf(line, sizeof line, "%s", rows[i].line);
        struct fault_command command;
        cr_assert(parse(line, &command), "%s", rows[i].line);
        cr_assert_str_eq(command.method, rows[i].method);
        cr_assert_str_eq(command.path, rows[i].path);
        cr_assert_str_eq(command.body, rows[i].body);
        cr_assert_eq(command.ends_process, i == 0);
    }
}

Test(fault_command, what_is_no_command_is_refused)
{
    static const char *const lines[] = {
        "",          "fail",       "faillink 8081", "failLink",  "failLink 1 2",    "failLink /",
        "pause",     "pause -1",   "pause 1.5",     "pause 1w",  "pause 1e3",       "slowDisk x",
        "fullDisk",  "print",      "fullDisk true", "print a/b", "failLink a\"b",   "print ?a",
        "print a b", "fullDisk 1", "Print bc",      "bc",        "failProcess now",
    };
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        char line[64];
        (void)snprintf(line, sizeof line, "%s", lines[i]);
        struct fault_command command;
        cr_assert_not(parse(line, &command), "%s", lines[i]);
    }
}

Test(fault_command, an_address_has_a_largest_length)
{
    char address[292];
    char name[] = "failLink";
    char *words[] = {name, address};
    struct fault_command command;
    memset(address, 'a', sizeof address);
    address[290] = '\0';
    cr_assert(fault_command_parse(2, words, &command));
    cr_assert_eq(strlen(command.body), 290 + strlen("{\"to\":\"\"}"));
    address[290] = 'a';
    address[291] = '\0';
    cr_assert_not(fault_command_parse(2, words, &command));
}
