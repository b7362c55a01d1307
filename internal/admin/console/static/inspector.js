// The key inspector: placement, bucket level, leases, cached denials and live decisions.

import { el, svg, brief, exact, num, span, clock, hue, color, nodeName, visible } from "./format.js";
import { ask } from "./stream.js";
import { callerLink } from "./pieces.js";

const every = 1000, seenMost = 200;
const sources = { holder: "holder", lease: "lease", denial: "cached denial", degraded: "degraded" };

export class Inspector {
  constructor(root) {
    this.root = root;
    this.input = el("input", { name: "key", placeholder: "user:42", maxlength: 512, required: true, autocomplete: "off", spellcheck: "false", "aria-label": "Key" });
    this.form = el("form", { class: "ask", on: { submit: (e) => { e.preventDefault(); this.open(this.input.value); } } }, this.input, el("button", { class: "main" }, "Inspect"));
    this.out = el("div", { "aria-live": "off" });
    this.try = this.trial();
    root.append(this.form, this.out);
    this.hint();
  }

  hint() { this.out.replaceChildren(el("p", { class: "empty" }, "Enter a key or select a hot key to see its holder (owner), heir (backup), level, leases and live decisions.")); }

  /** admin sets whether keys may be inspected. */
  admin(may) {
    if (this.may === may) return;
    this.may = may;
    this.input.disabled = !may;
    this.form.querySelector("button").disabled = !may;
    if (!may) { this.key = ""; this.input.value = ""; this.out.replaceChildren(el("p", { class: "empty" }, "Only admins can view keys.")); } else if (!this.key) this.hint();
  }

  /**
   * allow enables the parts that depend on the node's routes and on the token.
   * @param {import("./desk.js").Rights | null} rights null if the node has no pages of callers
   */
  allow(rights) {
    this.hasCallers = Boolean(rights);
    this.try.hidden = rights?.changes === false;
  }

  /** open starts inspecting key. */
  open(key) {
    if (!key || !this.may) return;
    this.key = key;
    this.input.value = key;
    this.seen = {};
    this.history = [];
    this.limit = "";
    this.result.replaceChildren();
    this.run = (this.run || 0) + 1;
    this.look(this.run);
    if (matchMedia("(max-width: 1000px)").matches) this.root.scrollIntoView({ block: "start" });
  }

  async look(run) {
    while (run === this.run && this.key) {
      if (!document.hidden) {
        try { this.show(await ask("console/key", { key: this.key, seen: this.seen }), run); } catch (e) {
          if (run === this.run) this.out.replaceChildren(el("p", { class: "err" }, e.message));
        }
      }
      await new Promise((done) => { this.wake = done; setTimeout(done, every); });
    }
  }

  show(a, run) {
    if (run !== this.run) return;
    const at = Date.parse(a.at);
    for (const [id, k] of Object.entries(a.members)) {
      for (const s of k.seen || []) {
        if (s.seq <= (this.seen[id] || 0) && !(s.seq === 1 && this.seen[id] > 64)) continue;
        this.seen[id] = s.seq;
        this.history.push({ ...s, node: id, t: at - s.ago_ns / 1e6 });
      }
    }
    this.history.sort((x, y) => y.t - x.t);
    this.history.length = Math.min(this.history.length, seenMost);
    const all = Object.entries(a.members), holder = all.find(([, k]) => k.holds), bucket = holder?.[1].bucket;
    if (!this.limit) {
      this.limit = bucket?.limit || this.history[0]?.limit || "";
      if (this.limit) this.limitInput.value = this.limit;
    }
    const place = a.place, first = !this.out.contains(this.try);
    const top = el("div", null, a.shown !== a.key && el("p", { class: "shown mono" }, visible(a.shown)),
      el("dl", { class: "chain" }, cell("Partition", num(place.partition)), cell("Target", place.target), cell("Holder", holder?.[0] || place.holder), cell("Heir", place.heir)),
      this.bucket(bucket, holder, a), this.pointer(a, bucket), this.facts(all, a.silent));
    const list = this.list();
    if (first) this.out.replaceChildren(top, this.try, list);
    else { this.out.firstChild.replaceWith(top); this.out.lastChild.replaceWith(list); }
  }

