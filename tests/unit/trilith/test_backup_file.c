/* Tests that the backup reader refuses damaged and modified files. */

#include <openssl/evp.h>
#include <stdlib.h>
#include <unistd.h>

#include "trilith/backup/backup_file.h"
#include "tests/lib/unit.h"
#include "trilith/wire/formats.h"
#include "rows.h"

#define ROWS_COUNT 3u
#define CHUNKS_COUNT (1u + ROWS_COUNT)
#define FILE_BYTES_MAX 8192u

static const struct backup_head head = {.cluster_id = {{1, 2, 3}},
                                        .time_us = 1700000000000000,
                                        .data_groups_count = TABLETS_COUNT,
                                        .groups = 1u << 0 | 1u << 7};

struct image {
    uint8_t data[FILE_BYTES_MAX];
    size_t count;
};

/* The chunks of a test snapshot, in which each row has a separate chunk. */
struct chunks {
    struct buf *at[CHUNKS_COUNT];
};

/* Builds the chunks of a snapshot whose header claims `extra_count` more rows than it contains. */
static struct chunks make_chunks(raft_group group, raft_index index, uint64_t extra_count)
{
    struct chunks chunks;
    struct snapshot_info info = {
        .group = group,
        .chunk_limit = SNAPSHOT_CHUNK_LIMIT_MIN,
        .chunks_count = CHUNKS_COUNT,
        .items_count = ROWS_COUNT,
        .state = {.index = index, .term = 2, .revision = index, .formats = FORMATS_OLDEST}};
    info.state.rows_count = ROWS_COUNT + extra_count;
    for (uint32_t i = 1; i < CHUNKS_COUNT; i++) {
        const uint8_t key_bytes[] = {ENV_KEY_ROW, (uint8_t)i};
        uint8_t row_bytes[256];
        struct bytes key = bytes_make(key_bytes, sizeof key_bytes), value = bytes_of("value");
        struct bytes row = bytes_make(row_bytes, rows_bytes(value));
        rows_fill(row_bytes, index, value);
        digest_add(&info.state.rows_digest, row_element(bytes_skip(key, 1), row));
        chunks.at[i] = buf_create(SNAPSHOT_CHUNK_HEADER_BYTES + snapshot_item_bytes(key, row));
        chunks.at[i]->count = chunks.at[i]->capacity;
        snapshot_item_write(chunks.at[i]->data + SNAPSHOT_CHUNK_HEADER_BYTES, key, row);
    }
    info.id = snapshot_id(group, info.chunk_limit, &info.state, bytes_make(NULL, 0));
    for (uint32_t i = 1; i < CHUNKS_COUNT; i++) {
        const struct snapshot_chunk chunk = {
            .id = info.id,
            .group = group,
            .number = i,
            .items_count = 1,
            .offset = info.bytes,
            .payload = bytes_skip(buf_bytes(chunks.at[i]), SNAPSHOT_CHUNK_HEADER_BYTES)};
        snapshot_chunk_seal(&chunk, chunks.at[i]->data);
        info.bytes += chunks.at[i]->count;
    }
    chunks.at[0] = snapshot_info_encode(&info, 0);
    return chunks;
}

static void free_chunks(const struct chunks *chunks)
{
    for (uint32_t i = 0; i < CHUNKS_COUNT; i++) buf_release(chunks->at[i]);
}

static enum tl_err add(struct backup_writer *writer, const struct chunks *chunks, uint32_t number)
{
    return backup_writer_add(writer, buf_bytes(chunks->at[number]));
}

static void add_group(struct backup_writer *writer, raft_group group, raft_index index,
                      uint32_t chunks_count)
{
    struct chunks chunks = make_chunks(group, index, 0);
    for (uint32_t i = 0; i < chunks_count; i++) cr_assert_eq(add(writer, &chunks, i), TL_OK);
    free_chunks(&chunks);
}

static struct image finish(struct backup_writer *writer, FILE *file)
{
    struct image image;
    cr_assert_eq(backup_writer_finish(writer), TL_OK);
    rewind(file);
    image.count = fread(image.data, 1, sizeof image.data, file);
    cr_assert_eq(image.count, backup_writer_summary(writer)->bytes);
    cr_assert_lt(image.count, sizeof image.data);
    backup_writer_destroy(writer);
    cr_assert_eq(fclose(file), 0);
    return image;
}

