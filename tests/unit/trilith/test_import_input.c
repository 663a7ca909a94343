/* Tests of reading the import command's three input formats, including damaged and truncated
 * input. */

#include <stdlib.h>

#include "export/import_input.h"
#include "tests/lib/unit.h"

/* Sample JSON output of etcdctl 3.4.23. */
static const char etcd[] =
    "{\"header\":{\"cluster_id\":14841639068965178418,\"member_id\":10276657743932975437,"
    "\"revision\":4,\"raft_term\":2},\"kvs\":[{\"key\":\"YQ==\",\"create_revision\":2,"
    "\"mod_revision\":2,\"version\":1,\"value\":\"Yg==\"},{\"key\":\"ZQ==\",\"create_revision\":3,"
    "\"mod_revision\":3,\"version\":1},{\"key\":\"bA==\",\"create_revision\":4,\"mod_revision\":4,"
    "\"version\":1,\"value\":\"dg==\",\"lease\":7587899821980933896}],\"count\":3}\n";

static const char consul[] =
    "[\n\t{\n\t\t\"key\": \"dir/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n"
    "\t{\n\t\t\"key\": \"dir/]}\\\"\\u003c\\\\\",\n\t\t\"flags\": 18446744073709551615,\n"
    "\t\t\"value\": \"dg==\"\n\t}\n]\n";

static struct import_input input;
static char reason[IMPORT_REASON_BYTES];

/* Parses import input and returns a trace: "KEY=VALUE " for each row, "!POSITION " for each refused
 * row, and finally "end" or "failed". */
static const char *read_all(const char *text, size_t count)
{
    static char trace[1024];
    FILE *in = fmemopen((void *)text, count, "r");
    FILE *out = fmemopen(trace, sizeof trace, "w");
    cr_assert(in != NULL && out != NULL);
    import_input_init(&input, in, NULL);
    enum import_step step;
    struct import_row row;
    while ((step = import_input_next(&input, &row, reason)) <= IMPORT_STEP_REFUSED) {
        if (step == IMPORT_STEP_REFUSED) {
            (void)fprintf(out, "!%d ", (int)input.position);
            continue;
        }
        cr_assert_eq(row.position, input.position);
        (void)fprintf(out, "%.*s=%.*s ", (int)row.key.count, row.key.data, (int)row.value.count,
                      row.value.data);
        import_row_clear(&row);
    }
    (void)fputs(step == IMPORT_STEP_END ? "end" : "failed", out);
    cr_assert_leq(input.item.count, IMPORT_ITEM_BYTES_MAX);
    import_input_deinit(&input);
    cr_assert(fclose(in) == 0 && fclose(out) == 0);
    return trace;
}

/* Asserts that parsing the input gives `trace`, and that the last error contains `message` unless
 * that is NULL. */
static void expect(const char *text, const char *trace, const char *message)
{
    const char *found = read_all(text, strlen(text));
    cr_assert_str_eq(found, trace, "%.200s: %s", text, found);
    if (message != NULL) cr_assert_not_null(strstr(reason, message), "%.200s: %s", text, reason);
}

Test(import_input, the_output_of_etcdctl_is_read)
{
    expect(etcd, "a=b e= l=v end", NULL);
    cr_assert_eq(input.leases_count, 1);
    expect("{\"header\":{\"revision\":1}}\n", "end", NULL);
    expect("{\n \"count\": 1,\n \"kvs\": [\n {\"key\": \"/w==\"}\n ]\n}", "\xff= end", NULL);
    expect("{\"kvs\":[{\"key\":\"YQ==\"}],\"more\":true,\"count\":3}", "a= failed", "--limit");
}

Test(import_input, the_output_of_consul_is_read)
{
    expect(consul, "dir/= dir/]}\"<\\=v end", NULL);
    cr_assert_eq(input.flags_count, 1);
    expect("[]\n", "end", NULL);
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\",\"namespace\":\"x\"},"
           "{\"key\":\"a\",\"flags\":0,\"value\":\"\",\"namespace\":\"y\"}]",
           "a= failed", "one namespace at a time");
}

