/* etcd_db.h - writes a database of etcd, which has keys and leases, but no history.
 *
 * Role:       The caller adds the same keys and leases in two passes. The first pass only measures
 *             the database, so that the second can write it from front to back in little memory.
 * Errors:     A function returns false once the output has refused a write.
 * Thread:     one at a time per database.
 */

#ifndef TRILITH_ETCD_DB_H
#define TRILITH_ETCD_DB_H

#include "trilith/base/buf.h"

constexpr uint32_t ETCD_DB_PAGE_BYTES = 4096;
constexpr uint32_t ETCD_DB_MAGIC = 0xED0CDAED;

/* The offsets of these fields in the file. bbolt does not use the place of the label. */
constexpr size_t ETCD_DB_AT_MAGIC = 16;       /* u32 */
constexpr size_t ETCD_DB_AT_PAGES_COUNT = 56; /* u64 */
constexpr size_t ETCD_DB_AT_LABEL = 512;

struct etcd_db_output {
    bool (*write)(void *context, struct bytes bytes); /* appends bytes, or returns false */
    void *context;
    const char *label; /* a short text for ETCD_DB_AT_LABEL */
};

struct etcd_db_key {
    struct bytes key;
    struct bytes value;
    uint64_t create_revision;
    uint64_t revision; /* the revision of the last write */
    uint64_t version;
    uint64_t lease; /* 0 for none */
};

struct etcd_db;

/* Creates a database, with which etcd starts at `revision`, and has compacted everything before.
 * The output is borrowed.
 *
 * A locked database can be inspected, but not used. It has no values and no leases, etcd refuses
 * to restore it since version 3.5, and an older etcd admits no client. */
struct etcd_db *etcd_db_create(const struct etcd_db_output *output, uint64_t revision,
                               bool is_locked);
void etcd_db_destroy(struct etcd_db *db); /* accepts NULL */

/* Adds a key, whose revision is not below that of any earlier key of the pass. */
[[nodiscard]] bool etcd_db_add_key(struct etcd_db *db, const struct etcd_db_key *key);
/* Adds a lease after all keys of the pass. The ids must ascend. */
[[nodiscard]] bool etcd_db_add_lease(struct etcd_db *db, uint64_t id, uint64_t ttl_s);
/* Ends a pass. The output begins with the end of the first pass. */
[[nodiscard]] bool etcd_db_end_pass(struct etcd_db *db);

/* Returns the size of the database, which is 0 until the first pass has ended. */
uint64_t etcd_db_bytes(const struct etcd_db *db);

#endif
