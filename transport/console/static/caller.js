// The page of one caller: each limit with what is left of it, the last refusals, and all that admins have changed.

import { brief, el, exact, num, sentence, visible } from "./format.js";
import { get } from "./stream.js";
import { amountOf, openChange } from "./change.js";
import { keyTable, openCreate } from "./apikeys.js";
import { historyTable, overrideTable } from "./lists.js";
import { button, callerLink, card, distance, failure, gaps, href, isQuota, level, moment, parts, partsOf, table, toneOf, unit } from "./pieces.js";

const listed = 20; // entries of each list; a link leads to the others
const tierSources = { given: "as selected", "api key": "from the API key", "last seen": "as last seen" };

/** @type {import("./desk.js").View} */
export const caller = {
  tab: "callers",
  title: (query) => visible(query.get("name") || query.getAll("for").join(" ")),
  async draw(query, rights) {
    const name = query.get("name") || "", asked = { name, for: query.getAll("for"), tier: query.get("tier"), limit: query.get("limit") };
    const list = (path, filter) => name && get(path, { ...filter, most: listed }).catch((e) => e);
    const [usage, overrides, keys, history] = await Promise.all([get("usage", asked), list("limits/overrides", { name }), list("api-keys", { id: name }), list("limits/history", { name })]);
    const content = (answer, draw, all) => (answer instanceof Error ? failure(answer) : [draw(answer), answer.next && el("p", { class: "more" }, el("a", { href: all }, "Show all"))]);
    return [
      heading(this.title(query), usage, asked),
      card("limits", "Limits", null, usage.limits?.length
        ? el("ul", { class: "usage" }, usage.limits.map((b) => limitRow(b, rights)))
        : el("p", { class: "empty" }, "No limit applies to this name. Names are case-sensitive."), gaps(usage.notes)),
      card("refusals", "Recent rejections", null, refusalTable(usage.refusals || [])),
      name && card("overrides", "Overrides and grants", null,
        content(overrides, (a) => overrideTable(a.overrides, rights, "No overrides or grants for this caller."), href("overrides", { name }))),
      name && card("keys", "API keys", rights.changes && button("Create a key", () => openCreate({ id: name, tier: usage.tier, org: usage.org })),
        content(keys, (a) => keyTable(a.keys, rights, "This caller has no API keys."), href("api-keys", { name }))),
      name && card("history", "History", null, content(history, (a) => historyTable(a.changes, "No changes recorded for this caller."), href("history", { name }))),
    ];
  },
};

/** heading shows the name, the tier and the organisation. Its form shows the page for another tier. */
function heading(title, usage, asked) {
  const tier = el("input", { name: "tier", value: asked.tier, placeholder: usage.tier || "tier", "aria-label": "Show the limits of another tier", autocomplete: "off", autocapitalize: "none" });
  const submit = (e) => { e.preventDefault(); location.hash = href("caller", { ...asked, tier: tier.value.trim() }); };
  return el("header", { class: "title" },
    el("div", null, el("h2", null, el("bdi", null, title)), el("p", null,
      usage.tier ? ["Tier ", el("b", null, visible(usage.tier)), `, ${tierSources[usage.tier_from] || usage.tier_from}`] : "Tier unknown",
      usage.org && usage.org !== usage.name ? [" · Organization ", callerLink(usage.org)] : null)),
    el("form", { class: "filter", on: { submit } }, tier, el("button", null, "Show as tier")));
}

/**
 * limitRow shows one bucket.
 * @param {import("./pieces.js").Bucket} b
 * @param {import("./desk.js").Rights} rights
 */
function limitRow(b, rights) {
  const change = (kind, label) => button(label, () => openChange([{ ...b, amounts: [b.amount], parts: b.parts || [] }], kind), { "data-kind": kind, "aria-label": `${label}: ${b.limit}` });
  return el("li", { "data-limit": b.limit },
    el("div", null, el("h3", null, visible(b.limit), b.shadow && el("span", { class: "badge", title: "Dry run: counts usage but rejects nothing" }, "shadow")), parts(b.parts)),
    el("div", { class: "amount" }, el("b", null, b.amount), sources(b)),
    figures(b),
    rights.changes && el("div", { class: "acts" }, isQuota(b.amount) && change("grant", "Grant"), change("set", "Change")));
}

/** sources shows where the amount of a bucket comes from. */
function sources(b) {
  const line = (o, what) => el("small", null, what, o.until && [" until ", moment(o.until)], o.why && [": ", el("q", null, visible(o.why))]);
  const selector = (o) => partsOf(o.for).map((p) => visible(`${p.name}=${p.value}`)).join(" ") || "all callers";
  return [
    b.override ? line(b.override, `from an override for ${selector(b.override)}`) : el("small", null, b.from === "policy" ? "from the policy" : `from ${visible(b.from)}`),
    (b.grants || []).map((g) => line(g, `with a grant of ${amountOf(g)}`)),
  ];
}

/** figures shows what is spent, reserved and left. */
function figures(b) {
  if (b.amount === "deny") return el("div", null, el("span", { class: "health", "data-tone": "bad" }, "Blocked"));
  if (b.amount === "unlimited") return el("div", null, el("span", { class: "health", "data-tone": "good" }, "Not counted"));
  const figure = (name, value) => el("div", null, el("dt", null, name), el("dd", null, value));
  const amount = (name, n) => figure(name, el("span", { title: exact(n) }, brief(n)));
  return el("div", { class: "figures" },
    el("p", { class: "left", "data-tone": toneOf(b) }, b.spending_unknown && "Spend unknown: at most ", el("strong", { title: exact(b.left) }, brief(b.left)), ` of ${brief(b.size)} ${b.unit === "usd" ? "" : `${unit(b.unit)} `}left`), level(b),
    el("dl", null, amount(b.spending_unknown ? "Known spend" : "Spent", b.spent), amount("Reserved", b.reserved), b.resets && figure("Resets", distance(b.resets))));
}

function refusalTable(refusals) {
  return table(["When", "Limit", "Reason", ">Requested", ">Remaining", ">Count", "Node"], refusals.map((r) => [
    distance(r.at), [el("b", null, visible(r.limit)), parts(r.parts)], sentence(r.reason), exact(r.needed), exact(r.left), num(r.count), visible(r.node),
  ]), "No rejections recorded for this caller.");
}