  bucket(b, holder, { place, spending_unknown: isUnknown }) {
    const share = b && !isUnknown ? Math.max(0, Math.min(1, b.level / (Number(b.burst) || 1))) : 0, high = 64 * share;
    const pot = svg("svg", { viewBox: "0 0 90 90", role: "img", "aria-label": isUnknown ? "level unknown" : b ? `${brief(b.level)} of ${tokens(b.burst)}` : "no bucket" },
      svg("defs", null, svg("clipPath", { id: "potclip" }, svg("path", { d: "M12 14L78 14L66 80L24 80Z" }))),
      svg("rect", { class: "lvl", x: 8, width: 74, y: 80 - high, height: high, "clip-path": "url(#potclip)" }), svg("path", { class: "pot", d: "M12 12L78 12L66 80L24 80Z" }));
    const lines = isUnknown
      ? [el("p", null, el("strong", null, "Unknown")), el("p", null, holder ? "Earlier spend or a ban may be on nodes that are unavailable." : "No member holds it at the moment."), b && el("p", null, b.limit)]
      : b ? [el("p", null, el("strong", null, `${brief(b.level)} of ${brief(b.burst)}`), typeof b.level === "string" ? " left" : " tokens"), el("p", null, b.limit + (b.full_ns >= 9e18 ? ", never refills" : b.full_ns ? `, full in ${span(b.full_ns)}` : "")), b.lent > 0 && el("p", null, `${brief(b.lent)} leased to peers for ${span(b.lent_ns)}`)]
        : [el("p", null, el("strong", null, "No bucket")), el("p", null, "This exact key has had no requests, or its bucket has refilled.")];
    return el("div", { class: "bucket" }, pot, el("div", null, lines, el("p", null, `term ${num(place.term)}`)));
  }

  /** pointer links to the pages of the callers that the key may stand for. */
  pointer(a, bucket) {
    const isName = !a.names?.length;
    if (!this.hasCallers || (bucket && isName)) return null;
    const links = (isName ? [a.key] : a.names).map((name, i) => [i > 0 && " or ", callerLink(name)]);
    return el("p", { class: "pointer" }, isName && "A caller's buckets have longer keys. ", "See all limits for ", links, ".");
  }

  facts(all, silent) {
    const lines = [];
    for (const [id, k] of all) {
      if (k.lease) lines.push(el("li", null, el("b", null, id), ` has a lease: ${tokens(k.lease.left)} for ${span(k.lease.left_ns)}, ${num(k.lease.spends)} checks admitted`));
      if (k.denial) lines.push(el("li", null, el("b", null, id), ` has a cached denial of ${k.denial.limit} for ${span(k.denial.left_ns)} more`));
      if (k.replica) lines.push(el("li", null, el("b", null, id), " keeps the replica"));
    }
    for (const id of silent) lines.push(el("li", { class: "err" }, `${id} did not respond`));
    return el("ul", { class: "facts" }, lines);
  }

  trial() {
    this.limitInput = el("input", { placeholder: "100/s burst 200", autocomplete: "off", spellcheck: "false", required: true });
    this.cost = el("input", { type: "number", min: 0, max: Number.MAX_SAFE_INTEGER, step: "any", value: 1, inputmode: "decimal" });
    this.result = el("p", { class: "out", role: "status" });
    return el("form", { class: "try", on: { submit: (e) => { e.preventDefault(); this.check(); } } },
      el("label", null, "Limit", this.limitInput), el("label", null, "Cost", this.cost), el("button", { title: "Consumes tokens like a real client request" }, "Test check"), this.result);
  }

  async check() {
    try {
      const d = await ask("console/check", { key: this.key, limit: this.limitInput.value, cost: this.cost.value.replace(/^0*(?=\d)/, "").replace(/^(?=\.|$)/, "0") });
      const more = d.degraded ? "level unknown" : d.allowed ? `${exact(d.remaining)} left` : d.retry_ns >= 9e18 ? "retrying will not help" : `retry in ${span(d.retry_ns)}`;
      this.result.replaceChildren(verdict(d), ` ${more}. Decided by ${d.node} (${sources[d.source] || d.source}) in ${span(d.took_ns)}.`);
      this.wake?.();
    } catch (e) { this.result.replaceChildren(el("span", { class: "err" }, e.message)); }
  }

  list() {
    const rows = this.history.map((s) => el("tr", null, el("td", null, clock(s.t)), el("td", null, verdict({ ...s, degraded: s.source === "degraded" })),
      el("td", { class: "n" }, exact(s.cost)), el("td", { class: "n" }, s.source === "degraded" ? "unknown" : exact(s.remaining)), el("td", null, sources[s.source] || s.source),
      el("td", null, el("span", { class: "who" }, color(el("span", { class: "dot" }), hue(s.node)), nodeName(s.node, 12)))));
    if (!rows.length) return el("p", { class: "empty" }, "No decisions for ", el("span", { class: "mono" }, visible(this.key)), " since you started watching.");
    return el("div", { class: "seen", tabindex: "0", role: "region", "aria-label": "Decisions since you started watching" }, el("table", null,
      el("thead", null, el("tr", null, ["Time", "Decision", "Cost", "Left", "Source", "Node"].map((h, i) => el("th", { scope: "col", class: i === 2 || i === 3 ? "n" : null }, h)))), el("tbody", null, rows)));
  }
}

/** tokens formats a number of tokens, or money. */
function tokens(n) { return typeof n === "string" ? brief(n) : `${num(n)} tokens`; }

function cell(name, value) { return el("div", null, el("dt", null, name), el("dd", { title: String(value ?? "") }, value === "" || value === undefined ? "–" : value)); }

function verdict(d) { return el("span", { class: d.degraded ? "deg" : d.allowed ? "yes" : "no" }, (d.allowed ? "Allowed" : d.banned ? "Banned" : "Denied") + (d.degraded ? ", degraded" : "")); }
