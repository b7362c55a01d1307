// The application of package bypass, in Node.js without a framework. It routes on a WHATWG URL, which
// takes the segment after a leading // for a host. Usage: ENDPOINTS="PATTERN..." node guarded_plain.cjs PORT
const http = require("node:http");

/** @typedef {(request: http.IncomingMessage, url: URL, value: string) => Record<string, string> | false} Handler */

/** @type {(name: string) => Handler} */
const guarded = (name) => () => ({ "X-Guarded": name });

/** @type {(pattern: string) => Handler} */
const endpoint = (pattern) => (request, _, value) => ({ "X-Endpoint": `${request.method} ${pattern} ${encodeURIComponent(value)}` });

/**
 * A handler gets its expression's group, decoded. It returns response headers, or false to decline.
 * @type {[RegExp, Handler][]}
 */
const routes = [
  ...process.env.ENDPOINTS.split(" ").map((pattern) => [new RegExp(`^${pattern.replace("{id}", "([^/]+)")}$`), endpoint(pattern)]),
  [/^\/private(?:\/|$)/, guarded("private")],
  [/^\/strict(?:\/|$)/, guarded("strict")],
  [/^\/export$/, (request) => request.method === "GET" && guarded("export")()],
  [/^\/api\/admin(?:\/|$)/, guarded("admin")],
  [/^\/users\/([^/]+)/, (_request, _url, id) => id === "spent" && guarded("spent")()],
  [/^\/orgs\/[^/]+\/report(?:\/|$)/, guarded("report")],
  [/^\/shops\/[^/]+\/items\/([^/]+)/, (_request, _url, id) => id === "spent" && guarded("item")()],
  [/^\/tenants\/b(?:\/|$)/, guarded("tenant")],
  [/^\/dashboard$/, (_, url) => url.hostname === "admin.test" && guarded("host")()],
];

/** @type {(request: http.IncomingMessage) => Record<string, string>} */
function route(request) {
  const url = new URL(request.url, `http://${request.headers.host}`);
  for (const [expression, handler] of routes) {
    const match = expression.exec(url.pathname);
    const headers = match && handler(request, url, decodeURIComponent(match[1] ?? ""));
    if (headers) return headers;
  }
  return {};
}

http
  .createServer((request, response) => {
    try {
      const headers = route(request);
      response.writeHead(200, headers).end(headers["X-Guarded"] ? "secret" : "public");
    } catch (error) {
      if (error.code !== "ERR_INVALID_URL" && !(error instanceof URIError)) throw error;
      response.writeHead(400).end();
    }
  })
  .listen(Number(process.argv[2]), "127.0.0.1");
