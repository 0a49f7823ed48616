// The records pages work without this script. It shows the progress of a search, stops it, and copies values.
"use strict";

(() => {
  const COPIED_MS = 1500;
  // What the page shows if the search is stopped now.
  let stoppedFooter = null;
  const progress = () => document.getElementById("search-progress");

  function showReport(report) {
    const footer = report.previousElementSibling;
    stoppedFooter = footer.content;
    progress().querySelector("progress").value = report.dataset.percent;
    progress().querySelector("span").textContent = report.dataset.counts;
    progress().hidden = false;
    footer.remove();
    report.remove();
  }

  function stop() {
    window.stop();
    document.querySelectorAll(".records template[data-percent]").forEach(showReport);
    progress().hidden = true;
    const status = stoppedFooter.firstElementChild;
    document.querySelector(".records").parentElement.after(stoppedFooter);
    status.nextElementSibling.querySelector("button")?.focus();
    status.nextElementSibling.focus();
  }

  // The page may show only the beginning of a value, or an indented form, so the value is requested again.
  async function loadValue(url) {
    const response = await fetch(url, { redirect: "error" });
    if (!response.ok) throw new Error(response.statusText);
    return new Blob([await response.text()], { type: "text/plain" });
  }

  // Safari accepts a write to the clipboard only during the click, so the item gets a promise.
  async function copy(button) {
    const isInteger = document.querySelector("[name=integer-values]")?.defaultChecked;
    const value = loadValue(button.dataset.value + (isInteger ? "&integer-values=on" : ""));
    const written = navigator.clipboard.write([new ClipboardItem({ "text/plain": value })]);
    button.textContent = await written.then(() => "Copied", () => "Failed");
    setTimeout(() => (button.textContent = "Copy"), COPIED_MS);
  }

  // It runs in the capture phase, so that a click on Copy does not also expand the record.
  function onClick(event) {
    const button = event.target.closest("button");
    if (button?.matches("#search-progress button")) stop();
    if (!button?.matches(".copy-value")) return;
    event.stopPropagation();
    copy(button);
  }

  // Browsers provide the clipboard only in secure contexts.
  document.documentElement.classList.toggle("has-clipboard", Boolean(navigator.clipboard));
  document.addEventListener("click", onClick, true);
  document.addEventListener("DOMContentLoaded", () => progress()?.setAttribute("hidden", ""));
  new MutationObserver((changes) => {
    for (const node of changes.flatMap((change) => [...change.addedNodes])) {
      if (node.isConnected && node.matches?.(".records template[data-percent]")) showReport(node);
    }
  }).observe(document, { childList: true, subtree: true });
})();
