/* import_order.c - see import_order.h.
 *
 * The rows of one key are neighbors after the sort, but each of them needs its own transaction,
 * which waits for the one before. A second sort therefore moves the repetitions into later rounds,
 * where they fill transactions together with those of other keys.
 */

#include "import_order.h"

#include "../common/report.h"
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

/* ---- records: the row's position, is_key_only, and the row as a line of an export ---- */

bool import_order_add(struct import_order *order, const struct import_row *row)
{
    uint8_t position[sizeof row->position];
    put_u64(position, row->position);

    struct strbuf *record = &order->record;
    strbuf_cut(record, 0);
    strbuf_add(record, bytes_make(position, sizeof position));
    strbuf_add_byte(record, row->is_key_only);
    strbuf_add_byte(record, '{');
    strbuf_add(record, bytes_of(row->key_json));
    strbuf_add_byte(record, ',');
    strbuf_add(record, bytes_of(row->value_json));
    strbuf_add_byte(record, '}');
    return disk_sort_add(&order->rows, bytes_make(row->key.data, row->key.count),
                         strbuf_bytes(record));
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
    const struct bytes line = bytes_skip(record, sizeof(uint64_t) + 1);
    struct import_row row;
    struct import_end end;
    char reason[IMPORT_REASON_BYTES];
    enum import_kind kind =
        import_row_parse((const char *)line.data, line.count, &row, &end, reason);
    if (kind != IMPORT_ROW) return report_error("a temporary file is damaged: %s", reason);

    row.position = get_u64(record.data);
    row.is_key_only = record.data[sizeof(uint64_t)] != 0;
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
