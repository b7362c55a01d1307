// The forms that change a limit for some callers.

import { el, exact, visible } from "./format.js";
import { ask } from "./stream.js";
import { amountFields, readAmount } from "./amount.js";
import { field, openForm, whyField } from "./form.js";
import { distinct, isQuota, notes, partName, parts, partsOf, unit } from "./pieces.js";

const tier = "identity.tier";

/** The kinds of change. change has the fixed fields, and asks lists the input fields. */
const kinds = {
  grant: { name: "Grant", asks: ["amount", "until", "id"], change: { action: "grant" }, does: "Adds to the quota. Existing usage still counts." },
  set: { name: "Set", asks: ["amount", "until"], change: { action: "set" }, does: "Overrides the policy's amount. Existing usage still counts." },
  block: { name: "Block", asks: ["until"], change: { action: "set", amount: "deny" }, does: "Rejects every request that this limit applies to." },
  unlimited: { name: "Unlimited", verb: "Make unlimited", asks: ["until"], change: { action: "set", amount: "unlimited" }, does: "Disables this limit. Usage is not counted while it is disabled." },
  reset: { name: "Reset", asks: [], change: { action: "reset" }, does: "Resets usage to zero, and clears bans and strikes. This cannot be undone." },
};

/**
 * @typedef {object} Target a limit that a form can change
 * @property {string} limit
 * @property {string} unit
 * @property {string[]} amounts those that are in force
 * @property {import("./pieces.js").Part[]} parts the parts of its key; the value "" selects all
 */

/**
 * openChange opens the form for a change of one of the targets.
 * @param {Target[]} targets
 * @param {keyof kinds} kind the kind that is chosen at first
 */
export function openChange(targets, kind) {
  let target = targets[0], selector = selectorFields(target);
  const grantID = newID(); // one for the form, so that the node counts a repeated request once
  const select = el("select", { name: "limit", on: { change: chooseLimit } }, targets.map((t) => el("option", null, t.limit)));
  const choice = el("fieldset", { class: "choice", on: { change: (e) => { kind = e.target.value; showKind(); } } }, el("legend", { class: "unseen" }, "Change type"),
    Object.entries(kinds).map(([value, k]) => el("label", null, el("input", { type: "radio", name: "kind", value, checked: value === kind }), el("span", null, k.name))));
  const typed = el("div", { class: "fields" });
  const form = openForm({
    title: targets.length > 1 ? "Change a limit" : `Change the limit ${visible(target.limit)}`,
    fields: [targets.length > 1 && el("label", null, "Limit", select), choice, typed, selector.node, whyField()],
    verb: kinds[kind].name,
    unanswered: "It is safe to retry: a grant with the same ID counts once.",
    send(values) {
      const asked = Object.fromEntries(kinds[kind].asks.map((name) => [name, values[name].trim()]));
      if (kind === "grant") asked.id ||= grantID;
      if (kind === "set") asked.amount = readAmount(values);
      return send({ limit: target.limit, for: selector.read(), why: values.why, ...asked, ...kinds[kind].change });
    },
  });
  showKind();
  (form.elements.amount || form.elements.why).focus();

  function chooseLimit() {
    const old = selector.node;
    target = targets[select.selectedIndex];
    selector = selectorFields(target);
    old.replaceWith(selector.node);
    showKind();
  }

  function showKind() {
    const fields = typedFields(kind, target, grantID, form.elements.until?.value);
    typed.replaceChildren(el("p", null, kinds[kind].does), el("div", { class: "fields two" }, kinds[kind].asks.map((name) => fields[name])));
    form.querySelector("button.main").textContent = kinds[kind].verb || kinds[kind].name;
  }
}

/** typedFields returns the fields that a kind of change may ask for, by name. */
function typedFields(kind, target, grantID, until) {
  const isMoney = target.unit === "usd";
  return {
    amount: kind === "grant"
      ? field(`Additional ${unit(target.unit)}`, { name: "amount", required: true, inputmode: isMoney ? "decimal" : "numeric" }, isMoney ? "Such as 20 or 0.25" : "A whole number")
      : amountFields(target),
    id: field("ID", { name: "id", placeholder: grantID }, "Such as a ticket number. Each ID counts once."),
    until: field("Until", { name: "until", value: until, placeholder: kind === "grant" ? "end of this period" : "never" }, "7d, 12h, YYYY-MM-DD, or never"),
  };
}

/** selectorFields returns a field for each part of the target's key and for the tier, and a function that returns the selector. */
function selectorFields(target) {
  const all = distinct(target.parts.some((p) => p.name === tier) ? target.parts : [...target.parts, { name: tier, value: "" }]);
  const labels = all.map((p) => field(partName(p.name), { name: `for.${p.name}`, value: visible(p.value), placeholder: "any" }));
  const valueOf = (p, i) => { // an input cannot hold every character of a key
    const { value } = labels[i].querySelector("input");
    return value === visible(p.value) ? p.value : value;
  };
  const read = () => Object.fromEntries(all.map((p, i) => [p.name, valueOf(p, i)]).filter(([, value]) => value !== ""));
  const tick = el("input", { type: "checkbox", required: true }), consent = el("label", { class: "tick" }, tick, "All fields are empty: apply to all callers");
  const askConsent = () => { consent.hidden = tick.disabled = Object.keys(read()).length > 0; }; // a forgotten name must not block everybody
  askConsent();
  return { node: el("fieldset", { on: { input: askConsent } }, el("legend", null, "Applies to"), el("div", { class: "fields two" }, labels), consent), read };
}

/** newID returns a random ID for a grant. */
function newID() { return `console-${[...crypto.getRandomValues(new Uint8Array(5))].map((b) => b.toString(16).padStart(2, "0")).join("")}`; }

/** openRemove opens the form that removes an override or a grant. */
export function openRemove(o) {
  openForm({
    title: o.action === "grant" ? `Remove the grant ${visible(o.id)}` : "Remove the override",
    fields: [el("p", null, el("b", null, visible(o.limit)), `: ${amountOf(o)} for `, parts(partsOf(o.for))), whyField()],
    verb: "Remove",
    send: ({ why }) => send({ action: "remove", limit: o.limit, for: o.for, id: o.id, why }),
  });
}

/** amountOf formats the amount of an override or a grant. Only money has a point. */
export function amountOf(o) { return o.action === "grant" ? `+${exact(o.amount.includes(".") ? o.amount : BigInt(o.amount))}` : o.amount; }

/** firstKind returns the kind of change that a form for these amounts begins with. */
export function firstKind(amounts) { return amounts.some(isQuota) ? "grant" : "set"; }

/** send makes a change and returns the response to show. */
async function send(change) {
  const a = await ask("limits/changes", { changes: [change] });
  if (!a.changes?.length) return [el("p", { class: "notice" }, "Nothing was changed."), notes(a.warnings)];
  return [done(a), a.changes.map((r) => el("p", null, el("b", null, r.action), ` for ${visible(r.for) || "all callers"}`, el("br"), difference(r))), notes(a.warnings)];
}

/** done shows how many members have a change. */
export function done(receipt) {
  const have = receipt.members - (receipt.missing?.length || 0);
  return el("p", { class: "notice", "data-tone": "good" }, receipt.members > 1 ? `Done, at ${have} of ${receipt.members} members.` : "Done.");
}

/** difference formats the values before and after a change in the history. */
export function difference(record) { return visible(record.before ? `${record.before} → ${record.after || "nothing"}` : record.after || ""); }
