/* Tests of reading the import command's input formats, including damaged and truncated
 * input. */

#include <stdlib.h>

#include "import/import_input.h"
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
static const char *path = "-";
static const char *format; /* the text of --format */

/* Parses import input and returns a trace: "KEY=VALUE " for each row, "!POSITION " for each refused
 * row, and finally "end" or "failed". */
static const char *read_all(const char *text, size_t count)
{
    static char trace[1024];
    FILE *in = fmemopen((void *)text, count, "r");
    FILE *out = fmemopen(trace, sizeof trace, "w");
    cr_assert(in != NULL && out != NULL);
    import_input_init(&input, in, NULL);
    cr_assert(import_input_choose(&input, path, format, reason));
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
           "failed", "entry 1 cannot be imported");
    expect("[{\"key\":\"YQ==\",\"value\":\"Yg==\"}]", "YQ===Yg== failed", "--format array");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\",\"ttl\":5}]", "failed",
           "expected key, flags and value");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"?\"}]", "failed", "its value is");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\"},1]", "a= failed", "entry 2 is not");
    expect("{\"kvs\":[{\"key\":\"abcd\",\"flags\":0,\"value\":\"\"}]}", "failed",
           "entry 1 is not in the format of etcdctl");
    expect("{\"kvs\":[{\"key\":\"YQ==\"},{\"key\":\"a\"}]}", "a= failed", "its key is");
    expect("{\"kvs\":[],\"items\":[{\"key\":\"a\"}]}", "failed", "only the members");
    expect("{\"key\":\"YQ==\",\"value\":\"Yg==\",\"version\":1}\n{\"keys\":1}", "failed",
           "line 1 cannot be imported");
    expect("{\"key\":\"a\",\"value\":\"b\"}\n\n[]\n", "a=b failed", "line 3 cannot be");
}

Test(import_input, json_values_are_stored_as_written)
{
    expect(
        "{\"a\":1.10,\"b\":1e999,\"c\":null,\"d\":\"\\u00e9\",\"e\\/\":[1, {\r\n\"f\":\"\\r\"}]}",
        "a=1.10 b=1e999 c=null d=\xc3\xa9 e/=[1, {\n\"f\":\"\\r\"}] end", NULL);
    expect("[{\"key\":\"a\",\"value\":true},{\"value\":99999999999999999999,\"key\":\"b\"}]",
           "a=true b=99999999999999999999 end", NULL);
    expect("{}", "end", NULL);
}

Test(import_input, lines_need_a_last_line_if_they_may_be_an_export)
{
    static const char plain[] = "{\"key\":\"a\",\"value\":\"1\"}\n";
    static const char number[] = "{\"key\":\"a\",\"value\":1}\n";
    expect(plain, "a=1 failed", "--format lines");
    expect(number, "a=1 end", NULL);
    expect("{\"key\":\"a\",\"value\":\"1\",\"revision\":2,\"version\":1,\"lease\":\"7\"}",
           "a=1 end", NULL);
    cr_assert_eq(input.leases_count, 1);
    expect("{\"key\":\"a\",\"revision\":2,\"version\":1}", "failed", "its value is missing");

    format = "lines";
    expect(plain, "a=1 end", NULL);
    expect("{\"key\":\"a\",\"value\":\"1\"}\n{\"keys\":2}", "a=1 failed", "counts 2 keys");
    format = "export";
    expect(number, "a=1 failed", "cut off");
}

Test(import_input, an_object_is_told_from_the_other_formats)
{
    expect("{\"count\":3}", "count=3 end", NULL);
    expect("{\"header\":{\"a\":1}}", "header={\"a\":1} end", NULL);
    expect("{\"ttl\":5,\"a\":{\"key\":1,\"value\":2}}", "ttl=5 a={\"key\":1,\"value\":2} end",
           NULL);
    expect("{\"name\":1,\"value\":2}\n{\"name\":3}", "name=1 value=2 failed", "a second object");

    static const char *const ambiguous[] = {"{\"id\":1,\"key\":\"a\",\"value\":2}", "{\"keys\":3}",
                                            "{\"Key\":1,\"Value\":2}", "{\"key\":1}",
                                            "{\"kvs\":1}"};
    for (size_t i = 0; i < TL_COUNT_OF(ambiguous); i++)
        expect(ambiguous[i], "failed", "--format object");
    format = "object";
    expect(ambiguous[0], "id=1 key=a value=2 end", NULL);
    expect("[]", "failed", "has a JSON object at line 1, column 1");
}

