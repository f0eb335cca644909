// The functions of external.h for HTTP and secrets.
#include "internal.h"

static char lower(char letter) { return letter >= 'A' && letter <= 'Z' ? (char)(letter - 'A' + 'a') : letter; }

const char *caxton_header(const caxton_header_t *headers, const char *name) {
  for (; headers && headers->name; headers++) {
    size_t at = 0;
    while (name[at] && lower(name[at]) == lower(headers->name[at])) at++;
    if (name[at] == 0 && headers->name[at] == 0) return headers->value;
  }
  return NULL;
}

static bool set_headers(host_headers_t *out, const caxton_request_t *request) {
  size_t len = 0;
  while (request->headers && request->headers[len].name) len++;
  out->ptr = caxton_alloc((len + 1) * sizeof *out->ptr);
  for (out->len = 0; out->len < len; out->len++) {
    caxton_header_t header = request->headers[out->len];
    if (!is_text("header name", header.name) || !is_text("header value", header.value)) return false;
    out->ptr[out->len] = (host_header_t){text_of(header.name), text_of(header.value)};
  }
  if (request->json && !request->bytes && !caxton_header(request->headers, "content-type"))
    out->ptr[out->len++] = (host_header_t){text_of("content-type"), text_of("application/json")};
  return true;
}

// Converts a request for the node. Returns false if it cannot be passed.
bool caxton_internal_set_request(host_request_t *out, const caxton_request_t *request) {
  const char *method = request->method ? request->method : "GET", *text = request->json ? request->json : request->text;
  if (!is_text("method", method) || !is_text("url", request->url)) return false;
  *out = (host_request_t){
      .method = text_of(method),
      .url = text_of(request->url),
      .body = request->bytes ? request->bytes : text,
      .body_len = request->bytes ? request->bytes_len : text_len(text),
      .has_timeout = request->timeout_ms > 0,
      .timeout_ms = request->timeout_ms,
      .follows_redirects = !request->no_redirects,
  };
  return set_headers(&out->headers, request);
}

const caxton_response_t *caxton_internal_take_response(host_response_t from) {
  caxton_header_t *headers = caxton_alloc((from.headers.len + 1) * sizeof *headers);
  for (size_t at = 0; at < from.headers.len; at++)
    headers[at] = (caxton_header_t){take_text(from.headers.ptr[at].name), take_text(from.headers.ptr[at].value)};
  if (from.headers.len > 0) free(from.headers.ptr);
  caxton_response_t *response = caxton_alloc(sizeof *response);
  *response = (caxton_response_t){from.status, headers, take_bytes(from.body.ptr, from.body.len), from.body.len};
  return response;
}

const caxton_response_t *caxton_fetch_with(caxton_request_t request) {
  host_request_t out;
  host_response_t response;
  host_call_error_t error;
  if (caxton_internal_has_failed()) return NULL;
  if (!caxton_internal_set_request(&out, &request)) return caxton_internal_name_error();
  if (!host_fetch(&out, &response, &error)) return caxton_internal_fail_call(error);
  return caxton_internal_take_response(response);
}

const caxton_response_t *caxton_fetch(const char *url) { return caxton_fetch_with((caxton_request_t){.url = url}); }

const char *caxton_secret_placeholder(const char *name) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name)) return caxton_internal_name_error();
  agent_string_t secret = text_of(name), placeholder;
  host_error_t error;
  return caxton_agent_secrets_placeholder(&secret, &placeholder, &error) ? take_text(placeholder) : refuse_call(error);
}

const void *caxton_secret_bytes(const char *name, size_t *len) {
  *len = 0;
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name)) return caxton_internal_name_error();
  agent_string_t secret = text_of(name);
  agent_list_u8_t value;
  host_error_t error;
  if (!caxton_agent_secrets_get(&secret, &value, &error)) return refuse_call(error);
  *len = value.len;
  return take_bytes(value.ptr, value.len);
}

const char *caxton_secret(const char *name) {
  size_t len;
  return caxton_secret_bytes(name, &len);
}
