"""Plays the same generated scripts to each implementation of a client's work, and compares what they do.

`draw` makes a round of `script`s from a seed, with `policies` and the `shapes` of requests and responses. A `stage`
plays that round to one implementation, and notes facts: what the caller was told, what the `mock` provider received,
what went over the `wire` to the cluster, and what was booked.
The `incidents` of a `course` strike a client's nodes one after the other, and have facts too.
`differences` compares those facts, apart from the ones that a named rule in `rules` exempts.
"""
