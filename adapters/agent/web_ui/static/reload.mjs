// Loads the page again if a part of it did not arrive: a browser drops its requests when the network of its machine changes,
// as it does whenever a container starts there. An ordinary script, so that it listens before the modules are asked for.

const WAIT_MS = 1000;

addEventListener(
  "error",
  (event) => {
    if (event.target instanceof HTMLScriptElement || event.target instanceof HTMLLinkElement)
      setTimeout(() => location.reload(), WAIT_MS);
  },
  true,
);
