// The HTTP servers and secrets of a test. No time passes during a request, and a redirect is an ordinary response.
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "../fake.h"
#include "node.h"

#define PLACEHOLDER_PREFIX "cxph_"
// A node accepts a shorter value only for a public secret, which it does not mask.
#define MASKED_BYTES_MIN 8

typedef struct {
  const char *pattern;
  fake_fetch_result_t (*handler)(const caxton_request_t *request);
  caxton_response_t response; // Without a handler.
} server_t;

static caxton_response_t keep_response(caxton_response_t response) {
  size_t len = 0;
  while (response.headers && response.headers[len].name) len++;
  caxton_header_t *headers = keep(NULL, (len + 1) * sizeof *headers);
  for (size_t at = 0; at < len; at++) {
    char *name = keep(response.headers[at].name, strlen(response.headers[at].name));
    for (char *letter = name; *letter; letter++) *letter = (char)tolower((unsigned char)*letter);
    headers[at] = (caxton_header_t){name, keep_text(response.headers[at].value)};
  }
  size_t bytes = response.body && response.body_bytes == 0 ? strlen(response.body) : response.body_bytes;
  return (caxton_response_t){response.status, headers, keep(response.body, bytes), bytes};
}

void fake_on_fetch(const char *pattern, fake_fetch_result_t (*handler)(const caxton_request_t *request)) {
  server_t server = {.pattern = keep_text(pattern), .handler = handler};
  records_append(&node.servers, &server, sizeof server);
}

void fake_set_response(const char *pattern, caxton_response_t response) {
  server_t server = {.pattern = keep_text(pattern), .response = keep_response(response)};
  records_append(&node.servers, &server, sizeof server);
}

size_t fake_fetched_len(void) { return node.fetched.len; }

const caxton_request_t *fake_fetched(size_t index) { return records_at(node.fetched, index, "requests"); }

void fake_set_secret(const char *name, fake_secret_t secret) {
  secret.value = keep_text(secret.value ? secret.value : "");
  secret.hosts = keep_text(secret.hosts ? secret.hosts : "");
  secret.headers = keep_text(secret.headers ? secret.headers : "authorization,x-api-key,api-key");
  table_put(&node.secrets, (entry_t){.name = keep_text(name), .data = keep(&secret, sizeof secret)});
}

// It has the form of a node's, but is the same in each run of a test.
static const char *placeholder_of(const char *name) {
  unsigned long long hash = 0xcbf29ce484222325; // FNV-1a.
  for (const char *at = name; *at; at++) hash = (hash ^ (uint8_t)*at) * 0x100000001b3;
  return keep_format(PLACEHOLDER_PREFIX "%s_%016llx%016llx", name, hash, hash);
}

static const fake_secret_t *granted(const char *name, host_error_t *error) {
  if (!may_call(error)) return NULL;
  const entry_t *entry = table_find(&node.secrets, name);
  if (!entry) host_fail(error, CAXTON_DENIED, keep_format("the test has no secret `%s`", name));
  return entry ? entry->data : NULL;
}

bool caxton_agent_secrets_placeholder(agent_string_t *name, agent_string_t *placeholder, host_error_t *error) {
  if (!granted(keep_string(name), error)) return false;
  *placeholder = owned_text(placeholder_of(keep_string(name)));
  return true;
}

bool caxton_agent_secrets_get(agent_string_t *name, agent_list_u8_t *value, host_error_t *error) {
  const fake_secret_t *secret = granted(keep_string(name), error);
  if (!secret) return false;
  if (!secret->allows_raw)
    return host_fail(error, CAXTON_DENIED,
                     keep_format("the test does not allow the raw value of secret `%s`", keep_string(name)));
  agent_string_t copy = owned_text(secret->value);
  *value = (agent_list_u8_t){copy.ptr, copy.len};
  return true;
}

// Whether a list that is separated by commas has a word, in any case.
static bool has_word(const char *list, const char *word) {
  for (; *list; list += strcspn(list, ","), list += strspn(list, ", ")) {
    size_t same = 0;
    while (word[same] && tolower((unsigned char)word[same]) == tolower((unsigned char)list[same])) same++;
    if (word[same] == 0 && same == strcspn(list, ",")) return true;
  }
  return false;
}

