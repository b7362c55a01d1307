// The small elements that the views of callers share.

import { el, svg, brief, date, span, sentence, visible } from "./format.js";
import { queryOf } from "./stream.js";

/** @typedef {{name: string, value: string}} Part one part of a key */

/** @typedef {number | string} Figure a whole number, or a string of dollars */

/**
 * @typedef {object} Bucket an entry of "limits" in the answer of GET /usage
 * @property {string} limit
 * @property {string} unit
 * @property {Part[] | null} parts
 * @property {string} amount
 * @property {Figure} size 0 if amount is deny or unlimited
 * @property {Figure} spent
 * @property {Figure} reserved
 * @property {Figure} left
 * @property {boolean} [spending_unknown] no holder has vouched for the figures, which count only known spend
 * @property {string} [banned_until]
 * @property {string} [rejected_until]
 * @property {number} [strikes]
 * @property {string} [strikes_until]
 * @property {boolean} [bans_off] the override lacks the ban of the policy
 */

/** href returns the address of a view. */
export function href(view, query = {}) {
  const text = queryOf(query);
  return text ? `#${view}?${text}` : `#${view}`;
}

/** callerLink returns a link to the page of the caller with that name. */
export function callerLink(name) { return el("a", { href: href("caller", { name }) }, el("bdi", null, visible(name))); }

/** isCaller reports whether a part stands for a caller, and not for a tier or a model. */
const isCaller = (part) => /^(identity\.(id|org|namesake)|client\.ip)$/.test(part.name);

const partNames = new Map([["identity.id", "User"], ["identity.org", "Team"], ["identity.tier", "Tier"], ["client.ip", "Address"], ["model", "Model"]]);

/** partName returns the label of a key part. */
export function partName(name) { return partNames.get(name) || visible(name); }

/** limitName shows the name of a limit, and whether it is a shadow limit. */
export function limitName(l) { return [visible(l.limit), l.shadow && el("span", { class: "badge", title: "Dry run: counts usage but rejects nothing" }, "shadow")]; }

/** partsOf returns the parts in the field "for" of an override. */
export function partsOf(selector) { return Object.entries(selector || {}).map(([name, value]) => ({ name, value })); }

/** distinct omits repeated parts. A caller's ID or address repeats if it replaces a missing value. */
export function distinct(list) { return list.filter((p, i) => list.findIndex((q) => q.name === p.name && q.value === p.value) === i); }

/**
 * parts shows the parts of a key. Each value but a tier links to its page.
 * @param {Part[] | null} list
 */
export function parts(list) {
  if (!list?.length) return el("span", { class: "parts note" }, "all callers");
  return el("span", { class: "parts" }, distinct(list).map((p) => el("span", { class: "part" }, el("small", { title: visible(p.name) }, partName(p.name)), " ",
    p.name === "identity.tier" || p.value === "" ? el("bdi", null, visible(p.value) || '""') : callerLink(p.value))));
}

/** callerOf returns a link to the page of a bucket's caller, followed by the other values of its key. */
export function callerOf(list) {
  if (!list?.length) return el("span", { class: "note" }, "all callers");
  const caller = list.find((p) => p.name === "identity.id") || list.find(isCaller) || list[0];
  return el("span", { class: "one", title: list.map((p) => visible(`${p.name}=${p.value}`)).join(" ") }, callerLink(caller.value),
    distinct(list).filter((p) => p !== caller).map((p) => [" ", el("bdi", { class: "note" }, visible(p.value))]));
}

/** unit formats what a limit counts. */
export function unit(name) { return { llm_tokens: "tokens", usd: "dollars" }[name] || name; }

/** isQuota reports whether an amount is a quota or a sliding window, to which a grant can add. */
export function isQuota(amount) { return /^(quota|sliding) /.test(amount); }

/**
 * level shows the shares of a bucket that are spent and reserved.
 * @param {Bucket} b
 */
