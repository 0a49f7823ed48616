// The pages work without this script. It updates command lines as their forms change, adds copy buttons, suggests names,
// shows times in the local time zone, and refreshes live sections.
"use strict";

const fields = /\{([\w*-]+)\}/g;
const dateWithoutZone = /^(\d{4})-(\d+)-(\d+)(?:[ T](\d+):(\d+)[\d:.]*)?$/;
const TYPING_PAUSE_MS = 150;

function quoted(value, name) {
  if (!value) return name.replace("*", "").toUpperCase();
  return /^[\w.\/:=,@%+-]+$/.test(value) ? value : "'" + value.replaceAll("'", "'\\''") + "'";
}

// Mirrors `fill_template` in parts/command_line.rs.
function fill(rest, value) {
  const holds = (condition) => {
    const [name, expected] = condition.slice(1).split("=");
    return condition.startsWith("?") === (expected ? value(name) === expected : Boolean(value(name)));
  };
  const optional = (_, part) => {
    const [, conditions, more] = part.match(/^([?!]\S+) (.*)$/s) ?? [];
    if (conditions) return conditions.split("&").every(holds) ? more : "";
    return [...part.matchAll(fields)].every((field) => value(field[1])) ? part : "";
  };
  return rest.replace(/\[([^\]]*)\]/g, optional).replace(fields, (_, name) => quoted(value(name), name));
}

function follow(form) {
  const sent = new FormData(form);
  const value = (name) => {
    const field = name.replace("*", "");
    const text = String(sent.get(field) ?? "");
    // A hidden field names something that exists, so its spaces are part of the name.
    const own = form.elements.namedItem(field)?.type === "hidden" ? text : text.trim();
    return name.endsWith("*") && own.includes(",") ? `[${own}]` : own;
  };
  for (const line of form.querySelectorAll("code[data-rest]")) {
    line.textContent = line.dataset.start + " " + fill(line.dataset.rest, value);
  }
  for (const line of form.querySelectorAll("code[data-from]")) requestLine(line, new URLSearchParams(sent));
}

// Until the server has responded, the line is a comment, so that an outdated command cannot be copied.
function requestLine(line, body) {
  line.textContent = "# …";
  clearTimeout(line.timer);
  const timer = setTimeout(async () => {
    const response = await fetch(line.dataset.from, { method: "POST", body, redirect: "error" }).catch(() => null);
    const text = response?.ok ? await response.text() : "# The command could not be loaded. Reload the page to see why.";
    if (line.timer === timer) line.textContent = text;
  }, TYPING_PAUSE_MS);
  line.timer = timer;
}

// The browser's zone at a time, such as +09:00.
function zone(time) {
  const minutes = -time.getTimezoneOffset();
  return (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60000).toISOString().slice(11, 16);
}

// Times are shown in the browser's zone, so a time that the user enters without a zone is in that zone too.
function addZone(input) {
  const [text, year, month, day, hour = 0, minute = 0] = input.value.trim().match(dateWithoutZone) ?? [];
  const time = new Date(year, month - 1, day, hour, minute);
  if (!isNaN(time)) input.value = `${text} ${zone(time)}`;
}

// A picked date also selects the option "time", without which the form would not use it.
function copyPickedDate(picker) {
  picker.form.elements.namedItem(picker.dataset.fills).value = picker.value.replace("T", " ");
  const option = picker.form.querySelector("option[value=time]");
  if (option && picker.value) option.selected = true;
}

// A cluster can have too many names for a page, so the server returns those that match. A list in the form can choose
// their kind.
function suggestNames(input) {
  clearTimeout(input.timer);
  const timer = setTimeout(async () => {
    const chosen = input.dataset.names === "resources" ? `${input.form.elements.kind.value.toLowerCase()}s` : input.dataset.names;
    const response = await fetch(`/names/${chosen}?find=${encodeURIComponent(input.value)}`, { redirect: "error" }).catch(() => null);
    const names = response?.ok ? await response.json() : [];
    if (input.timer !== timer) return;
    if (!input.list) {
      const list = Object.assign(document.createElement("datalist"), { id: `names-${timer}` });
      input.form.append(list);
      input.setAttribute("list", list.id);
    }
    input.list.replaceChildren(...names.map((name) => new Option(name)));
  }, TYPING_PAUSE_MS);
  input.timer = timer;
}

function addRow(button) {
  const row = button.previousElementSibling.cloneNode(true);
  row.querySelectorAll("input").forEach((input) => (input.value = ""));
  button.before(row);
  row.querySelector("input").focus();
}

function copyButton(line) {
  if (!line.querySelector("code") || line.querySelector("button")) return;
  const button = document.createElement("button");
  button.type = "button";
  button.textContent = "Copy";
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(line.querySelector("code").textContent);
    button.textContent = "Copied";
  });
  line.append(button);
}