Test(import_input, files_of_windows_and_of_editors_are_read)
{
    static const char *const texts[] = {
        "\r\n{\"key\":\"a\",\"value\":\"1\"}\r\n \r\n{\"keys\":1}\r\n\r\n",
        "{\r\n \"key\": \"a\",\r\n \"value\": \"1\"\r\n}\r\n{\r\n \"keys\": 1\r\n}\r\n",
        "\r\n[\r\n{\"key\":\"a\",\"value\":\"1\"}\r\n\r\n]\r\n",
        "{\r\n\"a\": 1\r\n}\r\n",
        "{\"key\":\"a\",\"value\":\"1\"}\r{\"keys\":1}\r",
        "\r\n# one\r\nexport a=1\r\n\r\n"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        char marked[128];
        (void)snprintf(marked, sizeof marked, "\xef\xbb\xbf%s", texts[i]);
        expect(texts[i], "a=1 end", NULL);
        expect(marked, "a=1 end", NULL);
    }
}

Test(import_input, an_error_in_json_has_its_position)
{
    expect("\xef\xbb\xbf{\"\xc3\xa9\":1,}", "\xc3\xa9=1 failed", "line 1, column 7: nothing");
    expect("{\n\"a\": [1,\n 2 3]}", "failed", "not valid JSON at line 3, column 4");
    expect("{\n a: 1}", "failed", "line 2, column 2: expected a name in double quotes");
    expect("{\"a\":1\n \"b\":2}", "a=1 failed", "line 2, column 2: expected a comma");
    expect("// note\n{}", "failed", "line 1, column 1: JSON has no comments");
    expect("```json\n{}\n```\n", "failed", "line 1, column 1: remove the backquotes");
    expect("{\"key\":\"a\",\"value\":1}\n\n {'key'", "a=1 failed", "line 3, column 3: strings");
    expect("{\"a\":\"\xe9\"}", "failed", "not UTF-8 at line 1, column 7");
    expect("{\"a\":\"\\ud800\"}", "failed", "half of a surrogate pair");

    char *text;
    cr_assert_gt(asprintf(&text, "{\n%*s!", (int)IMPORT_BUFFER_BYTES * 2, ""), 0);
    expect(text, "failed", "line 2, column 32769");
    free(text);
}

Test(import_input, an_env_file_is_read)
{
    expect("A=1 # note\nB = \"x\\ny \n#z\"\nexport c.d='$e\\'\nF=\nG=#fff\n",
           "A=1 B=x\ny \n#z c.d=$e\\ F= G=#fff end", NULL);
    expect("A=1\nB=2\nA=3\n", "B=2 A=3 end", NULL);
    expect("A=\"`id`\"\n", "failed", "` is not expanded");
    expect("A=\"C:\\temp\"\n", "failed", "single quotes");
    expect("A=\"1\nB=2\n", "failed", "line 1: A: the closing quote is missing");
    expect("A=1\\\n2\n", "failed", "does not continue");
    expect("A=\xe9\n", "failed", "not UTF-8");
    path = "app.env";
    expect("A: 1\n", "failed", "line 1: expected NAME=VALUE");
}

Test(import_input, references_to_earlier_lines_are_expanded)
{
    expect("A=1\nE=\nB=${A}x$A-$E.\nC=\"$B ${A}\\$A\"\nD='$A'\nF=5$\n",
           "A=1 E= B=1x1-. C=1x1-. 1$A D=$A F=5$ end", NULL);
    expect("A=1\nB=$A\nA=${A}2\n", "B=1 A=12 end", NULL);
    expect("A='~$B'\nB=$A\n", "A=~$B B=~$B end", NULL);

    static const char *const values[] = {"$C",  "\"${C}\"", "$B",  "$Ax", "${A:-x}", "${A",
                                         "${}", "$(id)",    "$$A", "$1",  "\\$A",    "x'$A'"};
    for (size_t i = 0; i < TL_COUNT_OF(values); i++) {
        char text[64];
        (void)snprintf(text, sizeof text, "A=1\n1=1\nB=%s\nC=1\n", values[i]);
        expect(text, "failed", "line 3: B: ");
    }
}

Test(import_input, references_cannot_grow_without_bound)
{
    struct strbuf text = {};
    strbuf_printf(&text, "A=x\n");
    for (int i = 0; i < 64; i++) strbuf_printf(&text, "A=$A$A\n");
    expect((const char *)text.data, "failed", "line 25: the references to earlier lines add more");
    strbuf_clear(&text);
}

