// The first view: spend against each budget, and then the other limits with the callers that are nearest to them.

import { el, num, visible } from "./format.js";
import { get } from "./stream.js";
import { amountText } from "./amount.js";
import { firstKind, openChange } from "./change.js";
import { spendList, total } from "./spend.js";
import { button, card, failure, gaps, href, limitName, partName, table, unit } from "./pieces.js";

const listed = 8; // rows of each budget; a link leads to the others
const noQuorum = "Usage is unknown without a quorum.";

/** @type {import("./desk.js").View} */
export const limits = {
  tab: "callers",
  title: () => "Usage",
  async draw(_, rights, lacksQuorum) {
    const a = await get("limits"), all = a.limits || [], others = all.filter((l) => l.unit !== "usd"), budgets = [];
    for (const l of all.filter((l) => l.unit === "usd").sort((a, b) => rank(a) - rank(b))) { // one scan at a time
      budgets.push(budgetCard(l, lacksQuorum ? null : await get("limits/usage", { limit: l.limit, most: listed }).catch((e) => e), rights));
    }
    const none = lacksQuorum ? noQuorum : a.notes?.length ? "Some usage is unknown." : "No callers near the limit.";
    return [...gaps(lacksQuorum ? [] : a.notes), budgets.length > 0 && el("div", { class: "budgets" }, budgets),
      (others.length > 0 || !all.length) && card("limits", "Limits", all.length > 0 && el("p", { class: "note" }, "Cluster-wide requests and rejections in the last minute"),
        table(["Limit", "Amount", ">Requests", ">Rejected", "Nearest to the limit", ...(rights.changes ? [""] : [])], others.map((l) => row(l, rights, none)),
          "This node has no policy or rules, so each check specifies its own limit. See the Cluster tab for their keys."))];
  },
};

/** rank orders budgets: the company's, those of teams, those of users, and unused ones. */
function rank(l) { return !l.key.length ? 0 : !l.nearest.length ? 3 : l.key.includes("identity.id") ? 2 : 1; }

/** budgetCard shows a budget. Its report is null without a quorum, when no holder can provide one. */
function budgetCard(l, report, rights) {
  const link = (label, period) => el("a", { href: href("spend", { limit: l.limit, period }) }, label);
  const node = card(`budget-${l.limit}`, limitName(l), [scope(l) !== `by ${l.limit}` && el("p", { class: "note" }, scope(l)), el("div", { class: "note" }, amounts(l)), rights.changes && changeButton(l)],
    !report ? el("p", { class: "note" }, noQuorum) : report instanceof Error ? [failure(report), l.nearest.length > 0 && spendList({ rows: l.nearest })] : [total(report), gaps(report.notes), spendList(report)],
    el("p", { class: "more" }, link(report?.next ? `Show all ${num(report.total.keys)}` : "Full report"), link("Previous period", "previous"), overridesLink(l),
      el("span", { class: "note" }, `Last minute: ${num(l.refusals)} of ${num(l.requests)} rejected`)));
  node.classList.toggle("whole", !l.key.length);
  return node;
}

/** row shows a limit, with the placeholder none if no caller is known to be near it. */
function row(l, rights, none) {
  const cells = [
    [el("h3", null, limitName(l)), el("small", null, `${unit(l.unit)} ${scope(l)}`)],
    [amounts(l), el("small", null, overridesLink(l))],
    num(l.requests),
    l.refusals > 0 ? [el("span", { class: "no" }, num(l.refusals)), el("small", null, `${Math.min(100, (100 * l.refusals) / Math.max(1, l.requests)).toFixed(1)} %`)] : "0",
    l.nearest?.length ? [spendList({ rows: l.nearest }), el("small", null, el("a", { href: href("spend", { limit: l.limit }) }, "Show all"))] : el("span", { class: "note" }, none),
  ];
  return rights.changes ? [...cells, changeButton(l)] : cells;
}

function scope(l) { return l.key.length ? `by ${l.key.map(partName).join(", ").toLowerCase()}` : "across all callers"; }

function amounts(l) {
  return Object.entries(l.amounts).map(([tier, amount]) => el("div", null, tier && [el("span", { class: "badge" }, visible(tier)), " "], amountText(amount, l.unit)));
}

function overridesLink(l) {
  return l.overrides > 0 && el("a", { href: href("overrides", { limit: l.limit }) }, l.overrides === 1 ? "1 override or grant" : `${num(l.overrides)} overrides and grants`);
}

function changeButton(l) { return button("Change", () => openFor([l]), { "aria-label": `Change: ${l.limit}` }); }

/** openFor opens the form for a change of one of the limits in a response of GET /limits. */
export function openFor(all) {
  const targets = all.map((l) => ({ limit: l.limit, unit: l.unit, amounts: Object.values(l.amounts || {}), parts: (l.key || []).map((name) => ({ name, value: "" })) }));
  openChange(targets, firstKind(targets[0].amounts));
}
