"""Refuses `--hole-punching` without a password.

The options are parsed before the password is known, so whatever starts or replaces an agent checks this afterwards.
"""

from adapters.shared.command_line import Failure
from core.config import Config


def check_hole_punching(config: Config, *, has_password: bool) -> None:
    """Raises: Failure if the option is set without a password."""
    if config.punches_holes and not has_password:
        raise Failure(
            "--hole-punching needs a password, because it opens new paths across the internet, which must be "
            "encrypted; use --secure, --join or 'weave set-password', or do without the option "
            "('weave set --unset hole-punching')"
        )
