/* client_results.h - what the command line needs of pages beyond the public interface.
 *
 * Role:       The header is not installed.
 * Thread:     the client's.
 */

#ifndef TRILITH_CLIENT_RESULTS_H
#define TRILITH_CLIENT_RESULTS_H

#include "trilith/client.h"

/* Works like trilith_list(), but the body may be a binary page, which trilith_scan_result() decodes
 * faster than JSON. */
enum trilith_status client_list_binary(struct trilith_client *client,
                                       const struct trilith_scan_options *options,
                                       const void *delimiter, size_t delimiter_bytes,
                                       struct trilith_response *out_response);

/* The following functions need a response that trilith_scan_result() has decoded. */

/* Returns whether the response has a list of items, even an empty one. */
bool client_page_has_items(const struct trilith_response *response);
/* Returns the size of the value that a scan with keys_only has left out of an item, or UINT64_MAX
 * if the node has not reported it. */
uint64_t client_page_value_bytes(const struct trilith_response *response, size_t index);

#endif
