/* client_scan.c - reads the pages of a scan at one position.
 *
 * Within one group, the position is the revision of the first page. A page that spans tablets has
 * no revision, so such a scan begins with a checkpoint.
 *
 * The caller asks for each page separately. The client therefore remembers the request that would
 * continue each of its recent scans, together with that scan's position.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "client_state.h"
#include "trilith/client/client_results.h"
#include "trilith/encoding/binary_page.h"

struct page_request {
    struct trilith_scan_options options;
    const void *delimiter;
    size_t delimiter_bytes;
    bool accepts_binary;
};

static enum trilith_status read_page(struct trilith_client *client,
                                     const struct page_request *request, bool begins_scan,
                                     struct trilith_response *out_response)
{
    const struct trilith_scan_options *options = &request->options;
    char *path = client_scan_path(options, request->delimiter, request->delimiter_bytes);
    if (path == NULL) return client_fail(out_response, TRILITH_ERROR, "out of memory");

    struct trilith_header headers[4] = {{NULL, NULL}}, *header = headers;
    if (options->consistency != NULL)
        *header++ = (struct trilith_header){"Trilith-Consistency", options->consistency};
    if (request->accepts_binary)
        *header++ = (struct trilith_header){"Accept", BINARY_PAGE_TYPE ", application/json"};
    if (begins_scan) *header = (struct trilith_header){"Trilith-Keep-History", "true"};
    uint32_t idle_s_min = options->count_only ? CLIENT_COUNT_IDLE_S_MIN : CLIENT_IDLE_S_MIN;
    enum trilith_status status =
        client_request(client, "GET", path, NULL, 0, headers, false, idle_s_min, out_response);
    free(path);
    return status;
}

static enum trilith_status read_page_at(struct trilith_client *client, struct page_request request,
                                        const char *position, struct trilith_response *out_response)
{
    request.options.at = position;
    request.options.consistency = NULL;
    enum trilith_status status = read_page(client, &request, false, out_response);
    if (status == TRILITH_OK) {
        (void)snprintf(out_response->position, sizeof out_response->position, "%s", position);
    } else if (strcmp(out_response->code, "compacted") == 0) {
        (void)snprintf(out_response->message, sizeof out_response->message,
                       "the keys have changed, and the history no longer reaches the first page; "
                       "`trilith backup` copies one state of any size, and independent_pages "
                       "accepts pages of different moments");
    }
    return status;
}

static enum trilith_status read_first_page(struct trilith_client *client,
                                           const struct page_request *request,
                                           struct trilith_response *out_response)
{
    bool is_one_tablet = request->options.group != 0;
    if (is_one_tablet || !client->scans.needs_checkpoints) {
        enum trilith_status status = read_page(client, request, true, out_response);
        if (status != TRILITH_OK) return status;
        /* An empty tablet has the revision 0 too, and its scan has no further page. */
        const struct trilith_page *page = is_one_tablet && out_response->group_revision == 0
                                              ? trilith_scan_result(out_response)
                                              : NULL;
        if (page != NULL && page->items_count == 0 && page->next == NULL) return status;
        if (out_response->group_revision != 0) {
            const char *cluster = out_response->cluster;
            (void)snprintf(out_response->position, sizeof out_response->position, "%llu%s%s",
                           (unsigned long long)out_response->group_revision,
                           cluster[0] != '\0' ? "@" : "", cluster);
            return status;
        }
        trilith_response_clear(out_response);
    }

    char position[TRILITH_POSITION_BYTES];
    enum trilith_status status = trilith_checkpoint(client, position, out_response);
    if (status != TRILITH_OK) return status;
    client->scans.needs_checkpoints = strchr(position, '.') != NULL;
    trilith_response_clear(out_response);
    return read_page_at(client, *request, position, out_response);
}

/* ---- scans in progress ---- */

/* Returns a hash of the request's range and of the place in it, or 0 if memory is exhausted. */
static uint64_t hash_place(struct page_request request)
{
    request.options.limit = 0;
    char *path = client_scan_path(&request.options, request.delimiter, request.delimiter_bytes);
    uint64_t hash = path != NULL ? XXH64(path, strlen(path), 0) : 0;
    free(path);
    return hash;
}

/* Returns the recent scan that the request continues, or NULL. */
static struct client_scan *find_scan(struct client_scans *scans, const struct page_request *request)
{
    uint64_t place = request->options.after != NULL ? hash_place(*request) : 0;
    for (uint32_t i = 0; i < CLIENT_SCANS_MAX && place != 0; i++) {
        if (scans->all[i].place == place) return &scans->all[i];
    }
    return NULL;
}

/* Records where a scan continues after this page. `scan` is its entry so far, or NULL. */
static void record_page(struct client_scans *scans, struct client_scan *scan,
                        struct page_request request, struct trilith_response *response)
{
    const struct trilith_page *page = trilith_scan_result(response);
    if (scan != NULL) scan->place = 0;
    if (page == NULL || page->next == NULL) return;

    request.options.after = page->next;
    request.options.after_bytes = page->next_bytes;
    /* An abandoned scan of the same range must not lend its position to this scan. */
    struct client_scan *same = find_scan(scans, &request);
    if (same != NULL) scan = same;
    if (scan == NULL) scan = &scans->all[scans->begun_count++ % CLIENT_SCANS_MAX];
    scan->place = hash_place(request);
    memcpy(scan->position, response->position, sizeof scan->position);
}

static enum trilith_status list(struct trilith_client *client, struct page_request request,
                                struct trilith_response *out_response)
{
    const struct trilith_scan_options *options = &request.options;
    bool is_local = options->consistency != NULL && strcmp(options->consistency, "local") == 0;
    if (options->independent_pages || options->count_only || options->at != NULL || is_local)
        return read_page(client, &request, false, out_response);

    struct client_scan *scan = find_scan(&client->scans, &request);
    enum trilith_status status = scan != NULL
                                     ? read_page_at(client, request, scan->position, out_response)
                                     : read_first_page(client, &request, out_response);
    if (status == TRILITH_OK) record_page(&client->scans, scan, request, out_response);
    /* After an outage the page can be repeated. Any other error ends the scan. */
    if (status == TRILITH_ERROR && scan != NULL) scan->place = 0;
    return status;
}

enum trilith_status client_list_binary(struct trilith_client *client,
                                       const struct trilith_scan_options *options,
                                       const void *delimiter, size_t delimiter_bytes,
                                       struct trilith_response *out_response)
{
    return list(client, (struct page_request){*options, delimiter, delimiter_bytes, true},
                out_response);
}

/* Programs may parse the body of this response themselves, so it has to be JSON. */
enum trilith_status trilith_list(struct trilith_client *client,
                                 const struct trilith_scan_options *options, const void *delimiter,
                                 size_t delimiter_bytes, struct trilith_response *out_response)
{
    return list(client, (struct page_request){*options, delimiter, delimiter_bytes, false},
                out_response);
}

enum trilith_status trilith_scan(struct trilith_client *client,
                                 const struct trilith_scan_options *options,
                                 struct trilith_response *out_response)
{
    return trilith_list(client, options, NULL, 0, out_response);
}
