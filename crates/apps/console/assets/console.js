// The pages work without this script. It updates command lines as their forms change, adds copy buttons, shows times in
// the local time zone, and refreshes live sections.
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
    const own = String(sent.get(name.replace("*", "")) ?? "").trim();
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

function copyButton(line) {
  const button = document.createElement("button");
  button.type = "button";
  button.textContent = "Copy";
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(line.querySelector("code").textContent);
    button.textContent = "Copied";
  });
  line.append(button);
}

function prepare(part) {
  for (const time of part.querySelectorAll("time")) {
    const own = new Date(time.dateTime);
    if (!isNaN(own)) {
      time.title = time.textContent;
      const local = new Date(own - own.getTimezoneOffset() * 60000);
      time.textContent = local.toISOString().replace("T", " ").replace("Z", ` ${zone(own)}`);
    }
  }
  // Browsers provide the clipboard only in secure contexts.
  if (navigator.clipboard) part.querySelectorAll(".line").forEach(copyButton);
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

async function refresh(part) {
  const isInUse = part.contains(document.activeElement) || !document.getSelection().isCollapsed;
  if (document.hidden || isInUse) return;
  const text = await fetch(part.dataset.from ?? location.href, { signal: AbortSignal.timeout(30000) }).then((response) => response.text()).catch(() => "");
  const next = new DOMParser().parseFromString(text, "text/html").getElementById(part.id);
  if (next) {
    part.replaceChildren(...next.childNodes);
    prepare(part);
  } else {
    markOutdated(part);
  }
}

document.addEventListener("input", (event) => event.target.form && follow(event.target.form));
document.addEventListener("submit", (event) => event.target.querySelectorAll("input[name=at]:not([type=hidden])").forEach(addZone));
// The whole line of a record expands it, unless the user is selecting text.
document.addEventListener("click", (event) => {
  const details = event.target.closest("details") ? null : event.target.closest(".records tr")?.querySelector("details");
  if (details && document.getSelection().isCollapsed) details.open = !details.open;
});
prepare(document);
for (const part of document.querySelectorAll("[data-fresh]")) {
  setInterval(() => refresh(part), 1000 * part.dataset.fresh);
}
