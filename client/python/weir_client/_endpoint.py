"""Whether an HTTP library's exception is about a request to a provider. TypeScript and Go judge URLs alike."""

import re
from contextlib import suppress
from fnmatch import fnmatchcase
from operator import attrgetter
from urllib.parse import urlsplit

from ._common import HOSTS

_LIBRARIES = ("httpx", "httpx2", "requests", "aiohttp", "urllib")
# Where their exceptions keep the URL.
_URLS = (attrgetter("request.url"), attrgetter("request_info.url"), attrgetter("url"))
_HOSTS = [pattern for pattern, profile in HOSTS if profile != "github"]
_PATHS = re.compile(
    # The work that follows the root of a model's API. Any service may have a path `/responses`.
    r"/(v1(/audio|/images)?|chat|openai)/"
    r"(completions|responses|embed(dings)?|moderations|ocr|rerank|speech|generations|tokenize)/*$"
    # The paths of Azure, Gemini, Bedrock and Cloudflare that name a model.
    r"|/openai/deployments/[^/]*/|/(models|tunedModels)/.*:[^:]*(Contents?|[Pp]redict[^:]*)$"
    r"|/model/.*/(converse|invoke)[^/]*$|/ai/run/"
)


def is_about_provider(error: BaseException) -> bool:
    """True if the exception has a URL whose host or path is recognizably that of a provider of models."""
    if not any(kind.__module__.partition(".")[0] in _LIBRARIES for kind in type(error).__mro__):
        return False
    for url_of in _URLS:
        # httpx raises a `RuntimeError` if the exception has no request.
        with suppress(AttributeError, RuntimeError, ValueError):
            url = urlsplit(str(url_of(error)))
            return any(fnmatchcase(url.hostname or "", it) for it in _HOSTS) or bool(_PATHS.search(url.path))
    return False
