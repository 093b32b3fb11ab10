"""What schemathesis cannot be told in its configuration."""

import schemathesis

# A policy file is described as a string.
schemathesis.serializer.alias("application/toml", "text/plain")
