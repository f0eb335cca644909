// Applies the chosen theme before the page is drawn. Without a choice, the system's applies.
"use strict";

try {
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
} catch {
  // The browser permits no storage.
}
