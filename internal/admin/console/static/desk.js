// Desk is the view router. The URL fragment holds the view and its query, so every view can be shared.

import { el, patch, visible } from "./format.js";
import { get } from "./stream.js";
import { onSent } from "./form.js";
import { button, failure, href } from "./pieces.js";
import { limits } from "./limits.js";
import { caller } from "./caller.js";
import { history, overrides } from "./lists.js";
import { search } from "./search.js";
import { spend } from "./spend.js";
import { apiKeys } from "./apikeys.js";

/** @typedef {{name: string, reads: boolean, changes: boolean, why_not?: string}} Rights the response of GET /whoami */

/**
 * @typedef {object} View
 * @property {string} tab the link in the navigation that stands for the view
 * @property {boolean} [isStatic] the view is not redrawn at intervals
 * @property {(query: URLSearchParams) => string} title
 * @property {(query: URLSearchParams, rights: Rights, lacksQuorum: boolean) => Promise<Array<Node | "">>} draw asks the node, and returns the content
 */

/** @type {Map<string, View>} all views but those of the cluster and its schedulers, which follow the stream */
const views = new Map([["callers", limits], ["caller", caller], ["spend", spend], ["search", search], ["overrides", overrides], ["api-keys", apiKeys], ["history", history]]);

const every = 5000; // ms between two requests of a view: each makes all members search their buckets
const $ = (id) => document.getElementById(id);

export class Desk {
  /**
   * @param {() => void} unlock asks for a token
   * @param {(rights: Rights | null) => void} onRights
   */
  constructor(unlock, onRights) {
    this.unlock = unlock;
    this.onRights = onRights;
    this.root = $("desk");
    this.content = el("div", { class: "view" });
    this.error = el("div", { hidden: true });
    this.root.append(this.error, this.content);
    this.round = 0;
    this.lacksQuorum = false;
    addEventListener("hashchange", () => { this.open(); $("main").focus({ preventScroll: true }); scrollTo(0, 0); });
    document.addEventListener("visibilitychange", () => this.refresh());
    $("find").addEventListener("submit", (e) => {
      e.preventDefault();
      location.hash = href("search", { text: e.target.elements.name.value.trim() });
      e.target.reset();
    });
    onSent(() => this.refresh());
  }

  /** identify fetches the token's permissions. A server without that route has only the cluster view. */
  async identify() {
    const turn = this.turn = (this.turn || 0) + 1;
    let rights = await get("whoami").catch((e) => (e.status === 401 ? { reads: false, changes: false } : e.status < 500 ? null : this.rights ?? null));
    if (typeof rights?.reads !== "boolean") rights = null;
    if (rights?.reads && !this.hasLimits && !location.hash) this.hasLimits = await get("limits").then((a) => a.limits?.length > 0, () => false);
    if (turn !== this.turn || JSON.stringify(rights) === JSON.stringify(this.rights)) return;
    this.rights = rights;
    this.onRights(rights);
    $("bar").hidden = !rights;
    $("find").hidden = !rights?.reads;
    $("rights").replaceChildren(...this.describe(rights));
    this.open();
  }

  /** describe returns the name of the token, and the reason why the page has no forms. */
  describe(rights) {
    if (!rights?.reads) return [];
    if (rights.changes) return ["Acting as ", el("b", null, visible(rights.name))];
    return [`Editing disabled: ${rights.why_not}. `, button("Enter a token", this.unlock, { class: "link" })];
  }

  /** state reads the cluster label. Without permission to list limits, a policy implies that there are some. */
  state(s) {
    this.label = s.label;
    this.hasPolicy = Boolean(s.members?.find((m) => m.self)?.policy);
    if (this.rights !== undefined && this.route().name !== this.name) this.open(); else this.retitle();
    if (this.lacksQuorum === Boolean(s.outage)) return;
    this.lacksQuorum = !this.lacksQuorum;
    this.refresh();
  }

  /** route returns the view that the URL names, or the first view of this node. */
  route() {
    const [, name, query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash);
    const first = this.hasLimits || this.hasPolicy ? "callers" : "fleet";
    return { name: !this.rights ? "fleet" : views.has(name) || name === "fleet" || name === "schedulers" ? name : first, query: new URLSearchParams(query) };
  }

  open() {
    if (this.rights === undefined) return;
    ({ name: this.name, query: this.query } = this.route());
    this.view = views.get(this.name);
    this.root.hidden = !this.view;
    $("fleet").hidden = this.name !== "fleet";
    $("schedulerlist").hidden = this.name !== "schedulers" && Boolean(this.rights); // without tabs, it follows the cluster
    for (const link of $("nav").children) link.setAttribute("aria-current", link.hash === `#${this.view?.tab || this.name}` ? "page" : "false");
    this.retitle();
    this.error.hidden = true;
    this.isFresh = true;
    this.content.replaceChildren(this.rights?.reads ? el("p", { class: "empty" }, "Loading…") : this.locked());
    this.refresh();
  }

  retitle() {
    const title = [this.rights?.reads && this.view?.title(this.query), this.label, "Noria"].filter(Boolean).join(" · ");
    if (document.title !== title) document.title = title;
  }

  locked() {
    return el("section", { class: "card" }, el("div", { class: "locked" },
      el("p", null, "Only admins can view callers, their limits and their keys. Unlock them with a token from the node's ", el("code", null, "--admin-token-file"), "."),
      button("Unlock with a token", this.unlock), el("a", { href: "#fleet" }, "View the cluster without a token")));
  }

  /** refresh draws the view again, now and then at intervals. After an error the last content stays, below the error. */
  async refresh() {
    const round = ++this.round;
    clearTimeout(this.timer);
    if (!this.view || !this.rights.reads || document.hidden) return;
    const start = performance.now(), content = await this.view.draw(this.query, this.rights, this.lacksQuorum).catch((e) => e);
    if (round !== this.round) return;
    const pause = Math.min(12 * every, Math.max(every, 10 * (performance.now() - start))); // large reports are requested less often
    if (!this.view.isStatic || content instanceof Error) this.timer = setTimeout(() => this.refresh(), pause);
    this.error.hidden = !(content instanceof Error);
    if (this.isFresh) this.content.replaceChildren();
    this.isFresh = false;
    if (this.error.hidden) patch(this.content, content.filter(Boolean));
    else patch(this.error, [failure(content)]);
    if (content.status === 401 || content.status === 403) this.identify();
  }
}
