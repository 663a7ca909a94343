/* indexes.h - reads the indexes of lasting versions, and formats their entries.
 *
 * Thread:     one.
 */

#ifndef TRILITH_INDEXES_H
#define TRILITH_INDEXES_H

#include "../catalog/file_name.h"
#include "../common/cursor.h"
#include "../keys/revision.h"
#include "trilith/base/strbuf.h"

/* Opens a cursor for indexes_next(), which yields the indexes in the order of their keys. */
struct cursor indexes_open(const struct cli *cli, const struct trilith_range *range);

/* Reads the index of one key, which lives in the response. *out_index is NULL after any failure. */
enum trilith_status index_read(const struct cli *cli, struct bytes key,
                               struct trilith_response *out_response,
                               const struct trilith_version_index **out_index);

/* Returns whether any key with the prefix is known to have an index. It prints no error. */
bool indexes_exist(const struct cli *cli, struct bytes prefix);

/* Formats a time to the millisecond. With this text, --until includes the time. */
static inline struct time_text version_time_text(uint64_t time_us)
{
    return time_text_of(time_us / 1000u);
}

/* Returns the last microsecond of a millisecond, which is the time that --until stands for. */
static inline uint64_t version_until_us(uint64_t until_ms)
{
    return until_ms * 1000u + 999u;
}

/* The columns for the fields of version_add_fields(). */
#define VERSION_COLUMNS                                             \
    {"REVISION", .member = "revision"}, {"TIME", .member = "time"}, \
        {"AUTHOR", .member = "author"}, {"CHANGE", .member = "change"}

/* Adds the fields of a version to a JSON object. */
void version_add_fields(struct json_t *object, const struct trilith_version *version);

struct key_text {
    char text[CLI_TABLE_CELL_BYTES_MAX];
};

/* Formats a key or a prefix for a message: quoted, in one line, and shortened if necessary. */
struct key_text key_text_of(struct bytes key);

/* Appends a key as one printable word of a POSIX shell. No command can receive a key with a NUL. */
void key_add_quoted(struct strbuf *out_text, struct bytes key);

#endif
