"""Gates the activities of Temporal workers.

Add `WeirPlugin` to the worker. Then call activities with `gated`, or name them in the plugin with their `Gate`.
"""

from .._tokens import usage_of
from .._upstream import granted_upstream
from . import _exit as _exit
from ._activity import price, settle
from ._gate import Gate
from ._gated import gated
from ._plugin import WeirPlugin

__all__ = ["Gate", "WeirPlugin", "gated", "granted_upstream", "price", "settle", "usage_of"]
