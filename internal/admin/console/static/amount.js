// Amounts as a number and a period, instead of the syntax of limits.

import { el, exact } from "./format.js";
import { field } from "./form.js";
import { unit } from "./pieces.js";

const rates = { "/s": "per second", "/m": "per minute", "/h": "per hour", "/d": "per day" };

/** parse splits an amount at its number and its ban. It returns undefined for deny and unlimited. */
function parse(amount) { return /^(?<kind>[a-z]+ |)(?<number>\d[\d.]*)(?<rest>.*?)(?<ban> ban .*|)$/.exec(amount)?.groups; }

/** periodText formats what follows the number of an amount. */
function periodText({ kind, rest }) {
  if (!rest) return kind === "quota " ? "in total" : "at a time";
  return rest.replace(/^\/\S+/, (per) => rates[per] || `per ${per.slice(1)}`).trim() + (kind && kind !== "quota " ? ` (${kind.trim()})` : "");
}

/** suffixText is periodText with the ban. */
function suffixText(a) { return periodText(a) + (a.ban && `,${a.ban}`); }

/** amountText formats an amount of the named unit, such as "$25.00 per month". */
export function amountText(amount, unitName) {
  const a = parse(amount);
  if (!a) return { deny: "Blocked", unlimited: "Unlimited" }[amount] || amount;
  return `${exact(unitName === "usd" ? a.number : Number(a.number))} ${suffixText(a)}`;
}

/** periods returns the period labels by template (# is the number). The first keeps the current period, and all keep the ban. */
function periods(amounts) {
  const known = amounts.map(parse).filter(Boolean), all = new Map();
  const add = (a) => all.set(`${a.kind}#${a.rest}${a.ban}`, suffixText(a));
  if (new Set(known.map(suffixText)).size !== 1) all.set("#", "as in the policy");
  known.forEach(add);
  for (const { kind, rest, ban } of known) {
    const zone = / in \S+/.exec(rest)?.[0] || "";
    if (kind === "quota ") [...["day", "week", "month"].map((p) => ` per ${p}${zone}`), ""].forEach((rest) => add({ kind, rest, ban }));
    else if (kind === "sliding ") ["1m", "1h", "1d"].forEach((p) => add({ kind, rest: ` per ${p}`, ban }));
    else if (rest.startsWith("/")) Object.keys(rates).forEach((rest) => add({ kind, rest, ban }));
  }
  return all.set("", "custom syntax");
}

/**
 * amountFields returns the fields for a new amount, which readAmount reads.
 * @param {import("./change.js").Target} target
 */
export function amountFields(target) {
  const isMoney = target.unit === "usd", number = field(`Amount in ${unit(target.unit)}`, { name: "amount", required: true }, " ");
  const select = el("select", { name: "period", on: { change: adapt } }, [...periods(target.amounts)].map(([value, label]) => el("option", { value }, label)));
  function adapt() {
    const isCustom = select.value === "", example = isMoney ? "Such as 1500 or 0.25" : "A whole number";
    Object.assign(number.querySelector("input"), isCustom ? { pattern: ".*", inputMode: "text", title: "" }
      : { pattern: isMoney ? " *\\d+(\\.\\d+)? *" : " *\\d+ *", inputMode: "decimal", title: example });
    number.querySelector("small").textContent = isCustom ? "Such as quota 500 per month from day 15"
      : target.amounts.length === 1 ? `Currently ${amountText(target.amounts[0], target.unit)}` : example;
  }
  adapt();
  return [number, el("label", null, "Period", select)];
}

/** readAmount returns the amount in the values of a form, in the syntax of limits. */
export function readAmount(values) { return (values.period || "#").replace("#", () => values.amount.trim()); }
