/* cursor.h - reads the keys of a range, or the indexes of their versions, one after the other.
 *
 *     [[gnu::cleanup(cursor_close)]] struct cursor cursor = cursor_open(cli, &options);
 *     for (const struct trilith_item *item; keys_next(&cursor, &item);) ...
 *     return cursor_report(&cursor);
 *
 * Role:       All pages of keys are read at the position of the first page, so they show one state,
 *             unless the options ask for independent pages, a count or local consistency. A later
 *             page is requested again during an outage, so that the work so far is not lost.
 * Errors:     A failure ends the loop, and prints nothing. A further call repeats the request.
 * Ownership:  An item is valid until the next call.
 * Thread:     one.
 */

#ifndef TRILITH_CURSOR_H
#define TRILITH_CURSOR_H

#include "cli.h"
#include "trilith/base/strbuf.h"

/* The caller may change the first group of fields before a page is read. */
struct cursor {
    const struct cli *cli;
    struct trilith_client *client;
    struct trilith_scan_options options; /* without `after` and `limit` */
    struct bytes delimiter;              /* NULL unless the keys are listed by folder */
    uint64_t limit;                      /* the most items of all pages together, or 0 */
    uint32_t retry_ms;                   /* how long a page is requested again */
    bool retries_first;                  /* true if that also applies to the first page */

    enum trilith_status status;       /* the status of the last request */
    struct trilith_response response; /* the response to that request */
    /* The position that the first page has got; empty if it has none, or the options name one. */
    char position[TRILITH_POSITION_BYTES];
    uint64_t pages_count;
    uint64_t items_count; /* the items of all pages so far; with count_only, the counted keys */

    size_t page_count; /* the items of the present page */
    size_t page_at;    /* the number of those that have been returned */
    bool is_last;      /* true if no page follows */
    struct strbuf after;
};

struct cursor cursor_open(const struct cli *cli, const struct trilith_scan_options *options);
void cursor_close(struct cursor *cursor);

/* Return false at the end, and after a failure. A cursor serves only one of the two functions. */
bool keys_next(struct cursor *cursor, const struct trilith_item **out_item);
bool indexes_next(struct cursor *cursor, const struct trilith_version_index **out_index);

/* Returns the size of the last item's value in a scan with keys_only, or UINT64_MAX if the node has
 * not reported it. */
uint64_t cursor_value_bytes(const struct cursor *cursor);
/* Returns the last item as the HTTP API has it, in a new object. */
struct json_t *cursor_item_json(const struct cursor *cursor, const struct trilith_item *item);

/* Prints the reason if the last request has failed. Returns an exit code. */
int cursor_report(struct cursor *cursor);
/* Names the alternatives if a scan has failed because its pages cannot show one state. */
void cursor_explain(const struct cli *cli, struct trilith_response *response);

#endif