static struct image make_image(void)
{
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &head);
    add_group(writer, 0, 5, CHUNKS_COUNT);
    add_group(writer, 7, 9, CHUNKS_COUNT);
    return finish(writer, file);
}

/* The summary of the backup that read_image() has read last. */
static struct backup_summary summary;

static enum tl_err read_image(struct image *image)
{
    FILE *file =
        image->count > 0 ? fmemopen(image->data, image->count, "r") : fopen("/dev/null", "r");
    struct backup_reader *reader = backup_reader_create(file);
    enum tl_err err = backup_reader_begin(reader);
    struct backup_item item;
    for (bool is_end = false; err == TL_OK && !is_end;) {
        err = backup_reader_next(reader, &item, &is_end);
    }
    summary = *backup_reader_summary(reader);
    backup_reader_destroy(reader);
    (void)fclose(file);
    if (err != TL_OK && summary.reason[0] == '\0') cr_assert_fail("an error has no reason");
    return err;
}

/* Recomputes a modified backup's header checksum and final hash. */
static void seal_image(struct image *image)
{
    size_t checksum_at = BACKUP_HEAD_BYTES - HASH_BYTES, hash_at = image->count - BACKUP_HASH_BYTES;
    hash_put(image->data + checksum_at, hash_bytes(bytes_make(image->data, checksum_at)));
    cr_assert_eq(EVP_Digest(image->data, hash_at, image->data + hash_at, NULL, EVP_sha256(), NULL),
                 1);
}

Test(backup_file, a_written_file_is_read_and_has_the_documented_layout)
{
    struct image image = make_image();
    cr_assert_eq(read_image(&image), TL_OK, "%s", summary.reason);
    cr_assert_arr_eq(&summary.head.cluster_id, &head.cluster_id, sizeof head.cluster_id);
    cr_assert_eq(summary.head.time_us, head.time_us);
    cr_assert_eq(summary.head.data_groups_count, head.data_groups_count);
    cr_assert_eq(summary.head.groups, head.groups);
    cr_assert_not(summary.head.is_partial);
    cr_assert_eq(backup_keys_count(&summary), ROWS_COUNT);
    cr_assert(summary.states[0].index == 5 && summary.states[7].index == 9);
    cr_assert_eq(summary.bytes, image.count);
    cr_assert_arr_eq(image.data, "TRILITHB\1\0\0\0\30\0\0\0\1\2\3", 19);
    cr_assert(get_u64(image.data + 32) == head.time_us && get_u64(image.data + 40) == 0x81);
    struct image sealed = image;
    seal_image(&sealed);
    cr_assert_arr_eq(sealed.data, image.data, image.count);
}

/* Verifies the backup `first`, replaces the file's content with `second`, and reads the file again.
 * out_order receives the group and the key of each item. */
static enum tl_err read_twice(const struct image *first, const struct image *second,
                              uint32_t groups, char out_order[64])
{
    static const char before[] = "the backup need not be at the beginning of its file";
    FILE *file = tmpfile();
    cr_assert_eq(setvbuf(file, NULL, _IONBF, 0), 0);
    cr_assert_eq(fwrite(before, sizeof before, 1, file), 1);
    cr_assert_eq(pwrite(fileno(file), first->data, first->count, sizeof before),
                 (ssize_t)first->count);
    struct backup_reader *reader = backup_reader_create(file);
    cr_assert_eq(backup_reader_begin(reader), TL_OK);
    struct backup_item item;
    bool is_end = false;
    while (!is_end) cr_assert_eq(backup_reader_next(reader, &item, &is_end), TL_OK);
    cr_assert_eq(ftruncate(fileno(file), sizeof before), 0);
    cr_assert_eq(pwrite(fileno(file), second->data, second->count, sizeof before),
                 (ssize_t)second->count);
    backup_reader_begin_merge(reader, sizeof before, groups);
    enum tl_err err;
    int count = 0;
    while ((err = backup_reader_next(reader, &item, &is_end)) == TL_OK && !is_end) {
        count += snprintf(out_order + count, 8, "%u.%u ", item.group, item.env_key.data[1]);
    }
    summary = *backup_reader_summary(reader);
    backup_reader_destroy(reader);
    cr_assert_eq(fclose(file), 0);
    return err;
}

