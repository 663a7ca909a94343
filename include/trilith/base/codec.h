/* codec.h - little-endian integers and bounded cursors over bytes.
 *
 * Role:       All messages and records are encoded and decoded with these functions. A reader never
 *             runs past its end: it sets `failed`, which stays set, and returns zeros, so that a
 *             decoder checks for errors once, at the end.
 * Thread:     pure.
 */

#ifndef TL_CODEC_H
#define TL_CODEC_H

#include <endian.h>

#include "trilith/base/buf.h"

/* These functions use memcpy(), because gcc 12 does not optimize loops over bytes at -O2. */
static inline void put_u16(uint8_t *at, uint16_t value)
{
    value = htole16(value);
    memcpy(at, &value, sizeof value);
}

static inline void put_u32(uint8_t *at, uint32_t value)
{
    value = htole32(value);
    memcpy(at, &value, sizeof value);
}

static inline void put_u64(uint8_t *at, uint64_t value)
{
    value = htole64(value);
    memcpy(at, &value, sizeof value);
}

static inline uint16_t get_u16(const uint8_t *at)
{
    uint16_t value;
    memcpy(&value, at, sizeof value);
    return le16toh(value);
}

static inline uint32_t get_u32(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return le32toh(value);
}

static inline uint64_t get_u64(const uint8_t *at)
{
    uint64_t value;
    memcpy(&value, at, sizeof value);
    return le64toh(value);
}

/* These functions are big-endian, for integers in LMDB keys, so that memcmp order is numeric
 * order, and for the lengths of gRPC messages. */
static inline void put_u32_be(uint8_t *at, uint32_t value)
{
    value = htobe32(value);
    memcpy(at, &value, sizeof value);
}

static inline uint32_t get_u32_be(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return be32toh(value);
}

static inline void put_u64_be(uint8_t *at, uint64_t value)
{
    value = htobe64(value);
    memcpy(at, &value, sizeof value);
}

static inline uint64_t get_u64_be(const uint8_t *at)
{
    uint64_t value;
    memcpy(&value, at, sizeof value);
    return be64toh(value);
}

/* A cursor that reads a borrowed range from front to back. */
struct reader {
    const uint8_t *at;
    const uint8_t *end;
    bool failed; /* true once any read has gone past the end */
};

struct reader reader_make(struct bytes source);
uint8_t read_u8(struct reader *reader);
uint16_t read_u16(struct reader *reader);
uint32_t read_u32(struct reader *reader);
uint64_t read_u64(struct reader *reader);

/* Returns the next `count` bytes, borrowed from the source, or an empty range if fewer are left. */
struct bytes read_bytes(struct reader *reader, size_t count);

/* Reads a u32 length and that many bytes. */
struct bytes read_block(struct reader *reader);

static inline size_t reader_left(const struct reader *reader)
{
    return (size_t)(reader->end - reader->at);
}

/* Returns whether no read has failed and all bytes were read. */
static inline bool reader_is_done(const struct reader *reader)
{
    return !reader->failed && reader->at == reader->end;
}

/* These functions append to a buf. The caller must ensure enough capacity, which is asserted. */
void write_u8(struct buf *buf, uint8_t value);
void write_u16(struct buf *buf, uint16_t value);
void write_u32(struct buf *buf, uint32_t value);
void write_u64(struct buf *buf, uint64_t value);
void write_bytes(struct buf *buf, struct bytes source);
void write_block(struct buf *buf, struct bytes source);

#endif
