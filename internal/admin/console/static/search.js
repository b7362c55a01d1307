// The search for parts of names, among API keys and the keys of all limits.

import { el, visible } from "./format.js";
import { get } from "./stream.js";
import { pageSize } from "./lists.js";
import { callerLink, card, gaps, href, partName, table } from "./pieces.js";

/** @type {import("./desk.js").View} */
export const search = {
  tab: "callers",
  isStatic: true,
  title: (query) => `Search: ${visible(query.get("text") || "")}`,
  async draw(query) {
    const text = query.get("text") || "", address = location.hash, { found, notes } = await find(text);
    if (found.length === 1 && (!notes.length || found[0].name === text) && location.hash === address) location.replace(href("caller", { name: found[0].name }));
    return [el("header", { class: "title" }, el("h2", null, this.title(query))), card("matches", "Matches", null, gaps(notes),
      table(["Name", "Type", "Team"], found.map((f) => [callerLink(f.name), f.type, [...f.teams].map((team, i) => [i > 0 && ", ", callerLink(team)])]),
        ["No API key or recent usage has such a name. ", el("a", { href: href("caller", { name: text }) }, "Open its page anyway")]))];
  },
};

/** find returns the names that contain text in any case, an exact match first, and the reasons why some may be missing. */
async function find(text) {
  const found = new Map(), notes = new Set(), asked = { search: text, most: pageSize };
  const add = (name, part, team) => {
    if (!name?.toLowerCase().includes(text.toLowerCase()) || part === "identity.tier" || part.endsWith(".sha256")) return;
    if (!found.has(name)) found.set(name, { name, type: partName(part), teams: new Set() });
    if (team) found.get(name).teams.add(team);
  };
  const page = async (path, query) => {
    const a = await get(path, query).catch((e) => ({ notes: [e.message] }));
    for (const note of a.notes || []) notes.add(note);
    if (a.next) notes.add("there may be more matches; type more of the name");
    return a;
  };
  const [{ limits }, { keys = [] }, exact] = await Promise.all([get("limits"), page("api-keys", asked), get("usage", { name: text }).catch(() => ({}))]);
  for (const k of keys) { add(k.id, "identity.id", k.org); add(k.org, "identity.org"); }
  for (const l of limits.filter((l) => l.key.length)) { // one scan at a time
    const { rows } = await page("limits/usage", { ...asked, limit: l.limit });
    for (const p of (rows || []).flatMap((b) => b.parts)) add(p.value, p.name);
  }
  const isSeen = exact.tier_from || exact.refusals?.length || exact.limits?.some((b) => !b.spending_unknown || b.override || b.grants); // any name may have unknown spend
  if (exact.limits?.length && isSeen) add(text, "Caller", exact.org); // known only by an override, a rejection or an earlier request
  return { found: [...found.values()].sort((a, b) => (b.name === text) - (a.name === text) || a.name.localeCompare(b.name)), notes: [...notes] };
}
