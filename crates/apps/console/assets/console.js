// The pages work without this script. It keeps command lines in step with their forms, copies them, shows times by the reader's clock, and
// refreshes what changes by itself.
"use strict";

const fields = /\{([^}]*)\}/g;

function quoted(value, name) {
  if (!value) return name.replace("*", "").toUpperCase();
  return /^[\w.\/:=,@%+-]+$/.test(value) ? value : "'" + value.replaceAll("'", "'\\''") + "'";
}

// As `fill` in parts/line.rs.
function fill(rest, value) {
  const optional = (_, part) => {
    const [, mark, name, more] = part.match(/^([?!])(\S+) (.*)$/s) ?? [];
    if (mark) return (mark === "?") === Boolean(value(name)) ? more : "";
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
      time.textContent = own.toLocaleString();
    }
  }
  // Browsers offer the clipboard to safe pages only.
  if (navigator.clipboard) part.querySelectorAll(".line").forEach(copyButton);
}

async function refresh(part) {
  const isRead = part.contains(document.activeElement) || !document.getSelection().isCollapsed;
  if (document.hidden || isRead) return;
  const answer = await fetch(location.href).catch(() => null);
  if (!answer?.ok) return;
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  const next = page.getElementById(part.id);
  if (next) {
    part.replaceChildren(...next.childNodes);
    prepare(part);
  }
}

document.addEventListener("input", (event) => event.target.form && follow(event.target.form));
prepare(document);
for (const part of document.querySelectorAll("[data-fresh]")) {
  setInterval(() => refresh(part), 1000 * part.dataset.fresh);
}