Test(backup_file, the_merge_returns_the_items_of_the_chosen_groups_in_key_order)
{
    struct image image = make_image();
    char order[64];
    cr_assert_eq(read_twice(&image, &image, head.groups, order), TL_OK, "%s", summary.reason);
    cr_assert_str_eq(order, "0.1 7.1 0.2 7.2 0.3 7.3 ");
    cr_assert_eq(read_twice(&image, &image, 1u << 7, order), TL_OK, "%s", summary.reason);
    cr_assert_str_eq(order, "7.1 7.2 7.3 ");
}

Test(backup_file, the_merge_refuses_chunks_that_have_changed)
{
    struct image image = make_image();
    char order[64];
    for (size_t i = BACKUP_HEAD_BYTES; i < image.count - BACKUP_HASH_BYTES; i += UNIT_SIZE(1, 3)) {
        struct image changed = image;
        changed.data[i] ^= 1;
        cr_assert_eq(read_twice(&image, &changed, head.groups, order), TL_ERR_INVALID, "%zu", i);
        changed.count = i;
        cr_assert_eq(read_twice(&image, &changed, head.groups, order), TL_ERR_INVALID, "%zu", i);
    }
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &head);
    add_group(writer, 0, 5, CHUNKS_COUNT);
    add_group(writer, 7, 10, CHUNKS_COUNT);
    struct image other = finish(writer, file); /* a different valid backup of the same size */
    cr_assert_eq(read_twice(&image, &other, head.groups, order), TL_ERR_INVALID);
    cr_assert_str_eq(summary.reason, "the file has changed since it was verified");
}

Test(backup_file, every_flipped_bit_is_found)
{
    struct image image = make_image();
    for (size_t bit = 0; bit < 8 * image.count; bit += UNIT_SIZE(1, 7)) {
        image.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        if (read_image(&image) == TL_OK) cr_assert_fail("bit %zu", bit);
        image.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
}

Test(backup_file, every_truncation_is_found)
{
    struct image image = make_image();
    while (image.count-- > 0) {
        cr_assert_eq(read_image(&image), image.count < 8 ? TL_ERR_FOREIGN : TL_ERR_INVALID);
        cr_assert(image.count < 8 || strstr(summary.reason, "truncated") != NULL);
    }
}

Test(backup_file, every_inserted_or_removed_byte_is_found)
{
    const struct image whole = make_image();
    for (size_t at = 0; at <= whole.count; at++) {
        struct image image = whole;
        memcpy(image.data + at + 1, whole.data + at, whole.count - at);
        image.data[at] = 0;
        image.count++;
        cr_assert_neq(read_image(&image), TL_OK, "inserted at %zu", at);
        if (at == whole.count) break;
        image = whole;
        memcpy(image.data + at, whole.data + at + 1, whole.count - at - 1);
        image.count--;
        cr_assert_neq(read_image(&image), TL_OK, "removed at %zu", at);
    }
    cr_assert_not_null(strstr(summary.reason, "more data follows"), "%s", summary.reason);
}

Test(backup_file, a_newer_format_differs_from_damage_and_from_other_files)
{
    struct image image = make_image();
    image.data[8] = BACKUP_FORMAT_NEWEST + 1;
    cr_assert_eq(read_image(&image), TL_ERR_INVALID);
    seal_image(&image);
    cr_assert_eq(read_image(&image), TL_ERR_NEWER_FORMAT);
    cr_assert_not_null(strstr(summary.reason, "newer version"));
    memset(image.data, '{', image.count);
    cr_assert_eq(read_image(&image), TL_ERR_FOREIGN);
    cr_assert_not_null(strstr(summary.reason, "not a backup"));
}

Test(backup_file, a_head_with_a_valid_checksum_and_wrong_fields_is_refused)
{
    static const struct {
        size_t at;
        uint8_t value;
    } changes[] = {{8, 0},     {12, 0},    {12, 1},    {12, 200}, {40, 0},
                   {40, 0x01}, {40, 0x83}, {43, 0x02}, {47, 0x80}};
    for (size_t i = 0; i < TL_COUNT_OF(changes); i++) {
        struct image image = make_image();
        image.data[changes[i].at] = changes[i].value;
        seal_image(&image);
        cr_assert_eq(read_image(&image), TL_ERR_INVALID, "change %zu", i);
    }
}

Test(backup_file, the_writer_refuses_wrong_chunks_and_continues)
{
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &head);
    struct chunks right = make_chunks(0, 5, 0), later = make_chunks(0, 6, 0);
    struct chunks other = make_chunks(7, 5, 0);
    cr_assert_eq(add(writer, &other, 0), TL_ERR_INVALID);
    cr_assert_eq(ftell(file), 0);
    for (uint32_t i = 0; i < CHUNKS_COUNT; i++) {
        cr_assert_eq(add(writer, &right, (i + 1) % CHUNKS_COUNT), TL_ERR_INVALID);
        if (i > 0) cr_assert_eq(add(writer, &later, i), TL_ERR_INVALID);
        cr_assert_eq(add(writer, &right, i), TL_OK);
    }
    add_group(writer, 7, 9, CHUNKS_COUNT);
    struct image image = finish(writer, file), expected = make_image();
    cr_assert_eq(image.count, expected.count);
    cr_assert_arr_eq(image.data, expected.data, image.count);
    free_chunks(&right);
    free_chunks(&later);
    free_chunks(&other);
}

