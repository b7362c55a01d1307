// All overrides and grants, and the history of changes.

import { el, sentence, visible } from "./format.js";
import { get } from "./stream.js";
import { amountOf, difference, openRemove } from "./change.js";
import { openFor } from "./limits.js";
import { button, card, href, moment, parts, partsOf, reporting, save, table } from "./pieces.js";

/** pageSize is the number of entries on one page of a list. */
export const pageSize = 100;

/** @type {import("./desk.js").View} */
export const overrides = {
  tab: "overrides",
  title: () => "Overrides",
  async draw(query, rights) {
    const filter = filterOf(query), a = await get("limits/overrides", { ...filter, after: query.get("after"), most: pageSize });
    const tools = el("div", { class: "tools" },
      a.overrides?.length > 0 && button("Export", reporting(() => download(filter))), rights.changes && button("Change a limit", reporting(changeAny)));
    return [filterHeading("overrides", "Overrides and grants", filter), card("overrides", "Active", tools,
      overrideTable(a.overrides, rights, filter.name || filter.limit ? "No overrides or grants match this filter." : "No overrides or grants. The policy applies to every caller."),
      pager("overrides", filter, query, a.next))];
  },
};

/** @type {import("./desk.js").View} */
export const history = {
  tab: "history",
  title: () => "History",
  async draw(query) {
    const filter = filterOf(query), a = await get("limits/history", { ...filter, after: query.get("after"), most: pageSize });
    return [filterHeading("history", "History", filter), card("history", "Changes", el("p", { class: "note" }, "Newest first"),
      historyTable(a.changes, filter.name || filter.limit ? "No change matches this filter." : "No changes yet."), pager("history", filter, query, a.next))];
  },
};

function filterOf(query) { return { name: query.get("name"), limit: query.get("limit") }; }

/**
 * filterHeading returns the heading of a list, with a field for each entry of filter.
 * @param {string} view
 * @param {string} title
 * @param {Record<string, string | null>} filter
 * @param {Record<string, string | null>} [kept] other parameters of the view
 */
export function filterHeading(view, title, filter, kept) {
  const labels = { name: "Caller", limit: "Limit", org: "Team", search: "Part of a name" };
  const submit = (e) => { e.preventDefault(); location.hash = href(view, { ...kept, ...Object.fromEntries(new FormData(e.target)) }); };
  return el("header", { class: "title" }, el("h2", null, title), el("form", { class: "filter", on: { submit } },
    Object.entries(filter).map(([name, value]) => el("input", { name, value, placeholder: labels[name], "aria-label": labels[name], autocomplete: "off", autocapitalize: "none" })),
    el("button", null, "Filter")));
}

/** pager returns the links to the first and the next page of a list. */
export function pager(view, filter, query, next) {
  if (!next && !query.get("after")) return null;
  return el("p", { class: "more" }, query.get("after") && el("a", { href: href(view, filter) }, "First page"), next && el("a", { href: href(view, { ...filter, after: next }) }, "Next page"));
}

/** overrideTable shows overrides and grants, or the placeholder none. */
export function overrideTable(list, rights, none) {
  return table(["Limit", "For", "Amount", "Until", "Reason", "By", ...(rights.changes ? [""] : [])], (list || []).map((o) => [
    el("b", null, visible(o.limit)), parts(partsOf(o.for)),
    [amountOf(o), o.id && el("small", null, `grant ${visible(o.id)}`), o.idle && el("small", { class: "idle" }, `No effect. ${sentence(o.idle)}`)],
    o.until ? moment(o.until) : "no expiry", visible(o.why || ""), [visible(o.who), el("small", null, moment(o.at))],
    ...(rights.changes ? [button("Remove", () => openRemove(o), { "data-kind": "remove" })] : []),
  ]), none);
}

/** historyTable shows records of changes, or the placeholder none. */
export function historyTable(list, none) {
  return table(["When", "Change", "For", "Before and after", "Reason", "By"], (list || []).map((r) => [
    moment(r.at), [el("b", null, r.action), " ", visible(r.limit || "")], visible(r.for) || "all callers", difference(r), visible(r.why || ""),
    [visible(r.who), el("small", null, `at ${visible(r.node)}`)],
  ]), none);
}

async function changeAny() {
  const { limits } = await get("limits");
  if (!limits?.length) throw new Error("this node has no policy or rules, so it has no limits to change");
  openFor(limits);
}

/** download saves all overrides and grants that match the filter, as "noria limits export" prints them. */
async function download(filter) {
  const changes = [];
  let after = "";
  do {
    const a = await get("limits/overrides", { ...filter, after });
    changes.push(...a.overrides.map((o) => ({ action: o.action, limit: o.limit, for: o.for, amount: o.amount, id: o.id, until: o.until || "never", why: o.why })));
    after = a.next;
  } while (after);
  // On import, a permanent override replaces a temporary one, and a grant may add to the quota of either.
  const rank = (c) => (c.action === "grant" ? 2 : c.until === "never" ? 0 : 1);
  changes.sort((a, b) => rank(a) - rank(b));
  save("overrides.json", new Blob([JSON.stringify({ changes }, null, 2) + "\n"], { type: "application/json" }));
}
