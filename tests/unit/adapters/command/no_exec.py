"""A replacement for `os.execve`, which would end the test process."""


class ExecCalled(Exception):
    """Raised instead of an exec; carries the arguments that follow the interpreter's path."""


def exec_program(_path: str, args: tuple[str, ...], _env: object) -> None:
    raise ExecCalled(*args[1:])
