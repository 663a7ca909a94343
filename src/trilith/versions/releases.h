/* releases.h - the record of a prefix: the last states that syncs and rollbacks have written.
 *
 * Role:       A record is an ordinary key outside the prefix, with JSON as its value. The nodes
 *             apply a token's rights to the prefix to that key too.
 *
 *                 .trilith/releases/PREFIX          the record
 *                 .trilith/releases/PREFIX.writer   a random text of the last sync that has begun
 *
 *             A release is a position. Its state has each key's newest version up to there, and a
 *             key has changed since if its revision is above that position.
 * Thread:     one.
 */

#ifndef TRILITH_RELEASES_H
#define TRILITH_RELEASES_H

#include <jansson.h>

#include "../common/cli.h"
#include "trilith/diagnosis/release_records.h"
#include "trilith/wire/token.h"

/* Its texts and its JSON are borrowed from the record. */
struct release {
    uint64_t number;   /* from 1 on */
    uint64_t time_us;  /* the cluster's time after the last write */
    uint64_t commit_s; /* the time of its commit, or 0 */
    bool is_rollback;
    bool is_rejected; /* true if the last --wait for it has ended with a rejection */
    const char *author, *message;
    uint32_t changes_count;
    const json_t *exclusions; /* an array with the patterns of --exclude, or NULL */
    const json_t *contested;  /* an array with the inner prefixes that it has taken over, or NULL */
    struct position base;     /* the state that the changes were made to */
    struct position position;
    uint64_t revision;  /* the revision at which the last step has written the writer's key */
    const char *digest; /* the digest of the names and revisions of its keys */
};

struct release_record {
    char *prefix;        /* owned */
    uint64_t revision;   /* the revision of the key */
    json_t *root;        /* owned; the value of the key */
    struct release *all; /* owned; the newest first */
    uint32_t count;
};

/* All zeros is the empty list. */
struct releases {
    struct release_record *records; /* sorted by prefix */
    uint32_t count;
    json_t *writers; /* owned; the revision of each writer's key that was read, by its prefix */
};

/* Reads the records of all prefixes that begin with this one. It prints no error. The caller clears
 * the list and the response in any case. */
enum trilith_status releases_read_within(const struct cli *cli, const char *prefix,
                                         struct releases *out_releases,
                                         struct trilith_response *out_response);
/* Also reads the records of the folders that contain a key or a prefix, as far as the token may. */
enum trilith_status releases_read(const struct cli *cli, struct bytes key,
                                  struct releases *out_releases,
                                  struct trilith_response *out_response);
void releases_clear(struct releases *releases);

/* Returns the record of exactly this prefix, or NULL. */
const struct release_record *releases_find(const struct releases *releases, struct bytes prefix);
/* Returns the record of the longest prefix that the key has, or NULL. */
const struct release_record *releases_find_owner(const struct releases *releases, struct bytes key);

/* Returns the release that has written this revision of a key, or NULL. */
const struct release *releases_find_change(const struct releases *releases, struct bytes key,
                                           uint64_t revision);
/* Returns the newest release that is no rollback. Returns NULL if there is none, or if the record
 * is NULL. */
const struct release *release_of_sync(const struct release_record *record);

/* Adds the member `release` to a version's row, if a release has written that version. */
void releases_add_field(const struct releases *releases, struct bytes key, uint64_t revision,
                        json_t *row);

/* Returns the value of a record that has a further release, as a malloced string. The record is
 * NULL for a prefix without one. */
char *release_record_extend(const struct release_record *record, const struct release *release);
/* Records whether a host has rejected a release, if that is the newest one. The mark is only
 * advice, so a failure is ignored. */
void release_mark(const struct cli *cli, const char *prefix, uint64_t number, bool is_rejected);

#endif
