// Live updates, the log of an agent, and small conveniences. Text of users reaches the page only as `textContent`, or
// escaped by the node.
"use strict";

(() => {
  const RETRY_MS = 3000;
  // Without an event for this long, the page is marked as out of date.
  const STALE_MS = 20000;
  const LOG_LINES_MAX = 1000;
  const find = (selector) => document.querySelector(selector);
  const announce = (text) => (find("#announcement").textContent = text);

  // A stream that is open only while the page is visible and not paused, so that a hidden tab causes no load.
  const streams = [];
  let isPaused = false;

  function watch(url, listeners) {
    let source, retry;
    const sync = () => {
      clearTimeout(retry);
      if (document.hidden || isPaused) {
        source?.close();
        source = undefined;
        return;
      }
      if (source) return;
      source = new EventSource(url);
      for (const [name, listener] of Object.entries(listeners)) {
        source.addEventListener(name, (event) => listener(event.data && JSON.parse(event.data), source));
      }
      source.addEventListener("ended", () => {
        source.close();
        location.reload();
      });
      // A browser gives up after an error status, so all errors are retried here.
      source.addEventListener("error", () => {
        source.close();
        source = undefined;
        retry = setTimeout(sync, RETRY_MS);
      });
    };
    streams.push(sync);
    sync();
  }

  document.addEventListener("visibilitychange", () => streams.forEach((sync) => sync()));

  function watchSections(control) {
    const [status, button] = control.children;
    const outdated = find("#outdated");
    let stale, ageing;
    let shownAt = Date.now();
    const showAge = () => {
      const seconds = Math.round((Date.now() - shownAt) / 1000);
      const age = seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} minutes`;
      outdated.firstElementChild.textContent = `${age} ago, at ${new Date(shownAt).toISOString().slice(11, 19)}`;
    };
    const report = (text, isCurrent) => {
      outdated.hidden = isCurrent;
      clearInterval(ageing);
      if (!isCurrent) {
        showAge();
        ageing = setInterval(showAge, 1000);
      }
      if (status.textContent !== text) status.textContent = text;
      document.body.classList.toggle("stale", !isCurrent);
      clearTimeout(stale);
      if (isCurrent && !isPaused) stale = setTimeout(() => report("Out of date: the node does not answer", false), STALE_MS);
    };
    control.hidden = false;
    button.addEventListener("click", () => {
      isPaused = !isPaused;
      button.textContent = isPaused ? "Resume" : "Pause";
      if (outdated.hidden) report(isPaused ? "Paused" : "Live", true);
      streams.forEach((sync) => sync());
    });
    const shown = new Map();
    watch(location.pathname + location.search, {
      // A page that is out of date stays so until its sections arrive.
      open: () => outdated.hidden && report("Live", true),
      error: () => report("Out of date: the node cannot be reached", false),
      trouble: (detail) => report(`Out of date: ${detail}`, false),
      sections: async (sections) => {
        const problems = find("#problems-title")?.textContent;
        for (const [id, text] of Object.entries(sections)) {
          const target = document.getElementById(id);
          if (!target || shown.get(id) === text) continue;
          shown.set(id, text);
          const focused = target.contains(document.activeElement) && document.activeElement.getAttribute("href");
          await htmx.swap({ text, target, swap: "outerMorph", sourceElement: target });
          // The row of a link with the focus may have moved.
          if (focused && document.activeElement.getAttribute("href") !== focused) {
            [...document.querySelectorAll(`#${id} a`)].find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
          }
        }
        if (find("#problems-title")?.textContent !== problems) announce(find("#problems-title").textContent);
        document.dispatchEvent(new Event("redraw"));
        shownAt = Date.now();
        report(isPaused ? "Paused" : "Live", true);
      },
    });
  }

  function watchLog(log) {
    const part = (tag, text, className) => Object.assign(document.createElement(tag), { textContent: text, className });
    watch(log.dataset.log, {
      // Each connection starts with the stored lines.
      open: () => log.replaceChildren(),
      trouble: (detail, source) => {
        source.close();
        log.replaceChildren(part("div", detail, "plain"));
      },
      log: (line) => {
        const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
        const row = part("div", "", "");
        const tone = { error: "bad", warn: "warning", node: "warning" }[line.level] ?? "plain";
        row.append(part("time", line.at.slice(0, 23).replace("T", " "), ""), " ", part("span", line.level.padEnd(5), tone), " ");
        if (line.entity) row.append(part("bdi", `[${line.entity}]`, ""), " ");
        // These characters change the direction of reading, so that a text can look like another.
        row.append(part("bdi", line.text.replace(/[\u202a-\u202e\u2066-\u2069]/g, (mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`), ""));
        if (line.trace) {
          row.append(" ", Object.assign(part("a", "trace", ""), { href: `/console/traces/${encodeURIComponent(line.trace)}` }));
          // One stop of the tab key for all lines of a trace.
          if (log.lastElementChild?.lastElementChild.href === row.lastElementChild.href) row.lastElementChild.tabIndex = -1;
        }
        // The lines of several nodes arrive in any order.
        row.dataset.at = line.at;
        let earlier = log.lastElementChild;
        while (earlier && earlier.dataset.at > line.at) earlier = earlier.previousElementSibling;
        if (earlier) earlier.after(row);
        else log.prepend(row);
        if (log.childElementCount > LOG_LINES_MAX) log.firstElementChild.remove();
        if (isAtEnd) log.scrollTop = log.scrollHeight;
      },
    });
  }

  function useLink() {
    const form = find('form[action="/console/sign-in/link"]');
    if (!form || location.hash.length < 40) return;
    form.elements.token.value = location.hash.slice(1);
    history.replaceState(null, "", location.pathname);
    form.submit();
  }

  function offerThemes(button) {
    const root = document.documentElement;
    const isDark = () => (root.dataset.theme || (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "")) === "dark";
    const label = () => (button.textContent = isDark() ? "Light theme" : "Dark theme");
    button.hidden = false;
    label();
    button.addEventListener("click", () => {
      root.dataset.theme = isDark() ? "light" : "dark";
      label();
      document.dispatchEvent(new Event("redraw"));
      localStorage.setItem("theme", root.dataset.theme);
    });
  }

  document.addEventListener("click", async ({ target }) => {
    if (!target.matches("[data-copy]")) return;
    await navigator.clipboard.writeText(target.previousElementSibling.textContent);
    target.textContent = "Copied";
    announce("Copied");
    setTimeout(() => (target.textContent = "Copy"), 1500);
  });
  document.addEventListener("keydown", (event) => {
    if (event.key !== "k" || !(event.ctrlKey || event.metaKey) || !find("#find")) return;
    event.preventDefault();
    find("#find").focus();
  });
  document.addEventListener("htmx:after:swap", ({ target }) => {
    if (target.matches?.("form")) announce(find("#answer .note")?.textContent ?? "");
  });
  document.addEventListener("htmx:error", () => {
    const note = find("#answer .note");
    if (note) announce(Object.assign(note, { className: "note bad", textContent: "The node cannot be reached." }).textContent);
  });
  addEventListener("hashchange", useLink);

  useLink();
  offerThemes(find("#theme"));
  if (find("#live")) watchSections(find("#live"));
  if (find("[data-log]")) watchLog(find("[data-log]"));
})();
