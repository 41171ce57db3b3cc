"""A process is signalled and awaited through its pidfd."""

import select
import signal
import subprocess

import pytest

from adapters.shared.pidfd import pidfd_open, pidfd_send_signal
from tests.support.timeouts import UNIT_TIMEOUT_S


def test_process_is_killed_and_cannot_be_signalled_once_it_is_gone() -> None:
    with subprocess.Popen(("cat",), stdin=subprocess.PIPE) as process, open(pidfd_open(process.pid), "rb") as pidfd:
        pidfd_send_signal(pidfd.fileno(), signal.SIGKILL)
        assert select.select([pidfd], [], [], UNIT_TIMEOUT_S)[0]
        assert process.wait() == -signal.SIGKILL
        with pytest.raises(ProcessLookupError):
            pidfd_send_signal(pidfd.fileno(), signal.SIGKILL)
