/* check.c - adds findings to a diagnosis, and builds their texts. */

#include "check.h"

#include <stdarg.h>
#include <stdio.h>

#include "trilith/base/alloc.h"
#include "trilith/base/log.h"

constexpr uint32_t NAMES_MAX = 4; /* the names in a list that ends with "and 2 others" or more */

[[gnu::format(printf, 2, 0)]] static void append(struct finding *finding, const char *format,
                                                 va_list args)
{
    va_list copy;
    va_copy(copy, args);
    int count = vsnprintf(NULL, 0, format, copy);
    va_end(copy);
    TL_ASSERT(count >= 0);

    size_t used = finding->text != NULL ? strlen(finding->text) : 0;
    finding->text = xrealloc(finding->text, used + (size_t)count + 1);
    (void)vsnprintf(finding->text + used, (size_t)count + 1, format, args);
}

struct finding *check_report(struct check *check, const char *format, ...)
{
    struct diagnosis *diagnosis = check->diagnosis;
    diagnosis->findings =
        array_grow(diagnosis->findings, diagnosis->findings_count, sizeof *diagnosis->findings);
    struct finding *finding = &diagnosis->findings[diagnosis->findings_count++];
    *finding = (struct finding){
        .severity = check->row->severity,
        .code = check->row->code,
        .topic = check->row->topic,
        .refuses_writes = check->row->refuses_writes,
        .group = check->replica != NULL ? document_integer(check->replica, "group") : -1,
    };
    if (check->member != NULL) member_set_add(&finding->members, check->member->position);

    va_list args;
    va_start(args, format);
    append(finding, format, args);
    va_end(args);
    return finding;
}

void finding_append(struct finding *finding, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    append(finding, format, args);
    va_end(args);
}

void finding_append_members(struct finding *finding, const struct facts *facts,
                            struct member_set members)
{
    uint32_t count = member_set_count(members);
    uint32_t named_count = 0;
    MEMBER_SET_FOR_EACH (i, members) {
        if (named_count == NAMES_MAX && count > NAMES_MAX + 1) {
            finding_append(finding, " and %u others", count - NAMES_MAX);
            return;
        }
        const char *separator = named_count + 1 < count ? ", " : " and ";
        finding_append(finding, "%s%s", named_count++ > 0 ? separator : "",
                       facts->members[i].address);
    }
}

struct phrase phrase_of_duration(long long seconds)
{
    static const struct {
        const char *name;
        long long seconds;
    } units[] = {{"s", 1}, {"min", 60}, {"h", 3600}, {"days", 86400}};
    size_t unit = 0;
    while (unit + 1 < TL_COUNT_OF(units) && seconds >= 2 * units[unit + 1].seconds) unit++;

    struct phrase phrase;
    (void)text_format(phrase.text, sizeof phrase.text, "%lld %s", seconds / units[unit].seconds,
                      units[unit].name);
    return phrase;
}
