// The page: one stream of states and events, and the parts that show them.

import { Stream, admits, hasToken, setToken } from "./stream.js";
import { Wheel } from "./wheel.js";
import { Chart } from "./chart.js";
import { Feed } from "./feed.js";
import { Hot } from "./hot.js";
import { Inspector } from "./inspector.js";
import { Desk } from "./desk.js";
import { members, pill, tiles } from "./members.js";
import { schedulers } from "./schedulers.js";
import { theme } from "./theme.js";
import { text, num } from "./format.js";

const $ = (id) => document.getElementById(id);

theme($("theme"));
const wheel = new Wheel($("wheel"), $("wheeltitle"));
const chart = new Chart($("chart"), $("legend"));
const feed = new Feed($("feed"));
const inspector = new Inspector($("inspector"));
const hot = new Hot($("hot"), $("hotnote"), (key) => inspector.open(key), unlock);
const desk = new Desk(unlock, (rights) => inspector.allow(rights));

$("skip").addEventListener("click", (e) => { e.preventDefault(); $("main").focus(); }); // the fragment of the URL names the view

const stream = new Stream("console/live?back=60", {
  hello(h) {
    if (h.samples?.length) chart.start(h.samples);
    if (hasToken() && !h.admin) refused();
    lost("");
    feed.admin(h.admin);
    desk.identify();
  },
  state: show,
  events(list) { feed.add(list); },
  refused,
  bye(why) { lost(`Disconnected: ${why}. Retrying.`); },
  down(why, wait) { desk.identify(); lost(`No connection to the node (${why}). Retrying${wait > 900 ? ` in ${Math.round(wait / 1000)} s` : ""}.`); },
});

function show(s) {
  lost("");
  desk.state(s);
  text($("label"), s.label);
  text($("asked"), `as seen by ${s.node}`);
  text($("ring"), s.ready ? `${s.ring} · epoch ${s.epoch} · ${num(s.partitions)} partitions` : "");
  pill($("status"), s);
  outage(s.outage);
  if (!s.ready) return;
  wheel.show(s);
  tiles($("tiles"), s);
  members($("memberrows"), $("policynote"), s);
  chart.add({ at: s.at, ...s.rates });
  hot.show(s);
  schedulers($("schedulerlist"), s, unlock);
  $("schedulerstab").hidden = !s.schedulers;
  inspector.admin(s.admin);
  $("unlock").hidden = s.admin;
}

// outage explains a missing quorum above every view.
function outage(o) {
  $("outage").hidden = !o;
  if (!o) return;
  text($("outageproblem"), `${o.problem}.`);
  text($("outagefix"), `Fix: ${o.fix}.`);
}

function lost(why) {
  const banner = $("lost");
  if (banner.hidden === !why && banner.textContent === why) return;
  text(banner, why);
  banner.hidden = !why;
  document.body.classList.toggle("down", Boolean(why));
  if (why) { $("status").dataset.tone = "bad"; text($("status"), "No connection"); }
}

// refused drops a revoked token.
function refused() {
  setToken("");
  hot.refused();
  feed.admin(false);
  desk.identify();
}

const box = $("token"), input = $("tokeninput"), send = $("tokensend");

function unlock() {
  input.value = "";
  wrong("");
  box.showModal();
}

// wrong shows a token error.
function wrong(why) {
  text($("tokenwrong"), why);
  $("tokenwrong").hidden = !why;
  input.setAttribute("aria-invalid", String(Boolean(why)));
}

$("unlock").addEventListener("click", unlock);
$("tokencancel").addEventListener("click", () => box.close());
box.addEventListener("close", () => { input.value = ""; });
$("tokenform").addEventListener("submit", async (e) => {
  e.preventDefault();
  const token = input.value.trim();
  if (!/^[\x21-\x7e]+$/.test(token)) {
    wrong(token ? "A token contains only letters, digits and symbols, and no spaces." : "Enter the token.");
    return;
  }
  send.disabled = true;
  try {
    if (await admits(token)) {
      setToken(token);
      box.close();
      stream.again();
      return;
    }
    wrong("Invalid token. Use one from the node's --admin-token-file, without the name that precedes it.");
  } catch (e) {
    wrong(`The token could not be verified (${e.message}). Try again.`);
  } finally { send.disabled = false; }
  input.select();
});
