"""The defaults that the agent, the commands and other programs on the host share, with one module per subject.

Import them from this package. Its modules hold only constants and import nothing, so that commands start quickly.
"""

from core.defaults.device_names import *
from core.defaults.dns import *
from core.defaults.docker import *
from core.defaults.ip_range import *
from core.defaults.ipsec_rekey import *
from core.defaults.mtu import *
from core.defaults.paths import *
from core.defaults.ports import *
