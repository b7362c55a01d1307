// All keys of one limit with their spend, in this period or the previous one.

import { brief, date, el, exact, num, visible } from "./format.js";
import { get, getFile } from "./stream.js";
import { filterHeading, pageSize, pager } from "./lists.js";
import { button, callerOf, card, gaps, href, level, moment, reporting, save, toneOf, unit, used } from "./pieces.js";

/** @type {import("./desk.js").View} */
export const spend = {
  tab: "callers",
  title: (query) => visible(query.get("limit") || ""),
  async draw(query) {
    const asked = Object.fromEntries(["limit", "org", "period", "sort", "search"].map((name) => [name, query.get(name)]));
    const report = await get("limits/usage", { ...asked, after: query.get("after"), most: pageSize });
    const options = (name, labels) => el("nav", { class: "options", "aria-label": name }, Object.entries(labels).map(([value, label], i) =>
      el("a", { href: href("spend", { ...asked, [name]: value }), "aria-current": String(asked[name] ? asked[name] === value : i === 0) }, label)));
    const title = `${report.unit === "usd" ? "Budget" : "Limit"}: ${visible(report.limit)}${asked.org ? ` in ${visible(asked.org)}` : ""}`;
    return [filterHeading("spend", title, { search: asked.search }, asked), card("spend", total(report), el("div", { class: "tools" },
      report.unit === "usd" && options("period", { current: "This period", previous: "Previous period" }), options("sort", { spend: "Highest first", name: "By name" }), csvButton(asked)),
    report.period === "previous" && closing(report.rows), gaps(report.notes), spendList(report, asked.search ? "No name matches this filter." : undefined), pager("spend", asked, query, report.next))];
  },
};

/** closing says when the previous period ended. Keys with overrides may have periods of their own. */
function closing(rows) {
  const ends = [...new Set(rows.map((b) => b.resets))];
  return ends.length > 0 && el("p", { class: "note caption" }, "Closing figures as of ", ends.map((at, i) => [i > 0 && " or ", moment(at)]), ", against each budget at its last use.");
}

/** total shows the sum of all pages of a report. */
export function total({ total: t }) {
  if (t.spending_unknown && !t.keys) return el("span", { class: "total" }, el("strong", null, t.unit === "usd" ? "Spend unknown" : "Usage unknown"));
  return el("span", { class: "total" }, t.spending_unknown && "at least ", el("strong", { title: exact(t.spent) }, brief(t.spent)),
    t.unit === "usd" ? " spent" : ` ${unit(t.unit)} used`, t.keys > 1 && ` across ${num(t.keys)} ${t.unit === "usd" ? "budgets" : "keys"}`);
}

/** csvButton returns a button that saves all pages of a report, with the byte order mark by which Excel recognizes UTF-8. */
export function csvButton(asked) {
  const name = `${[asked.limit, asked.org, asked.period || "current"].filter(Boolean).join("-")}.csv`;
  const download = async () => {
    const file = await getFile("limits/usage", { ...asked, format: "csv" });
    save(name, new Blob(["\uFEFF", file], { type: file.type }));
  };
  return button("Download CSV", reporting(download), { "data-kind": "csv" });
}

/** spendList shows the rows of a report, or the placeholder none if it is known to have no rows. */
export function spendList({ rows, total }, none = "No usage in this period.") {
  if (rows?.length) return el("ol", { class: "spend" }, rows.map(spendRow));
  return el("p", { class: "empty" }, total?.spending_unknown ? "Usage in this period is unknown." : none);
}

/** @param {import("./pieces.js").Bucket} b */
function spendRow(b) {
  const budget = { deny: ", blocked", unlimited: ", unlimited" }[b.amount] || ` of ${brief(b.size)}`;
  return el("li", { "data-tone": toneOf(b) }, callerOf(b.parts), level(b),
    el("span", { class: "n" }, b.spending_unknown && "at least ", el("b", { title: exact(used(b)) }, brief(used(b))), budget, b.banned_until && [", ", el("b", { title: `until ${date(b.banned_until)}` }, "banned")]));
}
