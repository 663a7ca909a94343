/* schedule.c - the encoding of the backup schedules, and the rules for claims. */

#include "trilith/wire/schedule.h"

#include "trilith/base/codec.h"
#include "trilith/base/log.h"
#include "trilith/base/utf8.h"
#include "trilith/wire/token.h"

#define FORMAT_UNNAMED 1u
#define FORMAT_BACKUPS 2u
#define FORMAT_ARCHIVE 3u
#define FORMAT_INDEXES 4u
#define FIXED_BYTES_MAX (39u + 8u * SCHEDULE_INDEXES_MAX)
static_assert(SCHEDULE_HOLDER_BYTES_MAX == TOKEN_NAME_BYTES_MAX, "both have the same check");

bool schedule_destination_is_valid(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        bool is_c1 = i > 0 && text.data[i - 1] == 0xc2 && text.data[i] < 0xa0;
        if (text.data[i] < ' ' || text.data[i] == 0x7f || is_c1) return false;
    }
    return text.count >= 1 && text.count <= SCHEDULE_DESTINATION_BYTES_MAX && utf8_is_valid(text);
}

bool schedule_name_is_valid(struct bytes text)
{
    for (size_t i = 0; i < text.count; i++) {
        if (text.data[i] < ' ' || text.data[i] > '~') return false;
    }
    return text.count >= 1 && text.count <= SCHEDULE_NAME_BYTES_MAX;
}

static bool is_named(const struct schedule *schedule)
{
    return schedule->id.name[0] != '\0';
}

/* ---- encoding ---- */

void schedule_key(uint32_t slot, char out_key[SCHEDULE_KEY_BYTES])
{
    TL_ASSERT(slot < SCHEDULE_SLOTS_COUNT);
    if (slot == 0) {
        memcpy(out_key, SCHEDULE_KEY, sizeof SCHEDULE_KEY);
    } else {
        (void)text_format(out_key, SCHEDULE_KEY_BYTES, SCHEDULE_KEY "/%u", slot);
    }
}

static uint8_t format_of(const struct schedule *schedule)
{
    if (!is_named(schedule)) return FORMAT_UNNAMED;
    if (!schedule->id.is_archive) return FORMAT_BACKUPS;
    return schedule->stored.count > 0 ? FORMAT_INDEXES : FORMAT_ARCHIVE;
}

struct buf *schedule_encode(const struct schedule *schedule)
{
    struct bytes holder = bytes_of(schedule->claim.holder);
    struct bytes destination = bytes_of(schedule->last.destination);
    struct bytes name = bytes_of(schedule->id.name);
    struct buf *value = buf_create(FIXED_BYTES_MAX + holder.count + destination.count + name.count);

    write_u8(value, format_of(schedule));
    write_u64(value, schedule->last.time_ms);
    write_u64(value, schedule->last.bytes);
    write_u32(value, schedule->last.interval_s);
    write_u64(value, schedule->claim.time_ms);
    write_u32(value, schedule->claim.ttl_s);
    write_u8(value, (uint8_t)holder.count);
    write_bytes(value, holder);
    write_u16(value, (uint16_t)destination.count);
    write_bytes(value, destination);

    if (is_named(schedule)) {
        write_u16(value, (uint16_t)name.count);
        write_bytes(value, name);
    }
    if (format_of(schedule) == FORMAT_INDEXES) {
        write_u8(value, (uint8_t)schedule->stored.count);
        for (uint32_t i = 0; i < schedule->stored.count; i++)
            write_u64(value, schedule->stored.indexes[i]);
    }
    return value;
}

static bool read_position(struct reader *reader, struct archive_position *out_position)
{
    out_position->count = read_u8(reader);
    if (out_position->count > SCHEDULE_INDEXES_MAX) return false;
    for (uint32_t i = 0; i < out_position->count; i++) {
        out_position->indexes[i] = read_u64(reader);
        if (out_position->indexes[i] > SCHEDULE_INDEX_MAX) return false;
    }
    return true;
}

enum tl_err schedule_decode(struct bytes value, struct schedule *out_schedule)
{
    struct reader reader = reader_make(value);
    uint8_t format = read_u8(&reader);
    struct schedule schedule = {.last = {.time_ms = read_u64(&reader)}};
    schedule.last.bytes = read_u64(&reader);
    schedule.last.interval_s = read_u32(&reader);
    schedule.claim.time_ms = read_u64(&reader);
    schedule.claim.ttl_s = read_u32(&reader);
    struct bytes holder = read_bytes(&reader, read_u8(&reader));
    struct bytes destination = read_bytes(&reader, read_u16(&reader));

    if (format != FORMAT_UNNAMED) {
        struct bytes name = read_bytes(&reader, read_u16(&reader));
        if (!schedule_name_is_valid(name)) return TL_ERR_INVALID;
        memcpy(schedule.id.name, name.data, name.count);
        schedule.id.is_archive = format != FORMAT_BACKUPS;
    }
    if (format == FORMAT_INDEXES && !read_position(&reader, &schedule.stored))
        return TL_ERR_INVALID;

    if (!reader_is_done(&reader) || format != format_of(&schedule) ||
        TL_MAX(schedule.last.time_ms, schedule.claim.time_ms) > TOKEN_TIME_MS_MAX ||
        schedule.last.bytes > SCHEDULE_BACKUP_BYTES_MAX ||
        schedule.claim.ttl_s > SCHEDULE_TTL_S_MAX ||
        (holder.count > 0 && !token_name_is_plain(holder)) ||
        (destination.count > 0 && !schedule_destination_is_valid(destination))) {
        return TL_ERR_INVALID;
    }

