// API keys: their list, and the forms that create, edit, rotate and revoke one.

import { el, visible } from "./format.js";
import { ask, get } from "./stream.js";
import { done } from "./change.js";
import { field, openForm, whyField } from "./form.js";
import { filterHeading, pageSize, pager } from "./lists.js";
import { button, callerLink, card, moment, notes, table } from "./pieces.js";

const states = { active: ["Active", "good"], rotated: ["Rotated", "warn"], expired: ["Expired", "quiet"], revoked: ["Revoked", "bad"] };
const endHint = "90d, YYYY-MM-DD, or never";

/** @type {import("./desk.js").View} */
export const apiKeys = {
  tab: "api-keys",
  title: () => "API keys",
  async draw(query, rights) {
    const filter = { name: query.get("name"), org: query.get("org") };
    const a = await get("api-keys", { search: filter.name, org: filter.org, after: query.get("after"), most: pageSize });
    return [filterHeading("api-keys", "API keys", filter), card("keys", "Keys", rights.changes && button("Create a key", () => openCreate({ id: filter.name, org: filter.org })),
      keyTable(a.keys, rights, filter.name || filter.org ? "No API key matches this filter." : "There are no keys."), pager("api-keys", filter, query, a.next))];
  },
};

/** isValid reports whether a key authenticates its owner. */
export function isValid(k) { return k.state === "active" || k.state === "rotated"; }

/** keyTable shows API keys, or the placeholder none. */
export function keyTable(keys, rights, none) {
  return table(["Caller", "Key name", "State", "Created", "Expires", ...(rights.changes ? [""] : [])], (keys || []).map((k) => {
    const [state, tone] = states[k.state] || [k.state, "quiet"];
    const facts = Object.entries({ tier: k.tier, team: k.org }).concat(Object.entries(k.attributes || {})).filter(([, value]) => value).map(([name, value]) => `${name} ${value}`);
    const act = (label, open) => button(label, () => open(k), { "data-kind": label.toLowerCase(), "aria-label": `${label} the key ${k.name}` });
    return [
      [callerLink(k.id), el("small", null, visible(facts.join(", ")))], el("code", null, k.name), el("span", { class: "health", "data-tone": tone }, state),
      k.created ? moment(k.created) : "in a file", k.expires ? moment(k.expires) : k.state === "revoked" ? "–" : "never",
      ...(rights.changes ? [[isValid(k) && !k.in_file && act("Edit", openEdit), k.state === "active" && act("Rotate", openRotate), isValid(k) && act("Revoke", openRevoke)]] : []),
    ];
  }), none);
}

/**
 * openCreate opens the form for a new key.
 * @param {{id?: string | null, tier?: string, org?: string}} owner the first values of the fields
 */
export function openCreate(owner) {
  openForm({
    title: "Create an API key",
    fields: [
      field("Caller", { name: "id", value: owner.id, required: true }),
      el("div", { class: "fields two" }, field("Tier", { name: "tier", value: owner.tier }), field("Team", { name: "org", value: owner.org })),
      field("Attributes", { name: "attributes", pattern: "[^=,]+=[^,]+(,[^=,]+=[^,]+)*" }, "Such as team=search, region=eu"),
      field("Expires", { name: "expires", placeholder: "never" }, endHint), whyField(),
    ],
    verb: "Create",
    async send(values) {
      const pairs = values.attributes.split(",").filter(Boolean).map((pair) => pair.split(/=(.*)/s, 2).map((s) => s.trim()));
      return secret(await ask("api-keys", { ...values, attributes: Object.fromEntries(pairs) }));
    },
  });
}

function openEdit(k) {
  openForm({
    title: `Edit API key for ${visible(k.id)}`,
    fields: [
      el("p", null, "The secret of ", el("code", null, k.name), " stays the same. Earlier spend stays with the old team."),
      el("div", { class: "fields two" }, field("Tier", { name: "tier", value: k.tier }), field("Team", { name: "org", value: k.org })), whyField(),
    ],
    verb: "Save",
    async send({ tier, org, why }) {
      const a = await ask("api-keys/update", { name: k.name, tier: tier.trim(), org: org.trim(), why });
      return [done(a), notes(a.warnings)];
    },
  });
}

function openRotate(k) {
  openForm({
    title: `Rotate API key for ${visible(k.id)}`,
    fields: [
      el("p", null, "A new key replaces ", el("code", null, k.name), "."),
      el("div", { class: "fields two" }, field("Grace period", { name: "grace", placeholder: "24h" }, "How long the old key stays valid."),
        field("New key expires", { name: "expires", placeholder: "same as the old key" }, endHint)), whyField(),
    ],
    verb: "Rotate",
    send: async (values) => secret(await ask("api-keys/rotate", { name: k.name, ...values })),
  });
}

function openRevoke(k) {
  openForm({
    title: `Revoke API key for ${visible(k.id)}`,
    fields: [el("p", null, "All nodes will reject ", el("code", null, k.name), ". This cannot be undone."), whyField()],
    verb: "Revoke",
    async send({ why }) {
      const a = await ask("api-keys/revoke", { name: k.name, why });
      return [done(a), notes(a.warnings)];
    },
  });
}

/** secret shows a new key. Insecure contexts have no clipboard, so a click selects the key there. */
function secret(a) {
  const copy = button("Copy", () => navigator.clipboard.writeText(a.secret).then(() => "Copied", () => "Not copied").then((word) => { copy.textContent = word; }));
  return [
    done(a), el("p", null, `This is the API key for ${visible(a.key.id)}. Copy it now: it is not stored and cannot be shown again.`),
    el("div", { class: "secret" }, el("code", null, a.secret), navigator.clipboard && copy), notes(a.warnings),
  ];
}