// The offset of a text in bytes, or `len`.
static size_t find(const char *bytes, size_t len, const char *text) {
  for (size_t at = 0, text_len = strlen(text); at + text_len <= len; at++)
    if (memcmp(bytes + at, text, text_len) == 0) return at;
  return len;
}

// Updates `len` to the length of the result.
static const char *replaced(const char *bytes, size_t *len, const char *old, const char *new) {
  size_t old_len = strlen(old), new_len = strlen(new);
  for (size_t at = 0; (at += find(bytes + at, *len - at, old)) < *len; at += new_len) {
    size_t rest = *len - at - old_len;
    char *result = keep_with_room(bytes, at, new_len + rest + 1);
    memcpy(result + at, new, new_len);
    memcpy(result + at + new_len, bytes + at + old_len, rest);
    bytes = result;
    *len = at + new_len + rest;
  }
  return bytes;
}

static const caxton_header_t *replaced_in_headers(const caxton_header_t *from, const char *old, const char *new) {
  size_t count = 0;
  while (from[count].name) count++;
  caxton_header_t *headers = keep(from, (count + 1) * sizeof *headers);
  for (size_t at = 0; at < count; at++)
    headers[at].value = replaced(from[at].value, &(size_t){strlen(from[at].value)}, old, new);
  return headers;
}

// `scheme://host:port` of a URL or of a secret's host.
static const char *origin_of(const char *text) {
  char *lower = keep(text, strlen(text));
  for (char *letter = lower; *letter; letter++) *letter = (char)tolower((unsigned char)*letter);
  const char *start = strstr(lower, "://") ? strstr(lower, "://") + 3 : lower;
  const char *host = keep(start, strcspn(start, "/?#")), *colon = strrchr(host, ':');
  bool is_plain = has_prefix(lower, "http://"), has_port = colon && !strchr(colon, ']');
  return keep_format("%s://%s%s", is_plain ? "http" : "https", host, has_port ? "" : is_plain ? ":80" : ":443");
}

static bool has_origin(const fake_secret_t *secret, const char *origin) {
  for (const char *list = secret->hosts; *list; list += strcspn(list, ","), list += strspn(list, ", ")) {
    const char *bound = origin_of(keep(list, strcspn(list, ","))), *star = strchr(bound, '*');
    if (strcmp(bound, origin) == 0) return true;
    if (star && strlen(origin) >= strlen(bound) && strncmp(origin, bound, (size_t)(star - bound)) == 0 &&
        strcmp(origin + strlen(origin) - strlen(star + 1), star + 1) == 0)
      return true;
  }
  return false;
}

// Why a node would not insert this secret in the request, or NULL.
static const char *refusal_of(const fake_secret_t *secret, const char *placeholder, const caxton_request_t *request) {
  if (strstr(request->url, placeholder)) return "is never inserted in a URL";
  const char *origin = origin_of(request->url);
  const char *unbound = has_origin(secret, origin) ? NULL : keep_format("is not bound to `%s`", origin);
  for (const caxton_header_t *header = request->headers; header->name; header++) {
    if (!strstr(header->value, placeholder)) continue;
    if (unbound) return unbound;
    if (!has_word(secret->headers, header->name)) return keep_format("is not bound to the header `%s`", header->name);
  }
  if (find(request->bytes, request->bytes_len, placeholder) == request->bytes_len) return NULL;
  return unbound || secret->allows_body ? unbound : "is not bound to bodies";
}

// Turns a request into the one that its server receives, or denies it.
static bool insert_values(caxton_request_t *request, host_call_error_t *error) {
  for (size_t at = 0; at < node.secrets.len; at++) {
    const fake_secret_t *secret = node.secrets.entries[at].data;
    const char *name = node.secrets.entries[at].name, *placeholder = placeholder_of(name);
    const char *refusal = refusal_of(secret, placeholder, request);
    if (refusal) return host_fail_call(error, "denied", keep_format("secret `%s` %s", name, refusal));
    request->headers = replaced_in_headers(request->headers, placeholder, secret->value);
    request->bytes = request->text = replaced(request->bytes, &request->bytes_len, placeholder, secret->value);
  }
  return true;
}

