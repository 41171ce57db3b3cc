// Reloads the page if a module failed to load. A browser aborts its requests when its machine's network changes, which
// happens whenever a container starts there. This is a classic script, so that it listens before the modules are
// requested.

const WAIT_MS = 1000;

addEventListener(
  "error",
  (event) => {
    if (event.target instanceof HTMLScriptElement || event.target instanceof HTMLLinkElement)
      setTimeout(() => location.reload(), WAIT_MS);
  },
  true,
);
