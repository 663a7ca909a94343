/* etcd_db.c - see etcd_db.h.
 *
 * These buckets have rows:
 *
 *   key      revision of the key's last write -> KeyValue
 *   lease    id -> StoredLease
 *   meta     the revision up to which the history is compacted, which etcd also takes as its
 *            current revision if no key has a higher one
 *   auth     only if locked: authentication is enabled, although there is no user
 *   members  only if locked: a text in the place of an id. A restore deletes the old members, and
 *            ends with a message that quotes this text.
 */

#include "trilith/backup/etcd_db.h"

#include "bolt_file.h"
#include "src/encoding/etcd.pb-c.h"
#include "trilith/base/alloc.h"
#include "trilith/base/codec.h"
#include "trilith/wire/row.h"

constexpr size_t REVISION_KEY_BYTES = 17;
constexpr size_t MESSAGE_BYTES_MAX = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64;

static const char locked_text[] =
    "This is a backup of a secured Trilith cluster. Convert it first: "
    "trilith export --format etcd --open THIS_FILE NEW_FILE";
static_assert(sizeof locked_text <= BOLT_KEY_BYTES_MAX);

struct etcd_db {
    struct bolt_file *bolt;
    uint64_t revision;
    bool is_locked;
    enum { STAGE_EMPTY, STAGE_KEYS, STAGE_LEASES } stage; /* the progress of the current pass */
    uint64_t keys_count;                                  /* the keys of the current pass */
    uint64_t bytes;
    uint8_t *message; /* a buffer of MESSAGE_BYTES_MAX */
};

struct etcd_db *etcd_db_create(const struct etcd_db_output *output, uint64_t revision,
                               bool is_locked)
{
    struct etcd_db *db = xmalloc(sizeof *db);
    *db = (struct etcd_db){.bolt = bolt_file_create(output),
                           .revision = revision,
                           .is_locked = is_locked,
                           .message = xmalloc(MESSAGE_BYTES_MAX)};
    return db;
}

void etcd_db_destroy(struct etcd_db *db)
{
    if (db == NULL) return;
    bolt_file_destroy(db->bolt);
    free(db->message);
    free(db);
}

uint64_t etcd_db_bytes(const struct etcd_db *db)
{
    return db->bytes;
}

/* Encodes a revision, and the number that distinguishes the writes of one transaction. */
static struct bytes revision_key_make(uint64_t revision, uint64_t number,
                                      uint8_t out_space[REVISION_KEY_BYTES])
{
    put_u64_be(out_space, revision);
    out_space[8] = '_';
    put_u64_be(out_space + 9, number);
    return bytes_make(out_space, REVISION_KEY_BYTES);
}

static void add_message(struct etcd_db *db, struct bytes key, const ProtobufCMessage *message)
{
    const size_t count = protobuf_c_message_get_packed_size(message);
    TL_ASSERT(count <= MESSAGE_BYTES_MAX);
    if (!bolt_file_is_counting(db->bolt)) (void)protobuf_c_message_pack(message, db->message);
    bolt_file_add(db->bolt, key, bytes_make(db->message, count));
}

/* Adds the buckets that precede the keys, unless the pass has done so. */
static void begin_keys(struct etcd_db *db)
{
    if (db->stage != STAGE_EMPTY) return;
    db->stage = STAGE_KEYS;
    bolt_file_end_bucket(db->bolt, "alarm");
    if (db->is_locked) bolt_file_add(db->bolt, bytes_of("authEnabled"), bytes_of("\1"));
    bolt_file_end_bucket(db->bolt, "auth");
    bolt_file_end_bucket(db->bolt, "authRoles");
    bolt_file_end_bucket(db->bolt, "authUsers");
    bolt_file_end_bucket(db->bolt, "cluster");
}

/* Completes the bucket of the keys, unless the pass has done so. */
static void begin_leases(struct etcd_db *db)
{
    if (db->stage == STAGE_LEASES) return;
    begin_keys(db);
    db->stage = STAGE_LEASES;
    bolt_file_end_bucket(db->bolt, "key");
}

static ProtobufCBinaryData field_of(struct bytes bytes)
{
    return (ProtobufCBinaryData){.len = bytes.count, .data = (uint8_t *)bytes.data};
}

bool etcd_db_add_key(struct etcd_db *db, const struct etcd_db_key *key)
{
    begin_keys(db);
    TL_ASSERT(db->stage == STAGE_KEYS);

    Etcd__KeyValue pair = ETCD__KEY_VALUE__INIT;
    pair.key = field_of(key->key);
    pair.create_revision = (int64_t)key->create_revision;
    pair.mod_revision = (int64_t)key->revision;
    pair.version = (int64_t)key->version;
    if (!db->is_locked) {
        pair.value = field_of(key->value);
        pair.lease = (int64_t)key->lease;
    }
    uint8_t space[REVISION_KEY_BYTES];
    add_message(db, revision_key_make(key->revision, db->keys_count++, space), &pair.base);
    return !bolt_file_has_failed(db->bolt);
}

bool etcd_db_add_lease(struct etcd_db *db, uint64_t id, uint64_t ttl_s)
{
    begin_leases(db);
    Etcd__StoredLease lease = ETCD__STORED_LEASE__INIT;
    lease.id = (int64_t)id;
    lease.ttl = (int64_t)ttl_s;
    uint8_t key[sizeof id];
    put_u64_be(key, id);
    if (!db->is_locked) add_message(db, bytes_make(key, sizeof key), &lease.base);
    return !bolt_file_has_failed(db->bolt);
}

bool etcd_db_end_pass(struct etcd_db *db)
{
    begin_leases(db);
    bolt_file_end_bucket(db->bolt, "lease");
    if (db->is_locked) bolt_file_add(db->bolt, bytes_of(locked_text), bytes_of("{}"));
    bolt_file_end_bucket(db->bolt, "members");
    bolt_file_end_bucket(db->bolt, "members_removed");

    uint8_t space[REVISION_KEY_BYTES];
    const struct bytes revision = revision_key_make(db->revision, 0, space);
    bolt_file_add(db->bolt, bytes_of("finishedCompactRev"), revision);
    bolt_file_add(db->bolt, bytes_of("scheduledCompactRev"), revision);
    bolt_file_end_bucket(db->bolt, "meta");

    db->bytes = bolt_file_end_pass(db->bolt);
    db->stage = STAGE_EMPTY;
    db->keys_count = 0;
    return !bolt_file_has_failed(db->bolt);
}
