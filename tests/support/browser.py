"""Controls a headless Chromium through the DevTools protocol, for tests and benchmarks of the web UI.

The protocol runs over a pipe (`--remote-debugging-pipe`) instead of a TCP port, so the browser can run in any network
namespace.

Source: https://chromedevtools.github.io/devtools-protocol/
"""

import base64
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

PROGRAM = "chromium"
TIMEOUT_S = 60.0
READ_SIZE = 1 << 20
POLL_S = 0.05
OPTIONS = (
    "--headless",
    "--no-sandbox",  # Tests run as root, and the browser opens only our own pages.
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-extensions",
    "--disable-background-networking",
    "--disable-component-update",
    "--force-color-profile=srgb",
    "--remote-debugging-pipe",
)


class BrowserError(Exception):
    """The browser failed or timed out. The message gives the reason."""


def find() -> str | None:
    """Return the path of Chromium, or None if it is not installed."""
    return shutil.which(PROGRAM)


class Browser:
    """A browser, of which one tab is controlled."""

    def __init__(self, *, size: tuple[int, int] = (1280, 800), prefix: Sequence[str] = ()) -> None:
        """Start the browser. `prefix` is a command prefix, such as `ip netns exec NAME`. Raises: BrowserError."""
        program = find()
        if program is None:
            raise BrowserError(f"{PROGRAM} is missing; './setup.sh VENV test' installs it")
        self.console: list[str] = []
        """The page's console messages and errors, including Content Security Policy violations."""
        self._home = tempfile.TemporaryDirectory(prefix="weave-page-", ignore_cleanup_errors=True)
        commands, self._to = os.pipe()
        self._from, responses = os.pipe()
        options = (*OPTIONS, f"--window-size={size[0]},{size[1]}", f"--user-data-dir={self._home.name}", "about:blank")
        # Chromium reads commands from file descriptor 3 and writes responses to 4.
        redirect = f'exec 3<&{commands} 4>&{responses} && exec "$@"'
        self._process = subprocess.Popen(
            (*prefix, "/bin/bash", "-c", redirect, "bash", program, *options),
            pass_fds=(commands, responses),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        os.close(commands)
        os.close(responses)
        self._rest = b""
        self._last_id = 0
        self._session = ""
        self._replies: dict[int, Mapping[str, Any]] = {}
        self._events: list[Mapping[str, Any]] = []
        pages = self._call("Target.getTargets")["targetInfos"]
        target = next(page["targetId"] for page in pages if page["type"] == "page")
        self._session = self._call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self._call(f"{domain}.enable")

    def __enter__(self) -> Browser:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the browser and all its processes."""
        os.close(self._to)
        try:
            self._process.wait(5)
        except subprocess.TimeoutExpired:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        os.close(self._from)
        self._home.cleanup()

    def open(self, url: str) -> None:
        """Navigate to a URL, and wait until the page has loaded. Raises: BrowserError."""
        self.console.clear()
        answer = self._call("Page.navigate", url=url)
        if answer.get("errorText"):
            raise BrowserError(f"{url}: {answer['errorText']}")
        self.wait_for("document.readyState === 'complete'")

    def open_other_tab(self, url: str) -> str:
        """Open a URL in a further tab, and return the tab's ID. Raises: BrowserError."""
        return str(self._call("Target.createTarget", url=url, background=True)["targetId"])

    def close_other_tab(self, tab: str) -> None:
        """Close a tab that `open_other_tab` has opened. Raises: BrowserError."""
        self._call("Target.closeTarget", targetId=tab)

    def block(self, *urls: str) -> None:
        """Block requests for URLs that match these patterns, replacing any earlier patterns."""
        self._call("Network.enable")
        self._call("Network.setBlockedURLs", urls=urls)

    def evaluate(self, expression: str) -> Any:  # Any: the type depends on the expression.
        """Evaluate a JavaScript expression, await it if it is a promise, and return its value. Raises: BrowserError."""
        response = self._call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in response:
            raise BrowserError(f"{expression}: {response['exceptionDetails']}")
        return response["result"].get("value")

    def wait_for(self, expression: str, timeout_s: float = TIMEOUT_S) -> Any:  # Any: as in `evaluate`.
        """Poll an expression until it is truthy, and return its value. Raises: BrowserError."""
        deadline = time.monotonic() + timeout_s
        while not (value := self.evaluate(expression)):
            if time.monotonic() > deadline:
                raise BrowserError(f"timed out after {timeout_s:g} s: {expression}; console: {self.console}")
            time.sleep(POLL_S)
        return value

    def press(self, key: str) -> None:
        """Press and release a key, given its `KeyboardEvent.key` name."""
        text = {"Enter": "\r", " ": " "}.get(key, key if len(key) == 1 else "")
        code = {"Enter": 13, "Escape": 27, "Tab": 9}.get(key, 37 + ARROWS.index(key) if key in ARROWS else 0)
        about = {"key": key, "windowsVirtualKeyCode": code, "code": key}
        self._call("Input.dispatchKeyEvent", type="keyDown", **about, **({"text": text} if text else {}))
        self._call("Input.dispatchKeyEvent", type="keyUp", **about)

    def click(self, x: float, y: float) -> None:
        """Click at a position in the viewport."""
        for kind in ("mousePressed", "mouseReleased"):
            self._call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def device(self, width: int, height: int, *, is_phone: bool = False, ratio: float = 1.0) -> None:
        """Emulate a screen of the given size."""
        self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=ratio, mobile=is_phone
        )

    def colours(self, scheme: str) -> None:
        """Set the preferred colour scheme to `light` or `dark`."""
        self._call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def reduce_motion(self) -> None:
        """Turn animations off. On a busy machine, the compositor's high-priority thread starves the page's scripts."""
        self._call("Emulation.setEmulatedMedia", features=[{"name": "prefers-reduced-motion", "value": "reduce"}])

    def screenshot(self, path: Path) -> None:
        """Save a screenshot of the viewport as a PNG file."""
        path.write_bytes(base64.b64decode(self._call("Page.captureScreenshot", format="png")["data"]))

    def processes(self) -> tuple[int, ...]:
        """Return the PIDs of all processes in the browser's process group."""
        numbers = [int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit()]
        return tuple(number for number in numbers if _group_of(number) == self._process.pid)

    def _call(self, method: str, **parameters: object) -> Mapping[str, Any]:
        self._last_id += 1
        number = self._last_id
        message: dict[str, object] = {"id": number, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        os.write(self._to, json.dumps(message).encode() + b"\0")
        self._read_until(lambda: number in self._replies, method)
        reply = self._replies.pop(number)
        if "error" in reply:
            raise BrowserError(f"{method}: {reply['error']}")
        result: Mapping[str, Any] = reply["result"]
        return result

    def _read_until(self, is_done: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not is_done():
            ready, _, _ = select.select([self._from], [], [], max(0.0, deadline - time.monotonic()))
            data = os.read(self._from, READ_SIZE) if ready else b""
            if not data:
                raise BrowserError(
                    f"{PROGRAM} {'has exited' if ready else f'did not respond for {TIMEOUT_S:g} s'}: {what}"
                )
            *messages, self._rest = (self._rest + data).split(b"\0")
            for message in messages:
                self._take(json.loads(message))

    def _take(self, message: Mapping[str, Any]) -> None:
        if "id" in message:
            self._replies[message["id"]] = message
        elif message["method"] == "Log.entryAdded":
            entry = message["params"]["entry"]
            self.console.append(f"{entry['level']}: {entry['text']} {entry.get('url', '')}")
        elif message["method"] == "Runtime.consoleAPICalled":
            text = " ".join(str(item.get("value", item.get("description", ""))) for item in message["params"]["args"])
            self.console.append(f"{message['params']['type']}: {text}")
        elif message["method"] == "Runtime.exceptionThrown":
            details = message["params"]["exceptionDetails"]
            self.console.append(f"exception: {details['text']} {details.get('exception', {}).get('description', '')}")


def _group_of(pid: int) -> int:
    """Return the process group ID of a process, or 0 if it has exited."""
    try:
        return os.getpgid(pid)
    except ProcessLookupError:
        return 0


ARROWS = ("ArrowLeft", "ArrowUp", "ArrowRight", "ArrowDown")
"""In the order of their key codes, starting at 37."""
