"""The Temporal plugin, on a real server: `temporal` must be on PATH."""
