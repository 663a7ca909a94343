/* media_type.c - see media_type.h. */

#include "trilith/encoding/media_type.h"

#include "trilith/base/ascii.h"

/* Returns the text before the first `byte`, or all of it if there is none. */
static struct bytes text_before(struct bytes text, uint8_t byte)
{
    const uint8_t *at = text.count > 0 ? memchr(text.data, byte, text.count) : NULL;
    return at != NULL ? bytes_make(text.data, (size_t)(at - text.data)) : text;
}

/* Returns the media type without its parameters. */
static struct bytes media_type_of(struct bytes content_type)
{
    return text_trim(text_before(content_type, ';'));
}

bool media_type_is(struct bytes content_type, const char *media_type)
{
    return text_is_nocase(media_type_of(content_type), media_type);
}

bool media_type_is_valid(struct bytes content_type)
{
    struct bytes type = media_type_of(content_type);
    size_t slash = text_before(type, '/').count;
    if (slash == 0 || slash + 1 >= type.count) return false;
    for (size_t i = 0; i < type.count; i++) {
        if (ascii_is_blank(type.data[i]) || (type.data[i] == '/' && i != slash)) return false;
    }
    for (size_t i = 0; i < content_type.count; i++) {
        uint8_t byte = content_type.data[i];
        if ((byte < ' ' && byte != '\t') || byte >= 0x7f) return false;
    }
    return true;
}
