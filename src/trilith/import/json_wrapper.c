/* json_wrapper.c - see json_wrapper.h. */

#include "json_wrapper.h"

#include <string.h>

#include "trilith/base/ascii.h"
#include "trilith/encoding/json_reader.h"

/* A wrapper has few members, so the further members of a large object cost nothing. */
constexpr uint32_t MEMBERS_MAX = 64;
constexpr size_t SIGNS_MAX = 4;

#define ENTRY "[]" /* the name under which an element of an array or a line is surveyed */
#define IN_BASE64 "to_entries[] | .encoding = \"base64\""
/* The ciphertexts of AWS begin with these characters. */
#define DECRYPTED \
    "if .Value | startswith(\"AQICAH\") then error(\"use --with-decryption\") else . end"

/* A sign is a path of members, which leads through the first element of each array. The name *
 * stands for any member. After = follows the beginning of the value's JSON text. */
struct wrapper {
    const char *name;
    const char *signs[SIGNS_MAX];
    const char *filter; /* the program of jq that yields the keys; NULL if there is none */
};

/* The first wrapper with all its signs counts. */
static const struct wrapper wrappers[] = {
    {"a secret of Vault", {"data/data={", "data/metadata/version"}, ".data.data"},
    {"a secret of Vault", {"data={", "metadata/version", "metadata/created_time"}, ".data"},
    {"a deleted secret of Vault", {"data/data=null", "data/metadata/version"}, NULL},
    {"a list of Vault, which has no values", {"lease_duration", "renewable", "data/keys=["}, NULL},
    {"a secret of Vault", {"lease_duration", "renewable", "data={"}, ".data"},
    {"a response of Vault without a secret", {"lease_duration", "renewable", "data=null"}, NULL},
    {"a variable of Nomad", {"Items={", "Path", "ModifyIndex"}, ".Items"},
    {"a response of Consul's HTTP API",
     {ENTRY "/LockIndex", ENTRY "/Key"},
     "map({key: .Key, value: (.Value // \"\"), encoding: \"base64\"})"},
    {"the output of Terraform", {"*/sensitive", "*/type", "*/value"}, "map_values(.value)"},
    {"a state of Terraform", {"terraform_version", "outputs={"}, ".outputs | map_values(.value)"},
    {"a state of Terraform",
     {"terraform_version", "values={"},
     ".values.outputs | map_values(.value)"},

    {"an error document of Kubernetes", {"apiVersion", "kind=\"Status\""}, NULL},
    {"a Secret of Kubernetes, as from kubectl",
     {"apiVersion", "kind=\"Secret\""},
     "[(.data // {} | " IN_BASE64 "), (.stringData // {} | to_entries[])]"},
    {"a ConfigMap of Kubernetes, as from kubectl",
     {"apiVersion", "kind=\"ConfigMap\"", "binaryData={"},
     "[(.data // {} | to_entries[]), (.binaryData | " IN_BASE64 ")]"},
    {"a ConfigMap of Kubernetes, as from kubectl", {"apiVersion", "kind=\"ConfigMap\""}, ".data"},
    {"a list of Kubernetes, as from kubectl",
     {"apiVersion", "kind", "items/data={"},
     "[.items[] | .metadata.name as $name | (.type != null) as $secret | "
     "((.data // {} | if $secret then " IN_BASE64 " else to_entries[] end), "
     "(.binaryData // {} | " IN_BASE64 ")) | .key = \"\\($name)/\\(.key)\"]"},
    {"an object of Kubernetes, as from kubectl", {"apiVersion", "kind", "metadata={"}, NULL},
    {"the output of docker inspect",
     {ENTRY "/Id", ENTRY "/Config/Env"},
     ".[0].Config.Env | map(. / \"=\" | {key: .[0], value: (.[1:] | join(\"=\"))})"},
    {"the output of docker inspect",
     {"Id", "Config/Env"},
     ".Config.Env | map(. / \"=\" | {key: .[0], value: (.[1:] | join(\"=\"))})"},

    {"only one page of AWS Parameter Store", {"Parameters=[", "NextToken=\""}, NULL},
    {"the output of AWS Parameter Store",
     {"Parameters/Name", "Parameters/Value"},
     "if .InvalidParameters[0] then error(\"a parameter is missing\") else .Parameters end | "
     "map(" DECRYPTED " | {key: (.Name | ltrimstr(\"/\")), value: .Value})"},
    {"a list of AWS Parameter Store, which has no values", {"Parameters/Name"}, NULL},
    {"an empty list of AWS Parameter Store", {"Parameters=[]"}, NULL},
    {"the output of AWS Parameter Store",
     {"Parameter/Name", "Parameter/Value"},
     ".Parameter | " DECRYPTED " | {(.Name | ltrimstr(\"/\")): .Value}"},
    {"a secret of AWS Secrets Manager", {"Name", "SecretString=\"{"}, ".SecretString | fromjson"},
    {"a secret of AWS Secrets Manager", {"Name", "SecretString"}, "{(.Name): .SecretString}"},
    {"a secret of AWS Secrets Manager",
     {"Name", "SecretBinary"},
     "[{key: .Name, value: .SecretBinary, encoding: \"base64\"}]"},
    {"the output of AWS Secrets Manager",
     {"SecretValues=["},
     ".SecretValues | map({key: .Name, value: .SecretString})"},
    {"a list of AWS Secrets Manager, which has no values", {"SecretList=["}, NULL},
    {"a function of AWS Lambda",
     {"FunctionName", "Environment/Variables"},
     ".Environment.Variables"},
    {"a function of AWS Lambda",
     {"Configuration/Environment/Variables"},
     ".Configuration.Environment.Variables"},
    {"a task definition of AWS ECS",
     {"taskDefinition/containerDefinitions"},
     ".taskDefinition.containerDefinitions[0].environment | from_entries"},
    {"a stack of AWS CloudFormation",
     {"Stacks/StackName"},
     ".Stacks[0].Outputs | map({key: .OutputKey, value: .OutputValue})"},

    {"a secret of Azure Key Vault",
     {"id=\"https:", "attributes/enabled", "value"},
     "{((.id / \"/\")[4]): .value}"},
    {"the output of Azure App Configuration",
     {ENTRY "/etag", ENTRY "/key", ENTRY "/value"},
     "[.] | flatten | map({key, value})"},
    {"the output of Azure App Configuration",
     {"items/etag", "items/key", "items/value"},
     ".items | map({key, value})"},
    {"the settings of Azure Functions", {"IsEncrypted=false", "Values={"}, ".Values"},
    {"a secret of Google Cloud Secret Manager",
     {"name=\"projects/", "payload/data"},
     "[{key: (.name / \"/\")[3], encoding: \"base64\", "
     "value: (.payload.data | gsub(\"-\"; \"+\") | gsub(\"_\"; \"/\"))}]"},

    {"a page of Trilith's HTTP API, which may lack keys",
     {"items/key", "items/revision", "count"},
     NULL},
    {"a response of etcd's API v2",
     {"action", "node/modifiedIndex"},
     "[.node | .. | objects | select(.value) | {key, value}]"},
    {"a response of Spring Cloud Config",
     {"propertySources=[", "profiles"},
     "[.propertySources[].source] | reverse | add"},
    {"an error document", {"success=false", "messages=["}, NULL},
    {"the output of Doppler", {"*/computed", "*/note"}, "map_values(.computed)"},
    {"the output of Doppler", {"secrets/*/computed"}, ".secrets | map_values(.computed)"},
    {"an item of 1Password",
     {"vault/id", "fields/label"},
     "[.fields[] | select(.value) | {key: .[\"label\"], value}]"},
    {"an environment of Postman",
     {"values/key", "values/value", "values/enabled"},
     "[.values[] | select(.enabled) | {key, value}]"},
    {"a list of GitHub's variables", {"total_count", "variables=["}, ".variables | from_entries"},
    {"a list of GitLab's variables", {ENTRY "/variable_type"}, "[.] | flatten | map({key, value})"},
    {"a file that SOPS has encrypted, which `sops decrypt` opens", {"sops/mac"}, NULL},
    {"a list of names and values, as from Azure, Kubernetes or GitHub",
     {ENTRY "/name", ENTRY "/value"},
     "[., inputs] | flatten | map({key: .name, value})"},
    {"a list of names and values, as from AWS",
     {ENTRY "/Name", ENTRY "/Value"},
     "[., inputs] | flatten | map({key: (.Name | ltrimstr(\"/\")), value: .Value})"},
};
static_assert(TL_COUNT_OF(wrappers) <= JSON_WRAPPERS_MAX);

