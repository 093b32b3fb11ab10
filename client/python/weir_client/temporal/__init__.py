"""Gates the activities of Temporal workers. Needs Python 3.11, as Temporal's SDK does.

Add `WeirPlugin` to the worker. Then call activities with `gated`, or name them in the plugin with their `Gate`.
"""

from ._gate import Gate
from ._gated import gated
from ._plugin import WeirPlugin
from ._usage import settle, usage_of

__all__ = ["Gate", "WeirPlugin", "gated", "settle", "usage_of"]
