"""The soak: all clients use every kind of limit for a long time, over TLS, while nodes are killed.

`plan` has the targets and their caps. `run` plays them with a `provider` that notes each call, while `faults` kills
nodes and `resources` takes samples. That yields a `record`, from which `judge` makes findings by the pure functions of
`windows` and `flatness`. `store` saves the record first.
"""
