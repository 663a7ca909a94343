/* outbox.c - the entries of an outbox in memory: see outbox.h.
 *
 * The entries form a linked list that is searched from the front. A search of 16,384 entries takes
 * a few tens of microseconds, and the list is empty on most nodes.
 */

#include "trilith/store/outbox.h"

#include "trilith/base/alloc.h"

static void check(const struct outbox *outbox)
{
    TL_ASSERT((outbox->first == NULL) == (outbox->count == 0));
    TL_ASSERT((outbox->last == NULL) == (outbox->count == 0));
    TL_ASSERT(outbox->count <= OUTBOX_ENTRIES_MAX);
    if (outbox->count > 0) TL_ASSERT(outbox->last->number <= outbox->head.number);
}

static size_t entry_bytes(size_t buf_bytes)
{
    return sizeof(struct outbox_entry) + buf_bytes;
}

bool outbox_has_capacity(const struct outbox *outbox, size_t buf_bytes)
{
    return outbox->count < OUTBOX_ENTRIES_MAX &&
           outbox->bytes + entry_bytes(buf_bytes) <= OUTBOX_BYTES_MAX;
}

static enum tl_err push(struct outbox *outbox, const struct outbox_entry *fields, struct buf *buf)
{
    struct outbox_entry *entry = xmalloc(sizeof *entry);
    *entry = *fields;
    entry->buf = buf;
    entry->next = NULL;

    /* The command may come from the disk, so it is checked and not asserted. */
    enum tl_err err = command_decode(entry_payload(buf), &entry->command);
    bool is_valid = err == TL_OK && entry->command.condition == CONDITION_NONE &&
                    !entry->command.has_idempotency_key &&
                    (entry->command.type == COMMAND_PUT || entry->command.type == COMMAND_DELETE);
    if (!is_valid) {
        buf_release(buf);
        free(entry);
        return TL_ERR_CORRUPT;
    }

    if (outbox->last != NULL) {
        outbox->last->next = entry;
    } else {
        outbox->first = entry;
    }
    outbox->last = entry;
    outbox->count++;
    outbox->bytes += entry_bytes(buf->count);
    check(outbox);
    return TL_OK;
}

struct outbox_entry *outbox_add(struct outbox *outbox, raft_group group, struct buf *buf)
{
    TL_ASSERT(outbox_has_capacity(outbox, buf->count));
    const struct outbox_entry fields = {.number = ++outbox->head.number, .group = group};
    enum tl_err err = push(outbox, &fields, buf);
    TL_ASSERT(err == TL_OK); /* the caller has validated the command */
    return outbox->last;
}

enum tl_err outbox_restore(struct outbox *outbox, const struct outbox_entry *fields,
                           struct buf *buf)
{
    uint64_t last = outbox->last != NULL ? outbox->last->number : 0;
    bool is_valid = fields->number > last && fields->number <= outbox->head.number &&
                    fields->previous < fields->number && outbox_has_capacity(outbox, buf->count);
    if (is_valid) return push(outbox, fields, buf);
    buf_release(buf);
    return TL_ERR_CORRUPT;
}

const struct outbox_entry *outbox_find(const struct outbox *outbox, uint64_t number)
{
    const struct outbox_entry *entry = outbox->first;
    while (entry != NULL && entry->number != number) entry = entry->next;
    return entry;
}

bool outbox_holds(const struct outbox *outbox, struct bytes key)
{
    const struct outbox_entry *entry = outbox->first;
    while (entry != NULL && !bytes_equal(entry->command.key, key)) entry = entry->next;
    return entry != NULL;
}

const struct outbox_send *outbox_find_send(const struct outbox *outbox, uint64_t number)
{
    for (uint32_t i = 0; i < outbox->head.sends_count; i++) {
        if (outbox->head.sends[i].number == number) return &outbox->head.sends[i];
    }
    return NULL;
}

void outbox_set_send(struct outbox *outbox, struct outbox_send send)
{
    TL_ASSERT(send.number > 0);
    outbox_clear_send(outbox, send.number);
    TL_ASSERT(outbox->head.sends_count < OUTBOX_SENDS_MAX);
    outbox->head.sends[outbox->head.sends_count++] = send;
}

void outbox_clear_send(struct outbox *outbox, uint64_t number)
{
    struct outbox_head *head = &outbox->head;
    const struct outbox_send *send = outbox_find_send(outbox, number);
    if (send == NULL) return;
    head->sends_count--;
    head->sends[send - head->sends] = head->sends[head->sends_count];
}

void outbox_remove(struct outbox *outbox, uint64_t number)
{
    outbox_clear_send(outbox, number);
    struct outbox_entry *before = NULL;
    struct outbox_entry *entry = outbox->first;
    while (entry != NULL && entry->number != number) {
        before = entry;
        entry = entry->next;
    }
    TL_ASSERT(entry != NULL);
    if (before != NULL) {
        before->next = entry->next;
    } else {
        outbox->first = entry->next;
    }
    if (outbox->last == entry) outbox->last = before;
    outbox->count--;
    outbox->bytes -= entry_bytes(entry->buf->count);
    buf_release(entry->buf);
    free(entry);
    check(outbox);
}

void outbox_clear(struct outbox *outbox)
{
    while (outbox->first != NULL) outbox_remove(outbox, outbox->first->number);
    TL_ASSERT(outbox->bytes == 0);
}

struct outbox_entry *outbox_successor(const struct outbox *outbox, uint64_t number)
{
    TL_ASSERT(number > 0);
    struct outbox_entry *entry = outbox->first;
    while (entry != NULL && entry->previous != number) entry = entry->next;
    return entry;
}

const struct outbox_entry *outbox_newest(const struct outbox *outbox, struct bytes key,
                                         uint64_t revision, uint64_t made, uint64_t number_max)
{
    const struct outbox_entry *newest = NULL;
    for (const struct outbox_entry *entry = outbox->first; entry != NULL; entry = entry->next) {
        if (entry->number > number_max) break;
        if (!bytes_equal(entry->command.key, key)) continue;
        bool follows = entry->previous != 0 ? newest != NULL && newest->number == entry->previous
                                            : entry->revision == revision || entry->number == made;
        if (follows) newest = entry;
    }
    return newest;
}

struct hash128 outbox_key(const struct store_id *store_id, uint64_t number)
{
    TL_ASSERT(number > 0); /* entry numbers begin at 1 */
    static const char name[] = "outbox";
    uint8_t number_bytes[8];
    put_u64(number_bytes, number);
    const struct bytes parts[] = {
        bytes_make(name, sizeof name), /* includes the NUL, which no client's key contains */
        bytes_make(store_id, sizeof *store_id),
        bytes_make(number_bytes, sizeof number_bytes),
    };
    return hash_parts(parts, TL_COUNT_OF(parts));
}
