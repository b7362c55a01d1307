// The dialog in which an admin makes a change and reads the node's response.

import { el } from "./format.js";
import { button, failure } from "./pieces.js";

const dialog = document.getElementById("form");

/** field returns an input with its label and a hint. */
export function field(label, attrs, hint) {
  return el("label", null, label, el("input", { autocomplete: "off", autocapitalize: "none", spellcheck: "false", ...attrs }), hint && el("small", null, hint));
}

/** whyField returns the field for the reason, which the history keeps. */
export function whyField() { return field("Reason", { name: "why", spellcheck: "true" }, "Recorded in the history with your token's name."); }

/**
 * openForm shows a form. It sends one request at a time. After a rejection the form stays as it was typed; after a success the
 * response replaces it.
 * @param {object} spec
 * @param {string} spec.title
 * @param {Array<Node | false>} spec.fields
 * @param {string} spec.verb the label of the button that sends
 * @param {(values: Record<string, string>) => Promise<Array<Node | Node[]>>} spec.send makes the change, and returns the answer to show
 * @param {string} [spec.unanswered] advice for a request that got no answer
 * @returns {HTMLFormElement}
 */
export function openForm({ title, fields, verb, send, unanswered = "The change may have been applied: check the history before you retry." }) {
  const head = el("h2", { id: "formhead" }, title), refusal = el("div"), submit = el("button", { class: "main" }, verb);
  const form = el("form", null, head, el("div", { class: "fields" }, fields), refusal, el("menu", null, button("Cancel", () => dialog.close()), submit));
  let isSending = false;
  form.addEventListener("submit", async (e) => {
    e.preventDefault();
    if (isSending) return;
    isSending = true;
    submit.setAttribute("aria-disabled", "true"); // a disabled button would lose the focus
    refusal.replaceChildren();
    try {
      showAnswer(head, await send(Object.fromEntries(new FormData(form))));
    } catch (e) {
      refusal.replaceChildren(failure(e.status ? e : { message: `${e.message}. ${unanswered}` }));
      refusal.scrollIntoView({ block: "nearest" });
      isSending = false;
      submit.removeAttribute("aria-disabled");
    }
    dialog.dispatchEvent(new Event("sent"));
  });
  dialog.replaceChildren(form);
  dialog.showModal();
  return form;
}

/** showAnswer replaces the form, even if it was closed meanwhile. The response gets the focus, so that a second Enter does not close it. */
function showAnswer(head, content) {
  const answer = el("div", { class: "answer", role: "status", tabindex: "-1" }, content);
  dialog.replaceChildren(head, answer, el("menu", null, button("Close", (e) => { if (e.detail < 2) dialog.close(); }, { class: "main" })));
  if (!dialog.open) dialog.showModal();
  answer.focus();
}

/** onSent calls f after each request of a form. */
export function onSent(f) { dialog.addEventListener("sent", f); }

dialog.addEventListener("close", () => { if (!dialog.open) dialog.replaceChildren(); }); // a new API key must not stay in the page