    if (holder.count > 0) memcpy(schedule.claim.holder, holder.data, holder.count);
    if (destination.count > 0)
        memcpy(schedule.last.destination, destination.data, destination.count);
    *out_schedule = schedule;
    return TL_OK;
}

/* ---- rules ----
 *
 * A time far in the future comes from clocks that were wrong, and must neither stop the backups
 * nor hide that they fail. */

static uint64_t distance(uint64_t one, uint64_t other)
{
    return TL_MAX(one, other) - TL_MIN(one, other);
}

bool schedule_is_taken(const struct schedule *schedule, const struct backup_claim *claim)
{
    const struct backup_claim *held = &schedule->claim;
    uint64_t apart_ms = distance(held->time_ms, claim->time_ms);
    return apart_ms < held->ttl_s * UINT64_C(1000) && strcmp(held->holder, claim->holder) != 0;
}

bool schedule_is_due(const struct schedule *schedule, uint64_t now_ms, uint32_t interval_s)
{
    TL_ASSERT(interval_s > 0);
    uint64_t last_ms = schedule->last.time_ms;
    return last_ms == 0 || last_ms / 1000 / interval_s != now_ms / 1000 / interval_s;
}

uint64_t schedule_age_s(const struct schedule *schedule, uint64_t now_ms)
{
    TL_ASSERT(schedule->last.time_ms != 0);
    return distance(now_ms, schedule->last.time_ms) / 1000;
}

bool schedule_is_overdue(const struct schedule *schedule, uint64_t now_ms)
{
    uint64_t limit_s = schedule->id.is_archive ? SCHEDULE_ARCHIVE_OVERDUE_S
                                               : UINT64_C(2) * schedule->last.interval_s;
    return schedule->last.time_ms == 0 || schedule_age_s(schedule, now_ms) > limit_s;
}

/* ---- all schedules ---- */

void schedules_load(struct schedules *schedules, uint32_t slot, uint64_t revision,
                    struct bytes value)
{
    TL_ASSERT(slot < SCHEDULE_SLOTS_COUNT);
    struct schedule *schedule = &schedules->slots[slot];
    schedules->revisions[slot] = revision;
    /* Two requests can add the same name to different slots if a third frees a slot meanwhile. */
    if (schedule_decode(value, schedule) != TL_OK || is_named(schedule) != (slot != 0) ||
        schedules_find(schedules, &schedule->id) != slot) {
        *schedule = (struct schedule){};
    }
}

uint32_t schedules_find(const struct schedules *schedules, const struct schedule_id *id)
{
    for (uint32_t slot = 0; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        const struct schedule_id *other = &schedules->slots[slot].id;
        if (other->is_archive == id->is_archive && strcmp(other->name, id->name) == 0) return slot;
    }
    return SCHEDULE_SLOT_NONE;
}

uint32_t schedules_find_free(const struct schedules *schedules)
{
    for (uint32_t slot = 1; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        if (!is_named(&schedules->slots[slot])) return slot;
    }
    return SCHEDULE_SLOT_NONE;
}

/* Returns the path of the last backup up to its last slash, or the colon of an rclone remote. */
static struct bytes directory_of(const struct schedule *schedule)
{
    struct bytes path = bytes_of(schedule->last.destination);
    while (path.count > 0 && strchr("/:", path.data[path.count - 1]) == NULL) path.count--;
    return path;
}

/* Returns whether the slot's schedule continues the unnamed schedule. That is the case after an
 * upgrade from a version whose scheduled backups sent no name. */
static bool replaces_unnamed(const struct schedules *schedules, uint32_t slot)
{
    struct bytes directory = directory_of(&schedules->slots[slot]);
    return slot != 0 && directory.count > 0 &&
           bytes_equal(directory, directory_of(&schedules->slots[0]));
}

uint32_t schedules_find_to_forget(const struct schedules *schedules, const struct schedule_id *id)
{
    for (uint32_t slot = 0; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        const struct schedule_id *other = &schedules->slots[slot].id;
        if (schedules->revisions[slot] == 0 || strcmp(other->name, id->name) != 0) continue;
        if (id->is_archive && !other->is_archive) continue;
        /* A replaced schedule is deleted first, because it would otherwise be listed again. */
        return replaces_unnamed(schedules, slot) ? 0 : slot;
    }
    return SCHEDULE_SLOT_NONE;
}

uint32_t schedules_list(const struct schedules *schedules, bool is_archive,
                        const struct schedule *out_list[SCHEDULE_SLOTS_COUNT])
{
    uint32_t count = 0;
    bool has_unnamed = !is_archive && schedules->slots[0].last.time_ms != 0;
    for (uint32_t slot = 1; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        const struct schedule *schedule = &schedules->slots[slot];
        if (!is_named(schedule) || schedule->id.is_archive != is_archive) continue;
        out_list[count++] = schedule;
        if (replaces_unnamed(schedules, slot)) has_unnamed = false;
    }
    if (has_unnamed) out_list[count++] = &schedules->slots[0];
    return count;
}

const struct schedule *schedules_newest(const struct schedules *schedules, uint64_t now_ms)
{
    const struct schedule *newest = &schedules->slots[0];
    for (uint32_t slot = 1; slot < SCHEDULE_SLOTS_COUNT; slot++) {
        const struct schedule *schedule = &schedules->slots[slot];
        if (schedule->id.is_archive || schedule->last.time_ms == 0) continue;
        if (newest->last.time_ms == 0 ||
            distance(schedule->last.time_ms, now_ms) < distance(newest->last.time_ms, now_ms)) {
            newest = schedule;
        }
    }
    return newest;
}
