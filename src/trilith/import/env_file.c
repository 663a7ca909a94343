/* env_file.c - see env_file.h. */

#include "env_file.h"

#include <jansson.h>

#include "dialect.h"
#include "trilith/base/assert.h"
#include "trilith/base/config_file.h"
#include "trilith/base/utf8.h"

static struct bytes bytes_of_string(const json_t *string)
{
    return bytes_make(json_string_value(string), json_string_length(string));
}

static bool find_value(void *context, struct bytes name, struct bytes *out_value)
{
    const struct env_file *file = context;
    struct strbuf text = {};
    strbuf_add(&text, name);
    const json_t *value = json_object_get(file->values, (const char *)text.data);
    strbuf_clear(&text);
    if (value != NULL) *out_value = bytes_of_string(value);
    return value != NULL;
}

static void add_setting(struct env_file *file, const struct config_file *config)
{
    const char *name = (const char *)config->name.data;
    json_t *value = json_stringn_nocheck((const char *)config->value.data, config->value.count);
    (void)json_object_del(file->values, name); /* The name moves to the end of the order. */
    int rc = json_object_set_new(file->values, name, value) |
             json_object_set_new(file->lines, name, json_integer(config->line));
    TL_ASSERT(rc == 0);
}

/* ---- refusals ---- */

static void begin_refusal(struct env_file *file, const struct dialect *dialect)
{
    if (dialect->name == NULL) return;
    strbuf_printf(&file->error, "%s are read only where they mean the same as .env files; ",
                  dialect->name);
}

static void end_refusal(struct env_file *file, const struct dialect *dialect, const char *advice)
{
    if (dialect->converter == NULL) {
        strbuf_add(&file->error, bytes_of(advice));
    } else {
        strbuf_printf(&file->error, "; convert the file with:\n  %s", dialect->converter);
    }
}

/* Checks a comment or a setting that begins at this line. */
static bool check_text(struct env_file *file, struct dialect *dialect, struct bytes text,
                       unsigned line)
{
    const char *form = dialect_find_difference(dialect, text);
    if (form == NULL) return true;
    begin_refusal(file, dialect);
    strbuf_printf(&file->error, "line %u has %s, which %s differently", line, form,
                  dialect->name != NULL ? "they read" : "programs read");
    end_refusal(file, dialect,
                "; convert the file to JSON, or use --format env if it is meant as an .env file");
    return false;
}

/* Explains the line at which the parser has failed. */
static void refuse_line(struct env_file *file, const struct dialect *dialect,
                        const struct config_file *config)
{
    begin_refusal(file, dialect);
    if (dialect_is_section(config->text)) {
        strbuf_printf(&file->error, "line %u begins a section%s, which .env files do not have",
                      config->line,
                      dialect->name != NULL ? "" : " of TOML, an INI file or a systemd unit");
        end_refusal(file, dialect, "; convert the file to JSON");
    } else {
        /* The advice after a semicolon, such as to add quotes, suits only .env files, unless it
         * concerns the encoding. */
        const char *error = (const char *)config->error.data;
        bool is_suited = dialect->name == NULL || strstr(error, UTF8_ADVICE_LATIN) != NULL;
        size_t count = is_suited ? strlen(error) : strcspn(error, ";");
        strbuf_printf(&file->error, "line %u: %.*s", config->line, (int)count, error);
        end_refusal(file, dialect, is_suited ? "" : "; convert the file to JSON");
    }
}

/* ---- the file ---- */

void env_file_init(struct env_file *out_file, struct bytes text, const char *path)
{
    *out_file = (struct env_file){.values = json_object(), .lines = json_object()};
    struct dialect dialect;
    dialect_init(&dialect, path, text);
    struct config_file config;
    config_file_begin(&config, text, CONFIG_ENV);
    config.find_value = find_value;
    config.context = out_file;

    while (config_file_next(&config) && check_text(out_file, &dialect, config.text, config.line)) {
        if (config.name.count > 0) add_setting(out_file, &config);
    }
    if (config.error.count > 0) refuse_line(out_file, &dialect, &config);
    if (out_file->error.count == 0) out_file->next = json_object_iter(out_file->values);

    config_file_end(&config);
    dialect_deinit(&dialect);
}

void env_file_deinit(struct env_file *file)
{
    json_decref(TL_TAKE(&file->values));
    json_decref(TL_TAKE(&file->lines));
    strbuf_clear(&file->error);
}

bool env_file_next(struct env_file *file, struct env_variable *out_variable)
{
    if (file->next == NULL) return false;
    const char *name = json_object_iter_key(file->next);
    *out_variable = (struct env_variable){
        .name = bytes_of(name),
        .value = bytes_of_string(json_object_iter_value(file->next)),
        .line = (unsigned)json_integer_value(json_object_get(file->lines, name))};
    file->next = json_object_iter_next(file->values, file->next);
    return true;
}
