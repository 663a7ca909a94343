/* import_order.c - see import_order.h.
 *
 * The rows of one key are neighbors after the sort, but each of them needs its own transaction,
 * which waits for the one before. A second sort therefore moves the repetitions into later rounds,
 * where they fill transactions together with those of other keys.
 */

#include "import_order.h"

#include "../common/report.h"
#include "trilith/base/alloc.h"
#include "trilith/wire/row.h"
#include "trilith/wire/tablet.h"

static_assert(KEY_BYTES_MAX <= DISK_SORT_KEY_BYTES_MAX, "every key can be sorted");

/* ---- the survey ---- */

void import_order_survey(struct import_order *order, const struct import_row *row)
{
    const struct bytes key = bytes_make(row->key.data, row->key.count);
    if (bytes_compare(key, strbuf_bytes(&order->last_key)) < 0) order->descents_count++;
    strbuf_cut(&order->last_key, 0);
    strbuf_add(&order->last_key, key);
}

/* An export has one ascending sequence for each tablet. A bounded number of sequences costs at most
 * a constant factor, and needs no temporary file. */
bool import_order_is_scattered(const struct import_order *order)
{
    return order->descents_count >= TABLETS_COUNT;
}

/* ---- records ---- */

/* The beginning of a record. The key, the value and the content type follow. */
struct [[gnu::packed]] record_head {
    uint64_t position;
    uint32_t json_bytes;
    uint32_t value_bytes;
    uint32_t ttl_s;
    uint16_t key_bytes;
    bool is_key_text, is_value_text, is_key_only;
};

bool import_order_add(struct import_order *order, const struct import_row *row)
{
    struct strbuf *record = &order->record;
    const struct record_head head = {
        row->position,      (uint32_t)row->json_bytes, (uint32_t)row->value.count,
        row->ttl_s,         (uint16_t)row->key.count,  row->key.is_text,
        row->value.is_text, row->is_key_only};
    strbuf_cut(record, 0);
    strbuf_add(record, bytes_make(&head, sizeof head));
    strbuf_add(record, bytes_make(row->key.data, row->key.count));
    strbuf_add(record, bytes_make(row->value.data, row->value.count));
    if (row->content_type != NULL) strbuf_add(record, bytes_of(row->content_type));
    return disk_sort_add(&order->rows, bytes_make(row->key.data, row->key.count),
                         strbuf_bytes(record));
}

/* Returns a copy of the bytes that ends with a NUL. */
static struct cli_bytes copy_of(struct bytes bytes, bool is_text)
{
    uint8_t *data = xcalloc(bytes.count + 1, 1);
    if (bytes.count > 0) memcpy(data, bytes.data, bytes.count);
    return (struct cli_bytes){data, bytes.count, is_text};
}

struct rounds {
    bool (*on_row)(void *context, struct import_row *row);
    void *context;
    struct strbuf key;        /* the key of the last record */
    uint64_t round;           /* the number of earlier records with that key */
    struct disk_sort repeats; /* the records after the first round, by their round */
};

static bool pass_record(void *context, struct bytes sort_key, struct bytes record)
{
    (void)sort_key;
    const struct rounds *rounds = context;
    struct reader reader = reader_make(record);
    struct record_head head = {};
    const struct bytes stored = read_bytes(&reader, sizeof head);
    if (!reader.failed) memcpy(&head, stored.data, sizeof head);
    const struct bytes key = read_bytes(&reader, head.key_bytes);
    const struct bytes value = read_bytes(&reader, head.value_bytes);
    if (reader.failed) return report_error("a temporary file is damaged");

    const struct bytes type = bytes_skip(record, sizeof head + key.count + value.count);
    struct import_row row = {.position = head.position,
                             .key = copy_of(key, head.is_key_text),
                             .value = copy_of(value, head.is_value_text),
                             .content_type =
                                 type.count > 0 ? (char *)copy_of(type, true).data : NULL,
                             .ttl_s = head.ttl_s,
                             .json_bytes = head.json_bytes,
                             .is_key_only = head.is_key_only};
    return rounds->on_row(rounds->context, &row);
}

static bool pass_unless_repeated(void *context, struct bytes key, struct bytes record)
{
    struct rounds *rounds = context;
    if (bytes_equal(key, strbuf_bytes(&rounds->key)))
        return disk_sort_add_numbered(&rounds->repeats, ++rounds->round, record);

    strbuf_cut(&rounds->key, 0);
    strbuf_add(&rounds->key, key);
    rounds->round = 0;
    return pass_record(rounds, key, record);
}

bool import_order_read(struct import_order *order,
                       bool (*on_row)(void *context, struct import_row *row), void *context)
{
    struct rounds rounds = {.on_row = on_row, .context = context};
    bool is_ok = disk_sort_read(&order->rows, pass_unless_repeated, &rounds) &&
                 disk_sort_read(&rounds.repeats, pass_record, &rounds);
    disk_sort_clear(&rounds.repeats);
    strbuf_clear(&rounds.key);
    return is_ok;
}

void import_order_clear(struct import_order *order)
{
    disk_sort_clear(&order->rows);
    strbuf_clear(&order->record);
    strbuf_clear(&order->last_key);
    order->descents_count = 0;
}
