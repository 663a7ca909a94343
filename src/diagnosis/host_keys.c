/* host_keys.c - see host_keys.h. */

#include "trilith/diagnosis/host_keys.h"

#include <inttypes.h>

#include "trilith/base/codec.h"
#include "trilith/base/decimal.h"
#include "trilith/base/hash.h"

static const char *const kind_names[] = {
    [HOST_KEY_LIVE] = "live", [HOST_KEY_REJECTED] = "rejected", [HOST_KEY_REPORT] = "report"};

/* ---- states ---- */

bool prefix_is_marker(struct bytes name)
{
    const uint8_t *slash = name.count > 0 ? memrchr(name.data, '/', name.count) : NULL;
    if (slash != NULL) name = bytes_skip(name, (size_t)(slash + 1 - name.data));
    return bytes_equal(name, bytes_of(PREFIX_MARKER));
}

bool prefix_is_unfinished(struct bytes name, struct bytes value)
{
    return prefix_is_marker(name) && bytes_equal(value, bytes_of(PREFIX_UNFINISHED));
}

uint64_t state_digest_term(struct bytes name, uint64_t revision)
{
    uint8_t number[sizeof revision];
    put_u64(number, revision);
    const struct bytes parts[] = {bytes_make(number, sizeof number), name};
    return hash_parts(parts, TL_COUNT_OF(parts)).low;
}

/* ---- names ---- */

void host_keys_add_base(const char *prefix, struct strbuf *out)
{
    strbuf_printf(out, HOSTS_PREFIX "%s" HOSTS_TAG, prefix);
}

void host_key_add(const struct host_key *key, struct strbuf *out)
{
    strbuf_add(out, bytes_of(kind_names[key->kind]));
    if (key->kind != HOST_KEY_REPORT)
        strbuf_printf(out, "-%" PRIu32 "-%" PRIu64, key->wave, key->digest);
    strbuf_add(out, bytes_of(HOSTS_DELIMITER));
    strbuf_add(out, key->id);
}

/* Removes a text from the beginning of *rest. Returns false if *rest does not begin with it. */
static bool skip_text(struct bytes *rest, const char *text)
{
    if (!bytes_have_prefix(*rest, bytes_of(text))) return false;
    *rest = bytes_skip(*rest, strlen(text));
    return true;
}

bool host_key_parse(struct bytes name, struct host_key *out_key)
{
    *out_key = (struct host_key){};
    while (!skip_text(&name, kind_names[out_key->kind])) {
        if (++out_key->kind == HOST_KEY_KINDS_COUNT) return false;
    }

    if (out_key->kind != HOST_KEY_REPORT) {
        uint64_t wave;
        if (!skip_text(&name, "-") || !parse_u64_prefix(&name, &wave) || !skip_text(&name, "-") ||
            !parse_u64_prefix(&name, &out_key->digest) || wave == 0 || wave > WAVES_MAX)
            return false;
        out_key->wave = (uint32_t)wave;
    }

    if (!skip_text(&name, HOSTS_DELIMITER)) return false;
    out_key->id = name;
    return true;
}

/* ---- waves ---- */

void waves_add(struct waves *waves, const struct host_key *key, uint64_t digest)
{
    bool is_same = key->digest == digest;
    waves->all[key->wave].has_applied |= key->kind == HOST_KEY_LIVE && is_same;
    waves->all[key->wave].has_pending |= key->kind == HOST_KEY_LIVE && !is_same;
    waves->all[key->wave].has_rejected |= key->kind == HOST_KEY_REJECTED && is_same;
}

bool waves_admit(const struct waves *waves, uint32_t wave, bool has_files,
                 struct strbuf *out_reason)
{
    for (uint32_t lower = 1; lower < wave; lower++) {
        if (!waves->all[lower].has_rejected) continue;
        strbuf_printf(out_reason, "a host of wave %" PRIu32 " has rejected the state", lower);
        return false;
    }

    /* A new host must be able to start, also while no canary runs. */
    if (!has_files || wave == 1) return true;

    for (uint32_t lower = 1; lower < wave; lower++) {
        if (!waves->all[lower].has_pending) continue;
        strbuf_printf(out_reason, "wave %" PRIu32 " has not applied the state yet", lower);
        return false;
    }

    /* Dead or stopped canaries approve nothing. */
    if (waves->all[wave - 1].has_applied) return true;
    strbuf_printf(out_reason, "wave %" PRIu32 " has no live host", wave - 1);
    return false;
}
