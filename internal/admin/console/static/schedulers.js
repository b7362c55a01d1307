// Queue lengths, waits, tenant shares, upstreams and learned limits of the cluster's schedulers.

import { el, num, patch, rate, span, svg, visible } from "./format.js";
import { button, card } from "./pieces.js";

/** schedulers draws the schedulers of a state into root. unlock asks for a token. */
export function schedulers(root, state, unlock) {
  const silent = state.members.filter((m) => m.health === "silent").map((m) => m.id);
  const cards = (state.schedulers || []).map((s, i) => card(`scheduler-${i}`, visible(s.name), el("p", { class: "note" }, "Whole cluster, last 10 seconds"),
    silent.length > 0 && warning(`These figures omit members that are not responding: ${silent.join(", ")}.`),
    s.local > 0 && warning("Some nodes are ordering requests on their own, because the holder is unavailable. Shares apply per node."),
    figures(s),
    state.admin ? (s.queues || []).map(queue) : el("div", { class: "locked" }, el("p", null, "Only admins can view tenants, upstreams and learned limits."), button("Unlock with a token", unlock))));
  patch(root, cards.length ? cards : [el("p", { class: "empty unused" }, "No request has used a scheduler yet.")]);
}

function warning(message) { return el("p", { class: "notice", "data-tone": "warn" }, message); }

function figures(s) {
  const figure = (name, value, isBad) => el("div", null, el("dt", null, name), el("dd", { class: isBad && "no" }, value));
  return el("dl", { class: "tiles" }, figure("Waiting", num(s.waiting)), figure("Mean wait", s.served > 0 ? span(s.wait_ns) : "–"),
    figure("Served/s", rate(s.served)), figure("Rejected/s", rate(s.rejected), s.rejected > 0), figure("Canceled/s", rate(s.canceled)));
}

function queue(q) {
  const upstreams = q.upstreams || [];
  return el("div", { class: "queue" },
    el("div", null, el("h3", null, el("bdi", null, visible(q.key) || "All requests")), el("p", { class: "note" }, `${num(q.waiting)} waiting, ordered by ${q.node}`),
      q.paused_ns > 0 && upstreams.length < 2 && warning(`Paused by the upstream for ${span(q.paused_ns)}`), (q.limits || []).map(limit),
      upstreams.length > 0 && el("table", { class: "upstreams" },
        el("thead", null, el("tr", null, ["Upstream", "Running", "Total served"].map((h, i) => el("th", { scope: "col", class: i > 0 && "n" }, h)))),
        el("tbody", null, upstreams.map(upstream)))),
    q.tenants?.length > 0 && el("table", null,
      el("thead", null, el("tr", null, ["Tenant", "Share of recent use", "Waiting"].map((h, i) => el("th", { scope: "col", class: i === 2 && "n" }, h)))),
      el("tbody", null, q.tenants.toSorted((a, b) => a.name.localeCompare(b.name)).map(tenant)))); // by share, equal tenants would keep swapping places
}

function limit(l) {
  const isLowered = l.learned !== l.configured;
  return el("p", { class: "learned" }, el("span", { class: "badge" }, visible(l.name)), " ", el("span", { class: isLowered && "no" }, l.learned),
    isLowered && el("small", { class: "why" }, `Learned; configured as ${l.configured}`));
}

function upstream(u) {
  const state = u.down ? "Down" : u.paused_ns > 0 && `Paused for ${span(u.paused_ns)}`;
  return el("tr", null, el("td", null, el("bdi", null, visible(u.name)), " ", state && el("small", { class: "no" }, state)),
    el("td", { class: "n" }, num(u.running)), el("td", { class: "n" }, num(u.served)));
}

function tenant(t) {
  const percent = 100 * t.share;
  return el("tr", null, el("td", null, el("bdi", null, visible(t.name) || "all callers")),
    el("td", null, el("span", { class: "meter" }, el("span", { class: "val" }, `${percent > 0 && percent < 1 ? "<1" : Math.round(percent)}%`),
      el("span", { class: "level" }, svg("svg", { "aria-hidden": "true" }, svg("rect", { width: `${percent.toFixed(1)}%`, height: "100%" }))))),
    el("td", { class: "n" }, num(t.waiting)));
}
