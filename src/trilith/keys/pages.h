/* pages.h - requests the pages of a scan one after the other.
 *
 * Role:       All pages are read at the position of the first page, so they show one state, unless
 *             the options ask for independent pages, a count or local consistency.
 * Thread:     one.
 */

#ifndef TRILITH_PAGES_H
#define TRILITH_PAGES_H

#include "../common/cli.h"

/* Receives the body of a response to GET /v1/kv. Returns false to end the scan with an error, which
 * the visitor has to report. */
typedef bool pages_visitor(void *context, const struct json_t *page);

struct pages_scan {
    struct trilith_scan_options options; /* without after and limit */
    const char *delimiter;               /* NULL unless the keys are listed by folder */
    size_t delimiter_bytes;
    uint64_t limit; /* the most items of all pages together, or 0 */
    pages_visitor *visit;
    void *context;
};

/* Visits each page, and prints nothing. *out_response is the last response, which the caller
 * clears. After a success, it has the position that the first page has got, if any. If the visitor
 * has ended the scan, the result is TRILITH_ERROR with an empty message. */
enum trilith_status pages_try_visit(const struct cli *cli, const struct pages_scan *scan,
                                    struct trilith_response *out_response);

/* Visits each page for a verb that has the option --independent-pages. Returns an exit code, and
 * has printed the reason for a failure. */
int pages_visit(const struct cli *cli, const struct pages_scan *scan, const char *verb);

#endif