// Masks the values of the secrets that are bound to the server of `url`.
static caxton_response_t masked(caxton_response_t response, const char *url) {
  for (size_t at = 0; at < node.secrets.len; at++) {
    const fake_secret_t *secret = node.secrets.entries[at].data;
    if (strlen(secret->value) < MASKED_BYTES_MIN || !has_origin(secret, origin_of(url))) continue;
    response.headers = replaced_in_headers(response.headers, secret->value, "[masked]");
    response.body = replaced(response.body, &response.body_bytes, secret->value, "[masked]");
  }
  return response;
}

static caxton_request_t keep_request(const host_request_t *from) {
  caxton_header_t *headers = keep(NULL, (from->headers.len + 1) * sizeof *headers);
  for (size_t at = 0; at < from->headers.len; at++)
    headers[at] =
        (caxton_header_t){keep_string(&from->headers.ptr[at].name), keep_string(&from->headers.ptr[at].value)};
  const char *body = keep(from->body, from->body_len);
  return (caxton_request_t){
      .url = keep_string(&from->url),
      .method = keep_string(&from->method),
      .headers = headers,
      .text = body,
      .bytes = body,
      .bytes_len = from->body_len,
      .timeout_ms = from->timeout_ms,
      .no_redirects = !from->follows_redirects,
  };
}

// With the port if the URL has one. NULL if it is malformed.
static const char *host_of(const char *url) {
  if (!has_prefix(url, "http://") && !has_prefix(url, "https://")) return NULL;
  const char *start = strchr(url, '/') + 2, *host = keep(start, strcspn(start, "/?#"));
  return *host && !strchr(host, '@') ? host : NULL;
}

static bool matches(const char *pattern, const caxton_request_t *request) {
  const char *space = strchr(pattern, ' '), *url = space ? space + 1 : pattern;
  const char *methods = space ? keep(pattern, (size_t)(space - pattern)) : "*";
  if (strcmp(methods, "*") != 0 && !has_word(methods, request->method)) return false;
  size_t len = strlen(url);
  if (len > 0 && url[len - 1] == '*') return strncmp(request->url, url, len - 1) == 0;
  return has_prefix(request->url, url) && (request->url[len] == 0 || request->url[len] == '?');
}

static const server_t *server_for(const caxton_request_t *request) {
  for (size_t at = node.servers.len; at-- > 0;) {
    const server_t *server = node.servers.items[at];
    if (matches(server->pattern, request)) return server;
  }
  return NULL;
}

static host_response_t owned_response(caxton_response_t from) {
  agent_string_t body = owned(from.body, from.body_bytes);
  host_response_t response = {.status = from.status, .body = {body.ptr, body.len}};
  while (from.headers[response.headers.len].name) response.headers.len++;
  response.headers.ptr = owned_list(response.headers.len, sizeof *response.headers.ptr);
  for (size_t at = 0; at < response.headers.len; at++)
    response.headers.ptr[at] = (host_header_t){owned_text(from.headers[at].name), owned_text(from.headers[at].value)};
  return response;
}

bool host_fetch(const host_request_t *from, host_response_t *response, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  caxton_request_t made = keep_request(from);
  records_append(&node.fetched, &made, sizeof made);
  if (!host_of(made.url)) return host_fail_call(error, "invalid", "url: expected `http://` or `https://` and a host");
  caxton_request_t received = made;
  if (!insert_values(&received, error)) return false;
  if (!may_open_request(error)) return false;
  const server_t *server = server_for(&made);
  if (!server)
    return host_fail_call(error, "denied", keep_format("the test has no response for `%s %s`", made.method, made.url));
  fake_fetch_result_t result = {.response = server->response};
  if (server->handler) result = server->handler(&received);
  if (result.error.kind) return host_fail_call(error, result.error.kind, result.error.reason);
  *response = owned_response(masked(keep_response(result.response), made.url));
  return true;
}