Test(import_input, a_file_that_its_own_program_reads_differently_is_refused)
{
    static const char *const cases[][4] = {
        {"a.properties", "#Sat\nurl=a\\:b\n", "Java properties", "line 2 has a backslash"},
        {"a.properties", "hall=Hall #4\n", "Java properties", "a # after"},
        {"a.properties", "a=\"b\"\n", "Java properties", "quotes"},
        {"a.PROPERTIES", "a=b \r\n", "Java properties", "white space at its end"},
        {"a.properties", "a=1\nb=${a}\n", "Java properties", "a $"},
        {"a.properties", ";a=1\nb=1\n", "Java properties", "line 1 has a semicolon"},
        {"a.properties", "a: 1\n", "Java properties", "line 1: expected"},
        {"a.properties", "a=\xe9\n", "Java properties", "iconv"},
        {"-", "a=Gr\\u00FC\n", "Java properties", "--format env"},
        {"-", "a = 1 ; one\n", "INI file", "line 1"},
        {"-", "# a\n[db]\nhost = \"db1\"\n", "TOML, an INI file", "line 2 begins a section"},
        {"a.toml", "a = 1\n[[db]]\n", "TOML", "tomllib"},
        {"a.toml", "a = 1_000\n", "TOML", "no string"},
        {"a.toml", "a = ['x']\n", "TOML", "no string"},
        {"a.toml", "a = 1\nb = \"$a\"\n", "TOML", "line 2 has a $"},
        {"a.tfvars", "a = var.b\n", "HCL", "no string"},
        {"settings.py", "A = 'x\\n'\n", "source files", "a backslash"},
        {"php.ini", "a = 1;one\n", "INI files", "a semicolon"},
        {"setup.cfg", "a = 1\n  b = 2\n", "INI files", "line 2 has an indentation"},
        {"a.service", "[Service]\nEnvironment=A=1\n", "systemd units", "a section"},
        {"a.sh", "A=1 B=2\n", "shell scripts", "white space"},
        {"a.sh", "A=1;B=2\n", "shell scripts", "special character"},
        {"a.sh", "A=x\"y\"\n", "shell scripts", "quotes"},
        {"a.sh", "A=(1)\n", "shell scripts", "special character"},
        {"a.sh", "A=\"$?\"\n", "shell scripts", "special character"},
        {"dir/.envrc", "A = 1\n", "shell scripts", "beside ="},
        {"-", "#!/bin/sh\nA=\"x\\ny\"\n", "shell scripts", "line 2 has \\n"},
        {"-", "#!/bin/sh\nset -e\n", "shell scripts", "line 2: expected"},
        {"dir/Makefile", "A = x#y\n", "Makefiles", "a #"},
        {"a.mk", "# a \\\nA = 1\n", "Makefiles", "line 1 has a backslash"},
        {"a.mk", "A := 1\n", "Makefiles", "line 1: expected"},
        {"env.list", "A=\"1\"\n", "Docker", "quotes"},
        {"-", "<?xml version=\"1.0\"?>\n", "XML", "line 1"},
        {"a.conf", "a=x\\ty\n", "programs read", "a backslash"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        path = cases[i][0];
        expect(cases[i][1], "failed", cases[i][2]);
        cr_assert_not_null(strstr(reason, cases[i][3]), "%s", reason);
    }

    path = "a.properties";
    format = "env";
    expect("hall=Hall #4\n", "hall=Hall end", NULL);
}

Test(import_input, a_file_that_its_own_program_reads_alike_is_accepted)
{
    static const char *const cases[][3] = {
        {"a.properties", "# C:\\\n a.b = x y#z;\r\nc=\n", "a.b=x y#z; c= end"},
        {"a.toml", "a = \"x\\ny\" # one\nb = 1.10\nc = '$d\\'\n", "a=x\ny b=1.10 c=$d\\ end"},
        {"a.ini", "; one\na = 5% b\n", "a=5% b end"},
        {"a.sh", "#!/bin/sh\nexport A=1 # it's a-b\nB=\"$A\n;\\\\n\"\nC='(\\n)'\n",
         "A=1 B=1\n;\\n C=(\\n) end"},
        {"Makefile", "export A = -O2 -g\n", "A=-O2 -g end"},
        {"a.sh/.env.local", "A=\\\\host ; b #4\n", "A=\\\\host ; b end"},
        {"-", "A=C:\\temp # a ; b\\:\nB= # a ;\nC='\\: ;'\n", "A=C:\\temp B= C=\\: ; end"},
    };
    for (size_t i = 0; i < TL_COUNT_OF(cases); i++) {
        path = cases[i][0];
        expect(cases[i][1], cases[i][2], NULL);
    }
}

Test(import_input, an_error_document_is_refused)
{
    static const char *const texts[] = {
        "{\"errors\":[\"denied\"]}",
        "{\"error\":{\"code\":403}}",
        "{\"Message\":\"Forbidden\"}",
        "{\"__type\":\"Denied\",\"message\":\"no\"}",
        "{\"data\":null,\"errors\":[]}",
        "{\"type\":\"a\",\"title\":\"b\",\"status\":403,\"detail\":\"c\"}",
        "{\"kind\":\"Status\",\"apiVersion\":\"v1\",\"metadata\":{}}"};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        cr_assert_not_null(strstr(read_all(texts[i], strlen(texts[i])), "failed"), "%s", texts[i]);
        cr_assert_not_null(strstr(reason, "an error document"), "%s", reason);
    }

    expect("{\"MESSAGE\":\"hi\"}", "MESSAGE=hi end", NULL);
    expect("{\"error\":1,\"host\":2}", "error=1 host=2 end", NULL);
    expect("{\"data\":{\"a\":1},\"kind\":2}", "data={\"a\":1} kind=2 end", NULL);
    format = "object";
    expect(texts[0], "errors=[\"denied\"] end", NULL);
}