Test(import_input, an_entry_of_another_shape_ends_the_input)
{
    expect("[{\"key\":\"YQ==\",\"create_revision\":2,\"mod_revision\":2,\"version\":1,\"value\":"
           "\"Yg==\"}]",
           "failed", "entry 1 is not in the format of consul");
    expect("[{\"key\":\"YQ==\",\"value\":\"Yg==\"}]", "failed", "expected key, flags and value");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\",\"ttl\":5}]", "failed",
           "expected key, flags and value");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"?\"}]", "failed", "its value is");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\"},1]", "a= failed", "entry 2 is not");
    expect("{\"kvs\":[{\"key\":\"abcd\",\"flags\":0,\"value\":\"\"}]}", "failed",
           "entry 1 is not in the format of etcdctl");
    expect("{\"kvs\":[{\"key\":\"YQ==\"},{\"key\":\"a\"}]}", "a= failed", "its key is");
    expect("{\"count\":1,\"items\":[{\"key\":\"a\"}]}", "failed", "only the members");
    expect("{\"key\":\"YQ==\",\"value\":\"Yg==\",\"version\":1}\n{\"keys\":1}", "failed",
           "line 1 is not in the format of trilith");
    expect("{\"key\":\"a\",\"value\":\"b\"}\n\n{\"keys\":2}", "a=b failed", "line 2 is not");
}

Test(import_input, every_truncation_is_detected)
{
    const char *const texts[] = {etcd, consul, "{\"key\":\"a\",\"value\":\"b\"}\n{\"keys\":1}\n"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        for (size_t count = 1; count < strlen(texts[i]) - 1; count++) {
            const char *trace = read_all(texts[i], count);
            cr_assert(strstr(trace, "failed") != NULL && strchr(trace, '!') == NULL, "%.*s: %s",
                      (int)count, texts[i], trace);
        }
    }
}

Test(import_input, a_broken_structure_ends_the_input)
{
    expect("a\nb\n", "failed", "the format is unknown");
    expect("[][]", "failed", "expected the end of the file");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\"}{}]", "a= failed",
           "malformed after 1 entries");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\"},]", "a= failed",
           "expected a complete entry");
    expect("{\"kvs\":1}", "failed", "expected the array kvs");
    expect("{\"header\":{} \"kvs\":[]}", "failed", "expected a comma or }");
    expect("{\"keys\":1}\n", "failed", "line 1 counts 1 keys, but 0 lines");
    expect("{\"keys\":0}\n{\"keys\":0}\n", "failed", "more follows");
}

Test(import_input, a_block_may_end_at_any_byte)
{
    static const char *const parts[][3] = {
        {"{\"key\":\"a\",", "\"value\":\"b\"}\n{\"key\":\"\\\"\",\"value\":\"\"}\n{\"keys\":2}\n",
         "a=b \"= end"},
        {"[", consul + 1, "dir/= dir/]}\"<\\=v end"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(parts); i++) {
        for (size_t count = 0; count <= strlen(parts[i][1]); count++) {
            char *text;
            int blanks_count = (int)(IMPORT_BUFFER_BYTES - strlen(parts[i][0]) - count);
            cr_assert_gt(asprintf(&text, "%s%*s%s", parts[i][0], blanks_count, "", parts[i][1]), 0);
            expect(text, parts[i][2], NULL);
            free(text);
        }
    }
}

Test(import_input, an_oversized_entry_is_skipped_in_bounded_memory)
{
    char *text;
    cr_assert_gt(asprintf(&text, "[{\"key\":\"%*s\"},{\"key\":\"a\",\"flags\":0,\"value\":\"\"}]",
                          (int)IMPORT_ITEM_BYTES_MAX, ""),
                 0);
    expect(text, "!1 a= end", "longer than any key");
    free(text);
}

/* Reads from a stream that has the text of `cookie`, and then repeats its last byte for 64 MiB. */
static ssize_t read_repeating(void *cookie, char *data, size_t count)
{
    const char **text = cookie;
    if (ftello(input.copy) > 4 * IMPORT_ITEM_BYTES_MAX) return 0;
    for (size_t i = 0; i < count; i++) {
        data[i] = **text;
        if ((*text)[1] != '\0') ++*text;
    }
    return (ssize_t)count;
}

Test(import_input, an_endless_line_or_entry_is_not_copied_for_ever)
{
    const char *texts[] = {"{\"key\":\"a", "{\"keys\":0}\n ", "[{\"key\":\"a", "[ ", "{\"kvs\":[["};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        FILE *in = fopencookie(&texts[i], "r", (cookie_io_functions_t){.read = read_repeating});
        FILE *copy = tmpfile();
        struct import_row row;
        import_input_init(&input, in, copy);
        cr_assert_eq(import_input_next(&input, &row, reason), IMPORT_STEP_FAILED);
        cr_assert_not_null(strstr(reason, " 1 does not end within 32 MiB"), "%s", reason);
        cr_assert_lt(ftello(copy), 3 * IMPORT_ITEM_BYTES_MAX);
        import_input_deinit(&input);
        cr_assert(fclose(in) == 0 && fclose(copy) == 0);
    }
}
