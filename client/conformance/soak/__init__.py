"""The soak: all clients use every kind of limit for a long time, over TLS, while nodes are killed.

`plan` has the targets and their caps, and `mix` draws further ones. `run` starts them on a `rig`, whose `provider`
notes each call and whose `load` comes from drivers and `gateways`. Meanwhile the `operator` changes policies and pays,
`faults` kills and overloads nodes and slows their `disks`, a `hostile` tenant calls the gateways, and `resources` takes
samples. `upgrade` does an upgrade in place of the faults.

That yields a `record`, which `store` saves. `judge` makes findings of it, by the pure functions of `windows`, `money`,
`excuses` and `flatness`.
"""