/* An error document has a member of the first list, and none that is in neither list. */
static const char *const error_names[] = {
    "error",        "errors",        "err",     "message", "msg",   "detail", "error_message",
    "errorMessage", "error_summary", "errcode", "__type",  "fault", "reason"};
/* clang-format off */
static const char *const error_companions[] = {
    "code", "status", "statusCode", "status_code", "errorCode", "error_code", "errorType",
    "error_uri", "error_codes", "error_description", "description", "details", "title", "type",
    "instance", "timestamp", "path", "trace", "stackTrace", "traceId", "trace_id", "requestId",
    "request_id", "success", "ok", "data", "result", "messages", "warnings", "outcome", "errmsg",
    "cause", "index", "exception", "correlation_id", "documentation_url", "ResponseMetadata",
    "extensions"};
/* clang-format on */

/* ---- signs ---- */

static bool value_has_sign(struct bytes value, const char *sign);

/* Returns whether the sign begins at this member. The sign's length bounds the recursion. */
static bool member_has_sign(struct bytes name, struct bytes value, const char *sign)
{
    size_t count = strcspn(sign, "/=");
    if (sign[0] != '*' && !bytes_equal(name, bytes_make(sign, count))) return false;
    if (sign[count] == '=') return bytes_have_prefix(value, bytes_of(sign + count + 1));
    return sign[count] == '\0' || value_has_sign(value, sign + count + 1);
}

