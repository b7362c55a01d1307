// The application of package bypass, in Express. Usage: ENDPOINTS="PATTERN..." node guarded.cjs PACKAGES PORT
const [packages, port] = process.argv.slice(2);
const express = require(require.resolve("express", { paths: [packages] }));
const methodOverride = require(require.resolve("method-override", { paths: [packages] }));

// Handlers call end. If a POST is overridden to HEAD, send announces a body and omits it, so the client would hang.
/** @type {(name: string) => (request: any, response: any) => void} */
const guarded = (name) => (_, response) => response.set("X-Guarded", name).end("secret");

/** @type {(pattern: string) => (request: any, response: any) => void} */
const endpoint = (pattern) => (request, response) =>
  response.set("X-Endpoint", `${request.method} ${pattern} ${encodeURIComponent(request.params.id ?? "")}`).end();

const app = express();
for (const source of ["X-HTTP-Method", "X-HTTP-Method-Override", "X-Method-Override", "_method"]) app.use(methodOverride(source));
for (const pattern of process.env.ENDPOINTS.split(" ")) app.all(pattern.replace("{id}", ":id"), endpoint(pattern));
app.use("/private", guarded("private"));
app.use("/strict", guarded("strict"));
app.get("/export", guarded("export"));
app.use("/api/admin", guarded("admin"));
app.use("/users/:id", (request, response, next) => (request.params.id === "spent" ? guarded("spent")(request, response) : next()));
app.use("/orgs/:org/report", guarded("report"));
app.use("/shops/:shop/items/:id", (request, response, next) => (request.params.id === "spent" ? guarded("item")(request, response) : next()));
app.use("/tenants/b", guarded("tenant"));
app.all("/dashboard", (request, response, next) =>
  request.hostname?.toLowerCase() === "admin.test" ? guarded("host")(request, response) : next(),
);
app.use((_, response) => response.end("public"));
app.listen(Number(port), "127.0.0.1");
