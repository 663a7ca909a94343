/* archive.c - see archive.h. */

#include "archive.h"

#include <sys/mman.h>
#include <unistd.h>

#include "../common/node_config.h"
#include "../common/report.h"
#include "pipeline.h"
#include "trilith/base/alloc.h"
#include "trilith/base/ascii.h"
#include "trilith/base/config_file.h"
#include "trilith/base/utf8.h"

/* Writes the text without blank lines and white space at the ends of lines, because age refuses
 * these blanks. A key that is not text has a passphrase, and stays as it is. */
static bool write_trimmed(int fd, struct bytes text)
{
    bool is_text = utf8_is_valid(text);
    uint8_t *copy = xmalloc(text.count + 1);
    size_t count = 0;
    for (size_t i = 0; i < text.count; i++) {
        bool ends_line = is_text && (text.data[i] == '\r' || text.data[i] == '\n');
        while (ends_line && count > 0 && ascii_is_json_space(copy[count - 1])) count--;
        if (!ends_line || count > 0) copy[count++] = ends_line ? '\n' : text.data[i];
    }
    bool is_written = write(fd, copy, count) == (ssize_t)count;
    explicit_bzero(copy, text.count);
    free(copy);
    return is_written;
}

/* Returns a file in memory with the text, or -1 after an error. age refuses a byte-order mark. */
static int copy_text(const char *path, struct bytes text)
{
    const char *error = text.count > 0 ? utf8_begin_file(&text) : "the file is empty";
    if (error != NULL) {
        (void)report_error("%s: %s", path, error);
        return -1;
    }

    int copy = memfd_create("identity", 0);
    if (copy >= 0 && write_trimmed(copy, text)) return copy;
    (void)report_errno(path);
    if (copy >= 0) (void)close(copy);
    return -1;
}

/* Copies the private key into memory. age reads the key for each segment, which a pipe does not
 * allow, and may run as a user who cannot read the file. */
static bool copy_identity(struct cli_archive *options)
{
    static char copy_path[32];
    const char *path = options->identity;
    if (strstr(path, "AGE-SECRET-KEY-") != NULL) /* A message must not repeat the key. */
        return report_error("--identity takes the name of a file, not the key itself");

    FILE *in = strcmp(path, "-") == 0 ? stdin : fopen(path, "rbe");
    if (in == NULL) return report_errno(path);
    struct strbuf content = {};
    bool is_read = config_file_load(in, &content) || report_errno(path);
    if (in != stdin) (void)fclose(in); /* The file was only read. */
    int copy = is_read ? copy_text(path, strbuf_bytes(&content)) : -1;
    if (content.data != NULL) explicit_bzero(content.data, content.count);
    strbuf_clear(&content);
    if (copy < 0) return false;

    (void)snprintf(copy_path, sizeof copy_path, "/dev/fd/%d", copy);
    options->identity = copy_path;
    return true;
}

/* Checks that --config names the file of a node. A command that needs no node would otherwise
 * ignore a backup.conf in that option, and use another destination than the user has meant. */
static bool check_node_config(const char *path)
{
    struct node_config config;
    bool is_valid = node_config_read(path, &config);
    node_config_clear(&config);
    return is_valid || report_error("--config names the file of a node; the settings of the "
                                    "archive are named with --backup-config");
}

bool archive_begin(struct cli *cli, bool is_writing)
{
    struct cli_archive *options = &cli->options->archive;
    cli_protect_process();
    pipeline_prepare();
    if (cli->config_file != NULL && !check_node_config(cli->config_file)) return false;
    if (options->identity != NULL && !copy_identity(options)) return false;
    pipeline_inherit_descriptors();

    cli->settings = xcalloc(1, sizeof *cli->settings);
    return settings_read(cli->settings, options->config_file, is_writing);
}

void archive_end(struct cli *cli)
{
    if (cli->settings != NULL) settings_clear(cli->settings);
    free(TL_TAKE(&cli->settings));
}
