/* init.c - the verb init: writes a secret file, and the files that clients derive from it. */

#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "init.h"
#include "../common/output_file.h"
#include "../common/report.h"
#include "trilith/base/assert.h"
#include "trilith/base/strbuf.h"
#include "trilith/base/utf8.h"

static bool fail(const char *path, const char *reason)
{
    return report_error("%s: %s", utf8_masked_of(path).text, reason);
}

static bool make_path(const char *dir, const char *name, char out_path[PATH_MAX])
{
    const char *separator = dir[strlen(dir) - 1] == '/' ? "" : "/";
    int length = snprintf(out_path, PATH_MAX, "%s%s%s", dir, separator, name);
    return (length > 0 && length < PATH_MAX) || fail(dir, strerror(ENAMETOOLONG));
}

/* Creates the secret file unless it exists. A secret that another process creates concurrently is
 * never overwritten. */
static bool create_secret(struct key_files *files)
{
    struct stat status;
    if (lstat(files->secret, &status) == 0) return true;
    if (errno != ENOENT) return fail(files->secret, strerror(errno));

    char text[SECRET_TEXT_BYTES];
    if (!secret_generate(text)) return fail(files->secret, "the system has no random numbers");
    struct output_file file;
    if (!output_file_open(&file, "init", files->secret)) return false;
    (void)fprintf(file.out, "%s\n", text); /* The commit reports a failed write. */
    explicit_bzero(text, sizeof text);

    const char *name;
    if (!output_file_commit_beside(&file, &name)) return false;
    files->is_secret_new = name == file.path;
    if (files->is_secret_new) return true;

    /* The name is taken, or the file system cannot rename without replacing. */
    files->is_secret_new = link(name, files->secret) == 0;
    bool is_ok = files->is_secret_new || errno == EEXIST || fail(files->secret, strerror(errno));
    (void)unlink(name);
    return is_ok;
}

static bool replace_file(const char *path, mode_t mode, const char *text, const char *end)
{
    struct output_file file;
    if (!output_file_open(&file, "init", path)) return false;
    /* If the mode cannot be changed, the file stays private, which is safe. */
    if (!file.is_stream) (void)fchmod(fileno(file.out), mode);
    (void)fprintf(file.out, "%s%s", text, end); /* The commit reports a failed write. */
    return output_file_commit(&file);
}

static bool derive_files(struct key_files *files, const struct secrets *secrets)
{
    if (secrets->count == 0) {
        return fail(files->secret, "the file has only the line `open`; add a secret, such as the "
                                   "one that `trilith init` writes into a new directory");
    }

    files->ids_count = secrets->count;
    for (uint32_t i = 0; i < secrets->count; i++) {
        memcpy(files->ids[i], secrets->all[i].id, SECRET_ID_BYTES);
    }
    files->has_open = secrets->has_open;

    char *pem = secrets_authorities_pem(secrets);
    if (pem == NULL) return fail(files->ca, "OpenSSL cannot make the certificate");
    bool is_ok = replace_file(files->ca, 0644, pem, "") &&
                 replace_file(files->token, 0600, secrets->all[0].root_token, "\n");
    free(pem);
    return is_ok;
}

bool key_files_write(const char *dir, struct key_files *out_files)
{
    TL_ASSERT(dir[0] != '\0');
    *out_files = (struct key_files){};
    if (!make_path(dir, KEY_FILE_SECRET, out_files->secret) ||
        !make_path(dir, KEY_FILE_CA, out_files->ca) ||
        !make_path(dir, KEY_FILE_TOKEN, out_files->token)) {
        return false;
    }

    if (mkdir(dir, 0700) != 0 && errno != EEXIST) return fail(dir, strerror(errno));
    if (!create_secret(out_files)) return false;

    struct secrets secrets;
    char message[SECRET_MESSAGE_BYTES];
    bool is_ok = secrets_read(out_files->secret, &secrets, message)
                     ? derive_files(out_files, &secrets)
                     : fail(out_files->secret, message);
    explicit_bzero(&secrets, sizeof secrets);
    return is_ok;
}

static void print_json(const struct key_files *files)
{
    json_t *root = json_object();
    json_t *ids = json_array();
    for (uint32_t i = 0; i < files->ids_count; i++) {
        (void)json_array_append_new(ids, json_string(files->ids[i]));
    }
    cli_json_put(root, "created", json_boolean(files->is_secret_new));
    cli_json_put(root, "secrets", ids);
    cli_json_put(root, "open", json_boolean(files->has_open));
    cli_json_put(root, "secret_file", json_string(files->secret));
    cli_json_put(root, "ca", json_string(files->ca));
    cli_json_put(root, "token_file", json_string(files->token));
    cli_print_json(root);
    json_decref(root);
}

static void print_text(const struct key_files *files)
{
    report_line("%s %s, for the nodes. Whoever has it owns the cluster.",
                files->is_secret_new ? "Wrote" : "Kept", files->secret);
    struct strbuf secrets = {};
    for (uint32_t i = 0; i < files->ids_count; i++) {
        strbuf_printf(&secrets, "%s the secret %s", i > 0 ? " and of" : "", files->ids[i]);
    }
    report_line("Wrote %s, the CA of%.*s.", files->ca, (int)secrets.count, secrets.data);
    strbuf_clear(&secrets);
    report_line("Wrote %s, the admin token of the secret %s.", files->token, files->ids[0]);
    if (files->has_open) {
        report_line("%s has the line `open`, so the nodes admit everybody.", files->secret);
    }
}

int cli_init(struct cli *cli)
{
    struct key_files files;
    if (!key_files_write(cli->args[0], &files)) return TRILITH_ERROR;
    if (cli->format == CLI_FORMAT_JSON) {
        print_json(&files);
    } else {
        print_text(&files);
    }
    return TRILITH_OK;
}