// The text ends in UTC once it has arrived completely, and until it is converted.
function showLocalTime(time) {
  const own = new Date(time.dateTime);
  if (isNaN(own) || !time.textContent.endsWith(" UTC")) return;
  time.title = time.textContent;
  const local = new Date(own - own.getTimezoneOffset() * 60000);
  time.textContent = local.toISOString().replace("T", " ").replace("Z", ` ${zone(own)}`);
}

// Records are streamed, and a live view never ends, so each node is prepared when it arrives.
function prepare(node) {
  const element = node instanceof Element ? node : node.parentElement;
  if (!element?.isConnected) return;
  const find = (selector) => [element.closest(selector), ...element.querySelectorAll(selector)].filter(Boolean);
  find("time").forEach(showLocalTime);
  // Browsers provide the clipboard only in secure contexts.
  if (navigator.clipboard) find(".line").forEach(copyButton);
}

// A section that could not be refreshed must not keep reporting a healthy state.
function markOutdated(part) {
  if (part.querySelector(".outdated")) return;
  const warning = document.createElement("p");
  warning.className = "trouble outdated";
  warning.textContent = "This page could not be refreshed, so it may be outdated. Reload it to see why.";
  part.querySelector(".well")?.remove();
  part.prepend(warning);
}

// Identifies a control across refreshes. A button includes its form's fields, so the focus never moves to the button of
// another row.
function identity(control) {
  const fields = control.form ? [...new FormData(control.form)].filter(([name]) => name !== "form-number") : [];
  return JSON.stringify([control.tagName, control.getAttribute("href"), fields]);
}

// Replaces the content of a section, and keeps the keyboard focus and the positions of scrolled tables.
function replaceContent(part, next) {
  const focused = part.contains(document.activeElement) ? identity(document.activeElement) : null;
  const sameControls = () => [...part.querySelectorAll("a, button, [tabindex]")].filter((control) => identity(control) === focused);
  const index = sameControls().indexOf(document.activeElement);
  const positions = [...part.querySelectorAll(".scrolls")].map((table) => table.scrollLeft);
  part.replaceChildren(...next.childNodes);
  part.querySelectorAll(".scrolls").forEach((table, number) => (table.scrollLeft = positions[number] ?? 0));
  if (!focused) return;
  const control = sameControls()[index];
  if (!control) part.tabIndex = -1;
  (control ?? part).focus({ preventScroll: true });
}

// A refresh would clear the selection before the user can copy it.
function hasSelection(part) {
  const selection = document.getSelection();
  return !selection.isCollapsed && selection.containsNode(part, true);
}

async function refresh(part) {
  if (document.hidden || hasSelection(part)) return;
  const response = await fetch(part.dataset.from ?? location.href, { signal: AbortSignal.timeout(30000) }).catch(() => null);
  if (response?.redirected && new URL(response.url).pathname === "/login") {
    return location.assign("/login?to=" + encodeURIComponent(location.pathname + location.search));
  }
  const text = (await response?.text().catch(() => "")) ?? "";
  const next = new DOMParser().parseFromString(text, "text/html").getElementById(part.id);
  if (!next) markOutdated(part);
  else if (!hasSelection(part)) replaceContent(part, next);
}

function keepFresh(part) {
  const status = document.createElement("p");
  status.className = "paused";
  status.role = "status";
  part.after(status);
  document.addEventListener("selectionchange", () => {
    const text = hasSelection(part) ? "Updates are paused while text is selected." : "";
    if (status.textContent !== text) status.textContent = text;
  });
  const schedule = () => setTimeout(() => refresh(part).finally(schedule), 1000 * part.dataset.fresh);
  schedule();
}

document.addEventListener("input", (event) => event.target.form && follow(event.target.form));
document.addEventListener("submit", (event) => event.target.querySelectorAll("input[name=at]:not([type=hidden])").forEach(addZone));
document.addEventListener("input", (event) => event.target.dataset.fills && copyPickedDate(event.target));
for (const type of ["focusin", "input"]) document.addEventListener(type, (event) => event.target.dataset?.names && suggestNames(event.target));
document.addEventListener("click", (event) => event.target.dataset?.adds && addRow(event.target));
// The whole line of a record expands it, unless the user is selecting text.
document.addEventListener("click", (event) => {
  const details = event.target.closest("details, a") ? null : event.target.closest(".records tr")?.querySelector("details");
  if (details && document.getSelection().isCollapsed) details.open = !details.open;
});
new MutationObserver((changes) => {
  for (const change of changes) (change.type === "childList" ? change.addedNodes : [change.target]).forEach(prepare);
}).observe(document, { childList: true, characterData: true, subtree: true });
document.addEventListener("DOMContentLoaded", () => document.querySelectorAll("[data-fresh]").forEach(keepFresh));
