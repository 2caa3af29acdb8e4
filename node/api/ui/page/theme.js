/** Applies the chosen theme before the first paint. Not a module, since modules are deferred; the button is in `start.js`. */
try {
  const chosen = localStorage.getItem('vivace.theme');
  if (chosen === 'light' || chosen === 'dark') document.documentElement.dataset.theme = chosen;
} catch {
  // Without local storage, the default theme applies.
}
