/* token_uses.c - see token_uses.h. */

#include "token_uses.h"

#include "trilith/base/alloc.h"
#include "trilith/wire/inquiry.h"

/* Removed tokens stay until they are pruned, so the table has space for further names. */
constexpr uint32_t USES_MAX = 2 * TOKENS_MAX;
constexpr size_t HEAD_BYTES = 16;

/* ---- the table ---- */

/* Returns the index of the first token whose name is not below `name`. */
static uint32_t seek(const struct token_uses *uses, const char *name)
{
    uint32_t low = 0;
    for (uint32_t high = uses->count; low < high;) {
        const uint32_t middle = low + (high - low) / 2;
        if (strcmp(uses->all[middle]->name, name) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static bool is_at(const struct token_uses *uses, uint32_t index, const char *name)
{
    return index < uses->count && strcmp(uses->all[index]->name, name) == 0;
}

const struct token_use *token_uses_find(const struct token_uses *uses, const char *name)
{
    const uint32_t index = seek(uses, name);
    return is_at(uses, index, name) ? uses->all[index] : NULL;
}

static void insert_use(struct token_uses *uses, uint32_t index, const char *name)
{
    uses->all =
        (struct token_use **)array_grow((void *)uses->all, uses->count, sizeof(struct token_use *));
    memmove((void *)&uses->all[index + 1], (const void *)&uses->all[index],
            (uses->count - index) * sizeof(struct token_use *));
    uses->count++;
    uses->all[index] = xcalloc(1, sizeof(struct token_use));
    memcpy(uses->all[index]->name, name, strlen(name) + 1);
}

static bool is_same_client(const struct token_client *a, const struct token_client *b)
{
    return strcmp(a->address, b->address) == 0 && strcmp(a->certificate, b->certificate) == 0;
}

void token_uses_add(struct token_uses *uses, const char *name, const struct token_client *client)
{
    const uint32_t index = seek(uses, name);
    if (!is_at(uses, index, name)) {
        if (uses->count == USES_MAX) return;
        insert_use(uses, index, name);
    }

    /* The use replaces an older one of its client, or else a free place or the oldest client. */
    struct token_use *use = uses->all[index];
    uint32_t at = 0;
    while (at < use->clients_count && !is_same_client(&use->clients[at], client)) at++;
    at = TL_MIN(at, TOKEN_CLIENTS_MAX - 1);
    if (at < use->clients_count && use->clients[at].time_ms > client->time_ms) return;
    use->clients_count = TL_MAX(use->clients_count, at + 1);

    for (; at > 0 && use->clients[at - 1].time_ms <= client->time_ms; at--)
        use->clients[at] = use->clients[at - 1];
    use->clients[at] = *client;
    uses->changes_count++;
}

void token_uses_prune(struct token_uses *uses, bool (*exists)(void *context, const char *name),
                      void *context)
{
    uint32_t kept_count = 0;
    for (uint32_t i = 0; i < uses->count; i++) {
        if (exists(context, uses->all[i]->name)) {
            uses->all[kept_count++] = uses->all[i];
        } else {
            free(uses->all[i]);
            uses->changes_count++;
        }
    }
    uses->count = kept_count;
}

void token_uses_clear(struct token_uses *uses)
{
    for (uint32_t i = 0; i < uses->count; i++) free(uses->all[i]);
    free((void *)uses->all);
    *uses = (struct token_uses){};
}

/* ---- the encoding ---- */

static size_t text_bytes(const char *text)
{
    return 1 + strlen(text);
}

static void write_text(struct buf *buf, const char *text)
{
    write_u8(buf, (uint8_t)strlen(text));
    write_bytes(buf, bytes_of(text));
}

static size_t use_bytes(const struct token_use *use)
{
    size_t bytes = text_bytes(use->name) + 1;
    for (const struct token_client *client = use->clients;
         client < use->clients + use->clients_count; client++) {
        bytes += sizeof(uint64_t) + text_bytes(client->address) + text_bytes(client->certificate);
    }
    return bytes;
}

/* The limit of a reply suffices for TOKENS_MAX tokens, of which only one has certificates. */
struct buf *token_uses_encode(const struct token_uses *uses)
{
    size_t bytes = HEAD_BYTES;
    uint32_t count = 0;
    while (count < uses->count && bytes + use_bytes(uses->all[count]) <= INQUIRY_REPLY_BYTES_MAX)
        bytes += use_bytes(uses->all[count++]);

    struct buf *buf = buf_create(bytes);
    write_u64(buf, uses->since_ms);
    write_u64(buf, uses->members_hash);
    for (uint32_t i = 0; i < count; i++) {
        const struct token_use *use = uses->all[i];
        write_text(buf, use->name);
        write_u8(buf, (uint8_t)use->clients_count);
        for (uint32_t k = 0; k < use->clients_count; k++) {
            write_u64(buf, use->clients[k].time_ms);
            write_text(buf, use->clients[k].address);
            write_text(buf, use->clients[k].certificate);
        }
    }
    return buf;
}

/* Reads a text that is empty or a valid name of a token, as addresses and common names are too. */
static bool read_text(struct reader *reader, char *out_text, size_t capacity)
{
    const struct bytes text = read_bytes(reader, read_u8(reader));
    if (reader->failed || text.count >= capacity) return false;
    if (text.count > 0) memcpy(out_text, text.data, text.count);
    out_text[text.count] = '\0';
    return text.count == 0 || token_name_is_valid(text);
}

/* Reads the uses after the head, and adds them to `uses` unless that is NULL. Returns whether they
 * are valid. */
static bool read_uses(struct reader *reader, struct token_uses *uses)
{
    while (reader_left(reader) > 0) {
        char name[TOKEN_NAME_BYTES_MAX + 1];
        if (!read_text(reader, name, sizeof name)) return false;
        for (uint32_t count = read_u8(reader); count > 0; count--) {
            struct token_client client = {.time_ms = read_u64(reader)};
            if (!read_text(reader, client.address, sizeof client.address) ||
                !read_text(reader, client.certificate, sizeof client.certificate) ||
                client.time_ms > TOKEN_TIME_MS_MAX) {
                return false;
            }
            if (uses != NULL) token_uses_add(uses, name, &client);
        }
    }
    return !reader->failed;
}

bool token_uses_are_valid(struct bytes encoded)
{
    if (encoded.count < HEAD_BYTES || get_u64(encoded.data) > TOKEN_TIME_MS_MAX) return false;
    struct reader reader = reader_make(bytes_skip(encoded, HEAD_BYTES));
    return read_uses(&reader, NULL);
}

void token_uses_merge(struct token_uses *uses, struct bytes encoded)
{
    struct reader reader = reader_make(encoded);
    const uint64_t since_ms = read_u64(&reader);
    uses->since_ms = TL_MAX(uses->since_ms, since_ms);
    uses->members_hash = read_u64(&reader);
    const bool is_valid = read_uses(&reader, uses);
    TL_ASSERT(is_valid);
}
