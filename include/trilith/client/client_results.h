/* client_results.h - what a decoded page knows beyond the public struct trilith_page.
 *
 * Role:       The header is not installed. trilith_scan_result() must have decoded the response.
 * Thread:     the client's.
 */

#ifndef TRILITH_CLIENT_RESULTS_H
#define TRILITH_CLIENT_RESULTS_H

#include "trilith/client.h"

/* Returns whether the response has a list of items, even an empty one. */
bool client_page_has_items(const struct trilith_response *response);
/* Returns the size of the value that a scan with keys_only has left out of an item, or UINT64_MAX
 * if the node has not reported it. */
uint64_t client_page_value_bytes(const struct trilith_response *response, size_t index);

#endif
