/* note.c - the birth notes that a node sends. */

#include "cluster.h"

/* No cluster has this id. It also asks for the receiver's formats. Older versions, which would
 * refuse a reply that has them, send their probes with 0xff in the last byte. */
static const struct store_id probe_id = {.bytes = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                                   0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe}};

static void begin_note(const struct node *node, struct birth_note *out_note)
{
    TL_ASSERT(!store_id_is_zero(&node->store.id));
    *out_note = (struct birth_note){.store_id = node->store.id, .view_hash = node->birth.view_hash};
    /* The options were checked against the data directory, whose identity has the same bound. */
    text_format(out_note->address, sizeof out_note->address, "%s", node->options.address);
    text_format(out_note->peer_address, sizeof out_note->peer_address, "%s",
                node->options.peer_address);
}

static struct buf *note_frame(const struct birth_note *note)
{
    struct buf *payload = birth_note_encode(note);
    struct buf *frame = frame_create(FRAME_BIRTH, buf_bytes(payload));
    buf_release(payload);
    return frame;
}

static struct buf *make_note(const struct node *node, enum birth_word word, bool has_placement,
                             uint8_t formats)
{
    TL_ASSERT(word == BIRTH_WORD_NONE || node->groups_count > 0); /* only a member has one */
    struct birth_note note;
    begin_note(node, &note);
    note.word = word;
    note.formats = formats;
    struct buf *placement = NULL;
    if (node->groups_count > 0) {
        note.cluster_id = node->placement->genesis.cluster_id;
        if (has_placement) {
            placement = placement_encode(node_member_newest(node));
            note.placement = buf_bytes(placement);
        }
    }
    struct buf *frame = note_frame(&note);
    buf_release(placement);
    return frame;
}

struct buf *node_birth_make_reply(const struct node *node, const struct birth_note *request,
                                  enum birth_word word)
{
    bool is_probe = store_id_equal(&request->cluster_id, &probe_id);
    return make_note(node, word, word == BIRTH_WORD_MEMBER, is_probe ? FORMATS_NEWEST : 0);
}

struct buf *node_birth_make_note(const struct node *node, enum birth_word word, bool has_placement)
{
    return make_note(node, word, has_placement, 0);
}

struct buf *node_birth_make_probe(const struct node *node)
{
    struct birth_note note;
    begin_note(node, &note);
    note.cluster_id = probe_id;
    return note_frame(&note);
}

const char *node_birth_word_text(enum birth_word word)
{
    switch (word) {
    case BIRTH_WORD_NONE:
    case BIRTH_WORD_MEMBER:
    case BIRTH_WORD_SPARE:
        break;
    case BIRTH_WORD_WAIT:
        return "is adding this store";
    case BIRTH_WORD_REMOVED:
        return "this store was removed from its cluster; empty the directory to join again";
    case BIRTH_WORD_UNREACHED:
        return "its cluster has not found this store at its own peer address: nothing answers "
               "there, or another store does; see --address and --peer-listen";
    case BIRTH_WORD_OTHER_ADDRESS:
        return "its cluster knows this store by another address";
    case BIRTH_WORD_SEAT_LIVE:
        return "another store of its cluster has this address and is alive";
    case BIRTH_WORD_NO_LEADER:
        return "its cluster has no leader that could add this store";
    case BIRTH_WORD_TWO_VOTERS:
        return "its cluster has two voters, of which this address is one: the other alone cannot "
               "replace it";
    case BIRTH_WORD_FULL:
        return "its cluster has the largest number of members";
    case BIRTH_WORD_OLD_VERSION:
        return "its cluster uses the formats of a newer version; upgrade trilithd";
    case BIRTH_WORD_OTHER_PORT:
        return "its cluster knows this address, or this peer address, together with another";
    }
    return "?";
}
