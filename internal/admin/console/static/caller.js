// The page of one caller or team: spend per limit, recent rejections and admin changes.

import { brief, el, exact, num, sentence, visible } from "./format.js";
import { get } from "./stream.js";
import { amountText } from "./amount.js";
import { membersCard } from "./team.js";
import { amountOf, openChange } from "./change.js";
import { keyTable, openCreate } from "./apikeys.js";
import { historyTable, overrideTable } from "./lists.js";
import { button, callerLink, card, distance, failure, gaps, href, isQuota, level, limitName, moment, parts, partsOf, table, toneOf, unit, used } from "./pieces.js";

const listed = 20; // entries of each list; a link leads to the others
const tierSources = { given: "as selected", "api key": "from the API key", "last seen": "as last seen" };

/** @type {import("./desk.js").View} */
export const caller = {
  tab: "callers",
  title: (query) => visible(query.get("name") || query.getAll("for").join(" ")),
  async draw(query, rights) {
    const name = query.get("name") || "", asked = { name, for: query.getAll("for"), tier: query.get("tier"), limit: query.get("limit") };
    const list = (path, filter) => name && get(path, { most: listed, ...filter }).catch((e) => e);
    const [usage, overrides, keys, history, teamKeys] = await Promise.all([
      get("usage", asked), list("limits/overrides", { name }), list("api-keys", { id: name }), list("limits/history", { name }), list("api-keys", { org: name, most: 1000 })]);
    const buckets = (usage.limits || []).sort((a, b) => (b.unit === "usd") - (a.unit === "usd"));
    const has = (part) => buckets.some((b) => b.parts?.some((p) => p.name === part && p.value === name));
    const isTeam = has("identity.org") || teamKeys.keys?.length > 0, isUser = !isTeam || has("identity.id") || keys.keys?.length > 0;
    const shown = buckets.filter((b) => isUser || !b.parts?.some((p) => p.name === "identity.id")); // members have their own card
    const content = (answer, draw, all) => (answer instanceof Error ? failure(answer) : [draw(answer), answer.next && el("p", { class: "more" }, el("a", { href: all }, "Show all"))]);
    return [
      isUser ? heading(this.title(query), usage, asked) : el("header", { class: "title" }, el("div", null, el("h2", null, el("bdi", null, this.title(query))), el("p", null, "Team"))),
      card("limits", "Limits", null, gaps(usage.notes), shown.length
        ? el("ul", { class: "usage" }, shown.map((b) => limitRow(b, rights)))
        : el("p", { class: "empty" }, "No limit was found for this name.")),
      isTeam && await membersCard(name, teamKeys),
      card("refusals", "Recent rejections", null, refusalTable(usage.refusals || [])),
      name && card("overrides", "Overrides and grants", null,
        content(overrides, (a) => overrideTable(a.overrides, rights, "No overrides or grants."), href("overrides", { name }))),
      name && isUser && card("keys", "API keys", rights.changes && button("Create a key", () => openCreate({ id: name, tier: usage.tier, org: usage.org })),
        content(keys, (a) => keyTable(a.keys, rights, "This caller has no API keys."), href("api-keys", { name }))),
      name && card("history", "History", null, content(history, (a) => historyTable(a.changes, "No changes recorded."), href("history", { name }))),
    ];
  },
};

/** heading shows the name, the tier and the organization. Its form shows the page for another tier. */
function heading(title, usage, asked) {
  const tier = el("input", { name: "tier", value: asked.tier, placeholder: usage.tier || "tier", "aria-label": "Show the limits of another tier", autocomplete: "off", autocapitalize: "none" });
  const submit = (e) => { e.preventDefault(); location.hash = href("caller", { ...asked, tier: tier.value.trim() }); };
  return el("header", { class: "title" },
    el("div", null, el("h2", null, el("bdi", null, title)), el("p", null,
      usage.tier ? ["Tier ", el("b", null, visible(usage.tier)), `, ${tierSources[usage.tier_from] || usage.tier_from}`] : usage.tier_from ? "No tier" : "Tier unknown",
      (usage.orgs || []).map((org) => [" · Team ", callerLink(org)]))),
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
    el("div", null, el("h3", null, limitName(b)), parts(b.parts)),
    el("div", { class: "amount" }, el("b", null, amountText(b.amount, b.unit)), sources(b)),
    figures(b),
    rights.changes && el("div", { class: "acts" }, b.banned_until || b.rejected_until ? change("reset", "Lift ban") : isQuota(b.amount) && change("grant", "Grant"), change("set", "Change")));
}

/** sources shows where the amount of a bucket comes from. */
function sources(b) {
  const line = (o, what) => el("small", null, what, o.until && [" until ", moment(o.until)], o.why && [": ", el("q", null, visible(o.why))]);
  const selector = (o) => partsOf(o.for).map((p) => visible(p.value)).join(", ") || "all callers";
  return [
    b.override ? line(b.override, `from an override for ${selector(b.override)}`) : el("small", null, b.from === "policy" ? "from the policy" : `from ${visible(b.from)}`),
    b.bans_off && el("small", { class: "idle" }, "The override turns off new bans."),
    (b.grants || []).map((g) => line(g, `with a grant of ${amountOf(g)}`)),
  ];
}

/** figures shows what is spent, reserved and left. */
function figures(b) {
  if (b.amount === "deny") return el("div", null, el("span", { class: "health", "data-tone": "bad" }, "Blocked"));
  if (b.amount === "unlimited") return el("div", null, el("span", { class: "health", "data-tone": "good" }, "Not counted"));
  const mayBeBanned = b.spending_unknown && !b.banned_until && b.amount.includes(" ban ") && el("p", { class: "note" }, "A ban may be in effect.");
  if (b.spending_unknown && !Number(b.spent) && !Number(b.reserved) && !b.banned_until) {
    return el("div", null, el("span", { class: "health", "data-tone": "warn" }, b.unit === "usd" ? "Spend unknown" : "Usage unknown"), mayBeBanned);
  }
  const figure = (name, value) => el("div", null, el("dt", null, name), el("dd", null, value));
  const amount = (name, n) => figure(name, el("span", { title: exact(n) }, brief(n)));
  return el("div", { class: "figures" },
    b.banned_until && el("p", { class: "ban" }, el("span", { class: "health", "data-tone": "bad" }, "Banned"), " until ", moment(b.banned_until)),
    b.rejected_until && el("p", { class: "ban" }, el("span", { class: "health", "data-tone": "bad" }, "Rejected"), " until ", moment(b.rejected_until)),
    el("p", { class: "spent", "data-tone": toneOf(b) }, b.spending_unknown && "Spend unknown: at least ", el("strong", { title: exact(used(b)) }, brief(used(b))), ` of ${brief(b.size)} ${b.unit === "usd" ? "spent" : `${unit(b.unit)} used`}`), level(b),
    el("dl", null, amount(b.spending_unknown ? "Remaining at most" : "Remaining", b.left), b.reserved > 0 && amount("Reserved", b.reserved), b.resets && figure("Resets", distance(b.resets)),
      b.strikes > 0 && figure("Strikes", [num(b.strikes), ", expiring ", distance(b.strikes_until)])), mayBeBanned);
}

function refusalTable(refusals) {
  return table(["When", "User", "Limit", "Reason", ">Requested", ">Remaining", ">Count", "Node"], refusals.map((r) => [
    distance(r.at), r.caller && callerLink(r.caller), [el("b", null, visible(r.limit)), parts(r.parts)], sentence(r.reason), r.limit && exact(r.needed), r.limit && exact(r.left), num(r.count), visible(r.node),
  ]), "No rejections recorded.");
}
