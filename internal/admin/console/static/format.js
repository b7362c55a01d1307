// Formatting and DOM helpers. Cluster data always becomes text nodes, never markup.

const SVG = "http://www.w3.org/2000/svg";

/** el returns a new element with attributes and children; strings become text. */
export function el(tag, attrs, ...children) { return fill(document.createElement(tag), attrs, children); }

/** svg is el for SVG. */
export function svg(tag, attrs, ...children) { return fill(document.createElementNS(SVG, tag), attrs, children); }

function fill(node, attrs, children) {
  for (const [name, value] of Object.entries(attrs || {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name === "on") for (const [event, f] of Object.entries(value)) node.addEventListener(event, f);
    else node.setAttribute(name, value === true ? "" : String(value));
  }
  node.append(...children.flat(Infinity).filter((c) => c !== undefined && c !== null && c !== false).map((c) => (c instanceof Node ? c : String(c))));
  return node;
}

/** text updates a node's text if it changed. */
export function text(node, value) { if (node.textContent !== value) node.textContent = value; }

/** color sets the background without a style attribute, which the CSP forbids. */
export function color(node, c) { node.style.background = c; return node; }

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

/** num formats a whole number. */
export function num(n) { return whole.format(n || 0); }

/** exact formats an integer or a dollar string. Money is never rounded by a Number. */
export function exact(n) {
  if (typeof n !== "string") return num(n);
  const [, sign, dollars, rest] = /^(-?)(\d*)(.*)$/s.exec(n);
  return `${sign}$${whole.format(BigInt(dollars))}${rest}`;
}

/** brief is exact, but truncates amounts of a dollar or more to cents. */
export function brief(n) { return exact(typeof n === "string" ? n.replace(/^(-?[1-9]\d*\.\d\d)\d+$/, "$1") : n); }

/** rate formats a per-second rate with its significant digits. */
export function rate(n) {
  if (!(n > 0)) return "0";
  if (n < 9.95) return n.toFixed(1);
  if (n < 99_999.5) return num(n);
  if (n < 999_950) return (n / 1e3).toFixed(0) + "k";
  return (n / 1e6).toFixed(n < 9.95e6 ? 2 : 1) + "M";
}

const never = 9e18;

/** span formats a duration of ns nanoseconds. */
export function span(ns) {
  if (ns >= never) return "never";
  const s = ns / 1e9;
  if (s < 0.001) return `${Math.max(0, Math.round(ns / 1e3))} µs`;
  if (s < 1) return `${Math.round(s * 1e3)} ms`;
  if (s < 10) return `${s.toFixed(1)} s`;
  if (s < 90) return `${Math.round(s)} s`;
  if (s < 5400) return `${Math.floor(s / 60)} min`;
  if (s < 172_800) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86_400)} d ${Math.floor((s % 86_400) / 3600)} h`;
}

/** clock formats a time of day. */
export function clock(at) { return new Date(at).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit", hour12: false }); }

/** short truncates a long name. */
export function short(s, most) { return s.length > most ? s.slice(0, most - 1) + "…" : s; }

/** shortName drops the middle of a long node name, because the pods of one deployment differ only at the end. */
export function shortName(s, most) { return s.length > most ? short(s, most - 5) + s.slice(-5) : s; }

/** nodeName returns a node's name on one line, with the full name as a tooltip. */
export function nodeName(id, most = 20) { return el("span", { class: "id", title: id }, shortName(id, most)); }

/** visible escapes invisible characters, since keys are untrusted bytes. */
export function visible(key) {
  return key.replace(/[\u0000-\u001f\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

const dates = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", year: "numeric", hour: "2-digit", minute: "2-digit", timeZoneName: "short" });

/** date formats a day and a time in the reader's zone. */
export function date(at) { return dates.format(new Date(at)); }

/** sentence returns a message of the node with a capital letter and a full stop. */
export function sentence(s) { return visible(s).replace(/^[a-z]+ /, (word) => word[0].toUpperCase() + word.slice(1)).replace(/[^.?!]$/, "$&."); }

/**
 * patch makes the children of node equal to those given. It keeps the elements that are there, so that the focus, a selection
 * and a click that is in progress survive. Of all handlers it copies only onclick.
 * @param {Element} node
 * @param {Node[]} children
 */
export function patch(node, children) {
  children.forEach((next, at) => {
    const old = node.childNodes[at];
    if (!old) node.append(next);
    else if (old.nodeName !== next.nodeName) old.replaceWith(next);
    else if (old instanceof Text) text(old, next.textContent);
    else {
      for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      old.onclick = next.onclick;
      patch(old, [...next.childNodes]);
    }
  });
  while (node.childNodes.length > children.length) node.lastChild.remove();
}

const hues = ["#138a8f", "#e2a02e", "#6879d6", "#cf5f5b", "#58a55c", "#b07cc0", "#3f9be0", "#c98a4b", "#8a9a2c", "#d4739a", "#5d7f95", "#a3683f"];
const given = new Map();

/** hue returns a member's color, which is stable across membership changes. */
export function hue(id) {
  if (!given.has(id)) given.set(id, hues[given.size % hues.length]);
  return given.get(id);
}