export function level(b) {
  const share = (n) => (b.size > 0 ? Math.max(0, Math.min(100, (100 * n) / b.size)) : 0), spent = share(b.spent);
  return el("span", { class: "level", "data-tone": toneOf(b) }, svg("svg", { role: "img", "aria-label": `${b.spending_unknown ? "at least " : ""}${brief(used(b))} of ${brief(b.size)} used` },
    svg("rect", { width: `${spent.toFixed(2)}%`, height: "100%" }),
    svg("rect", { class: "reserved", x: `${spent.toFixed(2)}%`, width: `${share(b.reserved).toFixed(2)}%`, height: "100%" })));
}

/** used returns the figure to show as used. Occupied slots are reservations, and never spent. */
export function used(b) { return b.unit === "concurrency" ? b.spent + b.reserved : b.spent; }

/** toneOf returns "bad" for a bucket with nothing left, and "warn" for one with less than a fifth or with unknown spending. */
export function toneOf(b) {
  if (b.amount === "unlimited") return "good";
  return b.left <= 0 ? "bad" : b.left < b.size / 5 || b.spending_unknown ? "warn" : "good";
}

/** moment shows a date. */
export function moment(at) { return el("time", { datetime: at }, date(at)); }

/** distance shows how far a time is from now, with its date as the title. */
export function distance(at) {
  const ms = Date.parse(at) - Date.now(), far = Math.abs(ms) < 10_000 ? `${Math.max(1, Math.round(Math.abs(ms) / 1e3))} s` : span(Math.abs(ms) * 1e6);
  return el("time", { datetime: at, title: date(at) }, ms > 0 ? `in ${far}` : `${far} ago`);
}

/** button returns a button whose handler patch can copy. */
export function button(label, onclick, attrs) { return Object.assign(el("button", { type: "button", ...attrs }, label), { onclick }); }

/** card returns a card with a heading. head has further elements for the heading's line. */
export function card(id, title, head, ...body) {
  return el("section", { class: "card", id, "aria-labelledby": `${id}head` }, el("header", null, el("h2", { id: `${id}head` }, title), head), body);
}

/**
 * table returns a table whose rows become blocks on a narrow screen, or the placeholder none if there are no rows.
 * @param {string[]} heads a head that begins with ">" aligns its column to the right; "" is the column of buttons
 * @param {Array<Array<any>>} rows the content of each cell
 * @param {string} none
 */
export function table(heads, rows, none) {
  if (!rows.length) return el("p", { class: "empty" }, none);
  const columns = heads.map((h) => ({ name: h.replace(/^>/, ""), class: h.startsWith(">") ? "n" : h ? null : "acts" }));
  return el("table", { class: "rows" },
    el("thead", null, el("tr", null, columns.map((c) => el("th", { scope: "col", class: c.class }, c.name || el("span", { class: "unseen" }, "Actions"))))),
    el("tbody", null, rows.map((cells) => el("tr", null, cells.map((cell, i) => el("td", { class: columns[i].class, "data-h": columns[i].name || null }, cell))))));
}

/** gaps shows the notes of an incomplete response. */
export function gaps(list) { return (list || []).map((note) => el("p", { class: "gap" }, sentence(note))); }

/** notes shows the node's warnings about a change. */
export function notes(list) { return (list || []).map((note) => el("p", { class: "notice", "data-tone": "warn" }, sentence(note))); }

/** failure shows an error of the node, without the name of its status. */
export function failure(e) { return el("p", { class: "notice", "data-tone": "bad", role: "alert" }, sentence(e.message.replace(/^(bad request|not found|conflict): /, ""))); }

/** reporting returns a handler for a button that shows an error of f below the heading of the button's card, until the next drawing. */
export function reporting(f) { return (e) => { const head = e.target.closest("header"); f().catch((error) => head.after(failure(error))); }; }

/** save downloads a blob as a file. */
export function save(name, blob) {
  const url = URL.createObjectURL(blob);
  el("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000); // the browser reads it after the click has returned
}
