/* json_wrapper.h - recognizes JSON whose members are not the keys that its user means.
 *
 * Role:       Other stores wrap their keys in an object with metadata, and a failed request yields
 *             an error document. Both are valid objects of keys, so only their members betray them.
 *             The members are surveyed one at a time, because the object need not fit into memory.
 * Thread:     one for each survey.
 */

#ifndef TRILITH_JSON_WRAPPER_H
#define TRILITH_JSON_WRAPPER_H

#include "trilith/base/strbuf.h"

constexpr size_t JSON_WRAPPERS_MAX = 64;

/* All zeros is the state before the first member. The fields are private. */
struct json_wrapper_survey {
    uint32_t members_count;
    uint8_t found[JSON_WRAPPERS_MAX]; /* bit n is set if the wrapper's sign n was found */
    bool has_error;                   /* true if a member announces an error */
    bool has_other;                   /* true if a member is unusual in an error document */
};

/* Takes note of a member of the outermost object. `name` has no quotes, and `value` is valid
 * JSON. */
void json_wrapper_survey_add(struct json_wrapper_survey *survey, struct bytes name,
                             struct bytes value);

/* If the surveyed object is a wrapper or an error document, these functions append a sentence that
 * names it and the jq command for its keys, and return true. The second function examines an
 * element of an array or a line, which is valid JSON. */
bool json_wrapper_explain(const struct json_wrapper_survey *survey, struct strbuf *out_reason);
bool json_wrapper_explain_entry(struct bytes entry, struct strbuf *out_reason);

#endif