Test(backup_file, a_group_whose_rows_do_not_add_up_is_refused_and_can_be_replaced)
{
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &head);
    add_group(writer, 0, 4, 2);
    cr_assert_eq(backup_writer_rewind(writer, 0), TL_OK);
    add_group(writer, 0, 3, CHUNKS_COUNT);
    add_group(writer, 7, 3, 2);
    cr_assert_eq(backup_writer_rewind(writer, 0), TL_OK);
    add_group(writer, 0, 5, CHUNKS_COUNT);
    struct chunks wrong = make_chunks(7, 8, 1);
    for (uint32_t i = 0; i < CHUNKS_COUNT; i++) {
        cr_assert_eq(add(writer, &wrong, i), i + 1 < CHUNKS_COUNT ? TL_OK : TL_ERR_INVALID);
    }
    cr_assert_eq(backup_writer_rewind(writer, 7), TL_OK);
    add_group(writer, 7, 9, CHUNKS_COUNT);
    struct image image = finish(writer, file), expected = make_image();
    cr_assert_eq(image.count, expected.count);
    cr_assert_arr_eq(image.data, expected.data, image.count);
    free_chunks(&wrong);
}

Test(backup_file, the_first_tablet_of_a_file_without_group_0_can_be_restarted)
{
    const struct backup_head sparse = {.data_groups_count = TABLETS_COUNT,
                                       .groups = 1u << 13 | 1u << 24};
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &sparse);
    add_group(writer, 13, 5, CHUNKS_COUNT - 1);
    cr_assert_eq(backup_writer_rewind(writer, 13), TL_OK);
    add_group(writer, 13, 6, CHUNKS_COUNT);
    add_group(writer, 24, 9, CHUNKS_COUNT);
    struct image image = finish(writer, file);
    cr_assert_eq(read_image(&image), TL_OK, "%s", summary.reason);
    cr_assert_eq(summary.head.groups, sparse.groups);
    cr_assert_eq(summary.states[13].index, 6);
}

Test(backup_file, a_snapshot_of_another_index_than_the_checkpoint_is_refused)
{
    FILE *file = tmpfile();
    struct backup_writer *writer = backup_writer_create(file, &head);
    add_group(writer, 0, 5, CHUNKS_COUNT);
    backup_writer_require_index(writer, 7, 9);
    for (raft_index index = 8; index <= 10; index += 2) {
        struct chunks wrong = make_chunks(7, index, 0);
        cr_assert_eq(add(writer, &wrong, 0), TL_ERR_INVALID);
        free_chunks(&wrong);
    }
    add_group(writer, 7, 9, CHUNKS_COUNT);
    (void)finish(writer, file);
}

Test(backup_file, the_hash_of_heads_does_not_depend_on_their_order)
{
    struct backup_head heads[] = {head, head, head};
    heads[1].time_us++;
    char first[BACKUP_HASH_TEXT_BYTES], second[BACKUP_HASH_TEXT_BYTES];
    backup_hash_heads(heads, 2, first);
    backup_hash_heads(heads + 1, 2, second);
    cr_assert_eq(strspn(first, "0123456789abcdef"), 64);
    cr_assert_str_eq(first, second);
    backup_hash_heads(heads, 1, first);
    backup_hash_heads(heads + 1, 1, second);
    cr_assert_str_neq(first, second);
}