/* Returns whether the sign begins at a member of this object, or of this array's first element. */
static bool value_has_sign(struct bytes value, const char *sign)
{
    struct json_reader reader = json_reader_make(value);
    if (json_reader_kind(&reader) == JSON_KIND_ARRAY) {
        json_reader_enter(&reader);
        if (!json_reader_more(&reader)) return false;
    }
    if (json_reader_kind(&reader) != JSON_KIND_OBJECT) return false;

    for (json_reader_enter(&reader); json_reader_more(&reader);) {
        struct json_string name = json_reader_name(&reader);
        if (member_has_sign(name.raw, json_reader_value(&reader), sign)) return true;
    }
    return false;
}

static bool has_all_signs(const struct wrapper *wrapper, uint8_t found)
{
    for (size_t i = 0; i < SIGNS_MAX; i++) {
        if (wrapper->signs[i] != NULL && (found >> i & 1) == 0) return false;
    }
    return true;
}

/* Case is ignored, except that a name in capitals is that of a variable. */
static bool is_listed(struct bytes name, const char *const *names, size_t names_count)
{
    bool has_lower = false;
    for (size_t i = 0; i < name.count; i++) has_lower |= name.data[i] >= 'a';
    for (size_t i = 0; i < names_count && has_lower; i++) {
        if (text_is_nocase(name, names[i])) return true;
    }
    return false;
}

/* ---- surveys ---- */

void json_wrapper_survey_add(struct json_wrapper_survey *survey, struct bytes name,
                             struct bytes value)
{
    if (survey->members_count == MEMBERS_MAX) return;
    survey->members_count++;

    for (size_t i = 0; i < TL_COUNT_OF(wrappers); i++) {
        for (size_t n = 0; n < SIGNS_MAX && wrappers[i].signs[n] != NULL; n++) {
            if (member_has_sign(name, value, wrappers[i].signs[n]))
                survey->found[i] |= (uint8_t)(1u << n);
        }
    }

    bool is_error = is_listed(name, error_names, TL_COUNT_OF(error_names));
    survey->has_error |= is_error;
    survey->has_other |=
        !is_error && !is_listed(name, error_companions, TL_COUNT_OF(error_companions));
}

bool json_wrapper_explain(const struct json_wrapper_survey *survey, struct strbuf *out_reason)
{
    for (size_t i = 0; i < TL_COUNT_OF(wrappers); i++) {
        if (!has_all_signs(&wrappers[i], survey->found[i])) continue;
        strbuf_printf(out_reason, "it is %s", wrappers[i].name);
        if (wrappers[i].filter != NULL)
            strbuf_printf(out_reason, "; take its keys with:\n  jq '%s'", wrappers[i].filter);
        return true;
    }

    if (!survey->has_error || survey->has_other) return false;
    strbuf_add(out_reason, bytes_of("it is an error document, so the request for it has failed"));
    return true;
}

bool json_wrapper_explain_entry(struct bytes entry, struct strbuf *out_reason)
{
    struct json_wrapper_survey survey = {};
    json_wrapper_survey_add(&survey, bytes_of(ENTRY), entry);
    return json_wrapper_explain(&survey, out_reason);
}
