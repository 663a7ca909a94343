/* formats.c - finds the format version that an entry requires: src/wire/FORMAT.md 11. */

#include "trilith/wire/formats.h"

#include "trilith/wire/command.h"
#include "trilith/wire/conf_entry.h"

uint32_t entry_formats(const struct buf *entry)
{
    switch (entry_type_of(entry)) {
    case ENTRY_COMMAND:
        return command_formats(entry_payload(entry));
    case ENTRY_GENESIS:
    case ENTRY_CONF:
        return conf_payload_formats(entry_payload(entry));
    case ENTRY_NOOP:
        break;
    }
    return FORMATS_NONE;
}