Test(import_input, a_wrapper_is_recognized_beyond_the_first_block)
{
    char *text;
    cr_assert_gt(asprintf(&text, "{\"apiVersion\":1,\"data\":{},%*s\"kind\":\"ConfigMap\"}",
                          (int)IMPORT_BUFFER_BYTES, ""),
                 0);
    expect(text, "apiVersion=1 data={} kind=ConfigMap failed", "jq '.data'");
    free(text);
}

Test(import_input, the_last_line_of_an_export_may_name_its_cluster)
{
    expect("{\"key\":\"a\",\"value\":\"1\"}\n{\"keys\":1,\"cluster_id\":\"5f\"}\n", "a=1 end",
           NULL);
    expect("{\"keys\":0,\"cluster_id\":\"5f\"}\n", "end", NULL);
    expect("{\"cluster_id\":\"5f\"}\n", "cluster_id=5f end", NULL);
}

Test(import_input, other_formats_are_refused_by_name)
{
    expect("# note\na: b=c\n", "failed", "YAML is not read");
    expect("---\n", "failed", "YAML is not read");
    expect("key;value\n", "failed", "CSV is not read");
    expect("worker_processes 2;\n", "failed", "the format is unknown");
    expect("listen 127.0.0.1:80;\n", "failed", "the format is unknown");
    expect("\xff\xfe{", "failed", "UTF-16");
    expect(" \n", "failed", "it is empty");
    path = "table.CSV";
    expect("sep=;\n", "failed", "CSV is not read");
}

Test(import_input, every_truncation_is_detected)
{
    const char *const texts[] = {etcd, consul, "[{\"key\":\"a\",\"value\":12}]\n",
                                 "{\"a\":12,\"b\":[{}]}\n",
                                 "{\"key\":\"a\",\"value\":\"b\"}\n{\"keys\":1}\n"};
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
           "column 34: expected a comma or ]");
    expect("[{\"key\":\"a\",\"flags\":0,\"value\":\"\"},]", "a= failed",
           "column 34: nothing follows this comma");
    expect("{\"kvs\":1}", "failed", "has a JSON array at line 1, column 8");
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

static size_t repeated_bytes;

/* Reads from a stream that has the text of `cookie`, and then repeats its last byte for 64 MiB. */
static ssize_t read_repeating(void *cookie, char *data, size_t count)
{
    const char **text = cookie;
    if (repeated_bytes > 4 * IMPORT_ITEM_BYTES_MAX) return 0;
    repeated_bytes += count;
    for (size_t i = 0; i < count; i++) {
        data[i] = **text;
        if ((*text)[1] != '\0') ++*text;
    }
    return (ssize_t)count;
}

Test(import_input, an_endless_line_or_entry_is_not_read_for_ever)
{
    const char *texts[] = {"{\"key\":\"a", "{\"keys\":0}\n ", "[{\"key\":\"a", "[ ", "{\"kvs\":[["};
    for (size_t i = 0; i < TL_COUNT_OF(texts); i++) {
        FILE *in = fopencookie(&texts[i], "r", (cookie_io_functions_t){.read = read_repeating});
        FILE *copy = i % 2 == 1 ? tmpfile() : NULL; /* A sync makes no copy. */
        repeated_bytes = 0;
        struct import_row row;
        import_input_init(&input, in, copy);
        cr_assert_eq(import_input_next(&input, &row, reason), IMPORT_STEP_FAILED);
        cr_assert_not_null(strstr(reason, " 1 does not end within 32 MiB"), "%s", reason);
        cr_assert_lt(repeated_bytes, 3 * IMPORT_ITEM_BYTES_MAX);
        import_input_deinit(&input);
        cr_assert(fclose(in) == 0 && (copy == NULL || fclose(copy) == 0));
    }
}
