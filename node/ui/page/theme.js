/** Light or dark as it was chosen, before anything is painted. No module, since those wait for the document; the button is in `start.js`. */
try {
  const chosen = localStorage.getItem('vivace.theme');
  if (chosen === 'light' || chosen === 'dark') document.documentElement.dataset.theme = chosen;
} catch {
  // Without storage nothing was chosen.
}
