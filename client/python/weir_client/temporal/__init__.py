"""Gates the activities of Temporal workers.

Add `WeirPlugin` to the worker. Then call activities with `gated`, or name them in the plugin with their `Gate`.
"""

from .._tokens import usage_of
from .._upstream import granted_upstream
from ._activity import price, settle
from ._gate import Gate
from ._plugin import WeirPlugin
from ._workflow import gated

__all__ = ["Gate", "WeirPlugin", "gated", "granted_upstream", "price", "settle", "usage_of"]
