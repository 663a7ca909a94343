/* error.c - texts of error codes and the fault record. */

#include "trilith/base/error.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "trilith/base/utf8.h"

const char *tl_err_text(enum tl_err err)
{
    switch (err) {
#define TL_ERR_TEXT(name, number, text) \
    case name:                          \
        return text;
        TL_ERR_LIST(TL_ERR_TEXT)
#undef TL_ERR_TEXT
    }
    return "unknown error";
}

const char *tl_err_name(enum tl_err err)
{
    switch (err) {
#define TL_ERR_NAME(name, number, text) \
    case name:                          \
        return #name;
        TL_ERR_LIST(TL_ERR_NAME)
#undef TL_ERR_NAME
    }
    return "TL_ERR_?";
}

/* A fault is printed in double quotes (log.h), and the operator may choose any file name. */
static void make_quotable(char *text)
{
    utf8_mask_unprintable(text);
    for (; *text != '\0'; text++) {
        if (*text == '"') *text = '\'';
    }
}

void tl_fault_set(struct tl_fault *fault, const char *file, uint32_t group, uint64_t index,
                  const char *format, ...)
{
    if (fault == NULL) {
        return;
    }
    /* The end of a long path is kept, because that names the file. */
    size_t count = strlen(file);
    bool is_long = count >= sizeof fault->file;
    (void)snprintf(fault->file, sizeof fault->file, "%s%s", is_long ? "..." : "",
                   is_long ? file + count - (sizeof fault->file - sizeof "...") : file);
    fault->group = group;
    fault->index = index;
    fault->is_confined = false;
    fault->is_unproven = false;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(fault->reason, sizeof fault->reason, format, args);
    va_end(args);
    make_quotable(fault->file);
    make_quotable(fault->reason);
}

void tl_fault_confine(struct tl_fault *fault)
{
    if (fault != NULL) fault->is_confined = true;
}
