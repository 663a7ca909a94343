/* poison.c - imitates a bug of the state machine, at the crash point apply-begun.
 *
 * A program that is linked with this file fails on each command that contains "poison:HOW". HOW is
 * `assertion`, `signal` or `error`. With TL_POISON_TYPE=N it also fails an assertion on each
 * command of that type.
 */

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>

#include "trilith/base/crash_point.h"
#include "trilith/base/current_entry.h"
#include "trilith/wire/command.h"

static bool contains(struct bytes payload, const char *text)
{
    return memmem(payload.data, payload.count, text, strlen(text)) != NULL;
}

static void on_crash_point(const char *name)
{
    if (strcmp(name, "apply-begun") != 0) return;
    const struct buf *entry = current_entry.entry;
    struct bytes payload = entry_payload(entry);
    struct command command;
    if (entry_type_of(entry) != ENTRY_COMMAND || command_decode(payload, &command) != TL_OK) return;

    const char *type = getenv("TL_POISON_TYPE");
    TL_ASSERT(type == NULL || strtoul(type, NULL, 10) != command.type);
    TL_ASSERT(!contains(payload, "poison:assertion"));
    if (contains(payload, "poison:signal"))
        *(volatile char *)mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) = 0;
    /* The state machine refuses a command that does not decode. */
    if (contains(payload, "poison:error"))
        memset((void *)(uintptr_t)payload.data, 0xff, payload.count);
}

[[gnu::constructor]] static void install_hook(void)
{
    (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    crash_point_hook = on_crash_point;
}
