// The members of a team: the callers of one identity.org.

import { el, visible } from "./format.js";
import { get } from "./stream.js";
import { amountText } from "./amount.js";
import { isValid } from "./apikeys.js";
import { pageSize } from "./lists.js";
import { csvButton, spendList } from "./spend.js";
import { callerLink, card, failure, gaps, href, isQuota } from "./pieces.js";

/** fitness is higher for a limit that says more about a member's share of the team's spend. */
function fitness(l) { return 4 * (l.unit === "usd") + 2 * Object.values(l.amounts).some(isQuota) + l.key.includes("identity.org"); }

/** membersCard returns the card of a team's members. keys is the first page of the team's API keys. */
export async function membersCard(org, keys) {
  const limits = (await get("limits")).limits.filter((l) => l.key.includes("identity.id")).sort((a, b) => fitness(b) - fitness(a));
  const best = limits.filter((l) => fitness(l) === fitness(limits[0])); // conditions may divide the members among several
  const reports = await Promise.all(best.map((l) => get("limits/usage", { limit: l.limit, org, most: pageSize }).catch((e) => e)));
  const others = new Set((keys.keys || []).filter(isValid).map((k) => k.id));
  for (const p of reports.flatMap((r) => r.rows || []).flatMap((b) => b.parts)) if (p.name === "identity.id") others.delete(p.value);
  const areIdle = reports.length > 0 && reports.every((r) => r.complete && !r.next);
  return card("team", "Members", best.length === 1 && csvButton({ limit: best[0].limit, org }),
    reports.map((r, i) => (r instanceof Error ? failure(r) : [caption(best[i]), gaps(r.notes), r.next && gaps([`these are the top ${pageSize}; the full report has all members`]), spendList(r, "No known member has usage in this period.")])),
    !limits.length && gaps(["no limit counts usage by user; add one with the key [identity.org, identity.id]"]),
    others.size > 0 && el("p", { class: "more" }, reports.length > 0 && el("span", { class: "note" }, areIdle ? "No usage:" : "Others:"), [...others].map(callerLink)),
    el("p", { class: "more" }, limits.map((l) => el("a", { href: href("spend", { limit: l.limit, org }) }, `Full report: ${visible(l.limit)}`)),
      el("a", { href: href("api-keys", { org }) }, "API keys of this team")));
}

function caption(l) {
  return el("p", { class: "note caption" }, "Limit ", el("b", null, visible(l.limit)), `: ${Object.values(l.amounts).map((a) => amountText(a, l.unit)).join(", ")}.`,
    !l.key.includes("identity.org") && " Shows users with an API key in this team, including any usage in other teams.");
}
