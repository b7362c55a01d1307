// The first view: each limit with its traffic, its refusals and the callers that are nearest to it.

import { brief, el, num, visible } from "./format.js";
import { get } from "./stream.js";
import { firstKind, openChange } from "./change.js";
import { button, callerOf, card, gaps, href, level, table, unit } from "./pieces.js";

/** @type {import("./desk.js").View} */
export const limits = {
  tab: "callers",
  title: () => "Callers",
  async draw(_, rights) {
    const a = await get("limits"), all = a.limits || [];
    return [card("limits", "Limits", all.length > 0 && el("p", { class: "note" }, "Cluster-wide requests and rejections in the last minute"),
      table(["Limit", "Amount", ">Requests", ">Rejected", "Nearest to the limit", ...(rights.changes ? [""] : [])], all.map((l) => row(l, rights)),
        "This node has no policy or rules, so each check specifies its own limit. See the Cluster tab for their keys."), gaps(a.notes))];
  },
};

function row(l, rights) {
  const cells = [
    [el("h3", null, visible(l.limit), l.shadow && el("span", { class: "badge", title: "Dry run: counts usage but rejects nothing" }, "shadow")),
      el("small", null, `${unit(l.unit)} ${l.key?.length ? `by ${visible(l.key.join(", "))}` : "across all callers"}`)],
    [Object.entries(l.amounts || {}).map(([tier, amount]) => el("div", null, tier && [el("span", { class: "badge" }, visible(tier)), " "], amount)),
      l.overrides > 0 && el("small", null, el("a", { href: href("overrides", { limit: l.limit }) }, l.overrides === 1 ? "1 override or grant" : `${num(l.overrides)} overrides and grants`))],
    num(l.requests),
    l.refusals > 0 ? [el("span", { class: "no" }, num(l.refusals)), el("small", null, `${Math.min(100, (100 * l.refusals) / Math.max(1, l.requests)).toFixed(1)} %`)] : "0",
    l.nearest?.length ? el("ol", { class: "nearest" }, l.nearest.map(nearRow)) : el("span", { class: "note" }, "No callers near the limit."),
  ];
  return rights.changes ? [...cells, button("Change", () => openFor([l]), { "aria-label": `Change: ${l.limit}` })] : cells;
}

/** @param {import("./pieces.js").Bucket} b */
function nearRow(b) { return el("li", null, callerOf(b.parts), level(b), el("span", { class: "note n" }, b.amount === "deny" ? "blocked" : `${b.spending_unknown ? "at most " : ""}${brief(b.left)} left`)); }

/** openFor opens the form for a change of one of the limits in an answer of GET /limits. */
export function openFor(all) {
  const targets = all.map((l) => ({ limit: l.limit, unit: l.unit, amounts: Object.values(l.amounts || {}), parts: (l.key || []).map((name) => ({ name, value: "" })) }));
  openChange(targets, firstKind(targets[0].amounts));
}
